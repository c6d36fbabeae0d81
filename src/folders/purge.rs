//! Removes a path from the whole history of a folder.

use cluster_types::{Cid, FolderHold, Party, VersionClaim};
use ipld::edit::Item;

use crate::Job;
use crate::error::Result;
use crate::folder::{Folder, Pack, Version, time_of};
use crate::host::{Need, Progress};
use crate::path::FolderPath;

impl Job<'_> {
    /// Replaces each version up to the stamp `until`, and each pack, that has a path by one without
    /// it. Must be repeated until it is done, because a replacement needs its replicas first.
    pub async fn purge(&self, path: &FolderPath, until: u64) -> Result<Progress> {
        let folder = self.read().await?;
        let mut progress = Progress::Done;

        for version in folder.versions.iter().filter(|it| it.stamp <= until) {
            if !self.is_available(version.cid).await? {
                continue;
            }
            let root = self.editor.item(version.cid).await?;
            if let Some(rest) = self.without(root, path).await? {
                self.replace_version(&folder, version, rest.cid).await?;
                progress = Progress::Waiting;
            }
            self.editor.retain([]);
        }

        for pack in &folder.packs {
            if self.is_available(pack.cid).await? && self.purge_pack(&folder, pack, path).await? {
                progress = Progress::Waiting;
            }
            self.editor.retain([]);
        }
        Ok(progress)
    }

    /// Returns a tree without a path, or `None` if it does not have that.
    async fn without(&self, root: Item, path: &FolderPath) -> Result<Option<Item>> {
        if self.editor.lookup(root, &path.names).await?.is_none() {
            return Ok(None);
        }
        Ok(Some(self.editor.set(root, &path.names, None).await?))
    }

    async fn replace_version(&self, folder: &Folder, version: &Version, cid: Cid) -> Result<()> {
        let mut versions = folder.versions.iter();
        if versions.any(|it| it.stamp == version.stamp && it.cid == cid) {
            if self.host.has_replicas(cid, Need::Acknowledged).await {
                self.release(version).await?;
            }
            return Ok(());
        }

        let for_new_pin = |party: &Party| match VersionClaim::of(party, &version.cid) {
            Some(claim) => claim.party(&cid),
            None => FolderHold::Version(version.stamp).party(self.name),
        };
        let parties: Vec<Party> = version.parties.iter().map(for_new_pin).collect();
        let options = version.options.clone();
        let mut pin = version
            .placement
            .pin(cid, &parties, options, Some(version.cid));
        pin.timestamp = time_of(version.stamp);

        self.host.store(pin, self.editor.new_blocks([cid])).await?;
        Ok(())
    }

    /// Returns whether the pack has the path.
    async fn purge_pack(&self, folder: &Folder, pack: &Pack, path: &FolderPath) -> Result<bool> {
        let mut changes = Vec::new();
        for entry in self.read_pack(pack).await? {
            if let Some(rest) = self.without(entry.tree, path).await? {
                changes.push((entry.name(), Some(rest)));
            }
        }
        if changes.is_empty() {
            return Ok(false);
        }

        let root = self.editor.item(pack.cid).await?;
        let cid = self.editor.set_entries(root, changes).await?.cid;
        if !folder
            .packs
            .iter()
            .any(|it| it.cid == cid && it.day == pack.day)
        {
            self.store_pack(cid, pack.day, &pack.placement, Some(pack.cid))
                .await?;
        } else if self.host.has_replicas(cid, Need::Acknowledged).await {
            self.release_pack(pack).await?;
        }
        Ok(true)
    }
}

//! Packs keep the removed and replaced files of versions that have gone.
//!
//! A pack is a directory with one entry for each such version. The entry is the part of that version
//! that the next one lacks, and its name is `NUMBER_FROM_UNTIL`. A version that a merge may need as
//! its ancestor is packed completely, and its vector follows as `_WRITER-STAMP` for each writer.

use cluster_types::go::time::Time;
use cluster_types::{Cid, FolderHold, PinOptions, VersionVector};
use ipld::edit::{Entries, Item};

use crate::Job;
use crate::error::Result;
use crate::folder::{Pack, Placement, Version, time_of};

pub(crate) const DAY: u64 = 24 * 3600 * 1_000_000;

/// How long a removed or replaced file can be brought back.
pub(crate) const HISTORY: u64 = 30 * DAY;

/// A deeper directory that has changed is packed completely.
pub(crate) const MAX_DEPTH: usize = 100;

/// What a version had, and the next one had not.
#[derive(Debug, Clone)]
pub(crate) struct PackEntry {
    pub(crate) number: u64,
    /// The stamps of the version and of the next one.
    pub(crate) from: u64,
    pub(crate) until: u64,
    /// The vector of the version, if the entry has all of it.
    pub(crate) seen: Option<VersionVector>,
    pub(crate) tree: Item,
}

impl PackEntry {
    pub(crate) fn name(&self) -> Vec<u8> {
        let mut parts = vec![format!("{}_{}_{}", self.number, self.from, self.until)];
        let writers = self.seen.iter().flat_map(VersionVector::entries);
        parts.extend(writers.map(|(writer, stamp)| format!("{writer}-{stamp}")));
        parts.join("_").into_bytes()
    }

    fn parse(name: &[u8], tree: Item) -> Option<Self> {
        let mut parts = str::from_utf8(name).ok()?.split('_');
        let mut entry = Self {
            number: parts.next()?.parse().ok()?,
            from: parts.next()?.parse().ok()?,
            until: parts.next()?.parse().ok()?,
            seen: None,
            tree,
        };

        for part in parts {
            let (writer, stamp) = part.split_once('-')?;
            entry
                .seen
                .get_or_insert_default()
                .advance(writer, stamp.parse().ok()?);
        }
        Some(entry)
    }
}

impl Job<'_> {
    pub(crate) async fn read_pack(&self, pack: &Pack) -> Result<Vec<PackEntry>> {
        let entries = self.editor.entries(pack.cid).await?;
        let entries = entries.iter();
        Ok(entries
            .filter_map(|(name, tree)| PackEntry::parse(name, *tree))
            .collect())
    }

    /// Returns what `version` has and `next` lacks, or all of it. Returns `None` if that is nothing.
    pub(crate) async fn entry_for(
        &self,
        version: &Version,
        next: &Version,
        is_whole: bool,
    ) -> Result<Option<PackEntry>> {
        let own = self.editor.item(version.cid).await?;
        let tree = if is_whole {
            Some(own)
        } else {
            self.subtract(own, next.cid, 0).await?
        };
        Ok(tree.map(|tree| PackEntry {
            number: version.number,
            from: version.stamp,
            until: next.stamp.max(version.stamp),
            seen: is_whole.then(|| version.seen.clone()),
            tree,
        }))
    }

    async fn subtract(&self, own: Item, other: Cid, depth: usize) -> Result<Option<Item>> {
        let editor = &self.editor;
        if own.cid == other {
            return Ok(None);
        }
        if depth >= MAX_DEPTH
            || !editor.is_directory(own.cid).await?
            || !editor.is_directory(other).await?
        {
            return Ok(Some(own));
        }

        let mut lacking = Entries::new();
        for (name, item) in editor.only_in(own.cid, other).await? {
            let rest = match editor.child(other, &name).await? {
                Some(later) => Box::pin(self.subtract(item, later.cid, depth + 1)).await?,
                None => Some(item),
            };
            lacking.extend(rest.map(|rest| (name, rest)));
        }

        if lacking.is_empty() {
            return Ok(None);
        }
        Ok(Some(editor.directory(lacking, None)?))
    }

    /// Pins a pack, which expires when its last file has been kept for long enough.
    pub(crate) async fn store_pack(
        &self,
        root: Cid,
        day: u64,
        placement: &Placement,
        earlier: Option<Cid>,
    ) -> Result<()> {
        let options = PinOptions {
            name: format!("{}@history", self.name),
            expire_at: expiry_of(day),
            ..PinOptions::default()
        };
        let party = FolderHold::History(day).party(self.name);
        let mut pin = placement.pin(root, &[party], options, earlier);
        pin.timestamp = time_of(day.saturating_mul(DAY));

        self.host.store(pin, self.editor.new_blocks([root])).await?;
        Ok(())
    }

    pub(crate) async fn release_pack(&self, pack: &Pack) -> Result<()> {
        let party = FolderHold::History(pack.day).party(self.name);
        Ok(self.host.release(pack.cid, vec![party]).await?)
    }
}

fn expiry_of(day: u64) -> Time {
    time_of(
        day.saturating_add(1)
            .saturating_mul(DAY)
            .saturating_add(HISTORY),
    )
}

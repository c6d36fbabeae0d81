//! Deletes files for good: from every version, from the journal and from the packs.
//!
//! A [`Plan`] says where the files were. The pinned versions are replaced first, and the journal from
//! its oldest day on. So the entries by which the files are found are the last to change, and an
//! interrupted deletion can be repeated.

mod merges;
mod older;
mod plan;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cluster_types::{Cid, FolderHold, Party, VersionClaim};
use ipld::edit::{Entries, Item};

pub use self::plan::Plan;
use crate::Job;
use crate::error::Result;
use crate::folder::{DayPin, Folder, Version, time_of};
use crate::host::{Need, Progress};
use crate::journal::{Entry, Event, EventKind, Key, Kind, Segment};
use crate::marks::Marks;
use crate::path::joined;

impl Job<'_> {
    /// Takes the next steps of a deletion. Must be repeated until it is done, because a replacement
    /// needs its replicas first.
    pub async fn purge(&self, plan: &Plan) -> Result<Progress> {
        let folder = self.read().await?;
        let mut progress = Progress::Done;
        for version in &folder.versions {
            progress &= self.purge_version(&folder, version, plan).await?;
            self.editor.retain([]);
        }
        for pack in &folder.packs {
            progress &= self.purge_pack(&folder, pack, plan).await?;
            self.editor.retain([]);
        }
        if progress == Progress::Waiting {
            return Ok(progress);
        }

        let journal = self.read_journal(&folder, 0).await?;
        for segments in journal.segments.chunk_by(|a, b| a.pin.day == b.pin.day) {
            progress &= self.purge_day(segments, plan).await?;
            self.editor.retain([]);
        }
        Ok(progress)
    }

    /// Revises all entries of a day in one write. If only some were revised, the files could no longer
    /// be followed through the others.
    async fn purge_day(&self, segments: &[Segment], plan: &Plan) -> Result<Progress> {
        let entries = || segments.iter().flat_map(Segment::entries);
        let mut revisions: HashMap<Key, u32> = HashMap::new();
        for entry in entries() {
            let highest = revisions.entry(entry.key()).or_default();
            *highest = entry.revision.max(*highest);
        }

        let mut has_files = false;
        let mut revised = Vec::new();
        for entry in entries() {
            let purged = self.purged_entry(entry, plan).await?;
            has_files |= purged.is_some();
            if revisions.get(&entry.key()) == Some(&entry.revision) {
                revised.extend(purged.map(Arc::new));
            }
        }

        let Some(first) = segments.first().filter(|_| has_files) else {
            return Ok(Progress::Done);
        };
        let DayPin { day, placement, .. } = &first.pin;
        self.combine_day(*day, segments.iter().collect(), revised, placement)
            .await?;

        // Another round shows that no other peer has written an unchanged copy meanwhile.
        Ok(Progress::Waiting)
    }

    /// Returns what is at a path without what is marked, or `None` if nothing is left of it.
    async fn strip(&self, item: Item, path: &[Vec<u8>], marks: &Marks) -> Result<Option<Item>> {
        let is_marked = marks.has(path);
        let below = marks.below(path).filter_map(|(own, _)| own.get(path.len()));
        let names: BTreeSet<&Vec<u8>> = below.collect();
        if names.is_empty() || !self.is_directory(item.cid).await? {
            return Ok((!is_marked).then_some(item));
        }

        let mut left = Entries::new();
        let mut changes = Vec::new();
        for name in names {
            let Some(child) = self.child(item.cid, name).await? else {
                continue;
            };

            let rest = Box::pin(self.strip(child, &joined(path, name), marks)).await?;
            left.extend(rest.map(|rest| (name.clone(), rest)));
            if rest != Some(child) {
                changes.push((name.clone(), rest));
            }
        }

        if !is_marked {
            Ok(Some(self.editor.set_entries(item, changes).await?))
        } else if left.is_empty() {
            Ok(None)
        } else {
            Ok(Some(self.editor.directory(left, Some(item.cid))?))
        }
    }

    async fn purge_version(
        &self,
        folder: &Folder,
        version: &Version,
        plan: &Plan,
    ) -> Result<Progress> {
        let Some(marks) = plan.versions.get(&version.stamp) else {
            return Ok(Progress::Done);
        };
        if !self.is_available(version.cid).await? {
            return Ok(Progress::Done);
        }

        let root = self.editor.item(version.cid).await?;
        match self.strip(root, &[], marks).await? {
            Some(rest) if rest.cid != root.cid => {
                self.replace_version(folder, version, rest.cid).await?;
                Ok(Progress::Waiting)
            }
            _ => Ok(Progress::Done),
        }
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
            None => FolderHold::Version(version.stamp).party(self.id),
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

    async fn purge_pack(&self, folder: &Folder, pack: &DayPin, plan: &Plan) -> Result<Progress> {
        let mut changes = Vec::new();
        for part in self.read_pack(pack).await? {
            if let Some(marks) = plan.versions.get(&part.stop.stamp) {
                let rest = self.strip(part.tree, &[], marks).await?;
                if rest != Some(part.tree) {
                    changes.push((part.name, rest));
                }
            }
        }
        if changes.is_empty() {
            return Ok(Progress::Done);
        }

        let root = self.editor.item(pack.cid).await?;
        let root = self.editor.set_entries(root, changes).await?;
        self.replace_day(&folder.packs, pack, root.cid).await?;
        Ok(Progress::Waiting)
    }

    /// Returns the next revision of an entry, if it has any of the files.
    async fn purged_entry(&self, entry: &Entry, plan: &Plan) -> Result<Option<Entry>> {
        let mut purged = entry.clone();
        if plan.abandoned.contains(&entry.key()) {
            purged.lines = None;
            purged.events.clear();
        }

        let unmarked = Marks::default();
        let (before, after) = plan.marks_of(entry);
        let (before, after) = (before.unwrap_or(&unmarked), after.unwrap_or(&unmarked));
        if let Some(lines) = &mut purged.lines {
            for line in lines.iter_mut() {
                if let Some(content) = line.before {
                    let rest = self.strip(content.into(), &line.path, before).await?;
                    line.before = rest.map(Into::into);
                }

                // Rebuilding puts back a directory around what is spared, until its first line.
                let is_spared = plan.spared_directories.contains(&line.path);
                line.after
                    .take_if(|_| !is_spared && after.part(&line.path).is_full());
            }
            lines.retain(|line| line.before.is_some() || line.after.is_some());
        }

        for event in std::mem::take(&mut purged.events) {
            let mut marks = plan.events.get(&event.key).cloned().unwrap_or_default();
            if entry.kind != Kind::Change {
                marks.add(before.part(&event.path));
            }
            purged
                .events
                .extend(self.purged_event(event, &marks).await?);
        }

        let is_changed = purged != *entry;
        purged.revision = purged.revision.saturating_add(1);
        Ok(is_changed.then_some(purged))
    }

    /// Returns an event without the marked part of its subject, unless nothing is left of that.
    async fn purged_event(&self, mut event: Event, marks: &Marks) -> Result<Option<Event>> {
        let EventKind::Removed { content, .. } = &mut event.kind else {
            return Ok((!marks.is_full()).then_some(event));
        };

        let Some(rest) = self.strip((*content).into(), &[], marks).await? else {
            return Ok(None);
        };
        *content = rest.into();
        Ok(Some(event))
    }
}

//! Keeps a merge from bringing back what was deleted for good.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_types::{Cid, VersionVector};

use super::Plan;
use crate::Job;
use crate::error::{Error, Result};
use crate::folder::Folder;
use crate::host::{Contact, Progress};
use crate::journal::{Entry, FileAt, Kind, Stop};
use crate::marks::Marks;
use crate::path::joined;
use crate::timeline::Timeline;
use crate::trace::End;

/// Maximum number of files and directories that are deleted while a member is out of reach.
const MAX_RECORDED: usize = 100_000;

impl Job<'_> {
    /// Records the files of a plan, if a member is out of reach. It may change its own copy of the
    /// folder, and the merge would take those files for its additions.
    pub(super) async fn record_deletion(&self, folder: &Folder, plan: &Plan) -> Result<()> {
        let Some(latest) = folder.latest().filter(|_| !plan.places.is_empty()) else {
            return Ok(());
        };
        if self.host.contact().await == Contact::Complete {
            return Ok(());
        }

        let mut files = BTreeSet::new();
        let mut pending: Vec<FileAt> = plan.places.iter().cloned().collect();
        while let Some(file) = pending.pop() {
            if files.len() + pending.len() > MAX_RECORDED {
                return Err(Error::refusal(format!(
                    "a member is out of reach, and then at most {MAX_RECORDED} files can be deleted \
                     for good; repeat the command when `health summary` shows all peers"
                )));
            }

            if files.insert(file.clone()) && self.editor.is_directory(file.cid).await? {
                let entries = self.editor.entries(file.cid).await?;
                pending.extend(entries.iter().map(|(name, item)| FileAt {
                    path: joined(&file.path, name),
                    cid: item.cid,
                }));
            }
        }

        let to = Stop {
            stamp: self.host.stamp_after(folder.last_stamp()),
            number: latest.number,
        };
        let kind = Kind::Deletion(latest.seen.clone(), files.into_iter().collect());
        let entry = Entry::new(Stop::default(), to, kind, None);
        let day = self.day_for(&entry);
        self.store_entries([Arc::new(entry)], day, &latest.placement)
            .await
    }

    /// Returns the recorded deletions, each with the vector that the folder had.
    pub(crate) async fn deletions(
        &self,
        folder: &Folder,
    ) -> Result<Vec<(VersionVector, BTreeSet<FileAt>)>> {
        let journal = self.read_journal(folder, 0).await?;
        let deletion_in = |(entry, _): (Arc<Entry>, Cid)| match &entry.kind {
            Kind::Deletion(seen, files) => Some((seen.clone(), files.iter().cloned().collect())),
            _ => None,
        };
        Ok(journal
            .entries
            .into_values()
            .filter_map(deletion_in)
            .collect())
    }

    /// Marks those of `files` that a tree has.
    pub(super) async fn marks_of_files(
        &self,
        root: Cid,
        files: &BTreeSet<FileAt>,
    ) -> Result<Marks> {
        let root = self.editor.item(root).await?;
        let mut marks = Marks::default();
        for file in files {
            let found = self.lookup(root, &file.path).await?;
            if found.is_some_and(|found| found.cid == file.cid) {
                marks.add(Marks::of(&file.path));
            }
        }
        Ok(marks)
    }

    /// Returns a tree without those of `files` that it has.
    pub(crate) async fn without_files(&self, root: Cid, files: &BTreeSet<FileAt>) -> Result<Cid> {
        let marks = self.marks_of_files(root, files).await?;
        let rest = self
            .strip(self.editor.item(root).await?, &[], &marks)
            .await?;
        Ok(rest.map_or(root, |rest| rest.cid))
    }

    /// Returns those of `files` that the merges after a stamp have dropped from one of their sides.
    pub(super) async fn dropped_by_merges(
        &self,
        timeline: &Timeline,
        files: &BTreeSet<FileAt>,
        stamp: u64,
    ) -> Result<Vec<End>> {
        let mut ends = Vec::new();
        let merges = timeline.entries().filter(|entry| entry.kind == Kind::Merge);
        for entry in merges.filter(|entry| entry.to.stamp > stamp) {
            for FileAt { path, cid } in files {
                let Some(line) = entry.line_over(path) else {
                    continue;
                };

                let had_file = self
                    .before(line, path)
                    .await?
                    .is_some_and(|it| it.cid == *cid);
                let has_moved = entry.events.iter().any(|it| path.starts_with(&it.path));
                if had_file && !has_moved && !self.exists_after(timeline, entry, line, path).await?
                {
                    ends.push(End::Path(entry.from.stamp, path.clone()));
                }
            }
        }
        Ok(ends)
    }

    /// Deletes the recorded files from the versions that a merge has brought.
    pub(crate) async fn repeat_deletions(
        &self,
        folder: &Folder,
        is_merged: bool,
    ) -> Result<Progress> {
        let merge = folder.versions.iter().rfind(|it| it.kind() == Kind::Merge);
        let Some(merge) = merge.filter(|merge| !self.cache.is_clean(merge.stamp)) else {
            return Ok(Progress::Done);
        };

        let mut ends = Vec::new();
        for (seen, files) in self.deletions(folder).await? {
            let stamp = seen.entries().map(|(_, stamp)| stamp).max().unwrap_or(0);
            let timeline = self.timeline(folder).await?;
            ends.extend(self.dropped_by_merges(&timeline, &files, stamp).await?);
        }

        if !ends.is_empty() {
            let plan = self.plan_in(folder, ends, false).await?;
            return self.purge(&plan).await;
        }
        if is_merged {
            self.cache.set_clean(merge.stamp);
        }
        Ok(Progress::Done)
    }
}

//! Combines the segments of a day, and replaces those whose entries change.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cluster_types::{Cid, FolderHold, PinOptions};

use super::{DAY, Entry, HISTORY, Journal, Key, Segment, expiry_of_day};
use crate::Job;
use crate::error::Result;
use crate::folder::{DayPin, Folder, Placement, time_of};
use crate::host::{Need, Progress};

/// The segments of a day are combined once there are this many, or one has waited this long.
const BATCH_SEGMENTS: usize = 16;
const BATCH_DELAY: u64 = 600 * 1_000_000;

impl Job<'_> {
    /// Returns the day under which an entry is stored. That has not expired yet.
    pub(crate) fn day_for(&self, entry: &Entry) -> u64 {
        let earliest = self.host.now().saturating_sub(HISTORY) / DAY + 1;
        earliest.max(entry.to.stamp / DAY)
    }

    /// Stores new entries, and takes the next step towards one segment for each day of `journal`.
    pub(crate) async fn extend_journal(
        &self,
        journal: &Journal,
        new: Vec<Arc<Entry>>,
        placement: &Placement,
    ) -> Result<Progress> {
        let mut days: BTreeMap<u64, (Vec<&Segment>, Vec<Arc<Entry>>)> = BTreeMap::new();
        for segment in &journal.segments {
            days.entry(segment.pin.day).or_default().0.push(segment);
        }
        for entry in new {
            days.entry(self.day_for(&entry)).or_default().1.push(entry);
        }

        let mut progress = Progress::Done;
        for (day, (segments, new)) in days {
            if segments.len() > 1 || !new.is_empty() {
                progress &= self.combine_day(day, segments, new, placement).await?;
            }
        }
        Ok(progress)
    }

    /// Adds entries to the largest segment of a day, and releases the segments that it contains.
    pub(crate) async fn combine_day(
        &self,
        day: u64,
        mut segments: Vec<&Segment>,
        new: Vec<Arc<Entry>>,
        placement: &Placement,
    ) -> Result<Progress> {
        segments.sort_by_cached_key(|segment| {
            let revisions = segment.entries().map(|entry| u64::from(entry.revision));
            let n_entries = segment.entries().count();
            (n_entries, revisions.sum::<u64>(), segment.pin.cid)
        });
        let largest = segments.pop();
        let mut revisions: HashMap<Key, u32> = HashMap::new();
        let contained = largest.iter().flat_map(|segment| segment.entries());
        revisions.extend(contained.map(|entry| (entry.key(), entry.revision)));
        let is_lacking = |entry: &&Arc<Entry>| revisions.get(&entry.key()) < Some(&entry.revision);

        let mut progress = Progress::Done;
        let mut lacking: Vec<&Arc<Entry>> = Vec::new();
        for segment in segments {
            let n_before = lacking.len();
            lacking.extend(segment.entries().filter(is_lacking));
            if let Some(largest) = largest.filter(|_| lacking.len() == n_before) {
                progress &= self.release_for(&segment.pin, largest.pin.cid).await?;
            }
        }

        let now = self.host.now();
        let is_due = |entry: &&Arc<Entry>| {
            entry.revision > 0 || now.saturating_sub(entry.to.stamp) >= BATCH_DELAY
        };
        if new.is_empty() && lacking.len() < BATCH_SEGMENTS && !lacking.iter().any(is_due) {
            return Ok(progress);
        }

        // Of several revisions of an entry, the last one stays.
        lacking.extend(&new);
        lacking.sort_by_key(|entry| entry.revision);
        let changes = lacking.into_iter();
        let changes = changes.map(|entry| (entry.key(), Some(Arc::clone(entry))));
        if let Some(root) = self.build_segment(largest, changes.collect())? {
            let earlier = largest.map(|segment| segment.pin.cid);
            self.store_day(root, FolderHold::Journal(day), day, placement, earlier)
                .await?;
        }
        Ok(Progress::Waiting)
    }

    /// Takes the next step towards replacing or removing some entries of a segment.
    pub(crate) async fn change_segment(
        &self,
        folder: &Folder,
        segment: &Segment,
        changes: BTreeMap<Key, Option<Arc<Entry>>>,
    ) -> Result<Progress> {
        if changes.is_empty() {
            return Ok(Progress::Done);
        }

        match self.build_segment(Some(segment), changes)? {
            Some(root) => self.replace_day(&folder.journal, &segment.pin, root).await,
            None => self
                .release_day(&segment.pin)
                .await
                .map(|()| Progress::Done),
        }
    }

    /// Takes the next step towards replacing `old`, which is one of `pins`.
    pub(crate) async fn replace_day(
        &self,
        pins: &[DayPin],
        old: &DayPin,
        root: Cid,
    ) -> Result<Progress> {
        if pins.iter().any(|pin| pin.cid == root && pin.day == old.day) {
            return self.release_for(old, root).await;
        }

        self.store_day(root, old.hold, old.day, &old.placement, Some(old.cid))
            .await?;
        Ok(Progress::Waiting)
    }

    /// Releases a pin if its successor has replicas.
    async fn release_for(&self, old: &DayPin, successor: Cid) -> Result<Progress> {
        if !self.host.has_replicas(successor, Need::Acknowledged).await {
            return Ok(Progress::Waiting);
        }

        self.release_day(old).await?;
        Ok(Progress::Done)
    }

    /// Pins a segment or a pack, which expires when its last file has been kept for long enough.
    pub(super) async fn store_day(
        &self,
        root: Cid,
        hold: FolderHold,
        day: u64,
        placement: &Placement,
        earlier: Option<Cid>,
    ) -> Result<()> {
        let options = PinOptions {
            name: format!("{}@history", self.id),
            expire_at: expiry_of_day(day),
            ..PinOptions::default()
        };
        let mut pin = placement.pin(root, &[hold.party(self.id)], options, earlier);
        pin.timestamp = time_of(day.saturating_mul(DAY));

        self.host.store(pin, self.editor.new_blocks([root])).await?;
        Ok(())
    }

    pub(crate) async fn release_day(&self, pin: &DayPin) -> Result<()> {
        let party = pin.hold.party(self.id);
        Ok(self.host.release(pin.cid, vec![party]).await?)
    }
}

//! Lists what was removed from a folder and can be brought back.

use std::collections::{HashMap, HashSet};

use cluster_types::Cid;

use crate::Job;
use crate::diff::inferred_key;
use crate::error::Result;
use crate::folder::Folder;
use crate::journal::{Content, Event, EventKind, HISTORY, Kind};
use crate::path::Names;
use crate::rollbacks::Revivals;
use crate::timeline::Timeline;
use crate::trace::{End, Target};

/// A file or a directory in the trash.
#[derive(Debug, Clone)]
pub struct Removal {
    /// Identifies the removal. It has only letters and digits.
    pub key: String,
    pub path: Names,
    pub content: Content,
    /// The stamp of the first version without it.
    pub stamp: u64,
    /// The number of the last version with it.
    pub number: u64,
    /// The stamp of that version, if only a pack has it.
    packed_at: Option<u64>,
}

impl Removal {
    /// Returns what deleting it for good takes.
    pub fn target(&self) -> Target {
        match self.packed_at {
            Some(stamp) => Target(End::Path(stamp, self.path.clone())),
            None => Target::removal(&self.key),
        }
    }
}

/// Returns the keys of the removals that a restore or a rollback has undone.
pub(crate) fn undone_removals(timeline: &Timeline, revivals: &Revivals) -> HashSet<String> {
    let revived = revivals.values().flat_map(|revival| &revival.removals);
    let mut keys: HashSet<String> = revived.map(|(key, _)| key.clone()).collect();
    for event in timeline.entries().flat_map(|entry| &entry.events) {
        if let EventKind::Arrived { source, .. } = &event.kind {
            keys.insert(source.clone());
        }
    }
    keys
}

impl Job<'_> {
    /// Returns the trash of the folder, the latest first. One that keeps a number of versions has none.
    pub async fn removals(&self) -> Result<Vec<Removal>> {
        let folder = self.existing().await?;
        if folder.keep().is_some() {
            return Ok(Vec::new());
        }
        self.removals_in(&folder).await
    }

    /// Returns the events of the versions after a stamp, in order, each with its version's stamp.
    pub async fn events_after(&self, stamp: u64) -> Result<Vec<(u64, Event)>> {
        let timeline = self.timeline_of_events(&self.existing().await?).await?;

        let mut events = Vec::new();
        for entry in timeline.entries().filter(|entry| entry.to.stamp > stamp) {
            if matches!(entry.kind, Kind::Change | Kind::Inferred) {
                let stamped = entry.events.iter().map(|it| (entry.to.stamp, it.clone()));
                events.extend(stamped);
            }
        }
        Ok(events)
    }

    async fn timeline_of_events(&self, folder: &Folder) -> Result<Timeline> {
        // The parts of packs are compared with rebuilt versions, which takes all steps.
        if !folder.packs.is_empty() {
            return self.timeline(folder).await;
        }

        let has_events = |kind: &Kind| matches!(kind, Kind::Inferred | Kind::Rollback(_));
        self.timeline_with(folder, has_events).await
    }

    pub(crate) async fn removals_in(&self, folder: &Folder) -> Result<Vec<Removal>> {
        let timeline = self.timeline_of_events(folder).await?;
        let mut removals = self.packed_removals(&timeline).await?;
        let mut inferred = Vec::new();

        for entry in timeline.entries() {
            for event in &entry.events {
                let Some(content) = event.removed_content() else {
                    continue;
                };

                let removal = Removal {
                    key: event.key.clone(),
                    path: event.path.clone(),
                    content,
                    stamp: entry.to.stamp,
                    number: entry.from.number,
                    packed_at: None,
                };
                match entry.kind {
                    Kind::Change => removals.push(removal),
                    _ => inferred.push((entry.from.stamp, removal)),
                }
            }
        }

        // An inferred entry can span versions of which more is known.
        let mut stamps: HashMap<Names, Vec<u64>> = HashMap::new();
        for removal in removals.iter().filter(|_| !inferred.is_empty()) {
            stamps
                .entry(removal.path.clone())
                .or_default()
                .push(removal.stamp);
        }
        for (from, removal) in inferred {
            let mut known = stamps.get(&removal.path).into_iter().flatten();
            if !known.any(|stamp| from < *stamp && *stamp <= removal.stamp) {
                removals.push(removal);
            }
        }

        let undone = undone_removals(&timeline, &self.revivals(&timeline).await?);
        let horizon = self.host.now().saturating_sub(HISTORY);
        let mut keys = HashSet::new();
        removals.retain(|it| it.stamp > horizon && !undone.contains(&it.key));
        removals.retain(|it| keys.insert(it.key.clone()));
        removals.sort_by_key(|removal| removal.stamp);
        removals.reverse();
        Ok(removals)
    }

    /// Returns the paths that a part of a pack has, and the next exact version has nowhere.
    async fn packed_removals(&self, timeline: &Timeline) -> Result<Vec<Removal>> {
        let mut removals = Vec::new();
        let next_exact = |stamp| timeline.exact_after(stamp);
        let gaps = timeline
            .parts
            .chunk_by(|a, b| next_exact(a.stop.stamp) == next_exact(b.stop.stamp));

        for parts in gaps {
            let first = parts[0].stop.stamp;
            let Some(after) = self.root_at(timeline, next_exact(first)).await? else {
                continue;
            };
            let before = match self.root_at(timeline, timeline.exact_until(first)).await? {
                Some(before) => before,
                None => self.editor.directory(Default::default(), Some(after))?.cid,
            };
            let arrivals = self
                .arrivals(&self.diff(before, after).await?, true)
                .await?;

            // The last part with a path has its last content.
            let mut paths = HashSet::new();
            for part in parts.iter().rev() {
                for (path, item) in self.dropped(part.tree.cid, after).await? {
                    if paths.insert(path.clone()) && !arrivals.contains_key(&item.cid) {
                        removals.push(Removal {
                            key: inferred_key(part.until, &path),
                            path,
                            content: item.into(),
                            stamp: part.until,
                            number: part.stop.number,
                            packed_at: Some(part.stop.stamp),
                        });
                    }
                }
            }
        }
        Ok(removals)
    }

    async fn root_at(&self, timeline: &Timeline, stamp: Option<u64>) -> Result<Option<Cid>> {
        match stamp {
            Some(stamp) => Ok(self.state(timeline, stamp, &[]).await?.map(|it| it.cid)),
            None => Ok(None),
        }
    }
}

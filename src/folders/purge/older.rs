//! Gives up the older versions of a folder, and keeps its trash. The events stay too, so that a
//! deletion can still follow a file into the folder from which it has come.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use crate::Job;
use crate::error::Result;
use crate::folder::{Folder, Version};
use crate::host::{Need, Progress};
use crate::journal::{Entry, Event, EventKind, Journal, Key, Kind, Stop};
use crate::thinning::Round;
use crate::timeline::valid_steps;
use crate::trash::Removal;

impl Job<'_> {
    /// Takes the next steps to drop what is older than the version with a stamp. Must be repeated
    /// until it is done. What a merge with an absent member may need stays.
    pub async fn drop_older(&self, stamp: u64) -> Result<Progress> {
        let contact = self.host.contact().await;
        let folder = self.existing().await?;
        let Some(latest) = folder.latest() else {
            return Ok(Progress::Done);
        };
        if !self.host.has_replicas(latest.cid, Need::Acknowledged).await {
            return Ok(Progress::Waiting);
        }

        let journal = self.read_journal(&folder, 0).await?;
        let trash = self.removals().await?;
        if self.store_removals(&trash, &journal, latest).await? == Progress::Waiting {
            return Ok(Progress::Waiting);
        }

        let round = Round::new(&folder, contact, None);
        let mut progress = self.release_older(&folder, latest, stamp, &round).await?;
        let keys: HashSet<&str> = trash.iter().map(|removal| &*removal.key).collect();
        let steps = valid_steps(&folder, &journal);
        let steps: HashSet<Key> = steps.iter().map(|entry| entry.key()).collect();
        let stays =
            |entry: &Entry| entry.to.stamp > stamp || !entry.is_step() && !round.is_merged();

        for segment in &journal.segments {
            if !segment
                .entries()
                .any(|it| stays(it) || !it.events.is_empty())
            {
                self.release_day(&segment.pin).await?;
                continue;
            }

            // The entries stay without their content, or a copy with it would be taken for newer.
            let mut changes = BTreeMap::new();
            for entry in segment
                .entries()
                .filter(|it| !stays(it) && it.lines.is_some())
            {
                let mut bare = Entry::new(entry.from, entry.to, entry.kind.clone(), None);
                bare.revision = entry.revision.saturating_add(1);
                if steps.contains(&entry.key()) {
                    let events = entry.events.iter();
                    bare.events
                        .extend(events.map(|event| bare_event(event, &keys)));
                }
                changes.insert(entry.key(), Some(Arc::new(bare)));
            }
            progress &= self.change_segment(&folder, segment, changes).await?;
        }
        Ok(progress)
    }

    async fn release_older(
        &self,
        folder: &Folder,
        latest: &Version,
        stamp: u64,
        round: &Round<'_>,
    ) -> Result<Progress> {
        let mut progress = Progress::Done;
        let current = folder.current().map(|it| it.stamp);
        let writer = self.host.writer();
        for version in folder.versions.iter().filter(|it| it.stamp < stamp) {
            if Some(version.stamp) == current {
                progress = Progress::Waiting;
            } else if latest.descends_from(version) && !round.may_be_ancestor(version, &writer) {
                self.release(version).await?;
            }
        }

        for pack in folder.packs.iter().filter(|_| round.is_merged()) {
            self.release_day(pack).await?;
        }
        Ok(progress)
    }

    /// Gives entries to the removals that are only inferred from versions or packs.
    async fn store_removals(
        &self,
        trash: &[Removal],
        journal: &Journal,
        latest: &Version,
    ) -> Result<Progress> {
        let events = journal
            .entries
            .values()
            .flat_map(|(entry, _)| &entry.events);
        let stored: HashSet<&str> = events.map(|event| &*event.key).collect();

        let mut entries: BTreeMap<u64, Entry> = BTreeMap::new();
        for removal in trash.iter().filter(|it| !stored.contains(&*it.key)) {
            let from = Stop {
                stamp: removal.stamp.saturating_sub(1),
                number: removal.number,
            };
            let to = Stop {
                stamp: removal.stamp,
                number: removal.number.saturating_add(1),
            };

            let entry = entries.entry(to.stamp);
            let entry = entry.or_insert_with(|| Entry::new(from, to, Kind::Change, None));
            entry.events.push(Event {
                key: removal.key.clone(),
                path: removal.path.clone(),
                kind: EventKind::Removed {
                    content: removal.content,
                    is_replaced: false,
                },
            });
        }

        let new = entries.into_values().map(Arc::new).collect();
        self.extend_journal(&Journal::default(), new, &latest.placement)
            .await
    }
}

/// Returns an event that keeps no content, unless its key is one of those in the trash.
fn bare_event(event: &Event, trash: &HashSet<&str>) -> Event {
    let mut event = event.clone();
    if event.removed_content().is_some() && !trash.contains(&*event.key) {
        event.kind = EventKind::Left;
    }
    event
}

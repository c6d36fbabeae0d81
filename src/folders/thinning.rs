//! Releases the versions that a folder no longer keeps, once the journal can rebuild them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use cluster_types::Cid;
use tracing::debug;

use crate::Job;
use crate::error::Result;
use crate::folder::{Folder, Version, heads_among};
use crate::host::{Contact, Need, Progress};
use crate::journal::{DAY, Entry, HISTORY, Journal, Key, Kind, Line, Stop};
use crate::timeline::{Unstored, unstored_steps};

const SECOND: u64 = 1_000_000;
const HOUR: u64 = 3600 * SECOND;

/// Number of the latest versions that are kept, whatever their age.
const N_LATEST: usize = 10;

/// Beyond this many versions, thinning waits for nothing, and needs no agreement of the clocks.
/// It is below the `KEEP` of 100 in the claims of a folder.
const MANY_VERSIONS: usize = 80;

/// Up to this many versions stay pinned as ancestors for a member that cannot read journals.
const MAX_HELD_VERSIONS: usize = 1000;

/// How long a replaced version stays for its readers.
const GRACE: u64 = 10 * SECOND;

/// Versions are released together, once there are this many or one has waited this long.
const BATCH_VERSIONS: usize = 16;
const BATCH_DELAY: u64 = 600 * SECOND;

/// A version that the folder does not keep.
#[derive(Clone, Copy)]
struct Surplus<'a> {
    version: &'a Version,
    /// The first version that descends from it.
    next: &'a Version,
    /// A version that descends from it and is kept.
    heir: &'a Version,
}

impl Surplus<'_> {
    fn need(&self) -> Need {
        if self.version.is_active() {
            Need::Minimum
        } else {
            Need::Acknowledged
        }
    }
}

/// Returns the versions that a folder does not keep at the time `now`, the oldest first.
fn find_surplus(folder: &Folder, now: u64) -> Vec<Surplus<'_>> {
    let n_latest = folder.keep().map_or(N_LATEST, |keep| keep as usize);
    let current = folder.current().map(|it| (it.stamp, it.cid));
    let witnesses = folder.witnesses();
    let mut periods = HashSet::new();
    let mut n_named = 0;
    let mut kept: Vec<&Version> = Vec::new();
    let mut replaced = Vec::new();

    for version in folder.versions.iter().rev() {
        let mut descendants = folder.versions.iter();
        let next = descendants.find(|it| it.was_stored() && it.descends_from(version));

        let mut is_kept = Some((version.stamp, version.cid)) == current;
        is_kept |= witnesses.iter().any(|it| std::ptr::eq(*it, version));
        if version.claim.is_some() && version.was_stored() {
            n_named += 1;
            is_kept |= n_named <= n_latest;

            // The last version of each period stands for it.
            let age = next.map_or(0, |next| now.saturating_sub(next.stamp));
            for (period, lifetime) in [(HOUR, DAY), (DAY, HISTORY)] {
                let is_last = periods.insert((period, version.stamp / period));
                is_kept |= is_last && age < lifetime && folder.keep().is_none();
            }
        }

        match next {
            Some(next) if !is_kept => replaced.push((version, next)),
            _ => kept.push(version),
        }
    }

    let with_heir = |(version, next)| {
        let heirs = kept
            .iter()
            .filter(|it| it.was_stored() && it.descends_from(version));
        let heir = heirs.min_by_key(|it| (!it.is_active(), it.stamp))?;
        Some(Surplus {
            version,
            next,
            heir,
        })
    };
    replaced.into_iter().rev().filter_map(with_heir).collect()
}

/// What one round of thinning knows.
pub(crate) struct Round<'a> {
    folder: &'a Folder,
    heads: Vec<&'a Version>,
    contact: Contact,
    /// `None` if the members do not agree on the time.
    time: Option<u64>,
    /// The answers about replicas so far.
    replicas: HashMap<(Cid, Need), bool>,
    progress: Progress,
}

impl<'a> Round<'a> {
    pub(crate) fn new(folder: &'a Folder, contact: Contact, time: Option<u64>) -> Self {
        Self {
            heads: heads_among(folder.versions.iter().collect()),
            folder,
            contact,
            time,
            replicas: HashMap::new(),
            progress: Progress::Done,
        }
    }

    /// Returns whether no merge is to be expected.
    pub(crate) fn is_merged(&self) -> bool {
        self.contact == Contact::Complete && self.heads.len() == 1
    }

    /// Returns whether the history of what was replaced at a stamp is no longer kept.
    fn has_expired(&self, stamp: u64) -> bool {
        self.time
            .is_some_and(|now| now.saturating_sub(stamp) >= HISTORY + DAY)
    }

    fn now(&self) -> u64 {
        self.time.unwrap_or_else(|| self.folder.last_stamp())
    }

    /// Returns how long ago a version was replaced.
    fn age_of(&self, surplus: &Surplus<'_>) -> u64 {
        self.now().saturating_sub(surplus.next.stamp)
    }

    /// Returns the versions that should go now.
    fn due_versions(&mut self) -> Vec<Surplus<'a>> {
        let mut surplus = find_surplus(self.folder, self.now());
        if self.folder.versions.len() > MANY_VERSIONS {
            return surplus;
        }

        if self.time.is_none() || !self.is_batch(&surplus) {
            return Vec::new();
        }

        let n_in_grace = surplus.extract_if(.., |it| self.age_of(it) < GRACE).count();
        if n_in_grace > 0 {
            self.progress = Progress::Waiting;
        }
        if self.is_batch(&surplus) {
            surplus
        } else {
            Vec::new()
        }
    }

    /// Returns whether these versions are worth a write to the journal.
    fn is_batch(&self, surplus: &[Surplus<'_>]) -> bool {
        surplus.len() >= BATCH_VERSIONS
            || self.folder.keep().is_some()
            || surplus.iter().any(|it| self.age_of(it) >= BATCH_DELAY)
    }

    /// Returns whether a merge may yet need a version as its ancestor.
    pub(crate) fn may_be_ancestor(&self, version: &Version, writer: &str) -> bool {
        let heirs = self.heads.iter().filter(|it| it.descends_from(version));
        let may_be_known_elsewhere = match self.contact {
            Contact::Complete => false,
            Contact::LostAt(at) => version.stamp <= at || version.seen.get(writer) != version.stamp,
        };
        may_be_known_elsewhere || heirs.count() > 1
    }
}

impl Job<'_> {
    /// Does what can be done now to thin the folder.
    pub async fn thin(&self) -> Result<Progress> {
        let folder = self.read().await?;
        if !folder.exists() {
            for version in &folder.versions {
                self.release(version).await?;
            }
            return Ok(Progress::Done);
        }

        let n_kept = folder.keep().map_or(N_LATEST, |keep| keep as usize);
        let has_orphans = folder.versions.iter().any(|it| it.claim.is_none());
        let has_days = !folder.journal.is_empty() || !folder.packs.is_empty();
        let may_have_work = folder.versions.len() > n_kept || has_orphans || has_days;
        if !folder.is_folder() || !may_have_work {
            return Ok(Progress::Done);
        }

        // The versions that the members have just sent must be among those that are judged.
        let contact = self.host.contact().await;
        let folder = self.read().await?;
        let mut round = Round::new(&folder, contact, self.host.agreed_time().await);
        if self.repeat_deletions(&folder, round.is_merged()).await? == Progress::Waiting {
            return Ok(Progress::Waiting);
        }

        let due = round.due_versions();
        let is_pruned = folder.keep().is_some() && round.is_merged();
        let first_day = if is_pruned {
            0
        } else {
            first_day_with_work(&folder, &due)
        };
        let journal = self.read_journal(&folder, first_day).await?;
        let new = self.release_recorded(&due, &journal, &mut round).await?;

        if is_pruned {
            round.progress &= self.prune(&journal).await?;
        } else if let Some(latest) = folder.latest() {
            round.progress &= self
                .extend_journal(&journal, new, &latest.placement)
                .await?;
        }
        Ok(round.progress)
    }

    /// Releases the versions whose entries have replicas. Returns the entries that the others lack.
    async fn release_recorded(
        &self,
        due: &[Surplus<'_>],
        journal: &Journal,
        round: &mut Round<'_>,
    ) -> Result<Vec<Arc<Entry>>> {
        let steps = unstored_steps(round.folder, journal);
        let mut new = BTreeMap::new();
        for surplus in due {
            let Surplus { version, heir, .. } = *surplus;
            if self.is_held(version, round)
                || !self.has_replicas(heir.cid, surplus.need(), round).await
            {
                continue;
            }

            match self.lacking_entries(surplus, &steps, journal, round).await {
                Ok(lacking) if lacking.is_empty() => {
                    if self.are_entries_replicated(surplus, journal, round).await {
                        self.release(version).await?;
                    }
                }
                Ok(lacking) => new.extend(lacking.into_iter().map(|it| (it.key(), it))),
                Err(cause) => {
                    debug!(target: "cluster", "a version of {} stays for now: {cause}", self.id);
                    round.progress = Progress::Waiting;
                }
            }
        }
        Ok(new.into_values().collect())
    }

    /// Returns whether a member that cannot read journals may need a version for a merge.
    fn is_held(&self, version: &Version, round: &Round<'_>) -> bool {
        round.contact != Contact::Complete
            && round.folder.versions.len() < MAX_HELD_VERSIONS
            && round.may_be_ancestor(version, &self.host.writer())
            && self.host.awaits_earlier_release()
    }

    /// Returns the entries that must be stored before a version goes.
    async fn lacking_entries(
        &self,
        surplus: &Surplus<'_>,
        steps: &[Unstored<'_>],
        journal: &Journal,
        round: &Round<'_>,
    ) -> Result<Vec<Arc<Entry>>> {
        let Surplus { version, next, .. } = *surplus;
        let mut lacking = Vec::new();
        let is_stored = version.was_stored()
            || self
                .host
                .has_replicas(version.cid, Need::Acknowledged)
                .await;
        if round.has_expired(next.stamp) || !is_stored {
            return Ok(lacking);
        }

        if round.may_be_ancestor(version, &self.host.writer()) && !self.is_lost(version.cid).await?
        {
            let ancestor = self.ancestor_entry(version, next).await?;
            let is_kept = |key: &Key| key.1 == version.stamp && key.2 == ancestor.key().2;
            if !journal.entries.keys().any(is_kept) {
                lacking.push(Arc::new(ancestor));
            }
        }
        if round.folder.keep().is_some() {
            return Ok(lacking);
        }

        let is_adjacent = |step: &&Unstored<'_>| touches(step.key(), version.stamp);
        let mut adjacent: Vec<&Unstored<'_>> = steps.iter().filter(is_adjacent).collect();
        let known = journal.entries.keys().copied();
        let mut known = known.chain(steps.iter().map(Unstored::key));
        let has_next = known.any(|(_, from, purpose)| from == version.stamp && purpose == 0);
        let replacement = Unstored::replacing(version, next);
        if !has_next && version.stamp < next.stamp {
            adjacent.push(&replacement);
        }

        for step in adjacent
            .into_iter()
            .filter(|it| !round.has_expired(it.key().0))
        {
            lacking.extend(self.compare(step).await?);
        }
        Ok(lacking)
    }

    async fn ancestor_entry(&self, version: &Version, next: &Version) -> Result<Entry> {
        let to = Stop {
            stamp: next.stamp.max(version.stamp.saturating_add(1)),
            number: next.number,
        };
        let whole = Line::new(Vec::new(), Some(self.root_item(version.cid).await?), None);
        let kind = Kind::Ancestor(version.seen.clone());
        Ok(Entry::new(version.stop(), to, kind, Some(vec![whole])))
    }

    async fn are_entries_replicated(
        &self,
        surplus: &Surplus<'_>,
        journal: &Journal,
        round: &mut Round<'_>,
    ) -> bool {
        let stamp = surplus.version.stamp;
        let later = journal.entries.range((stamp, 0, 0)..);
        for (_, (_, segment)) in later.filter(|(key, _)| touches(**key, stamp)) {
            if !self.has_replicas(*segment, surplus.need(), round).await {
                return false;
            }
        }
        true
    }

    /// Leaves a folder with an explicit number of versions only the entries between those.
    async fn prune(&self, journal: &Journal) -> Result<Progress> {
        let folder = self.read().await?;
        for pack in &folder.packs {
            self.release_day(pack).await?;
        }

        let is_pinned = |stop: Stop| folder.versions.iter().any(|it| it.stamp == stop.stamp);
        let is_needed = |entry: &Entry| {
            let first = if entry.from.stamp == 0 {
                entry.to
            } else {
                entry.from
            };
            entry.is_step() && (is_pinned(first) || entry.to.stamp > folder.last_stamp())
        };

        let mut progress = Progress::Done;
        for segment in &journal.segments {
            let surplus = segment.entries().filter(|entry| !is_needed(entry));
            let changes = surplus.map(|entry| (entry.key(), None)).collect();
            progress &= self.change_segment(&folder, segment, changes).await?;
        }
        Ok(progress)
    }

    /// Returns whether a pin has enough replicas. If not, the round must be repeated.
    async fn has_replicas(&self, cid: Cid, need: Need, round: &mut Round<'_>) -> bool {
        let has_replicas = match round.replicas.get(&(cid, need)) {
            Some(known) => *known,
            None => self.host.has_replicas(cid, need).await,
        };

        round.replicas.insert((cid, need), has_replicas);
        if !has_replicas {
            round.progress = Progress::Waiting;
        }
        has_replicas
    }

    pub(crate) async fn release(&self, version: &Version) -> Result<()> {
        Ok(self
            .host
            .release(version.cid, version.parties.clone())
            .await?)
    }
}

/// Returns whether an entry begins or ends at a version.
const fn touches((to, from, _): Key, stamp: u64) -> bool {
    to == stamp || from == stamp
}

/// Returns the first day that can have an entry of a due version, or that has several segments.
fn first_day_with_work(folder: &Folder, due: &[Surplus<'_>]) -> u64 {
    let mut days = HashSet::new();
    let repeated = folder.journal.iter().map(|pin| pin.day);
    let repeated = repeated.filter(|day| !days.insert(*day));
    let of_versions = due.iter().map(|surplus| surplus.version.stamp / DAY);
    repeated.chain(of_versions).min().unwrap_or(u64::MAX)
}

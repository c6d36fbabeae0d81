//! Releases the versions that a folder no longer keeps, after packing the files that only they have.

use std::collections::{BTreeMap, HashMap, HashSet};

use cluster_types::Cid;
use ipld::edit::Entries;
use tracing::debug;

use crate::Job;
use crate::error::Result;
use crate::folder::{Folder, Pack, Placement, Version, heads_among};
use crate::host::{Contact, Need, Progress};
use crate::packs::{DAY, HISTORY, PackEntry};

const SECOND: u64 = 1_000_000;
const HOUR: u64 = 3600 * SECOND;

/// Number of the latest versions that are kept, whatever their age.
const N_LATEST: usize = 10;

/// Beyond this many versions, thinning waits for nothing, and needs no agreement of the clocks.
/// It is below the `KEEP` of 100 in the claims of a folder.
const MANY_VERSIONS: usize = 80;

/// How long a replaced version stays for its readers.
const GRACE: u64 = 10 * SECOND;

/// Versions are packed together, once there are this many or one has waited this long.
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

/// An entry for a pack.
struct Packing<'a> {
    entry: PackEntry,
    /// The version whose release makes the entry necessary.
    surplus: Surplus<'a>,
    /// Whether the entry has that version's own files, so that the release must wait for it.
    is_own: bool,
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
struct Round<'a> {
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

    /// Returns whether these versions are worth a new pack.
    fn is_batch(&self, surplus: &[Surplus<'_>]) -> bool {
        surplus.len() >= BATCH_VERSIONS
            || self.folder.keep().is_some()
            || surplus.iter().any(|it| self.age_of(it) >= BATCH_DELAY)
    }

    /// Returns whether a merge may yet need a version as its ancestor.
    fn may_be_ancestor(&self, version: &Version, writer: &str) -> bool {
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
        let may_have_work =
            folder.versions.len() > n_kept || has_orphans || !folder.packs.is_empty();
        if !folder.is_folder() || !may_have_work {
            return Ok(Progress::Done);
        }

        // The versions that the members have just sent must be among those that are judged.
        let contact = self.host.contact().await;
        let folder = self.read().await?;
        let mut round = Round {
            heads: heads_among(folder.versions.iter().collect()),
            folder: &folder,
            contact,
            time: self.host.agreed_time().await,
            replicas: HashMap::new(),
            progress: Progress::Done,
        };

        self.drop_packs(&mut round).await?;
        let due = round.due_versions();
        self.release_or_pack(due, &mut round).await?;
        Ok(round.progress)
    }

    async fn release_or_pack(&self, due: Vec<Surplus<'_>>, round: &mut Round<'_>) -> Result<()> {
        let mut by_day: BTreeMap<u64, Vec<Packing<'_>>> = BTreeMap::new();
        let mut add = |entry: PackEntry, surplus, is_own| {
            by_day.entry(entry.until / DAY).or_default().push(Packing {
                entry,
                surplus,
                is_own,
            });
        };

        for &surplus in &due {
            if !self
                .has_replicas(surplus.heir.cid, surplus.need(), round)
                .await
            {
                continue;
            }

            if let Some(entry) = self.entry_of_predecessor(&surplus, &due, round).await {
                add(entry, surplus, false);
            }
            match self.entry_to_pack(&surplus, round).await {
                Ok(Some(entry)) => add(entry, surplus, true),
                Ok(None) => self.release(surplus.version).await?,
                Err(cause) => {
                    debug!(target: "cluster", "a version of {} stays for now: {cause}", self.name);
                    round.progress = Progress::Waiting;
                }
            }
        }

        for (day, entries) in by_day {
            self.pack(day, entries, round).await?;
            round.progress = Progress::Waiting;
        }
        Ok(())
    }

    /// Returns what must be kept of a version, if anything.
    async fn entry_to_pack(
        &self,
        surplus: &Surplus<'_>,
        round: &Round<'_>,
    ) -> Result<Option<PackEntry>> {
        let version = surplus.version;
        let is_whole = round.may_be_ancestor(version, &self.host.writer());
        let is_too_old = round.time.is_some() && round.age_of(surplus) >= HISTORY + DAY;
        if is_too_old || !is_whole && round.folder.keep().is_some() {
            return Ok(None);
        }

        let is_stored = version.was_stored()
            || self
                .host
                .has_replicas(version.cid, Need::Acknowledged)
                .await;
        if !is_stored {
            return Ok(None);
        }
        match self.entry_for(version, surplus.next, is_whole).await {
            Err(_) if !self.is_available(version.cid).await? => Ok(None),
            entry => entry,
        }
    }

    /// Returns what a version has dropped of the kept one before it. Without that entry, nothing
    /// would tell until when the kept one was current.
    async fn entry_of_predecessor(
        &self,
        surplus: &Surplus<'_>,
        due: &[Surplus<'_>],
        round: &Round<'_>,
    ) -> Option<PackEntry> {
        let version = surplus.version;
        let is_recent = round.now().saturating_sub(version.stamp) < HISTORY;
        if round.folder.keep().is_some() || !is_recent || !version.was_stored() {
            return None;
        }

        let before = round.folder.versions.iter().rfind(|it| {
            let is_adjacent = it.number.checked_add(1) == Some(version.number);
            is_adjacent && it.was_stored() && version.descends_from(it)
        })?;
        if due.iter().any(|it| std::ptr::eq(it.version, before)) {
            return None;
        }

        // No file depends on this entry, so a version that cannot be read delays nothing.
        self.entry_for(before, version, false).await.ok()?
    }

    /// Releases the versions whose entries a replicated pack of that day has, and packs the others.
    async fn pack(&self, day: u64, entries: Vec<Packing<'_>>, round: &mut Round<'_>) -> Result<()> {
        let packs = self.packs_of(round.folder, day).await;
        let mut new = Entries::new();
        let mut placement = Placement::default();
        for packing in entries {
            let Packing { entry, surplus, .. } = &packing;
            let has_entry = |it: &PackEntry| {
                it.from == entry.from && (it.seen.is_some() || it.name() == entry.name())
            };
            let packed = packs.iter().find(|(_, all)| all.iter().any(has_entry));
            match packed {
                Some(_) if !packing.is_own => {}
                Some((pack, _)) if self.has_replicas(pack.cid, surplus.need(), round).await => {
                    self.release(surplus.version).await?;
                }
                Some(_) => {}
                None => {
                    placement.clone_from(&surplus.heir.placement);
                    new.insert(entry.name(), entry.tree);
                }
            }
        }
        if new.is_empty() {
            return Ok(());
        }

        let earlier = packs.first().map(|(pack, _)| pack.cid);
        for entry in packs.iter().flat_map(|(_, all)| all) {
            new.insert(entry.name(), entry.tree);
        }
        let root = self.editor.directory(new, None)?;
        self.store_pack(root.cid, day, &placement, earlier).await
    }

    /// Returns the packs of a day that can be read, with their entries, the largest first.
    async fn packs_of<'f>(&self, folder: &'f Folder, day: u64) -> Vec<(&'f Pack, Vec<PackEntry>)> {
        let mut packs = Vec::new();
        for pack in folder.packs.iter().filter(|pack| pack.day == day) {
            if let Ok(entries) = self.read_pack(pack).await {
                packs.push((pack, entries));
            }
        }
        packs.sort_by_key(|(pack, entries)| (std::cmp::Reverse(entries.len()), pack.cid));
        packs
    }

    /// Releases the packs that a larger one contains. With an explicit number of versions, a pack
    /// serves only merges.
    async fn drop_packs(&self, round: &mut Round<'_>) -> Result<()> {
        let folder = round.folder;
        let is_merged = round.contact == Contact::Complete && round.heads.len() == 1;
        if folder.keep().is_some() && is_merged {
            for pack in &folder.packs {
                self.release_pack(pack).await?;
            }
            return Ok(());
        }

        let mut n_packs: BTreeMap<u64, usize> = BTreeMap::new();
        for pack in &folder.packs {
            *n_packs.entry(pack.day).or_default() += 1;
        }

        let key = |entry: &PackEntry| (entry.name(), entry.tree.cid);
        for (day, _) in n_packs.into_iter().filter(|(_, n)| *n > 1) {
            let packs = self.packs_of(folder, day).await;
            let Some(((largest, all), others)) = packs.split_first() else {
                continue;
            };

            let all: HashSet<_> = all.iter().map(key).collect();
            for (pack, entries) in others {
                if entries.iter().all(|entry| all.contains(&key(entry)))
                    && self
                        .has_replicas(largest.cid, Need::Acknowledged, round)
                        .await
                {
                    self.release_pack(pack).await?;
                }
            }
        }
        Ok(())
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

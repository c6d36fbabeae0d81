//! Tells apart the folders whose versions are in the log of removed pins. There is no I/O here.
//!
//! That log has the versions that sites have dropped, and all of a folder that release 0.4.0 has
//! removed. Several folders can have had one ID, one after the other.

use std::collections::BTreeMap;

use cluster_types::go::time::{Duration, Time};
use cluster_types::{Cid, Claim, Lineage, Pin, PublishedName, RemovedPin, VersionClaim};
use state::removed::{can_be_restored, holds_history};

use super::folder::{TrashedFolder, exact_time, owner_of};
use crate::undo::Forgotten;

/// What has left the pinset this long before the last version was not removed with the folder.
const MAX_REMOVAL_TIME: Duration = Duration::from_secs(10);

/// How long a removed site is listed. Once one has left the trash of this release, the versions that
/// it had dropped would look like a removal.
const SITE_LIFETIME: Duration = Duration::from_hours(30 * 24);

/// A claim in the log.
struct Logged<'a> {
    record: &'a RemovedPin,
    claim: Claim,
}

/// A version in the log or in the pinset.
struct Version<'a> {
    number: u64,
    /// The time of its publication.
    id: u64,
    lineage: Option<Lineage>,
    logged: Option<Logged<'a>>,
}

/// One of the folders that have had an ID.
#[derive(Default)]
struct Incarnation<'a> {
    /// The oldest first.
    versions: Vec<Version<'a>>,
    history: Vec<Logged<'a>>,
}

/// The folders that have claims in the log, by their IDs, the oldest first.
pub(super) struct LoggedFolders<'a>(BTreeMap<String, Vec<Incarnation<'a>>>);

impl<'a> LoggedFolders<'a> {
    /// `pinned` are the folders that the pinset has, whether they are live or removed.
    pub(super) fn new(records: &'a [RemovedPin], pinned: &[PublishedName]) -> Self {
        let mut versions: BTreeMap<String, Vec<Version<'a>>> = BTreeMap::new();
        let mut history = Vec::new();
        for record in records {
            let cid = &record.pin.cid;
            for claim in record.pin.claims().into_iter().filter(can_be_restored) {
                if let Some(version) = VersionClaim::of(&claim.party, cid) {
                    versions.entry(version.name).or_default().push(Version {
                        number: version.number,
                        id: version.id,
                        lineage: Lineage::of(&claim),
                        logged: Some(Logged { record, claim }),
                    });
                } else if holds_history(&claim) {
                    history.push(Logged { record, claim });
                }
            }
        }

        for folder in pinned {
            let Some(known) = versions.get_mut(folder.id()) else {
                continue;
            };
            for version in &folder.versions {
                known.extend(version.claims.first().map(|claim| Version {
                    number: claim.number,
                    id: claim.id,
                    lineage: version.lineage.clone(),
                    logged: None,
                }));
            }
        }

        let folders = versions.into_iter().map(|(id, all)| (id, split(all)));
        let mut this = Self(folders.collect());
        for logged in history {
            this.add_history(logged);
        }
        this
    }

    /// Gives a pack or a part of a journal to the last folder that began before its removal.
    fn add_history(&mut self, logged: Logged<'a>) {
        let id = owner_of(&logged.claim.party, &logged.record.pin.cid);
        let folders = id.and_then(|id| self.0.get_mut(&id));
        let has_begun = |version: &Version<'_>| exact_time(version.id) <= logged.record.removed_at;

        let mut folders = folders.into_iter().flatten();
        if let Some(folder) = folders.rfind(|it| it.versions.iter().any(has_begun)) {
            folder.history.push(logged);
        }
    }

    /// Returns the folders of which the pinset has nothing left.
    pub(super) fn removed(&self, now: Time) -> Vec<TrashedFolder> {
        let folders = self.0.values().flatten();
        folders
            .filter_map(|folder| folder.as_removed(now))
            .collect()
    }

    /// Returns all that the log has of a live or removed folder.
    pub(super) fn claims_of(&self, folder: &PublishedName) -> Vec<Forgotten> {
        let claims = folder.versions.iter().flat_map(|version| &version.claims);
        let ids: Vec<u64> = claims.map(|claim| claim.id).collect();

        let all = self.0.get(folder.id()).into_iter().flatten();
        let own = all.filter(|it| it.versions.iter().any(|version| ids.contains(&version.id)));
        let pins = as_pins(own.flat_map(Incarnation::logged));
        pins.iter().map(Forgotten::of).collect()
    }
}

impl<'a> Incarnation<'a> {
    fn logged(&self) -> impl Iterator<Item = &Logged<'a>> {
        let versions = self.versions.iter().filter_map(|it| it.logged.as_ref());
        versions.chain(&self.history)
    }

    fn as_removed(&self, now: Time) -> Option<TrashedFolder> {
        if self.versions.iter().any(|it| it.logged.is_none()) {
            return None;
        }

        let last = self.versions.last()?;
        let removed_at = last.logged.as_ref()?.record.removed_at;
        let is_site = self.versions.iter().all(|it| it.lineage.is_none());
        if is_site && removed_at.add(SITE_LIFETIME) < now {
            return None;
        }

        let is_part = |it: &&Logged<'_>| it.record.removed_at.add(MAX_REMOVAL_TIME) >= removed_at;
        TrashedFolder::new(as_pins(self.logged().filter(is_part)), None, removed_at)
    }
}

/// Divides the versions of one ID among the folders that have had it.
fn split(mut versions: Vec<Version<'_>>) -> Vec<Incarnation<'_>> {
    versions.sort_by_key(|version| version.id);

    let mut folders: Vec<Incarnation<'_>> = Vec::new();
    for version in versions {
        let earlier = folders.last().and_then(|folder| folder.versions.last());
        if earlier.is_none_or(|earlier| begins_anew(earlier, &version)) {
            folders.push(Incarnation::default());
        }
        if let Some(folder) = folders.last_mut() {
            folder.versions.push(version);
        }
    }
    folders
}

/// Returns whether a version belongs to another folder than the one before it.
fn begins_anew(earlier: &Version<'_>, later: &Version<'_>) -> bool {
    if earlier.id == later.id {
        return false;
    }
    if let Some(born) = later.lineage.as_ref().and_then(|it| it.born) {
        return born > earlier.id;
    }

    // A site drops its versions into the log, and a folder does not.
    let removed_at = earlier.logged.as_ref().map(|it| it.record.removed_at);
    let was_gone = removed_at.is_some_and(|at| at < exact_time(later.id));
    let may_have_dropped = earlier.lineage.is_none() && earlier.number < later.number;
    later.number == 1 || was_gone && !may_have_dropped
}

/// Returns the pins of some claims, with only those.
fn as_pins<'a>(claims: impl Iterator<Item = &'a Logged<'a>>) -> Vec<Pin> {
    let mut by_cid: BTreeMap<Cid, (&Pin, Vec<Claim>)> = BTreeMap::new();
    for Logged { record, claim } in claims {
        let entry = by_cid.entry(record.pin.cid);
        let (_, own) = entry.or_insert((&record.pin, Vec::new()));
        own.push(claim.clone());
    }

    let pins = by_cid.into_values();
    pins.map(|(pin, claims)| pin.with_only(claims)).collect()
}

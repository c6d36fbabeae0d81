//! Published names and their versions, which are a pure function of the [claims](VersionClaim) in
//! the pinset.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};

use super::{
    Cid, FollowStatus, IpnsStatus, Lineage, Pin, Title, VersionClaim, as_text, excerpt, parse_cid,
};
use crate::api;
use crate::go::quote::quote;
use crate::go::time::Time;

/// Number of versions that a new name keeps, including the current one.
pub const DEFAULT_KEEP: u32 = 5;

/// The highest number of versions that a name can keep.
pub const MAX_KEEP: u32 = 100;

/// A name that points to the current one of its versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PublishedName {
    /// The name.
    pub name: String,
    /// The ID under which the versions are stored, if that is not the name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub folder_id: String,
    /// How many versions are kept, including the current one.
    pub keep: u32,
    /// The current version, or `None` if no version has reached its replicas yet.
    pub current: Option<NameVersion>,
    /// For a folder, the version with the latest changes. It may not be current yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest: Option<NameVersion>,
    /// All versions, the highest number first.
    pub versions: Vec<NameVersion>,
    /// The IPNS record with which the responding peer follows the name, if it has a key for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipns: Option<IpnsStatus>,
    /// The source from which the responding peer takes new versions, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<FollowStatus>,
}

/// One version of a [`PublishedName`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NameVersion {
    /// The published name.
    pub name: String,
    /// The number of the version. Versions that were published concurrently can have the same
    /// number.
    pub version: u64,
    /// Identifies the version within its name.
    pub id: String,
    /// The root of the content.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// The role of the version in its name.
    pub state: VersionState,
    /// When the version was published.
    pub published_at: Time,
    /// Orders the publications and rollbacks of a name. See [`VersionClaim::stamp`].
    pub stamp: u64,
    /// The number of replicas that the version needs to become current. -1 means every peer.
    pub replication_factor_min: i64,
    /// The maximum number of replicas.
    pub replication_factor_max: i64,
    /// The claims that store the version, the latest first. Empty in a response of the REST API.
    #[serde(skip)]
    pub claims: Vec<VersionClaim>,
    /// The record of the latest claim, if the name is a folder. Not in a response of the REST API.
    #[serde(skip)]
    #[doc(hidden)]
    pub lineage: Option<Lineage>,
}

/// The role of a [`NameVersion`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum VersionState {
    /// The name points to this version.
    Current,
    /// The version becomes current once it has its minimum of replicas.
    Pending,
    /// The version has been current, and is kept for a rollback.
    Previous,
    /// A later request took effect before this version was replicated. Such versions are released
    /// first.
    Superseded,
    /// The name has more versions than it keeps, and this one is about to be released.
    Releasing,
}

impl VersionState {
    /// Returns the name used in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Pending => "pending",
            Self::Previous => "previous",
            Self::Superseded => "superseded",
            Self::Releasing => "releasing",
        }
    }
}

impl NameVersion {
    /// Creates the pending version that a single claim describes.
    pub fn new(claim: VersionClaim, cid: Cid, (min, max): (i64, i64)) -> Self {
        Self {
            name: claim.name.clone(),
            version: claim.number,
            id: format!("{:x}", claim.id),
            cid,
            state: VersionState::Pending,
            published_at: Time::from_unix(i64::try_from(claim.id / 1_000_000).unwrap_or(0), 0),
            stamp: claim.stamp,
            replication_factor_min: min,
            replication_factor_max: max,
            claims: vec![claim],
            lineage: None,
        }
    }

    /// Returns whether two values describe the same version, in whatever state.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.name, self.version, &self.id, self.cid)
            == (&other.name, other.version, &other.id, other.cid)
    }

    /// Returns the claim that must be activated once the version has its replicas. The current
    /// version has one after a rollback to itself.
    pub fn awaited(&self) -> Option<&VersionClaim> {
        let can_win = matches!(self.state, VersionState::Pending | VersionState::Current);
        let latest = self.claims.first()?;
        (can_win && !latest.is_active).then_some(latest)
    }

    /// Returns whether the version is a change of a folder, and no whole publication or rollback.
    pub fn is_change(&self) -> bool {
        self.lineage.as_ref().is_some_and(|it| it.is_change)
    }

    /// Returns whether the version has ever been current.
    pub fn was_current(&self) -> bool {
        self.active().is_some()
    }

    /// Returns whether the version was last made current by a rollback. A publication takes its
    /// stamp before its ID.
    pub fn is_rolled_back_to(&self) -> bool {
        self.active().is_some_and(|claim| claim.stamp > claim.id)
    }

    fn active(&self) -> Option<&VersionClaim> {
        self.claims.iter().find(|claim| claim.is_active)
    }

    /// Orders past versions by when they were last current. One that never was may have no
    /// replicas, so it is lowest. A rollback that has not taken effect does not count.
    fn worth(&self) -> (bool, u64) {
        self.active()
            .map_or((false, self.stamp), |claim| (true, claim.stamp))
    }
}

impl PublishedName {
    /// Returns the folders and sites whose versions are among `pins`, in alphabetical order. Each has
    /// its ID as its name.
    pub fn from_pins(pins: &[Pin]) -> Vec<Self> {
        let mut names: BTreeMap<String, BTreeMap<(u64, u64, String), NameVersion>> =
            BTreeMap::new();
        for pin in pins {
            for stored in pin.claims() {
                let Some(claim) = VersionClaim::of(&stored.party, &pin.cid) else {
                    continue;
                };

                let versions = names.entry(claim.name.clone()).or_default();
                let lineage = Lineage::of(&stored).filter(|it| it.stamp == claim.stamp);
                let stamp = claim.stamp;
                let version = versions
                    .entry((claim.number, claim.id, pin.cid.to_string()))
                    .and_modify(|version| version.claims.push(claim.clone()))
                    .or_insert_with(|| NameVersion::new(claim, pin.cid, stored.factors()));
                if version.claims.iter().all(|other| other.stamp <= stamp) {
                    version.lineage = lineage;
                }
            }
        }

        names
            .into_iter()
            .map(|(name, versions)| Self::of(name, versions.into_values().collect()))
            .collect()
    }

    /// Returns a name that has no version yet.
    pub fn without_versions(name: &str) -> Self {
        Self::of(name.to_owned(), Vec::new())
    }

    /// Derives the states of versions that are in ascending order. That order decides between equal
    /// stamps.
    fn of(name: String, mut versions: Vec<NameVersion>) -> Self {
        for version in &mut versions {
            version
                .claims
                .sort_by_key(|claim| Reverse((claim.stamp, claim.is_active, claim.keep)));
            version.stamp = version.claims.first().map_or(0, |claim| claim.stamp);
        }

        // The current version has the active claim with the highest stamp.
        let winner = versions
            .iter()
            .enumerate()
            .filter_map(|(at, version)| version.active().map(|claim| (claim.stamp, at, claim.keep)))
            .max();
        let newest = versions.last().and_then(|version| version.claims.first());
        let mut keep = newest.map_or(DEFAULT_KEEP, |claim| claim.keep);

        let mut current = None;
        if let Some((stamp, at, winner_keep)) = winner {
            keep = winner_keep;
            versions[at].stamp = stamp;
            versions[at].state = VersionState::Current;
            set_past_states(&mut versions, at, keep);
            current = Some(versions[at].clone());
        }

        // The claims of a folder say that all versions are kept. Its record has the real number.
        let latest = latest_of_folder(&versions);
        if let Some(lineage) = latest.as_ref().and_then(|it| it.lineage.as_ref()) {
            keep = lineage.keep.unwrap_or(keep);
        }

        versions.reverse();
        Self {
            name,
            folder_id: String::new(),
            keep,
            current,
            latest,
            versions,
            ipns: None,
            follows: None,
        }
    }

    /// Returns the ID under which the versions are stored.
    pub fn id(&self) -> &str {
        if self.folder_id.is_empty() {
            &self.name
        } else {
            &self.folder_id
        }
    }

    /// Returns the last name that the folder was given, if any.
    #[doc(hidden)]
    pub fn title(&self) -> Option<&Title> {
        let records = self.versions.iter().filter_map(|it| it.lineage.as_ref());
        records.filter_map(|it| it.title.as_ref()).max()
    }

    /// Returns the version with a number or an ID, or the latest version with a CID.
    pub fn version(&self, wanted: &str) -> Result<&NameVersion, api::Error> {
        let by_cid = parse_cid(wanted)
            .ok()
            .and_then(|cid| self.versions.iter().find(|one| one.cid == cid));
        let found: Vec<&NameVersion> = self
            .versions
            .iter()
            .filter(|one| one.id == wanted || one.version.to_string() == wanted)
            .collect();

        let name = &self.name;
        let shown = quote(&excerpt(wanted));
        let message = match (&found[..], by_cid) {
            (&[version], _) | (&[], Some(version)) => return Ok(version),
            ([], None) => format!("{name} has no version {shown}; `names ls {name}` lists them"),
            _ => {
                let ids: Vec<&str> = found.iter().map(|version| version.id.as_str()).collect();
                let ids = ids.join(", ");
                format!("{name} has several versions {shown}; give one of their IDs: {ids}")
            }
        };
        Err(api::Error::bad_request(message))
    }

    /// Returns the version to which a rollback goes by default: of those that were published before
    /// the current one, the one that was current last. Repeated rollbacks therefore go further
    /// back. A version with other content than the current one is preferred, and a rollback that is
    /// still pending is repeated.
    pub fn previous(&self) -> Option<&NameVersion> {
        let earlier = self
            .versions
            .iter()
            .skip_while(|one| one.state != VersionState::Current)
            .skip(1);
        let kept = earlier.filter(|one| !matches!(one.state, VersionState::Releasing));

        let current = self.current.as_ref().map(|current| current.cid);
        kept.min_by_key(|one| {
            let has_other_content = Some(one.cid) != current;
            let worth = if one.state == VersionState::Pending {
                (true, one.stamp)
            } else {
                one.worth()
            };
            Reverse((has_other_content, worth))
        })
    }
}

/// Returns the version that readers of a folder see, or `None` if the versions are not those of a
/// folder.
fn latest_of_folder(versions: &[NameVersion]) -> Option<NameVersion> {
    if versions.iter().all(|version| version.lineage.is_none()) {
        return None;
    }

    let mut candidates: Vec<&NameVersion> = versions
        .iter()
        .filter(|version| version.is_change() || version.state == VersionState::Current)
        .collect();
    candidates.sort_by_key(|version| Reverse(version.stamp));

    // A late merge can have a higher stamp than a version that contains it.
    let contains = |later: &NameVersion, earlier: &NameVersion| {
        let both = later.lineage.as_ref().zip(earlier.lineage.as_ref());
        both.is_some_and(|(own, other)| own.seen != other.seen && own.seen.contains(&other.seen))
    };
    let latest = candidates
        .iter()
        .find(|version| !candidates.iter().any(|other| contains(other, version)));
    latest.map(|version| NameVersion::clone(version))
}

/// Sets the state of each version that is older than the one at the index `current`. The worthiest
/// are kept, up to `keep` versions including the current one.
fn set_past_states(versions: &mut [NameVersion], current: usize, keep: u32) {
    let current_stamp = versions[current].stamp;
    let mut past: Vec<usize> = (0..versions.len())
        .filter(|&at| (versions[at].stamp, at) < (current_stamp, current))
        .collect();
    past.sort_unstable_by_key(|&at| Reverse((versions[at].worth(), at)));

    // A version that repeats the content of a worthier one adds nothing to roll back to, so it
    // comes last.
    let mut seen = HashSet::from([versions[current].cid]);
    let (distinct, repeated): (Vec<usize>, Vec<usize>) = past
        .into_iter()
        .partition(|&at| seen.insert(versions[at].cid));

    for (at, n_kept) in distinct.into_iter().chain(repeated).zip(1_u32..) {
        let version = &mut versions[at];
        version.state = if n_kept >= keep {
            VersionState::Releasing
        } else if version.active().is_some() {
            VersionState::Previous
        } else {
            VersionState::Superseded
        };
    }
}

#[cfg(test)]
mod tests;

//! The versions of a folder and their descent, as a pure function of its pins.

use std::collections::BTreeMap;

use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Claim, DEFAULT_KEEP, FolderHold, LINEAGE_KEY, Lineage, MAX_KEEP, Party, PeerId, Pin,
    PinOptions, Title, VersionClaim, VersionVector,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::journal::{Kind, Stop};

/// The one writer of all whole publications and rollbacks. Of two concurrent ones, the later
/// therefore replaces the other.
const PUBLISHER: &str = "all";

/// Where the replicas of a version are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub factors: (i64, i64),
    /// Empty for every peer.
    #[serde(serialize_with = "write_peers", deserialize_with = "read_peers")]
    pub peers: Vec<PeerId>,
}

fn write_peers<S: Serializer>(peers: &[PeerId], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(peers.iter().map(ToString::to_string))
}

fn read_peers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<PeerId>, D::Error> {
    let texts = Vec::<String>::deserialize(deserializer)?;
    let peers = texts
        .iter()
        .map(|text| text.parse().map_err(serde::de::Error::custom));
    peers.collect()
}

impl Placement {
    fn of(claim: &Claim) -> Self {
        Self {
            factors: claim.factors(),
            peers: claim.peers.clone(),
        }
    }

    /// Returns a pin on these peers, with one claim of each party. Daemons that have the pin
    /// `earlier` read only what differs from it.
    pub(crate) fn pin(
        &self,
        cid: Cid,
        parties: &[Party],
        mut options: PinOptions,
        earlier: Option<Cid>,
    ) -> Pin {
        options.set_factors(self.factors);
        let claim_of = |party: &Party| {
            let mut claim = Claim::new(party.clone(), options.clone());
            claim.peers.clone_from(&self.peers);
            claim
        };

        let mut pin = Pin::new(cid);
        pin.allocations = Some(self.peers.clone());
        pin.set_claims(parties.iter().map(claim_of).collect());
        pin.options.pin_update = earlier.filter(|earlier| *earlier != cid);
        pin
    }
}

/// One state of a folder: a change, a merge, a whole publication or a rollback.
#[derive(Debug, Clone)]
pub struct Version {
    pub cid: Cid,
    pub number: u64,
    pub stamp: u64,
    pub placement: Placement,
    /// The claim of the name. `None` if only a hold is left.
    pub claim: Option<VersionClaim>,
    pub(crate) seen: VersionVector,
    /// `None` if the version is older than the folder, or an earlier release has made it.
    pub(crate) lineage: Option<Lineage>,
    pub(crate) parties: Vec<Party>,
    pub(crate) options: PinOptions,
}

impl Version {
    pub(crate) fn is_change(&self) -> bool {
        self.lineage.as_ref().is_some_and(|it| it.is_change)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.claim.as_ref().is_some_and(|claim| claim.is_active)
    }

    fn is_rollback(&self) -> bool {
        self.claim.as_ref().is_some_and(|it| it.stamp > it.id)
    }

    pub(crate) const fn stop(&self) -> Stop {
        Stop {
            stamp: self.stamp,
            number: self.number,
        }
    }

    /// Returns the stamps of the versions that it was made from, if they are recorded.
    pub fn parents(&self) -> &[u64] {
        self.lineage.as_ref().map_or(&[], |it| &it.parents)
    }

    /// Returns the kind of the entry that leads here from one of its parents, if the journal has none.
    pub(crate) fn kind(&self) -> Kind {
        let has_events = self.lineage.as_ref().is_some_and(|it| it.has_events);
        match (&self.claim, self.parents().len()) {
            (_, 1) if self.is_change() && !has_events => Kind::Change,
            (_, 2..) if self.is_change() => Kind::Merge,
            _ if self.is_change() => Kind::Inferred,
            (Some(claim), _) if self.is_rollback() => Kind::Rollback(claim.id),
            _ => Kind::Publication,
        }
    }

    /// Returns whether all content of the version is known to have been stored.
    pub(crate) fn was_stored(&self) -> bool {
        self.is_change() || self.is_active()
    }

    /// Returns whether this version contains or replaces another. Of equal merges, the latest does.
    pub(crate) fn descends_from(&self, other: &Self) -> bool {
        if self.seen == other.seen {
            (self.stamp, self.cid) > (other.stamp, other.cid)
        } else {
            self.seen.contains(&other.seen)
        }
    }

    /// Returns the number of versions that the folder keeps from this one on, if that is explicit.
    pub(crate) fn keep(&self) -> Option<u32> {
        match (&self.lineage, &self.claim) {
            (Some(lineage), _) => lineage.keep,
            (None, Some(claim)) if ![DEFAULT_KEEP, MAX_KEEP].contains(&claim.keep) => {
                Some(claim.keep)
            }
            (None, _) => None,
        }
    }
}

/// A pin with the history of one day: a segment of the journal, or a pack of release 0.4.0.
#[derive(Debug, Clone)]
pub(crate) struct DayPin {
    pub(crate) cid: Cid,
    pub(crate) day: u64,
    pub(crate) hold: FolderHold,
    pub(crate) placement: Placement,
}

/// A released version that is kept whole, because a merge may need it.
pub(crate) struct Ancestor {
    pub(crate) stop: Stop,
    pub(crate) seen: VersionVector,
    pub(crate) cid: Cid,
}

/// A folder, or a published name that may become one.
#[derive(Debug, Clone)]
pub struct Folder {
    /// In the order of their stamps.
    pub versions: Vec<Version>,
    pub(crate) journal: Vec<DayPin>,
    pub(crate) packs: Vec<DayPin>,
    id: String,
}

impl Folder {
    /// Finds the folder with the ID `name` among some pins.
    pub fn of(name: &str, pins: &[Pin]) -> Self {
        let mut versions: BTreeMap<(u64, Cid), Version> = BTreeMap::new();
        let mut days = Vec::new();
        for pin in pins {
            for stored in pin.claims().into_iter().filter(|it| !it.is_given_up()) {
                let claim = VersionClaim::of(&stored.party, &pin.cid).filter(|it| it.name == name);
                let hold = FolderHold::of(&stored.party).filter(|(own, _)| *own == name);
                let stamp = match (&claim, hold) {
                    (Some(claim), _) => claim.stamp,
                    (None, Some((_, FolderHold::Version(stamp)))) => stamp,
                    (
                        None,
                        Some((_, hold @ (FolderHold::History(day) | FolderHold::Journal(day)))),
                    ) => {
                        days.push(DayPin {
                            cid: pin.cid,
                            day,
                            hold,
                            placement: Placement::of(&stored),
                        });
                        continue;
                    }
                    _ => continue,
                };

                let version = versions.entry((stamp, pin.cid));
                let version = version.or_insert_with(|| new_version(pin.cid, stamp, &stored));
                add_claim(version, stored, claim);
            }
        }

        let mut versions: Vec<Version> = versions.into_values().collect();
        for at in 0..versions.len() {
            if versions[at].lineage.is_none() {
                versions[at].seen = presumed_descent(&versions[at], &versions[..at]);
            }
        }

        let is_pack = |pin: &DayPin| matches!(pin.hold, FolderHold::History(_));
        let (packs, journal) = days.into_iter().partition(is_pack);
        Self {
            versions,
            journal,
            packs,
            id: name.to_owned(),
        }
    }

    fn records(&self) -> impl Iterator<Item = &Lineage> {
        let named = self.versions.iter().filter(|it| it.claim.is_some());
        named.filter_map(|it| it.lineage.as_ref())
    }

    /// Returns the last name that the folder was given, if any.
    pub fn title(&self) -> Option<&Title> {
        self.records().filter_map(|it| it.title.as_ref()).max()
    }

    /// Returns the name that the folder asks for.
    pub fn name(&self) -> &str {
        self.title().map_or(&self.id, |title| &title.name)
    }

    /// Returns the stamp of the first version, unless release 0.4.0 has released that.
    pub fn born(&self) -> Option<u64> {
        let claims = self.versions.iter().filter_map(|it| it.claim.as_ref());
        let first = claims.filter(|claim| claim.number == 1);
        let first = first.map(|claim| claim.stamp.min(claim.id));
        self.records().filter_map(|it| it.born).chain(first).min()
    }

    /// Returns the record of a new version with what it takes over from all others.
    pub(crate) fn next_record(&self) -> Lineage {
        let mut lineage = Lineage::default();
        lineage.title = self.title().cloned();
        lineage.born = self.born();
        lineage
    }

    /// Returns the versions that history is made of. A publication that never took effect is none.
    pub(crate) fn stored(&self) -> Vec<&Version> {
        let is_parent = |own: &Version| {
            let mut later = self.versions.iter().filter(|it| it.was_stored());
            later.any(|it| it.parents().contains(&own.stamp))
        };

        // A version has two pins while a deletion replaces it.
        let mut stored: Vec<&Version> = self.versions.iter().collect();
        stored.retain(|it| it.was_stored() || is_parent(it));
        stored.dedup_by_key(|it| it.stamp);
        stored
    }

    /// Returns whether the name has ever been changed as a folder.
    pub fn is_folder(&self) -> bool {
        self.versions.iter().any(|it| it.lineage.is_some())
    }

    /// Returns whether the name exists. Holds alone are what a removal by an earlier release leaves.
    pub fn exists(&self) -> bool {
        self.versions.iter().any(|it| it.claim.is_some())
    }

    /// Returns the version that the name points to.
    pub(crate) fn current(&self) -> Option<&Version> {
        self.versions.iter().rfind(|it| it.is_active())
    }

    /// Returns the stored version with the latest changes.
    pub fn latest(&self) -> Option<&Version> {
        let stored = self.versions.iter().filter(|it| it.was_stored());
        heads_among(stored.collect()).pop()
    }

    /// Returns the versions whose records say what an earlier release has seen. Without them, its
    /// publication would seem to be concurrent with everything.
    pub(crate) fn witnesses(&self) -> Vec<&Version> {
        let mut witnesses = Vec::new();
        for (at, version) in self.versions.iter().enumerate() {
            if version.lineage.is_none() {
                witnesses.extend(presumed_parents(version, &self.versions[..at]));
            }
        }
        witnesses.retain(|it| it.lineage.is_some());
        witnesses
    }

    /// Returns whether an earlier release has made one of the heads.
    pub(crate) fn has_head_without_record(&self) -> bool {
        let heads = heads_among(self.versions.iter().collect());
        self.is_folder() && heads.iter().any(|head| head.lineage.is_none())
    }

    /// Takes the witnesses from the kept ancestors, if the other side of a split has thinned them.
    pub(crate) fn use_released_witnesses(&mut self, ancestors: &[Ancestor]) {
        for at in 0..self.versions.len() {
            let version = &self.versions[at];
            if version.lineage.is_some() {
                continue;
            }

            let earlier = &self.versions[..at];
            let is_parent = |number: u64| version.number.checked_sub(1) == Some(number);
            let has_witness =
                version.is_rollback() || earlier.iter().any(|it| is_parent(it.number));
            let of_ancestors = ancestors
                .iter()
                .filter(|it| is_parent(it.stop.number) && it.stop.stamp < version.stamp)
                .map(|it| it.seen.clone())
                .reduce(|a, b| a.meet(&b));

            self.versions[at].seen = match of_ancestors {
                Some(mut seen) if !has_witness => {
                    seen.advance(PUBLISHER, version.stamp);
                    seen
                }
                _ => presumed_descent(version, earlier),
            };
        }
    }

    pub(crate) fn last_stamp(&self) -> u64 {
        self.versions.last().map_or(0, |it| it.stamp)
    }

    pub(crate) fn next_number(&self) -> u64 {
        let numbers = self.versions.iter().map(|it| it.number);
        let numbers = numbers.chain(self.records().filter_map(|it| it.last_number));
        numbers.max().unwrap_or(0).saturating_add(1)
    }

    /// Returns the number of versions to keep, if that is explicit.
    pub fn keep(&self) -> Option<u32> {
        self.latest().and_then(Version::keep)
    }

    /// Returns the record of a whole publication or a rollback, which replaces all present versions.
    pub fn replacement(&self, stamp: u64, keep: Option<u32>) -> Lineage {
        let heads = heads_among(self.stored());
        let mut lineage = self.next_record();
        lineage.parents = heads.iter().map(|head| head.stamp).collect();
        lineage.last_number = Some(self.next_number() - 1);
        lineage.stamp = stamp;
        lineage.keep = keep.or_else(|| self.keep());
        lineage.seen = join(&self.versions);
        lineage.seen.advance(PUBLISHER, stamp);
        lineage
    }

    /// Returns the pins and the parties of all holds.
    pub fn holds(&self, name: &str) -> Vec<(Cid, Party)> {
        let of_versions = self.versions.iter();
        let of_versions = of_versions.map(|it| (it.cid, FolderHold::Version(it.stamp)));
        let of_days = self.packs.iter().chain(&self.journal);
        let of_days = of_days.map(|it| (it.cid, it.hold));

        let holds = of_versions.chain(of_days);
        holds.map(|(cid, hold)| (cid, hold.party(name))).collect()
    }
}

/// Returns the versions from which none of the others descends, in their order.
pub(crate) fn heads_among(versions: Vec<&Version>) -> Vec<&Version> {
    // Most versions have the last one as a descendant.
    let has_descendant = |own: &Version| versions.iter().rev().any(|it| it.descends_from(own));
    let heads = versions.iter().copied();
    heads.filter(|version| !has_descendant(version)).collect()
}

/// Returns the options of the claims of a version.
pub(crate) fn options_of(id: &str, lineage: &Lineage) -> PinOptions {
    let name = lineage.title.as_ref().map_or(id, |title| &title.name);
    PinOptions {
        name: format!("{name}@{}", lineage.number),
        metadata: Some([(LINEAGE_KEY.to_owned(), lineage.to_text())].into()),
        ..PinOptions::default()
    }
}

/// Converts Unix microseconds to a time in whole seconds.
pub fn time_of(stamp: u64) -> Time {
    Time::from_unix(i64::try_from(stamp / 1_000_000).unwrap_or(0), 0)
}

fn new_version(cid: Cid, stamp: u64, stored: &Claim) -> Version {
    Version {
        cid,
        number: 0,
        stamp,
        placement: Placement::of(stored),
        claim: None,
        seen: VersionVector::default(),
        lineage: None,
        parties: Vec::new(),
        options: stored.options.clone(),
    }
}

/// Adds to a version the claim of its name, or its hold.
fn add_claim(version: &mut Version, stored: Claim, claim: Option<VersionClaim>) {
    if let Some(lineage) = Lineage::of(&stored).filter(|it| it.stamp == version.stamp) {
        version.number = version.number.max(lineage.number);
        version.seen = lineage.seen.clone();
        version.lineage = Some(lineage);
    }

    version.parties.push(stored.party.clone());
    if let Some(claim) = claim.filter(|_| !version.is_active()) {
        version.number = claim.number;
        version.claim = Some(claim);
        version.placement = Placement::of(&stored);
        version.options = stored.options;
    }
}

/// Returns what a version without a record is taken to replace, of the `earlier` ones.
fn presumed_descent(version: &Version, earlier: &[Version]) -> VersionVector {
    let parents = presumed_parents(version, earlier);
    let vectors = parents.iter().map(|it| it.seen.clone());
    let seen = if version.is_rollback() {
        vectors.reduce(|a, b| a.join(&b))
    } else {
        vectors.reduce(|a, b| a.meet(&b))
    };

    let mut seen = seen.unwrap_or_default();
    seen.advance(PUBLISHER, version.stamp);
    seen
}

/// A publication has seen one of the versions with the number before its own. A rollback keeps its
/// number, so it is taken to have seen all that have lower stamps.
fn presumed_parents<'a>(version: &Version, earlier: &'a [Version]) -> Vec<&'a Version> {
    if version.is_rollback() {
        return heads_among(earlier.iter().collect());
    }

    let numbers = earlier.iter().map(|it| it.number);
    let before = numbers.filter(|number| *number < version.number).max();
    let parents = earlier.iter().filter(|it| Some(it.number) == before);
    parents.collect()
}

fn join(versions: &[Version]) -> VersionVector {
    let vectors = versions.iter().map(|it| &it.seen);
    vectors.fold(VersionVector::default(), VersionVector::join)
}

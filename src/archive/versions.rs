//! Makes each published name point to the version that was current in the archive.
//!
//! The active claim with the highest stamp wins. So the claims are restored as they are, and those
//! of older versions are sent only once the cluster has one that outranks them. Otherwise a
//! withdrawn version would go live.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use cluster_types::{Cid, Claim, Party, Pin, PublishedName, VersionClaim};

/// The published names of a run or a backup.
pub struct Versions {
    /// The CID and the stamp of each name's current version in the archive.
    archived: HashMap<String, (Cid, u64)>,
    /// The highest stamp of an active claim that the cluster is known to have, by name.
    live: RefCell<HashMap<String, u64>>,
    /// The folders that have left the archive's current version behind, and would release it again.
    outdated: HashSet<String>,
}

impl Versions {
    /// Takes the pins of the run that are versions, and the names of the cluster.
    pub fn new(pins: &[Pin], live: &[PublishedName]) -> Self {
        let current = |name: &PublishedName| {
            name.current
                .as_ref()
                .map(|one| (name.name.clone(), (one.cid, one.stamp)))
        };
        let archived = PublishedName::from_pins(pins);
        let archived: HashMap<_, _> = archived.iter().filter_map(current).collect();

        let mut outdated = HashSet::new();
        for name in live {
            if let Some((cid, stamp)) = archived.get(&name.name)
                && would_release(name, cid, *stamp)
            {
                outdated.insert(name.name.clone());
            }
        }

        let stamps = live.iter().filter_map(current);
        let stamps = stamps.map(|(name, (_, stamp))| (name, stamp));
        Self {
            archived,
            live: RefCell::new(stamps.collect()),
            outdated,
        }
    }

    /// Keeps the archive's current version of a folder for the users, if that would release it
    /// again. Returns the folder's name.
    pub(crate) fn keep_outdated(&self, pin: &mut Pin) -> Option<String> {
        let mut claims = pin.claims();
        let (version, mut options) = claims.iter().find_map(|claim| {
            let version = VersionClaim::of(&claim.party, &pin.cid)?;
            let (current, _) = self.archived.get(&version.name)?;
            let is_outdated = *current == pin.cid && self.outdated.contains(&version.name);
            is_outdated.then(|| (version, claim.options.clone()))
        })?;
        if claims.iter().any(|claim| claim.party == Party::users()) {
            return None;
        }

        options.metadata = None;
        claims.push(Claim::new(Party::users(), options));
        pin.set_claims(claims);
        Some(version.name)
    }

    fn is_old(&self, pin: &Pin, claim: &VersionClaim) -> bool {
        self.archived
            .get(&claim.name)
            .is_some_and(|(cid, stamp)| *cid != pin.cid && claim.stamp <= *stamp)
    }

    /// Returns whether a pin is an older version of some name.
    pub fn has_old(&self, pin: &Pin) -> bool {
        pin.version_claims().any(|claim| self.is_old(pin, &claim))
    }

    /// Returns whether a pin is the current version of some name.
    pub fn has_current(&self, pin: &Pin) -> bool {
        pin.version_claims().any(|claim| {
            self.archived
                .get(&claim.name)
                .is_some_and(|(cid, _)| *cid == pin.cid)
        })
    }

    /// Records a pin that the cluster has accepted.
    pub fn on_written(&self, pin: &Pin) {
        let mut live = self.live.borrow_mut();
        for claim in pin.version_claims().filter(|claim| claim.is_active) {
            let stamp = live.entry(claim.name).or_default();
            *stamp = claim.stamp.max(*stamp);
        }
    }

    /// Removes the claims with which an older version would become current, and returns their
    /// names. If no claim is left, the pin is kept for the users.
    pub fn hold_back(&self, pin: &mut Pin) -> Vec<String> {
        if !self.has_old(pin) {
            return Vec::new();
        }

        let live = self.live.borrow();
        let would_win = |claim: &VersionClaim| {
            self.is_old(pin, claim) && live.get(&claim.name) < Some(&claim.stamp)
        };
        let version = |claim: &Claim| VersionClaim::of(&claim.party, &pin.cid).filter(would_win);
        let (mut held, mut claims): (Vec<Claim>, Vec<Claim>) = pin
            .claims()
            .into_iter()
            .partition(|claim| version(claim).is_some());
        let names = held
            .iter()
            .filter_map(version)
            .map(|claim| claim.name)
            .collect();

        if let Some(claim) = held.pop() {
            if claims.is_empty() {
                claims.push(Claim::new(Party::users(), claim.options));
            }
            pin.set_claims(claims);
        }
        names
    }
}

/// Returns whether a name is a folder that has left a version behind. The peer itself keeps a
/// surplus version of a site.
fn would_release(name: &PublishedName, cid: &Cid, stamp: u64) -> bool {
    let has_version = name.versions.iter().any(|version| version.cid == *cid);
    let is_later = name.latest.as_ref().is_some_and(|it| it.stamp > stamp);
    is_later && !has_version
}

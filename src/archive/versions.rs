//! Makes each published name point to the version that was current in the archive.
//!
//! The active claim with the highest stamp wins. So the claims are restored as they are, and those
//! of older versions are sent only once the cluster has one that outranks them. Otherwise a
//! withdrawn version would go live.

use std::cell::RefCell;
use std::collections::HashMap;

use cluster_client::{RestClient, Result};
use cluster_types::{Cid, Claim, FolderHold, Party, Pin, PublishedName, VersionClaim};

use crate::relocation::{Relocations, name_of};
use crate::target::Target;

/// The published names of a run or a backup, by their IDs.
#[derive(Default)]
pub struct Versions {
    archived: HashMap<String, Current>,
    /// The highest stamp of an active claim that the cluster is known to have, by the ID there.
    live: RefCell<HashMap<String, u64>>,
    relocations: Relocations,
}

/// The current version of a name in the archive.
struct Current {
    name: String,
    cid: Cid,
    stamp: u64,
    /// Whether the folder has left this version behind, and would release it again.
    is_outdated: bool,
}

impl Versions {
    /// Compares the pins of a backup that are versions with the names of the cluster.
    pub async fn read(client: &RestClient, pins: &[Pin]) -> Result<Self> {
        Self::read_from(client, pins).await
    }

    pub(crate) async fn read_from(target: &impl Target, pins: &[Pin]) -> Result<Self> {
        if pins.is_empty() {
            return Ok(Self::default());
        }

        let live = target.names().await?;
        let folders = PublishedName::from_pins(pins);
        let relocations = Relocations::find(target, &folders, &live).await?;

        let mut archived = HashMap::new();
        for folder in &folders {
            let Some(version) = &folder.current else {
                continue;
            };

            let id = relocations.id_of(folder.id());
            let own = live.iter().find(|own| own.id() == id);
            let current = Current {
                name: name_of(folder).to_owned(),
                cid: version.cid,
                stamp: version.stamp,
                is_outdated: own.is_some_and(|own| would_release(own, &version.cid, version.stamp)),
            };
            archived.insert(folder.id().to_owned(), current);
        }

        let stamp_of =
            |own: &PublishedName| Some((own.id().to_owned(), own.current.as_ref()?.stamp));
        Ok(Self {
            archived,
            live: RefCell::new(live.iter().filter_map(stamp_of).collect()),
            relocations,
        })
    }

    /// Moves the claims of the folders whose ID or name another folder has in the cluster. This is
    /// the last change to a pin before it is sent. Returns a warning for each such folder whose
    /// current version the pin is.
    pub fn relocate(&self, pin: &mut Pin) -> Vec<String> {
        let mut warnings = Vec::new();
        for claim in pin.version_claims() {
            if let Some(current) = self.archived.get(&claim.name)
                && (current.cid, current.stamp) == (pin.cid, claim.stamp)
                && let Some(place) = self.relocations.get(&claim.name)
            {
                warnings.push(format!(
                    "{:?} is restored as {:?}, because another folder has taken its place",
                    current.name, place.name
                ));
            }
        }

        self.relocations.apply(pin);
        warnings
    }

    /// Keeps the archive's current version of a folder for the users, if that would release it
    /// again. Returns the folder's name.
    pub(crate) fn keep_outdated(&self, pin: &mut Pin) -> Option<String> {
        let mut claims = pin.claims();
        let (current, mut options) = claims.iter().find_map(|claim| {
            let version = VersionClaim::of(&claim.party, &pin.cid)?;
            let current = self.archived.get(&version.name)?;
            let is_outdated = current.cid == pin.cid && current.is_outdated;
            is_outdated.then(|| (current, claim.options.clone()))
        })?;
        if claims.iter().any(|claim| claim.party == Party::users()) {
            return None;
        }

        options.metadata = None;
        claims.push(Claim::new(Party::users(), options));
        pin.set_claims(claims);
        Some(current.name.clone())
    }

    fn is_old(&self, pin: &Pin, claim: &VersionClaim) -> bool {
        self.archived
            .get(&claim.name)
            .is_some_and(|current| current.cid != pin.cid && claim.stamp <= current.stamp)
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
                .is_some_and(|current| current.cid == pin.cid)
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
            let id = self.relocations.id_of(&claim.name);
            self.is_old(pin, claim) && live.get(id) < Some(&claim.stamp)
        };

        // A hold without its version would be released, and the content with it.
        let mut names = Vec::new();
        let mut parties = Vec::new();
        for version in pin.version_claims().filter(would_win) {
            names.extend(self.archived.get(&version.name).map(|it| it.name.clone()));
            parties.push(version.party(&pin.cid));
            parties.push(FolderHold::Version(version.stamp).party(&version.name));
        }

        let (mut held, mut claims): (Vec<Claim>, Vec<Claim>) = pin
            .claims()
            .into_iter()
            .partition(|claim| parties.contains(&claim.party));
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

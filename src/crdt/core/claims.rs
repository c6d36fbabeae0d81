//! Merges the claims of concurrent writes of one pin, so that the winning write does not hide
//! another party's claim.
//!
//! Each claim has a version, which is the height of the DAG node that last changed it. A write of a
//! pin with marks appends the versions to its value, including those of the claims that have been
//! released. A plain add without versions has its own height as the version of each claim. For each
//! party, the highest version among the live adds wins, and a release wins over the version that it
//! names. `docs/design/writes.md` has examples.
//!
//! A version also has the time of the party's latest request that its writer knew of. A lower
//! version with a later time must be concurrent, and wins if it keeps more.

use std::collections::BTreeMap;

use cluster_types::{
    CLAIM_PREFIX, Cid, Claim, Pin, PinMode, PinType, handover_claim, later_expiry, peers_of,
};
use wire::pin_pb::{self, ClaimVersion};

use super::adds::AddRef;
use super::conditional_add::split_name;

/// The claims of one value by metadata key.
type Claims = BTreeMap<String, Claim>;

/// What all live adds of a key say about each party.
pub(super) struct Merged {
    by_key: BTreeMap<String, Entry>,
}

struct Entry {
    version: u64,
    /// `None` if the claim was released.
    claim: Option<Claim>,
    /// Whether a live add has the claim. If not, its release need not be remembered.
    is_stored: bool,
    /// Whether the claim is recursive in some live add.
    is_recursive: bool,
    /// The [`ClaimVersion::requested_at`] of the highest version.
    requested_at: u64,
    /// The version that has the latest time.
    latest: Candidate,
}

/// What one add says about a party.
#[derive(Default)]
struct Candidate {
    requested_at: u64,
    version: u64,
    /// `None` if the claim was released.
    claim: Option<Claim>,
}

impl Candidate {
    const fn recency(&self) -> (u64, u64, bool) {
        (self.requested_at, self.version, self.claim.is_none())
    }
}

impl Entry {
    /// Lets the party's latest request win, if the highest version was written without knowledge of
    /// it and keeps less.
    fn prefer_later_request(&mut self) {
        let is_missed = (1..self.latest.requested_at).contains(&self.requested_at);
        let later = self.latest.claim.as_ref();
        let Some(later) = later.filter(|later| is_missed && !later.is_given_up()) else {
            return;
        };

        let keeps_less = |winner: &Claim| {
            let expire_at = winner.options.expire_at;
            let ends_earlier = !expire_at.is_zero()
                && later_expiry(expire_at, later.options.expire_at) != expire_at;
            ends_earlier || winner.is_direct() && !later.is_direct()
        };
        if self.claim.as_ref().is_none_or(keeps_less) {
            self.claim = Some(later.clone());
            // The correction must win wherever the versions are compared. A 0.4.0 peer stores the
            // same number.
            self.version = self.version.saturating_add(1);
        }
    }
}

/// Returns when a client last asked for its claim on `pin`, in Unix seconds, or else 0.
fn request_time(claim: &Claim, pin: &Pin) -> u64 {
    if !claim.party.is_client() || claim.is_given_up() {
        return 0;
    }

    let made_at = claim.since.unwrap_or(pin.timestamp);
    let at = match claim.renewed_at {
        Some(renewed_at) if claim.party.is_restricted() => renewed_at,
        Some(renewed_at) => renewed_at.max(made_at),
        None => made_at,
    };
    u64::try_from(at.unix()).unwrap_or(0)
}

/// Returns the times of the requests that an add states, or implies by having only one claim.
fn request_times(add: &AddRef<'_>, pin: &Pin, claims: &Claims) -> BTreeMap<String, u64> {
    let stated = pin_pb::claim_versions(add.value).unwrap_or_default();
    if stated.is_empty() && claims.len() == 1 {
        return claims
            .iter()
            .map(|(key, claim)| (key.clone(), request_time(claim, pin)))
            .collect();
    }

    stated
        .into_iter()
        .map(|stated| (stated.key, stated.requested_at))
        .collect()
}

fn decode(value: &[u8]) -> Option<Pin> {
    pin_pb::decode(value)
        .or_else(|_| pin_pb::decode_as(Cid::default(), value))
        .ok()
}

/// Returns the claims of a pin that are merged. A handover is not, because it follows from the
/// others.
fn merged_claims(pin: &Pin) -> Vec<Claim> {
    let mut claims = pin.claims();
    claims.retain(|claim| !claim.party.is_handover());
    claims
}

fn claims_of(pin: &Pin) -> Claims {
    merged_claims(pin)
        .into_iter()
        .map(|claim| (format!("{CLAIM_PREFIX}{}", claim.party), claim))
        .collect()
}

/// Returns the versions that an add states or implies. `None` for a conditional add that states
/// none.
fn versions_of(add: &AddRef<'_>, claims: &Claims) -> Option<BTreeMap<String, u64>> {
    let stated = pin_pb::claim_versions(add.value).unwrap_or_default();
    if !stated.is_empty() {
        let versions = stated
            .into_iter()
            .map(|stated| (stated.key, stated.version));
        return Some(versions.collect());
    }
    if add.stands_for.is_some() {
        return None;
    }

    let implied = claims.keys().map(|key| (key.clone(), add.priority));
    Some(implied.collect())
}

/// Infers the versions of a conditional add that states none, from its base. Returns `None` if a
/// later conditional add has replaced it.
fn inferred_versions(
    add: &AddRef<'_>,
    claims: &Claims,
    adds: &[AddRef<'_>],
) -> Option<BTreeMap<String, u64>> {
    let (base, generation) = split_name(add.stands_for?);
    let is_later = |other: &AddRef<'_>| {
        other
            .stands_for
            .map(split_name)
            .is_some_and(|(id, n)| id == base && (n, other.rank()) > (generation, add.rank()))
    };
    if adds.iter().any(is_later) {
        return None;
    }

    let base = adds.iter().find(|other| other.id() == base);
    let mut versions = base
        .and_then(|base| versions_of(base, &claims_of(&decode(base.value)?)))
        .unwrap_or_default();

    for key in claims.keys() {
        let version = versions.entry(key.clone()).or_default();
        // An edit may have changed any claim, but a repair changes none.
        if generation > 0 {
            *version = add.priority;
        }
    }
    Some(versions)
}

impl Merged {
    /// Merges the live adds of a key. Adds whose values are not pins are ignored.
    pub(super) fn of(adds: &[AddRef<'_>]) -> Self {
        let mut merged = Self {
            by_key: BTreeMap::new(),
        };
        let mut ascending: Vec<&AddRef<'_>> = adds.iter().collect();
        ascending.sort_by_key(|add| add.rank());

        for add in ascending {
            let Some(pin) = decode(add.value) else {
                continue;
            };

            let mut claims = claims_of(&pin);
            let versions =
                versions_of(add, &claims).or_else(|| inferred_versions(add, &claims, adds));
            let times = request_times(add, &pin, &claims);

            for (key, version) in versions.unwrap_or_default() {
                // The version 0 marks a copy that must not compete.
                let requested_at = times.get(&key).copied().filter(|_| version > 0);
                let candidate = Candidate {
                    requested_at: requested_at.unwrap_or(0),
                    version,
                    claim: claims.remove(&key),
                };
                merged.merge_claim(key, candidate);
            }
        }

        for entry in merged.by_key.values_mut() {
            entry.prefer_later_request();
        }
        merged
    }

    /// Merges one version of a party's claim. The higher version wins, and a release wins over a
    /// claim of the same version.
    fn merge_claim(&mut self, key: String, candidate: Candidate) {
        let version = candidate.version;
        let claim = candidate.claim.as_ref();
        let entry = self.by_key.entry(key).or_insert_with(|| Entry {
            version,
            claim: claim.cloned(),
            is_stored: false,
            is_recursive: false,
            requested_at: 0,
            latest: Candidate::default(),
        });
        entry.is_recursive |= claim.is_some_and(|claim| !claim.is_direct());
        entry.is_stored |= claim.is_some();

        if (version, claim.is_none()) >= (entry.version, entry.claim.is_none()) {
            entry.version = version;
            entry.claim = claim.cloned();
            entry.requested_at = candidate.requested_at;
        }
        if candidate.recency() >= entry.latest.recency() {
            entry.latest = candidate;
        }
    }

    /// Returns the time of a party's latest request among the live adds, or else 0.
    fn requested_at(&self, key: &str) -> u64 {
        let entry = self.by_key.get(key);
        entry.map_or(0, |entry| entry.latest.requested_at)
    }

    /// Appends the versions of its claims to `value`, which replaces `read` in a DAG node of the
    /// given height.
    pub(super) fn stamp(&self, read: &[u8], value: &[u8], height: u64) -> Vec<u8> {
        let before = decode(read);
        let written = decode(value);

        // A party that pins again with the same options changes only the timestamp. That must beat
        // a concurrent release.
        let renewed = match (&before, &written) {
            (Some(before), Some(now)) if before.timestamp != now.timestamp => {
                now.claims().into_iter().next().map(|lead| lead.party)
            }
            _ => None,
        };
        let before = before.as_ref().map(claims_of).unwrap_or_default();
        let now = written.as_ref().map(claims_of).unwrap_or_default();

        let mut versions = Vec::new();
        for (key, claim) in &now {
            let is_unchanged = before.get(key).is_some_and(|old| old.is_same(claim))
                && renewed.as_ref() != Some(&claim.party);

            // If the writer has not seen the latest version of a claim, its copy must not compete
            // with that version.
            let current = self.by_key.get(key).filter(|entry| {
                entry
                    .claim
                    .as_ref()
                    .is_some_and(|other| other.is_same(claim))
            });

            let version = if is_unchanged {
                current.map_or(0, |entry| entry.version)
            } else if claim.is_given_up() {
                // This begins a release, which must not beat a concurrent renewal.
                self.by_key.get(key).map_or(height, |entry| entry.version)
            } else {
                height
            };

            let changed = written.as_ref().filter(|_| !is_unchanged);
            let requested_at = changed.map_or(0, |pin| request_time(claim, pin));
            versions.push(ClaimVersion {
                key: key.clone(),
                version,
                requested_at: requested_at.max(self.requested_at(key)),
            });
        }

        // A claim that the value lacks is released, unless the writer has not seen it.
        for (key, entry) in &self.by_key {
            if !entry.is_stored || now.contains_key(key) {
                continue;
            }

            let is_released = entry
                .claim
                .as_ref()
                .is_none_or(|claim| before.get(key).is_some_and(|seen| seen.is_same(claim)));
            if is_released {
                versions.push(ClaimVersion {
                    key: key.clone(),
                    version: entry.version,
                    requested_at: entry.latest.requested_at,
                });
            }
        }

        let mut value = value.to_vec();
        pin_pb::put_claim_versions(&mut value, &versions);
        value
    }

    /// Returns `value` with the merged claims, or `None` if it has them already. The result is
    /// empty if no claim is left.
    pub(super) fn correct(&self, value: &[u8]) -> Option<Vec<u8>> {
        let mut pin = decode(value)?;
        let shown = merged_claims(&pin);
        let mut claims: Vec<Claim> = self
            .by_key
            .values()
            .filter_map(|entry| entry.claim.clone())
            .collect();

        let is_unchanged = claims.len() == shown.len()
            && shown
                .iter()
                .all(|claim| claims.iter().any(|other| other.is_same(claim)));
        if is_unchanged {
            return None;
        }
        if claims.is_empty() {
            return Some(Vec::new());
        }

        claims.sort_by_key(|claim| {
            shown
                .iter()
                .position(|other| other.party == claim.party)
                .unwrap_or(usize::MAX)
        });
        self.replace_claims(&mut pin, claims);

        let mut corrected = pin_pb::encode(&pin);
        if decode(value).is_some_and(|shown| pin_pb::encode(&shown) == corrected) {
            return None;
        }

        let versions = self.by_key.iter().map(|(key, entry)| ClaimVersion {
            key: key.clone(),
            version: entry.version,
            requested_at: entry.latest.requested_at,
        });
        pin_pb::put_claim_versions(&mut corrected, &versions.collect::<Vec<_>>());
        Some(corrected)
    }

    /// Gives a pin the merged claims and their peers. Only a peer that knows the replicas can take
    /// anything away, so what the claims do not ask for stays as a handover.
    fn replace_claims(&self, pin: &mut Pin, mut claims: Vec<Claim>) {
        for claim in &mut claims {
            let entry = self.by_key.get(&format!("{CLAIM_PREFIX}{}", claim.party));
            if entry.is_some_and(|entry| entry.is_recursive) {
                claim.options.mode = PinMode::Recursive;
            }
        }

        let visible = pin.clone();
        pin.set_claims(claims.clone());
        if pin.pin_type != PinType::Data {
            return keep_placement_of_part(pin, &visible);
        }

        let mut peers = peers_of(&claims);
        let mut surplus = visible.allocations.clone().unwrap_or_default();
        surplus.retain(|peer| !peers.contains(peer) && !pin.is_pin_everywhere());
        peers.extend(&surplus);

        let is_narrower = visible.is_pin_everywhere() && !pin.is_pin_everywhere();
        let is_shallower = visible.max_depth != 0 && pin.max_depth == 0;
        if is_narrower || is_shallower || !surplus.is_empty() {
            let mut handover = handover_claim(&claims, surplus, visible.options.mode);
            if is_narrower {
                handover.options.set_factors((-1, -1));
            }
            claims.push(handover);
            pin.set_claims(claims);
        }
        pin.allocations = (!pin.is_pin_everywhere()).then_some(peers);
    }
}

/// Leaves a part of a sharded pin on its peers, unless it is now needed on all.
fn keep_placement_of_part(pin: &mut Pin, visible: &Pin) {
    if pin.is_pin_everywhere() {
        pin.allocations = None;
    } else if visible.is_pin_everywhere() && pin.pin_type != PinType::Meta {
        // It has no allocations, and only a peer with metrics can choose them.
        pin.options.set_factors(visible.options.factors());
    }
}

/// Returns whether the claims of some adds can differ by more than the users' options.
pub(super) fn are_involved(adds: &[AddRef<'_>]) -> bool {
    adds.iter().any(|add| pin_pb::may_have_marks(add.value))
}

#[cfg(test)]
mod tests;

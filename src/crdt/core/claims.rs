//! Merges the claims of concurrent writes of one pin, so that the winning write does not hide
//! another party's claim.
//!
//! Each claim has a version, which is the height of the DAG node that last changed it. A write of a
//! pin with marks appends the versions to its value, including those of the claims that have been
//! released. A plain add without versions has its own height as the version of each claim. For each
//! party, the highest version among the live adds wins, and a release wins over the version that it
//! names. `docs/design/writes.md` has examples.

use std::collections::BTreeMap;

use cluster_types::{CLAIM_PREFIX, Cid, Claim, Pin, PinMode, PinType, handover_claim, peers_of};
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

            for (key, version) in versions.unwrap_or_default() {
                let claim = claims.remove(&key);
                merged.merge_claim(key, version, claim);
            }
        }

        merged
    }

    /// Merges one version of a party's claim, which is `None` for a release. The higher version
    /// wins, and a release wins over a claim of the same version.
    fn merge_claim(&mut self, key: String, version: u64, claim: Option<Claim>) {
        let entry = self.by_key.entry(key).or_insert_with(|| Entry {
            version,
            claim: claim.clone(),
            is_stored: false,
            is_recursive: false,
        });
        entry.is_recursive |= claim.as_ref().is_some_and(|claim| !claim.is_direct());
        entry.is_stored |= claim.is_some();

        if (version, claim.is_none()) >= (entry.version, entry.claim.is_none()) {
            entry.version = version;
            entry.claim = claim;
        }
    }

    /// Appends the versions of its claims to `value`, which replaces `read` in a DAG node of the
    /// given height.
    pub(super) fn stamp(&self, read: &[u8], value: &[u8], height: u64) -> Vec<u8> {
        let before = decode(read);
        let now = decode(value);

        // A party that pins again with the same options changes only the timestamp. That must beat
        // a concurrent release.
        let renewed = match (&before, &now) {
            (Some(before), Some(now)) if before.timestamp != now.timestamp => {
                now.claims().into_iter().next().map(|lead| lead.party)
            }
            _ => None,
        };
        let before = before.as_ref().map(claims_of).unwrap_or_default();
        let now = now.as_ref().map(claims_of).unwrap_or_default();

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
            versions.push(ClaimVersion {
                key: key.clone(),
                version,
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
        pin.allocations = Some(peers).filter(|_| !pin.is_pin_everywhere());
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

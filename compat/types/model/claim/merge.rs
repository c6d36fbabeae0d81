//! Derives a pin from its claims, so that it satisfies them all. Go peers see only the result.
//!
//! Nothing flows back from the pin into a claim, apart from the peers: repairs and moves change
//! only the allocations, and the claims follow them.
//!
//! A new claim inherits nothing from the others, and each keeps its own minimum of replicas. If one
//! claim is recursive, a replica counts only when it has all blocks, even for a direct claim.

use super::{Claim, has_peername, peers_of};
use crate::go::time::Time;
use crate::model::{Multiaddr, PartyKind, Pin, PinMode, PinOptions, PinType};

/// How many origins of each claim but the lead claim the pin shows. A Go peer tries ten in all.
const MAX_ORIGINS_PER_CLAIM: usize = 10;

/// Maximum number of origins that a pin shows after those of its lead claim.
pub const MAX_FURTHER_ORIGINS: usize = 100;

/// Returns the replication factors that satisfy both pairs. -1 means every peer.
pub fn larger_factors(a: (i64, i64), b: (i64, i64)) -> (i64, i64) {
    if a.1 < 0 || b.1 < 0 {
        (-1, -1)
    } else {
        (a.0.max(b.0), a.1.max(b.1))
    }
}

/// Returns the later of two expiry times. The zero time, which means never, is the latest.
pub fn later_expiry(a: Time, b: Time) -> Time {
    if a.is_zero() || b.is_zero() {
        Time::ZERO
    } else {
        a.max(b)
    }
}

/// Returns the replication factors that satisfy all claims. The maximum covers all their peers.
pub(super) fn factors_of(claims: &[Claim]) -> (i64, i64) {
    let all = claims.iter().map(Claim::factors);
    let (min, max) = all.fold((0, 0), larger_factors);
    if max <= 0 {
        return (min, max);
    }

    let n_peers = i64::try_from(peers_of(claims).len()).unwrap_or(i64::MAX);
    (min, max.max(n_peers))
}

pub(super) fn expiry_of(claims: &[Claim]) -> Time {
    let all = claims.iter().map(|claim| claim.options.expire_at);
    all.reduce(later_expiry).unwrap_or(Time::ZERO)
}

/// Appends the origins of the `others` to those of the lead claim.
fn add_origins(origins: &mut Option<Vec<Multiaddr>>, others: &[Claim]) {
    let further = others.iter().flat_map(|claim| {
        let own = claim.options.origins.iter().flatten();
        own.take(MAX_ORIGINS_PER_CLAIM)
    });

    for origin in further.take(MAX_FURTHER_ORIGINS) {
        let origins = origins.get_or_insert_default();
        if !origins.contains(origin) {
            origins.push(origin.clone());
        }
    }
}

/// Orders claims by their right to name the pin. The first is the lead claim.
fn precedence(claim: &Claim) -> u8 {
    match claim.party.kind() {
        PartyKind::Users => 0,
        _ if claim.party.is_handover() => 5,
        _ if has_peername(&claim.party) => 4,
        _ if claim.party.is_internal() => 3,
        _ if claim.is_guest => 2,
        _ => 1,
    }
}

/// Gives all MFS roots the same factors and peers, because they are stored together.
fn unite_roots(claims: &mut [Claim]) {
    let is_root = |claim: &Claim| claim.party.kind() == PartyKind::Mfs;
    let roots: Vec<Claim> = claims
        .iter()
        .filter(|claim| is_root(claim))
        .cloned()
        .collect();
    let factors = roots
        .iter()
        .map(Claim::factors)
        .fold((0, 0), larger_factors);
    let peers = peers_of(&roots);

    for root in claims.iter_mut().filter(|claim| is_root(claim)) {
        root.options.set_factors(factors);
        root.peers.clone_from(&peers);
    }
}

/// Sorts `claims`, the lead claim first, and sets the options and the depth of `pin` from them.
pub(super) fn derive(pin: &mut Pin, claims: &mut [Claim]) {
    claims.sort_by_key(precedence);
    // A root of MFS is found by its name, which a guest must not replace.
    if claims.first().is_some_and(|lead| lead.is_guest) {
        claims.sort_by_key(|claim| claim.party.kind() != PartyKind::Mfs);
    }
    unite_roots(claims);
    for claim in claims.iter_mut() {
        claim.peers.truncate(claim.max_replicas());
    }
    let Some((lead, others)) = claims.split_first() else {
        return;
    };

    let factors = match factors_of(claims) {
        (0, 0) => pin.options.factors(),
        factors => factors,
    };
    pin.options = PinOptions {
        mode: pin.options.mode,
        expire_at: expiry_of(claims),
        ..lead.options.clone()
    };
    pin.options.set_factors(factors);
    add_origins(&mut pin.options.origins, others);

    let mode = if claims.iter().all(Claim::is_direct) {
        PinMode::Direct
    } else {
        PinMode::Recursive
    };
    if pin.pin_type == PinType::Data && mode != PinMode::from_depth(pin.max_depth) {
        pin.max_depth = mode.to_depth();
        pin.options.mode = mode;
    }
}

/// Brings the peers of `claims` in line with the allocations of their `pin`. A peer that has been
/// replaced gives way to one that no claim has yet, which is its replacement.
pub(super) fn assign_peers(pin: &Pin, claims: &mut [Claim]) {
    let allocations = pin.allocations.as_deref().unwrap_or_default();
    if pin.is_pin_everywhere() {
        return;
    }

    let listed = peers_of(claims);
    let replacements = allocations.iter().filter(|peer| !listed.contains(peer));
    for claim in claims {
        claim.peers.retain(|peer| allocations.contains(peer));
        for peer in replacements.clone().chain(allocations) {
            if claim.peers.len() < claim.max_replicas() && !claim.peers.contains(peer) {
                claim.peers.push(*peer);
            }
        }
    }
}

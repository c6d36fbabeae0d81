//! Decides what a request does to a pin. There is no I/O here.

mod budget;
mod claim;

use cluster_compat::api::{Error, Result};
use cluster_compat::go::time::Duration;
use cluster_compat::go::time::Time;
use cluster_compat::types::{
    Claim, Party, PartyKind, Pin, PinEdit, PinMode, PinOptions, PinType, VersionClaim, is_mark,
    larger_factors, later_expiry,
};
use wire::pin_pb::encode;

use super::request::{Change, Request, Source, check_size};

/// How long the claim of a sharded upload keeps others from removing a shard, in case its peer has
/// crashed.
pub(crate) const UPLOAD_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// What a decision depends on, apart from the request.
#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    pub(super) existing: Option<&'a Pin>,
    /// The pin that the request's `pin_update` names.
    pub(super) updated: Option<&'a Pin>,
    /// What is known about the shards of the existing pin.
    pub(super) shards: ShardState,
    pub(super) default_factors: (i64, i64),
    pub(super) peername: &'a str,
    pub(super) now: Time,
}

/// Whether the shards of a pin can stand for its CID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ShardState {
    /// Each shard has a replica, or the pin is not sharded.
    Stored,
    /// Some shard has no replica at present.
    Unavailable,
    /// The shards do not contain the DAG.
    Incomplete,
}

/// What to do with the pin that [`decide`] returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Nothing, because the pinset has it already.
    None,
    Delete,
    /// Write it with its allocations.
    Write,
    /// Write it with the allocations that it has copied from another pin, and keep its holders
    /// until those have it.
    WriteCopy,
    /// Allocate and write it. Unless that is required, it keeps its allocations if too few peers
    /// are available.
    Allocate {
        is_required: bool,
    },
}

type Decision = Result<(Pin, Action)>;

pub(super) fn decide(request: &Request, facts: Facts<'_>) -> Decision {
    let party = &request.party;
    let existing = match (&request.change, facts.existing) {
        (Change::Claim(pin, options), _) => return claim::claim(request, pin, *options, facts),
        (Change::ClaimPart(pin, upload), _) => {
            return claim_part(party, Pin::clone(pin), upload, facts);
        }
        (Change::KeepPart(_), Some(existing)) => {
            return Ok((
                existing.clone(),
                if is_part(existing) {
                    Action::Write
                } else {
                    Action::None
                },
            ));
        }
        (Change::KeepPart(pin), None) => {
            let action = if has_replicas(pin) {
                Action::Allocate { is_required: true }
            } else {
                Action::Write
            };
            return Ok((
                Pin {
                    allocations: Some(Vec::new()),
                    ..Pin::clone(pin)
                },
                action,
            ));
        }
        // A pin from an archive keeps its time, and its peers have been chosen for its content. A
        // part gets the present time, or it would look abandoned until its root is restored.
        (Change::Restore(pin), None) if request.source == Source::Upload => {
            let timestamp = if is_part(pin) {
                facts.now
            } else {
                pin.timestamp
            };
            return Ok((
                Pin {
                    timestamp,
                    ..Pin::clone(pin)
                },
                Action::Write,
            ));
        }
        (Change::Restore(pin), None) => {
            let mut pin = Pin {
                timestamp: facts.now,
                ..Pin::clone(pin)
            };
            pin.options.user_allocations.clone_from(&pin.allocations);
            let action = if has_replicas(&pin) {
                Action::Allocate { is_required: false }
            } else {
                Action::Write
            };
            return Ok((pin, action));
        }
        (_, existing) => existing.ok_or_else(Error::not_found)?,
    };
    let mut claims = existing.claims();
    let is_released =
        |claim: &Claim| claim.party == *party || is_users(party) && claim.party.is_client();
    match &request.change {
        Change::Claim(..) | Change::ClaimPart(..) | Change::KeepPart(_) => {}
        Change::Edit(_) if is_part(existing) => {
            return Err(Error::internal(format!(
                "{} is a part of a sharded pin",
                existing.cid
            )));
        }
        Change::Edit(edit) | Change::EditPart(edit) => return self::edit(existing, edit, facts),
        Change::Refill if has_replicas(existing) => {
            return Ok((existing.clone(), Action::Allocate { is_required: false }));
        }
        Change::Refill => {}
        Change::RemovePart(seen) => {
            let is_needed = |claim: &Claim| {
                claim.party.kind() == PartyKind::Upload && !claim.is_expired_at(facts.now)
            };
            if is_part(existing)
                && encode(existing) == encode(seen)
                && !claims.iter().any(is_needed)
            {
                claims.clear();
            }
        }
        Change::Restore(pin) => {
            let mut restored = existing.clone();
            if pin.max_depth != 0 && existing.pin_type == PinType::Data {
                restored.max_depth = pin.max_depth;
                restored.options.mode = PinMode::Recursive;
            }
            // A claim that has expired only awaits its removal, so it gives way to a restored one.
            let mut missing = pin.claims();
            claims.retain(|own| {
                !own.is_expired_at(facts.now)
                    || missing.iter().all(|other| other.party != own.party)
            });
            // A version that the archive has as active needs no further replicas to become current.
            for mut version in pin.version_claims().filter(|version| version.is_active) {
                version.is_active = false;
                activate(&mut claims, &version.party(&pin.cid), pin);
            }
            missing.retain(|claim| {
                claims
                    .iter()
                    .all(|other| !other.party.is_equivalent(&claim.party))
            });
            return Ok(with_claims(restored, [claims, missing].concat(), facts));
        }
        _ if party.kind() != PartyKind::Upload
            && !matches!(existing.pin_type, PinType::Data | PinType::Meta) =>
        {
            return Err(Error::internal(match existing.pin_type {
                PinType::Shard => "cannot unpin a shard directly. Unpin content root CID instead",
                PinType::ClusterDag => {
                    "cannot unpin a Cluster DAG directly. Unpin content root CID instead"
                }
                _ => "unrecognized pin type",
            }));
        }
        Change::Join if claims.iter().any(|claim| claim.party == *party) => {}
        Change::Join => claims.push(new_claim(party, PinOptions::default(), facts)),
        Change::Release | Change::Supersede { .. } if is_users(party) && existing.is_internal() => {
            return Err(Error::not_found());
        }
        Change::Release if is_users(party) && !claims.iter().any(is_released) => {
            refuse_version(existing)?
        }
        Change::Release => claims.retain(|claim| !is_released(claim)),
        Change::Supersede { .. } if !claims.iter().any(is_released) => {}
        Change::Supersede {
            successor,
            keeps_claims,
        } => {
            let own = claims
                .iter()
                .find(|claim| claim.party == *party && party.is_restricted());
            let mut options = own.map_or(&existing.options, |own| &own.options).clone();
            // A restricted party must not get around its size budget this way.
            options.metadata.take_if(|_| own.is_some());
            let mut claim = Claim::new(Party::successor(*successor), options);
            claim.options.clear_owners();
            claims.retain(|other| *keeps_claims || !is_released(other));
            claim.supersedes = claims
                .iter()
                .filter(|other| is_released(other))
                .map(|other| other.party.clone())
                .collect();
            add_successor(&mut claims, claim);
        }
        Change::Succeed => {
            let own = claims.iter().find(|claim| claim.party == *party);
            let superseded = own.map(|own| own.supersedes.clone()).unwrap_or_default();
            claims.retain(|claim| claim.party != *party && !superseded.contains(&claim.party));
        }
        Change::Activate => activate(&mut claims, party, existing),
        Change::Expire(now) => claims.retain(|claim| !claim.is_expired_at(*now)),
        // A pin that only MFS's links keep is removed too, because their peer may be lost.
        Change::Remove => {
            let n_claims = claims.len();
            claims.retain(|claim| {
                claim.party.kind() == PartyKind::MfsLink && !existing.is_internal()
                    || VersionClaim::of(&claim.party, &existing.cid).is_some()
            });
            if claims.len() == n_claims {
                refuse_version(existing)?;
            }
        }
    }
    Ok(with_claims(existing.clone(), claims, facts))
}

/// Adds the claim of a successor. Parties that name the same successor share one claim, which must
/// satisfy them all.
fn add_successor(claims: &mut Vec<Claim>, new: Claim) {
    let Some(shared) = claims.iter_mut().find(|claim| claim.party == new.party) else {
        return claims.push(new);
    };
    shared
        .options
        .set_factors(larger_factors(shared.factors(), new.factors()));
    shared.options.expire_at = later_expiry(shared.options.expire_at, new.options.expire_at);
    shared
        .supersedes
        .retain(|party| !new.supersedes.contains(party));
    shared.supersedes.extend(new.supersedes);
}

/// Refuses an unpin that ends no claim, if a published name keeps the pin.
fn refuse_version(pin: &Pin) -> Result<()> {
    let Some(VersionClaim { name, number, .. }) = pin.version_claims().next() else {
        return Ok(());
    };
    Err(Error::bad_request(format!(
        "{} is version {number} of the published name {name}; release it with `names rm {name} \
         {number}`, or remove the whole name with `names rm {name}`",
        pin.cid
    )))
}

/// Activates the claim of `party`, if it is still there, and drops the earlier claims of the same
/// version.
fn activate(claims: &mut Vec<Claim>, party: &Party, pin: &Pin) {
    let Some(mut version) = VersionClaim::of(party, &pin.cid) else {
        return;
    };
    if claims.iter().all(|claim| claim.party != *party) {
        return;
    }
    claims.retain(|claim| {
        let is_earlier =
            |other: VersionClaim| other.is_same_version(&version) && other.stamp <= version.stamp;
        claim.party == *party || !VersionClaim::of(&claim.party, &pin.cid).is_some_and(is_earlier)
    });
    version.is_active = true;
    for claim in claims.iter_mut().filter(|claim| claim.party == *party) {
        claim.party = version.party(&pin.cid);
    }
}

fn is_users(party: &Party) -> bool {
    party.kind() == PartyKind::Users
}

const fn is_part(pin: &Pin) -> bool {
    matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag)
}

/// Returns whether a pin needs allocations.
fn has_replicas(pin: &Pin) -> bool {
    pin.pin_type != PinType::Meta && !pin.is_pin_everywhere()
}

fn new_claim(party: &Party, options: PinOptions, facts: Facts<'_>) -> Claim {
    let mut claim = Claim::new(party.clone(), options);
    if matches!(party.kind(), PartyKind::Mfs | PartyKind::MfsLink) {
        facts.peername.clone_into(&mut claim.peername);
        claim.options.name = cluster_compat::types::mfs_pin_name(facts.peername);
    }
    claim
}

/// Replaces unset replication factors with the defaults, and validates them.
fn complete_factors(options: &mut PinOptions, (min, max): (i64, i64)) -> Result<()> {
    let or = |given: i64, default: i64| if given == 0 { default } else { given };
    options.set_factors((
        or(options.replication_factor_min, min),
        or(options.replication_factor_max, max),
    ));
    options.check_factors().map_err(Error::internal)
}

/// Gives an existing pin other claims. It keeps its allocations unless its replication factors
/// change.
fn with_claims(mut pin: Pin, mut claims: Vec<Claim>, facts: Facts<'_>) -> (Pin, Action) {
    let Some(existing) = facts.existing.filter(|_| !claims.is_empty()) else {
        return (pin, Action::Delete);
    };
    let before = existing.claims();
    if pin.max_depth == existing.max_depth
        && claims.len() == before.len()
        && claims.iter().zip(&before).all(|(a, b)| a.is_same(b))
    {
        return (existing.clone(), Action::None);
    }
    // A claim gets its peers back when the pin is no longer needed everywhere.
    let is_everywhere = claims.iter().any(|claim| claim.factors().1 < 0);
    let mut peers = Vec::new();
    for claim in claims.iter_mut().filter(|claim| claim.factors().1 > 0) {
        if is_everywhere {
            claim.peers.extend(existing.allocations.iter().flatten())
        } else {
            peers.append(&mut claim.peers)
        }
    }
    pin.set_claims(claims);
    if !peers.is_empty() {
        let mut seen = std::collections::HashSet::new();
        peers.retain(|peer| seen.insert(*peer));
        pin.options.user_allocations = Some(peers);
    }
    pin.allocations = existing.allocations.clone().map(|peers| {
        if pin.is_pin_everywhere() {
            Vec::new()
        } else {
            peers
        }
    });
    let is_moved = has_replicas(&pin) && pin.options.factors() != existing.options.factors();
    (
        pin,
        if is_moved {
            Action::Allocate { is_required: false }
        } else {
            Action::Write
        },
    )
}

/// Writes a part of a sharded pin. Another sharded pin may use the same part, so its options never
/// get weaker.
fn claim_part(party: &Party, mut pin: Pin, upload: &Party, facts: Facts<'_>) -> Decision {
    complete_factors(&mut pin.options, facts.default_factors)?;
    pin.options.check_expiry().map_err(Error::internal)?;
    let mut claims = facts.existing.map(Pin::claims).unwrap_or_default();
    if let Some((existing, shared)) = facts.existing.zip(claims.first().map(|lead| &lead.options)) {
        check_repin(existing, &pin)?;
        let wanted = pin.options.factors();
        let expire_at = pin.options.expire_at;
        let factors = larger_factors(wanted, shared.factors());
        if factors.1 != wanted.1 || party.is_restricted() && factors == shared.factors() {
            pin.allocations.clone_from(&existing.allocations);
        }
        if party.is_restricted() {
            pin.options = shared.clone();
        }
        pin.options.set_factors(factors);
        pin.options.expire_at = if expire_at == shared.expire_at {
            expire_at
        } else {
            Time::ZERO
        };
    }
    claims.retain(|claim| {
        !is_users(&claim.party) && claim.party != *upload && !claim.is_expired_at(facts.now)
    });
    let lease = PinOptions {
        expire_at: facts.now.add(UPLOAD_LIFETIME),
        ..PinOptions::default()
    };
    claims.extend([
        Claim::new(Party::users(), pin.options.clone()),
        Claim::new(upload.clone(), lease),
    ]);
    pin.set_claims(claims);
    pin.timestamp = facts.now;
    pin.allocations = pin.is_pin_everywhere().then(Vec::new).or(pin.allocations);
    let needs_peers = has_replicas(&pin) && pin.allocations.as_ref().is_none_or(Vec::is_empty);
    Ok((
        pin,
        if needs_peers {
            Action::Allocate { is_required: true }
        } else {
            Action::Write
        },
    ))
}

/// Applies an edit. One that only repeats the replication factors reallocates the pin, which
/// replaces offline peers.
fn edit(existing: &Pin, edit: &PinEdit, facts: Facts<'_>) -> Decision {
    let mut pin = existing.clone();
    let mut claims = existing.claims();
    let sets_factors =
        edit.replication_factor_min.is_some() || edit.replication_factor_max.is_some();
    if edit.expire_at.is_some()
        && !claims.iter().any(|claim| claim.party.is_client())
        && let Some(VersionClaim { name, number, .. }) = existing.version_claims().next()
    {
        return Err(Error::bad_request(format!(
            "{} is version {number} of the published name {name}, which cannot expire; release \
             it with `names rm`",
            existing.cid
        )));
    }
    // Neither MFS nor an upper cluster nor a successor has asked for an expiry, so it needs a claim
    // of the users.
    if let Some(lead) = claims
        .first()
        .filter(|lead| !lead.party.is_client() && edit.expire_at.is_some())
    {
        let mut options = lead.options.clone();
        options.set_factors(existing.options.factors());
        claims.insert(0, Claim::new(Party::users(), options));
    }
    let has_users = claims.iter().any(|claim| is_users(&claim.party));
    for (n, claim) in claims.iter_mut().enumerate() {
        if n == 0 || !has_users && claim.party.is_restricted() {
            // The other tokens must follow in what decides the pin's fate, but they keep their
            // names and metadata.
            let PinOptions {
                name,
                metadata,
                origins,
                ..
            } = claim.options.clone();
            edit.apply(&mut claim.options);
            if n > 0 {
                claim.options = PinOptions {
                    name,
                    metadata,
                    origins,
                    ..claim.options.clone()
                };
            }
            if edit.expire_at.is_some() {
                claim.options.check_expiry().map_err(Error::internal)?;
            }
            if sets_factors {
                complete_factors(&mut claim.options, facts.default_factors)?;
            }
        }
    }
    if edit.metadata.keys().any(|key| is_mark(key)) {
        edit.apply(&mut pin.options)
    } else {
        pin.set_claims(claims)
    }
    check_growth(Some(existing), &pin)?;
    pin.allocations = pin.is_pin_everywhere().then(Vec::new).or(pin.allocations);
    let others = PinEdit {
        replication_factor_min: None,
        replication_factor_max: None,
        ..edit.clone()
    };
    let is_moved = sets_factors
        && has_replicas(&pin)
        && (pin.options.factors() != existing.options.factors() || others.is_empty());
    Ok((
        pin,
        if is_moved {
            Action::Allocate { is_required: true }
        } else {
            Action::Write
        },
    ))
}

/// Limits the size of the lead claim. One that already exceeds the limit may be changed, but must
/// not grow.
fn check_growth(existing: Option<&Pin>, pin: &Pin) -> Result<()> {
    let text_bytes = |pin: &Pin| {
        let entries = pin
            .options
            .metadata
            .iter()
            .flatten()
            .filter(|(key, _)| !is_mark(key));
        pin.options.name.len()
            + entries
                .map(|(key, value)| key.len() + value.len())
                .sum::<usize>()
    };
    if text_bytes(pin) <= existing.map_or(0, text_bytes) {
        return Ok(());
    }
    let mut lead = pin.clone();
    lead.options.clear_owners();
    check_size(&lead)
}

/// Rejects a repin that changes the pin's type or turns a recursive pin into a direct one, or whose
/// fields are invalid for its type. Go: `cluster.go`, `setupPin`.
fn check_repin(existing: &Pin, pin: &Pin) -> Result<()> {
    if existing.pin_type != pin.pin_type {
        return Err(Error::internal(format!(
            "cannot repin CID with different tracking method, clear state with pin rm to \
             proceed. New: {}. Was: {}",
            pin.pin_type.as_str(),
            existing.pin_type.as_str()
        )));
    }
    if existing.options.mode == PinMode::Recursive
        && pin.options.mode == PinMode::Direct
        && pin.max_depth == 0
    {
        return Err(Error::internal(
            "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as \
             direct). Unpin it first.",
        ));
    }
    let message = match pin.pin_type {
        PinType::Data if pin.reference.is_some() => "data pins should not reference other pins",
        PinType::Shard if pin.max_depth != 1 => "must pin shards go depth 1",
        PinType::ClusterDag if pin.max_depth != 0 => "must pin roots directly",
        PinType::ClusterDag if pin.reference.is_none() => {
            "clusterDAG pins should reference a Meta pin"
        }
        PinType::Meta
            if pin
                .allocations
                .as_ref()
                .is_some_and(|peers| !peers.is_empty()) =>
        {
            "meta pin should not specify allocations"
        }
        PinType::Meta if pin.reference.is_none() => "metaPins should reference a ClusterDAG",
        PinType::Bad => "unrecognized pin type",
        _ => return Ok(()),
    };
    Err(Error::internal(message))
}

#[cfg(test)]
mod tests;

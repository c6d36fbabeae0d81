//! Decides what a request does to a pin. There is no I/O here.

mod budget;
mod claim;

use cluster_api::{Error, Result};
use cluster_types::go::time::{Duration, Time};
use cluster_types::{
    Cid, Claim, Party, PartyKind, Pin, PinEdit, PinMode, PinOptions, PinType, VersionClaim,
    is_mark, larger_factors, later_expiry,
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
    match (&request.change, facts.existing) {
        (Change::Claim(pin, options), _) => claim::claim(request, pin, *options, facts),
        (Change::ClaimPart(pin, upload), _) => claim_part(party, Pin::clone(pin), upload, facts),
        (Change::KeepPart(pin), existing) => Ok(keep_part(pin, existing)),
        (Change::Restore(pin), None) => Ok(restore_pin(pin, request.source, facts.now)),
        (Change::Restore(pin), Some(existing)) => Ok(restore_claims(existing, pin, facts)),
        (_, None) => Err(Error::not_found()),
        (Change::Edit(_), Some(existing)) if is_part(existing) => Err(Error::internal(format!(
            "{} is a part of a sharded pin",
            existing.cid
        ))),
        (Change::Edit(edit) | Change::EditPart(edit), Some(existing)) => {
            self::edit(existing, edit, facts)
        }
        (Change::Refill, Some(existing)) if has_replicas(existing) => {
            Ok((existing.clone(), Action::Allocate { is_required: false }))
        }
        (change, Some(existing)) => {
            let claims = claims_after(change, party, existing, facts)?;
            Ok(with_claims(existing.clone(), claims, facts))
        }
    }
}

/// Writes a part of a sharded pin again, or writes `part` if the pinset lacks it.
fn keep_part(part: &Pin, existing: Option<&Pin>) -> (Pin, Action) {
    if let Some(existing) = existing {
        let action = if is_part(existing) {
            Action::Write
        } else {
            Action::None
        };
        return (existing.clone(), action);
    }

    let action = if has_replicas(part) {
        Action::Allocate { is_required: true }
    } else {
        Action::Write
    };
    let pin = Pin {
        allocations: Some(Vec::new()),
        ..part.clone()
    };
    (pin, action)
}

/// Restores a pin that the pinset lacks.
fn restore_pin(earlier: &Pin, source: Source, now: Time) -> (Pin, Action) {
    let mut pin = earlier.clone();

    // A pin from an archive keeps its time, and its peers have been chosen for its content. A part
    // gets the present time, or it would look abandoned until its root is restored.
    if source == Source::Upload {
        if is_part(&pin) {
            pin.timestamp = now;
        }
        return (pin, Action::Write);
    }

    pin.timestamp = now;
    pin.options.user_allocations.clone_from(&pin.allocations);
    let action = if has_replicas(&pin) {
        Action::Allocate { is_required: false }
    } else {
        Action::Write
    };
    (pin, action)
}

/// Adds to an existing pin those claims of its `earlier` version that it lacks.
fn restore_claims(existing: &Pin, earlier: &Pin, facts: Facts<'_>) -> (Pin, Action) {
    let mut restored = existing.clone();
    if earlier.max_depth != 0 && existing.pin_type == PinType::Data {
        restored.max_depth = earlier.max_depth;
        restored.options.mode = PinMode::Recursive;
    }

    // A claim that has expired only awaits its removal, so it gives way to a restored one.
    let mut claims = existing.claims();
    let mut missing = earlier.claims();
    claims.retain(|own| {
        !own.is_expired_at(facts.now) || missing.iter().all(|other| other.party != own.party)
    });

    // A version that the archive has as active needs no further replicas to become current.
    for mut version in earlier.version_claims().filter(|version| version.is_active) {
        version.is_active = false;
        activate(&mut claims, &version.party(&earlier.cid), earlier);
    }

    missing.retain(|claim| {
        claims
            .iter()
            .all(|other| !other.party.is_equivalent(&claim.party))
    });
    with_claims(restored, [claims, missing].concat(), facts)
}

/// Returns the claims that an existing pin has after a change that affects nothing but its claims.
/// No claims mean that the pin is removed.
fn claims_after(
    change: &Change,
    party: &Party,
    existing: &Pin,
    facts: Facts<'_>,
) -> Result<Vec<Claim>> {
    let mut claims = existing.claims();
    let is_released = |claim: &Claim| is_released_by(party, claim);
    let is_content = matches!(existing.pin_type, PinType::Data | PinType::Meta);

    match change {
        // `decide` handles these itself, except for a refill that has nothing to allocate.
        Change::Claim(..)
        | Change::ClaimPart(..)
        | Change::KeepPart(_)
        | Change::Restore(_)
        | Change::Edit(_)
        | Change::EditPart(_)
        | Change::Refill => {}
        Change::RemovePart(seen) => {
            let is_uploading = claims.iter().any(|claim| {
                claim.party.kind() == PartyKind::Upload && !claim.is_expired_at(facts.now)
            });
            if is_part(existing) && encode(existing) == encode(seen) && !is_uploading {
                claims.clear();
            }
        }
        _ if !is_content && party.kind() != PartyKind::Upload => {
            return Err(cannot_unpin(existing.pin_type));
        }
        Change::Join if claims.iter().any(|claim| claim.party == *party) => {}
        Change::Join => claims.push(new_claim(party, PinOptions::default(), facts)),
        Change::Release | Change::Supersede { .. } if is_users(party) && existing.is_internal() => {
            return Err(Error::not_found());
        }
        Change::Release if is_users(party) && !claims.iter().any(is_released) => {
            refuse_version(existing)?;
        }
        Change::Release => claims.retain(|claim| !is_released(claim)),
        Change::Supersede { .. } if !claims.iter().any(is_released) => {}
        Change::Supersede {
            successor,
            keeps_claims,
        } => {
            let mut claim = successor_claim(*successor, party, existing, &claims);
            if *keeps_claims {
                let superseded = claims.iter().filter(|other| is_released(other));
                claim.supersedes = superseded.map(|other| other.party.clone()).collect();
            } else {
                claims.retain(|other| !is_released(other));
            }
            add_successor(&mut claims, claim);
        }
        Change::Succeed => {
            let own = claims.iter().find(|claim| claim.party == *party);
            let superseded = own.map(|own| own.supersedes.clone()).unwrap_or_default();
            claims.retain(|claim| claim.party != *party && !superseded.contains(&claim.party));
        }
        Change::Activate => activate(&mut claims, party, existing),
        Change::Expire(now) => claims.retain(|claim| !claim.is_expired_at(*now)),
        Change::Remove => {
            let n_claims = claims.len();
            claims.retain(|claim| survives_removal(claim, existing));
            if claims.len() == n_claims {
                refuse_version(existing)?;
            }
        }
    }
    Ok(claims)
}

/// Returns whether a release by `party` ends a claim. The users also end those of other clients.
fn is_released_by(party: &Party, claim: &Claim) -> bool {
    claim.party == *party || is_users(party) && claim.party.is_client()
}

/// Returns whether a claim stays after [`Change::Remove`]. A pin that only MFS's links keep is
/// removed too, because their peer may be lost.
fn survives_removal(claim: &Claim, pin: &Pin) -> bool {
    let is_kept_link = claim.party.kind() == PartyKind::MfsLink && !pin.is_internal();
    is_kept_link || VersionClaim::of(&claim.party, &pin.cid).is_some()
}

fn cannot_unpin(pin_type: PinType) -> Error {
    Error::internal(match pin_type {
        PinType::Shard => "cannot unpin a shard directly. Unpin content root CID instead",
        PinType::ClusterDag => {
            "cannot unpin a Cluster DAG directly. Unpin content root CID instead"
        }
        _ => "unrecognized pin type",
    })
}

/// Returns the claim that keeps a pin until `successor` is replicated. It has the options of a
/// restricted party's own claim, or else those of the pin.
fn successor_claim(successor: Cid, party: &Party, existing: &Pin, claims: &[Claim]) -> Claim {
    let options = match claims.iter().find(|claim| claim.party == *party) {
        // A restricted party must not get around its size budget this way.
        Some(own) if party.is_restricted() => PinOptions {
            metadata: None,
            ..own.options.clone()
        },
        _ => existing.options.clone(),
    };

    let mut claim = Claim::new(Party::successor(successor), options);
    claim.options.clear_owners();
    claim
}

/// Adds the claim of a successor. Parties that name the same successor share one claim, which must
/// satisfy them all.
fn add_successor(claims: &mut Vec<Claim>, new: Claim) {
    let Some(shared) = claims.iter_mut().find(|claim| claim.party == new.party) else {
        claims.push(new);
        return;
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
        claim.options.name = cluster_types::mfs_pin_name(facts.peername);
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
    let existing = match facts.existing {
        Some(existing) if !claims.is_empty() => existing,
        _ => return (pin, Action::Delete),
    };

    let before = existing.claims();
    let has_same_claims =
        claims.len() == before.len() && claims.iter().zip(&before).all(|(a, b)| a.is_same(b));
    if has_same_claims && pin.max_depth == existing.max_depth {
        return (existing.clone(), Action::None);
    }

    // A claim gets its peers back when the pin is no longer needed everywhere.
    let is_everywhere = claims.iter().any(|claim| claim.factors().1 < 0);
    let mut peers = Vec::new();
    for claim in claims.iter_mut().filter(|claim| claim.factors().1 > 0) {
        if is_everywhere {
            claim.peers.extend(existing.allocations.iter().flatten());
        } else {
            peers.append(&mut claim.peers);
        }
    }

    pin.set_claims(claims);
    if !peers.is_empty() {
        let mut seen = std::collections::HashSet::new();
        peers.retain(|peer| seen.insert(*peer));
        pin.options.user_allocations = Some(peers);
    }
    pin.allocations = match &existing.allocations {
        Some(_) if pin.is_pin_everywhere() => Some(Vec::new()),
        allocations => allocations.clone(),
    };

    let is_moved = has_replicas(&pin) && pin.options.factors() != existing.options.factors();
    let action = if is_moved {
        Action::Allocate { is_required: false }
    } else {
        Action::Write
    };
    (pin, action)
}

/// Writes a part of a sharded pin. Another sharded pin may use the same part, so its options never
/// get weaker.
fn claim_part(party: &Party, mut pin: Pin, upload: &Party, facts: Facts<'_>) -> Decision {
    complete_factors(&mut pin.options, facts.default_factors)?;
    pin.options.check_expiry().map_err(Error::internal)?;

    let mut claims = facts.existing.map(Pin::claims).unwrap_or_default();
    if let Some(existing) = facts.existing
        && let Some(lead) = claims.first()
    {
        check_repin(existing, &pin)?;
        share_part(party, &mut pin, existing, &lead.options);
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
    clear_allocations_if_everywhere(&mut pin);

    let needs_peers = has_replicas(&pin) && pin.allocations.as_ref().is_none_or(Vec::is_empty);
    let action = if needs_peers {
        Action::Allocate { is_required: true }
    } else {
        Action::Write
    };
    Ok((pin, action))
}

/// Makes the new version of a part satisfy the sharded pins that use it already. `shared` are the
/// options of the existing part.
fn share_part(party: &Party, pin: &mut Pin, existing: &Pin, shared: &PinOptions) {
    let wanted = pin.options.factors();
    let expire_at = pin.options.expire_at;
    let factors = larger_factors(wanted, shared.factors());

    let has_larger_max = factors.1 != wanted.1;
    if has_larger_max || party.is_restricted() && factors == shared.factors() {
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

fn clear_allocations_if_everywhere(pin: &mut Pin) {
    if pin.is_pin_everywhere() {
        pin.allocations = Some(Vec::new());
    }
}

/// Applies an edit. One that only repeats the replication factors reallocates the pin, which
/// replaces offline peers.
fn edit(existing: &Pin, edit: &PinEdit, facts: Facts<'_>) -> Decision {
    let mut claims = existing.claims();
    if edit.expire_at.is_some() {
        prepare_expiry(existing, &mut claims)?;
    }
    edit_claims(&mut claims, edit, facts.default_factors)?;

    let mut pin = existing.clone();
    if edit.metadata.keys().any(|key| is_mark(key)) {
        edit.apply(&mut pin.options);
    } else {
        pin.set_claims(claims);
    }
    check_growth(Some(existing), &pin)?;
    clear_allocations_if_everywhere(&mut pin);

    let other_changes = PinEdit {
        replication_factor_min: None,
        replication_factor_max: None,
        ..edit.clone()
    };
    let has_new_factors = pin.options.factors() != existing.options.factors();
    let is_moved =
        sets_factors(edit) && has_replicas(&pin) && (has_new_factors || other_changes.is_empty());

    let action = if is_moved {
        Action::Allocate { is_required: true }
    } else {
        Action::Write
    };
    Ok((pin, action))
}

fn sets_factors(edit: &PinEdit) -> bool {
    edit.replication_factor_min.is_some() || edit.replication_factor_max.is_some()
}

/// Makes sure that the first claim is one that an edit may give an expiry.
fn prepare_expiry(existing: &Pin, claims: &mut Vec<Claim>) -> Result<()> {
    if !claims.iter().any(|claim| claim.party.is_client())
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
    if let Some(lead) = claims.first()
        && !lead.party.is_client()
    {
        let mut options = lead.options.clone();
        options.set_factors(existing.options.factors());
        claims.insert(0, Claim::new(Party::users(), options));
    }
    Ok(())
}

/// Applies an edit to the first claim. If the users have none, the restricted parties follow.
fn edit_claims(claims: &mut [Claim], edit: &PinEdit, default_factors: (i64, i64)) -> Result<()> {
    let has_users = claims.iter().any(|claim| is_users(&claim.party));
    for (n, claim) in claims.iter_mut().enumerate() {
        if n == 0 {
            edit.apply(&mut claim.options);
        } else if !has_users && claim.party.is_restricted() {
            // The other tokens must follow in what decides the pin's fate, but they keep their
            // names and metadata.
            let before = claim.options.clone();
            edit.apply(&mut claim.options);
            claim.options.name = before.name;
            claim.options.metadata = before.metadata;
            claim.options.origins = before.origins;
        } else {
            continue;
        }

        if edit.expire_at.is_some() {
            claim.options.check_expiry().map_err(Error::internal)?;
        }
        if sets_factors(edit) {
            complete_factors(&mut claim.options, default_factors)?;
        }
    }
    Ok(())
}

/// Limits the size of the lead claim. One that already exceeds the limit may be changed, but must
/// not grow.
fn check_growth(existing: Option<&Pin>, pin: &Pin) -> Result<()> {
    if text_bytes(pin) <= existing.map_or(0, text_bytes) {
        return Ok(());
    }

    let mut lead = pin.clone();
    lead.options.clear_owners();
    check_size(&lead)
}

/// Returns the size of a pin's name and of the metadata that clients have set.
fn text_bytes(pin: &Pin) -> usize {
    let entries = pin.options.metadata.iter().flatten();
    let metadata_bytes: usize = entries
        .filter(|(key, _)| !is_mark(key))
        .map(|(key, value)| key.len() + value.len())
        .sum();
    pin.options.name.len() + metadata_bytes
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

    let has_allocations = pin
        .allocations
        .as_ref()
        .is_some_and(|peers| !peers.is_empty());
    let message = match pin.pin_type {
        PinType::Data if pin.reference.is_some() => "data pins should not reference other pins",
        PinType::Shard if pin.max_depth != 1 => "must pin shards go depth 1",
        PinType::ClusterDag if pin.max_depth != 0 => "must pin roots directly",
        PinType::ClusterDag if pin.reference.is_none() => {
            "clusterDAG pins should reference a Meta pin"
        }
        PinType::Meta if has_allocations => "meta pin should not specify allocations",
        PinType::Meta if pin.reference.is_none() => "metaPins should reference a ClusterDAG",
        PinType::Bad => "unrecognized pin type",
        _ => return Ok(()),
    };
    Err(Error::internal(message))
}

#[cfg(test)]
mod tests;

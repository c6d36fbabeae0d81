//! Decides what a request does to a pin. There is no I/O here.

mod budget;
mod claim;
mod edit;
mod names;
mod part;
mod removal;

use cluster_api::{Error, Result};
use cluster_types::go::time::{Duration, Time};
use cluster_types::{
    Claim, ClaimSize, Party, PartyKind, Pin, PinMode, PinOptions, PinType, VersionClaim, is_mark,
    peers_of,
};
use wire::pin_pb::encode;

pub(crate) use self::part::covers;
use super::request::{Change, Request, Source, check_size};

/// How long the claim of a sharded upload keeps others from removing a shard, in case its peer has
/// crashed.
pub const UPLOAD_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// What a decision depends on, apart from the request.
#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    pub(super) existing: Option<&'a Pin>,
    /// The pin that the request's `pin_update` names.
    pub(super) updated: Option<&'a Pin>,
    /// The tokens with the scope `own` that have claims on the existing pin.
    pub(super) guests: &'a [Party],
    /// What is known about the shards of the existing pin.
    pub(super) shards: ShardState,
    /// Whether a member that is out of reach may have removed the existing pin. A repeated request
    /// must then be written, so that it wins over that removal.
    pub(super) may_be_removed: bool,
    pub(super) default_factors: (i64, i64),
    pub(super) peername: &'a str,
    pub(super) now: Time,
}

impl Facts<'_> {
    /// Returns the claims of the existing pin, the lead claim first. A handover is left out,
    /// because each allocation decides anew whether one is needed.
    fn claims(&self) -> Vec<Claim> {
        let Some(existing) = self.existing else {
            return Vec::new();
        };
        let mut claims = existing.claims();
        claims.retain(|claim| !claim.party.is_handover());

        for claim in &mut claims {
            claim.is_guest |= self.guests.contains(&claim.party);
        }
        claims.sort_by_key(|claim| (claim.party.is_internal(), claim.is_guest));
        claims
    }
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
    /// Write it although it is unchanged, so that it wins over a concurrent removal.
    Renew,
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
    /// Allocate each of its claims, and write it. If that is required, the claim of the request
    /// must get its minimum.
    AllocateClaims {
        is_required: bool,
    },
}

type Decision = Result<(Pin, Action)>;

pub(super) fn decide(request: &Request, facts: Facts<'_>) -> Decision {
    let party = &request.party;
    match (&request.change, facts.existing) {
        (Change::Claim(pin, options), _) => claim::claim(request, pin, *options, facts),
        (Change::ClaimPart(pin, upload), _) => part::claim(party, Pin::clone(pin), upload, facts),
        (Change::KeepPart(pin), existing) => Ok(part::keep(pin, existing)),
        (Change::Restore(pin), None) => Ok(restore_pin(pin, request.source, facts.now)),
        (Change::Restore(pin), Some(existing)) => {
            let (restored, action) = restore_claims(existing, pin, request.source, facts);
            if request.needs_new_peers && has_replicas(&restored) {
                return Ok(relocate(restored, existing, pin));
            }
            Ok((restored, action))
        }
        (_, None) => Err(Error::not_found()),
        (Change::Edit(_), Some(existing)) if is_part(existing) => Err(Error::internal(format!(
            "{} is a part of a sharded pin",
            existing.cid
        ))),
        (Change::Edit(edit), Some(existing)) => edit::edit(existing, edit, facts),
        (
            Change::EditPart {
                edit,
                further,
                required,
            },
            Some(existing),
        ) => edit::edit_part(existing, edit, further, required.is_some(), facts),
        (Change::Refill, Some(existing)) => Ok(refill(existing, facts)),
        (_, Some(existing)) => {
            let claims = claims_after(request, existing, facts)?;
            Ok(with_claims(existing.clone(), claims, facts))
        }
    }
}

/// Gives a pin these `claims`, so that those of `parties` win over a concurrent removal. The pin
/// keeps its time, by which clients tell the versions of their content apart.
fn renew(
    existing: &Pin,
    mut claims: Vec<Claim>,
    parties: &[Party],
    facts: Facts<'_>,
) -> (Pin, Action) {
    let mut pin = existing.clone();
    if is_part(existing) {
        pin.timestamp = facts.now;
    } else if existing.options.has_marks() {
        for claim in &mut claims {
            if parties.contains(&claim.party) && !claim.party.is_internal() {
                claim.renewed_at = Some(facts.now.truncate_to_secs());
            }
        }
    }

    match with_claims(pin, claims, facts) {
        (pin, Action::None) => (pin, Action::Renew),
        changed => changed,
    }
}

fn refill(existing: &Pin, facts: Facts<'_>) -> (Pin, Action) {
    let claims = facts.claims();
    let action = if claims.is_empty() {
        Action::Delete
    } else if is_shared(existing, &claims) {
        Action::AllocateClaims { is_required: false }
    } else if has_replicas(existing) {
        Action::Allocate { is_required: false }
    } else {
        Action::None
    };
    (existing.clone(), action)
}

/// Returns whether several parties have replicas of a pin, before or after it gets these `claims`.
fn is_shared(existing: &Pin, claims: &[Claim]) -> bool {
    let had_several = existing.options.owners().nth(1).is_some();
    let has_replicas = |claim: &Claim| claim.party.kind() == PartyKind::Successor;

    match existing.pin_type {
        PinType::Data => had_several || claims.len() > 1,
        PinType::Shard => {
            claims.iter().any(has_replicas)
                || had_several && existing.claims().iter().any(has_replicas)
        }
        _ => false,
    }
}

/// Restores a pin that the pinset lacks.
fn restore_pin(earlier: &Pin, source: Source, now: Time) -> (Pin, Action) {
    let mut pin = earlier.clone();

    // A pin keeps its time. Only a part gets the present one, or it would look abandoned until its
    // root is restored.
    if is_part(&pin) {
        pin.timestamp = now;
    }

    // The peers of a pin from an archive have been chosen for its content.
    if source == Source::Upload {
        return (pin, Action::Write);
    }

    pin.options.user_allocations.clone_from(&pin.allocations);
    let action = if has_replicas(&pin) {
        Action::Allocate { is_required: false }
    } else {
        Action::Write
    };
    (pin, action)
}

/// Adds to an existing pin those claims of its `earlier` version that it lacks.
fn restore_claims(
    existing: &Pin,
    earlier: &Pin,
    source: Source,
    facts: Facts<'_>,
) -> (Pin, Action) {
    let mut claims = facts.claims();
    let mut missing = earlier.claims();
    for claim in &mut claims {
        let was_recursive = |other: &Claim| other.party == claim.party && !other.is_direct();
        if missing.iter().any(was_recursive) {
            claim.options.mode = PinMode::Recursive;
        }
    }

    // A claim that has expired only awaits its removal, so it gives way to a restored one.
    claims.retain(|own| {
        !own.is_expired_at(facts.now) || missing.iter().all(|other| other.party != own.party)
    });

    // A version that the archive has as active needs no further replicas to become current.
    for mut version in earlier.version_claims().filter(|version| version.is_active) {
        version.is_active = false;
        activate(&mut claims, &version.party(&earlier.cid), earlier);
    }

    missing.retain(|claim| {
        let is_present = |other: &Claim| other.party.is_equivalent(&claim.party);
        !claim.party.is_handover() && !claims.iter().any(is_present)
    });

    claims.extend(missing);
    if facts.may_be_removed && source == Source::Upload {
        let archived = earlier.claims().into_iter();
        let parties: Vec<Party> = archived.map(|claim| claim.party).collect();
        return renew(existing, claims, &parties, facts);
    }
    with_claims(existing.clone(), claims, facts)
}

/// Allocates a restored pin to the peers of the `uploaded` one. Its present peers stay until the
/// release rule lets them go.
fn relocate(mut pin: Pin, existing: &Pin, uploaded: &Pin) -> (Pin, Action) {
    if is_shared(existing, &pin.claims()) {
        return (pin, Action::AllocateClaims { is_required: false });
    }

    pin.allocations.clone_from(&uploaded.allocations);
    (pin, Action::Write)
}

/// Returns the claims that an existing pin has after a change that affects nothing but its claims.
/// No claims mean that the pin is removed.
fn claims_after(request: &Request, existing: &Pin, facts: Facts<'_>) -> Result<Vec<Claim>> {
    let Request { change, party, .. } = request;
    let mut claims = facts.claims();
    let is_content = matches!(existing.pin_type, PinType::Data | PinType::Meta);

    match change {
        // `decide` handles these itself.
        Change::Claim(..)
        | Change::ClaimPart(..)
        | Change::KeepPart(_)
        | Change::Restore(_)
        | Change::Edit(_)
        | Change::EditPart { .. }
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
        Change::Join => {
            let options = PinOptions {
                mode: PinMode::from_depth(existing.max_depth),
                ..PinOptions::default()
            };
            claims.push(new_claim(party, options, facts));
        }
        Change::Release | Change::Supersede { .. } if is_users(party) && existing.is_internal() => {
            return Err(Error::not_found());
        }
        Change::Release => removal::release(&mut claims, party, existing)?,
        Change::Supersede {
            successor,
            keeps_claims,
        } => removal::supersede(&mut claims, party, *successor, *keeps_claims)?,
        Change::Succeed => {
            let own = claims.iter().find(|claim| claim.party == *party);
            let superseded = own.map(|own| own.supersedes.clone()).unwrap_or_default();
            claims.retain(|claim| claim.party != *party && !superseded.contains(&claim.party));
        }
        Change::Activate => activate(&mut claims, party, existing),
        Change::Expire(now) => claims.retain(|claim| !claim.is_expired_at(*now)),
        Change::Remove(guests) => removal::remove(&mut claims, *guests, existing)?,
        Change::RemoveName(name) => names::remove(&mut claims, name, request, existing)?,
        Change::GiveUp(parties) => {
            for claim in claims.iter_mut().filter(|it| parties.contains(&it.party)) {
                claim.give_up();
            }
        }
        Change::SetSize { guest, was, size } => set_size(&mut claims, guest, *was, *size),
        Change::EndClaims(parties) => claims.retain(|claim| !parties.contains(&claim.party)),
        Change::RemoveClaim(other) => removal::remove_claim(&mut claims, other)?,
    }
    Ok(claims)
}

/// Applies [`Change::SetSize`]. A refused claim ends in a second write, like one that is released.
fn set_size(claims: &mut Vec<Claim>, guest: &Party, was: ClaimSize, size: ClaimSize) {
    let Some(at) = claims.iter().position(|claim| claim.party == *guest) else {
        return;
    };

    let claim = &mut claims[at];
    let is_refused = matches!(size, ClaimSize::Refused(_));
    if claim.is_given_up() {
        if is_refused {
            claims.remove(at);
        }
        return;
    }
    if claim.size != was {
        return;
    }

    if is_refused {
        claim.give_up();
    } else if claim.is_pending() {
        claim.options.mode = PinMode::Recursive;
    }
    claim.size = size;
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

/// Gives an existing pin other claims.
fn with_claims(mut pin: Pin, claims: Vec<Claim>, facts: Facts<'_>) -> (Pin, Action) {
    let existing = match facts.existing {
        Some(existing) if !claims.is_empty() => existing,
        _ => return (pin, Action::Delete),
    };

    let before = facts.claims();
    let has_same_claims =
        claims.len() == before.len() && claims.iter().zip(&before).all(|(a, b)| a.is_same(b));
    if has_same_claims && pin.timestamp == existing.timestamp {
        return (existing.clone(), Action::None);
    }

    if is_shared(existing, &claims) {
        // The allocator chooses among these peers, and drops those that no claim needs.
        pin.allocations = Some(peers_of(&claims));
        pin.set_claims(claims);
        return (pin, Action::AllocateClaims { is_required: false });
    }

    pin.allocations.clone_from(&existing.allocations);
    pin.set_claims(claims);
    clear_allocations_if_everywhere(&mut pin);
    let is_moved = has_replicas(&pin) && pin.options.factors() != existing.options.factors();
    let action = if is_moved {
        Action::Allocate { is_required: false }
    } else {
        Action::Write
    };
    (pin, action)
}

fn clear_allocations_if_everywhere(pin: &mut Pin) {
    if pin.is_pin_everywhere() {
        pin.allocations = Some(Vec::new());
    }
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

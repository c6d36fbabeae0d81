//! Decides how an upload or a root writes a shard or a cluster DAG.
//!
//! A part has a claim of the users, which stands for the lead claim of its root. Further claims on
//! the root that need more replicas have their own claims on each shard, with their own peers.

use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Claim, Party, Pin, PinOptions, PinType, larger_factors, peers_of};

use super::edit::set_further_claim;
use super::{
    Action, Decision, Facts, UPLOAD_LIFETIME, check_repin, clear_allocations_if_everywhere,
    complete_factors, has_replicas, is_part, is_shared, is_users,
};

/// Writes a part of a sharded pin again, or writes `part` if the pinset lacks it.
pub(super) fn keep(part: &Pin, existing: Option<&Pin>) -> (Pin, Action) {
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

/// Writes a part of a sharded pin. Another sharded pin may use the same part, so its options never
/// get weaker.
pub(super) fn claim(party: &Party, mut pin: Pin, upload: &Party, facts: Facts<'_>) -> Decision {
    complete_factors(&mut pin.options, facts.default_factors)?;
    pin.options.check_expiry().map_err(Error::internal)?;

    let mut claims = facts.claims();
    let mut peers = Vec::new();
    if let Some(existing) = facts.existing
        && let Some(lead) = claims.first().cloned()
    {
        refuse_ordinary_pin(existing, &claims, party)?;
        check_repin(existing, &pin)?;

        if party.is_restricted() {
            add_beside(&mut pin, existing, &lead, &mut claims);
        } else {
            raise(&mut pin, existing, &lead.options);
        }
        peers = lead.peers;
    }

    claims.retain(|claim| {
        !is_users(&claim.party) && claim.party != *upload && !claim.is_expired_at(facts.now)
    });
    let lease = PinOptions {
        expire_at: facts.now.add(UPLOAD_LIFETIME),
        ..PinOptions::default()
    };
    let mut lead = Claim::new(Party::users(), pin.options.clone());
    lead.peers = peers;
    claims.extend([lead, Claim::new(upload.clone(), lease)]);
    pin.timestamp = facts.now;

    if facts
        .existing
        .is_some_and(|existing| is_shared(existing, &claims))
    {
        pin.allocations = Some(peers_of(&claims));
        pin.set_claims(claims);
        return Ok((pin, Action::AllocateClaims { is_required: false }));
    }

    for claim in &mut claims {
        claim.peers.clear();
    }
    pin.set_claims(claims);
    clear_allocations_if_everywhere(&mut pin);

    let needs_peers = has_replicas(&pin) && pin.allocations.as_ref().is_none_or(Vec::is_empty);
    let action = if needs_peers {
        Action::Allocate { is_required: true }
    } else {
        Action::Write
    };
    Ok((pin, action))
}

/// Refuses a part whose CID a token or a secret has pinned, and names that party to the users.
fn refuse_ordinary_pin(existing: &Pin, claims: &[Claim], uploader: &Party) -> Result<()> {
    let holder = claims.iter().find(|claim| claim.party.is_restricted());
    match holder {
        Some(holder) if !is_part(existing) && is_users(uploader) => Err(Error::internal(format!(
            "{cid} cannot become a shard, because {} has pinned it; choose another shard size, or \
             run `pin rm {cid}`",
            holder.describe(),
            cid = existing.cid
        ))),
        _ => Ok(()),
    }
}

/// Leaves the `lead` claim of an existing part as it is. If a token or a secret asks for more
/// replicas, it gets a further claim.
fn add_beside(pin: &mut Pin, existing: &Pin, lead: &Claim, claims: &mut Vec<Claim>) {
    let mut wanted = pin.options.factors();
    let party = Party::sharded_root(wanted);
    if let Some(further) = claims.iter().find(|claim| claim.party == party) {
        wanted = larger_factors(wanted, further.factors());
    }
    if existing.pin_type == PinType::Shard && !covers(lead.factors(), wanted) {
        set_further_claim(claims, wanted);
    }

    let expire_at = common_expiry(&pin.options, &lead.options);
    pin.allocations.clone_from(&existing.allocations);
    pin.options = PinOptions {
        expire_at,
        ..lead.options.clone()
    };
}

/// Returns whether a claim with the factors `lead` is as safe as one with the `other` factors.
pub(crate) fn covers(lead: (i64, i64), other: (i64, i64)) -> bool {
    if lead.1 < 0 {
        // A pin on every peer is safe with one replica.
        return other.0 <= 1;
    }
    larger_factors(lead, other) == lead
}

/// Makes the new version of a part satisfy the sharded pins that use it already. `shared` are the
/// options of the existing part.
fn raise(pin: &mut Pin, existing: &Pin, shared: &PinOptions) {
    let wanted = pin.options.factors();
    let factors = larger_factors(wanted, shared.factors());

    if factors.1 != wanted.1 {
        let named = pin.options.user_allocations.clone().unwrap_or_default();
        let mut peers = existing.allocations.clone().unwrap_or_default();
        // These stay if the root's claim lowers the factors.
        peers.sort_by_key(|peer| !named.contains(peer));
        pin.allocations = Some(peers);
    }

    pin.options.set_factors(factors);
    pin.options.expire_at = common_expiry(&pin.options, shared);
}

fn common_expiry(a: &PinOptions, b: &PinOptions) -> Time {
    if a.expire_at == b.expire_at {
        a.expire_at
    } else {
        Time::ZERO
    }
}

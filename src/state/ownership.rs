//! Updates [`store::pin_ownership`] in the transaction that changes a pin. The tracker could not,
//! because a pin may be gone before the tracker reads it.

use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, FolderHold, PartyKind};
use store::pin_ownership::{self, Ownership};
use store::{Error, KvWrite, Table};
use wire::{key, pin_pb};

/// How far this peer's clock may be behind that of the peer that removes an expired pin.
const MAX_CLOCK_LAG_SECS: i64 = 600;

/// Records a change of one pin, given its encoding before and after.
pub(super) fn on_change(
    t: &mut dyn KvWrite,
    key: &[u8],
    before: Option<&[u8]>,
    now: Option<&[u8]>,
) -> Result<(), Error> {
    let (Some(cid), Some(latest)) = (key::to_cid(key), now.or(before)) else {
        return Ok(());
    };
    let recorded = pin_ownership::get(t.as_read(), &cid)?;
    if recorded.is_none() && before.is_some() {
        return Ok(());
    }

    let Some(claims) = restricted_claims(cid, latest) else {
        if recorded.is_some() {
            pin_ownership::remove(t, &cid)?;
        }
        return Ok(());
    };

    let is_takedown = now.is_none() && has_lasting_claim(&claims);
    let ownership = match recorded {
        // While an earlier unpin is pending, the daemon may still have the cluster's pin.
        None if !t.has(Table::Pending, key)? => Ownership::Operator,
        Some(Ownership::TakenDown) if now.is_some() => Ownership::Operator,
        Some(Ownership::Operator) if is_takedown => Ownership::TakenDown,
        _ => return Ok(()),
    };
    pin_ownership::put(t, &cid, ownership)
}

/// Records that a guest had given up a pin whose removal was merged first.
pub(super) fn on_given_up(t: &mut dyn KvWrite, key: &[u8]) -> Result<(), Error> {
    if let Some(cid) = key::to_cid(key)
        && pin_ownership::get(t.as_read(), &cid)? == Some(Ownership::TakenDown)
    {
        pin_ownership::put(t, &cid, Ownership::Operator)?;
    }
    Ok(())
}

/// Returns the claims of an encoded pin, if all belong to tokens, secrets and successors. The
/// history of a folder does not count, because no operator has pinned that before.
fn restricted_claims(cid: Cid, value: &[u8]) -> Option<Vec<Claim>> {
    if !pin_pb::may_have_marks(value) {
        return None;
    }

    let claims = pin_pb::decode_as(cid, value).ok()?.claims();
    let is_restricted = |claim: &Claim| {
        let is_successor = claim.party.kind() == PartyKind::Successor;
        claim.party.is_restricted() || is_successor && FolderHold::of(&claim.party).is_none()
    };
    claims.iter().all(is_restricted).then_some(claims)
}

/// Returns whether a token or a secret has a claim that is not given up, expired or replaced.
fn has_lasting_claim(claims: &[Claim]) -> bool {
    let soon = Time::from_unix(Time::now().unix() + MAX_CLOCK_LAG_SECS, 0);
    claims.iter().any(|claim| {
        let is_replaced = claims
            .iter()
            .any(|other| other.supersedes.contains(&claim.party));
        claim.party.is_restricted() && !claim.is_expired_at(soon) && !is_replaced
    })
}

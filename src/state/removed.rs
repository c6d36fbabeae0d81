//! The logs of removed pins, from which they can be restored. The transaction that changes a pin
//! also writes them. These rules are for the cluster's log, and `guests` has those for the others.
//!
//! - A claim is recorded if it belongs to the users, a token, a secret or a published name, or if
//!   it holds a pack or a part of the journal of a folder, and has not expired.
//! - A claim that its token has given up is not recorded, and is taken out of an earlier record.
//!   Nor is that of a token or a secret which has expired while another client keeps the pin.
//! - The pin of an upper cluster is recorded if it is removed and has no record yet.
//! - Only a removal of the users' claim displaces what other parties can restore.

mod guests;
mod log;

use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, FolderHold, Party, PartyKind, RemovedPin, VersionClaim};
use store::{Error, KvRead, KvWrite};
use wire::{key, pin_pb};

pub use self::log::{Log, Position};

/// Records a write of one pin, given its new encoding.
pub(super) fn on_written(t: &mut dyn KvWrite, key: &[u8], now: &[u8]) -> Result<(), Error> {
    if pin_pb::may_have_marks(now) {
        guests::on_written(t, key, now)?;
    }
    Ok(())
}

/// Records a change of one pin, given its encoding before and after, if the change is a removal.
pub(super) fn on_change(
    t: &mut dyn KvWrite,
    key: &[u8],
    before: &[u8],
    now: Option<&[u8]>,
) -> Result<(), Error> {
    if now.is_some_and(|now| !pin_pb::may_have_marks(now) && !pin_pb::may_have_marks(before)) {
        return Ok(());
    }

    let cid = key::to_cid(key).unwrap_or_default();
    let had = claims_of(cid, before);
    let left = now.map(|now| claims_of(cid, now)).unwrap_or_default();
    if left.iter().any(Claim::is_given_up)
        && let Ok(pin) = pin_pb::decode_as(cid, before)
    {
        guests::record_given_up(t, key, &pin, &left)?;
    }

    let (given_up, lost): (Vec<Claim>, Vec<Claim>) = had
        .iter()
        .filter(|claim| !claim.party.is_internal() || holds_history(claim))
        .filter(|claim| !has_party_of(&left, claim))
        .cloned()
        .partition(|claim| was_given_up(claim, &had, &left));
    if !given_up.is_empty() {
        forget_claims(t, key, &given_up)?;
    }

    let is_restorable = lost.iter().any(|claim| {
        claim.party.is_client() || holds_history(claim) || is_lost_version(key, claim, &left)
    });
    let is_removed = !lost.is_empty() && left.iter().all(|claim| claim.is_guest);
    let needs_record = is_restorable || is_removed && !Log::Cluster.has(t.as_read(), key)?;
    if !needs_record {
        return Ok(());
    }

    let is_whole = now.is_none() && given_up.is_empty();
    let merged = match with_earlier_claims(t, key, before, &lost)? {
        Merged::Replaces if is_whole => None,
        Merged::Replaces => with_only(key, before, lost),
        Merged::Adds(pin) => Some(pin),
        Merged::KeepsEarlier => return Ok(()),
    };
    let pin = merged.as_deref().unwrap_or(before);
    Log::Cluster.put(t, key, pin, Time::now())
}

/// Returns whether a claim keeps the removed and replaced files of a folder: a part of its journal,
/// or a pack.
pub fn holds_history(claim: &Claim) -> bool {
    matches!(
        FolderHold::of(&claim.party),
        Some((_, FolderHold::History(_) | FolderHold::Journal(_)))
    )
}

/// Returns whether a restore may write a claim again. Of its own claims, the cluster makes all anew
/// except those on the history of a folder.
pub fn can_be_restored(claim: &Claim) -> bool {
    !claim.party.is_internal() || holds_history(claim) && !claim.is_expired_at(Time::now())
}

/// Returns whether an encoded pin has a claim that its party has given up.
pub fn has_given_up_claim(value: &[u8]) -> bool {
    pin_pb::may_have_marks(value)
        && claims_of(Cid::default(), value)
            .iter()
            .any(Claim::is_given_up)
}

/// Moves the claims that a write has marked as given up from the cluster's record of its pin to the
/// logs of their guests.
///
/// A CRDT replica merges newer writes first. So it can learn of a removal before it learns why.
pub fn on_superseded_write(t: &mut dyn KvWrite, key: &[u8], value: &[u8]) -> Result<(), Error> {
    crate::ownership::on_given_up(t, key)?;

    let mut given_up = claims_of(Cid::default(), value);
    given_up.retain(Claim::is_given_up);
    if let Some(cid) = key::to_cid(key)
        && let Some(record) = get(t.as_read(), &cid)?
    {
        guests::record_given_up(t, key, &record.pin, &given_up)?;
    }

    forget_claims(t, key, &given_up)
}

/// Returns an encoded pin with only the given claims.
fn with_only(key: &[u8], value: &[u8], claims: Vec<Claim>) -> Option<Vec<u8>> {
    let pin = pin_pb::decode_as(key::to_cid(key)?, value).ok()?;
    Some(pin_pb::encode(&pin.with_only(claims)))
}

/// Returns the claims of an encoded pin, or none if it cannot be decoded.
fn claims_of(cid: Cid, value: &[u8]) -> Vec<Claim> {
    pin_pb::decode_as(cid, value)
        .map(|pin| pin.claims())
        .unwrap_or_default()
}

fn has_party_of(claims: &[Claim], claim: &Claim) -> bool {
    claims.iter().any(|other| other.party == claim.party)
}

/// Returns whether the party of a lost claim has ended it, or has let it expire. The pin `had` some
/// claims, of which some are `left`.
fn was_given_up(claim: &Claim, had: &[Claim], left: &[Claim]) -> bool {
    if claim.is_given_up() || !can_be_restored(claim) {
        return true;
    }

    // A removal that ends this claim would also have ended the one that stays.
    let ends_with_it =
        |other: &Claim| other.party.is_client() && (claim.is_guest || !other.is_guest);
    let has_survivor = left
        .iter()
        .any(|other| ends_with_it(other) && has_party_of(had, other));
    let is_superseded = had
        .iter()
        .any(|other| other.supersedes.contains(&claim.party));

    claim.party.is_restricted() && has_survivor && !is_superseded
}

/// Returns whether a claim is for a version of a published name that no claim in `left` keeps. An
/// activation or a rollback replaces the claim of a version, which loses nothing.
fn is_lost_version(key: &[u8], claim: &Claim, left: &[Claim]) -> bool {
    let version_of = |claim: &Claim| VersionClaim::of(&claim.party, &key::to_cid(key)?);
    let Some(lost) = version_of(claim) else {
        return false;
    };

    !left
        .iter()
        .filter_map(version_of)
        .any(|other| other.is_same_version(&lost))
}

/// Removes the parties of the `ended` claims from the record of a CID. The record keeps its time.
fn forget_claims(t: &mut dyn KvWrite, key: &[u8], ended: &[Claim]) -> Result<(), Error> {
    let Some(cid) = key::to_cid(key) else {
        return Ok(());
    };
    let Some(RemovedPin {
        mut pin,
        removed_at,
        ..
    }) = get(t, &cid)?
    else {
        return Ok(());
    };

    let mut claims = pin.claims();
    claims.retain(|claim| !has_party_of(ended, claim));
    if claims.is_empty() {
        return Log::Cluster.delete(t, key);
    }

    pin.set_claims(claims);
    Log::Cluster.put(t, key, &pin_pb::encode(&pin), removed_at)
}

/// What a removal does to the earlier record of its CID.
enum Merged {
    Replaces,
    /// The record becomes this encoded pin.
    Adds(Vec<u8>),
    KeepsEarlier,
}

/// Keeps the claims of other parties in the earlier record, unless the users have `lost` theirs.
fn with_earlier_claims(
    t: &dyn KvWrite,
    key: &[u8],
    before: &[u8],
    lost: &[Claim],
) -> Result<Merged, Error> {
    let has_users = lost
        .iter()
        .any(|claim| claim.party.kind() == PartyKind::Users);
    let earlier = match key::to_cid(key) {
        Some(cid) if !has_users => get(t, &cid)?,
        _ => None,
    };
    let Some(RemovedPin { mut pin, .. }) = earlier else {
        return Ok(Merged::Replaces);
    };

    let mut claims = pin.claims();
    claims.retain(|claim| can_be_restored(claim) && !has_party_of(lost, claim));
    // A name keeps only its latest removal, or each release would make the record longer.
    let name_of = |claim: &Claim| Some(VersionClaim::of(&claim.party, &pin.cid)?.name);
    let names: Vec<String> = lost.iter().filter_map(name_of).collect();
    claims.retain(|claim| name_of(claim).is_none_or(|name| !names.contains(&name)));
    if claims.is_empty() {
        return Ok(Merged::Replaces);
    }

    let now = Time::now();
    // An expired claim would come back without its expiry whenever another party restores the pin.
    if lost.iter().all(|claim| claim.is_expired_at(now)) {
        return Ok(Merged::KeepsEarlier);
    }

    if let Ok(removed) = pin_pb::decode_as(pin.cid, before)
        && pin.max_depth == 0
        && pin.reference.is_none()
    {
        pin = removed;
    }
    let merged = pin.with_only([&claims, lost].concat());
    Ok(Merged::Adds(pin_pb::encode(&merged)))
}

/// Returns the record of a CID in the cluster's log, with its file names.
pub fn get(view: &dyn KvRead, cid: &Cid) -> Result<Option<RemovedPin>, Error> {
    Log::Cluster.get(view, cid)
}

/// Returns whether any log has a record for a pinset key.
pub(crate) fn is_recorded(view: &dyn KvRead, key: &[u8]) -> Result<bool, Error> {
    Ok(Log::Cluster.has(view, key)? || !Log::of_guests_with(view, key)?.is_empty())
}

/// Deletes the records of a CID in all logs, and its file names unless it is pinned.
pub fn forget(t: &mut dyn KvWrite, cid: &Cid) -> Result<(), Error> {
    for log in Log::of_guests_with(t.as_read(), key::of_cid(cid).as_bytes())? {
        log.forget(t, cid)?;
    }
    Log::Cluster.forget(t, cid)
}

/// Takes the claims of some parties out of the record of a CID in one log. The record ends with the
/// last claim that could be restored.
pub fn forget_parties(
    t: &mut dyn KvWrite,
    log: &Log,
    cid: &Cid,
    parties: &[Party],
) -> Result<(), Error> {
    let Some(record) = log.get(t.as_read(), cid)? else {
        return Ok(());
    };

    let mut claims = record.pin.claims();
    let is_forgotten = |claim: &Claim| parties.iter().any(|it| it.is_equivalent(&claim.party));
    claims.retain(|claim| can_be_restored(claim) && !is_forgotten(claim));
    if claims.is_empty() {
        return log.forget(t, cid);
    }

    let rest = pin_pb::encode(&record.pin.with_only(claims));
    log.put(t, key::of_cid(cid).as_bytes(), &rest, record.removed_at)
}

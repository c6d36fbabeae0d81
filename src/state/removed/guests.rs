//! Records the claims that guests give up, in a log for each guest.
//!
//! A record ends when the guest claims the CID again. So after a takedown she has nothing to
//! restore.

use cluster_types::go::time::Time;
use cluster_types::{Claim, ClaimSize, Pin};
use store::{Error, KvWrite};
use wire::{key, pin_pb};

use super::{Log, claims_of};

/// Deletes the records of the guests who have a claim on an encoded pin again.
pub(super) fn on_written(t: &mut dyn KvWrite, key: &[u8], value: &[u8]) -> Result<(), Error> {
    let logs = Log::of_guests_with(t.as_read(), key)?;
    if logs.is_empty() {
        return Ok(());
    }

    let mut claims = claims_of(key::to_cid(key).unwrap_or_default(), value);
    claims.retain(|claim| !claim.is_given_up());
    for log in logs {
        if claims.iter().any(|claim| log.guest() == Some(&claim.party)) {
            log.delete(t, key)?;
        }
    }
    Ok(())
}

/// Records the claims of guests on `pin` that are given up among the `later` claims.
pub(super) fn record_given_up(
    t: &mut dyn KvWrite,
    key: &[u8],
    pin: &Pin,
    later: &[Claim],
) -> Result<(), Error> {
    for mut claim in pin.claims() {
        let is_its_end =
            |other: &&Claim| other.party == claim.party && other.is_guest && other.is_given_up();
        let Some(end) = later.iter().find(is_its_end) else {
            continue;
        };

        let log = match end.size {
            _ if claim.is_given_up() => continue,
            // Nothing has been stored for the claim.
            ClaimSize::Pending(_) => continue,
            ClaimSize::Refused(_) => Log::Refused(claim.party.clone()),
            _ => Log::Guest(claim.party.clone()),
        };
        claim.size = end.size;
        claim.is_guest = true;

        let own = pin_pb::encode(&pin.with_only(vec![claim]));
        log.put(t, key, &own, Time::now())?;
    }
    Ok(())
}

//! Decides whether `pin/ls` may tell a client that a CID is pinned. Scripts take that for a
//! promise, and skip their own `pin add`.

use std::time::Duration;

use cluster_api::{ClusterApi, Error, Result};
use cluster_types::go::time::{Duration as GoDuration, Time};
use cluster_types::{Party, Pin, PinType, Purpose, ReplicaCount, TrackerStatus};
use tokio::time::sleep;

use super::super::holders::Daemons;

/// The age up to which the first replica of a pin is waited for. A daemon that has just received an
/// upload needs a moment to confirm it.
const NEW_PIN_SECONDS: i64 = 5;
const POLL_EVERY: Duration = Duration::from_millis(50);
/// Ends the wait for a pin whose time is in the future.
const MAX_POLLS: u32 = 100;

/// Returns whether `party` has a claim on a pin. Without a party, any claim will do.
pub(super) fn is_claimed(pin: &Pin, party: Option<&Party>) -> bool {
    party.is_none_or(|party| pin.claims().iter().any(|claim| claim.party == *party))
}

/// Returns whether a pin [is claimed](is_claimed), and one replica is complete.
pub(super) async fn is_kept(
    api: &dyn ClusterApi,
    pin: &Pin,
    party: Option<&Party>,
) -> Result<bool> {
    if !is_claimed(pin, party) {
        return Ok(false);
    }

    let until = pin.timestamp.add(GoDuration::from_secs(NEW_PIN_SECONDS));
    for _ in 0..MAX_POLLS {
        let counts = api.replica_counts(&[pin.cid], Purpose::Report).await?;
        let Some(count) = counts.first() else {
            break;
        };

        if count.n_pinned() > 0 || is_retained(api, pin).await {
            return Ok(true);
        }
        if count.n_trying() == 0 || Time::now() > until {
            check_responses(count)?;
            break;
        }
        sleep(POLL_EVERY).await;
    }
    Ok(false)
}

/// Fails if a pin has no confirmed replica, and a peer that may have one has not responded.
fn check_responses(count: &ReplicaCount) -> Result<()> {
    if count.n_pinned() > 0 || !count.has_status(TrackerStatus::CLUSTER_ERROR) {
        return Ok(());
    }

    Err(Error::internal(format!(
        "cannot tell whether {} is stored, because a peer that should have it does not respond",
        count.cid
    )))
}

/// Returns whether a daemon keeps the content until the allocated peers have it.
async fn is_retained(api: &dyn ClusterApi, pin: &Pin) -> bool {
    let mut others = Daemons::all(api);
    others.peers.retain(|peer| pin.is_remote(peer));
    pin.pin_type == PinType::Data && others.one_with_pin(pin).await.is_some()
}

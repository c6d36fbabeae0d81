//! Watches a lower cluster whose IPFS proxy is this peer's daemon.
//!
//! A Rust cluster says which pins it has lost, and those are treated like the damaged pins of the
//! embedded node. A Go cluster says nothing about content, so its pins are read through its proxy
//! before they count.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin, TrackerStatus};
use futures::TryStreamExt as _;
use store::{Table, kv, meta};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::{Error, Shared};

/// Interval between two checks of all pins.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Shortest pause between two checks.
const MIN_PAUSE: Duration = Duration::from_millis(200);
/// The pauses while a Go cluster has not got the content of a pin.
const BACKOFF: Policy = Policy::new(MIN_PAUSE, CHECK_EVERY);
/// A check is followed by a pause of at least this multiple of the time that the listing took.
const IDLE_FACTOR: u32 = 10;
/// Maximum number of pins that one check reads through a Go cluster's proxy, or marks as lost.
const MAX_PER_CHECK: usize = 100_000;

/// Runs for as long as the peer does. It has no timer unless the daemon is a cluster. `had_pins`
/// says whether the database had pins at the start.
pub(super) async fn run(shared: Arc<Shared>, had_pins: bool) {
    let started_at = Time::now();
    shared.ipfs.kind_changed().await;
    if let Err(cause) = adopt_earlier_pins(&shared, had_pins.then_some(started_at)).await {
        warn!(
            target: "pintracker",
            "recording this peer's pins in the lower cluster: {cause}"
        );
    }

    // The pauses grow from the last pin that this peer has added to a Go cluster. Once nothing is
    // awaited, they stay at their maximum until the next one.
    let mut n_pauses: u32 = 0;
    let mut roots_due_at = Instant::now();
    loop {
        while !shared.ipfs.is_cluster() {
            shared.ipfs.kind_changed().await;
        }

        let began = Instant::now();
        let checks_roots = roots_due_at <= Instant::now();
        let unconfirmed = list_unconfirmed(&shared, checks_roots).await;
        let idle_for = MIN_PAUSE.max(began.elapsed() * IDLE_FACTOR);
        if checks_roots {
            roots_due_at = Instant::now() + idle_for.max(CHECK_EVERY);
        }

        let awaits_content = match unconfirmed {
            Ok(pins) if shared.ipfs.is_go_cluster() => {
                read_through_proxy(&shared, &pins).await;
                !pins.is_empty()
            }
            Ok(pins) => {
                let lost = pins.iter().map(|pin| pin.cid).collect();
                shared.set_damaged(lost).await;
                false
            }
            Err(cause) => {
                debug!(target: "pintracker", "listing the pins of the lower cluster: {cause}");
                false
            }
        };
        n_pauses = if awaits_content {
            n_pauses.saturating_add(1)
        } else {
            u32::MAX
        };

        sleep(idle_for).await;
        let rest = BACKOFF.delay(n_pauses).saturating_sub(idle_for);
        let new_pin = shared.pinned_in_go_cluster.notified();
        if timeout(rest, new_pin).await.is_ok() {
            n_pauses = 0;
        }
    }
}

/// Reads pins through the proxy of a Go cluster. The client remembers those that are complete.
async fn read_through_proxy(shared: &Shared, pins: &[Pin]) {
    for pin in pins {
        let verified = shared.ipfs.verify(pin).await;
        debug!(target: "pintracker", cid = %pin.cid, ?verified, "read through the lower cluster");
    }
}

/// Returns the allocated pins that a Rust cluster has lost, or that have not been read through a Go
/// cluster.
async fn list_unconfirmed(shared: &Shared, checks_roots: bool) -> Result<Vec<Pin>, Error> {
    let mut listed = shared.ipfs.pin_ls(&["recursive"]);
    let mut pins = Vec::new();

    while let Some((cid, status)) = listed.try_next().await? {
        if pins.len() >= MAX_PER_CHECK {
            break;
        }

        let status = status.to_tracker_status();
        if !shared.ipfs.is_go_cluster() && status != TrackerStatus::UNEXPECTEDLY_UNPINNED {
            continue;
        }
        let pin = shared.pinset.get(&cid)?;
        let Some(pin) = pin.filter(|pin| shared.status_by_pin(pin).is_none()) else {
            continue;
        };

        let is_confirmed = status == TrackerStatus::PINNED
            && (!checks_roots || shared.ipfs.recheck_root(&cid).await?);
        if !is_confirmed {
            pins.push(pin);
        }
    }

    Ok(pins)
}

/// Once for each database, records the pins that were allocated to this peer before `started_at` as
/// its own in a lower Go cluster. A Go peer or an older release has made them, and kept no record.
async fn adopt_earlier_pins(shared: &Arc<Shared>, started_at: Option<Time>) -> Result<(), Error> {
    let is_done = kv::read(&*shared.kv, |view| {
        Ok::<_, store::Error>(view.get(Table::Meta, meta::LOWER_PINS_ADOPTED)?.is_some())
    });
    if is_done.map_err(state::Error::from)? {
        return Ok(());
    }

    if let Some(started_at) = started_at
        && shared.ipfs.is_go_cluster()
    {
        let mut pages = shared.pinset.pages();
        while let Some(page) = pages.try_next().await? {
            let own = page
                .iter()
                .filter(|pin| pin.timestamp < started_at && shared.status_by_pin(pin).is_none());
            shared
                .ipfs
                .adopt_pins(own.map(|pin| pin.cid).collect::<Vec<Cid>>())
                .await?;
        }
    }

    Ok(shared
        .write(|t| t.put(Table::Meta, meta::LOWER_PINS_ADOPTED, b""))
        .await?)
}

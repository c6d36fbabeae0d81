//! Finds out whether the holders of a removed pin have carried out the removal.
//!
//! As in Go, the status of a CID that is not in the pinset is `unpinned` on every member, and none
//! of them is asked. So `pin rm --wait` asks them afterwards.

use std::time::Duration;

use cluster_client::{RestClient, Result};
use cluster_types::text::{enumerate_first, one_line};
use cluster_types::{Pin, PinType, TrackerStatus, WhyPeer};
use tokio::time::{Instant, sleep};

use crate::lookup::peer_names::label;
use crate::output::Output;

/// How long a peer that responds may take to unpin, and the pause between two questions.
const UNPIN_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of peers that the warning names.
const MAX_NAMED: usize = 3;

/// Waits briefly for the holders of a removed pin, and names those that have not unpinned it.
pub(super) async fn confirm(client: &RestClient, removed: &Pin, output: &mut Output<'_>) {
    let pending = match wait_for_holders(client, removed).await {
        Ok(pending) => pending,
        // A Go peer cannot ask the holders, and some tokens may not.
        Err(error) if matches!(error.code, 403..=405) => return,
        Err(error) => {
            let cause = one_line(&error.message);
            return output.note(&format!(
                "Warning: the removal could not be confirmed: {cause}"
            ));
        }
    };
    if pending.is_empty() {
        return;
    }

    let named: Vec<String> = pending
        .iter()
        .take(MAX_NAMED)
        .map(|row| label(&row.peername, row.peer))
        .collect();
    output.note(&format!(
        "Warning: {} may still have the content pinned. The unpin continues in the background, \
         and \"why {}\" shows its state.",
        one_line(&enumerate_first(&named, pending.len())),
        removed.cid
    ));
}

/// Returns the holders that have not unpinned the content in time, or do not respond.
async fn wait_for_holders(client: &RestClient, removed: &Pin) -> Result<Vec<WhyPeer>> {
    let deadline = Instant::now() + UNPIN_TIMEOUT;
    // The shards of a sharded pin can be on any peer.
    let is_holder =
        |row: &WhyPeer| removed.pin_type == PinType::Meta || !removed.is_remote(&row.peer);
    let is_done =
        |row: &WhyPeer| matches!(row.status, TrackerStatus::UNPINNED | TrackerStatus::REMOTE);

    loop {
        let mut pending = client.why(removed.cid).await?.peers;
        pending.retain(|row| is_holder(row) && !is_done(row));

        let is_any_working = pending
            .iter()
            .any(|row| row.status != TrackerStatus::CLUSTER_ERROR);
        if !is_any_working || Instant::now() >= deadline {
            return Ok(pending);
        }
        sleep(POLL_INTERVAL).await;
    }
}

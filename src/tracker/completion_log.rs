//! The latest attempts to pin that have ended, which other peers follow instead of polling.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_types::Cid;
use tokio::sync::watch;
use tokio::time::timeout;
use wire::custody::Finished;
use wire::statements::fingerprint;

use super::Tracker;

/// Number of attempts that are remembered. A peer that misses some asks about its pins later.
const MAX_REMEMBERED: usize = 2048;

/// How long a question waits for an attempt to end.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// A ring buffer of the fingerprints of the CIDs.
#[derive(Default)]
pub(super) struct FinishedPins(watch::Sender<Ring>);

#[derive(Default)]
struct Ring {
    pins: VecDeque<u64>,
    n_recorded: u64,
}

impl FinishedPins {
    pub(super) fn record(&self, cid: &Cid) {
        self.0.send_modify(|ring| {
            if ring.pins.len() == MAX_REMEMBERED {
                ring.pins.pop_front();
            }
            ring.pins.push_back(fingerprint(cid));
            ring.n_recorded += 1;
        });
    }
}

impl Tracker {
    /// Returns the attempts to pin that have ended after the first `n_known`. If there is none,
    /// waits ten seconds for one.
    pub async fn finished_after(&self, n_known: u64) -> Finished {
        let mut ring = self.shared.finished.0.subscribe();
        let _ = timeout(MAX_WAIT, ring.wait_for(|ring| ring.n_recorded != n_known)).await;

        // A higher number than this peer's own is from before its restart.
        let ring = ring.borrow();
        let n_new = ring.n_recorded.checked_sub(n_known).unwrap_or(u64::MAX);
        let n_new = usize::try_from(n_new).unwrap_or(usize::MAX);
        Finished {
            pins: ring.pins.iter().rev().take(n_new).copied().collect(),
            last: ring.n_recorded,
        }
    }
}

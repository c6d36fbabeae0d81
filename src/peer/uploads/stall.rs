//! Decides how long an upload waits for a destination that takes no blocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_types::PeerId;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::acknowledgement::Acknowledger;
use crate::ipfs::daemons::Daemons;

/// How long a peer that receives an upload may take to accept the next batch of blocks. It is also
/// how long that peer may take to finish once another receiving peer has finished.
pub(super) const DESTINATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Interval at which a stalled destination is asked whether it collects garbage.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Why an upload continues without a destination.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stall {
    #[error("takes no more blocks")]
    TooSlow,
    #[error("is collecting garbage, and fetches the content later")]
    Collecting,
}

pub(super) struct StallWatch {
    daemons: Arc<Daemons>,
    acknowledger: Arc<Acknowledger>,
}

impl StallWatch {
    pub(super) fn new(daemons: &Arc<Daemons>, acknowledger: &Arc<Acknowledger>) -> Self {
        Self {
            daemons: Arc::clone(daemons),
            acknowledger: Arc::clone(acknowledger),
        }
    }

    /// Resolves when a stalled destination is to be given up. `n_taken` is the number of other
    /// destinations that have taken the blocks. The upload waits for a garbage collection without a
    /// limit if none has, and not at all if enough have.
    pub(super) async fn give_up(&self, peer: PeerId, n_taken: &AtomicUsize) -> Stall {
        let n_needed = if self.acknowledger.requires_second_machine() {
            2
        } else {
            1
        };

        let mut deadline = Instant::now() + DESTINATION_TIMEOUT;
        while Instant::now() < deadline {
            sleep(ASK_EVERY).await;

            match timeout_at(deadline, Box::pin(self.daemons.is_collecting(peer))).await {
                Ok(Ok(true)) => match n_taken.load(Ordering::Relaxed) {
                    0 => deadline = Instant::now() + DESTINATION_TIMEOUT,
                    n_taken if n_taken >= n_needed => return Stall::Collecting,
                    _ => {}
                },
                Ok(Ok(false)) => {}
                // A Go peer cannot be asked, and would log each question.
                Ok(Err(_)) | Err(_) => sleep_until(deadline).await,
            }
        }
        Stall::TooSlow
    }
}

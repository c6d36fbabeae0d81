//! Decides how long an upload waits for a destination that takes no blocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_types::PeerId;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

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
}

impl StallWatch {
    pub(super) fn new(daemons: &Arc<Daemons>) -> Self {
        Self {
            daemons: Arc::clone(daemons),
        }
    }

    /// Resolves when a stalled destination is to be given up. The upload waits for its garbage
    /// collection, unless `is_covered` says that another destination has taken the blocks.
    pub(super) async fn give_up(&self, peer: PeerId, is_covered: &AtomicBool) -> Stall {
        let mut deadline = Instant::now() + DESTINATION_TIMEOUT;
        while Instant::now() < deadline {
            sleep(ASK_EVERY).await;

            match timeout_at(deadline, Box::pin(self.daemons.is_collecting(peer))).await {
                Ok(Ok(true)) if is_covered.load(Ordering::Relaxed) => return Stall::Collecting,
                Ok(Ok(true)) => deadline = Instant::now() + DESTINATION_TIMEOUT,
                Ok(Ok(false)) => {}
                // A Go peer cannot be asked, and would log each question.
                Ok(Err(_)) | Err(_) => sleep_until(deadline).await,
            }
        }
        Stall::TooSlow
    }
}

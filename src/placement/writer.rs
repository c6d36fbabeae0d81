//! Group commit for changes of allocations: many pins become one CRDT node or one Raft entry.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use state::consensus::{Consensus, Replacement};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tracing::warn;

/// Maximum number of pins in one write.
const MAX_BATCH: usize = 64;

/// How long a batch that is not full waits for more pins. With CRDT, every trusted member writes
/// its own batches, so the wait grows with their number.
const MIN_LINGER: Duration = Duration::from_millis(100);
const LINGER_PER_WRITER: Duration = Duration::from_millis(30);
const MAX_LINGER: Duration = Duration::from_secs(2);

/// Pause after a write that failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);

type Request = (Replacement, oneshot::Sender<bool>);

/// The only place where the controller writes to the pinset.
pub(super) struct Writer(mpsc::Sender<Request>);

impl Writer {
    pub(super) fn start(consensus: Arc<dyn Consensus>, tasks: &Tasks) -> Self {
        let (tx, rx) = mpsc::channel(MAX_BATCH);
        tasks.spawn_until_stopped("placement writer", run(consensus, rx));
        Self(tx)
    }

    /// Returns whether the pin was replaced. False if the pin has changed since it was read, or if
    /// the write failed.
    pub(super) async fn replace(&self, replacement: Replacement) -> bool {
        let (respond_to, response) = oneshot::channel();
        self.0.send((replacement, respond_to)).await.is_ok() && response.await.unwrap_or(false)
    }
}

async fn run(consensus: Arc<dyn Consensus>, mut requests: mpsc::Receiver<Request>) {
    while let Some(first) = requests.recv().await {
        let mut batch = vec![first];
        let deadline = Instant::now() + linger(&*consensus).await;
        while batch.len() < MAX_BATCH
            && let Ok(Some(request)) = timeout_at(deadline, requests.recv()).await
        {
            batch.push(request);
        }

        let mut cids = HashSet::new();
        let (replacements, responders): (Vec<_>, Vec<_>) = batch
            .into_iter()
            .filter(|(replacement, respond_to)| {
                !respond_to.is_closed() && cids.insert(replacement.pin.cid)
            })
            .unzip();
        if replacements.is_empty() {
            continue;
        }

        match consensus.replace(replacements).await {
            Ok(written) => {
                for (respond_to, is_written) in responders.into_iter().zip(written) {
                    let _ = respond_to.send(is_written);
                }
            }
            Err(cause) => {
                warn!(
                    target: "cluster",
                    "changing the allocations of {} pins: {cause}",
                    responders.len()
                );
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
        }
    }
}

async fn linger(consensus: &dyn Consensus) -> Duration {
    if consensus.kind() != "crdt" {
        return MIN_LINGER;
    }

    let mut writers = consensus.peers().await.unwrap_or_default();
    writers.retain(|peer| consensus.is_trusted(peer));
    let n_writers = u32::try_from(writers.len()).unwrap_or(u32::MAX);
    (LINGER_PER_WRITER * n_writers).clamp(MIN_LINGER, MAX_LINGER)
}

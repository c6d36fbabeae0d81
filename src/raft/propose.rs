//! Batching of writes: concurrent writes are proposed to the leader as one log entry.
//!
//! ```text
//!   log_pin ─┐
//!   log_pin ─┼─▶ one batch ─▶ local or remote leader ─▶ committed and applied ─▶ all callers return
//!   log_pin ─┘
//! ```
//!
//! If the leader fails during a proposal, the outcome is unknown. The batch is then proposed again
//! with the same id, and the [state machine](super::state_machine) applies it only once.
//!
//! Each write has its own deadline. Writes stay in the queue while there is no leader, so a write
//! that times out there is withdrawn and certainly never takes effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use base::task::Tasks;
use state::consensus::{Error, operation};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::error::LeaderError;
use super::leader_client::{DeliveryError, LeaderClient};
use super::rng;
use crate::protocol::{BatchWriter, EncodedChange, Reply, Request};

/// Maximum number of writes queued for a batch. A full queue applies backpressure to callers.
const MAX_QUEUED_WRITES: usize = 1024;

/// Maximum size of a batch. A single larger write forms a batch of its own.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Maximum number of batches that this node has in flight.
const MAX_BATCHES: u32 = 3;

/// How long a batch waits for the previous batch to commit. Writes that arrive meanwhile join the
/// batch, which saves fsyncs on all members. The limit bounds the delay that a slow link or a
/// failed leader adds.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(50);

/// Limits how long a batch waits for more writes: at most the previous batch's latency divided by
/// this number. Waiting helps because the callers of one batch tend to send their next writes at
/// about the same time.
const LINGER_DIVISOR: u32 = 8;

/// Maximum size of one encoded write, which equals the size limit of RPC calls between peers.
pub(super) const MAX_WRITE_BYTES: usize = 4 << 20;

/// A queued write and the channel for its result.
struct QueuedWrite {
    change: EncodedChange,
    deadline: Instant,
    /// Set by whichever comes first: the batch that takes this write from the queue, or the caller
    /// that withdraws it after a timeout.
    is_claimed: Arc<AtomicBool>,
    /// Receives the index of the log entry that contains the write, or `None` if its condition does
    /// not hold.
    respond_to: oneshot::Sender<Result<Option<u64>, DeliveryError>>,
}

/// The queue through which this node's writes are batched and sent to the leader.
pub(super) struct Proposals {
    queue: mpsc::Sender<QueuedWrite>,
    pub(super) client: Arc<LeaderClient>,
    batches: Arc<Batches>,
}

/// Tracks the batches that this node has proposed and their outcomes.
struct Batches {
    /// Limits the number of batches of pin changes that are being proposed concurrently.
    permits: Arc<Semaphore>,
    /// The highest log index at which a batch from this node was committed.
    last_index: AtomicU64,
    /// The number of batches that failed after being sent, and so may still be committed.
    /// `n_decided` counts how many of those batches now have a final outcome.
    n_in_doubt: AtomicU64,
    n_decided: AtomicU64,
    /// Allows one caller at a time to resolve the batches whose outcome is unknown.
    deciding: Semaphore,
}

impl Proposals {
    pub(super) fn start(client: LeaderClient, tasks: &Tasks) -> Self {
        let (queue, writes) = mpsc::channel(MAX_QUEUED_WRITES);
        let client = Arc::new(client);
        let batches = Arc::new(Batches {
            permits: Arc::new(Semaphore::new(MAX_BATCHES as usize)),
            last_index: AtomicU64::new(0),
            n_in_doubt: AtomicU64::new(0),
            n_decided: AtomicU64::new(0),
            deciding: Semaphore::new(1),
        });

        let collecting = collect(
            writes,
            Arc::clone(&client),
            Arc::clone(&batches),
            tasks.clone(),
        );
        tasks.spawn_until_stopped("raft proposals", collecting);

        Self {
            queue,
            client,
            batches,
        }
    }

    /// Proposes a write, and returns once it is committed and visible in the local pinset.
    pub(super) async fn write(&self, change: EncodedChange) -> Result<(), Error> {
        self.try_write(change).await.map(drop)
    }

    /// Like [`Self::write`], but returns false if the change has a condition that does not hold.
    /// The local pinset then shows the write that came first.
    pub(super) async fn try_write(&self, change: EncodedChange) -> Result<bool, Error> {
        if change.len() > MAX_WRITE_BYTES {
            let text = format!(
                "a pin of {} bytes; {MAX_WRITE_BYTES} is the most",
                change.len()
            );
            return Err(Error::Message(text));
        }

        let deadline = self.client.deadline();
        let is_claimed = Arc::new(AtomicBool::new(false));
        let (respond_to, response) = oneshot::channel();
        let write = QueuedWrite {
            change,
            deadline,
            is_claimed: Arc::clone(&is_claimed),
            respond_to,
        };

        let response = async {
            self.queue.send(write).await.ok()?;
            response.await.ok()
        };
        let response = match timeout_at(deadline, response).await {
            Ok(Some(response)) => response,
            Ok(None) | Err(_) => Err(self.withdraw(&is_claimed, deadline)),
        };

        let Some(index) = response.map_err(DeliveryError::into_error)? else {
            // The caller will read the pin again, and must then find the write that came first.
            // Nothing of its own was committed, so a failure here leaves no doubt.
            self.client.catch_up().await.map_err(Error::not_applied)?;
            return Ok(false);
        };

        self.client
            .wait_applied(index)
            .await
            .map_err(|cause| Error::NotVisible(cause.to_string()))?;
        operation::note_quorum(true);
        Ok(true)
    }

    /// Gives up on a write that got no response, and returns the error for it. A write that no
    /// batch has claimed yet will never be sent.
    fn withdraw(&self, is_claimed: &AtomicBool, deadline: Instant) -> DeliveryError {
        let cause = if Instant::now() >= deadline {
            self.client.no_leader_error()
        } else {
            LeaderError::Shutdown
        };

        // `fill_batch` swaps the same flag, so exactly one of the two gets the write.
        let was_sent = is_claimed.swap(true, Ordering::SeqCst);
        DeliveryError::without_reply(cause, was_sent)
    }

    /// Waits until each batch that has been sent so far is applied here, or can no longer be
    /// committed.
    pub(super) async fn wait_for_pending(&self) {
        let client = &self.client;
        let batches = &self.batches;
        let _permit = batches.deciding.acquire().await;
        // Each batch in flight holds a permit until it has recorded its outcome, so the counters
        // below cover all earlier batches.
        drop(batches.permits.acquire_many(MAX_BATCHES).await);

        let n_in_doubt = batches.n_in_doubt.load(Ordering::Relaxed);
        while batches.n_decided.load(Ordering::SeqCst) < n_in_doubt {
            // Commit an empty batch as a barrier: an earlier batch that is not committed before it
            // never will be.
            let leader = client
                .local
                .wait_for_leader(None, client.wait_for_leader)
                .await;
            if leader.is_some()
                && let Ok(Some(index)) = propose(client, &mut Vec::new(), client.deadline()).await
            {
                batches.last_index.fetch_max(index, Ordering::SeqCst);
                batches.n_decided.store(n_in_doubt, Ordering::SeqCst);
            } else {
                tokio::time::sleep(client.retry_delay).await;
            }
        }

        let last_index = batches.last_index.load(Ordering::SeqCst);
        while client.wait_applied(last_index).await.is_err() {
            tokio::time::sleep(client.retry_delay).await;
        }
    }
}

/// The size and latency of the most recently completed batch.
#[derive(Default)]
struct LastBatch {
    n_writes: AtomicUsize,
    micros: AtomicU64,
}

impl LastBatch {
    fn record(&self, n_writes: usize, took: Duration) {
        self.n_writes.store(n_writes, Ordering::Relaxed);
        self.micros.store(
            u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            Ordering::Relaxed,
        );
    }

    /// Returns how long the next batch waits for more writes.
    fn linger(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed)).min(MAX_BATCH_DELAY)
            / LINGER_DIVISOR
    }
}

/// Groups queued writes into batches and proposes them, with at most [`MAX_BATCHES`] in flight.
async fn collect(
    mut writes: mpsc::Receiver<QueuedWrite>,
    client: Arc<LeaderClient>,
    batches: Arc<Batches>,
    tasks: Tasks,
) {
    let exclusive = Arc::new(Semaphore::new(1));
    let last = Arc::new(LastBatch::default());
    let mut next = None;

    loop {
        if next.is_none() {
            next = writes.recv().await;
        }
        let Some(first) = next.take() else { return };

        let Ok(permit) = Arc::clone(&batches.permits).acquire_owned().await else {
            return;
        };
        // No write is claimed before a leader is known. One that times out until then is therefore
        // reported as not applied, instead of as in doubt.
        if first.respond_to.is_closed() || client.leader(first.deadline).await.is_none() {
            continue;
        }

        // This permit is free once the previous batch has been committed and applied.
        let previous_done = Arc::clone(&exclusive).acquire_owned();
        let exclusive = tokio::time::timeout(MAX_BATCH_DELAY, previous_done)
            .await
            .ok();

        let batch;
        (batch, next) = fill_batch(first, &mut writes, &last).await;
        if batch.writes.is_empty() {
            continue;
        }

        let client = Arc::clone(&client);
        let batches = Arc::clone(&batches);
        let last = Arc::clone(&last);
        tasks.spawn_until_stopped("raft batch", async move {
            commit_batch(batch, &client, &batches, &last).await;
            drop((permit, exclusive));
        });
    }
}

/// The writes that are proposed together.
struct ClaimedBatch {
    writes: Vec<QueuedWrite>,
    /// The latest deadline of the writes.
    deadline: Instant,
}

/// Claims `first` and the writes queued behind it for a batch. Waits briefly for more writes while
/// the batch has fewer than the last one. Also returns the write that did not fit, if any.
async fn fill_batch(
    first: QueuedWrite,
    queue: &mut mpsc::Receiver<QueuedWrite>,
    last: &LastBatch,
) -> (ClaimedBatch, Option<QueuedWrite>) {
    let mut batch = ClaimedBatch {
        writes: Vec::new(),
        deadline: first.deadline,
    };
    let mut n_bytes = 0;
    let until = Instant::now() + last.linger();

    // The first write is taken whatever its size, or a large one would never be sent.
    let mut candidate = Some(first);
    while let Some(write) =
        candidate.take_if(|write| n_bytes == 0 || n_bytes + write.change.len() <= MAX_BATCH_BYTES)
    {
        if !write.respond_to.is_closed() && !write.is_claimed.swap(true, Ordering::SeqCst) {
            n_bytes += write.change.len();
            batch.deadline = batch.deadline.max(write.deadline);
            batch.writes.push(write);
        }

        candidate = match queue.try_recv() {
            Ok(write) => Some(write),
            Err(_) if batch.writes.len() >= last.n_writes.load(Ordering::Relaxed) => None,
            Err(_) => timeout_at(until, queue.recv()).await.ok().flatten(),
        };
    }

    debug_assert!(
        batch.writes.len() == 1 || n_bytes <= MAX_BATCH_BYTES,
        "only a single write may exceed the batch size"
    );
    (batch, candidate)
}

/// Proposes a batch, records the outcome, and responds to the callers of its writes.
async fn commit_batch(
    batch: ClaimedBatch,
    client: &LeaderClient,
    batches: &Batches,
    last: &LastBatch,
) {
    let ClaimedBatch {
        mut writes,
        deadline,
    } = batch;
    let started_at = Instant::now();
    let n_writes = writes.len();

    let response = propose(client, &mut writes, deadline).await;
    match &response {
        Ok(Some(index)) => _ = batches.last_index.fetch_max(*index, Ordering::SeqCst),
        Ok(None) | Err(DeliveryError::NotSent(_)) => {}
        Err(_) => _ = batches.n_in_doubt.fetch_add(1, Ordering::Relaxed),
    }

    for write in writes {
        let _ = write.respond_to.send(response.clone());
    }

    if let Ok(Some(index)) = response {
        // Callers send their next writes once this batch is applied locally, so hold the next batch
        // until then.
        let local = &client.local;
        local.is_applied(index, local.heartbeat_timeout).await;
    }
    last.record(n_writes, started_at.elapsed());
}

/// Proposes writes to the leader as one batch, and returns the index of its log entry once it is
/// committed. A write whose condition does not hold gets its response here and leaves `writes`.
/// Returns `None` if that leaves none.
async fn propose(
    client: &LeaderClient,
    writes: &mut Vec<QueuedWrite>,
    deadline: Instant,
) -> Result<Option<u64>, DeliveryError> {
    loop {
        let mut batch = BatchWriter::default();
        for write in writes.iter() {
            batch.push(&write.change);
        }
        let local = &client.local;
        // Members skip a batch whose base is far behind its entry, as a duplicate that they may
        // have forgotten. So the base is the latest commit that this node has heard of.
        let base = local.contact.committed().max(*local.applied.borrow());
        let request = Request::Propose(batch.finish(&rng::bytes(), base));

        let (_, reply) = client.deliver_by(request, deadline).await?;
        let holds = match reply {
            Reply::Index(index) => return Ok(Some(index)),
            // At least one write must leave, so that the loop ends.
            Reply::Replaced(holds) if holds.len() == writes.len() && holds.contains(&false) => {
                holds
            }
            other => {
                let cause = LeaderError::UnexpectedReply(Box::new(other));
                return Err(DeliveryError::Refused(cause));
            }
        };

        // The leader has committed nothing. Propose the writes whose conditions hold again.
        for (write, holds) in std::mem::take(writes).into_iter().zip(holds) {
            if holds {
                writes.push(write);
            } else {
                let _ = write.respond_to.send(Ok(None));
            }
        }
        if writes.is_empty() {
            return Ok(None);
        }
    }
}

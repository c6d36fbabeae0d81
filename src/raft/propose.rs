//! Batching of writes: concurrent writes are proposed to the leader as one log entry.
//!
//! ```text
//!   log_pin ─┐
//!   log_pin ─┼─▶ one batch ─▶ local or remote leader ─▶ committed and applied ─▶ all callers return
//!   log_pin ─┘
//! ```
//!
//! If the leader fails during a proposal, the outcome is unknown. The batch is then proposed again with the same id,
//! and the [state machine](super::state_machine) applies it only once.
//!
//! Each write has its own deadline. Writes stay in the queue while there is no leader, so a write that times out there is
//! withdrawn and certainly never takes effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use base::task::Tasks;
use state::consensus::{Error, operation};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::leader_client::{Courier, Failure};
use super::rng;
use crate::protocol::{BatchWriter, EncodedChange, Reply, Request};

/// Maximum number of writes queued for a batch. A full queue applies backpressure to callers.
const WAITING_WRITES: usize = 1024;

/// Maximum size of a batch. A single larger write forms a batch of its own.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Maximum number of batches that this node has in flight.
const MAX_BATCHES: u32 = 3;

/// How long a batch waits for the previous batch to commit. Writes that arrive meanwhile join the batch, which saves
/// fsyncs on all members. The limit bounds the delay that a slow link or a failed leader adds.
const MAX_GATHERING: Duration = Duration::from_millis(50);

/// A batch lingers for up to the previous batch's latency divided by this number, until it has as many writes as that
/// batch. The callers of a batch tend to return together, and otherwise the first of them would be sent alone.
const COMPANY_PART: u32 = 8;

/// Maximum size of one encoded write, which equals the size limit of RPC calls between peers.
pub(super) const MAX_WRITE_BYTES: usize = 4 << 20;

/// A queued write and the channel for its result.
struct Write {
    change: EncodedChange,
    deadline: Instant,
    /// Set by whichever comes first: the batch that takes the write, or the caller that withdraws it.
    is_claimed: Arc<AtomicBool>,
    /// Receives the index of the log entry that contains the write.
    respond_to: oneshot::Sender<Result<u64, Failure>>,
}

/// The queue through which this node's writes are batched and sent to the leader.
pub(super) struct Proposals {
    queue: mpsc::Sender<Write>,
    pub(super) courier: Arc<Courier>,
    batches: Arc<Batches>,
}

/// Tracks the batches that this node has proposed and their outcomes.
struct Batches {
    /// One permit for each batch in flight.
    places: Arc<Semaphore>,
    /// The highest log index at which a batch from this node was committed.
    last_index: AtomicU64,
    /// The number of batches that failed after being sent. `n_decided` counts those whose outcome has since become
    /// final.
    n_in_doubt: AtomicU64,
    n_decided: AtomicU64,
    /// Allows one caller at a time to resolve the batches whose outcome is unknown.
    deciding: Semaphore,
}

impl Proposals {
    pub(super) fn start(courier: Courier, tasks: &Tasks) -> Self {
        let (queue, writes) = mpsc::channel(WAITING_WRITES);
        let courier = Arc::new(courier);
        let batches = Arc::new(Batches {
            places: Arc::new(Semaphore::new(MAX_BATCHES as usize)),
            last_index: AtomicU64::new(0),
            n_in_doubt: AtomicU64::new(0),
            n_decided: AtomicU64::new(0),
            deciding: Semaphore::new(1),
        });
        let collecting = collect(writes, Arc::clone(&courier), Arc::clone(&batches), tasks.clone());
        tasks.spawn_until_stopped("raft proposals", collecting);
        Self { queue, courier, batches }
    }

    /// Proposes a write, and returns once it is committed and visible in the local pinset.
    pub(super) async fn write(&self, change: EncodedChange) -> Result<(), Error> {
        if change.len() > MAX_WRITE_BYTES {
            let text = format!("a pin of {} bytes; {MAX_WRITE_BYTES} is the most", change.len());
            return Err(Error::Message(text));
        }
        let (deadline, is_claimed) = (self.courier.deadline(), Arc::new(AtomicBool::new(false)));
        let (respond_to, answer) = oneshot::channel();
        let write = Write { change, deadline, is_claimed: Arc::clone(&is_claimed), respond_to };
        let answer = async {
            self.queue.send(write).await.ok()?;
            answer.await.ok()
        };
        let answer = timeout_at(deadline, answer).await.ok().flatten().unwrap_or_else(|| {
            let is_late = Instant::now() >= deadline;
            let cause = if is_late { self.courier.no_leader() } else { "consensus is shutdown".into() };
            Err(Failure::unanswered(cause, is_claimed.swap(true, Ordering::Relaxed)))
        });
        let index = answer.map_err(Failure::into_error)?;
        self.courier.wait_applied(index).await.map_err(|cause| Error::not_visible(&cause))?;
        operation::note_quorum(true);
        Ok(())
    }

    /// Waits until each batch that has been sent so far is applied here, or can no longer be committed.
    pub(super) async fn wait_for_pending(&self) {
        let (courier, batches) = (&self.courier, &self.batches);
        let _turn = batches.deciding.acquire().await;
        drop(batches.places.acquire_many(MAX_BATCHES).await);
        let n_in_doubt = batches.n_in_doubt.load(Ordering::Relaxed);
        while batches.n_decided.load(Ordering::Relaxed) < n_in_doubt {
            // Commit an empty batch as a barrier: an earlier batch that is not committed before it never will be.
            if courier.local.wait_for_leader(None, courier.wait_for_leader).await.is_some()
                && let Ok(index) = propose(courier, BatchWriter::default(), courier.deadline()).await
            {
                batches.last_index.fetch_max(index, Ordering::Relaxed);
                batches.n_decided.store(n_in_doubt, Ordering::Relaxed);
            } else {
                tokio::time::sleep(courier.retry_delay).await;
            }
        }
        let last_index = batches.last_index.load(Ordering::Relaxed);
        while courier.wait_applied(last_index).await.is_err() {
            tokio::time::sleep(courier.retry_delay).await;
        }
    }
}

/// The size and latency of the most recently completed batch.
#[derive(Default)]
struct Last {
    n_writes: AtomicUsize,
    micros: AtomicU64,
}

impl Last {
    fn note(&self, n_writes: usize, took: Duration) {
        self.n_writes.store(n_writes, Ordering::Relaxed);
        self.micros.store(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns how long the next batch waits for more writes.
    fn pause(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed)).min(MAX_GATHERING) / COMPANY_PART
    }
}

/// Groups queued writes into batches and proposes them, with at most [`MAX_BATCHES`] in flight.
async fn collect(
    mut writes: mpsc::Receiver<Write>,
    courier: Arc<Courier>,
    batches: Arc<Batches>,
    tasks: Tasks,
) {
    let (alone, last) = (Arc::new(Semaphore::new(1)), Arc::new(Last::default()));
    let mut next = None;
    loop {
        if next.is_none() {
            next = writes.recv().await;
        }
        let Some(first) = next.take() else { return };
        let Ok(place) = Arc::clone(&batches.places).acquire_owned().await else { return };
        if first.respond_to.is_closed() || courier.leader(first.deadline).await.is_none() {
            continue;
        }
        let alone = tokio::time::timeout(MAX_GATHERING, Arc::clone(&alone).acquire_owned()).await.ok();
        let (mut batch, mut waiting, mut deadline) = (BatchWriter::default(), Vec::new(), first.deadline);
        let (mut candidate, until) = (Some(first), Instant::now() + last.pause());
        while let Some(write) = candidate {
            if !batch.is_empty() && batch.len() + write.change.len() > MAX_BATCH_BYTES {
                next = Some(write);
                break;
            }
            if !write.respond_to.is_closed() && !write.is_claimed.swap(true, Ordering::Relaxed) {
                batch.push(&write.change);
                waiting.push(write.respond_to);
                deadline = deadline.max(write.deadline);
            }
            candidate = match writes.try_recv() {
                Ok(write) => Some(write),
                Err(_) if waiting.len() >= last.n_writes.load(Ordering::Relaxed) => None,
                Err(_) => timeout_at(until, writes.recv()).await.ok().flatten(),
            };
        }
        if waiting.is_empty() {
            continue;
        }
        let (courier, batches, last) = (Arc::clone(&courier), Arc::clone(&batches), Arc::clone(&last));
        tasks.spawn_until_stopped("raft batch", async move {
            let (began, n_writes) = (Instant::now(), waiting.len());
            let answer = propose(&courier, batch, deadline).await;
            match &answer {
                Ok(index) => _ = batches.last_index.fetch_max(*index, Ordering::Relaxed),
                Err(Failure::NotSent(_)) => {}
                Err(_) => _ = batches.n_in_doubt.fetch_add(1, Ordering::Relaxed),
            }
            for respond_to in waiting {
                let _ = respond_to.send(answer.clone());
            }
            if let Ok(index) = answer {
                // Callers send their next writes once this batch is applied locally, so hold the next batch until then.
                courier.local.is_applied(index, courier.local.heartbeat_timeout).await;
            }
            last.note(n_writes, began.elapsed());
            drop((place, alone));
        });
    }
}

/// Proposes a batch to the leader, and returns the index of its log entry once it is committed.
async fn propose(courier: &Courier, batch: BatchWriter, deadline: Instant) -> Result<u64, Failure> {
    let base = courier.local.contact.committed().max(*courier.local.applied.borrow());
    match courier.deliver_by(Request::Propose(batch.finish(&rng::bytes(), base)), deadline).await? {
        (_, Reply::Index(index)) => Ok(index),
        (_, other) => Err(Failure::Refused(format!("unexpected reply {other:?}"))),
    }
}

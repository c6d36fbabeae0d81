//! Writes on their way to the leader: those that wait travel together.
//!
//! ```text
//!   log_pin ─┐
//!   log_pin ─┼─▶ one batch ─▶ leader, here or elsewhere ─▶ agreed on, applied ─▶ all are answered
//!   log_pin ─┘
//! ```
//!
//! Where a leader is lost in the middle, it is unknown what became of the batch. It is proposed again under the same id,
//! and takes effect once ([`super::machine`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use cluster_compat::types::PeerId;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::super::Error;
use super::chance;
use super::member::Local;
use super::network::Transport;
use crate::task::Tasks;
use crate::wire::raft::{Batch, BatchWriter, EncodedChange, Reply, Request};

/// Writes that wait for a batch; more make their callers wait.
const WAITING_WRITES: usize = 1024;

/// Bytes of a batch, but for one write that is larger.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Batches under way.
const MAX_BATCHES: usize = 3;

/// How long a batch waits for the one before it to be agreed on. What comes meanwhile joins it: a few large batches cost fewer
/// syncs of all disks than many small ones. A slow line or a lost leader holds up no write for longer.
const MAX_GATHERING: Duration = Duration::from_millis(50);

/// The longest part of the last batch's time that the next one waits for as many writes as that had: its authors come again all
/// at once, and the first of them would travel alone.
const COMPANY_PART: u32 = 8;

/// The largest write: what calls between peers may carry.
pub(super) const MAX_WRITE_BYTES: usize = 4 << 20;

/// consensus/raft/consensus.go
const NO_LEADER: &str = "timed out waiting for leader: context deadline exceeded";

/// A write, and who waits for it.
struct Write {
    change: EncodedChange,
    respond_to: oneshot::Sender<Result<(), String>>,
}

/// The way to the leader.
pub(super) struct Proposals {
    queue: mpsc::Sender<Write>,
    pub(super) courier: Arc<Courier>,
}

/// Brings requests to the leader, wherever it is.
pub(super) struct Courier {
    pub(super) local: Arc<Local>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) wait_for_leader: Duration,
    pub(super) n_retries: u32,
    pub(super) retry_delay: Duration,
}

impl Proposals {
    pub(super) fn start(courier: Courier, tasks: &Tasks) -> Self {
        let (queue, writes) = mpsc::channel(WAITING_WRITES);
        let courier = Arc::new(courier);
        tasks.spawn("raft proposals", collect(writes, Arc::clone(&courier), tasks.clone()));
        Self { queue, courier }
    }

    /// Returns when the write is agreed on, and this member's readers see it.
    pub(super) async fn write(&self, change: EncodedChange) -> Result<(), Error> {
        if change.len() > MAX_WRITE_BYTES {
            let text = format!("a pin of {} bytes; {MAX_WRITE_BYTES} is the most", change.len());
            return Err(Error::Message(text));
        }
        let stopped = || Error::Message("consensus is shutdown".into());
        let (respond_to, answer) = oneshot::channel();
        self.queue.send(Write { change, respond_to }).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?.map_err(Error::Message)
    }
}

/// The last batch that was agreed on.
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

    /// How long the next batch waits for company.
    fn pause(&self) -> Duration {
        Duration::from_micros(self.micros.load(Ordering::Relaxed)).min(MAX_GATHERING) / COMPANY_PART
    }
}

/// Puts what waits into batches and sends them, a few at a time.
async fn collect(mut writes: mpsc::Receiver<Write>, courier: Arc<Courier>, tasks: Tasks) {
    let stop = tasks.token();
    let (places, alone) = (Arc::new(Semaphore::new(MAX_BATCHES)), Arc::new(Semaphore::new(1)));
    let last = Arc::new(Last::default());
    let mut next = None;
    loop {
        let first = async {
            let place = Arc::clone(&places).acquire_owned().await.ok()?;
            let write = match next.take() {
                Some(write) => write,
                None => writes.recv().await?,
            };
            let alone = tokio::time::timeout(MAX_GATHERING, Arc::clone(&alone).acquire_owned()).await.ok();
            Some((place, alone, write))
        };
        let (place, alone, first) = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            first = first => match first {
                Some(first) => first,
                None => return,
            },
        };
        let (mut batch, mut waiting) = (BatchWriter::default(), Vec::new());
        let (mut write, until) = (Some(first), Instant::now() + last.pause());
        while let Some(Write { change, respond_to }) = write {
            if !batch.is_empty() && batch.len() + change.len() > MAX_BATCH_BYTES {
                next = Some(Write { change, respond_to });
                break;
            }
            batch.push(&change);
            waiting.push(respond_to);
            write = match writes.try_recv() {
                Ok(write) => Some(write),
                Err(_) if waiting.len() >= last.n_writes.load(Ordering::Relaxed) => None,
                Err(_) => tokio::time::timeout_at(until, writes.recv()).await.ok().flatten(),
            };
        }
        let base = courier.local.contact.committed().max(*courier.local.applied.borrow());
        let batch = batch.finish(&chance::bytes(), base);
        let (courier, stop, last) = (Arc::clone(&courier), stop.clone(), Arc::clone(&last));
        tasks.spawn("raft batch", async move {
            let began = Instant::now();
            let answer = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                answer = courier.write(batch) => answer,
            };
            last.note(waiting.len(), began.elapsed());
            drop((place, alone));
            for respond_to in waiting {
                let _ = respond_to.send(answer.clone());
            }
        });
    }
}

impl Courier {
    /// Has a batch agreed on, and waits until this member's readers see it.
    async fn write(&self, batch: Batch) -> Result<(), String> {
        match self.deliver(Request::Propose(batch)).await? {
            Reply::Index(index) => {
                self.wait_applied(index).await;
                Ok(())
            }
            other => Err(format!("unexpected reply {other:?}")),
        }
    }

    /// Waits until readers see an entry that is agreed on. A member that is far behind does not hold up its callers for
    /// long; then this is false.
    pub(super) async fn wait_applied(&self, index: u64) -> bool {
        let mut applied = self.local.applied.clone();
        let seen = applied.wait_for(|applied| *applied >= index);
        // a member that stops sees nothing any more
        matches!(tokio::time::timeout(self.local.heartbeat_timeout, seen).await, Ok(Ok(_)))
    }

    /// Asks the leader; again where it was lost or refuses, as often as is configured. One that replies that it leads no more has
    /// tried nothing, and does not count.
    pub(super) async fn deliver(&self, request: Request) -> Result<Reply, String> {
        let began = Instant::now();
        let mut attempt = 0;
        loop {
            let Some(leader) = self.leader().await else {
                let failure = match self.local.metrics().running_state {
                    Err(cause) => format!("{NO_LEADER}: this peer takes no part: {cause}"),
                    Ok(()) => NO_LEADER.into(),
                };
                error!(target: "raft", "{failure}");
                return Err(failure);
            };
            let (failure, lost) = match self.ask(leader, request.clone()).await {
                Ok(Reply::NotLeader(_)) if began.elapsed() < self.wait_for_leader => {
                    self.local.wait_for_leader(Some(leader), self.retry_delay).await;
                    continue;
                }
                Ok(Reply::NotLeader(_)) => (format!("{leader} is not the leader any more"), Some(leader)),
                Ok(Reply::Failed(text)) => (text, None),
                Ok(reply) => return Ok(reply),
                Err(cause) => (cause, Some(leader)),
            };
            if attempt == self.n_retries {
                return Err(failure);
            }
            attempt += 1;
            error!(target: "raft", "retrying upon failed commit (retry {attempt}): {failure}");
            // a leader that is gone is replaced within this time, and sooner where it can be
            if lost.is_some() {
                self.local.wait_for_leader(lost, self.local.heartbeat_timeout * 2).await;
            } else {
                tokio::time::sleep(self.retry_delay).await;
            }
        }
    }

    async fn leader(&self) -> Option<PeerId> {
        if let Some(leader) = self.local.leader() {
            return Some(leader);
        }
        warn!(target: "raft", "there seems to be no leader. Waiting for one");
        self.local.wait_for_leader(None, self.wait_for_leader).await
    }

    /// One attempt. It ends early where another leader turns up: this one will not answer then.
    async fn ask(&self, leader: PeerId, request: Request) -> Result<Reply, String> {
        let local = &self.local;
        let answer = async {
            if leader == local.peer {
                return Ok(local.answer(leader, request).await);
            }
            debug!(target: "raft", "redirecting to leader: {leader}");
            self.transport.send(leader, request).await.unwrap_or_else(|_| Err("the leader was lost".into()))
        };
        tokio::select! {
            biased;
            answer = answer => answer,
            () = local.lost(leader) => Err(format!("{leader} is not the leader any more")),
        }
    }
}

//! Group commit for the Raft database: a single writer commits all queued writes in one transaction, while readers run
//! concurrently.
//!
//! ```text
//! log ───────────┐
//! state machine ─┼─▶ WriteQueue ─▶ one transaction, one fsync ─▶ all callers are notified
//! snapshot ──────┘
//! ```

use std::path::PathBuf;
use std::sync::Arc;

use base::task::Tasks;
use parking_lot::Mutex;
use state::consensus::Error;
use store::{Db, Kv, KvWrite, kv};
use tokio::sync::{mpsc, oneshot};

/// Capacity of the write queue, and the most writes in one group commit. The log, the state machine and snapshot
/// installation are the main producers.
const WAITING_WRITES: usize = 64;

/// One write to the database. It may share a transaction with other writes, which then all succeed or all fail.
pub(super) type Job = Box<dyn FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send>;

/// A long read of the database, which must run off the async threads.
pub(super) type Look = Box<dyn FnOnce(&dyn Kv) + Send>;

/// Completion callback of a write. It receives the result before the next transaction starts, or an error if the write
/// is dropped without being run.
struct Done(Option<Callback>);

type Callback = Box<dyn FnOnce(Result<(), String>) + Send>;

impl Done {
    fn new(done: impl FnOnce(Result<(), String>) + Send + 'static) -> Self {
        Self(Some(Box::new(done)))
    }

    fn call(mut self, outcome: Result<(), String>) {
        if let Some(done) = self.0.take() {
            done(outcome);
        }
    }
}

impl Drop for Done {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(closed().to_string()));
        }
    }
}

/// A queued database write and its completion callback.
pub(super) struct Write {
    job: Job,
    done: Done,
    /// Whether the caller has continued without waiting for this write, so that later writes may depend on it.
    is_promised: bool,
    refusal: Refusal,
}

/// The error of a failed asynchronous write. While it is set all writes fail, because they may depend on the lost
/// write.
type Refusal = Arc<Mutex<Option<String>>>;

/// The storage of a Raft node: LMDB in production, a simulated disk in tests.
pub(super) trait Disk: Send + Sync + 'static {
    /// Returns the database. Readers see only committed transactions.
    fn kv(&self) -> &dyn Kv;

    /// Returns this node's directory for temporary snapshot files.
    fn folder(&self) -> PathBuf;

    /// Starts the writer, which runs [`write_group`] on queued writes until all senders are dropped.
    fn serve(self: Arc<Self>, writes: mpsc::Receiver<Write>, tasks: &Tasks);

    /// Runs a job that performs blocking I/O, such as a long read of the database.
    fn background(self: Arc<Self>, job: Look);

    /// Whether [`Disk::background`] runs the job before it returns. In that case the job must not wait for the caller.
    fn is_inline(&self) -> bool {
        false
    }
}

/// Handle for submitting writes to the database writer. Clones share one queue.
#[derive(Clone)]
pub(super) struct Writes {
    queue: mpsc::Sender<Write>,
    refusal: Refusal,
}

/// A [`Writes`] handle that does not keep the writer running, for objects that outlive the node's tasks.
pub(super) struct WeakWrites {
    queue: mpsc::WeakSender<Write>,
    refusal: Refusal,
}

impl WeakWrites {
    pub(super) fn upgrade(&self) -> Option<Writes> {
        Some(Writes { queue: self.queue.upgrade()?, refusal: Arc::clone(&self.refusal) })
    }
}

impl Writes {
    /// Starts the writer of `disk` and returns a handle to its queue.
    pub(super) fn start(disk: &Arc<dyn Disk>, tasks: &Tasks) -> Self {
        let (queue, writes) = mpsc::channel(WAITING_WRITES);
        Arc::clone(disk).serve(writes, tasks);
        Self { queue, refusal: Refusal::default() }
    }

    pub(super) fn downgrade(&self) -> WeakWrites {
        WeakWrites { queue: self.queue.downgrade(), refusal: Arc::clone(&self.refusal) }
    }

    /// Runs `job` in a transaction. On success the write is durable; on failure it has had no effect.
    pub(super) async fn commit(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (respond_to, answer) = oneshot::channel();
        // Sending fails only if the caller no longer waits for the result.
        let done = Done::new(move |outcome| drop(respond_to.send(outcome)));
        self.send(Box::new(job), done, false).await?;
        answer.await.map_err(|_| closed())?.map_err(Error::Message)
    }

    /// Queues `job` without waiting for the transaction; `done` receives the result. If the job fails, all later writes
    /// fail too until [`Writes::clear_error`] is called.
    pub(super) async fn promise(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
        done: impl FnOnce(Result<(), String>) + Send + 'static,
    ) -> Result<(), Error> {
        self.send(Box::new(job), Done::new(done), true).await
    }

    async fn send(&self, job: Job, done: Done, is_promised: bool) -> Result<(), Error> {
        let write = Write { job, done, is_promised, refusal: Arc::clone(&self.refusal) };
        self.queue.send(write).await.map_err(|_| closed())
    }

    /// Accepts writes again after a failed asynchronous write. Waits until all writes queued earlier have been
    /// rejected.
    pub(super) async fn begin_again(&self) {
        // The queue is first in, first out, so all earlier writes have finished once this empty write has.
        let _ = self.commit(|_| Ok(())).await;
        *self.refusal.lock() = None;
    }
}

fn closed() -> Error {
    Error::Message("the database has been closed".into())
}

/// Returns `first` and the writes queued behind it, up to the size limit of a group commit.
pub(super) fn gather(first: Write, writes: &mut mpsc::Receiver<Write>) -> Vec<Write> {
    let mut group = vec![first];
    while group.len() < WAITING_WRITES
        && let Ok(write) = writes.try_recv()
    {
        group.push(write);
    }
    group
}

/// Commits a group of writes in one transaction and reports the result to each caller.
pub(super) fn write_group(kv: &dyn Kv, group: Vec<Write>) {
    let Some(refusal) = group.first().map(|write| Arc::clone(&write.refusal)) else { return };
    let is_promised = group.iter().any(|write| write.is_promised);
    let (jobs, waiting): (Vec<_>, Vec<_>) = group.into_iter().map(|write| (write.job, write.done)).unzip();
    let refused = refusal.lock().clone();
    let answer = match refused {
        Some(cause) => Err(cause),
        None => {
            let written = kv::write(kv, |transaction| {
                for job in jobs {
                    job(transaction)?;
                }
                Ok::<_, store::Error>(())
            });
            written.map_err(|cause| cause.to_string())
        }
    };
    if let Err(cause) = &answer
        && is_promised
    {
        refusal.lock().get_or_insert_with(|| cause.clone());
    }
    for done in waiting {
        done.call(answer.clone());
    }
}

/// The [`Disk`] implementation that stores its data in LMDB.
pub(super) struct Lmdb(pub(super) Db);

impl Disk for Lmdb {
    fn kv(&self) -> &dyn Kv {
        &self.0
    }

    fn folder(&self) -> PathBuf {
        self.0.folder().to_owned()
    }

    fn serve(self: Arc<Self>, mut writes: mpsc::Receiver<Write>, tasks: &Tasks) {
        tasks.spawn("raft writer", async move {
            let ended = tokio::task::spawn_blocking(move || {
                while let Some(first) = writes.blocking_recv() {
                    write_group(&self.0, gather(first, &mut writes));
                }
            });
            if let Err(failure) = ended.await
                && failure.is_panic()
            {
                std::panic::resume_unwind(failure.into_panic());
            }
        });
    }

    fn background(self: Arc<Self>, job: Look) {
        // The task needs no handle, because it ends when the job is done or when the job's receiver is dropped.
        drop(tokio::task::spawn_blocking(move || job(&self.0)));
    }
}

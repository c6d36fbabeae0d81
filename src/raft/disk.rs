//! Group commit for the Raft database: a single writer commits all queued writes in one
//! transaction, while readers run concurrently.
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
use store::{Db, Kv, KvWrite, kv};
use tokio::sync::{mpsc, oneshot};

use super::error::DiskError;

/// Capacity of the database write queue, and the maximum number of writes in one group commit.
const MAX_QUEUED_WRITES: usize = 64;

/// One write to the database. It may share a transaction with other writes, which then all succeed
/// or all fail.
pub(super) type Job = Box<dyn FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send>;

/// A long read of the database, which must run off the async threads.
pub(super) type BlockingRead = Box<dyn FnOnce(&dyn Kv) + Send>;

/// Completion callback of a write. It receives the result before the next transaction starts, or an
/// error if the write is dropped without being run.
struct Completion(Option<Callback>);

type Callback = Box<dyn FnOnce(Result<(), DiskError>) + Send>;

impl Completion {
    fn new(done: impl FnOnce(Result<(), DiskError>) + Send + 'static) -> Self {
        Self(Some(Box::new(done)))
    }

    fn call(mut self, outcome: Result<(), DiskError>) {
        if let Some(done) = self.0.take() {
            done(outcome);
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(DiskError::Closed));
        }
    }
}

/// A queued database write and its completion callback.
pub(super) struct QueuedWrite {
    job: Job,
    done: Completion,
    /// Whether the caller has continued without waiting for this write, so that later writes may
    /// depend on it.
    is_async: bool,
    sticky_error: StickyError,
}

/// The error of a failed asynchronous write. While this error is set, all writes fail, because they
/// may depend on the lost write.
type StickyError = Arc<Mutex<Option<DiskError>>>;

/// The storage of a Raft node: LMDB in production, a simulated disk in tests.
pub(super) trait Disk: Send + Sync + 'static {
    /// Returns the database. Readers see only committed transactions.
    fn kv(&self) -> &dyn Kv;

    /// Returns this node's directory for temporary snapshot files.
    fn directory(&self) -> PathBuf;

    /// Starts the writer, which runs [`write_group`] on queued writes until all senders are
    /// dropped.
    fn serve(self: Arc<Self>, writes: mpsc::Receiver<QueuedWrite>, tasks: &Tasks);

    /// Runs a job that performs blocking I/O, such as a long read of the database.
    fn background(self: Arc<Self>, job: BlockingRead);

    /// Whether [`Disk::background`] runs a job synchronously, before it returns. In that case the
    /// job must not wait for the caller, or it would deadlock.
    fn is_inline(&self) -> bool {
        false
    }
}

/// Handle for submitting writes to the database writer. Clones share one queue.
#[derive(Clone)]
pub(super) struct WriteQueue {
    queue: mpsc::Sender<QueuedWrite>,
    sticky_error: StickyError,
}

/// A [`WriteQueue`] handle that does not keep the writer running, for objects that outlive the
/// node's tasks.
pub(super) struct WeakWriteQueue {
    queue: mpsc::WeakSender<QueuedWrite>,
    sticky_error: StickyError,
}

impl WeakWriteQueue {
    pub(super) fn upgrade(&self) -> Option<WriteQueue> {
        Some(WriteQueue {
            queue: self.queue.upgrade()?,
            sticky_error: Arc::clone(&self.sticky_error),
        })
    }
}

impl WriteQueue {
    /// Starts the writer of `disk` and returns a handle to its queue.
    pub(super) fn start(disk: &Arc<dyn Disk>, tasks: &Tasks) -> Self {
        let (queue, writes) = mpsc::channel(MAX_QUEUED_WRITES);
        Arc::clone(disk).serve(writes, tasks);
        Self {
            queue,
            sticky_error: StickyError::default(),
        }
    }

    pub(super) fn downgrade(&self) -> WeakWriteQueue {
        WeakWriteQueue {
            queue: self.queue.downgrade(),
            sticky_error: Arc::clone(&self.sticky_error),
        }
    }

    /// Runs `job` in a transaction. On success the write is durable; on failure it has had no
    /// effect.
    pub(super) async fn commit(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
    ) -> Result<(), DiskError> {
        let (respond_to, response) = oneshot::channel();
        // Sending fails only if the caller no longer waits for the result.
        let done = Completion::new(move |outcome| drop(respond_to.send(outcome)));
        self.send(Box::new(job), done, false).await?;
        response.await.map_err(|_| DiskError::Closed)?
    }

    /// Queues `job` without waiting for the transaction; `done` receives the result. If the job
    /// fails, all later writes fail too until [`WriteQueue::clear_error`] is called.
    pub(super) async fn enqueue(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
        done: impl FnOnce(Result<(), DiskError>) + Send + 'static,
    ) -> Result<(), DiskError> {
        self.send(Box::new(job), Completion::new(done), true).await
    }

    async fn send(&self, job: Job, done: Completion, is_async: bool) -> Result<(), DiskError> {
        let write = QueuedWrite {
            job,
            done,
            is_async,
            sticky_error: Arc::clone(&self.sticky_error),
        };
        self.queue.send(write).await.map_err(|_| DiskError::Closed)
    }

    /// Clears the error that blocks all writes after a failed asynchronous write. First waits until
    /// the writes that are already queued have been rejected.
    pub(super) async fn clear_error(&self) {
        // The queue is first in, first out, so all earlier writes have finished once this empty
        // write has.
        let _ = self.commit(|_| Ok(())).await;
        *self.sticky_error.lock() = None;
    }
}

/// Returns `first` and the writes queued behind it, up to the size limit of a group commit.
pub(super) fn take_group(
    first: QueuedWrite,
    writes: &mut mpsc::Receiver<QueuedWrite>,
) -> Vec<QueuedWrite> {
    let mut group = vec![first];
    while group.len() < MAX_QUEUED_WRITES
        && let Ok(write) = writes.try_recv()
    {
        group.push(write);
    }
    group
}

/// Commits a group of writes in one transaction and reports the result to each caller.
pub(super) fn write_group(kv: &dyn Kv, group: Vec<QueuedWrite>) {
    let Some(sticky_error) = group.first().map(|write| Arc::clone(&write.sticky_error)) else {
        return;
    };
    debug_assert!(
        group
            .iter()
            .all(|write| Arc::ptr_eq(&write.sticky_error, &sticky_error)),
        "a failed asynchronous write must block the whole queue"
    );

    let is_async = group.iter().any(|write| write.is_async);
    let (jobs, waiting): (Vec<_>, Vec<_>) = group
        .into_iter()
        .map(|write| (write.job, write.done))
        .unzip();

    let earlier_error = sticky_error.lock().clone();
    let response = match earlier_error {
        Some(cause) => Err(cause),
        None => {
            let written = kv::write(kv, |transaction| {
                for job in jobs {
                    job(transaction)?;
                }
                Ok::<_, store::Error>(())
            });
            written.map_err(|cause| DiskError::Transaction(Arc::new(cause)))
        }
    };

    if let Err(cause) = &response
        && is_async
    {
        sticky_error.lock().get_or_insert_with(|| cause.clone());
    }

    for done in waiting {
        done.call(response.clone());
    }
}

/// The [`Disk`] implementation that stores its data in LMDB.
pub(super) struct Lmdb(pub(super) Db);

impl Disk for Lmdb {
    fn kv(&self) -> &dyn Kv {
        &self.0
    }

    fn directory(&self) -> PathBuf {
        self.0.folder().to_owned()
    }

    fn serve(self: Arc<Self>, mut writes: mpsc::Receiver<QueuedWrite>, tasks: &Tasks) {
        tasks.spawn("raft writer", async move {
            let ended = tokio::task::spawn_blocking(move || {
                while let Some(first) = writes.blocking_recv() {
                    write_group(&self.0, take_group(first, &mut writes));
                }
            });
            if let Err(failure) = ended.await
                && failure.is_panic()
            {
                std::panic::resume_unwind(failure.into_panic());
            }
        });
    }

    fn background(self: Arc<Self>, job: BlockingRead) {
        // The task needs no handle, because it ends when the job is done or when the job's receiver
        // is dropped.
        drop(tokio::task::spawn_blocking(move || job(&self.0)));
    }
}

//! A member's database: one writer, which commits for all that wait, and readers beside it.
//!
//! ```text
//!   log ──────┐
//!   machine ──┼─▶ Writes ─▶ one transaction, one sync ─▶ all are answered
//!   snapshot ─┘
//! ```

use std::path::PathBuf;
use std::sync::Arc;

use base::task::Tasks;
use parking_lot::Mutex;
use state::consensus::Error;
use store::{Db, Kv, KvWrite, kv};
use tokio::sync::{mpsc, oneshot};

/// Writes that may wait for the writer. There are few: one of the log, one of the pinset, one of a snapshot.
const WAITING_WRITES: usize = 64;

/// A part of a transaction. It may be run in one transaction with others; all are kept or none.
pub(super) type Job = Box<dyn FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send>;

/// What reads the tables for long.
pub(super) type Look = Box<dyn FnOnce(&dyn Kv) + Send>;

/// Learns what became of a part of a transaction, before the next transaction begins; or that there will be none.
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

/// A part of a transaction, and who waits for it.
pub(super) struct Write {
    job: Job,
    done: Done,
    /// Whether others count on it already.
    is_promised: bool,
    refusal: Refusal,
}

/// Why nothing is written any more: a promised write has failed, and what comes later may build on it.
type Refusal = Arc<Mutex<Option<String>>>;

/// Where a member keeps everything: LMDB in a peer, a simulated disk in tests.
pub(super) trait Disk: Send + Sync + 'static {
    /// The tables. Readers see what has been committed.
    fn kv(&self) -> &dyn Kv;

    /// A folder for files that are on their way, which is the member's own.
    fn folder(&self) -> PathBuf;

    /// Runs [`write_group`] for what comes, until all senders are dropped.
    fn serve(self: Arc<Self>, writes: mpsc::Receiver<Write>, tasks: &Tasks);

    /// Runs a job that blocks: it reads the tables for long, or files.
    fn background(self: Arc<Self>, job: Look);

    /// Whether [`Disk::background`] returns when the job is done, so that the job must not wait for the caller.
    fn is_inline(&self) -> bool {
        false
    }
}

/// The way to the writer. Clones share it.
#[derive(Clone)]
pub(super) struct Writes {
    queue: mpsc::Sender<Write>,
    refusal: Refusal,
}

/// A way to the writer that does not keep it running, for what outlives the member's tasks.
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
    /// Starts the writer of a disk.
    pub(super) fn start(disk: &Arc<dyn Disk>, tasks: &Tasks) -> Self {
        let (queue, writes) = mpsc::channel(WAITING_WRITES);
        Arc::clone(disk).serve(writes, tasks);
        Self { queue, refusal: Refusal::default() }
    }

    pub(super) fn downgrade(&self) -> WeakWrites {
        WeakWrites { queue: self.queue.downgrade(), refusal: Arc::clone(&self.refusal) }
    }

    /// Runs `job` in a transaction. It is durable when this returns, or has left no trace.
    pub(super) async fn commit(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (respond_to, answer) = oneshot::channel();
        // a caller that has left needs no answer
        let done = Done::new(move |outcome| drop(respond_to.send(outcome)));
        self.send(Box::new(job), done, false).await?;
        answer.await.map_err(|_| closed())?.map_err(Error::Message)
    }

    /// Has `job` run in a transaction later; `done` learns what became of it. After a failure nothing is written until
    /// [`Writes::begin_again`].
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

    /// Takes writes again after a failure. None of before is left then.
    pub(super) async fn begin_again(&self) {
        // refused or not, it stood behind all others
        let _ = self.commit(|_| Ok(())).await;
        *self.refusal.lock() = None;
    }
}

fn closed() -> Error {
    Error::Message("the database has been closed".into())
}

/// Takes what waits, up to a reasonable number, after the first.
pub(super) fn gather(first: Write, writes: &mut mpsc::Receiver<Write>) -> Vec<Write> {
    let mut group = vec![first];
    while group.len() < WAITING_WRITES
        && let Ok(write) = writes.try_recv()
    {
        group.push(write);
    }
    group
}

/// Commits a group in one transaction and answers everyone in it.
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

/// The disk of a peer.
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
        // ends with its work, or with its receiver
        drop(tokio::task::spawn_blocking(move || job(&self.0)));
    }
}

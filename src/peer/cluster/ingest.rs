//! Writes the blocks of an upload to this peer's daemon and protects them from its garbage collector.
//!
//! ```text
//!   GC lock ─► blocks ─► temporary pin │ GC lock ─► blocks ─► temporary pin │ … │ GC lock ─► blocks ─► roots
//!   └─────────── one segment ──────────┘
//! ```
//!
//! A garbage collection that waits for the GC lock blocks all other pins of the daemon. An upload is therefore cut into
//! segments of [`SEGMENT_DURATION`]. Each holds the lock while its blocks arrive, and is then sealed with a temporary
//! pin. An upload that fits into one segment pins its roots directly.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::types::Cid;
use ipld::adder::{Batch, TempPinBuilder};
use kubo::{AwaitedPins, Error, GcLock, TempPinGuard};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

/// How long an upload holds the IPFS daemon's GC lock at a time.
const SEGMENT_DURATION: Duration = Duration::from_secs(3);

/// How long an upload waits for the daemon's GC lock. After this timeout the next blocks are written without the lock,
/// and pinning them fails if a garbage collection has removed one or is still running.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The blocks of one upload in this peer's IPFS daemon. If this value is dropped before the roots are pinned, the
/// blocks lose their protection from garbage collection.
pub(super) struct Ingest {
    ipfs: kubo::Client,
    tasks: Tasks,
    segments: Mutex<Segments>,
}

#[derive(Default)]
struct Segments {
    /// The temporary pins that protect the earlier segments (runs of blocks) of the upload.
    sealed: Vec<TempPinGuard>,
    /// The most recently written segment (run of blocks) of the upload.
    last: Option<ClosedSegment>,
    /// The error from creating the temporary pin for some of the upload's blocks. Once it is set, the upload is
    /// incomplete.
    failure: Option<Error>,
}

/// A run of an upload's blocks that is protected by the daemon's GC lock.
struct Segment {
    lock: GcLock,
    blocks: TempPinBuilder,
    n_bytes: u64,
    deadline: Instant,
}

/// A run of blocks that an upload has finished writing under the daemon's GC lock. The upload can reclaim it until a
/// deadline. After that, a background task protects the blocks with a temporary pin and releases the lock.
struct ClosedSegment {
    unclaimed: Arc<Mutex<Option<Segment>>>,
    sealed: oneshot::Receiver<Result<TempPinGuard, Error>>,
}

impl Ingest {
    pub(super) fn new(ipfs: kubo::Client, tasks: Tasks) -> Self {
        Self { ipfs, tasks, segments: Mutex::default() }
    }

    /// Writes blocks to the daemon until the channel ends. It may be called again for more blocks.
    pub(super) async fn store(&self, mut blocks: mpsc::Receiver<Batch>) -> Result<(), Error> {
        let mut next = Some(blocks.recv().await.ok_or(Error::NoBlocks)?);
        while let Some(first) = next {
            let lock = self.ipfs.lock_gc(LOCK_TIMEOUT).await;
            let deadline = Instant::now() + SEGMENT_DURATION;
            let mut segment = Segment { lock, blocks: TempPinBuilder::default(), n_bytes: 0, deadline };
            let (tx, rx) = mpsc::channel(1);
            let mut stored = std::pin::pin!(self.ipfs.block_stream(rx));
            tokio::select! {
                // The daemon's request ends early only if it failed, so stop sending blocks.
                stored = &mut stored => return stored,
                () = segment.feed(first, &mut blocks, tx) => {}
            }
            // Create the temporary pin for the previous run of blocks while the daemon finishes storing this one.
            tokio::try_join!(stored, self.seal_last())?;
            self.close(segment);
            next = blocks.recv().await;
        }
        Ok(())
    }

    /// Pins roots that the IPFS daemon has not pinned yet. Fails if a block of their DAGs is missing.
    pub(super) async fn pin_roots(&self, roots: &[Cid]) -> Result<(), Error> {
        let is_short = self.segments.lock().sealed.is_empty();
        if is_short && let Some(segment) = self.claim_last().await? {
            return segment.lock.pin_roots(roots, segment.n_bytes).await;
        }
        // Traversing a large DAG takes a long time, so pin with `pin/add`, which reports progress, rather than
        // `dag/import`, which does not.
        self.seal_last().await?;
        for root in roots {
            match self.ipfs.pin_offline(root, -1).await {
                Ok(()) => {}
                Err(cause @ Error::Daemon { .. }) => return Err(cause),
                // The daemon is busy. The temporary pins protect the blocks until the tracker has pinned the roots.
                Err(_) => {
                    return self
                        .keep_until(AwaitedPins { cids: roots, is_remote: false })
                        .await
                        .map(TempPinGuard::submitted);
                }
            }
        }
        Ok(())
    }

    /// Keeps all blocks under temporary pins until the IPFS daemon has pinned `pins`. The blocks may link to missing
    /// blocks.
    pub(super) async fn keep_until(&self, pins: AwaitedPins<'_>) -> Result<TempPinGuard, Error> {
        let open = self.claim_last().await?;
        let mut earlier = std::mem::take(&mut self.segments.lock().sealed);
        let last = match open {
            Some(segment) if earlier.is_empty() => return segment.seal(pins).await,
            Some(segment) => segment.seal(AwaitedPins::default()).await?,
            None => earlier.pop().ok_or(Error::NoBlocks)?,
        };
        self.ipfs.assign_temp_pins(&earlier, &last, pins).await?;
        Ok(last)
    }

    fn close(&self, segment: Segment) {
        let deadline = segment.deadline;
        let unclaimed = Arc::new(Mutex::new(Some(segment)));
        let (mut respond_to, sealed) = oneshot::channel();
        self.segments.lock().last = Some(ClosedSegment { unclaimed: Arc::clone(&unclaimed), sealed });
        self.tasks.spawn_until_stopped("sealing a segment of an upload", async move {
            tokio::select! {
                () = sleep_until(deadline) => {}
                () = respond_to.closed() => return,
            }
            let Some(segment) = unclaimed.lock().take() else { return };
            // If the upload has already ended, the send fails and drops the guard, which releases the temporary pin.
            let _ = respond_to.send(segment.seal(AwaitedPins::default()).await);
        });
    }

    /// Returns the upload's most recent run of blocks if the GC lock still protects it. Otherwise waits until a
    /// temporary pin protects those blocks, and returns `None`.
    async fn claim_last(&self) -> Result<Option<Segment>, Error> {
        let last = self.segments.lock().last.take();
        if let Some(last) = last {
            if let Some(segment) = last.unclaimed.lock().take() {
                return Ok(Some(segment));
            }
            self.record(last.sealed.await.unwrap_or(Err(Error::Limit(kubo::Cause::Canceled))))?;
        }
        self.segments.lock().failure.clone().map_or(Ok(None), Err)
    }

    async fn seal_last(&self) -> Result<(), Error> {
        match self.claim_last().await? {
            Some(segment) => self.record(segment.seal(AwaitedPins::default()).await),
            None => Ok(()),
        }
    }

    fn record(&self, sealed: Result<TempPinGuard, Error>) -> Result<(), Error> {
        let mut segments = self.segments.lock();
        let protected = sealed.inspect_err(|cause| segments.failure = Some(cause.clone()))?;
        segments.sealed.push(protected);
        Ok(())
    }
}

impl Segment {
    /// Forwards batches of blocks to the IPFS daemon until the input ends or it is time to release the GC lock.
    async fn feed(&mut self, first: Batch, blocks: &mut mpsc::Receiver<Batch>, to: mpsc::Sender<Batch>) {
        let mut next = Some(first);
        while let Some(batch) = next {
            for block in batch.iter().filter(|block| !block.is_spare) {
                self.blocks.push(&block.cid);
                self.n_bytes += block.data.len() as u64;
            }
            if to.send(batch).await.is_err() {
                // The daemon has failed. The caller gets the reason from the daemon's response and drops this future.
                return std::future::pending().await;
            }
            if Instant::now() >= self.deadline {
                return;
            }
            next = timeout_at(self.deadline, blocks.recv()).await.ok().flatten();
        }
    }

    /// Protects the segment's blocks with a temporary pin and releases the GC lock.
    async fn seal(self, pins: AwaitedPins<'_>) -> Result<TempPinGuard, Error> {
        self.lock.pin_temporarily_for(self.blocks.into_nodes(), pins, self.n_bytes).await
    }
}

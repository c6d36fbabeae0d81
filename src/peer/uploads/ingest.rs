//! Writes the blocks of an upload to this peer's daemon and protects them from its garbage
//! collector.
//!
//! ```text
//!   GC lock ─► blocks ─► temporary pin │ GC lock ─► blocks ─► temporary pin │ … │ GC lock ─► blocks ─► roots
//!   └─────────── one segment ──────────┘
//! ```
//!
//! A garbage collection that waits for the GC lock blocks all other pins of the daemon. An upload
//! is therefore cut into segments of [`SEGMENT_DURATION`]. Each holds the lock while its blocks
//! arrive, and is then sealed with a temporary pin. An upload that fits into one segment pins its
//! roots directly.
//!
//! A small upload is written without the lock, and stays in memory until it is pinned. The daemon
//! pins only a complete DAG. If that fails, for example because a garbage collection came first,
//! the blocks are written again under the lock.
//!
//! An upload waits for a running collection, for as long as its client does.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::Cid;
use ipld::adder::{Batch, TempPinBuilder};
use kubo::{AwaitedPins, Error, GcLock, TempPinGuard};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::debug;

use crate::ipfs::gc_windows::GcWindows;

/// How long an upload holds the IPFS daemon's GC lock at a time.
const SEGMENT_DURATION: Duration = Duration::from_secs(3);

/// Limits of an upload that is written without the GC lock.
const MAX_SMALL_BYTES: usize = 512 << 10;
const MAX_SMALL_BLOCKS: usize = 128;

/// How long the daemon may take to pin a root of a small upload before its blocks are written
/// again.
const SMALL_PIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The blocks of one upload in this peer's IPFS daemon. If this value is dropped before the roots
/// are pinned, the blocks lose their protection from garbage collection.
pub(crate) struct Ingest {
    ipfs: kubo::Client,
    tasks: Tasks,
    segments: Mutex<Segments>,
}

#[derive(Default)]
struct Segments {
    small: Option<SmallUpload>,
    /// The temporary pins that protect the earlier segments (runs of blocks) of the upload.
    sealed: Vec<TempPinGuard>,
    /// The most recently written segment (run of blocks) of the upload.
    last: Option<ClosedSegment>,
    /// The error from creating the temporary pin for some of the upload's blocks. Once it is set,
    /// the upload is incomplete.
    failure: Option<Error>,
    /// Whether another destination has stored the upload, so that it need not wait for this one.
    is_stored_elsewhere: bool,
}

/// The blocks of a small upload, which nothing protects in the daemon yet.
struct SmallUpload {
    blocks: Batch,
    /// Whether the daemon has the blocks. Otherwise the request that pins them also stores them.
    is_stored: bool,
}

/// A run of an upload's blocks that is protected by the daemon's GC lock.
struct Segment {
    lock: GcLock,
    blocks: TempPinBuilder,
    n_bytes: u64,
    deadline: Instant,
}

/// A run of blocks that an upload has finished writing under the daemon's GC lock. The upload can
/// reclaim it until a deadline. After that, a background task protects the blocks with a temporary
/// pin and releases the lock.
struct ClosedSegment {
    unclaimed: Arc<Mutex<Option<Segment>>>,
    sealed: oneshot::Receiver<Result<TempPinGuard, Error>>,
}

impl Ingest {
    pub(crate) fn new(ipfs: kubo::Client, tasks: Tasks) -> Self {
        Self {
            ipfs,
            tasks,
            segments: Mutex::default(),
        }
    }

    /// Writes blocks to the daemon until the channel ends. It may be called again for more blocks.
    pub(crate) async fn store(&self, mut blocks: mpsc::Receiver<Batch>) -> Result<(), Error> {
        if let Some(sealed) = self
            .pin_small(|segment| segment.seal(AwaitedPins::default()))
            .await?
        {
            self.record(Ok(sealed))?;
        }

        let mut first = blocks.recv().await.ok_or(Error::NoBlocks)?;
        let is_start = {
            let segments = self.segments.lock();
            segments.sealed.is_empty() && segments.last.is_none() && segments.failure.is_none()
        };
        while is_start
            && first.len() <= MAX_SMALL_BLOCKS
            && size_of_batch(&first) <= MAX_SMALL_BYTES
        {
            let Some(batch) = blocks.recv().await else {
                return self.store_small(first).await;
            };
            first.extend(batch);
        }

        self.store_locked(first, blocks).await
    }

    /// Keeps the blocks of a small upload in memory. Unless the upload is part of a burst, they are
    /// also written now, without the GC lock.
    async fn store_small(&self, blocks: Batch) -> Result<(), Error> {
        let is_stored = !self.ipfs.continues_burst();
        if is_stored {
            self.ipfs.put_blocks(blocks.clone()).await?;
        }
        self.segments.lock().small = Some(SmallUpload { blocks, is_stored });
        Ok(())
    }

    /// Writes `first` and the remaining blocks in segments.
    async fn store_locked(
        &self,
        first: Batch,
        mut blocks: mpsc::Receiver<Batch>,
    ) -> Result<(), Error> {
        let mut next = Some(first);
        while let Some(first) = next {
            let mut segment = Segment::new(self.ipfs.wait_for_gc_lock().await?);
            let (tx, rx) = mpsc::channel(1);
            let mut stored = std::pin::pin!(self.ipfs.block_stream(rx));
            tokio::select! {
                // The daemon's request ends early only if it failed, so stop sending blocks.
                stored = &mut stored => return stored,
                () = segment.feed(first, &mut blocks, tx) => {}
            }

            // Create the temporary pin for the previous run of blocks while the daemon finishes
            // storing this one.
            tokio::try_join!(stored, self.seal_last())?;
            self.close(segment);
            next = blocks.recv().await;
        }
        Ok(())
    }

    /// Calls `pin` on the blocks of a small upload. Returns `None` if the upload is not small, or
    /// if `pin` failed and the blocks are now in an ordinary segment.
    async fn pin_small<T, F>(&self, pin: impl FnOnce(Segment) -> F) -> Result<Option<T>, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let Some(SmallUpload { blocks, is_stored }) = self.segments.lock().small.take() else {
            return Ok(None);
        };

        let unstored = blocks
            .iter()
            .filter(|block| !is_stored && !block.is_spare)
            .cloned()
            .collect();
        let mut segment = Segment::new(self.ipfs.lock_gc_later(unstored, SMALL_PIN_TIMEOUT));
        segment.add(&blocks);

        match pin(segment).await {
            Ok(pinned) => return Ok(Some(pinned)),
            Err(cause) if cause.is_late() && self.segments.lock().is_stored_elsewhere => {
                self.segments.lock().failure = Some(cause.clone());
                return Err(cause);
            }
            Err(cause) => {
                debug!(target: "adder", "writing the blocks again under the GC lock: {cause}");
            }
        }

        let no_more = mpsc::channel(1).1;
        if let Err(cause) = Box::pin(self.store_locked(blocks, no_more)).await {
            self.segments.lock().failure = Some(cause.clone());
            return Err(cause);
        }
        Ok(None)
    }

    /// Records that another destination has stored the upload.
    pub(crate) fn on_stored_elsewhere(&self) {
        self.segments.lock().is_stored_elsewhere = true;
    }

    /// Returns whether the upload has needed no temporary pin so far.
    pub(crate) fn is_short(&self) -> bool {
        self.segments.lock().sealed.is_empty()
    }

    /// Writes a small upload of a burst under the GC lock that `windows` shares between requests.
    /// Returns false if the upload is not of that kind, or if the lock was not held throughout.
    pub(crate) async fn store_in_window(
        &self,
        windows: &Arc<GcWindows>,
        roots: &[Cid],
    ) -> Result<bool, Error> {
        let mut blocks = match &self.segments.lock().small {
            Some(small) if !small.is_stored => small.blocks.clone(),
            _ => return Ok(false),
        };
        let Some(window) = windows.held().await else {
            return Ok(false);
        };

        blocks.retain(|block| !block.is_spare);
        self.ipfs.put_blocks(blocks).await?;
        Ok(roots.iter().all(|root| window.add_stored(*root)))
    }

    /// Pins roots that the IPFS daemon has not pinned yet. Fails if a block of their DAGs is
    /// missing. Returns false if the daemon was busy, so that only temporary pins protect the
    /// blocks.
    pub(crate) async fn pin_roots(&self, roots: &[Cid]) -> Result<bool, Error> {
        let pin = |segment: Segment| segment.lock.pin_roots(roots, segment.n_bytes);
        if self.pin_small(pin).await?.is_some() {
            return Ok(true);
        }

        if self.is_short()
            && let Some(segment) = self.claim_last().await?
        {
            return pin(segment).await.map(|()| true);
        }

        // Traversing a large DAG takes a long time, so pin with `pin/add`, which reports progress,
        // rather than `dag/import`, which does not.
        self.seal_last().await?;
        for root in roots {
            match self.ipfs.pin_offline(root, -1).await {
                Ok(()) => {}
                Err(cause @ Error::Daemon { .. }) => return Err(cause),
                // The daemon is busy. The temporary pins protect the blocks until the tracker has
                // pinned the roots.
                Err(_) => {
                    let pins = AwaitedPins {
                        cids: roots,
                        sender: None,
                    };
                    self.keep_until(pins).await?.submitted();
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Keeps all blocks under temporary pins until the IPFS daemon has pinned `pins`. The blocks
    /// may link to missing blocks.
    pub(crate) async fn keep_until(&self, pins: AwaitedPins<'_>) -> Result<TempPinGuard, Error> {
        if let Some(sealed) = self.pin_small(|segment| segment.seal(pins)).await? {
            return Ok(sealed);
        }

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
        self.segments.lock().last = Some(ClosedSegment {
            unclaimed: Arc::clone(&unclaimed),
            sealed,
        });

        self.tasks
            .spawn_until_stopped("sealing a segment of an upload", async move {
                tokio::select! {
                    () = sleep_until(deadline) => {}
                    () = respond_to.closed() => return,
                }
                let Some(segment) = unclaimed.lock().take() else {
                    return;
                };
                // If the upload has already ended, the send fails and drops the guard, which
                // releases the temporary pin.
                let _ = respond_to.send(segment.seal(AwaitedPins::default()).await);
            });
    }

    /// Returns the upload's most recent run of blocks if the GC lock still protects it. Otherwise
    /// waits until a temporary pin protects those blocks, and returns `None`.
    async fn claim_last(&self) -> Result<Option<Segment>, Error> {
        let last = self.segments.lock().last.take();
        if let Some(last) = last {
            if let Some(segment) = last.unclaimed.lock().take() {
                return Ok(Some(segment));
            }
            let sealed = last.sealed.await;
            self.record(sealed.unwrap_or(Err(Error::Limit(kubo::Cause::Canceled))))?;
        }

        match &self.segments.lock().failure {
            Some(cause) => Err(cause.clone()),
            None => Ok(None),
        }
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
    fn new(lock: GcLock) -> Self {
        Self {
            lock,
            blocks: TempPinBuilder::default(),
            n_bytes: 0,
            deadline: Instant::now() + SEGMENT_DURATION,
        }
    }

    fn add(&mut self, batch: &Batch) {
        for block in batch.iter().filter(|block| !block.is_spare) {
            self.blocks.push(&block.cid);
            self.n_bytes += block.data.len() as u64;
        }
    }

    /// Forwards batches of blocks to the IPFS daemon until the input ends or it is time to release
    /// the GC lock.
    async fn feed(
        &mut self,
        first: Batch,
        blocks: &mut mpsc::Receiver<Batch>,
        to: mpsc::Sender<Batch>,
    ) {
        let mut next = Some(first);
        while let Some(batch) = next {
            self.add(&batch);
            if to.send(batch).await.is_err() {
                // The daemon has failed. The caller gets the reason from the daemon's response and
                // drops this future.
                return std::future::pending().await;
            }

            if Instant::now() >= self.deadline {
                return;
            }
            next = timeout_at(self.deadline, blocks.recv())
                .await
                .ok()
                .flatten();
        }
    }

    /// Protects the segment's blocks with a temporary pin and releases the GC lock.
    async fn seal(self, pins: AwaitedPins<'_>) -> Result<TempPinGuard, Error> {
        self.lock
            .pin_temporarily_for(self.blocks.into_nodes(), pins, self.n_bytes)
            .await
    }
}

fn size_of_batch(batch: &Batch) -> usize {
    batch.iter().map(|block| block.data.len()).sum()
}

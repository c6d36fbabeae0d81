//! Batches blocks and passes them from the importer to the host through a bounded channel.
//!
//! ```text
//!   Transfer::put ──► channel of batches ──► Host::put_blocks   (polled by `run`)
//!   Transfer::end ◄───────────────────────── its result
//! ```

use std::sync::Arc;

use cluster_types::{Block, PeerId};
use tokio::sync::{mpsc, oneshot};
use tracing::debug;

use super::{BATCH_BLOCKS, BATCH_BYTES, Batch, Error, Hold, Host, MAX_QUEUED_BATCHES};

/// The channel on which new transfers are requested. Only one transfer runs at a time.
pub(super) type RequestSender = mpsc::Sender<TransferRequest>;

/// A request to start a transfer.
pub(super) struct TransferRequest {
    destinations: Vec<PeerId>,
    hold: Option<Arc<dyn Hold>>,
    blocks: mpsc::Receiver<Batch>,
    ended: oneshot::Sender<Result<(), Error>>,
}

/// Creates the channel of transfer requests. The receiver is passed to [`run`].
pub(super) fn starts() -> (RequestSender, mpsc::Receiver<TransferRequest>) {
    mpsc::channel(1)
}

/// Runs the transfers of an import sequentially. Dropping the future cancels the current transfer.
pub(super) async fn run(host: Arc<dyn Host>, mut starts: mpsc::Receiver<TransferRequest>) {
    while let Some(TransferRequest {
        destinations,
        hold,
        blocks,
        ended,
    }) = starts.recv().await
    {
        let result = host.put_blocks(&destinations, hold, blocks).await;
        // A send error is ignored, because the result's receiver is dropped only if the import is
        // being cancelled.
        let _ = ended.send(result);
    }
}

/// The importer's side of a block transfer to one set of destinations.
pub(super) struct Transfer {
    starts: RequestSender,
    destinations: Vec<PeerId>,
    /// Protects the blocks from garbage collection until they are pinned.
    hold: Option<Arc<dyn Hold>>,
    stream: Option<Stream>,
}

/// A run of blocks with the same hash function. A block stream declares its hash function once, at
/// its start.
struct Stream {
    /// The multihash code and digest length of the stream's blocks.
    function: (u64, u8),
    /// The channel to the host. It is `None` after all destinations have failed.
    blocks: Option<mpsc::Sender<Batch>>,
    /// The batch that is being filled, and its size in bytes.
    batch: Batch,
    n_batch_bytes: usize,
    ended: oneshot::Receiver<Result<(), Error>>,
}

impl Transfer {
    pub(super) fn new(
        starts: RequestSender,
        destinations: Vec<PeerId>,
        hold: Option<Arc<dyn Hold>>,
    ) -> Self {
        Self {
            starts,
            destinations,
            hold,
            stream: None,
        }
    }

    /// Returns the guard that protects the transferred blocks from garbage collection, if there is
    /// one.
    pub(super) fn hold(&self) -> Option<&dyn Hold> {
        self.hold.as_deref()
    }

    /// Queues a block, waiting if the channel is full. If all destinations have failed, the block
    /// is discarded. The error is reported by `end`, because a client may not read the response
    /// until it has sent its whole request.
    pub(super) async fn put(&mut self, block: Block) -> Result<(), Error> {
        let function = (block.cid.hash().code(), block.cid.hash().size());
        if self
            .stream
            .as_ref()
            .is_none_or(|stream| stream.function != function)
        {
            self.end().await?;
            self.stream = Some(self.start(function).await?);
        }

        if let Some(stream) = &mut self.stream {
            debug_assert!(
                stream.batch.len() < BATCH_BLOCKS && stream.n_batch_bytes < BATCH_BYTES,
                "a full batch must be sent before another block is queued"
            );
            stream.n_batch_bytes += block.data.len();
            stream.batch.push(block);
            if stream.n_batch_bytes >= BATCH_BYTES || stream.batch.len() >= BATCH_BLOCKS {
                stream.flush().await;
            }
        }
        Ok(())
    }

    async fn start(&self, function: (u64, u8)) -> Result<Stream, Error> {
        let (blocks, received) = mpsc::channel(MAX_QUEUED_BATCHES);
        let (result, ended) = oneshot::channel();
        let start = TransferRequest {
            destinations: self.destinations.clone(),
            hold: self.hold.clone(),
            blocks: received,
            ended: result,
        };

        // The request channel is closed only if the import is being cancelled.
        self.starts
            .send(start)
            .await
            .map_err(|_| Error::Interrupted)?;

        Ok(Stream {
            function,
            blocks: Some(blocks),
            batch: Batch::new(),
            n_batch_bytes: 0,
            ended,
        })
    }

    /// Sends the last batch, closes the stream and waits for the destinations' result.
    pub(super) async fn end(&mut self) -> Result<(), Error> {
        let Some(mut stream) = self.stream.take() else {
            return Ok(());
        };

        stream.flush().await;
        stream.blocks = None;
        stream.ended.await.map_err(|_| Error::Interrupted)?
    }
}

impl Stream {
    /// Sends the current batch of blocks unless it is empty.
    async fn flush(&mut self) {
        let batch = std::mem::take(&mut self.batch);
        self.n_batch_bytes = 0;

        if let Some(blocks) = &self.blocks
            && !batch.is_empty()
            && blocks.send(batch).await.is_err()
        {
            debug!(target: "adder", "all destinations failed; reading the rest of the upload");
            self.blocks = None;
        }
    }
}

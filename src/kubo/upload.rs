//! Request bodies: empty, a stream of blocks, or a single buffer.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use base::observe::metrics;
use bytes::{Bytes, BytesMut};
use cluster_types::{Block, Cid, cid_text};
use http::HeaderValue;
use hyper::body::{Body, Frame, SizeHint};
use ipld::{RAW, car};
use multihash::Multihash;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::Error;

/// Number of random bytes in a multipart boundary. Go: `mime/multipart`, `randomBoundary`.
const BOUNDARY_BYTES: usize = 30;

/// Buffer size at which the collected parts are sent as one chunk.
const CHUNK_BYTES: usize = 64 * 1024;

/// Blocks up to this size are copied into the send buffer. Larger blocks are sent without copying.
const MAX_COPIED_BYTES: usize = 16 * 1024;

/// Returns the `Content-Type` of a multipart body.
pub(super) fn form_content_type(boundary: &str) -> Result<HeaderValue, Error> {
    HeaderValue::try_from(format!("multipart/form-data; boundary={boundary}"))
        .map_err(|_| Error::Argument(format!("{boundary} is not a boundary")))
}

/// Returns the delimiter that ends a multipart body.
pub(super) fn form_end(boundary: &str) -> String {
    format!("\r\n--{boundary}--\r\n")
}

/// The body of a request.
#[derive(Debug, Default)]
pub(super) enum Outgoing {
    #[default]
    Empty,
    Blocks(Box<Upload>),
    Buffer(Bytes),
    /// A single buffer that is supplied after the request has started.
    Deferred(oneshot::Receiver<Bytes>),
}

/// How the blocks of an upload are laid out in its multipart body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// One part for each block.
    Parts,
    /// A single part with a CAR file that has no roots.
    Car,
}

impl Format {
    /// Returns the Kubo command that reads this format.
    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Parts => "block/put",
            Self::Car => "dag/import",
        }
    }
}

/// A multipart body that streams blocks from a channel. Small blocks are coalesced with their part
/// headers into one chunk. Only that chunk and the current batch are buffered.
#[derive(Debug)]
pub(super) struct Upload {
    format: Format,
    blocks: mpsc::Receiver<Vec<Block>>,
    /// The blocks of the current batch that have not been encoded yet.
    batch: std::vec::IntoIter<Block>,
    /// Encoded parts that have not been sent yet.
    buffer: BytesMut,
    /// The content of a large block, to be sent after `buffer`.
    content: Option<Bytes>,
    pub(super) boundary: String,
    n_parts: u64,
    /// Number of block bytes sent so far.
    n_bytes: Arc<AtomicU64>,
    /// Upload state that is shared with the reader of the response. The lock is never held across
    /// an await.
    pub(super) sent: Arc<Mutex<UploadState>>,
}

impl Outgoing {
    /// Returns the counter of uploaded bytes, or `None` if this body does not upload blocks.
    pub(super) fn n_sent(&self) -> Option<Arc<AtomicU64>> {
        match self {
            Self::Empty | Self::Buffer(_) | Self::Deferred(_) => None,
            Self::Blocks(upload) => Some(Arc::clone(&upload.n_bytes)),
        }
    }
}

impl Upload {
    /// Creates a body that sends `batch` and then every batch from `blocks`.
    pub(super) fn new(
        format: Format,
        blocks: mpsc::Receiver<Vec<Block>>,
        batch: Vec<Block>,
    ) -> Self {
        let mut upload = Self {
            format,
            blocks,
            batch: Vec::new().into_iter(),
            buffer: BytesMut::new(),
            content: None,
            boundary: hex::encode(rand::random::<[u8; BOUNDARY_BYTES]>()),
            n_parts: 0,
            n_bytes: Arc::default(),
            sent: Arc::new(Mutex::new(UploadState::new(format))),
        };

        if format == Format::Car {
            upload.write_part_header("blocks");
            car::put_section(&mut upload.buffer, &car::header(&[]), &[]);
        }
        upload.begin(batch);
        upload
    }

    /// Returns all blocks instead of encoding them, for a daemon in this process.
    pub(super) async fn into_blocks(mut self) -> Vec<Block> {
        let mut blocks: Vec<Block> = self.batch.by_ref().collect();
        while let Some(batch) = self.blocks.recv().await {
            self.sent.lock().begin(&batch);
            blocks.extend(batch);
        }

        self.sent.lock().is_complete = true;
        blocks
    }

    fn begin(&mut self, batch: Vec<Block>) {
        self.sent.lock().begin(&batch);
        self.batch = batch.into_iter();
    }

    /// Polls for the next batch of blocks. Returns `None` if the end of the channel was already
    /// seen.
    fn receive(&mut self, cx: &mut Context<'_>) -> Option<Poll<Option<Vec<Block>>>> {
        let mut sent = self.sent.lock();
        sent.active_at = Instant::now();
        if sent.is_complete {
            return None;
        }

        let received = self.blocks.poll_recv(cx);
        sent.is_starved = received.is_pending();
        sent.is_complete = matches!(received, Poll::Ready(None));
        Some(received)
    }

    /// Encodes blocks into the buffer until it is full, a large block is reached or the batch ends.
    fn fill(&mut self) {
        while self.content.is_none()
            && self.buffer.len() < CHUNK_BYTES
            && let Some(block) = self.batch.next()
        {
            match self.format {
                Format::Parts => self.write_part_header(&cid_text(&block.cid)),
                // The daemon stores a block under its multihash. The raw codec spares it from
                // decoding the block.
                Format::Car => {
                    let cid = Cid::new_v1(RAW, *block.cid.hash());
                    car::put_section_head(&mut self.buffer, &cid.to_bytes(), block.data.len());
                }
            }

            let n_bytes = block.data.len() as u64;
            self.n_bytes.fetch_add(n_bytes, Ordering::Relaxed);
            metrics::BLOCKS_ADDED.inc();
            metrics::BLOCKS_ADDED_SIZE.inc_by(n_bytes);

            if block.data.len() <= MAX_COPIED_BYTES {
                self.buffer.extend_from_slice(&block.data);
            } else {
                self.content = Some(block.data);
            }
        }
    }

    /// Writes the boundary and the headers of the next part.
    fn write_part_header(&mut self, name: &str) {
        let pieces: [&[u8]; 5] = [
            if self.n_parts == 0 { b"--" } else { b"\r\n--" },
            self.boundary.as_bytes(),
            b"\r\nAbspath-Encoded: \r\nContent-Disposition: form-data; name=\"file\"; filename=\"",
            name.as_bytes(),
            b"\"\r\nContent-Type: application/octet-stream\r\n\r\n",
        ];

        for chunk in pieces {
            self.buffer.extend_from_slice(chunk);
        }
        self.n_parts += 1;
    }

    /// Polls for the next chunk of the body, or `None` at its end. A partial chunk is sent if no
    /// further block is ready.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        loop {
            self.fill();
            let has_chunk = self.content.is_some() || self.buffer.len() >= CHUNK_BYTES;
            if has_chunk {
                break;
            }

            match self.receive(cx) {
                Some(Poll::Ready(Some(batch))) => self.begin(batch),
                Some(Poll::Ready(None)) => {
                    let end = form_end(&self.boundary);
                    self.buffer.extend_from_slice(end.as_bytes());
                }
                Some(Poll::Pending) if self.buffer.is_empty() => return Poll::Pending,
                Some(Poll::Pending) | None => break,
            }
        }

        if self.buffer.is_empty() {
            return Poll::Ready(self.content.take());
        }
        Poll::Ready(Some(self.buffer.split().freeze()))
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let chunk = match &mut *self {
            Self::Empty => None,
            Self::Blocks(upload) => ready!(upload.poll_chunk(cx)),
            Self::Buffer(chunk) => {
                let chunk = std::mem::take(chunk);
                *self = Self::Empty;
                Some(chunk)
            }
            Self::Deferred(chunk) => {
                let chunk = ready!(Pin::new(chunk).poll(cx)).ok();
                *self = Self::Empty;
                chunk
            }
        };

        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Empty)
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Blocks(_) | Self::Buffer(_) | Self::Deferred(_) => SizeHint::default(),
        }
    }
}

/// Tracks the activity of an upload, and the blocks that the daemon has not confirmed yet.
#[derive(Debug)]
pub(super) struct UploadState {
    /// When the daemon last read or sent data.
    pub(super) active_at: Instant,
    /// Whether the upload is waiting for the caller's next batch rather than for the daemon.
    pub(super) is_starved: bool,
    /// Number of unconfirmed blocks per multihash. CIDs are not compared, because the daemon may
    /// confirm a block with another codec.
    unconfirmed: HashMap<Multihash<64>, usize>,
    n_unconfirmed: usize,
    /// Number of unconfirmed blocks per multihash, for the blocks whose confirmation by the daemon
    /// is optional.
    spare: HashMap<Multihash<64>, usize>,
    format: Format,
    /// Number of blocks sent as a CAR file.
    n_in_car: u64,
    /// Number of blocks that the daemon has reported at the end of a CAR file.
    n_imported: Option<u64>,
    /// Whether the last block has been sent.
    is_complete: bool,
}

impl UploadState {
    pub(super) fn new(format: Format) -> Self {
        Self {
            format,
            n_in_car: 0,
            n_imported: None,
            active_at: Instant::now(),
            is_starved: false,
            unconfirmed: HashMap::new(),
            n_unconfirmed: 0,
            spare: HashMap::new(),
            is_complete: false,
        }
    }

    /// Registers blocks that are about to be sent.
    fn begin(&mut self, batch: &[Block]) {
        if self.format == Format::Car {
            self.n_in_car += batch.len() as u64;
            return;
        }

        for block in batch {
            let hash = *block.cid.hash();
            if block.is_spare {
                *self.spare.entry(hash).or_default() += 1;
            } else {
                *self.unconfirmed.entry(hash).or_default() += 1;
                self.n_unconfirmed += 1;
            }
        }
    }

    pub(super) fn confirm(&mut self, cid: &Cid) -> bool {
        if take(&mut self.unconfirmed, cid.hash()) {
            self.n_unconfirmed -= 1;
            return true;
        }
        take(&mut self.spare, cid.hash())
    }

    pub(super) fn confirm_total(&mut self, n_blocks: u64) {
        self.n_imported = Some(n_blocks);
    }

    pub(super) fn check_complete(&self) -> Result<(), Error> {
        if !self.is_complete {
            let command = self.format.command();
            return Err(Error::Reply(format!(
                "{command}: the daemon ended its reply before all blocks were sent"
            )));
        }

        let n_sent = self.n_in_car;
        if self.format == Format::Car && self.n_imported != Some(n_sent) {
            return Err(Error::Reply(format!(
                "dag/import: the daemon did not confirm the {n_sent} blocks sent"
            )));
        }

        if self.n_unconfirmed > 0 {
            let text = format!(
                "block/put: the daemon did not confirm {} of the blocks sent",
                self.n_unconfirmed
            );
            return Err(Error::Reply(text));
        }
        Ok(())
    }
}

/// Decrements the count of a multihash, and returns whether it was present.
fn take(counts: &mut HashMap<Multihash<64>, usize>, hash: &Multihash<64>) -> bool {
    let Some(n) = counts.get_mut(hash) else {
        return false;
    };

    *n -= 1;
    if *n == 0 {
        counts.remove(hash);
    }
    true
}

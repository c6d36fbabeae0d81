//! The bodies of requests: mostly none, or blocks as they arrive.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use base::observe::metrics;
use bytes::{Bytes, BytesMut};
use cluster_compat::types::{Block, Cid, cid_text};
use hyper::body::{Body, Frame, SizeHint};
use multihash::Multihash;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::Error;

/// Random bytes of a multipart boundary. (Go: `mime/multipart`, `randomBoundary`)
const BOUNDARY_BYTES: usize = 30;

/// Bytes of parts that are sent as one piece.
const PIECE_BYTES: usize = 64 * 1024;

/// Blocks of up to so many bytes are copied into such a piece; larger ones go out as they are.
const COPIED_BYTES: usize = 16 * 1024;

/// The body of a request.
#[derive(Debug, Default)]
pub(super) enum Outgoing {
    #[default]
    Empty,
    Blocks(Box<Upload>),
    /// One piece, which is not there yet.
    Later(oneshot::Receiver<Bytes>),
}

/// A multipart body made of blocks that arrive. Small blocks are copied into one piece with the heads of their parts;
/// nothing is buffered but that piece and the batch being sent.
#[derive(Debug)]
pub(super) struct Upload {
    blocks: mpsc::Receiver<Vec<Block>>,
    /// Blocks whose parts were not begun.
    batch: std::vec::IntoIter<Block>,
    /// Parts that wait to be sent.
    buffer: BytesMut,
    /// A large block, which comes after the buffer.
    content: Option<Bytes>,
    pub(super) boundary: String,
    n_parts: u64,
    /// Bytes of blocks sent so far.
    n_bytes: Arc<AtomicU64>,
    /// Taken for the moment a block is sent or confirmed, never over an await.
    pub(super) sent: Arc<Mutex<Sent>>,
}

impl Outgoing {
    /// Counts what is sent of it; nothing of an empty one.
    pub(super) fn n_sent(&self) -> Option<Arc<AtomicU64>> {
        match self {
            Self::Empty | Self::Later(_) => None,
            Self::Blocks(upload) => Some(Arc::clone(&upload.n_bytes)),
        }
    }
}

impl Upload {
    /// The parts of `batch` and of what follows it.
    pub(super) fn new(blocks: mpsc::Receiver<Vec<Block>>, batch: Vec<Block>) -> Self {
        let mut upload = Self {
            blocks,
            batch: Vec::new().into_iter(),
            buffer: BytesMut::new(),
            content: None,
            boundary: hex::encode(rand::random::<[u8; BOUNDARY_BYTES]>()),
            n_parts: 0,
            n_bytes: Arc::default(),
            sent: Arc::new(Mutex::new(Sent::new())),
        };
        upload.begin(batch);
        upload
    }

    fn begin(&mut self, batch: Vec<Block>) {
        self.sent.lock().begin(&batch);
        self.batch = batch.into_iter();
    }

    /// The next batch; `None` behind the last one.
    fn receive(&mut self, cx: &mut Context<'_>) -> Option<Poll<Option<Vec<Block>>>> {
        let mut sent = self.sent.lock();
        sent.moved_at = Instant::now();
        if sent.is_whole {
            return None;
        }
        let received = self.blocks.poll_recv(cx);
        sent.is_starved = received.is_pending();
        sent.is_whole = matches!(received, Poll::Ready(None));
        Some(received)
    }

    /// Writes parts into the buffer until it is a piece, or the batch ends.
    fn fill(&mut self) {
        while self.content.is_none()
            && self.buffer.len() < PIECE_BYTES
            && let Some(block) = self.batch.next()
        {
            self.write_head(&block.cid);
            let n_bytes = block.data.len() as u64;
            self.n_bytes.fetch_add(n_bytes, Ordering::Relaxed);
            metrics::BLOCKS_ADDED.inc();
            metrics::BLOCKS_ADDED_SIZE.add(n_bytes);
            if block.data.len() <= COPIED_BYTES {
                self.buffer.extend_from_slice(&block.data);
            } else {
                self.content = Some(block.data);
            }
        }
    }

    /// The head of a part, with the line that ends the one before.
    fn write_head(&mut self, cid: &Cid) {
        let name = cid_text(cid);
        let pieces: [&[u8]; 5] = [
            if self.n_parts == 0 { b"--" } else { b"\r\n--" },
            self.boundary.as_bytes(),
            b"\r\nAbspath-Encoded: \r\nContent-Disposition: form-data; name=\"file\"; filename=\"",
            name.as_bytes(),
            b"\"\r\nContent-Type: application/octet-stream\r\n\r\n",
        ];
        for piece in pieces {
            self.buffer.extend_from_slice(piece);
        }
        self.n_parts += 1;
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let upload = match &mut *self {
            Self::Empty => return Poll::Ready(None),
            Self::Blocks(upload) => upload,
            Self::Later(piece) => {
                let piece = ready!(Pin::new(piece).poll(cx)).ok();
                *self = Self::Empty;
                return Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))));
            }
        };
        loop {
            upload.fill();
            let has_piece = upload.content.is_some() || upload.buffer.len() >= PIECE_BYTES;
            let received = if has_piece { None } else { upload.receive(cx) };
            match received {
                Some(Poll::Ready(Some(batch))) => upload.begin(batch),
                Some(Poll::Ready(None)) => {
                    let end = format!("\r\n--{}--\r\n", upload.boundary);
                    upload.buffer.extend_from_slice(end.as_bytes());
                }
                Some(Poll::Pending) if upload.buffer.is_empty() => return Poll::Pending,
                Some(Poll::Pending) | None => {
                    let piece = if upload.buffer.is_empty() {
                        upload.content.take()
                    } else {
                        Some(upload.buffer.split().freeze())
                    };
                    return Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))));
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Empty)
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Blocks(_) | Self::Later(_) => SizeHint::default(),
        }
    }
}

/// What was sent and not confirmed.
#[derive(Debug)]
pub(super) struct Sent {
    /// When the daemon last took or sent something.
    pub(super) moved_at: Instant,
    /// Whether the next block has yet to come from our side.
    pub(super) is_starved: bool,
    /// How often each multihash was sent and not confirmed; the daemon may answer with another codec.
    unconfirmed: HashMap<Multihash<64>, usize>,
    n_unconfirmed: usize,
    /// The same of spare blocks, which need no confirmation and may have one.
    spare: HashMap<Multihash<64>, usize>,
    /// Whether the last part was sent.
    is_whole: bool,
}

impl Sent {
    pub(super) fn new() -> Self {
        Self {
            moved_at: Instant::now(),
            is_starved: false,
            unconfirmed: HashMap::new(),
            n_unconfirmed: 0,
            spare: HashMap::new(),
            is_whole: false,
        }
    }

    /// Notes blocks that are about to be sent.
    fn begin(&mut self, batch: &[Block]) {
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

    pub(super) fn verdict(&self) -> Result<(), Error> {
        if !self.is_whole {
            return Err(Error::Reply(
                "block/put: the daemon ended its reply before all blocks were sent".into(),
            ));
        }
        if self.n_unconfirmed > 0 {
            let text =
                format!("block/put: the daemon did not confirm {} of the blocks sent", self.n_unconfirmed);
            return Err(Error::Reply(text));
        }
        Ok(())
    }
}

/// Counts a hash down; whether it was there.
fn take(counts: &mut HashMap<Multihash<64>, usize>, hash: &Multihash<64>) -> bool {
    let Some(n) = counts.get_mut(hash) else { return false };
    *n -= 1;
    if *n == 0 {
        counts.remove(hash);
    }
    true
}

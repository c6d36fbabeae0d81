//! Keeps the share of a response equal to the memory that it holds while it is sent.
//!
//! The download of a file holds one block, and reads the next only when that has been sent. It
//! reads ahead only while its client is fast and the budget has memory to spare.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_http::admission::Share;
use cluster_http::respond::{Body, BodyError, Response};
use futures::stream;
use http::header::CONTENT_LENGTH;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame};
use ipld::read::unixfs::{PREFETCH, Prefetch};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

/// Number of blocks that a response holds if it reads ahead, including those that are being sent.
pub(super) const HELD_BLOCKS: u64 = PREFETCH as u64 + 2;

/// The memory of a connection and its request, apart from the content.
pub(super) const CONNECTION_BYTES: u64 = 64 << 10;

/// The smallest block size that is assumed. It is the default chunk size of files.
const MIN_BLOCK_BYTES: u64 = 256 << 10;

/// A client is fast if it takes a block within the first time, and slow if it needs the second.
const FAST_WITHIN: Duration = Duration::from_millis(100);
const SLOW_AFTER: Duration = Duration::from_millis(500);

/// The memory of one response.
pub(super) struct Reservation {
    pub(super) share: Share,
    pub(super) kind: Kind,
}

/// How the memory of a response changes while it is sent.
pub(super) enum Kind {
    /// The share covers the whole response.
    Whole,
    /// The response always reads ahead.
    Archive,
    File(Pace),
}

/// The read-ahead of a file.
pub(super) struct Pace {
    prefetch: Prefetch,
    range: Range<u64>,
    /// Limits the downloads that read ahead.
    permits: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
    /// Number of blocks that the response may hold at present.
    n_blocks: u64,
}

impl Pace {
    pub(super) fn new(prefetch: Prefetch, range: Range<u64>, permits: Arc<Semaphore>) -> Self {
        Self {
            prefetch,
            range,
            permits,
            permit: None,
            n_blocks: 1,
        }
    }

    /// Adapts to the time that the client took for the last block.
    fn follow(&mut self, took: Duration, share: &Share, block_bytes: u64) {
        if took >= SLOW_AFTER {
            self.prefetch.set(1);
        }
        if self.prefetch.get() > 1 {
            return;
        }

        // The blocks that were read ahead are sent one by one.
        self.n_blocks = (self.n_blocks - 1).max(1);
        if self.n_blocks > 1 {
            return;
        }

        self.permit = None;
        if took < FAST_WITHIN
            && let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned()
            && share.grow_if_spare(HELD_BLOCKS * block_bytes)
        {
            self.permit = Some(permit);
            self.n_blocks = HELD_BLOCKS;
            self.prefetch.set(PREFETCH);
        }
    }
}

/// Bytes of a response, which keep its share until the connection has sent or dropped them.
struct Piece {
    data: Bytes,
    _share: watch::Receiver<Share>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// A response body on its way to the client.
struct Sending {
    body: Body,
    kind: Kind,
    /// Each piece that has not been sent yet is a receiver.
    share: watch::Sender<Share>,
    n_charged: u64,
    n_sent: u64,
    block_bytes: u64,
    /// When the last piece was passed on, once the size of the blocks is known.
    passed_at: Option<Instant>,
}

impl Reservation {
    /// Makes a response keep this reservation until it has been sent.
    pub(super) fn attach(mut self, response: Response) -> Response {
        let (mut head, body) = response.into_parts();
        if let Some(length) = body.size_hint().exact() {
            head.headers.entry(CONTENT_LENGTH).or_insert(length.into());

            // A range of a block keeps all of the block.
            if head.status != http::StatusCode::PARTIAL_CONTENT {
                self.share.resize(length + CONNECTION_BYTES);
            }
            self.kind = Kind::Whole;
        }

        let sending = Sending {
            body,
            kind: self.kind,
            share: watch::Sender::new(self.share),
            n_charged: 0,
            n_sent: 0,
            block_bytes: MIN_BLOCK_BYTES,
            passed_at: None,
        };
        let frames = stream::unfold(Box::new(sending), |mut sending| async move {
            Some((sending.next().await?, sending))
        });
        Response::from_parts(head, Body::frames(frames))
    }
}

impl Sending {
    async fn next(&mut self) -> Option<Result<Frame<Bytes>, BodyError>> {
        if let Kind::File(pace) = &mut self.kind {
            if pace.prefetch.get() == 1 {
                self.share.closed().await;
            }
            if let Some(at) = self.passed_at {
                pace.follow(at.elapsed(), &self.share.borrow(), self.block_bytes);
            }
        }

        let frame = self.body.frame().await?;
        Some(frame.map(|frame| frame.map_data(|data| self.pass_on(data))))
    }

    /// Returns what the response holds with its next piece, if the piece shows that.
    fn held_with(&self, n_bytes: u64) -> Option<u64> {
        let n_passed = self.n_sent + n_bytes;
        match &self.kind {
            Kind::Whole => None,
            // The first pieces of an archive may be headers.
            Kind::Archive if n_passed < MIN_BLOCK_BYTES => None,
            Kind::Archive => Some(HELD_BLOCKS * self.block_bytes),
            // A piece at either end of a range keeps a block that may be larger.
            Kind::File(pace) if self.n_sent == 0 && pace.range.start > 0 => None,
            Kind::File(pace) if pace.range.start + n_passed >= pace.range.end => None,
            Kind::File(pace) => {
                Some(pace.n_blocks * self.block_bytes + pace.prefetch.link_bytes() as u64)
            }
        }
    }

    fn pass_on(&mut self, data: Bytes) -> Bytes {
        self.block_bytes = self.block_bytes.max(data.len() as u64);
        if let Some(n_content) = self.held_with(data.len() as u64) {
            let n_held = n_content + CONNECTION_BYTES;
            if std::mem::replace(&mut self.n_charged, n_held) != n_held {
                self.share.borrow().resize(n_held);
            }
            self.passed_at = Some(Instant::now());
        }

        self.n_sent += data.len() as u64;
        Bytes::from_owner(Piece {
            data,
            _share: self.share.subscribe(),
        })
    }
}

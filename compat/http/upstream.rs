//! Forwarding of an upstream server's response body, with small pieces coalesced.
//!
//! Kubo writes some responses a few bytes at a time. Forwarding each piece as a chunk would cost
//! one write per piece, and waiting for more data would delay long polls. So after a small piece
//! the task yields up to twice, which lets the connection deliver only the data that has already
//! arrived.
//!
//! Kubo sends file content in pieces of 4 KiB. In a long body, the pieces that have arrived
//! together are coalesced too.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use http_body::{Body, Frame, SizeHint};

use super::paced::BULK_BYTES;
use super::pool::{BodyError, Reply};

/// Pieces of at least this size are forwarded without copying if nothing is buffered.
const LARGE: usize = 2048;
/// Number of buffered body bytes at which they are forwarded without waiting for more. It equals
/// the buffer size of Go's reverse proxy.
const MAX_JOINED: usize = 32 << 10;
/// The same limit for a long body, which is one that has exceeded [`BULK_BYTES`].
const MAX_JOINED_IN_BULK: usize = 256 << 10;
/// Maximum number of consecutive times that the task yields to wait for more data.
const MAX_YIELDS: u8 = 2;

type Piece = Option<Result<Frame<Bytes>, BodyError>>;

/// An upstream response body that coalesces small pieces.
pub(super) struct Upstream {
    body: Reply,
    joined: BytesMut,
    pause: Option<BoxFuture<'static, ()>>,
    n_yields: u8,
    /// Number of body bytes received so far.
    n_received: usize,
    /// The trailers, error or end of stream to return after the buffered data.
    next: Option<Piece>,
}

impl Upstream {
    pub(super) fn new(body: Reply) -> Self {
        Self {
            body,
            joined: BytesMut::new(),
            pause: None,
            n_yields: 0,
            n_received: 0,
            next: None,
        }
    }

    /// Creates a body that starts with `first`, a piece that was already read from `body`.
    pub(super) fn with_prefix(first: &Bytes, body: Reply) -> Self {
        Self {
            joined: BytesMut::from(&first[..]),
            ..Self::new(body)
        }
    }

    /// Returns whether the task should yield for more data before it forwards the buffered bytes.
    fn should_wait_for_more(&self, is_bulk: bool) -> bool {
        let has_enough = is_bulk && self.joined.len() >= LARGE;
        self.n_yields < MAX_YIELDS && !has_enough
    }

    fn take(&mut self) -> Poll<Piece> {
        self.n_yields = 0;
        Poll::Ready(Some(Ok(Frame::data(self.joined.split().freeze()))))
    }
}

impl Body for Upstream {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Piece> {
        let this = &mut *self;
        loop {
            if let Some(next) = this.next.take() {
                return Poll::Ready(next);
            }
            if let Some(pause) = &mut this.pause {
                ready!(pause.as_mut().poll(cx));
                this.pause = None;
            }

            let is_bulk = this.n_received > BULK_BYTES;
            let (large, max_joined) = if is_bulk {
                (MAX_JOINED, MAX_JOINED_IN_BULK)
            } else {
                (LARGE, MAX_JOINED)
            };

            let polled = Pin::new(&mut this.body).poll_frame(cx);
            if let Poll::Ready(Some(Ok(frame))) = &polled {
                this.n_received = this
                    .n_received
                    .saturating_add(frame.data_ref().map_or(0, Bytes::len));
            }

            match polled {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) if this.joined.is_empty() && data.len() >= large => {
                        return Poll::Ready(Some(Ok(Frame::data(data))));
                    }
                    Ok(data) => {
                        if is_bulk && this.joined.is_empty() {
                            this.joined.reserve(MAX_JOINED_IN_BULK + MAX_JOINED);
                        }
                        this.joined.extend_from_slice(&data);
                        this.n_yields = 0;
                        if this.joined.len() >= max_joined {
                            return this.take();
                        }
                    }
                    Err(trailers) => this.next = Some(Some(Ok(trailers))),
                },
                Poll::Ready(end) => this.next = Some(end),
                Poll::Pending if this.joined.is_empty() => return Poll::Pending,
                Poll::Pending if this.should_wait_for_more(is_bulk) => {
                    this.n_yields += 1;
                    this.pause = Some(Box::pin(tokio::task::yield_now()));
                }
                Poll::Pending => return this.take(),
            }

            if this.next.is_some() && !this.joined.is_empty() {
                return this.take();
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let is_end = match &self.next {
            None => self.body.is_end_stream(),
            Some(next) => next.is_none(),
        };
        is_end && self.joined.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        let mut hint = self.body.size_hint();
        let buffered = self.joined.len() as u64;
        if let Some(upper) = hint.upper() {
            hint.set_upper(upper + buffered);
        }
        hint.set_lower(hint.lower() + buffered);
        hint
    }
}

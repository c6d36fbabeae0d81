//! Charges long responses and request bodies to `memory_limit`, whichever handler produces them.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, Limited};

use super::client::Client;
use super::pool::Share;
use crate::respond::{Body, BodyError, Response};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Memory of one long response: the buffers towards the client, and those towards the daemon or
/// peer that produces it.
pub const TRANSFER_BYTES: u64 = 1 << 20;

/// A response needs no memory until it has sent this many bytes, so that short responses never
/// wait.
const FREE_BYTES: usize = 16 << 10;

/// A body that is decoded takes up to this multiple of its length, if it has many short strings.
const DECODED_SIZE_FACTOR: u64 = 16;

/// How long a download keeps its memory while its response has not begun. A daemon may search for
/// content for hours.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts a download only when there is memory for it, so that waiting downloads cost the daemon
/// nothing.
pub fn download(mut respond: BoxFuture<'static, Response>) -> BoxFuture<'static, Response> {
    let Some(client) = Client::current() else {
        return respond;
    };
    let Some(memory) = client.memory() else {
        return respond;
    };

    Box::pin(async move {
        let _share = memory.reserve(TRANSFER_BYTES).await;
        if let Ok(response) = tokio::time::timeout(START_TIMEOUT, &mut respond).await {
            return response;
        }

        client.release(&memory);
        respond.await
    })
}

/// Waits until the current request may hold `n_bytes` in all, until its response is complete. A few
/// bytes need no share.
pub async fn hold(n_bytes: u64) {
    let memory = Client::current().and_then(|client| client.memory());
    if let Some(memory) = memory.filter(|_| n_bytes > FREE_BYTES as u64 * DECODED_SIZE_FACTOR) {
        let _kept_by_the_request = memory.reserve(n_bytes).await;
    }
}

/// Reads a request body of up to `limit` bytes, which the caller then decodes. A long one is read
/// only once there is memory for it, and the request keeps that until its response is complete.
pub async fn read_whole<B>(body: B, limit: usize) -> Result<Bytes, BoxError>
where
    B: http_body::Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let memory = Client::current().and_then(|client| client.memory());
    let n_announced = body.size_hint().exact().unwrap_or(0).min(limit as u64);
    let mut body = std::pin::pin!(Limited::new(body, limit));
    let mut whole = Vec::new();

    loop {
        let n_bytes = n_announced.max(whole.len() as u64);
        if let Some(memory) = memory.as_ref().filter(|_| n_bytes > FREE_BYTES as u64) {
            let _share = memory.reserve(n_bytes * DECODED_SIZE_FACTOR).await;
        }

        let Some(frame) = body.frame().await else {
            return Ok(whole.into());
        };
        if let Some(data) = frame?.data_ref() {
            whole.extend_from_slice(data);
        }
    }
}

/// Delays the rest of a long response until there is memory for it.
pub(crate) struct Gate {
    /// `None` if the response needs no share of its own.
    client: Option<Client>,
    is_subscription: bool,
    n_sent: usize,
    share: Option<Share>,
    /// The next frame, and the share that it waits for.
    delayed: Option<(Frame<Bytes>, BoxFuture<'static, Share>)>,
}

impl Gate {
    /// Creates the gate for the current request. A subscription holds its share only while it has
    /// data to send.
    pub(crate) fn new(is_subscription: bool) -> Self {
        let client = Client::current().filter(|client| client.memory().is_some());
        Self {
            client,
            is_subscription,
            n_sent: 0,
            share: None,
            delayed: None,
        }
    }

    pub(crate) const fn is_delaying(&self) -> bool {
        self.delayed.is_some()
    }

    /// Polls `body` for its next frame.
    pub(crate) fn poll_frame(
        &mut self,
        body: &mut Body,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if let Some((_, admitted)) = &mut self.delayed {
            self.share = Some(ready!(admitted.poll_unpin(cx)));
            return Poll::Ready(self.delayed.take().map(|(frame, _)| Ok(frame)));
        }

        let polled = Pin::new(&mut *body).poll_frame(cx);
        let Some(client) = &self.client else {
            return polled;
        };

        match polled {
            Poll::Ready(Some(Ok(frame))) if frame.is_data() && self.share.is_none() => {
                if self.n_sent < FREE_BYTES {
                    self.n_sent += frame.data_ref().map_or(0, Bytes::len);
                    return Poll::Ready(Some(Ok(frame)));
                }

                let Some(memory) = client
                    .memory()
                    .filter(|pool| client.reservation_in(pool).is_none())
                else {
                    self.client = None;
                    return Poll::Ready(Some(Ok(frame)));
                };

                let admitted = async move { memory.take(TRANSFER_BYTES).await }.boxed();
                self.delayed = Some((frame, admitted));
                self.poll_frame(body, cx)
            }
            Poll::Pending if self.is_subscription && !client.0.progress.is_blocked() => {
                self.n_sent = 0;
                self.share = None;
                Poll::Pending
            }
            polled => polled,
        }
    }
}

//! Charges long responses to `memory_limit`, whichever handler produces them.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body::{Body as _, Frame};

use super::client::Client;
use super::pool::Share;
use crate::respond::{Body, BodyError, Response};

/// Memory of one long response: the buffers towards the client, and those towards the daemon or
/// peer that produces it.
pub const TRANSFER_BYTES: u64 = 1 << 20;

/// A response needs no memory until it has sent this many bytes, so that short responses never
/// wait.
const FREE_BYTES: usize = 16 << 10;

/// A request that holds no more than this needs no share.
const MAX_UNCHARGED_BYTES: u64 = 256 << 10;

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
    if let Some(memory) = memory.filter(|_| n_bytes > MAX_UNCHARGED_BYTES) {
        let _kept_by_the_request = memory.reserve(n_bytes).await;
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

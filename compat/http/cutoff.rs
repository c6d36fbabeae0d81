//! Ends a request when its token is revoked or expires.
//!
//! The guard creates a [`Cutoff`] for each request with a scoped token, and passes it to the
//! connection in the extensions of the response. Once the cutoff is due:
//!
//! | state of the request | what happens | enforced by |
//! | --- | --- | --- |
//! | The response has not started. | The handler is dropped, and the client is refused. | [`Cutoff::run`] |
//! | The response is streaming. | It is aborted. A resumable subscription ends normally. | `conn` |
//! | The request body is still arriving. | Reading it fails, whichever task holds it. | `wire` |
//! | The client does not read, or the connection is upgraded. | The connection is closed. | `wire` |
//!
//! No API and no handler has to check a token a second time.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::{BoxFuture, poll_fn};
use parking_lot::Mutex;

/// The moment at which a request loses its authorisation. Clones share their state. Only the task
/// that polled last is woken, which suffices because one task at a time serves a connection. The
/// lock is never held across an await.
#[derive(Clone)]
pub struct Cutoff(Arc<Mutex<State>>);

enum State {
    Waiting(BoxFuture<'static, String>),
    /// The request must end, for this reason.
    Due(String),
    Lifted,
}

impl Cutoff {
    /// Creates a cutoff that is due when `ended` returns the reason.
    #[doc(hidden)]
    pub fn new(ended: BoxFuture<'static, String>) -> Self {
        Self(Arc::new(Mutex::new(State::Waiting(ended))))
    }

    /// Lets a request finish even if its token ends.
    pub fn lift<B>(request: &http::Request<B>) {
        if let Some(Self(state)) = request.extensions().get::<Self>() {
            *state.lock() = State::Lifted;
        }
    }

    /// Returns the reason if the cutoff is due. Otherwise the task is woken when it becomes due.
    pub(super) fn poll_due(&self, cx: &mut Context<'_>) -> Poll<String> {
        let mut state = self.0.lock();
        if let State::Waiting(ended) = &mut *state
            && let Poll::Ready(reason) = ended.poll_unpin(cx)
        {
            *state = State::Due(reason);
        }

        match &*state {
            State::Due(reason) => Poll::Ready(reason.clone()),
            State::Waiting(_) | State::Lifted => Poll::Pending,
        }
    }

    /// Runs `work` until the cutoff is due. Then drops it without polling it again, and returns the
    /// reason.
    #[doc(hidden)]
    pub async fn run<T>(&self, mut work: BoxFuture<'static, T>) -> Result<T, String> {
        poll_fn(|cx| match self.poll_due(cx) {
            Poll::Ready(reason) => Poll::Ready(Err(reason)),
            Poll::Pending => work.poll_unpin(cx).map(Ok),
        })
        .await
    }
}

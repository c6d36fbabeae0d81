//! The runtime of openraft: Tokio, with timeouts that a call can lift.
//!
//! openraft cancels a vote request after `election_timeout_min`. That setting must be below
//! `election_timeout_max`, which is the leader lease, so it is too short for a voter with a slow
//! disk. A longer lease would delay every failover.

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use tokio::time::Sleep;

tokio::task_local! {
    /// Whether the call that a [`Timeout`] is polling has lifted that timeout.
    static IS_LIFTED: Cell<bool>;
}

/// Lifts the timeout that openraft has put around the current call. The caller must bound its wait
/// in another way.
pub(super) fn lift_timeout() {
    let lifted = IS_LIFTED.try_with(|is_lifted| is_lifted.set(true));
    debug_assert!(lifted.is_ok(), "the call must be under a timeout");
}

#[derive(Debug, thiserror::Error)]
#[error("deadline has elapsed")]
pub(super) struct Elapsed;

/// A call with a deadline, which [`lift_timeout`] removes.
pub(super) struct Timeout<F> {
    call: Pin<Box<F>>,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<F> Timeout<F> {
    fn new(deadline: Sleep, call: F) -> Self {
        Self {
            call: Box::pin(call),
            deadline: Some(Box::pin(deadline)),
        }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = IS_LIFTED.sync_scope(Cell::new(false), || {
            let polled = self.call.as_mut().poll(context);
            if IS_LIFTED.with(Cell::get) {
                self.deadline = None;
            }
            polled
        });
        if polled.is_ready() {
            return polled.map(Ok);
        }

        let Some(deadline) = &mut self.deadline else {
            return Poll::Pending;
        };
        ready!(deadline.as_mut().poll(context));
        Poll::Ready(Err(Elapsed))
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = tokio::time::Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = tokio::sync::oneshot::error::RecvError;
    type OneshotReceiver<T: OptionalSend> = tokio::sync::oneshot::Receiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // The simulation orders the wake-ups of all tasks.
        #[cfg(test)]
        let future = base::task::wake_order::Ordered::new(future);
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        limit: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout::new(tokio::time::sleep(limit), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout::new(tokio::time::sleep_until(deadline), future)
    }

    fn is_panic(failure: &Self::JoinError) -> bool {
        failure.is_panic()
    }

    /// This generator needs no seed: openraft uses it only for its election timeout, whose range
    /// has a single value.
    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}

//! Runs jobs on Tokio's blocking threads.
//!
//! Tokio compiles a whole task for each type of job and of result. Both types are erased here, so
//! that a hundred callers share one.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use futures::future::{self, Either, Ready};
use tokio::task::{JoinError, JoinHandle};

use super::wake_order;

type AnyResult = Box<dyn Any + Send>;
type AnyJob = Either<JoinHandle<AnyResult>, Ready<Result<AnyResult, JoinError>>>;

/// The result of [`spawn_blocking`]. Dropping it does not stop the job.
pub struct Blocking<R> {
    job: AnyJob,
    result: PhantomData<fn() -> R>,
}

/// Starts `job` on a blocking thread. A simulation runs it in place instead, because another thread
/// would make the order of events depend on more than the seed. So the job must not wait for a
/// task.
pub fn spawn_blocking<R: Send + 'static>(job: impl FnOnce() -> R + Send + 'static) -> Blocking<R> {
    Blocking {
        job: start(Box::new(move || Box::new(job()))),
        result: PhantomData,
    }
}

fn start(job: Box<dyn FnOnce() -> AnyResult + Send>) -> AnyJob {
    if wake_order::is_seeded() {
        Either::Right(future::ready(Ok(job())))
    } else {
        Either::Left(tokio::task::spawn_blocking(job))
    }
}

impl<R: 'static> Future for Blocking<R> {
    type Output = Result<R, JoinError>;

    #[allow(clippy::expect_used, reason = "only `spawn_blocking` makes this type")]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.job.poll_unpin(cx);
        polled.map_ok(|result| *result.downcast().expect("the job returns an `R`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn job_returns_its_result_or_its_panic() {
        assert_eq!(spawn_blocking(|| vec![1, 2]).await.unwrap(), [1, 2]);

        let failure = spawn_blocking::<()>(|| panic!("a bug")).await.unwrap_err();
        assert!(failure.is_panic());
    }
}

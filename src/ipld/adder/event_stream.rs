//! Turns a running import into a stream of its events.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use cluster_types::ImportEvent;
use futures::future::BoxFuture;
use futures::stream::Stream;
use tokio::sync::mpsc;

use super::Error;

/// The event stream of an import. The import makes progress only while the stream is polled.
pub(super) struct Import {
    work: Option<BoxFuture<'static, Result<(), Error>>>,
    outputs: mpsc::Receiver<ImportEvent>,
    failure: Option<Error>,
}

impl Import {
    /// Creates the stream of the events that `work` sends to `outputs`, followed by its error if it
    /// fails.
    pub(super) fn new(
        work: BoxFuture<'static, Result<(), Error>>,
        outputs: mpsc::Receiver<ImportEvent>,
    ) -> Self {
        Self {
            work: Some(work),
            outputs,
            failure: None,
        }
    }
}

impl Stream for Import {
    type Item = Result<ImportEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match self.outputs.poll_recv(cx) {
                Poll::Ready(Some(output)) => return Poll::Ready(Some(Ok(output))),
                // The import has finished and all its events have been delivered.
                Poll::Ready(None) if self.work.is_none() => {
                    return Poll::Ready(self.failure.take().map(Err));
                }
                Poll::Ready(None) | Poll::Pending => {}
            }

            let Some(work) = &mut self.work else {
                return Poll::Pending;
            };
            // If polling the import sent an event, the event channel has already woken this task,
            // so no event is missed.
            let result = ready!(work.as_mut().poll(cx));
            self.work = None;
            self.failure = result.err();
        }
    }
}

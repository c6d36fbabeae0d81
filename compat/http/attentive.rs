//! A client stream that keeps reading after a write has failed.
//!
//! A server may respond and close the connection before it has read the whole request, for example
//! if its disk is full. The client's write then fails while the response is still unread, so the
//! write error is deferred: it is reported only if no response arrives.
//!
//! The stream also records whether any bytes were received, and adds both socket addresses to I/O
//! errors, as Go does.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use cluster_types::go::system::error_text;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream wrapper that defers write errors so that a server's early response can still be read.
#[derive(Debug)]
pub struct Attentive<S> {
    stream: S,
    write_state: WriteState,
    has_received: Arc<AtomicBool>,
    /// Socket addresses for error messages, as in `tcp 127.0.0.1:1->127.0.0.1:2`. Empty if they are
    /// unknown.
    ends: String,
}

#[derive(Debug)]
enum WriteState {
    /// No write to the stream has failed so far.
    Open,
    /// A write has failed, and no bytes have been received since.
    Failed(io::Error),
    /// A write has failed, and a later read has cleared the stored write error.
    ErrorConsumed,
}

impl<S> Attentive<S> {
    /// Wraps `stream` so that a server's response can still be read after a write has failed. Error
    /// messages do not include socket addresses.
    pub fn new(stream: S) -> Self {
        Self::between(stream, String::new())
    }

    /// Like `new`, but includes the socket addresses `ends` in error messages.
    pub(super) fn between(stream: S, ends: String) -> Self {
        Self {
            stream,
            write_state: WriteState::Open,
            has_received: Arc::default(),
            ends,
        }
    }

    /// Returns a flag that is set when bytes arrive. The caller clears it before each request.
    pub(super) fn has_received(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_received)
    }

    fn with_addresses(&self, call: &str, error: io::Error) -> io::Error {
        if error.raw_os_error().is_none() {
            return error;
        }

        let cause = error_text(&error);
        let text = if self.ends.is_empty() {
            cause
        } else {
            format!("{call} {}: {call}: {cause}", self.ends)
        };
        io::Error::new(error.kind(), text)
    }
}

impl<S: AsyncWrite + Unpin> Attentive<S> {
    fn write(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if !matches!(self.write_state, WriteState::Open) {
            // Writes stay pending after a failed write. No waker is needed, because the pending
            // read wakes the task and ends the connection.
            return Poll::Pending;
        }

        match write(Pin::new(&mut self.stream), cx) {
            Poll::Ready(Err(error))
                if matches!(
                    error.kind(),
                    io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
                ) =>
            {
                self.write_state = WriteState::Failed(self.with_addresses("write", error));
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            polled => polled.map_err(|error| self.with_addresses("write", error)),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Attentive<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = std::task::ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        let has_data = buf.filled().len() > before;
        if has_data {
            self.has_received.store(true, Ordering::Relaxed);
        }

        // The first read after a failed write takes the error, and reports it if nothing arrived.
        if matches!(self.write_state, WriteState::Failed(_))
            && let WriteState::Failed(error) =
                std::mem::replace(&mut self.write_state, WriteState::ErrorConsumed)
            && !has_data
        {
            return Poll::Ready(Err(error));
        }

        Poll::Ready(read.map_err(|error| self.with_addresses("read", error)))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Attentive<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.write(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write(cx, |stream, cx| stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.write_state {
            WriteState::Open => Pin::new(&mut self.stream).poll_flush(cx),
            WriteState::Failed(_) | WriteState::ErrorConsumed => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.write_state {
            WriteState::Open => Pin::new(&mut self.stream).poll_shutdown(cx),
            WriteState::Failed(_) | WriteState::ErrorConsumed => Poll::Ready(Ok(())),
        }
    }
}

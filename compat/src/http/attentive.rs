//! A client stream that keeps reading after a write has failed.
//!
//! A server may respond and close the connection before it has read the whole request, for example if its disk is full.
//! The client's write then fails while the response is still unread, so the write error is deferred: it is reported
//! only if no response arrives.
//!
//! The stream also records whether any bytes were received, and adds both socket addresses to I/O errors, as Go does.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::go::system::error_text;

/// A stream wrapper that defers write errors so that a server's early response can still be read.
#[derive(Debug)]
pub struct Attentive<S> {
    stream: S,
    written: Written,
    has_received: Arc<AtomicBool>,
    /// Socket addresses for error messages, as in `tcp 127.0.0.1:1->127.0.0.1:2`. Empty if they are unknown.
    ends: String,
}

#[derive(Debug)]
enum Written {
    /// No write has failed.
    Open,
    /// A write has failed, and no bytes have been received since.
    Lost(io::Error),
    /// A write has failed, and a later read has consumed the deferred error.
    Answered,
}

impl<S> Attentive<S> {
    /// Wraps `stream`. Error messages do not include socket addresses.
    pub fn new(stream: S) -> Self {
        Self::between(stream, String::new())
    }

    /// Wraps `stream` and includes the socket addresses `ends` in error messages.
    pub(super) fn between(stream: S, ends: String) -> Self {
        Self { stream, written: Written::Open, has_received: Arc::default(), ends }
    }

    /// Returns a flag that is set when bytes arrive. The caller clears it before each request.
    pub(super) fn has_received(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.has_received)
    }

    fn name(&self, call: &str, error: io::Error) -> io::Error {
        if error.raw_os_error().is_none() {
            return error;
        }
        let cause = error_text(&error);
        let text =
            if self.ends.is_empty() { cause } else { format!("{call} {}: {call}: {cause}", self.ends) };
        io::Error::new(error.kind(), text)
    }
}

impl<S: AsyncWrite + Unpin> Attentive<S> {
    fn write(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if !matches!(self.written, Written::Open) {
            // No waker is needed here: the pending read wakes the task and ends the connection.
            return Poll::Pending;
        }
        match write(Pin::new(&mut self.stream), cx) {
            Poll::Ready(Err(error))
                if matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) =>
            {
                self.written = Written::Lost(self.name("write", error));
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            written => written.map_err(|error| self.name("write", error)),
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
        let has_come = buf.filled().len() > before;
        if has_come {
            self.has_received.store(true, Ordering::Relaxed);
        }
        if matches!(self.written, Written::Lost(_))
            && let Written::Lost(error) = std::mem::replace(&mut self.written, Written::Answered)
            && !has_come
        {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(read.map_err(|error| self.name("read", error)))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Attentive<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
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
        match self.written {
            Written::Open => Pin::new(&mut self.stream).poll_flush(cx),
            Written::Lost(_) | Written::Answered => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.written {
            Written::Open => Pin::new(&mut self.stream).poll_shutdown(cx),
            Written::Lost(_) | Written::Answered => Poll::Ready(Ok(())),
        }
    }
}

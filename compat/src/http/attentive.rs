//! A connection that is read on after nothing more can be written.
//!
//! A server may answer a request before it has read it, and go: the disk is full, a path is wrong. Writing fails then,
//! while the answer waits to be read. So a failed write is kept back until the other side's answer has been read.
//!
//! It also notes that something was received, and names both ends in errors of the system, as Go does.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::go::system::error_text;

/// See the module.
#[derive(Debug)]
pub struct Attentive<S> {
    stream: S,
    written: Written,
    has_received: Arc<AtomicBool>,
    /// `tcp 127.0.0.1:1->127.0.0.1:2`; empty where the ends have no names.
    ends: String,
}

#[derive(Debug)]
enum Written {
    /// All is well.
    Open,
    /// Nothing has come since writing failed.
    Lost(io::Error),
    /// Something has come since.
    Answered,
}

impl<S> Attentive<S> {
    /// The same stream, listened to until its end.
    pub fn new(stream: S) -> Self {
        Self::between(stream, String::new())
    }

    /// The same, whose errors name the two ends.
    pub(super) fn between(stream: S, ends: String) -> Self {
        Self { stream, written: Written::Open, has_received: Arc::default(), ends }
    }

    /// Set when bytes arrive; the reader of an answer resets it first.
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
            // reading wakes the task, and ends the connection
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

//! An I/O adapter between a socket and hyper that makes the server behave like Go's.
//!
//! [`Wire`] buffers each request head until it is complete, validates it as Go's server does, and
//! passes it to hyper with a `TE: trailers` header (see [`head`](super::head)). Request bodies pass
//! through unchanged, and only their end is tracked. In responses, `Wire` restores the `Trailer`
//! header that hyper removes if the body is not chunked. It also enforces the connection's
//! timeouts, which hyper lacks.
//!
//! hyper cancels a request at end of input, but a client may half-close the connection and wait for
//! the response. So `Wire` withholds the end of input while a response is in flight, until nothing
//! has been written for `half_closed_grace`. The work for a disconnected client ends with that
//! timeout or with a failed write.
//!
//! `Wire` and the hyper service communicate through [`Shared`] and
//! [`Exchange`](super::exchange::Exchange).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::admission::HeadCharge;
use super::exchange::{MODE_RAW, MODE_UPGRADE_PENDING, Rewrite, Shared};
use super::head::{self, ChunkScanner, Framing, Head, HeadError};
use super::options::ConnOptions;
use super::tls_hello;

/// Bytes by which a request head may exceed `max_header_bytes`, as in Go's server.
const HEAD_SLACK: usize = 4096;
/// Number of bytes read from the socket at a time while the request line and headers are
/// incomplete.
const HEAD_READ: usize = 8192;
/// How long a connection that closes with unread input stays half open, so that the last response
/// is not lost.
const LINGER: Duration = Duration::from_millis(500);
/// How long to wait for the rest of a TLS ClientHello before responding with 400.
const TLS_HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a connection's input, which determines how the next bytes are treated.
enum Input {
    /// Reading a request head, of which `scanned` bytes have been searched for its end.
    Head { scanned: usize },
    /// Reading a body of known length. Holds the remaining bytes.
    Sized(u64),
    /// The connection is reading a request body with chunked encoding.
    Chunked(ChunkScanner),
    /// The connection has been upgraded to another protocol, so its bytes pass through unparsed.
    Raw,
    /// The request head was invalid. The error response is sent once all earlier responses have
    /// been written.
    Refused(HeadError),
    /// Closing: writing the rest of the error response, shutting down the write side, then waiting
    /// for the client to close.
    Ending { left: Bytes, closed: bool },
    /// The connection is finished, and no more input is read from it.
    Closed,
}

/// The timeout that the read timer currently tracks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Timeout {
    Head,
    Hello,
    Idle,
    Body,
    Linger,
    HalfClosed,
}

/// What the reader does after a step of reading a request head.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HeadStep {
    /// It continues in the current [`Input`] state.
    Continue,
    /// It reports the end of input to hyper.
    EndOfInput,
}

/// A socket wrapper that adds the request validation and the timeouts of Go's HTTP server.
pub(super) struct Wire<S> {
    io: S,
    shared: Arc<Shared>,
    options: ConnOptions,
    buffer: BytesMut,
    head_charge: HeadCharge,
    /// Number of bytes at the start of `buffer` that are ready to be passed to hyper.
    ready: usize,
    input: Input,
    is_first: bool,
    /// Set once the client has half-closed: the time of the end of input, or of the latest write
    /// after it.
    half_closed: Option<Instant>,
    head_since: Instant,
    timer: Option<(Timeout, Pin<Box<Sleep>>)>,
    write_timer: Option<Pin<Box<Sleep>>>,
    /// Rewritten response bytes that have not yet been written to the socket.
    output: BytesMut,
    write_blocked: bool,
    /// Whether the last write or flush made no progress.
    is_stalled: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Wire<S> {
    pub(super) fn new(io: S, shared: Arc<Shared>, options: ConnOptions) -> Self {
        Self {
            io,
            head_charge: HeadCharge::new(Arc::clone(&shared)),
            shared,
            options,
            buffer: BytesMut::new(),
            ready: 0,
            input: Input::Head { scanned: 0 },
            is_first: true,
            half_closed: None,
            head_since: Instant::now(),
            timer: None,
            write_timer: None,
            output: BytesMut::new(),
            write_blocked: false,
            is_stalled: false,
        }
    }

    /// Polls the read timer for the timeout kind `limit`. The timer is set to the deadline `at`
    /// unless it is already running for that kind.
    fn poll_timeout(
        &mut self,
        cx: &mut Context<'_>,
        limit: Timeout,
        at: Option<Instant>,
    ) -> Poll<()> {
        let Some(at) = at else {
            self.timer = None;
            return Poll::Pending;
        };

        let sleep = match &mut self.timer {
            Some((current, sleep)) if *current == limit => sleep,
            timer => {
                let (_, sleep) = timer.insert((limit, Box::pin(tokio::time::sleep_until(at))));
                sleep
            }
        };
        sleep.as_mut().poll(cx)
    }

    /// Reads from the socket into the buffer. `Ok(0)` means end of input.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let before = self.buffer.len();
        let mut chunk = [std::mem::MaybeUninit::uninit(); HEAD_READ];
        let mut read = ReadBuf::uninit(&mut chunk);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut read))?;
        self.buffer.extend_from_slice(read.filled());
        self.head_charge.grow_to(self.buffer.len());
        Poll::Ready(Ok(self.buffer.len() - before))
    }

    /// Continues reading and validating the request line and headers.
    fn poll_head(&mut self, cx: &mut Context<'_>, scanned: usize) -> Poll<io::Result<HeadStep>> {
        match self.shared.mode.load(Ordering::Acquire) {
            MODE_RAW => {
                self.input = Input::Raw;
                self.head_charge.release();
                self.timer = None;
                return Poll::Ready(Ok(HeadStep::Continue));
            }
            MODE_UPGRADE_PENDING => return self.poll_upgrade_pending(cx),
            _ => {}
        }

        if let Some(end) = head::end_of_head(&self.buffer, scanned) {
            self.on_complete_head(end);
            return Poll::Ready(Ok(HeadStep::Continue));
        }

        // The head is incomplete, but it may already be invalid, or be a TLS ClientHello.
        let hello_left = tls_hello::missing_bytes(&self.buffer);
        let refusal = match hello_left {
            Some(0) => Some(head::BAD_REQUEST),
            Some(_) => None,
            None if self.buffer.len() > self.max_head() => Some(head::TOO_LARGE),
            None => head::early_refusal(&self.buffer, scanned),
        };
        if let Some(refusal) = refusal {
            self.input = Input::Refused(refusal);
            return Poll::Ready(Ok(HeadStep::Continue));
        }

        self.input = Input::Head {
            scanned: self.buffer.len(),
        };
        if self.half_closed.is_some() {
            return self.poll_half_closed(cx);
        }

        match self.poll_fill(cx) {
            Poll::Ready(Ok(0)) => self.poll_half_closed(cx),
            Poll::Ready(Ok(_)) => Poll::Ready(Ok(HeadStep::Continue)),
            Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
            Poll::Pending if hello_left.is_some() => {
                let at = Instant::now() + TLS_HELLO_TIMEOUT;
                ready!(self.poll_timeout(cx, Timeout::Hello, Some(at)));
                self.input = Input::Refused(head::BAD_REQUEST);
                Poll::Ready(Ok(HeadStep::Continue))
            }
            Poll::Pending => self.poll_head_timeouts(cx),
        }
    }

    /// Refuses the request head in the first `end` bytes of the buffer, or hands it to hyper.
    fn on_complete_head(&mut self, end: usize) {
        if end > self.max_head() {
            self.input = Input::Refused(head::TOO_LARGE);
            return;
        }

        match head::read(&self.buffer[..end]) {
            Ok(head) => self.hand_over(head, end),
            Err(refusal) => self.input = Input::Refused(refusal),
        }
    }

    /// Withholds the end of input from hyper while a response is in flight and still making
    /// progress.
    fn poll_half_closed(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<HeadStep>> {
        let grace = self.options.half_closed_grace;
        while self.shared.in_flight.load(Ordering::Acquire) > 0 {
            let since = *self.half_closed.get_or_insert_with(Instant::now);
            // A write may have moved the deadline since the timer was set, so the elapsed time is
            // checked again.
            ready!(self.poll_timeout(cx, Timeout::HalfClosed, Some(since + grace)));
            self.timer = None;
            if since.elapsed() >= grace {
                break;
            }
        }
        Poll::Ready(Ok(HeadStep::EndOfInput))
    }

    fn max_head(&self) -> usize {
        self.options.max_header_bytes + HEAD_SLACK
    }

    /// Enforces the idle timeout and the header timeout. Both are suspended while a response is in
    /// flight.
    fn poll_head_timeouts(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<HeadStep>> {
        if self.shared.in_flight.load(Ordering::Acquire) > 0 {
            self.timer = None;
            return Poll::Pending;
        }

        let now = Instant::now();
        if self.buffer.is_empty() && !self.is_first {
            let limit = first_set(&[self.options.idle_timeout, self.options.read_timeout]);
            ready!(self.poll_timeout(cx, Timeout::Idle, limit.map(|limit| now + limit)));
            return Poll::Ready(Ok(HeadStep::EndOfInput));
        }

        if !matches!(self.timer, Some((Timeout::Head, _))) && !self.is_first {
            self.head_since = now;
        }
        let limit = first_set(&[self.options.read_header_timeout, self.options.read_timeout]);
        let since = self.head_since;
        ready!(self.poll_timeout(cx, Timeout::Head, limit.map(|limit| since + limit)));

        if self.buffer.is_empty() || self.buffer.contains(&b'\n') {
            return Poll::Ready(Ok(HeadStep::EndOfInput));
        }
        self.input = Input::Refused(head::BAD_REQUEST);
        Poll::Ready(Ok(HeadStep::Continue))
    }

    /// Watches for the end of input, without parsing, while an upgrade request awaits its response.
    fn poll_upgrade_pending(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<HeadStep>> {
        while self.half_closed.is_none() {
            if self.buffer.len() >= self.max_head() {
                return Poll::Pending;
            }
            if ready!(self.poll_fill(cx))? == 0 {
                break;
            }
        }
        self.poll_half_closed(cx)
    }

    /// Replaces the request head at the start of the buffer by the modified one, and marks it as
    /// ready for hyper.
    fn hand_over(&mut self, head: Head, end: usize) {
        self.ready = head.bytes.len();
        let rest = self.buffer.split_off(end);
        self.buffer = head.bytes;
        self.buffer.unsplit(rest);
        self.head_charge.release();

        self.input = match head.framing {
            Framing::Length(0) => Input::Head { scanned: 0 },
            Framing::Length(length) => Input::Sized(length),
            Framing::Chunked => Input::Chunked(ChunkScanner::START),
        };

        // `read_timeout` counts from the start of the request head, or from the accept for the
        // first request.
        if !self.is_first && !matches!(self.timer, Some((Timeout::Head, _))) {
            self.head_since = Instant::now();
        }
        self.is_first = false;
        self.timer = None;
        self.write_timer = first_set(&[self.options.write_timeout])
            .map(|limit| Box::pin(tokio::time::sleep(limit)));

        let target = (head.raw_target, head.more_args);
        self.shared.targets.lock().push_back(target);
        self.shared.in_flight.fetch_add(1, Ordering::AcqRel);
        if head.upgrade {
            self.shared
                .mode
                .store(MODE_UPGRADE_PENDING, Ordering::Release);
        }
    }

    /// Reads request body bytes directly into hyper's buffer.
    fn poll_body(&mut self, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        let polled = Pin::new(&mut self.io).poll_read(cx, out);
        let is_paused = polled.is_pending() && !matches!(self.input, Input::Raw);
        self.shared.admission.set_paused(is_paused);
        match polled {
            Poll::Pending => {
                let at =
                    first_set(&[self.options.read_timeout]).map(|limit| self.head_since + limit);
                ready!(self.poll_timeout(cx, Timeout::Body, at));
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    self.options.read_timeout_message(),
                )));
            }
            Poll::Ready(Err(e)) => return Poll::Ready(Err(e)),
            Poll::Ready(Ok(())) => {}
        }

        let read = &out.filled()[before..];
        let consumed = match &mut self.input {
            Input::Sized(left) => {
                let consumed = read.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= consumed as u64;
                consumed
            }
            Input::Chunked(chunks) => chunks.advance(read),
            _ => read.len(),
        };

        // Bytes after the end of the body belong to the next request.
        self.buffer.extend_from_slice(&read[consumed..]);
        out.set_filled(before + consumed);
        self.end_of_body();
        Poll::Ready(Ok(()))
    }

    /// Marks the buffered bytes that belong to the request body as ready for hyper.
    fn take_buffered_body(&mut self) {
        match &mut self.input {
            Input::Sized(left) => {
                self.ready = self
                    .buffer
                    .len()
                    .min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= self.ready as u64;
            }
            Input::Chunked(chunks) => self.ready = chunks.advance(&self.buffer),
            _ => {}
        }
        self.end_of_body();
    }

    fn end_of_body(&mut self) {
        if matches!(
            self.input,
            Input::Sized(0) | Input::Chunked(ChunkScanner::Done)
        ) {
            self.input = Input::Head { scanned: 0 };
            self.timer = None;
        }
    }

    /// Writes the error response, shuts down the write side, and waits up to `LINGER` for the
    /// client to close.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Input::Ending { left, closed } = &mut self.input else {
            return Poll::Ready(Ok(()));
        };

        while !left.is_empty() {
            let n = ready!(Pin::new(&mut self.io).poll_write(cx, left))?;
            if n == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            left.advance(n);
        }

        if !*closed {
            ready!(Pin::new(&mut self.io).poll_shutdown(cx))?;
            *closed = true;
        }

        let mut sink = [0_u8; 4096];
        loop {
            let mut read = ReadBuf::new(&mut sink);
            match Pin::new(&mut self.io).poll_read(cx, &mut read) {
                Poll::Ready(Ok(())) if !read.filled().is_empty() => {}
                Poll::Ready(_) => break,
                Poll::Pending => {
                    let at = Instant::now() + LINGER;
                    ready!(self.poll_timeout(cx, Timeout::Linger, Some(at)));
                    break;
                }
            }
        }

        self.input = Input::Closed;
        Poll::Ready(Ok(()))
    }

    /// Enforces the request's cutoff and the write timeout.
    fn check_writable(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let authorised = self.shared.check_cutoff(cx);
        if self.shared.mode.load(Ordering::Acquire) == MODE_RAW {
            return authorised;
        }

        // After the cutoff, only a client that keeps reading gets the refusal or the end of its
        // subscription.
        if self.is_stalled {
            authorised?;
        }

        match &mut self.write_timer {
            Some(timer) => match timer.as_mut().poll(cx) {
                Poll::Ready(()) => Err(io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")),
                Poll::Pending => Ok(()),
            },
            None => Ok(()),
        }
    }

    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let polled = Pin::new(&mut self.io).poll_write(cx, &self.output);
            let n = ready!(self.note_progress(polled))?;
            if n == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.output.advance(n);
            self.extend_half_closed_grace();
        }
        Poll::Ready(Ok(()))
    }

    /// Records since when writes have been blocked. The listener uses that time to choose a
    /// connection to evict.
    fn note_progress<T>(&mut self, polled: Poll<T>) -> Poll<T> {
        let was_stalled = std::mem::replace(&mut self.is_stalled, polled.is_pending());
        if was_stalled != self.is_stalled {
            self.shared.progress.set_blocked(self.is_stalled);
        }
        polled
    }

    /// Restarts the inactivity timeout of a half-closed connection. Called after a successful
    /// write.
    fn extend_half_closed_grace(&mut self) {
        if let Some(since) = &mut self.half_closed {
            *since = Instant::now();
        }
    }

    /// Records whether a write was complete. If writes become unblocked, wakes the reader, which
    /// may be waiting to send an error response.
    fn record_write(
        &mut self,
        polled: Poll<io::Result<usize>>,
        given: usize,
    ) -> Poll<io::Result<usize>> {
        let was_blocked = self.write_blocked;
        self.write_blocked = !matches!(polled, Poll::Ready(Ok(n)) if n >= given);

        if matches!(polled, Poll::Ready(Ok(1..))) {
            self.extend_half_closed_grace();
        }
        if was_blocked && !self.write_blocked {
            self.shared.reader.wake();
        }
        self.note_progress(polled)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Wire<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.shared.reader.register(cx.waker());

        loop {
            // A request head that is ready belongs to the next request, to which the cutoff does
            // not apply.
            if this.ready == 0
                && matches!(this.input, Input::Sized(_) | Input::Chunked(_) | Input::Raw)
            {
                this.shared.check_cutoff(cx)?;
            }

            if this.ready > 0 {
                let n = this.ready.min(out.remaining());
                out.put_slice(&this.buffer[..n]);
                this.buffer.advance(n);
                this.ready -= n;
                return Poll::Ready(Ok(()));
            }

            match &this.input {
                Input::Head { scanned } => {
                    let scanned = *scanned;
                    if ready!(this.poll_head(cx, scanned))? == HeadStep::EndOfInput {
                        return Poll::Ready(Ok(()));
                    }
                }
                Input::Sized(_) | Input::Chunked(_) if !this.buffer.is_empty() => {
                    this.take_buffered_body();
                }
                Input::Raw if !this.buffer.is_empty() => this.ready = this.buffer.len(),
                Input::Sized(_) | Input::Chunked(_) | Input::Raw => return this.poll_body(cx, out),
                Input::Refused(refusal) => {
                    if this.shared.in_flight.load(Ordering::Acquire) > 0 || this.write_blocked {
                        return Poll::Pending;
                    }
                    this.input = Input::Ending {
                        left: refusal.to_bytes(),
                        closed: false,
                    };
                }
                Input::Ending { .. } => ready!(this.poll_end(cx))?,
                Input::Closed => return Poll::Ready(Ok(())),
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Wire<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.check_writable(cx)?;
        ready!(this.poll_output(cx))?;

        if let Some((from, to)) = Rewrite::from_bits(this.shared.rewrite.load(Ordering::Acquire)) {
            if let Some(at) = find(bytes, from) {
                this.shared.rewrite.store(0, Ordering::Release);
                this.output.extend_from_slice(&bytes[..at]);
                this.output.extend_from_slice(to);
                this.output.extend_from_slice(&bytes[at + from.len()..]);
                return match this.poll_output(cx) {
                    Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
                    _ => Poll::Ready(Ok(bytes.len())),
                };
            }

            // This write does not contain the response header that must be rewritten. Buffer the
            // bytes unchanged and look for the header again in the next write.
            this.output.extend_from_slice(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }

        let polled = Pin::new(&mut this.io).poll_write(cx, bytes);
        this.record_write(polled, bytes.len())
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.shared.rewrite.load(Ordering::Acquire) != 0 || !self.output.is_empty() {
            let first = slices
                .iter()
                .find(|slice| !slice.is_empty())
                .map_or(&[][..], |slice| &**slice);
            return self.poll_write(cx, first);
        }

        let this = self.get_mut();
        this.check_writable(cx)?;
        let given = slices.iter().map(|slice| slice.len()).sum();
        let polled = Pin::new(&mut this.io).poll_write_vectored(cx, slices);
        this.record_write(polled, given)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_output(cx))?;
        let polled = Pin::new(&mut this.io).poll_flush(cx);
        this.note_progress(polled)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_output(cx))?;
        match this.input {
            // The request body is unread. Closing now would reset the connection, and the client
            // could lose the response.
            Input::Sized(_) | Input::Chunked(_) => {
                this.timer = None;
                this.input = Input::Ending {
                    left: Bytes::new(),
                    closed: false,
                };
                this.poll_end(cx)
            }
            Input::Ending { .. } => this.poll_end(cx),
            _ => Pin::new(&mut this.io).poll_shutdown(cx),
        }
    }
}

/// Returns the first non-zero duration in `limits`, or `None` if all are zero.
fn first_set(limits: &[Duration]) -> Option<Duration> {
    limits.iter().copied().find(|limit| !limit.is_zero())
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes
        .windows(wanted.len())
        .position(|window| window == wanted)
}

//! Response bodies and helpers for JSON and streaming responses. (Go: `api/common/api.go`)
//!
//! A body is empty, a single buffer, or a stream of frames. Each data frame becomes one HTTP chunk,
//! and frames that are ready together are sent in one write. A stream may end with trailers, which
//! a `Trailer` header announces.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use cluster_types::{Document, api};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, TRAILER};
use http::{Response as HttpResponse, StatusCode};
use http_body::{Frame, SizeHint};

pub use super::pool::BodyError;
use super::pool::Reply;
use super::upstream::Upstream;

/// Maximum size of a buffered (not streamed) response to an upload, enough for about two million
/// files. The limit is needed because a small upload can produce long paths in the response.
pub const MAX_COLLECTED_BYTES: usize = 512 << 20;

/// Maximum size of a body that is sent with `Content-Length`. As in Go, longer bodies use chunked
/// encoding.
const MAX_LENGTH: usize = 2048;

/// The trailer (sometimes a header) that reports an error that occurred after a streaming response
/// began.
pub const X_STREAM_ERROR: HeaderName = HeaderName::from_static("x-stream-error");

/// The response header with the cursor of the next page. It is absent on the last page.
pub const X_NEXT_CURSOR: HeaderName = HeaderName::from_static("x-next-cursor");

/// The header that marks a list to which the peer has applied the request's query.
pub const X_FILTERED: HeaderName = HeaderName::from_static("x-filtered");
const APPLICATION_JSON: HeaderValue = HeaderValue::from_static("application/json");

/// An HTTP response as returned by a handler.
pub type Response = HttpResponse<Body>;

/// A response extension that allows the body to end with an `X-Stream-Error` trailer that no
/// `Trailer` header announces.
#[derive(Debug, Clone, Copy)]
pub struct UnannouncedTrailers;

/// A response extension that marks an endless stream which the client can resume. A listener at its
/// connection limit may close such a response to admit another client.
#[derive(Debug, Clone, Copy)]
pub struct Subscription;

/// A callback that receives a body's size in bytes after the whole body has been passed to the
/// connection.
type Finish = Box<dyn FnOnce(u64) + Send>;

/// A response body: empty, buffered or streamed.
pub struct Body {
    inner: Inner,
    /// Number of body bytes yielded so far. For a buffered body, this is always the full length.
    bytes: u64,
    finish: Option<Finish>,
}

enum Inner {
    Empty,
    Buffered(Bytes),
    Frames(BoxStream<'static, Result<Frame<Bytes>, BodyError>>),
    Upstream(Box<Upstream>),
    Ended,
}

impl Body {
    /// Returns an empty body.
    pub fn empty() -> Self {
        Self::new(Inner::Empty, 0)
    }

    /// Returns a buffered body, which is sent with `Content-Length`.
    pub fn whole(bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        if bytes.is_empty() {
            return Self::empty();
        }

        let length = bytes.len() as u64;
        Self::new(Inner::Buffered(bytes), length)
    }

    /// Returns a streaming body. Each data frame is sent as one chunk, and a trailers frame ends
    /// the body.
    pub fn frames(
        frames: impl futures::Stream<Item = Result<Frame<Bytes>, BodyError>> + Send + 'static,
    ) -> Self {
        Self::new(Inner::Frames(frames.boxed()), 0)
    }

    /// Returns a body that forwards an upstream server's response as it arrives.
    pub fn upstream(body: Reply) -> Self {
        Self::new(Inner::Upstream(Box::new(Upstream::new(body))), 0)
    }

    /// Like [`Self::upstream`], but first sends `first`, a piece that the caller has already read
    /// from `body`.
    pub fn upstream_behind(first: &Bytes, body: Reply) -> Self {
        Self::new(
            Inner::Upstream(Box::new(Upstream::with_prefix(first, body))),
            0,
        )
    }

    fn new(inner: Inner, bytes: u64) -> Self {
        Self {
            inner,
            bytes,
            finish: None,
        }
    }

    /// Registers a callback that receives the body's size in bytes after the whole body has been
    /// sent. It is not called if the body is aborted. Callbacks run in the order of registration.
    #[must_use]
    pub fn on_finish(mut self, finish: impl FnOnce(u64) + Send + 'static) -> Self {
        self.finish = Some(match self.finish.take() {
            None => Box::new(finish),
            Some(earlier) => Box::new(move |n_bytes| {
                earlier(n_bytes);
                finish(n_bytes);
            }),
        });
        self
    }

    /// Returns whether the rest of the body is in memory, so that sending it needs no more work.
    pub(super) fn is_buffered(&self) -> bool {
        matches!(self.inner, Inner::Empty | Inner::Buffered(_) | Inner::Ended)
    }

    fn end(&mut self) {
        if let Some(finish) = self.finish.take() {
            finish(self.bytes);
        }
    }
}

impl Default for Body {
    fn default() -> Self {
        Self::empty()
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        // hyper may never poll an empty body or the body of a HEAD response, so completion is
        // detected on drop.
        let is_complete = match &self.inner {
            Inner::Empty | Inner::Buffered(_) | Inner::Ended => true,
            Inner::Upstream(body) => http_body::Body::is_end_stream(&**body),
            Inner::Frames(_) => false,
        };
        if is_complete {
            self.end();
        }
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body")
            .field("bytes", &self.bytes)
            .finish_non_exhaustive()
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = match &mut self.inner {
            Inner::Empty | Inner::Ended => return Poll::Ready(None),
            Inner::Buffered(bytes) => {
                let bytes = std::mem::take(bytes);
                self.inner = Inner::Ended;
                return Poll::Ready(Some(Ok(Frame::data(bytes))));
            }
            Inner::Frames(frames) => frames.poll_next_unpin(cx),
            Inner::Upstream(body) => http_body::Body::poll_frame(Pin::new(&mut **body), cx),
        };

        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                self.bytes += frame.data_ref().map_or(0, |data| data.len() as u64);
                if frame.is_trailers() {
                    self.inner = Inner::Ended;
                }
            }
            Poll::Ready(None) => self.inner = Inner::Ended,
            Poll::Ready(Some(Err(_))) => self.finish = None,
            Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.inner {
            Inner::Empty | Inner::Ended => true,
            Inner::Upstream(body) => http_body::Body::is_end_stream(&**body),
            Inner::Buffered(_) | Inner::Frames(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            Inner::Empty | Inner::Ended => SizeHint::with_exact(0),
            Inner::Buffered(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Inner::Upstream(body) => http_body::Body::size_hint(&**body),
            Inner::Frames(_) => SizeHint::default(),
        }
    }
}

/// Builds a response without a body or a content type.
pub fn empty(status: StatusCode) -> Response {
    let mut response = HttpResponse::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Builds a response without a body but with a JSON content type, as the Go APIs do for 202
/// and 204.
pub fn empty_json(status: StatusCode) -> Response {
    with_json_body(status, Body::empty())
}

pub(super) fn with_json_body(status: StatusCode, body: Body) -> Response {
    let mut response = HttpResponse::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, APPLICATION_JSON);
    response
}

/// Builds a JSON response from serialised bytes, which are sent unchanged.
pub fn document(status: StatusCode, document: impl Into<Bytes>) -> Response {
    let document = document.into();
    let body = if document.len() > MAX_LENGTH {
        Body::frames(stream::once(async move { Ok(Frame::data(document)) }))
    } else {
        Body::whole(document)
    };
    with_json_body(status, body)
}

/// Builds a response whose body is `value` as JSON, followed by a line feed.
pub fn json<T: serde::Serialize>(status: StatusCode, value: &T) -> Response {
    document(status, Lines::default().line(value))
}

/// Builds a streaming response with one line of JSON per item.
///
/// The status is 204 if there are no items. If the first item is an error, the status is 500 and
/// `error_document` builds the body. Otherwise the status is 200, and later errors are reported in
/// the `X-Stream-Error` trailer.
pub async fn stream<T>(
    mut items: api::Items<T>,
    error_document: impl FnOnce(StatusCode, &str) -> Bytes,
) -> Response
where
    T: Document + Send + 'static,
{
    let mut response = match items.next().await {
        None => empty_json(StatusCode::NO_CONTENT),
        Some(Err(error)) => {
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            let document = error_document(status, &error.message);
            let frames = stream::once(async move { Ok(Frame::data(document)) });
            with_json_body(status, Body::frames(frames))
        }
        Some(Ok(first)) => {
            let mut lines = Lines::default();
            let first = lines.document(&first);
            let frames = Stream {
                first: Some(first),
                items,
                lines,
                errors: vec![],
                is_done: false,
            };
            with_json_body(StatusCode::OK, Body::frames(frames))
        }
    };

    response
        .headers_mut()
        .insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

/// The frames of a streaming JSON response that has at least one item.
struct Stream<T> {
    first: Option<Bytes>,
    items: api::Items<T>,
    lines: Lines,
    errors: Vec<String>,
    is_done: bool,
}

/// Maximum number of errors reported in the trailer. Further errors are dropped.
const MAX_ERRORS: usize = 64;

impl<T: Document> futures::Stream for Stream<T> {
    type Item = Result<Frame<Bytes>, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if let Some(first) = this.first.take() {
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }

        while !this.is_done {
            match this.items.poll_next_unpin(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(item))) => {
                    return Poll::Ready(Some(Ok(Frame::data(this.lines.document(&item)))));
                }
                Poll::Ready(Some(Err(error))) => {
                    if this.errors.len() < MAX_ERRORS {
                        this.errors.push(error.message);
                    }
                }
                Poll::Ready(None) => {
                    this.is_done = true;
                    let mut trailers = HeaderMap::new();
                    trailers.append(X_STREAM_ERROR, HeaderValue::from_static(""));
                    for error in this.errors.drain(..) {
                        trailers.append(X_STREAM_ERROR, header_safe(&error));
                    }
                    return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
                }
            }
        }
        Poll::Ready(None)
    }
}

/// Encodes items as JSON lines. Many lines share one large buffer, to avoid an allocation per item.
#[derive(Default)]
pub struct Lines {
    buffer: BytesMut,
    scratch: Vec<u8>,
}

/// Size of the buffer that is allocated for many encoded JSON lines at once.
const LINES_BLOCK: usize = 32 << 10;

impl Lines {
    /// Encodes `item` as JSON, followed by a line feed.
    pub fn line<T: serde::Serialize>(&mut self, item: &T) -> Bytes {
        self.share(|scratch| cluster_types::go::json::write_into(scratch, item))
    }

    /// Encodes `item` with its own [`Document`] writer, followed by a line feed.
    pub fn document<T: Document>(&mut self, item: &T) -> Bytes {
        self.share(|scratch| item.write_json(scratch))
    }

    fn share(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        self.scratch.clear();
        write(&mut self.scratch);
        self.scratch.push(b'\n');

        if self.buffer.capacity() < self.scratch.len() {
            self.buffer = BytesMut::with_capacity(LINES_BLOCK.max(self.scratch.len()));
        }
        self.buffer.put_slice(&self.scratch);
        self.buffer.split().freeze()
    }
}

/// A stream adapter that regroups frames into chunks of 2048 bytes, the size of Go's buffer. It is
/// for responses that are not flushed after each item.
pub struct Coalesce<S> {
    frames: Option<S>,
    buffer: BytesMut,
    last: Option<Frame<Bytes>>,
}

impl<S> Coalesce<S> {
    /// Creates an adapter that regroups the data of `frames` into chunks of 2048 bytes.
    pub fn new(frames: S) -> Self {
        Self {
            frames: Some(frames),
            buffer: BytesMut::new(),
            last: None,
        }
    }
}

impl<S> futures::Stream for Coalesce<S>
where
    S: futures::Stream<Item = Result<Frame<Bytes>, BodyError>> + Unpin,
{
    type Item = Result<Frame<Bytes>, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            if this.buffer.len() >= MAX_LENGTH {
                let chunk = this.buffer.split_to(MAX_LENGTH).freeze();
                return Poll::Ready(Some(Ok(Frame::data(chunk))));
            }

            let Some(frames) = &mut this.frames else {
                if this.buffer.is_empty() {
                    return Poll::Ready(this.last.take().map(Ok));
                }
                return Poll::Ready(Some(Ok(Frame::data(this.buffer.split().freeze()))));
            };

            match frames.poll_next_unpin(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(None) => this.frames = None,
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => this.buffer.extend_from_slice(&data),
                    Err(trailers) => {
                        this.last = Some(trailers);
                        this.frames = None;
                    }
                },
            }
        }
    }
}

/// Converts a message to a header value: line breaks become spaces, other control bytes except tabs
/// are removed, and the result is trimmed.
pub fn header_safe(message: &str) -> HeaderValue {
    let bytes: Vec<u8> = message
        .bytes()
        .map(|byte| {
            if byte == b'\r' || byte == b'\n' {
                b' '
            } else {
                byte
            }
        })
        .filter(|byte| *byte == b'\t' || (*byte >= b' ' && *byte != 0x7f))
        .collect();

    HeaderValue::from_bytes(bytes.trim_ascii()).unwrap_or(HeaderValue::from_static(""))
}

/// Inserts the `custom` headers before a response's own, as the Go APIs do. (Go:
/// `api/common/api.go`, `SetHeaders`)
pub fn add_custom(response: &mut Response, custom: &[(HeaderName, HeaderValue)]) {
    if custom.is_empty() {
        return;
    }

    let own = std::mem::take(response.headers_mut());
    let headers = response.headers_mut();
    for (name, value) in custom {
        headers.append(name.clone(), value.clone());
    }

    let mut current = None;
    for (name, value) in own {
        current = name.or(current);
        if let Some(name) = &current {
            headers.append(name.clone(), value);
        }
    }
}

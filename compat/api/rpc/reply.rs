//! RPC responses in the framing of `go-ipfs-cmds`: chunked bodies, with late failures reported in a
//! trailer.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use cluster_http::respond::{self, Body, BodyError, Response, X_STREAM_ERROR};
use cluster_types::go::json;
use cluster_types::kubo::KuboError;
pub use cluster_types::rpc::Failure;
use cluster_types::rpc::FailureKind;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, stream};
use http::StatusCode;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_EXPOSE_HEADERS, ALLOW, CONTENT_TYPE, HeaderMap,
    HeaderName, HeaderValue, SERVER, TRAILER, VARY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::body::Frame;
use serde::Serialize;
use tokio::time::Instant;

const EXPOSED: HeaderValue =
    HeaderValue::from_static("X-Stream-Output, X-Chunked-Output, X-Content-Length");
const X_CHUNKED_OUTPUT: HeaderName = HeaderName::from_static("x-chunked-output");
const X_STREAM_OUTPUT: HeaderName = HeaderName::from_static("x-stream-output");
const X_CONTENT_LENGTH: HeaderName = HeaderName::from_static("x-content-length");
/// Maximum chunk size of a byte stream. Go's `http/responseemitter.go` uses 4096 bytes, but larger
/// chunks are cheaper.
const MAX_CHUNK: usize = 64 << 10;

/// Number of bytes of a JSON document buffered before the response starts. Until then, a failure
/// gets an error status.
const MAX_COLLECTED_BYTES: usize = 4 << 20;

/// Stream of the chunks of a response body, which ends at the first failure.
pub type Lines = BoxStream<'static, Result<Bytes, Failure>>;

/// The output of an RPC endpoint, before HTTP framing.
pub enum Reply {
    /// A single JSON document.
    One(Bytes),
    /// A single JSON document that is too large to buffer and is streamed in chunks.
    Long(Lines),
    /// A media type and a complete text body.
    Text(&'static str, String),
    /// A stream of newline-delimited JSON documents.
    Many(Lines),
    /// A media type, the total length if it is known, and a stream of bytes.
    Bytes(&'static str, Option<u64>, Lines),
    /// A failure before any output.
    Failure(Failure),
}

/// Encodes a value as JSON followed by a newline.
pub fn line<T: Serialize + ?Sized>(value: &T) -> Bytes {
    let mut text = json::to_vec(value);
    text.push(b'\n');
    text.into()
}

/// Streams a JSON array or object: `opening`, the already encoded members separated by commas, and
/// `closing`.
pub fn enclosed(
    opening: impl Into<Bytes>,
    members: impl Stream<Item = Result<Vec<u8>, Failure>> + Send + 'static,
    closing: &'static str,
) -> Lines {
    let members = members.enumerate().map(|(at, member)| {
        let separator: &[u8] = if at > 0 { b"," } else { b"" };
        Ok(Bytes::from([separator, &member?].concat()))
    });

    stream::iter([Ok(opening.into())])
        .chain(members)
        .chain(stream::iter([Ok(closing.into())]))
        .boxed()
}

impl Reply {
    /// Creates a response with a single JSON document.
    pub fn one<T: Serialize + ?Sized>(value: &T) -> Self {
        Self::One(line(value))
    }

    /// Creates a response with one JSON document of any size. A large document is streamed, with
    /// failures in the trailer.
    pub async fn document(mut pieces: Lines) -> Result<Self, Failure> {
        let mut collected = Vec::new();
        while let Some(piece) = pieces.next().await {
            collected.extend_from_slice(&piece?);
            if collected.len() > MAX_COLLECTED_BYTES {
                return Ok(Self::Long(
                    stream::iter([Ok(collected.into())]).chain(pieces).boxed(),
                ));
            }
        }
        Ok(Self::One(collected.into()))
    }

    /// Creates a response that streams newline-delimited JSON documents.
    pub fn many<T: Serialize>(
        items: impl Stream<Item = Result<T, Failure>> + Send + 'static,
    ) -> Self {
        Self::Many(items.map(|item| item.map(|item| line(&item))).boxed())
    }

    /// Like [`Reply::into_response`], for output that was encoded as text because the request has
    /// `encoding=text`.
    pub async fn into_text_response(self, deadline: Option<Instant>) -> Response {
        let reply = match self {
            Self::Failure(failure) => Err(failure),
            Self::Many(lines) => await_first_chunk(lines, deadline).await.map(Self::Many),
            other => Ok(other),
        };

        let mut response = match reply {
            Ok(reply) => reply.into_response(deadline).await,
            Err(failure) => return failed_as_text(&failure),
        };

        if response.status() == StatusCode::OK {
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        }
        response
    }

    /// Builds the HTTP response. A failure before the first chunk sets the status; a later failure
    /// is sent in the trailer.
    pub async fn into_response(self, deadline: Option<Instant>) -> Response {
        self.try_into_response(deadline)
            .await
            .unwrap_or_else(|failure| failed(&failure))
    }

    /// Builds the HTTP response, or returns the failure that came before the first chunk.
    async fn try_into_response(self, deadline: Option<Instant>) -> Result<Response, Failure> {
        match self {
            Self::Failure(failure) => Err(failure),
            Self::One(document) => Ok(one_chunk("application/json", document)),
            Self::Text(kind, text) => Ok(one_chunk(kind, Bytes::from(text))),
            Self::Long(pieces) => {
                let pieces = await_first_chunk(pieces, deadline).await?;
                Ok(chunks("application/json", frames(pieces)))
            }
            Self::Many(lines) => {
                let lines = await_first_chunk(lines, deadline).await?;

                let mut response = chunks("application/json", frames(lines));
                let headers = response.headers_mut();
                headers.insert(X_CHUNKED_OUTPUT, HeaderValue::from_static("1"));
                Ok(response)
            }
            Self::Bytes(kind, length, pieces) => {
                let pieces = await_first_chunk(pieces, deadline).await?;
                let pieces = pieces.flat_map(|piece| stream::iter(split(piece))).boxed();

                let mut response = chunks(kind, frames(pieces));
                let headers = response.headers_mut();
                headers.insert(X_STREAM_OUTPUT, HeaderValue::from_static("1"));
                if let Some(length) = length {
                    headers.insert(X_CONTENT_LENGTH, length.into());
                }
                Ok(response)
            }
        }
    }
}

fn split(piece: Result<Bytes, Failure>) -> Vec<Result<Bytes, Failure>> {
    match piece {
        Ok(mut bytes) if bytes.len() > MAX_CHUNK => {
            let mut pieces = Vec::new();
            while bytes.len() > MAX_CHUNK {
                pieces.push(Ok(bytes.split_to(MAX_CHUNK)));
            }
            pieces.push(Ok(bytes));
            pieces
        }
        piece => vec![piece],
    }
}

/// Applies the deadline to a stream and awaits its first chunk, so that an early failure can set
/// the status.
async fn await_first_chunk(lines: Lines, deadline: Option<Instant>) -> Result<Lines, Failure> {
    let mut lines = match deadline {
        Some(deadline) => WithDeadline {
            lines,
            limit: Box::pin(tokio::time::sleep_until(deadline)),
            is_expired: false,
        }
        .boxed(),
        None => lines,
    };

    match lines.next().await {
        Some(Err(failure)) => Err(failure),
        Some(Ok(first)) => Ok(stream::iter([Ok(first)]).chain(lines).boxed()),
        None => Ok(stream::empty().boxed()),
    }
}

/// Stream adapter that ends with a failure if it is still waiting for a chunk after the deadline.
struct WithDeadline {
    lines: Lines,
    limit: Pin<Box<tokio::time::Sleep>>,
    is_expired: bool,
}

impl Stream for WithDeadline {
    type Item = Result<Bytes, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_expired {
            return Poll::Ready(None);
        }

        match self.lines.poll_next_unpin(cx) {
            Poll::Pending if self.limit.as_mut().poll(cx).is_ready() => {
                self.is_expired = true;
                Poll::Ready(Some(Err(Failure::deadline())))
            }
            polled => polled,
        }
    }
}

/// Converts chunks to HTTP data frames, and a failure to an `X-Stream-Error` trailer.
fn frames(lines: Lines) -> impl Stream<Item = Result<Frame<Bytes>, BodyError>> + Send + 'static {
    lines.scan(false, |has_failed, line| {
        let frame = match line {
            _ if *has_failed => None,
            Ok(line) => Some(Frame::data(line)),
            Err(failure) => {
                *has_failed = true;
                let mut trailers = HeaderMap::new();
                trailers.insert(X_STREAM_ERROR, respond::header_safe(&failure.to_string()));
                Some(Frame::trailers(trailers))
            }
        };
        futures::future::ready(frame.map(Ok))
    })
}

fn chunks(
    kind: &'static str,
    frames: impl Stream<Item = Result<Frame<Bytes>, BodyError>> + Send + 'static,
) -> Response {
    let mut response = Response::new(Body::frames(frames));
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, EXPOSED);
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(SERVER, server());
    headers.insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    headers.insert(VARY, HeaderValue::from_static("Origin"));
    response
}

fn one_chunk(kind: &'static str, data: Bytes) -> Response {
    chunks(kind, stream::iter([Ok(Frame::data(data))]))
}

fn server() -> HeaderValue {
    HeaderValue::from_static("kubo/0.42.0")
}

fn failed(failure: &Failure) -> Response {
    let (status, code) = match failure.kind() {
        FailureKind::Request => return plain(StatusCode::BAD_REQUEST, &failure.to_string()),
        FailureKind::Client => (StatusCode::BAD_REQUEST, 1),
        FailureKind::Forbidden => (StatusCode::FORBIDDEN, 0),
        FailureKind::Server => (StatusCode::INTERNAL_SERVER_ERROR, 0),
    };

    let document = line(&KuboError::new(&failure.to_string(), code));
    let mut response = one_chunk("application/json", document);
    *response.status_mut() = status;
    response
}

/// Like [`failed`], for a request with `encoding=text`, in which the message is not wrapped in
/// JSON.
fn failed_as_text(failure: &Failure) -> Response {
    let mut response = failed(failure);
    if failure.kind() != FailureKind::Request {
        let media_type = HeaderValue::from_static("text/plain");
        response.headers_mut().insert(CONTENT_TYPE, media_type);
        *response.body_mut() = Body::whole(failure.to_string());
    }
    response
}

/// Builds a plain-text error response like Go's `http.Error`.
pub fn plain(status: StatusCode, message: &str) -> Response {
    let mut response = Response::new(Body::whole(format!("{message}\n")));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    headers.insert(VARY, HeaderValue::from_static("Origin"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Sets the headers of a response to an `OPTIONS` request.
pub fn options(response: &mut Response, is_preflight: bool) {
    let headers = response.headers_mut();
    if is_preflight {
        let names = "Origin, Access-Control-Request-Method, Access-Control-Request-Headers";
        headers.insert(VARY, HeaderValue::from_static(names));
    } else {
        headers.insert(ALLOW, HeaderValue::from_static("OPTIONS, POST"));
        headers.insert(VARY, HeaderValue::from_static("Origin"));
    }
}

/// Builds the empty 200 response that Kubo sends if the `timeout` option cannot be parsed.
pub fn empty() -> Response {
    let mut response = respond::empty(StatusCode::OK);
    let headers = response.headers_mut();
    headers.insert(SERVER, server());
    headers.insert(VARY, HeaderValue::from_static("Origin"));
    response
}

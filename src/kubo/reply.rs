//! Reads a response of the daemon: decompression, deadlines, and failures that follow the first
//! output.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use cluster_http::client;
use cluster_http::inflate::Inflate;
use futures::StreamExt as _;
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use hyper::body::{Body as _, Frame};

use super::json::{self, Text};
use super::request::Limit;
use super::traced::Traced;
use super::upload::Outgoing;
use super::{Error, InProcessBody};

/// Maximum number of bytes that are read from the body of an error response.
const MAX_ERROR_BYTES: usize = 64 * 1024;
/// Number of response body frames that may be read without waiting before the deadline is checked
/// again.
const FRAMES_PER_DEADLINE_CHECK: u32 = 32;
/// The HTTP trailer in which Kubo reports a failure after the first byte of output.
const STREAM_ERROR: &str = "x-stream-error";

json::object! {
    /// The JSON body of an error response.
    ErrorReply {
        message: Text<'a> = "Message",
    }
}

/// The unread part of a response.
pub(super) enum Body {
    Http(client::Reply<Outgoing>),
    InProcess(InProcessBody),
}

impl Body {
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        match self {
            Self::Http(body) => Pin::new(body).poll_frame(cx).map_err(Error::reply),
            Self::InProcess(chunks) => chunks
                .poll_next_unpin(cx)
                .map_ok(Frame::data)
                .map_err(Error::reply),
        }
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Body")
    }
}

/// A response whose body is read in chunks. Dropping it aborts the request.
#[derive(Debug)]
pub(super) struct Reply {
    path: String,
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    /// The unread body. `None` after its end, or if the rest was discarded.
    body: Option<Body>,
    /// The gzip decoder, while a compressed body is being read.
    inflate: Option<Box<Inflate>>,
    /// Number of body frames read so far.
    n_frames: u32,
    /// The error message from the `X-Stream-Error` trailer.
    trailer_error: Option<String>,
    /// The span and counters of the request, if tracing is enabled.
    pub(super) traced: Option<Box<Traced>>,
    /// The deadline for reading the body. Callers extend it when they see progress.
    pub(super) limit: Limit,
}

impl Reply {
    pub(super) fn new(path: &str, status: u16, headers: HeaderMap, body: Body) -> Self {
        let is_compressed = headers
            .get(CONTENT_ENCODING)
            .is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"gzip"));

        Self {
            path: path.to_owned(),
            status,
            headers,
            body: Some(body),
            inflate: is_compressed.then(Box::default),
            n_frames: 0,
            trailer_error: None,
            traced: None,
            limit: Limit::NONE,
        }
    }

    /// Returns this response if its status is 200, and otherwise converts it to an error.
    pub(super) async fn error_for_status(self) -> Result<Self, Error> {
        match self.status {
            200 => Ok(self),
            _ => Err(self.into_error().await),
        }
    }

    /// Returns the next decompressed chunk of the body, or `None` at its end. A failure in the
    /// trailer becomes an error.
    pub(super) async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        // The gzip decoder is taken out of `self` and put back only if it produces data. An error
        // or the end of the body therefore drops it.
        let Some(mut inflate) = self.inflate.take() else {
            return self.frame().await;
        };

        loop {
            let chunk = inflate.decode().map_err(Error::reply)?;
            if !chunk.is_empty() {
                self.inflate = Some(inflate);
                return Ok(Some(chunk));
            }

            match self.frame().await? {
                Some(compressed) => inflate.feed(compressed),
                None => {
                    let rest = inflate.finish().map_err(Error::reply)?;
                    return Ok(Some(rest).filter(|rest| !rest.is_empty()));
                }
            }
        }
    }

    /// Returns the next chunk of the body without decompressing it.
    async fn frame(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            let Some(body) = self.body.as_mut() else {
                return Ok(None);
            };

            // A frame that is already available needs no timer. The deadline is still checked every
            // few frames, in case the daemon never stops sending.
            let frame = match std::future::poll_fn(|cx| Poll::Ready(body.poll_frame(cx))).await {
                Poll::Ready(frame) => {
                    self.n_frames = self.n_frames.wrapping_add(1);
                    if self.n_frames.is_multiple_of(FRAMES_PER_DEADLINE_CHECK)
                        && self.limit.is_expired()
                    {
                        return Err(self.limit.cause.into());
                    }
                    frame
                }
                Poll::Pending => {
                    self.limit
                        .enforce(std::future::poll_fn(|cx| body.poll_frame(cx)))
                        .await?
                }
            };

            let Some(frame) = frame else {
                self.body = None;
                return match self.trailer_error.take() {
                    Some(message) if !message.is_empty() => Err(self.failure(message)),
                    _ => Ok(None),
                };
            };
            let frame = frame.inspect_err(|_| self.body = None)?;

            match frame.into_data() {
                Ok(chunk) if chunk.is_empty() => {}
                Ok(chunk) => {
                    if let Some(traced) = &mut self.traced {
                        traced.received(chunk.len());
                    }
                    return Ok(Some(chunk));
                }
                Err(trailers) => self.trailer_error = stream_error(&trailers),
            }
        }
    }

    /// Reads the rest of the body, so that the connection can be reused and a failure in the
    /// trailer is noticed.
    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        let mut n_bytes = 0;
        while let Some(chunk) = self.chunk().await? {
            n_bytes += chunk.len();
            if n_bytes > MAX_ERROR_BYTES {
                self.body = None;
            }
        }
        Ok(())
    }

    /// Builds the error for a failure that the daemon reported after status 200.
    pub(super) fn failure(&self, message: String) -> Error {
        Error::Daemon {
            path: self.path.clone(),
            status: self.status,
            message,
        }
    }

    /// Reads the body of a response whose status is not 200, and converts it to an error.
    async fn into_error(mut self) -> Error {
        let mut body = Vec::new();
        let is_complete = loop {
            match self.chunk().await {
                Ok(Some(chunk)) => body.extend_from_slice(&chunk),
                Ok(None) => break true,
                Err(_) => break false,
            }
            if body.len() > MAX_ERROR_BYTES {
                body.truncate(MAX_ERROR_BYTES);
                break false;
            }
        };

        let Self { path, status, .. } = self;
        if is_complete && let Ok(reply) = json::document::<ErrorReply<'_>>(&body) {
            return Error::Daemon {
                path,
                status,
                message: reply.message.0.into_owned(),
            };
        }
        Error::Refused {
            path,
            status,
            body: String::from_utf8_lossy(&body).into_owned(),
        }
    }
}

/// Returns the failure that the daemon reports in a frame of trailers.
fn stream_error(frame: &Frame<Bytes>) -> Option<String> {
    let text = frame.trailers_ref()?.get(STREAM_ERROR)?;
    Some(String::from_utf8_lossy(text.as_bytes()).into_owned())
}

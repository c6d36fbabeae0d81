//! Building blocks of gateway responses: errors, redirects, CORS headers, and streaming bodies with
//! a timeout.

use std::time::Duration;

use bytes::Bytes;
use cluster_http::respond::{self, Body, BodyError, Response};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, stream};
use http::StatusCode;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap,
    HeaderName, HeaderValue, LOCATION, X_CONTENT_TYPE_OPTIONS,
};
use hyper::body::{Body as _, Frame};
use ipld::read;
use tracing::debug;

use super::pages;
use crate::error::Error;

/// Timeout for the start of a response, and then for each further chunk. Go: Kubo
/// `Gateway.RetrievalTimeout`.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// CORS headers of every gateway response. Go: boxo `gateway/headers.go`.
const CORS_HEADERS: [(HeaderName, &str); 4] = [
    (
        ACCESS_CONTROL_ALLOW_HEADERS,
        "Content-Type, Range, User-Agent, X-Requested-With",
    ),
    (ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, OPTIONS"),
    (ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
    (
        ACCESS_CONTROL_EXPOSE_HEADERS,
        "Content-Length, Content-Range, Ipfs-Uri, X-Chunked-Output, X-Ipfs-Path, X-Ipfs-Roots, \
         X-Stream-Output",
    ),
];

/// A failed gateway request, with its HTTP status and message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GatewayError {
    pub(super) status: StatusCode,
    pub(super) message: String,
    /// Whether the request failed because a block is not stored locally and fetching was disabled.
    pub(super) is_missing: bool,
}

impl GatewayError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            is_missing: false,
        }
    }

    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// Creates the error for a path that cannot be resolved.
    pub(super) fn unresolved(path: &str, cause: &Error) -> Self {
        let error = Self::from(cause);
        match cause {
            Error::BadPath(_) => error,
            _ => Self {
                message: format!("failed to resolve {path}: {}", error.message),
                ..error
            },
        }
    }

    /// Renders the error as an HTML page for browsers, or as a line of plain text for other
    /// clients.
    pub(super) fn into_response(self, accepts_html: bool) -> Response {
        let status = self.status;
        let message = cluster_types::byte_text::printable(&self.message);
        let mut response = if accepts_html {
            pages::response(pages::error(status, &message))
        } else {
            text_response(status, &message)
        };
        *response.status_mut() = status;

        if status == StatusCode::GONE {
            // Caches may keep a 410 indefinitely, but a rule of the denylist can be withdrawn.
            response
                .headers_mut()
                .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        response
    }
}

impl From<&Error> for GatewayError {
    fn from(cause: &Error) -> Self {
        let is_missing = matches!(cause, Error::NotFound(_) | Error::OutOfScope(_));
        let status = match cause {
            Error::BadPath(_) => StatusCode::BAD_REQUEST,
            Error::NoPath(_) | Error::NotFound(_) | Error::OutOfScope(_) => StatusCode::NOT_FOUND,
            Error::Denied => StatusCode::GONE,
            Error::Stopped | Error::VersionUnknown(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self {
            is_missing,
            ..Self::new(status, cause.to_string())
        }
    }
}

impl From<Error> for GatewayError {
    fn from(cause: Error) -> Self {
        Self::from(&cause)
    }
}

impl From<read::Error> for GatewayError {
    fn from(cause: read::Error) -> Self {
        Error::from(cause).into()
    }
}

/// Builds a plain-text response of one line.
pub(super) fn text_response(status: StatusCode, message: &str) -> Response {
    let mut response = Response::new(Body::whole(format!("{message}\n")));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
        .headers_mut()
        .insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Builds a redirect. The location's path must already be URL-escaped. Its query may be the
/// request's, in which clients also send bytes that are not ASCII.
pub(super) fn redirect(status: StatusCode, location: &str) -> Result<Response, GatewayError> {
    let mut response = respond::empty(status);
    let location = HeaderValue::from_bytes(location.as_bytes());
    let location = location.map_err(|_| GatewayError::bad_request("the place cannot be named"))?;
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}

/// Strips the body from a response to a `HEAD` request, and keeps the body's length in
/// `Content-Length`.
pub(super) fn without_body(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact()
        && length > 0
    {
        head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
    }
    Response::from_parts(head, Body::empty())
}

/// Adds the CORS headers that let pages of any origin read a response.
pub(super) fn add_cors_headers(headers: &mut HeaderMap) {
    for (name, value) in CORS_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// Awaits the first `n_pieces` chunks before building a body, so that an early failure gets an
/// error status.
pub(super) async fn prefetched_body(
    pieces: impl Stream<Item = Result<Bytes, read::Error>> + Send + 'static,
    n_pieces: usize,
) -> Result<Body, Error> {
    let mut pieces = pieces.boxed();
    let mut first = Vec::with_capacity(n_pieces);
    while first.len() < n_pieces
        && let Some(piece) = pieces.next().await
    {
        first.push(Ok(piece?));
    }

    Ok(body(stream::iter(first).chain(pieces).boxed()))
}

/// Builds a response body that aborts if producing the next chunk times out. Time spent waiting for
/// a slow client does not count.
fn body(pieces: BoxStream<'static, Result<Bytes, read::Error>>) -> Body {
    Body::frames(stream::try_unfold(pieces, |mut pieces| async move {
        let piece = tokio::time::timeout(TIMEOUT, pieces.next()).await;
        let failed = |cause: String| {
            debug!(target: "gateway", "an answer broke off: {cause}");
            BodyError::from(cause)
        };
        match piece {
            Ok(Some(Ok(piece))) => Ok(Some((Frame::data(piece), pieces))),
            Ok(Some(Err(cause))) => Err(failed(cause.to_string())),
            Ok(None) => Ok(None),
            Err(_) => Err(failed(format!("no block within {} s", TIMEOUT.as_secs()))),
        }
    }))
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt as _;
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_body_is_aborted_after_the_timeout() {
        let first = stream::iter([Ok(Bytes::from_static(b"one"))]);
        let complete = prefetched_body(first.clone(), 1)
            .await
            .unwrap()
            .collect()
            .await
            .unwrap()
            .to_bytes();
        assert_eq!(complete, "one");
        let stuck = prefetched_body(first.chain(stream::pending()), 1)
            .await
            .unwrap();
        let pieces: Vec<_> = stuck.into_data_stream().into_stream().collect().await;
        assert_eq!(pieces.len(), 2);
        assert_eq!(
            pieces[1].as_ref().unwrap_err().to_string(),
            "no block within 30 s"
        );
        let refused = prefetched_body(stream::iter([Err(read::Error::Stopped)]), 1).await;
        assert!(matches!(refused, Err(Error::Stopped)));
    }

    #[test]
    fn redirect_rejects_header_injection() {
        let moved = redirect(StatusCode::FOUND, "/a/?q=\u{fc}").unwrap();
        assert_eq!(moved.headers()[LOCATION].as_bytes(), b"/a/?q=\xc3\xbc");
        assert!(redirect(StatusCode::FOUND, "/a\r\nSet-Cookie: b").is_err());
    }
}

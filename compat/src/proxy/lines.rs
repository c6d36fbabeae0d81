//! Proxy responses that are streamed line by line.

use bytes::Bytes;
use cluster_http::respond::{Body, BodyError, Coalesce, Response};
use futures::StreamExt;
use http::StatusCode;
use http::header::{HeaderValue, TRAILER};
use http_body::Frame;

/// Returns a 200 response that streams `frames`, coalescing small writes, and announces the error
/// trailer.
pub(super) fn streamed(
    frames: impl futures::Stream<Item = Result<Frame<Bytes>, BodyError>> + Send + 'static,
) -> Response {
    let mut response = Response::new(Body::frames(Coalesce::new(frames.boxed())));
    *response.status_mut() = StatusCode::OK;
    response
        .headers_mut()
        .insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

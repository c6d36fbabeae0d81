//! Responses of the proxy that are streamed line by line.

use bytes::Bytes;
use futures::StreamExt;
use http::StatusCode;
use http::header::{HeaderValue, TRAILER};
use http_body::Frame;

use crate::http::respond::{Body, BodyError, Coalesce, Response};

/// 200 with lines that are sent as they fill a buffer, and errors in the trailer.
pub(super) fn streamed(
    frames: impl futures::Stream<Item = Result<Frame<Bytes>, BodyError>> + Send + 'static,
) -> Response {
    let mut response = Response::new(Body::frames(Coalesce::new(frames.boxed())));
    *response.status_mut() = StatusCode::OK;
    response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    response
}

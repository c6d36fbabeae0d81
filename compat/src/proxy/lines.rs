//! Proxy responses that are streamed line by line.

use bytes::Bytes;
use cluster_api::Items;
use cluster_http::respond::{self, Body, BodyError, Coalesce, Lines, Response, X_STREAM_ERROR};
use futures::{StreamExt, future, stream};
use http::StatusCode;
use http::header::{HeaderMap, HeaderValue, TRAILER};
use http_body::Frame;
use serde::Serialize;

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

/// Streams a JSON line for each item that `to_line` does not drop. Errors do not end the stream.
pub(super) fn listing<T: Send + 'static, L: Serialize + 'static>(
    items: Items<T>,
    to_line: impl Fn(T) -> Option<L> + Send + 'static,
) -> Response {
    let mut lines = Lines::default();
    let mut trailers = HeaderMap::new();

    // The final `None` marks the end of the items, where the collected errors are sent as trailers.
    let frames = items
        .map(Some)
        .chain(stream::once(future::ready(None)))
        .filter_map(move |item| {
            let frame = match item {
                Some(Ok(item)) => to_line(item).map(|line| Frame::data(lines.line(&line))),
                Some(Err(e)) => {
                    trailers.append(X_STREAM_ERROR, respond::header_safe(&e.message));
                    None
                }
                None if trailers.is_empty() => None,
                None => Some(Frame::trailers(std::mem::take(&mut trailers))),
            };
            future::ready(frame.map(Ok::<Frame<Bytes>, BodyError>))
        });
    streamed(frames)
}

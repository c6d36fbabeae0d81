//! Repeats the error trailer of a response in its body, if a reverse proxy would drop the trailer.
//!
//! The server also aborts such a response. But that gives no reason, and over HTTP/1.0, which is
//! nginx's default, it looks like the normal end. Kubo's clients fail at an error document anywhere
//! in a stream of JSON documents.

use std::sync::Arc;

use bytes::Bytes;
use cluster_http::conn::{Handler, boxed};
use cluster_http::relay::{Relay, StreamEnd};
use cluster_http::respond::{Body, Lines, Response};
use cluster_types::kubo::KuboError;
use futures::{StreamExt as _, stream};
use http::header::{CONTENT_TYPE, TRAILER};
use http_body::{Body as _, Frame};
use http_body_util::BodyStream;

/// Wraps the proxy's handler. Responses to clients that get trailers are unchanged.
pub(super) fn layer(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        let relay = request.extensions().get::<Relay>();
        if !relay.is_some_and(|relay| relay.hides_errors) {
            return handler(request, peer);
        }

        let handled = handler(request, peer);
        boxed(async move { with_error_line(handled.await) })
    })
}

fn with_error_line(response: Response) -> Response {
    let headers = response.headers();
    let is_json = headers
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind == "application/json");
    let is_streamed = response.body().size_hint().exact().is_none();
    if !is_json || !is_streamed || !headers.contains_key(TRAILER) {
        return response;
    }

    response.map(|body| {
        Body::frames(BodyStream::new(body).flat_map(|frame| {
            let line = frame.as_ref().ok().and_then(error_line);
            stream::iter(line.map(Ok).into_iter().chain([frame]))
        }))
    })
}

/// Returns the error document for a frame that is an error trailer.
fn error_line(frame: &Frame<Bytes>) -> Option<Frame<Bytes>> {
    let errors = StreamEnd::from_trailers(frame.trailers_ref()?).errors;
    if errors.is_empty() {
        return None;
    }

    let line = Lines::default().line(&KuboError::new(&errors.join("; "), 0));
    Some(Frame::data(line))
}

//! The upload handler, `POST /add`. Go: `addHandler` in `api/rest/restapi.go`.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use cluster_api::rpc::add::rest_options;
use cluster_api::server::ReplacesConfigured;
use cluster_api::{self as api, ErrorKind, Items, LocalBlocks, PREFERS_REASONS};
use cluster_http::multipart::Multipart;
use cluster_http::relay::{Relay, prefers};
use cluster_http::respond::{
    self, Body, BodyError, Lines, MAX_COLLECTED_BYTES, Response, X_STREAM_ERROR, header_safe,
};
use cluster_types::go::json;
use cluster_types::go::quote::quote;
use cluster_types::{AddParams, AddedOutput, PinOptions};
use futures::StreamExt;
use http::header::{
    CACHE_CONTROL, CONNECTION, CONTENT_TYPE, EXPECT, HeaderMap, HeaderName, HeaderValue, TRAILER,
};
use http::request::Parts;
use http::{Response as HttpResponse, StatusCode};
use http_body::Frame;

use super::error::{Failure, document};
use super::{Answer, Call};

/// Header that tells clients that results are streamed while the upload is read.
const X_CHUNKED_OUTPUT: HeaderName = HeaderName::from_static("x-chunked-output");

/// Handles `POST /add`: imports the uploaded files into the cluster.
pub(super) async fn add(call: Call) -> Answer {
    let cluster = call.cluster();
    let (head, body) = call.request.into_parts();
    let (upload, _) = Multipart::new(&head.headers, body).map_err(Failure::bad_request)?;
    let mut params = AddParams::from_query(&call.query).map_err(Failure::bad_request)?;
    let options = rest_options(&call.query, &mut params).map_err(Failure::bad_request)?;
    cluster_api::resolve_allocations(&*call.api, &call.query, &mut params.options).await?;

    let is_streamed = params.stream_channels;
    let upload = Box::new(upload);
    let events = match call.query.get("existing") {
        _ if !PinOptions::can_be_stored(&call.query) => {
            api::import_unpinnable(&*call.api, params, options, upload)
        }
        "" | "replace" => call.api.import(params, options, upload),
        "merge" => call
            .api
            .merge_import(params, options, LocalBlocks::IfAllocated, upload),
        "keep" => call.api.import_keeping_options(params, options, upload),
        other => {
            let message = format!(
                "parameter existing must be replace, merge or keep, not {}",
                quote(other)
            );
            return Err(Failure::bad_request(message));
        }
    };

    let events = api::space::explained_items(cluster, events);
    let mut outputs: Items<AddedOutput> = events.map(|event| Ok(event?.output)).boxed();
    if !prefers(&head.headers, PREFERS_REASONS) {
        outputs = api::without_reasons(outputs);
    }

    let mut response = if is_streamed {
        start_stream(&head, outputs).await?
    } else {
        buffered(outputs, MAX_COLLECTED_BYTES).await?
    };

    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.extensions_mut().insert(ReplacesConfigured);
    Ok(response)
}

/// Starts a streamed response, unless an early error needs a status of its own.
async fn start_stream(head: &Parts, mut outputs: Items<AddedOutput>) -> Answer {
    if head.headers.contains_key(EXPECT) {
        // The client sent `Expect: 100-continue`. Like the Go implementation, send the final status
        // immediately instead of "100 Continue".
        return Ok(streamed(None, outputs));
    }

    // A client error that occurs before the first result gets a normal error response. So does any
    // other error, if a reverse proxy would drop the trailer.
    let relay = head.extensions.get::<Relay>();
    let hides_errors = relay.is_some_and(|relay| relay.hides_errors);
    match outputs.next().await {
        Some(Err(error)) if hides_errors || error.kind == ErrorKind::BadRequest => {
            Err(error.into())
        }
        first => Ok(streamed(Some(first), outputs)),
    }
}

/// Builds a response that streams the results of an add request. Any error is reported in the HTTP
/// trailer.
fn streamed(
    first: Option<Option<api::Result<AddedOutput>>>,
    outputs: Items<AddedOutput>,
) -> Response {
    let mut response = HttpResponse::new(Body::frames(Outputs {
        first,
        outputs,
        lines: Lines::default(),
        is_done: false,
    }));

    let headers = response.headers_mut();
    headers.insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    headers.insert(X_CHUNKED_OUTPUT, HeaderValue::from_static("1"));
    response
}

/// Responds with one JSON array of at most `limit` bytes, or with only the first error.
async fn buffered(mut outputs: Items<AddedOutput>, limit: usize) -> Answer {
    let mut body = Vec::new();

    while let Some(output) = outputs.next().await {
        match output {
            Ok(output) => {
                body.push(if body.is_empty() { b'[' } else { b',' });
                json::write_into(&mut body, &output);
                if body.len() > limit {
                    return Err(Failure::bad_request(respond::too_large_to_collect(limit)));
                }
            }
            Err(error) if error.kind == ErrorKind::BadRequest => return Err(error.into()),
            Err(error) => {
                let is_forbidden = error.status() == StatusCode::FORBIDDEN;
                let status = if is_forbidden {
                    error.status()
                } else {
                    StatusCode::INTERNAL_SERVER_ERROR
                };
                return Ok(respond::document(status, document(status, &error.message)));
            }
        }
    }

    body.extend_from_slice(if body.is_empty() { b"null\n" } else { b"]\n" });
    Ok(respond::document(StatusCode::OK, body))
}

/// The body of a streamed add response. Unlike other streams, it sends no trailer on success.
struct Outputs {
    /// The stream's first item, if it has already been polled.
    first: Option<Option<api::Result<AddedOutput>>>,
    outputs: Items<AddedOutput>,
    lines: Lines,
    is_done: bool,
}

impl futures::Stream for Outputs {
    type Item = Result<Frame<Bytes>, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if this.is_done {
            return Poll::Ready(None);
        }

        let next = match this.first.take() {
            Some(first) => Poll::Ready(first),
            None => this.outputs.poll_next_unpin(cx),
        };

        next.map(|next| match next {
            Some(Ok(output)) => Some(Ok(Frame::data(this.lines.line(&output)))),
            Some(Err(error)) => {
                this.is_done = true;
                let trailers =
                    HeaderMap::from_iter([(X_STREAM_ERROR, header_safe(&error.message))]);
                Some(Ok(Frame::trailers(trailers)))
            }
            None => {
                this.is_done = true;
                None
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn buffered_response_is_bounded() {
        let outputs = |n: usize| {
            let output = AddedOutput {
                name: "n".repeat(100),
                ..AddedOutput::default()
            };
            futures::stream::iter(vec![Ok(output); n]).boxed()
        };
        assert!(buffered(outputs(8), 1000).await.is_ok());
        assert!(buffered(outputs(9), 1000).await.is_err());
    }
}

//! The upload handler, `POST /add`. Go: `addHandler` in `api/rest/restapi.go`.

mod lines;

use cluster_api::rpc::add::rest_options;
use cluster_api::server::ReplacesConfigured;
use cluster_api::{self as api, Code, Existing, Import, Items, PREFERS_REASONS};
use cluster_http::collected::CollectedArray;
use cluster_http::multipart::Multipart;
use cluster_http::relay::{Relay, STREAM_END, prefers};
use cluster_http::respond::{Body, Response};
use cluster_types::go::json;
use cluster_types::go::quote::quote;
use cluster_types::{AddParams, ImportEvent, PinOptions};
use futures::{Stream, StreamExt, stream};
use http::header::{
    CACHE_CONTROL, CONNECTION, CONTENT_TYPE, EXPECT, HeaderName, HeaderValue, TRAILER, USER_AGENT,
};
use http::request::Parts;
use http::{Response as HttpResponse, StatusCode};

use self::lines::{Entry, Line};
use super::error::{Failure, show_code};
use super::{Answer, Call};

/// Header that tells clients that results are streamed while the upload is read.
const X_CHUNKED_OUTPUT: HeaderName = HeaderName::from_static("x-chunked-output");

/// Handles `POST /add`: imports the uploaded files into the cluster.
pub(super) async fn add(call: Call) -> Answer {
    let cluster = call.cluster();
    let (head, body) = call.request.into_parts();
    let (upload, _) = Multipart::new(&head.headers, body).map_err(Failure::bad_request)?;
    let mut params = AddParams::from_query(&call.query).map_err(Failure::bad_request)?;
    let options = rest_options(&call.query, &mut params)?;
    cluster_api::resolve_allocations(&*call.api, &call.query, &mut params.options).await?;

    let is_streamed = params.stream_channels;
    let can_be_pinned = PinOptions::can_be_stored(&call.query);
    let existing = match call.query.get("existing") {
        _ if !can_be_pinned => Existing::Replace,
        "" | "replace" => Existing::Replace,
        "merge" => Existing::Merge,
        "keep" => Existing::Keep,
        other => {
            let message = format!(
                "parameter existing must be replace, merge or keep, not {}",
                quote(other)
            );
            return Err(Failure::bad_request(message));
        }
    };

    let import = Import {
        options,
        existing,
        ..Import::new(params)
    };
    let events = if can_be_pinned {
        call.api.add(import, Box::new(upload))
    } else {
        api::import_unpinnable(&*call.api, import, Box::new(upload))
    };

    let mut outputs = api::space::explained_items(cluster, events);
    if !prefers(&head.headers, PREFERS_REASONS) {
        outputs = api::without_reasons(outputs);
    }

    let mut response = if is_streamed {
        start_stream(&head, outputs).await?
    } else {
        buffered(outputs).await?
    };

    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.extensions_mut().insert(ReplacesConfigured);
    Ok(response)
}

/// Starts a streamed response, unless an early error needs a status of its own.
async fn start_stream(head: &Parts, outputs: Items<ImportEvent>) -> Answer {
    // Go's client reads the trailer, and would print an error line as an added file.
    let agent = head.headers.get(USER_AGENT);
    let is_go_client = agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Go-http-client/"));
    let relay = head.extensions.get::<Relay>();
    let hides_errors = relay.is_some_and(|relay| relay.hides_errors);

    let reads_errors = prefers(&head.headers, STREAM_END) || is_go_client && !hides_errors;
    let mut lines = lines::of_events(outputs, reads_errors);

    if head.headers.contains_key(EXPECT) {
        // The client sent `Expect: 100-continue`. Like the Go implementation, send the final status
        // immediately instead of "100 Continue".
        return Ok(streamed(lines));
    }

    // A client error that occurs before the first result gets a normal error response. So does any
    // other error, if a reverse proxy would drop the trailer.
    match lines.next().await {
        Some(Line::Failure { error, .. }) if hides_errors || error.is_bad_request() => {
            Err(error.into())
        }
        first => Ok(streamed(stream::iter(first).chain(lines))),
    }
}

/// Builds a response that streams the results of an add request. Any error is reported in the HTTP
/// trailer.
fn streamed(lines: impl Stream<Item = Line> + Send + 'static) -> Response {
    let frames = lines.flat_map(|line| stream::iter(line.into_frames()));
    let mut response = HttpResponse::new(Body::frames(frames.map(Ok)));

    let headers = response.headers_mut();
    headers.insert(TRAILER, HeaderValue::from_static("X-Stream-Error"));
    headers.insert(X_CHUNKED_OUTPUT, HeaderValue::from_static("1"));
    response
}

/// Responds with one JSON array, or with only the first error.
async fn buffered(mut outputs: Items<ImportEvent>) -> Answer {
    let mut array = CollectedArray::default();
    let mut element = Vec::new();

    while let Some(output) = outputs.next().await {
        match output {
            Ok(output) => {
                element.clear();
                json::write_into(&mut element, &Entry::of(&output));
                array.push(&element).await?;
            }
            Err(error) if error.is_bad_request() => return Err(error.into()),
            Err(error) => {
                let status = match error.code {
                    Code::Forbidden => StatusCode::FORBIDDEN,
                    _ => StatusCode::INTERNAL_SERVER_ERROR,
                };
                let is_no_space = error.code.is_no_space();

                let mut response = Failure { status, error }.into_response();
                if is_no_space {
                    // This one code is sent unasked. The web UI offers a remedy for it.
                    show_code(&mut response, Code::NoSpace);
                }
                return Ok(response);
            }
        }
    }

    Ok(array.into_response())
}

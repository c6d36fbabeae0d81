//! Middleware that records metrics and trace spans for the HTTP APIs if tracing is enabled.

use std::sync::Arc;
use std::time::Instant;

use base::observe::metrics::HTTP_SERVER;
use base::observe::trace::{self, Context, Kind, Span, TRACEPARENT, Value};
use cluster_compat::http::conn::{Handler, Request};
use http::header::CONTENT_LENGTH;

/// Wraps `handler` so that each request is counted and gets a span, which is the parent of its
/// outgoing calls.
pub fn layer(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        HTTP_SERVER.begin(request.method().as_str());
        let header = |name: &str| request.headers().get(name)?.to_str().ok();
        let mut in_flight = InFlightRequest {
            began: Instant::now(),
            request_bytes: header(CONTENT_LENGTH.as_str())
                .and_then(|n| n.parse().ok())
                .unwrap_or(0),
            status: 0,
            response_bytes: 0,
            span: trace::span(
                Kind::Server,
                name(&request),
                header(TRACEPARENT).and_then(Context::parse),
            ),
        };
        in_flight.span.set("http.request.method", || {
            Value::Text(request.method().to_string())
        });
        in_flight.span.set("url.path", || {
            Value::Text(cluster_compat::access::redact(request.uri().path()).into_owned())
        });
        in_flight
            .span
            .set("client.address", || Value::Text(peer.to_string()));
        let pending_response = handler(request, peer);
        Box::pin(async move {
            let response = in_flight.span.scope(pending_response).await;
            in_flight.status = response.status().as_u16();
            response.map(|body| {
                body.on_finish(move |n_bytes| {
                    in_flight.response_bytes = n_bytes;
                    drop(in_flight);
                })
            })
        })
    })
}

/// Returns a low-cardinality span name: the HTTP method and the first segments of the path.
fn name(request: &Request) -> String {
    let path = request.uri().path();
    let n_parts = if path.starts_with("/api/v0/") { 4 } else { 1 };
    let end = path
        .match_indices('/')
        .nth(n_parts)
        .map_or(path.len(), |(at, _)| at);
    format!("{} {}", request.method(), &path[..end])
}

/// An HTTP request in flight. Its metrics are recorded on drop, whether the response completed or
/// not.
struct InFlightRequest {
    began: Instant,
    request_bytes: u64,
    status: u16,
    response_bytes: u64,
    span: Span,
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        let Self {
            status,
            request_bytes,
            response_bytes,
            ..
        } = *self;
        HTTP_SERVER.end(status, request_bytes, response_bytes, self.began.elapsed());
        self.span
            .set("http.response.status_code", || Value::Number(status.into()));
        self.span
            .set("http.response.body.size", || Value::Number(response_bytes));
        if status >= 500 || status == 0 {
            self.span.fail(|| {
                if status == 0 {
                    "no answer".to_owned()
                } else {
                    format!("status {status}")
                }
            });
        }
    }
}

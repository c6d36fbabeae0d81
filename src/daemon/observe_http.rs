//! Middleware that records metrics and trace spans for the HTTP APIs if tracing is enabled.

use std::sync::Arc;
use std::time::Instant;

use base::observe::trace::{self, Kind, Span};
use base::observe::traced::{self, Exchange};
use cluster_compat::http::conn::{Handler, Request};
use http::header::CONTENT_LENGTH;

/// Wraps `handler` so that each request is counted and gets a span, which is the parent of its
/// outgoing calls.
pub(super) fn layer(handler: Handler) -> Handler {
    Arc::new(move |request, peer| {
        traced::request_started(request.method().as_str());
        let header = |name: &str| request.headers().get(name)?.to_str().ok();
        let mut in_flight = InFlightRequest {
            began: Instant::now(),
            request_bytes: header(CONTENT_LENGTH.as_str())
                .and_then(|n| n.parse().ok())
                .unwrap_or(0),
            status: None,
            response_bytes: 0,
            span: trace::span(Kind::Server, name(&request), Some(request.headers())),
        };
        in_flight
            .span
            .set("http.request.method", || request.method().to_string());
        in_flight.span.set("url.path", || {
            cluster_compat::access::redact(request.uri().path()).into_owned()
        });
        in_flight.span.set("client.address", || peer.to_string());
        let pending_response = handler(request, peer);
        Box::pin(async move {
            let response = in_flight.span.scope(pending_response).await;
            in_flight.status = Some(response.status().as_u16());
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
    status: Option<u16>,
    response_bytes: u64,
    span: Span,
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        let exchange = Exchange {
            n_received: self.request_bytes,
            n_sent: self.response_bytes,
            took: self.began.elapsed(),
        };
        traced::request_served(self.status, exchange);

        let Some(status) = self.status else {
            self.span.fail(|| "no answer".to_owned());
            return;
        };
        self.span
            .set("http.response.status_code", || i64::from(status));
        self.span
            .set("http.response.body.size", || exchange.n_sent.cast_signed());
        if status >= 500 {
            self.span.fail(|| format!("status {status}"));
        }
    }
}

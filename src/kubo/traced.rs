//! Tracing spans and metrics for requests to the daemon. Nothing is recorded while tracing is
//! disabled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use base::observe::trace::{self, Kind, Span};
use base::observe::traced::{self, Exchange};
use http::HeaderValue;

/// The status code that is recorded for a request without a response, as in the Go implementation.
const NO_RESPONSE_STATUS: u16 = 500;

/// The span and byte counts of one request. The metrics are recorded when this value is dropped.
#[derive(Debug)]
pub(super) struct Traced {
    began: Instant,
    /// Number of request body bytes sent. It is counted only for block uploads.
    sent: Option<Arc<AtomicU64>>,
    received: u64,
    status: u16,
    span: Span,
}

impl Traced {
    /// Starts a span if tracing is enabled. `path` is the part of the URL after `/api/v0/`.
    pub(super) fn begin(path: &str, sent: Option<Arc<AtomicU64>>) -> Option<Box<Self>> {
        if !trace::is_on() {
            return None;
        }

        let (endpoint, query) = path.split_once('?').unwrap_or((path, ""));
        let mut span = trace::span(Kind::Client, format!("POST /api/v0/{endpoint}"), None);
        span.set("http.request.method", || "POST");
        span.set("url.path", || format!("/api/v0/{endpoint}"));
        span.set("url.query", || query.to_owned());

        Some(Box::new(Self {
            began: Instant::now(),
            sent,
            received: 0,
            status: NO_RESPONSE_STATUS,
            span,
        }))
    }

    /// Returns the `traceparent` header, which links the daemon's spans to this trace.
    pub(super) fn traceparent(&self) -> Option<HeaderValue> {
        self.span.traceparent()
    }

    /// Records the status code of the response.
    pub(super) fn on_response(&mut self, status: u16) {
        self.status = status;
        self.span
            .set("http.response.status_code", || i64::from(status));
    }

    /// Adds the size of a chunk to the response's byte count.
    pub(super) fn received(&mut self, n_bytes: usize) {
        self.received += n_bytes as u64;
    }

    /// Marks the span as failed.
    pub(super) fn failed(&mut self, why: impl std::fmt::Display) {
        self.span.fail(|| why.to_string());
    }
}

impl Drop for Traced {
    fn drop(&mut self) {
        let sent = self
            .sent
            .as_ref()
            .map_or(0, |sent| sent.load(Ordering::Relaxed));
        let exchange = Exchange {
            n_received: self.received,
            n_sent: sent,
            took: self.began.elapsed(),
        };
        traced::daemon_request(self.status, exchange);

        if self.status >= 400 {
            let status = self.status;
            self.span.fail(|| format!("status {status}"));
        }
    }
}

//! Tracing spans and metrics of RPC calls. Nothing is recorded while tracing is disabled.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use base::observe::trace::{self, Kind, Span};
use base::observe::traced::{self, Exchange};
use cluster_types::PeerId;

use super::methods::Method;

/// Starts the span of an outbound or inbound call.
pub(super) fn span(kind: Kind, method: &Method, peer: &PeerId) -> Span {
    if !trace::is_on() {
        return Span::default();
    }

    let mut span = trace::span(kind, method.full_name(), None);
    span.set("rpc.system", || "gorpc");
    span.set("rpc.service", || method.service);
    span.set("rpc.method", || method.name);
    span.set("network.peer.id", || peer.to_string());
    span
}

/// Statistics of an inbound call, which are added to the metrics on drop.
pub(super) struct Served {
    method: String,
    began: Instant,
    received: AtomicU64,
    sent: AtomicU64,
    failure: OnceLock<String>,
    pub(super) span: Span,
}

impl Served {
    /// Starts to record a call. Returns `None` if tracing is disabled.
    pub(super) fn begin(method: &Method, peer: &PeerId) -> Option<Arc<Self>> {
        if !trace::is_on() {
            return None;
        }

        Some(Arc::new(Self {
            method: method.full_name(),
            began: Instant::now(),
            received: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            failure: OnceLock::new(),
            span: span(Kind::Server, method, peer),
        }))
    }

    /// Counts received argument bytes.
    pub(super) fn received(&self, n_bytes: usize) {
        self.received.fetch_add(n_bytes as u64, Ordering::Relaxed);
    }

    /// Counts sent response bytes.
    pub(super) fn sent(&self, n_bytes: usize) {
        self.sent.fetch_add(n_bytes as u64, Ordering::Relaxed);
    }

    /// Marks the call as failed.
    pub(super) fn failed(&self, why: &str) {
        // A call keeps its first error; later errors are ignored.
        let _ = self.failure.set(why.to_owned());
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        let exchange = Exchange {
            n_received: *self.received.get_mut(),
            n_sent: *self.sent.get_mut(),
            took: self.began.elapsed(),
        };
        traced::call_served(&self.method, exchange);

        if let Some(why) = self.failure.take() {
            self.span.fail(|| why);
        }
    }
}

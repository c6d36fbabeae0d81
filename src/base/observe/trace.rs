//! Distributed tracing: the spans of requests, on the OpenTelemetry SDK.
//!
//! ```text
//!   incoming HTTP ─┐                  ┌─ RPC calls to other peers
//!   incoming RPC ──┴─▶ current span ──┴─ requests to the IPFS daemon, with `traceparent`
//!                         │ on drop
//!                         ▼
//!                   bounded queue ──▶ exporter thread, which sends batches
//! ```
//!
//! While tracing is disabled, [`span`] returns a no-op span. Requests never wait for the collector.

mod export;

use std::borrow::Cow;
use std::sync::OnceLock;

use http::{HeaderMap, HeaderValue};
use opentelemetry::context::FutureExt as _;
use opentelemetry::propagation::TextMapPropagator as _;
pub use opentelemetry::trace::SpanKind as Kind;
use opentelemetry::trace::{Status, TraceContextExt as _, Tracer as _};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_http::{HeaderExtractor, HeaderInjector};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracer;

pub use self::export::{Error, TraceArgs, start};

/// The HTTP header that makes a request part of a trace.
pub const TRACEPARENT: &str = "traceparent";

static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// Whether tracing is enabled. HTTP and RPC metrics are recorded only if it is.
pub fn is_on() -> bool {
    TRACER.get().is_some()
}

/// A timed unit of work in a trace. The span ends when it is dropped.
#[derive(Debug, Default)]
#[must_use = "the span ends when it is dropped"]
pub struct Span(Option<Box<Context>>);

/// Starts a span. Its parent is the one that the headers of `request` name, or else the current
/// span. Without either, it starts a new trace.
pub fn span(kind: Kind, name: impl Into<Cow<'static, str>>, request: Option<&HeaderMap>) -> Span {
    let Some(tracer) = TRACER.get() else {
        return Span(None);
    };

    let parent = match request {
        Some(headers) => TraceContextPropagator::new().extract(&HeaderExtractor(headers)),
        None => Context::current(),
    };
    let builder = tracer.span_builder(name).with_kind(kind);
    let span = builder.start_with_context(tracer, &parent);
    Span(Some(Box::new(parent.with_span(span))))
}

impl Span {
    /// Returns the value of [`TRACEPARENT`] for a request within this span, or `None` if tracing is
    /// disabled.
    pub fn traceparent(&self) -> Option<HeaderValue> {
        let context = self.0.as_deref()?;
        let mut headers = HeaderMap::new();
        TraceContextPropagator::new().inject_context(context, &mut HeaderInjector(&mut headers));
        headers.remove(TRACEPARENT)
    }

    /// Adds an attribute to the span. `value` is called only if the span is sampled.
    pub fn set<V: Into<Value>>(&mut self, key: &'static str, value: impl FnOnce() -> V) {
        if let Some(context) = self.sampled() {
            context.span().set_attribute(KeyValue::new(key, value()));
        }
    }

    /// Marks the span as failed, with an error message.
    pub fn fail(&mut self, why: impl FnOnce() -> String) {
        if let Some(context) = self.sampled() {
            context.span().set_status(Status::error(why()));
        }
    }

    /// Runs `work` with this span as the current span.
    pub async fn scope<T>(&self, work: impl Future<Output = T>) -> T {
        match self.0.as_deref() {
            Some(context) => work.with_context(context.clone()).await,
            None => work.await,
        }
    }

    fn sampled(&self) -> Option<&Context> {
        let context = self.0.as_deref()?;
        context.span().is_recording().then_some(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn spans_are_no_ops_while_tracing_is_disabled() {
        let mut span = span(Kind::Server, "x", None);
        span.set("a", || -> i64 { unreachable!("tracing is off") });
        assert_eq!(span.traceparent(), None);

        let has_span = span.scope(async { Context::current().has_active_span() });
        assert!(!has_span.await);
    }
}

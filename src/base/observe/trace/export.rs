//! Exports spans to an OpenTelemetry collector over OTLP/HTTP.
//!
//! The SDK batches, encodes and retries. This module finds the collector, and counts the spans
//! that are dropped, which the SDK does not tell.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_types::Multiaddr;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry::{Context, KeyValue};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{Protocol, RetryPolicy, WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracerProvider, Span, SpanData,
    SpanExporter, SpanProcessor,
};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::{info, warn};

use crate::observe::metrics::{TRACE_SPANS_DROPPED, TRACE_SPANS_SENT};
use crate::task::Tasks;

/// Capacity of the queue of finished spans, which fills up while the collector is slow or
/// unreachable.
const QUEUE_CAPACITY: usize = 4096;

/// How long the exporter waits for more spans before it sends a batch.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// Timeout of one request to the collector.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stopping peer waits for the collector to take the last spans.
const LAST_SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// How long one batch is retried. New spans wait in the queue meanwhile.
const MAX_RETRY_TIME: Duration = Duration::from_secs(60);

/// Minimum interval between warnings about failed exports.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The standard port of OTLP over HTTP.
const OTLP_PORT: u16 = 4318;

/// The URL path at which collectors accept spans.
const TRACES_PATH: &str = "/v1/traces";

/// Number of spans that wait for their export.
static N_QUEUED: AtomicUsize = AtomicUsize::new(0);

static WARNED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// Arguments of [`start`].
pub struct TraceArgs<'a> {
    /// The configured Jaeger agent address. The collector is expected on the same host, unless an
    /// `OTEL_*` environment variable names another endpoint.
    pub jaeger_agent_endpoint: &'a Multiaddr,
    /// The fraction of traces that are exported.
    pub sampling_prob: f64,
    /// The service name that is attached to the spans.
    pub service: String,
    /// Looks up the environment variables of the endpoint. The SDK reads the others itself.
    pub env: &'a dyn Fn(&str) -> Option<String>,
    /// The task group whose stop flushes the queue.
    pub tasks: &'a Tasks,
}

/// An error in setting up tracing.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configured address is not a usable OTLP/HTTP endpoint.
    #[error("{key}: {value} is no address of an OTLP collector: {cause}")]
    Endpoint {
        /// The configuration key or environment variable that holds the address.
        key: &'static str,
        /// The rejected address.
        value: String,
        /// Why the address was rejected.
        cause: String,
    },
    /// Tracing can be set up only once per process.
    #[error("tracing is already set up")]
    AlreadySet,
}

/// Enables tracing for the rest of the process.
pub fn start(args: &TraceArgs<'_>) -> Result<(), Error> {
    let (key, url) = collector(args)?;
    let exporter = exporter(&url).map_err(|cause| Error::Endpoint {
        key,
        value: url.clone(),
        cause: cause.to_string(),
    })?;
    if let Some(protocol) = (args.env)("OTEL_EXPORTER_OTLP_PROTOCOL")
        && protocol != "http/protobuf"
    {
        warn!(
            target: "service",
            "OTEL_EXPORTER_OTLP_PROTOCOL={protocol} is not spoken: traces go as http/protobuf"
        );
    }

    let batches = BatchConfigBuilder::default()
        .with_max_queue_size(QUEUE_CAPACITY)
        .with_scheduled_delay(BATCH_DELAY);
    let queue = BatchSpanProcessor::new(Counted(exporter), batches.build());
    let service = Resource::builder_empty()
        .with_service_name(args.service.clone())
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")));
    let new_traces = Sampler::TraceIdRatioBased(args.sampling_prob);
    let provider = SdkTracerProvider::builder()
        .with_span_processor(Counted(queue))
        .with_sampler(Sampler::ParentBased(Box::new(new_traces)))
        .with_resource(service.build())
        .build();

    let tracer = provider.tracer("ipfs_cluster");
    super::TRACER.set(tracer).map_err(|_| Error::AlreadySet)?;
    info!(target: "service", "tracing enabled: OTLP to {url}");

    let stop = args.tasks.token();
    args.tasks.spawn("traces", async move {
        stop.cancelled().await;
        let flush = move || provider.shutdown_with_timeout(LAST_SEND_TIMEOUT);
        if let Ok(Err(cause)) = tokio::task::spawn_blocking(flush).await {
            warn_rarely(&cause);
        }
    });
    Ok(())
}

fn exporter(url: &str) -> Result<opentelemetry_otlp::SpanExporter, HttpError> {
    reqwest::Url::parse(url)?;
    let client = Client {
        http: cluster_outbound::client_builder()
            .timeout(SEND_TIMEOUT)
            .build()?,
        runtime: Handle::current(),
    };
    let retries = RetryPolicy::recommended()
        .with_max_retries(6)
        .with_initial_delay(Duration::from_secs(1))
        .with_max_delay(MAX_RETRY_TIME);

    let builder = opentelemetry_otlp::SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpBinary)
        .with_endpoint(url)
        .with_http_client(client)
        .with_retry_policy(retries)
        .with_timeout(MAX_RETRY_TIME);
    Ok(builder.build()?)
}

/// Returns the collector's URL, preceded by the name of the configuration key or environment
/// variable that set it.
fn collector(args: &TraceArgs<'_>) -> Result<(&'static str, String), Error> {
    let set = |name: &str| (args.env)(name).filter(|value| !value.is_empty());
    if let Some(url) = set("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") {
        return Ok(("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", url));
    }
    if let Some(url) = set("OTEL_EXPORTER_OTLP_ENDPOINT") {
        return Ok((
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            format!("{}{TRACES_PATH}", url.trim_end_matches('/')),
        ));
    }

    let key = "tracing.jaeger_agent_endpoint";
    let addr = args.jaeger_agent_endpoint;
    let text = addr.to_string();
    let parts: Vec<&str> = text.split('/').skip(1).collect();
    let refused = || Error::Endpoint {
        key,
        value: addr.to_string(),
        cause: "neither /ip4, /ip6 or /dns with /udp nor with /tcp".into(),
    };

    let (host, rest) = match &parts[..] {
        // A wildcard address means that the agent runs on this machine.
        ["ip4", "0.0.0.0", rest @ ..] => ("127.0.0.1".to_owned(), rest),
        ["ip6", "::", rest @ ..] => ("[::1]".to_owned(), rest),
        ["ip6", host, rest @ ..] => (format!("[{host}]"), rest),
        ["ip4" | "dns" | "dns4" | "dns6", host, rest @ ..] => ((*host).to_owned(), rest),
        _ => return Err(refused()),
    };
    match rest {
        // The UDP protocol of the Jaeger agent is obsolete. Jaeger accepts OTLP on the same host.
        ["udp", _] => Ok((key, format!("http://{host}:{OTLP_PORT}{TRACES_PATH}"))),
        ["tcp", port] => Ok((key, format!("http://{host}:{port}{TRACES_PATH}"))),
        _ => Err(refused()),
    }
}

fn warn_rarely(cause: &dyn std::fmt::Display) {
    let mut warned_at = WARNED_AT.lock();
    if warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
        *warned_at = Some(Instant::now());
        warn!(target: "service", "spans cannot be sent: {cause}");
    }
}

/// Sends the requests of the exporter's thread, which has no runtime of its own.
#[derive(Debug)]
struct Client {
    http: reqwest::Client,
    runtime: Handle,
}

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(
        &self,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Bytes>, HttpError> {
        let request = reqwest::Request::try_from(request)?;
        let client = self.http.clone();
        let sent = self
            .runtime
            .spawn(async move { client.execute(request).await });
        // The SDK replaces this error by "network error".
        let response = sent.await?.inspect_err(|cause| warn_rarely(cause))?;

        // The body has no limit, and only says which spans were rejected.
        Ok(http::Response::from(response).map(|_| Bytes::new()))
    }
}

/// Counts the spans that enter the queue, or that leave it for the collector.
#[derive(Debug)]
struct Counted<T>(T);

impl SpanProcessor for Counted<BatchSpanProcessor> {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if N_QUEUED.fetch_add(1, Ordering::Relaxed) < QUEUE_CAPACITY {
            self.0.on_end(span);
            return;
        }

        N_QUEUED.fetch_sub(1, Ordering::Relaxed);
        TRACE_SPANS_DROPPED.inc();
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.0.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}

impl SpanExporter for Counted<opentelemetry_otlp::SpanExporter> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let n_spans = batch.len();
        N_QUEUED.fetch_sub(n_spans, Ordering::Relaxed);

        let result = self.0.export(batch).await;
        match &result {
            Ok(()) => TRACE_SPANS_SENT.inc_by(n_spans as u64),
            Err(cause) => {
                TRACE_SPANS_DROPPED.inc_by(n_spans as u64);
                warn_rarely(cause);
            }
        }
        result
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collector_url_comes_from_environment_or_agent_address() {
        let tasks = Tasks::new();
        let url = |addr: &str, vars: &[(&str, &str)]| {
            let env = |name: &str| {
                vars.iter()
                    .find(|(key, _)| *key == name)
                    .map(|(_, value)| (*value).to_owned())
            };
            let addr: Multiaddr = addr.parse().unwrap();
            let service = String::new();
            let args = TraceArgs {
                jaeger_agent_endpoint: &addr,
                sampling_prob: 1.0,
                service,
                env: &env,
                tasks: &tasks,
            };
            collector(&args)
                .map(|(_, url)| url)
                .map_err(|refused| refused.to_string())
        };
        let agent = "/ip4/0.0.0.0/udp/6831";
        assert_eq!(url(agent, &[]).unwrap(), "http://127.0.0.1:4318/v1/traces");
        assert_eq!(
            url("/dns4/jaeger/udp/6831", &[]).unwrap(),
            "http://jaeger:4318/v1/traces"
        );
        assert_eq!(
            url("/ip6/::/tcp/4000", &[]).unwrap(),
            "http://[::1]:4000/v1/traces"
        );
        let base = ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://c:1/base/");
        assert_eq!(url(agent, &[base]).unwrap(), "https://c:1/base/v1/traces");
        let exact = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://c:2/x");
        assert_eq!(url(agent, &[base, exact]).unwrap(), "http://c:2/x");
        assert!(
            url("/unix/x", &[])
                .unwrap_err()
                .starts_with("tracing.jaeger_agent_endpoint: /unix/")
        );
    }
}

//! Distributed tracing: records spans and exports them to an OpenTelemetry collector over
//! OTLP/HTTP.
//!
//! ```text
//!   incoming HTTP ─┐                  ┌─ RPC calls to other peers
//!   incoming RPC ──┴─▶ current span ──┴─ requests to the IPFS daemon, with `traceparent`
//!                         │ on drop
//!                         ▼
//!                   bounded queue ──▶ exporter task, which sends batches
//! ```
//!
//! While tracing is disabled, [`span`] returns a no-op span. If the collector is slow or
//! unreachable, the queue fills up and further spans are counted and dropped. Requests never wait
//! for the collector.

use std::borrow::Cow;
use std::future::Future;
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cluster_types::Multiaddr;
use cluster_types::backoff::Policy;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::metrics::{TRACE_SPANS_DROPPED, TRACE_SPANS_SENT};
use super::otlp::{self, Service};
use super::span::FinishedSpan;
pub use super::span::{Context, Kind, Value};

/// The HTTP header that carries the trace [`Context`].
pub const TRACEPARENT: &str = "traceparent";

use crate::task::Tasks;

/// Capacity of the queue of finished spans, which fills up while the collector is slow or
/// unreachable.
const QUEUE_CAPACITY: usize = 4096;

/// Maximum number of spans in one request to the collector.
const MAX_BATCH: usize = 512;

/// How long the exporter waits for more spans before it sends a batch.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// Timeout of one request to the collector.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of the final request to the collector during shutdown.
const LAST_SEND_TIMEOUT: Duration = Duration::from_secs(2);

/// The pauses if a busy collector sends no `Retry-After` header.
const BACKOFF: Policy = Policy::new(Duration::from_secs(1), MAX_RETRY_TIME);

/// How long one batch is retried against a busy collector. New spans wait in the queue meanwhile.
const MAX_RETRY_TIME: Duration = Duration::from_secs(60);

/// Minimum interval between warnings about failed exports.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The standard port of OTLP over HTTP.
const OTLP_PORT: u16 = 4318;

/// The URL path at which collectors accept spans.
const TRACES_PATH: &str = "/v1/traces";

static TRACER: OnceLock<Tracer> = OnceLock::new();

tokio::task_local! {
    static CURRENT: Context;
}

struct Tracer {
    queue: mpsc::Sender<FinishedSpan>,
    /// Sampling threshold: a new trace is sampled if a random `u64` is below this value.
    sampled_below: u64,
}

/// Whether tracing is enabled. HTTP and RPC metrics are recorded only if it is.
pub fn is_on() -> bool {
    TRACER.get().is_some()
}

/// A timed unit of work in a trace. The span ends when it is dropped.
#[derive(Debug, Default)]
#[must_use = "the span ends when it is dropped"]
pub struct Span(Option<Box<ActiveSpan>>);

#[derive(Debug)]
struct ActiveSpan {
    began: Instant,
    /// The record to export when the span ends. An unsampled span gets no name and no attributes.
    finished: FinishedSpan,
}

/// Starts a span. Its parent is `remote` if given, or else the current span. Without either, it
/// starts a new trace.
pub fn span(kind: Kind, name: impl Into<Cow<'static, str>>, remote: Option<Context>) -> Span {
    let Some(tracer) = TRACER.get() else {
        return Span(None);
    };

    let parent = remote.or_else(current);
    let context = match parent {
        Some(parent) => Context {
            span_id: nonzero(),
            ..parent
        },
        None => Context {
            trace_id: u128::from(nonzero()) << 64 | u128::from(nonzero()),
            span_id: nonzero(),
            is_sampled: tracer.sampled_below == u64::MAX
                || rand::random::<u64>() < tracer.sampled_below,
        },
    };

    let name = if context.is_sampled {
        name.into()
    } else {
        Cow::Borrowed("")
    };
    let began_unix_nanos = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_nanos() as u64);
    let finished = FinishedSpan {
        context,
        parent: parent.map(|parent| parent.span_id),
        kind,
        name,
        began_unix_nanos,
        took_nanos: 0,
        attributes: Vec::new(),
        failure: None,
    };
    Span(Some(Box::new(ActiveSpan {
        began: Instant::now(),
        finished,
    })))
}

fn nonzero() -> u64 {
    rand::random::<u64>().max(1)
}

/// Returns the context of the span that the current task runs in, if any.
pub fn current() -> Option<Context> {
    CURRENT.try_with(|context| *context).ok()
}

impl Span {
    /// Returns the span's trace context, or `None` if tracing is disabled.
    pub fn context(&self) -> Option<Context> {
        self.0.as_ref().map(|open| open.finished.context)
    }

    /// Adds an attribute to the span. `value` is called only if the span is sampled.
    pub fn set(&mut self, key: &'static str, value: impl FnOnce() -> Value) {
        if let Some(open) = &mut self.0
            && open.finished.context.is_sampled
        {
            open.finished.attributes.push((key, value()));
        }
    }

    /// Marks the span as failed, with an error message.
    pub fn fail(&mut self, why: impl FnOnce() -> String) {
        if let Some(open) = &mut self.0
            && open.finished.context.is_sampled
        {
            open.finished.failure = Some(why());
        }
    }

    /// Runs `work` with this span as the current span.
    pub async fn scope<T>(&self, work: impl Future<Output = T>) -> T {
        match self.context() {
            Some(context) => CURRENT.scope(context, work).await,
            None => work.await,
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let (Some(mut open), Some(tracer)) = (self.0.take(), TRACER.get()) else {
            return;
        };

        if open.finished.context.is_sampled {
            open.finished.took_nanos = open.began.elapsed().as_nanos() as u64;
            if tracer.queue.try_send(open.finished).is_err() {
                TRACE_SPANS_DROPPED.inc();
            }
        }
    }
}

/// Arguments of [`start`].
pub struct TraceArgs<'a> {
    /// The configured Jaeger agent address. The collector is expected on the same host, unless an
    /// `OTEL_*` environment variable names another endpoint.
    pub jaeger_agent_endpoint: &'a Multiaddr,
    /// The fraction of traces that are exported.
    pub sampling_prob: f64,
    /// The service name that is attached to the spans.
    pub service: String,
    /// Looks up the `OTEL_*` environment variables.
    pub env: &'a dyn Fn(&str) -> Option<String>,
    /// The task group in which the span exporter runs.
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

/// Enables tracing for the rest of the process. The exporter flushes its queue and exits when
/// `tasks` stops.
pub fn start(args: &TraceArgs<'_>) -> Result<(), Error> {
    let (key, url) = collector(args)?;
    let parsed = reqwest::Url::parse(&url).map_err(|cause| Error::Endpoint {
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

    let client = cluster_outbound::client_builder()
        .default_headers(headers(args.env))
        .build()
        .map_err(|cause| Error::Endpoint {
            key,
            value: url.clone(),
            cause: cause.to_string(),
        })?;

    let (queue, waiting) = mpsc::channel(QUEUE_CAPACITY);
    let probability = args.sampling_prob.clamp(0.0, 1.0);
    let sampled_below = if probability >= 1.0 {
        u64::MAX
    } else {
        (probability * u64::MAX as f64) as u64
    };
    TRACER
        .set(Tracer {
            queue,
            sampled_below,
        })
        .map_err(|_| Error::AlreadySet)?;
    info!(target: "service", "tracing enabled: OTLP to {url}");

    let service = Service {
        name: args.service.clone(),
        version: env!("CARGO_PKG_VERSION"),
    };
    let exporter = Exporter {
        client,
        url: parsed,
        service,
        warned_at: None,
    };
    args.tasks
        .spawn("traces", exporter.run(waiting, args.tasks.token()));
    Ok(())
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

/// Parses extra HTTP headers (`k=v,k2=v2`) from the OTLP environment variable for traces, or else
/// from the general one.
fn headers(env: &dyn Fn(&str) -> Option<String>) -> http::HeaderMap {
    let names = [
        "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
        "OTEL_EXPORTER_OTLP_HEADERS",
    ];
    let found = names
        .into_iter()
        .find_map(|name| Some((name, env(name).filter(|text| !text.is_empty())?)));
    let Some((variable, text)) = found else {
        return http::HeaderMap::new();
    };

    let mut headers = http::HeaderMap::new();
    for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
        if let Some((name, value)) = parse_header(pair) {
            headers.insert(name, value);
        } else {
            warn!(target: "service", "{variable} has an item that is no header: ignored");
        }
    }
    headers
}

/// Parses `name=value`, whose value is percent-encoded.
fn parse_header(pair: &str) -> Option<(http::HeaderName, http::HeaderValue)> {
    let (name, value) = pair.split_once('=')?;
    let value = percent_encoding::percent_decode_str(value.trim())
        .decode_utf8()
        .ok()?;

    let name = http::HeaderName::try_from(name.trim()).ok()?;
    let value = http::HeaderValue::try_from(&*value).ok()?;
    Some((name, value))
}

struct Exporter {
    client: reqwest::Client,
    url: reqwest::Url,
    service: Service,
    warned_at: Option<Instant>,
}

impl Exporter {
    async fn run(mut self, mut waiting: mpsc::Receiver<FinishedSpan>, stop: CancellationToken) {
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                n = waiting.recv_many(&mut batch, MAX_BATCH) => if n == 0 { break },
            }

            // Wait briefly for more spans, because the spans of one trace tend to finish together.
            let _ = tokio::time::timeout(BATCH_DELAY, async {
                while batch.len() < MAX_BATCH && !stop.is_cancelled() {
                    tokio::select! {
                        () = stop.cancelled() => return,
                        span = waiting.recv() => match span {
                            Some(span) => batch.push(span),
                            None => return,
                        },
                    }
                }
            })
            .await;

            if stop.is_cancelled() {
                break;
            }
            self.send(&mut batch, SEND_TIMEOUT, &stop).await;
        }

        while let Ok(span) = waiting.try_recv() {
            batch.push(span);
        }
        if !batch.is_empty() {
            self.send(&mut batch, LAST_SEND_TIMEOUT, &stop).await;
        }
    }

    /// Sends a batch of spans and clears it, even on failure.
    async fn send(
        &mut self,
        batch: &mut Vec<FinishedSpan>,
        limit: Duration,
        stop: &CancellationToken,
    ) {
        let n_spans = batch.len() as u64;
        let body = bytes::Bytes::from(otlp::encode(&self.service, batch));
        batch.clear();

        match self.post(body, limit, stop).await {
            Ok(_) => {
                TRACE_SPANS_SENT.add(n_spans);
                debug!(target: "service", n_spans, "traces sent");
            }
            Err(cause) => {
                TRACE_SPANS_DROPPED.add(n_spans);
                if self
                    .warned_at
                    .is_none_or(|at| at.elapsed() >= WARN_INTERVAL)
                {
                    self.warned_at = Some(Instant::now());
                    warn!(target: "service", "{n_spans} spans are lost: {cause}");
                }
            }
        }
    }

    /// Posts encoded spans. A request without a response is not retried, because the collector may
    /// have accepted it. If the collector reports that it is busy, the request is retried with
    /// backoff.
    async fn post(
        &self,
        body: bytes::Bytes,
        limit: Duration,
        stop: &CancellationToken,
    ) -> reqwest::Result<reqwest::Response> {
        let began = Instant::now();
        let mut backoff = BACKOFF.start();
        loop {
            let request = self
                .client
                .post(self.url.clone())
                .header("content-type", "application/x-protobuf");
            let response = request.body(body.clone()).timeout(limit).send().await?;

            let status = response.status().as_u16();
            let Some(requested) = retry_after(status, response.headers(), SystemTime::now()) else {
                return response.error_for_status();
            };
            // The backoff grows with each attempt, even if the collector names the pause.
            let own_pause = backoff.next_delay();
            let pause = requested.unwrap_or(own_pause);
            if began.elapsed().saturating_add(pause) > MAX_RETRY_TIME {
                return response.error_for_status();
            }

            debug!(target: "service", "the collector is busy: the next try is in {pause:?}");
            let slept = stop.run_until_cancelled(tokio::time::sleep(pause)).await;
            if slept.is_none() {
                return response.error_for_status();
            }
        }
    }
}

/// Returns `None` if the HTTP status is not retryable. Otherwise returns the delay from the
/// `Retry-After` header (seconds or a date), if there is one.
fn retry_after(
    status: u16,
    headers: &http::HeaderMap,
    now: SystemTime,
) -> Option<Option<Duration>> {
    if !matches!(status, 429 | 502 | 503 | 504) {
        return None;
    }

    let text = headers
        .get(http::header::RETRY_AFTER)
        .and_then(|value| value.to_str().ok())
        .map(str::trim);
    Some(text.and_then(|text| parse_delay(text, now)))
}

/// Parses a number of seconds or a date. A past date means no delay.
fn parse_delay(text: &str, now: SystemTime) -> Option<Duration> {
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }

    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traceparent_follows_the_w3c_format() {
        let text = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let context = Context::parse(text).unwrap();
        assert!(context.is_sampled);
        assert_eq!(context.to_traceparent(), text);
        assert!(Context::parse(&format!("cc{}-what-the-future-holds", &text[2..])).is_some());
        for bad in [
            "",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-x",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            assert_eq!(Context::parse(bad), None, "{bad}");
        }
    }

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

    #[test]
    fn trace_headers_override_general_otlp_headers() {
        let all =
            |name: &str| (name == "OTEL_EXPORTER_OTLP_HEADERS").then(|| "a=1,b=x%20y".to_owned());
        assert_eq!(headers(&all)["b"], "x y");
        let both = |name: &str| match name {
            "OTEL_EXPORTER_OTLP_TRACES_HEADERS" => Some("a=2".to_owned()),
            name => all(name),
        };
        let found = headers(&both);
        assert_eq!(
            (found.len(), &found["a"]),
            (1, &http::HeaderValue::from_static("2"))
        );
    }

    #[test]
    fn retry_after_header_sets_the_retry_delay() {
        let wait = |status: u16, text: &str| {
            let mut headers = http::HeaderMap::new();
            if !text.is_empty() {
                headers.insert(http::header::RETRY_AFTER, text.parse().unwrap());
            }
            retry_after(
                status,
                &headers,
                UNIX_EPOCH + Duration::from_secs(784_111_777),
            )
        };
        assert_eq!(wait(429, "7"), Some(Some(Duration::from_secs(7))));
        assert_eq!(
            wait(503, "Sun, 06 Nov 1994 08:49:39 GMT"),
            Some(Some(Duration::from_secs(2)))
        );
        assert_eq!(
            wait(503, "Sun, 06 Nov 1994 08:00:00 GMT"),
            Some(Some(Duration::ZERO))
        );
        assert_eq!(wait(503, ""), Some(None));
        assert_eq!((wait(400, "7"), wait(500, "")), (None, None));
    }

    #[tokio::test]
    async fn spans_are_no_ops_while_tracing_is_disabled() {
        let mut span = span(Kind::Server, "x", None);
        span.set("a", || unreachable!("tracing is off"));
        assert_eq!(
            (span.context(), span.scope(async { current() }).await),
            (None, None)
        );
    }
}

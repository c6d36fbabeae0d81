//! The metrics of HTTP requests and RPC calls, which exist only while tracing is enabled. Their
//! names, labels and buckets are those of Go's OpenCensus views.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Opts};

use super::metrics::valid;

/// Upper bounds of the size buckets, in bytes.
const BYTES: [f64; 13] = [
    1024.,
    2048.,
    4096.,
    16384.,
    65536.,
    262_144.,
    1_048_576.,
    4_194_304.,
    16_777_216.,
    67_108_864.,
    268_435_456.,
    1_073_741_824.,
    4_294_967_296.,
];

/// Upper bounds of the latency buckets of RPC calls, in milliseconds.
const RPC_MILLIS: [f64; 40] = [
    0.01, 0.05, 0.1, 0.3, 0.6, 0.8, 1., 2., 3., 4., 5., 6., 8., 10., 13., 16., 20., 25., 30., 40.,
    50., 65., 80., 100., 130., 160., 200., 250., 300., 400., 500., 650., 800., 1e3, 2e3, 5e3, 1e4,
    2e4, 5e4, 1e5,
];

/// Those of HTTP requests start at 1 ms.
const HTTP_MILLIS: &[f64] = RPC_MILLIS.split_at(6).1;

/// The HTTP methods with a label of their own. A client could invent any number of others.
const METHODS: [&str; 7] = ["GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "PATCH"];

static RPC: LazyLock<Exchanges> = LazyLock::new(|| {
    let group = Group("gorpc_libp2p_io_server", &["gorpc_server_method"]);
    Exchanges {
        count: group.counter("completed_rpcs", "Count of RPCs by method and status."),
        received: group.histogram(
            "received_bytes_per_rpc",
            "Distribution of received bytes per RPC, by method.",
            &BYTES,
        ),
        sent: group.histogram(
            "sent_bytes_per_rpc",
            "Distribution of total sent bytes per RPC, by method.",
            &BYTES,
        ),
        latency: group.histogram(
            "server_latency",
            "Distribution of server latency in milliseconds, by method.",
            &RPC_MILLIS,
        ),
    }
});

static HTTP_CLIENT: LazyLock<Exchanges> = LazyLock::new(|| {
    let labels = &["http_client_method", "http_client_status"];
    let group = Group("opencensus_io_http_client", labels);
    Exchanges {
        count: group.counter(
            "completed_count",
            "Count of completed requests, by HTTP method and response status",
        ),
        received: group.histogram(
            "received_bytes",
            "Total bytes received in response bodies (not including headers but including error \
             responses with bodies), by HTTP method and response status",
            &BYTES,
        ),
        sent: group.histogram(
            "sent_bytes",
            "Total bytes sent in request body (not including headers), by HTTP method and \
             response status",
            &BYTES,
        ),
        latency: group.histogram(
            "roundtrip_latency",
            "End-to-end latency, by HTTP method and response status",
            HTTP_MILLIS,
        ),
    }
});

const SERVER: &str = "opencensus_io_http_server";

static HTTP_SERVER: LazyLock<Exchanges> = LazyLock::new(|| {
    let group = Group(SERVER, &[]);
    Exchanges {
        count: Group(SERVER, &["http_status"]).counter(
            "response_count_by_status_code",
            "Server response count by status code",
        ),
        received: group.histogram(
            "request_bytes",
            "Size distribution of HTTP request body",
            &BYTES,
        ),
        sent: group.histogram(
            "response_bytes",
            "Size distribution of HTTP response body",
            &BYTES,
        ),
        latency: group.histogram(
            "latency",
            "Latency distribution of HTTP requests",
            HTTP_MILLIS,
        ),
    }
});

static STARTED: LazyLock<IntCounterVec> =
    LazyLock::new(|| Group(SERVER, &[]).counter("request_count", "Count of HTTP requests started"));

static STARTED_BY_METHOD: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Server request count by HTTP method";
    Group(SERVER, &["http_method"]).counter("request_count_by_method", help)
});

/// The sizes and the duration of a request with its response.
#[derive(Debug, Clone, Copy, Default)]
pub struct Exchange {
    /// The bytes that this peer has received.
    pub n_received: u64,
    /// The bytes that this peer has sent.
    pub n_sent: u64,
    /// The time from the start of the request to the end of the response.
    pub took: Duration,
}

/// Records the arrival of an HTTP request.
pub fn request_started(method: &str) {
    let method = if METHODS.contains(&method) {
        method
    } else {
        "other"
    };
    STARTED.with_label_values::<&str>(&[]).inc();
    STARTED_BY_METHOD.with_label_values(&[method]).inc();
}

/// Records that an HTTP request has ended. The status is `None` if it got no response.
pub fn request_served(status: Option<u16>, exchange: Exchange) {
    let status = status.map_or_else(|| "other".to_owned(), |status| status.to_string());
    HTTP_SERVER.record(&[&status], &[], exchange);
}

/// Records a finished request to the IPFS daemon. Without a response, Go gives the status 500.
pub fn daemon_request(status: u16, exchange: Exchange) {
    let labels = ["POST", &status.to_string()];
    HTTP_CLIENT.record(&labels, &labels, exchange);
}

/// Records a call of another peer. `method` must be one that this peer serves.
pub fn call_served(method: &str, exchange: Exchange) {
    RPC.record(&[method], &[method], exchange);
}

pub(super) fn collect() -> Vec<MetricFamily> {
    let mut families = [STARTED.collect(), STARTED_BY_METHOD.collect()].concat();
    for metrics in [&HTTP_SERVER, &HTTP_CLIENT, &RPC] {
        families.extend(metrics.count.collect());
        for histogram in [&metrics.received, &metrics.sent, &metrics.latency] {
            families.extend(histogram.collect());
        }
    }
    families
}

struct Exchanges {
    count: IntCounterVec,
    received: HistogramVec,
    sent: HistogramVec,
    latency: HistogramVec,
}

impl Exchanges {
    fn record(&self, count_labels: &[&str], labels: &[&str], exchange: Exchange) {
        self.count.with_label_values(count_labels).inc();

        let observe =
            |histogram: &HistogramVec, value| histogram.with_label_values(labels).observe(value);
        observe(&self.received, exchange.n_received as f64);
        observe(&self.sent, exchange.n_sent as f64);
        observe(&self.latency, exchange.took.as_secs_f64() * 1e3);
    }
}

/// The middle of the names of some metrics, and their labels.
struct Group(&'static str, &'static [&'static str]);

impl Group {
    fn counter(&self, name: &str, help: &str) -> IntCounterVec {
        valid(IntCounterVec::new(self.options(name, help), self.1))
    }

    fn histogram(&self, name: &str, help: &str, buckets: &[f64]) -> HistogramVec {
        let options = HistogramOpts::from(self.options(name, help)).buckets(buckets.to_vec());
        valid(HistogramVec::new(options, self.1))
    }

    fn options(&self, name: &str, help: &str) -> Opts {
        Opts::new(name, help)
            .namespace("ipfscluster")
            .subsystem(self.0)
    }
}

//! Process-wide counters, gauges and histograms for Prometheus. Go: `observations/metrics.go`.
//!
//! ```text
//!   any crate ──add, set──▶ static atomics ◀──read── the metrics endpoint, on each scrape
//! ```
//!
//! Recording a value takes only relaxed atomic operations: no lock, no lookup and no label
//! allocation. All metric families and labels are known at compile time. Metrics that belong to one
//! peer (its pinset, its swarm) are not kept here; the daemon reads them from the peer when it
//! serves a scrape.
//!
//! Counter names have no `_total` suffix, because existing dashboards use the names without it.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// A monotonically increasing counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Creates a counter with the value 0.
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Increments the counter by 1.
    pub fn inc(&self) {
        self.add(1);
    }

    /// Increments the counter by `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// Returns the current count.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A metric whose value can increase and decrease.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// Creates a gauge with the value 0.
    pub const fn new() -> Self {
        Self(AtomicI64::new(0))
    }

    /// Adds `n`, which may be negative, to the gauge.
    pub fn add(&self, n: i64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// Sets the gauge to `n`.
    pub fn set(&self, n: i64) {
        self.0.store(n, Ordering::Relaxed);
    }

    /// Returns the current value of the gauge.
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Upper bounds of the size histogram buckets, in bytes.
pub const BYTES: [u64; 13] = [
    1024,
    2048,
    4096,
    16384,
    65536,
    262_144,
    1_048_576,
    4_194_304,
    16_777_216,
    67_108_864,
    268_435_456,
    1_073_741_824,
    4_294_967_296,
];

/// Upper bounds of the latency histogram buckets, in microseconds. HTTP histograms skip the first
/// [`N_RPC_ONLY`].
pub const LATENCIES: [u64; 39] = [
    10, 50, 100, 300, 600, 800, 1000, 2000, 3000, 4000, 5000, 6000, 8000, 10_000, 13_000, 16_000,
    20_000, 25_000, 30_000, 40_000, 50_000, 65_000, 80_000, 100_000, 130_000, 160_000, 200_000,
    250_000, 300_000, 400_000, 500_000, 650_000, 800_000, 1_000_000, 2_000_000, 5_000_000,
    10_000_000, 20_000_000, 50_000_000,
];

/// Upper bound of the last finite latency bucket, which follows those in [`LATENCIES`], in
/// microseconds.
pub(super) const LAST_LATENCY: u64 = 100_000_000;

/// Number of leading latency buckets that RPC histograms have and HTTP histograms omit.
pub const N_RPC_ONLY: usize = 6;

/// A histogram of sizes in bytes, with their sum and count.
#[derive(Debug)]
pub struct Sizes {
    pub(super) buckets: [AtomicU64; BYTES.len()],
    pub(super) sum: Counter,
    pub(super) n: Counter,
}

impl Sizes {
    pub(super) const fn new() -> Self {
        Self {
            buckets: [const { AtomicU64::new(0) }; BYTES.len()],
            sum: Counter::new(),
            n: Counter::new(),
        }
    }

    /// Records one size in the histogram.
    pub fn observe(&self, n_bytes: u64) {
        let index = BYTES.partition_point(|bound| *bound < n_bytes);
        if let Some(bucket) = self.buckets.get(index) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }

        self.sum.add(n_bytes);
        self.n.inc();
    }
}

/// A histogram of latencies, with their sum and count.
#[derive(Debug)]
pub struct Latencies {
    pub(super) buckets: [AtomicU64; LATENCIES.len() + 1],
    pub(super) sum_nanos: Counter,
    pub(super) n: Counter,
}

impl Latencies {
    pub(super) const fn new() -> Self {
        let buckets = [const { AtomicU64::new(0) }; LATENCIES.len() + 1];
        Self {
            buckets,
            sum_nanos: Counter::new(),
            n: Counter::new(),
        }
    }

    /// Records one latency in the histogram.
    pub fn observe(&self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let index = LATENCIES.partition_point(|bound| bound * 1000 < nanos);
        if index < LATENCIES.len() || nanos <= LAST_LATENCY * 1000 {
            self.buckets[index].fetch_add(1, Ordering::Relaxed);
        }

        self.sum_nanos.add(nanos);
        self.n.inc();
    }
}

/// Pin requests sent to the IPFS daemon.
pub static PIN_ADD: Counter = Counter::new();
/// Pin requests to the IPFS daemon that failed.
pub static PIN_ADD_ERRORS: Counter = Counter::new();
/// Estimated number of recursive and direct pins on the IPFS daemon.
pub static IPFS_PINS: Gauge = Gauge::new();
/// `block/put` requests sent to the IPFS daemon.
pub static BLOCKS_PUT: Counter = Counter::new();
/// `block/put` requests that failed.
pub static BLOCKS_PUT_ERRORS: Counter = Counter::new();
/// Blocks sent to the IPFS daemon in `block/put` requests.
pub static BLOCKS_ADDED: Counter = Counter::new();
/// Total size in bytes of the blocks sent to the IPFS daemon.
pub static BLOCKS_ADDED_SIZE: Counter = Counter::new();
/// The weight (a peer's rank for new allocations, from its disk usage) that the disk informer
/// reported last.
pub static INFORMER_DISK: Gauge = Gauge::new();

/// Number of times that a peer failed to receive the blocks of an upload which succeeded on another
/// peer.
pub static ADD_FAILED_DESTINATIONS: Counter = Counter::new();
/// Pubsub messages that were accepted.
pub static GOSSIP_RECEIVED: Counter = Counter::new();
/// Pubsub messages that were rejected because their signer is not trusted.
pub static GOSSIP_REFUSED: Counter = Counter::new();
/// Pubsub messages that were dropped because the local subscriber was too slow.
pub static GOSSIP_LOST: Counter = Counter::new();
/// Pubsub messages that this peer published.
pub static GOSSIP_PUBLISHED: Counter = Counter::new();
/// CRDT DAG nodes that this peer created.
pub static CRDT_NODES_MADE: Counter = Counter::new();
/// CRDT DAG nodes from other peers that this peer merged.
pub static CRDT_NODES_MERGED: Counter = Counter::new();
/// Pins that were allocated to new peers because they lacked replicas.
pub static PINS_REPAIRED: Counter = Counter::new();
/// Pins with fewer replicas on healthy peers than their minimum replication factor.
pub static PINS_UNDER_REPLICATED: Gauge = Gauge::new();
/// Pins with fewer replicas on healthy peers than their maximum replication factor.
pub static PINS_TO_REFILL: Gauge = Gauge::new();
/// Number of heads of the CRDT DAG.
pub static CRDT_HEADS: Gauge = Gauge::new();
/// Height of the highest head of the CRDT DAG.
pub static CRDT_MAX_HEIGHT: Gauge = Gauge::new();
/// Number of operations in the uncommitted CRDT batch.
pub static CRDT_BATCH_ITEMS: Gauge = Gauge::new();
/// CRDT DAG nodes that are known but not yet merged.
pub static CRDT_UNFINISHED: Gauge = Gauge::new();
/// CRDT DAG nodes that could not be fetched from other peers and are waiting for a retry.
pub static CRDT_STALLED: Gauge = Gauge::new();
/// Trace spans that were dropped because the queue was full or the export failed.
pub static TRACE_SPANS_DROPPED: Counter = Counter::new();
/// Trace spans that the collector accepted.
pub static TRACE_SPANS_SENT: Counter = Counter::new();

/// Metrics of incoming RPC calls, indexed by method. The array has spare slots for future methods.
pub static RPC: [RpcCounts; 48] = [const { RpcCounts::new() }; 48];

/// Metrics of the completed calls of one RPC method.
#[derive(Debug)]
pub struct RpcCounts {
    /// Sizes of the call arguments.
    pub received: Sizes,
    /// Sizes of the replies.
    pub sent: Sizes,
    /// Time from reading the method name to the end of the reply.
    pub latency: Latencies,
}

impl RpcCounts {
    const fn new() -> Self {
        Self {
            received: Sizes::new(),
            sent: Sizes::new(),
            latency: Latencies::new(),
        }
    }
}

/// HTTP methods that have their own counter. The last entry covers all other methods.
pub(super) const METHODS: [&str; 8] = [
    "GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "PATCH", "other",
];

/// HTTP status codes that have their own counter. The last entry covers all other codes.
pub(super) const STATUSES: [(u16, &str); 26] = [
    (200, "200"),
    (201, "201"),
    (202, "202"),
    (204, "204"),
    (206, "206"),
    (301, "301"),
    (302, "302"),
    (304, "304"),
    (307, "307"),
    (308, "308"),
    (400, "400"),
    (401, "401"),
    (403, "403"),
    (404, "404"),
    (405, "405"),
    (406, "406"),
    (409, "409"),
    (413, "413"),
    (429, "429"),
    (431, "431"),
    (500, "500"),
    (501, "501"),
    (502, "502"),
    (503, "503"),
    (504, "504"),
    (0, "other"),
];

/// Metrics of the requests that the peer's HTTP APIs served.
pub static HTTP_SERVER: HttpServer = HttpServer {
    by_method: [const { Counter::new() }; METHODS.len()],
    by_status: [const { Counter::new() }; STATUSES.len()],
    request_bytes: Sizes::new(),
    response_bytes: Sizes::new(),
    latency: Latencies::new(),
};

/// Metrics of incoming HTTP requests; see [`HTTP_SERVER`].
#[derive(Debug)]
pub struct HttpServer {
    pub(super) by_method: [Counter; METHODS.len()],
    pub(super) by_status: [Counter; STATUSES.len()],
    pub(super) request_bytes: Sizes,
    pub(super) response_bytes: Sizes,
    pub(super) latency: Latencies,
}

impl HttpServer {
    /// Records the arrival of an HTTP request.
    pub fn begin(&self, method: &str) {
        let found = METHODS.iter().position(|known| *known == method);
        self.by_method[index_or_other(found, METHODS.len())].inc();
    }

    /// Records that an HTTP response was completed or aborted.
    pub fn end(&self, status: u16, request_bytes: u64, response_bytes: u64, took: Duration) {
        self.by_status[status_index(status)].inc();
        self.request_bytes.observe(request_bytes);
        self.response_bytes.observe(response_bytes);
        self.latency.observe(took);
    }
}

/// Metrics of requests to the IPFS daemon, indexed by status code. All are reported as POST,
/// although a redirect can turn a request into a GET.
pub static HTTP_CLIENT: [HttpClient; STATUSES.len()] =
    [const { HttpClient::new() }; STATUSES.len()];

/// Metrics of outgoing HTTP requests with one status code; see [`HTTP_CLIENT`].
#[derive(Debug)]
pub struct HttpClient {
    pub(super) received: Sizes,
    pub(super) sent: Sizes,
    pub(super) latency: Latencies,
}

impl HttpClient {
    const fn new() -> Self {
        Self {
            received: Sizes::new(),
            sent: Sizes::new(),
            latency: Latencies::new(),
        }
    }
}

/// Records a finished request to the IPFS daemon. Pass status 500 if there was no response, as the
/// Go implementation does.
pub fn daemon_request(status: u16, sent: u64, received: u64, took: Duration) {
    let counts = &HTTP_CLIENT[status_index(status)];
    counts.sent.observe(sent);
    counts.received.observe(received);
    counts.latency.observe(took);
}

fn status_index(status: u16) -> usize {
    index_or_other(
        STATUSES.iter().position(|(known, _)| *known == status),
        STATUSES.len(),
    )
}

/// Returns the index of a label value, or the last index (the slot for "other") if the value was
/// not found.
fn index_or_other(found: Option<usize>, n_slots: usize) -> usize {
    found.unwrap_or(n_slots - 1)
}

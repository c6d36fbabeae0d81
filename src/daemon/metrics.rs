//! The metrics endpoint: serves Prometheus metrics, and responds with 501 on the paths of Go's
//! profiler.

use std::sync::Arc;
use std::time::Duration;

use base::observe::prometheus::{Kind, Page};
use cluster_compat::api::Operations as _;
use cluster_compat::go::time::Time;
use cluster_compat::http::conn::{self, ConnOptions, Handler};
use cluster_compat::http::listen::Listener;
use cluster_compat::http::respond::{self, Body, Response};
use cluster_compat::types::{HealthReport, HealthState, PeerId, ProblemKind, RaftHealth};
use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderValue, Method, StatusCode};
use net::Network;
use node::{ConnectivityMonitor, ConnectivityStatus, DhtState, StoreMonitor, StoreStatus};
use peer::VERSION;
use requests::Cluster;
use state::consensus::Consensus;
use store::{Db, Table};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};
use tracker::Tracker;

use super::process;

/// Content type of the Prometheus text format.
const TEXT_FORMAT: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");

const PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Response body for the debug endpoints that only a Go program has.
const NO_PROFILER: &str = "this peer is not a Go program and has no Go profiler: there is nothing under /debug/pprof, \
                           /debug/rpcz and /debug/tracez. Figures are under /metrics and /debug/vars; a CPU profile of \
                           the process can be taken with `perf record -g -p <pid>`\n";

/// The components from which metrics are read.
#[derive(Clone)]
pub(super) struct Sources {
    pub(super) db: Db,
    pub(super) network: Network,
    pub(super) tracker: Tracker,
    pub(super) cluster: Cluster,
    pub(super) consensus: Arc<dyn Consensus>,
    /// The block store of the embedded IPFS node, if the peer has one.
    pub(super) store: Option<StoreMonitor>,
    /// The embedded IPFS node's connection to the public DHT, if the peer has such a node.
    pub(super) connectivity: Option<ConnectivityMonitor>,
}

/// Serves the metrics endpoint until `stop` is cancelled.
pub(super) async fn serve(listener: Listener, sources: Sources, stop: CancellationToken) {
    info!(target: "service", "stats collection enabled on {}", listener.local_addr());
    let handler: Handler = Arc::new(move |request, _| {
        let sources = sources.clone();
        Box::pin(
            async move { handle_request(request.method(), request.uri().path(), sources).await },
        )
    });

    let options = ConnOptions {
        write_timeout: Duration::from_secs(60),
        idle_timeout: Duration::from_secs(300),
        max_connections: MAX_CONNECTIONS,
        ..ConnOptions::default()
    };
    conn::serve(listener, handler, options, stop).await;
}

/// Maximum number of concurrent connections. One Prometheus server and a few people are expected.
const MAX_CONNECTIONS: usize = 64;

async fn handle_request(method: &Method, path: &str, sources: Sources) -> Response {
    if method != Method::GET && method != Method::HEAD {
        let mut response = text(
            StatusCode::METHOD_NOT_ALLOWED,
            PLAIN,
            "Method Not Allowed\n",
        );
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }

    match path {
        "/metrics" => scrape(sources).await,
        "/debug/vars" => {
            let json = HeaderValue::from_static("application/json; charset=utf-8");
            text(StatusCode::OK, json, vars())
        }
        "/debug/rpcz" | "/debug/tracez" => text(StatusCode::NOT_IMPLEMENTED, PLAIN, NO_PROFILER),
        path if path.starts_with("/debug/pprof") => {
            text(StatusCode::NOT_IMPLEMENTED, PLAIN, NO_PROFILER)
        }
        _ => text(StatusCode::NOT_FOUND, PLAIN, "404 page not found\n"),
    }
}

/// Responds to a request for `/metrics`.
async fn scrape(sources: Sources) -> Response {
    let raft = sources.consensus.health(false).await;
    // If the summary fails, the other metrics are still served, and the health is reported as
    // unknown.
    let (health, archived_at) =
        tokio::join!(sources.cluster.diagnose(), sources.cluster.archived_at());
    let health = health.unwrap_or_default();

    let render = move || page(&sources, raft.as_ref(), &health, archived_at);
    match tokio::task::spawn_blocking(render).await {
        Ok(Ok(page)) => text(StatusCode::OK, TEXT_FORMAT, page),
        Ok(Err(cause)) => failed(&cause),
        Err(cause) => failed(&cause),
    }
}

fn failed(cause: &dyn std::fmt::Display) -> Response {
    error!(target: "service", "metrics: {cause}");
    text(
        StatusCode::INTERNAL_SERVER_ERROR,
        PLAIN,
        format!("{cause}\n"),
    )
}

fn text(status: StatusCode, kind: HeaderValue, body: impl Into<String>) -> Response {
    let mut response = respond::empty(status).map(|_| Body::whole(body.into()));
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// Renders `/debug/vars`, the counterpart of Go's expvar page: the command line and process
/// statistics.
fn vars() -> String {
    let process = process::read();
    let command: Vec<String> = std::env::args().collect();
    let n_tasks = tokio::runtime::Handle::try_current()
        .map_or(0, |handle| handle.metrics().num_alive_tasks());
    let vars = serde_json::json!({
        "cmdline": command,
        "version": env!("CARGO_PKG_VERSION"),
        "compatible_with": VERSION,
        "tasks": n_tasks,
        "cpu_seconds": process.cpu_seconds,
        "resident_memory_bytes": process.resident_bytes,
        "virtual_memory_bytes": process.virtual_bytes,
        "open_fds": process.n_open_files,
    });
    format!("{vars:#}\n")
}

/// Renders `/metrics`. Performs blocking I/O.
fn page(
    sources: &Sources,
    raft: Option<&RaftHealth>,
    health: &HealthReport,
    archived_at: Option<Time>,
) -> Result<String, store::Error> {
    let mut page = Page::default();
    let name = "ipfscluster_build_info";
    page.family(
        name,
        Kind::Gauge,
        "The version of this program, and of the one it takes the place of",
    );
    page.sample(
        &[
            ("version", env!("CARGO_PKG_VERSION")),
            ("compatible_with", VERSION),
        ],
        1,
    );

    let operations = sources.tracker.counts();
    let mut gauge =
        |name: &str, help: &str, value: u64| page.single(name, Kind::Gauge, help, value);
    gauge(
        "ipfscluster_pins",
        "Total number of cluster pins",
        sources.db.len(Table::Values)?,
    );
    gauge(
        "ipfscluster_pins_pin_queued",
        "Current number of pins queued for pinning",
        operations.queued,
    );
    gauge(
        "ipfscluster_pins_pinning",
        "Current number of pins currently pinning",
        operations.pinning,
    );
    gauge(
        "ipfscluster_pins_pin_error",
        "Current number of pins in pin_error state",
        operations.errors,
    );
    gauge(
        "ipfscluster_datastore_size_bytes",
        "Bytes of the database on disk",
        sources.db.size_bytes()?,
    );
    gauge(
        "ipfscluster_crdt_stored_nodes",
        "Nodes of the DAG in the database",
        sources.db.len(Table::Blocks)?,
    );
    gauge(
        "ipfscluster_peers_connected",
        "Peers with a connection",
        sources.network.connected_peers().len() as u64,
    );
    let n_tasks = tokio::runtime::Handle::try_current()
        .map_or(0, |handle| handle.metrics().num_alive_tasks());
    gauge("ipfscluster_tasks", "Tasks of the runtime", n_tasks as u64);

    if let Some(health) = raft {
        add_raft_metrics(&mut page, health);
    }
    add_health_metrics(&mut page, health, &sources.cluster.peer());

    page.family(
        "ipfscluster_archive_age_seconds",
        Kind::Gauge,
        "Time since the last good run of an archive",
    );
    if let Some(at) = archived_at {
        page.sample(&[], (Time::now().unix() - at.unix()).max(0));
    }

    if let Some(store) = &sources.store {
        add_store_metrics(&mut page, &store.status());
    }
    if let Some(connectivity) = &sources.connectivity {
        add_dht_metrics(&mut page, &connectivity.status());
    }

    page.add_process_wide();
    add_swarm_metrics(&mut page, &sources.network);
    add_process_metrics(&mut page, &process::read());
    Ok(page.into_text())
}

/// Adds the metrics of the health summary, and the size of the IPFS repository of the peer `own`.
fn add_health_metrics(page: &mut Page, report: &HealthReport, own: &PeerId) {
    let health = &report.health;
    page.family(
        "ipfscluster_health_state",
        Kind::Gauge,
        "1 for the current state of the cluster",
    );
    for state in HealthState::ALL {
        page.sample(
            &[("state", state.as_str())],
            u8::from(state == health.state),
        );
    }

    page.family(
        "ipfscluster_health_problems",
        Kind::Gauge,
        "Number of problems of each kind",
    );
    for kind in ProblemKind::ALL.into_iter().chain([ProblemKind::Other]) {
        let n_problems = health
            .problems
            .iter()
            .filter(|problem| problem.kind == kind)
            .count();
        page.sample(&[("kind", kind.as_str())], n_problems);
    }

    page.family(
        "ipfscluster_health_causes",
        Kind::Gauge,
        "Number of problems with each code",
    );
    for code in peer::problem_codes() {
        let n_problems = report.codes.iter().filter(|one| *one == code).count();
        page.sample(&[("code", code)], n_problems);
    }

    page.family(
        "ipfscluster_health_pins",
        Kind::Gauge,
        "Number of pins that each kind of problem affects",
    );
    for kind in ProblemKind::ALL {
        page.sample(&[("kind", kind.as_str())], health.n_pins_with(kind));
    }

    let help = "Whether all pins and members were checked recently";
    page.single(
        "ipfscluster_health_complete",
        Kind::Gauge,
        help,
        u8::from(health.complete),
    );

    let own = health.peers.iter().find(|peer| peer.id == *own);
    for (name, help, bytes) in [
        (
            "ipfscluster_repo_used_bytes",
            "Size of the IPFS repository",
            own.and_then(|own| own.used_bytes),
        ),
        (
            "ipfscluster_repo_total_bytes",
            "Storage limit of the IPFS repository",
            own.and_then(|own| own.total_bytes),
        ),
    ] {
        page.family(name, Kind::Gauge, help);
        if let Some(bytes) = bytes {
            page.sample(&[], bytes);
        }
    }
}

/// Adds the metrics of the embedded IPFS node's block store.
fn add_store_metrics(page: &mut Page, status: &StoreStatus) {
    use Kind::{Counter, Gauge};
    for (name, kind, help, value) in [
        (
            "corrupt_blocks",
            Counter,
            "Corrupt blocks that were found and dropped",
            status.n_corrupt_blocks,
        ),
        (
            "damaged_pins",
            Gauge,
            "Pins that lack blocks",
            status.n_damaged_pins,
        ),
        (
            "repaired_pins",
            Counter,
            "Damaged pins that became complete again",
            status.n_repaired_pins,
        ),
        (
            "faults",
            Gauge,
            "Current faults, such as an offline directory",
            status.faults.len() as u64,
        ),
        (
            "index_rebuilds",
            Counter,
            "Rebuilds of the index",
            status.n_index_rebuilds,
        ),
        (
            "collections",
            Counter,
            "Garbage collections",
            status.n_collections,
        ),
        (
            "collected_bytes",
            Counter,
            "Bytes that garbage collections have freed",
            status.collected_bytes,
        ),
        (
            "scrubbed_bytes",
            Counter,
            "Bytes that the scrub has read",
            status.scrubbed_bytes,
        ),
        (
            "unconverted_bytes",
            Gauge,
            "Bytes in the format of an earlier release",
            status.unconverted_bytes,
        ),
    ] {
        page.single(&format!("ipfscluster_blockstore_{name}"), kind, help, value);
    }
}

/// Adds the metrics of the embedded IPFS node's connection to the public DHT.
fn add_dht_metrics(page: &mut Page, status: &ConnectivityStatus) {
    let is_cut_off = status.state == DhtState::CutOff;
    for (name, help, value) in [
        (
            "cut_off",
            "Whether the IPFS node should be connected to the DHT and is not",
            is_cut_off.into(),
        ),
        (
            "servers",
            "Connected servers of the public DHT, without the members",
            status.n_servers,
        ),
        (
            "saved_servers",
            "Saved servers that replace the bootstrap nodes",
            status.n_saved_servers(),
        ),
    ] {
        page.single(&format!("ipfscluster_dht_{name}"), Kind::Gauge, help, value);
    }
}

/// Adds the Raft metrics. Only the leader knows the replication lag of the other members.
fn add_raft_metrics(page: &mut Page, health: &RaftHealth) {
    let mut gauge =
        |name: &str, help: &str, value: u64| page.single(name, Kind::Gauge, help, value);
    gauge("ipfscluster_raft_term", "Term of the log", health.term);
    gauge(
        "ipfscluster_raft_has_leader",
        "Whether this peer knows a leader",
        health.leader.is_some().into(),
    );

    let leads = health.leader == Some(health.peer);
    gauge(
        "ipfscluster_raft_is_leader",
        "Whether this peer leads",
        leads.into(),
    );
    gauge(
        "ipfscluster_raft_last_index",
        "Last entry of the log",
        health.last_index,
    );
    gauge(
        "ipfscluster_raft_applied_index",
        "Last entry that the pinset includes",
        health.applied_index,
    );

    if leads {
        page.family(
            "ipfscluster_raft_lag",
            Kind::Gauge,
            "Entries that a member has not confirmed",
        );
        for member in &health.members {
            let peer = member.peer.to_string();
            page.sample(
                &[("peer", peer.as_str())],
                member.lag.unwrap_or(health.last_index),
            );
        }
    }
}

/// Adds the go-libp2p metrics that have an equivalent in this network stack.
fn add_swarm_metrics(page: &mut Page, network: &Network) {
    let stats = network.stats();
    page.family(
        "libp2p_rcmgr_connections",
        Kind::Gauge,
        "Number of Connections",
    );
    for (dir, n) in stats.connections {
        page.sample(&[("dir", dir), ("scope", "system")], n);
    }

    page.family("libp2p_rcmgr_streams", Kind::Gauge, "Number of Streams");
    for (i, (dir, _)) in stats.connections.into_iter().enumerate() {
        let all: i64 = stats.streams.values().map(|n| n[i]).sum();
        page.sample(&[("dir", dir), ("protocol", ""), ("scope", "system")], all);
        for (protocol, n) in stats
            .streams
            .iter()
            .filter(|(protocol, _)| !protocol.is_empty())
        {
            page.sample(
                &[("dir", dir), ("protocol", protocol), ("scope", "protocol")],
                n[i],
            );
        }
    }

    let n_connections: i64 = stats.connections.iter().map(|(_, n)| n).sum();
    page.family(
        "libp2p_rcmgr_fds",
        Kind::Gauge,
        "Number of file descriptors reserved as reported to the Resource Manager",
    );
    page.sample(&[("scope", "system")], n_connections);

    page.family("libp2p_rcmgr_limit", Kind::Gauge, "Resource manager limits");
    let limits = stats.limits;
    let unlimited = |limit: Option<u32>| limit.map_or(i64::MAX, i64::from);
    for (resource, limit) in [
        ("conns", limits.max_connections),
        ("conns_inbound", limits.max_incoming),
        ("conns_outbound", None),
        ("fd", limits.max_connections),
        ("streams", None),
        ("streams_inbound", None),
        ("streams_outbound", None),
    ] {
        page.sample(
            &[("resource", resource), ("scope", "system")],
            unlimited(limit),
        );
    }

    if !stats.opened.is_empty() {
        page.family(
            "libp2p_swarm_connections_opened_total",
            Kind::Counter,
            "Connections Opened",
        );
        for (labels, n) in &stats.opened {
            page.sample(labels, *n);
        }
    }

    if !stats.key_types.is_empty() {
        page.family("libp2p_swarm_key_types_total", Kind::Counter, "key type");
        for (dir, key_type, n) in stats.key_types {
            page.sample(&[("dir", dir), ("key_type", key_type)], n);
        }
    }

    if stats.identified.iter().any(|(_, n)| *n > 0) {
        page.family("libp2p_identify_identify_total", Kind::Counter, "Identify");
        for (dir, n) in stats.identified {
            page.sample(&[("dir", dir)], n);
        }
    }

    let name = "ipfscluster_traffic_bytes";
    page.family(
        name,
        Kind::Counter,
        "Bytes exchanged with other peers, by protocol",
    );
    for (protocol, traffic) in &stats.traffic {
        page.sample(
            &[("dir", "inbound"), ("protocol", protocol)],
            traffic.total_in,
        );
        page.sample(
            &[("dir", "outbound"), ("protocol", protocol)],
            traffic.total_out,
        );
    }
}

/// Adds the `process_*` metrics. A metric whose value the operating system does not provide is left
/// out.
fn add_process_metrics(page: &mut Page, process: &process::Process) {
    use Kind::{Counter, Gauge};
    fn add(
        page: &mut Page,
        name: &str,
        kind: Kind,
        help: &str,
        value: Option<impl num_traits::AsPrimitive<f64>>,
    ) {
        if let Some(value) = value {
            page.single(name, kind, help, value);
        }
    }

    let help = "Total user and system CPU time spent in seconds.";
    add(
        page,
        "process_cpu_seconds_total",
        Counter,
        help,
        process.cpu_seconds,
    );
    page.single(
        "process_max_fds",
        Gauge,
        "Maximum number of open file descriptors.",
        process.max_files,
    );

    let help = "Number of bytes received by the process over the network.";
    add(
        page,
        "process_network_receive_bytes_total",
        Counter,
        help,
        process.received_bytes,
    );
    let help = "Number of bytes sent by the process over the network.";
    add(
        page,
        "process_network_transmit_bytes_total",
        Counter,
        help,
        process.sent_bytes,
    );

    add(
        page,
        "process_open_fds",
        Gauge,
        "Number of open file descriptors.",
        process.n_open_files,
    );
    let help = "Resident memory size in bytes.";
    add(
        page,
        "process_resident_memory_bytes",
        Gauge,
        help,
        process.resident_bytes,
    );

    let help = "Start time of the process since unix epoch in seconds.";
    add(
        page,
        "process_start_time_seconds",
        Gauge,
        help,
        process.start_unix_seconds,
    );

    add(
        page,
        "process_virtual_memory_bytes",
        Gauge,
        "Virtual memory size in bytes.",
        process.virtual_bytes,
    );
    let help = "Maximum amount of virtual memory available in bytes.";
    page.single(
        "process_virtual_memory_max_bytes",
        Gauge,
        help,
        process.max_virtual_bytes,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_store_metrics_show_its_status() {
        let mut page = Page::default();
        let mut status = StoreStatus::default();
        status.n_corrupt_blocks = 3;
        status.n_damaged_pins = 2;
        status.faults = vec![String::new()];
        add_store_metrics(&mut page, &status);
        let text = page.into_text();
        for sample in [
            "corrupt_blocks 3",
            "damaged_pins 2",
            "faults 1",
            "collections 0",
        ] {
            assert!(
                text.contains(&format!("\nipfscluster_blockstore_{sample}\n")),
                "{text}"
            );
        }
    }

    #[test]
    fn process_metrics_without_proc_are_only_the_limits() {
        let empty = tempfile::tempdir().unwrap();
        let mut page = Page::default();
        add_process_metrics(&mut page, &process::read_from(empty.path()));
        let text = page.into_text();
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        let names: Vec<&str> = samples
            .filter_map(|line| line.split_whitespace().next())
            .collect();
        assert_eq!(
            names,
            ["process_max_fds", "process_virtual_memory_max_bytes"]
        );
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn process_metrics_have_plausible_values() {
        use std::time::{SystemTime, UNIX_EPOCH};

        let process = process::read();
        let resident_bytes = process.resident_bytes.unwrap();
        let n_open_files = process.n_open_files.unwrap();
        assert!(
            resident_bytes > 1 << 20 && process.virtual_bytes.unwrap() > resident_bytes,
            "{process:?}"
        );
        assert!(
            n_open_files > 2 && process.max_files >= n_open_files,
            "{process:?}"
        );
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs_f64();
        let age = now - process.start_unix_seconds.unwrap();
        assert!((-2.0..3600.0 * 24.0).contains(&age), "{process:?}");
        let mut page = Page::default();
        add_process_metrics(&mut page, &process);
        assert_eq!(page.into_text().matches("# TYPE process_").count(), 9);
    }
}

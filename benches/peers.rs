//! Benchmarks idle clusters of many peers, and compares them with the Go implementation if
//! `IPFS_CLUSTER_GO` names its binary:
//!
//! ```text
//! IPFS_CLUSTER_GO=/path/to/ipfs-cluster-service cargo bench --bench peers [-- PEERS...]
//! ```
//!
//! `PEERS` processes (default 5 and 25) form a CRDT cluster on loopback, with default intervals and
//! one stub IPFS daemon. After they have settled, they are measured for `PEERS_SECONDS` (default
//! 60). The last column is the ratio of the Rust result to the Go result.
//!
//! Each peer bootstraps to all earlier ones, so that both implementations connect every pair of
//! peers. Go peers that all bootstrap to one peer on loopback stay connected to that peer only, and
//! then receive no duplicate gossip.
//!
//! Traffic is read from the counters of the loopback interface, so it includes TCP headers and the
//! requests to the stub daemon. If other programs use that interface, run the benchmark in a
//! network namespace of its own.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a benchmark should panic on failure"
)]

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::Value;
use test_support::bench::daemon::Daemon;
use test_support::bench::measure::{cpu, wait_until_ready};
use test_support::{Peer, SECRET};

/// If the peers do not all see each other within this time, they are measured as they are.
const JOIN_LIMIT: Duration = Duration::from_secs(300);

/// Maximum pause before the measurement, in which the work that follows a join ends. It is two ping
/// intervals.
const SETTLING_TIME: Duration = Duration::from_secs(30);

const RESULT_NAMES: [&str; 4] = [
    "CPU ms per peer and minute",
    "KiB per peer and minute",
    "alerts",
    "peers missing from ping metrics",
];

fn main() {
    let arguments = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench");
    let mut sizes: Vec<usize> = arguments
        .map(|text| text.parse().expect("a number of peers"))
        .collect();
    if sizes.is_empty() {
        sizes = vec![5, 25];
    }
    let seconds = std::env::var("PEERS_SECONDS")
        .map_or(60, |text| text.parse().expect("a number of seconds"));
    warn_about_other_traffic();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for n_peers in sizes {
        let run = |program: OsString| {
            runtime.block_on(measure(&program, n_peers, Duration::from_secs(seconds)))
        };
        let rust = run(test_support::program());
        let go = std::env::var_os("IPFS_CLUSTER_GO").map(run);
        for (n, name) in RESULT_NAMES.iter().enumerate() {
            let name = format!("{n_peers} peers: {name}");
            let value = rust[n];
            match go.map(|go| go[n]) {
                Some(other) if other > 0.0 => {
                    println!(
                        "{name:<44} {value:>10.1} {other:>10.1}   ratio {:.2}",
                        value / other
                    );
                }
                Some(other) => println!("{name:<44} {value:>10.1} {other:>10.1}"),
                None => println!("{name:<44} {value:>10.1}"),
            }
        }
    }
}

/// Returns the number of bytes that have passed through the loopback interface.
fn loopback_bytes() -> u64 {
    let interfaces = std::fs::read_to_string("/proc/net/dev").unwrap();
    let counters = interfaces
        .lines()
        .find_map(|line| line.trim_start().strip_prefix("lo:"))
        .unwrap();
    counters.split_whitespace().next().unwrap().parse().unwrap()
}

fn warn_about_other_traffic() {
    let before = loopback_bytes();
    std::thread::sleep(Duration::from_secs(1));
    let n_bytes = loopback_bytes() - before;
    if n_bytes > 0 {
        eprintln!(
            "warning: other programs sent {n_bytes} bytes over loopback in 1 s; such traffic is counted too"
        );
    }
}

/// Requests a JSON array from the REST API. An empty body or `null` counts as an empty array.
async fn list(peer: &Peer, target: &str) -> Vec<Value> {
    let reply = peer.rest("GET", target).await;
    assert!(reply.status < 300, "{target}: {}", reply.text());
    reply
        .documents()
        .first()
        .and_then(Value::as_array)
        .cloned()
        .unwrap_or_default()
}

async fn count_alerts(peers: &[Peer]) -> usize {
    let mut n_alerts = 0;
    for peer in peers {
        n_alerts += list(peer, "/health/alerts").await.len();
    }
    n_alerts
}

/// Counts the peers for which at least one peer has no valid ping metric.
async fn count_missing(peers: &[Peer]) -> usize {
    let mut seen_by_all: BTreeSet<String> = peers.iter().map(Peer::id).collect();
    for peer in peers {
        let pings = list(peer, "/monitor/metrics/ping").await;
        seen_by_all.retain(|id| pings.iter().any(|ping| ping["peer"] == id.as_str()));
    }
    peers.len() - seen_by_all.len()
}

/// Runs a cluster and returns the results that [`RESULT_NAMES`] lists.
async fn measure(program: &OsString, n_peers: usize, duration: Duration) -> [f64; 4] {
    let daemon = Daemon::start(std::iter::empty()).await;
    let unused = FakeKubo::start().await.unwrap();
    let mut peers = Vec::new();
    let mut addresses = Vec::<String>::new();
    for _ in 0..n_peers {
        let mut peer = Peer::init_program(program.clone(), &unused, |config| {
            daemon.serve(config);
            config["cluster"]["secret"] = SECRET.into();
            // Restore the default, which `init_program` shortens for tests.
            config["cluster"]["monitor_ping_interval"] = "15s".into();
        });
        if addresses.is_empty() {
            peer.spawn(&[]);
        } else {
            peer.spawn(&["--bootstrap", &addresses.join(",")]);
        }
        wait_until_ready(&peer).await;
        let responds = async || {
            peer.client("rest")
                .get("http://peer/version")
                .send()
                .await
                .is_ok()
        };
        test_support::eventually("the REST API responds", responds)
            .await
            .unwrap();
        addresses.push(peer.id_and_addr().await.1);
        peers.push(peer);
    }
    let deadline = Instant::now() + JOIN_LIMIT;
    while count_missing(&peers).await > 0 && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    tokio::time::sleep(SETTLING_TIME.min(duration)).await;

    let total_cpu = || peers.iter().map(cpu).sum::<Duration>();
    let alerts_before = count_alerts(&peers).await;
    let began = Instant::now();
    let cpu_before = total_cpu();
    let bytes_before = loopback_bytes();
    tokio::time::sleep(duration).await;
    let spent = total_cpu() - cpu_before;
    let n_bytes = loopback_bytes() - bytes_before;
    let peer_minutes = n_peers as f64 * began.elapsed().as_secs_f64() / 60.0;
    [
        spent.as_secs_f64() * 1e3 / peer_minutes,
        n_bytes as f64 / 1024.0 / peer_minutes,
        count_alerts(&peers).await.saturating_sub(alerts_before) as f64,
        count_missing(&peers).await as f64,
    ]
}

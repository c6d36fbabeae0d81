//! Measures the time and cost of repair: five peers hold many pins with three replicas each, and
//! one peer dies. Skipped unless `REPAIR_PINS` is set. If `IPFS_CLUSTER_GO` is set, the measurement
//! is repeated with Go peers.
//!
//! ```text
//! REPAIR_PINS=100000 cargo test --test it repair_scale -- --nocapture
//! ```

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write as _;
use std::time::Duration;

use cluster_compat::testing::skip;
use serde_json::json;
use test_support::{Members, Peer, SECRET, cid, set_member};
use tokio::time::{Instant, sleep};

const N_PEERS: usize = 5;

/// The measurement ends if the repair makes no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the CPU time of the peer process in seconds, assuming clock ticks of 10 ms.
fn cpu(peer: &Peer) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", peer.pid())).unwrap();
    let after_name = stat.rsplit_once(')').unwrap().1;
    let fields: Vec<f64> = after_name
        .split_whitespace()
        .map(|field| field.parse().unwrap_or(0.0))
        .collect();
    (fields[11] + fields[12]) / 100.0
}

/// Returns a histogram of pins by their number of replicas, not counting replicas on the peer
/// `lost`.
async fn replica_histogram(peer: &Peer, lost: &str) -> BTreeMap<usize, usize> {
    let mut n_pins = BTreeMap::new();
    for pin in peer.rest("GET", "/allocations").await.documents() {
        let n = pin["allocations"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|peer| **peer != lost)
            .count();
        *n_pins.entry(n).or_default() += 1;
    }
    n_pins
}

async fn measure(name: &str, program: Option<&OsString>, n_pins: usize) {
    let make = |_, daemon: &_| {
        let change = |config: &mut serde_json::Value| {
            set_member(config, SECRET);
            config["cluster"]["disable_repinning"] = false.into();
            config["cluster"]["monitor_ping_interval"] = "2s".into();
            config["monitor"]["pubsubmon"]["check_interval"] = "2s".into();
            config["pin_tracker"]["stateless"]["concurrent_pins"] = 20.into();
        };
        match program {
            Some(program) => Peer::init_program(program.clone(), daemon, change),
            None => Peer::init(daemon, change),
        }
    };
    let Members {
        daemons,
        mut peers,
        ids,
    } = Members::init(N_PEERS, make).await;
    let mut file = tempfile::NamedTempFile::new().unwrap();
    for n in 0..n_pins {
        let holders: Vec<usize> = (0..3).map(|i| (n + i) % N_PEERS).collect();
        for holder in &holders {
            daemons[*holder].set_pinned(&cid(n).to_string(), "recursive");
        }
        let allocations: Vec<&String> = holders.iter().map(|holder| &ids[*holder]).collect();
        let pin = json!({
            "replication_factor_min": 2, "replication_factor_max": 3, "name": "", "mode": "recursive",
            "shard_size": 0, "user_allocations": null, "expire_at": "0001-01-01T00:00:00Z", "metadata": null,
            "pin_update": null, "origins": [], "cid": cid(n).to_string(), "type": "pin",
            "allocations": allocations, "max_depth": -1, "reference": null, "timestamp": "2026-01-01T00:00:00Z",
        });
        writeln!(file, "{pin}").unwrap();
    }
    let imported = peers[0].service(&["state", "import", "-f", file.path().to_str().unwrap()]);
    assert!(
        imported.status.success(),
        "{}",
        String::from_utf8_lossy(&imported.stderr)
    );
    peers[0].start().await;
    let (_, addr) = peers[0].id_and_addr().await;
    for peer in &mut peers[1..] {
        peer.start_with(&["--bootstrap", &addr]).await;
    }
    let lost = ids[N_PEERS - 1].clone();
    while replica_histogram(&peers[N_PEERS - 2], "").await.get(&3) != Some(&n_pins) {
        sleep(Duration::from_secs(2)).await;
    }
    let requests = |text: &str| {
        daemons
            .iter()
            .map(|daemon| daemon.n_requests(text))
            .sum::<usize>()
    };
    // Wait until the trackers have checked all pins and the daemons are nearly idle.
    loop {
        let n_before = requests("");
        sleep(Duration::from_secs(5)).await;
        if requests("") < n_before + 100 {
            break;
        }
    }
    let survivors = &peers[..N_PEERS - 1];
    let cpu_before: f64 = survivors.iter().map(cpu).sum();
    let n_before = requests("/api/v0/pin/add");
    let n_all_before = requests("");
    peers[N_PEERS - 1].kill();
    let died_at = Instant::now();
    let mut last = BTreeMap::new();
    let mut changed_at = Instant::now();
    let replica_histogram = loop {
        sleep(Duration::from_secs(5)).await;
        let now = replica_histogram(&peers[0], &lost).await;
        if now.get(&3) == Some(&n_pins) {
            break now;
        }
        if now != last {
            last = now;
            changed_at = Instant::now();
        } else if changed_at.elapsed() > STALL_TIMEOUT {
            break now;
        }
    };
    let took = died_at.elapsed().as_secs();
    let cpu: f64 = peers[..N_PEERS - 1].iter().map(cpu).sum::<f64>() - cpu_before;
    let n_added = requests("/api/v0/pin/add") - n_before;
    let n_all = requests("") - n_all_before;
    println!(
        "{name}: pins by live copies {replica_histogram:?} after {took} s; CPU {cpu:.1} s; requests to daemons {n_all}, of them \
         pin/add {n_added}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn repair_after_losing_a_peer_with_many_pins() {
    let Some(n_pins) = std::env::var("REPAIR_PINS")
        .ok()
        .and_then(|n| n.parse().ok())
    else {
        return skip("REPAIR_PINS is not set");
    };
    measure("Rust", None, n_pins).await;
    if let Some(program) = std::env::var_os("IPFS_CLUSTER_GO") {
        measure("Go", Some(&program), n_pins).await;
    }
}

//! Replays the transcripts in `fixtures/repl` against in-memory clusters and compares the shell's
//! output.
//!
//! `BLESS=1` rewrites the transcripts with the current output. Review the diff before you commit
//! it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_api as api;
use cluster_api::testing::cluster::{FakeCluster, PEER};
use cluster_client::RestClient;
use cluster_repl::Address;
use cluster_types::go::time::{Duration, Time};
use cluster_types::{
    Alert, GlobalPinInfo, Id, Metric, Pin, Summary, Why, parse_cid, parse_peer_id,
};
use futures::FutureExt as _;
use serde_json::json;

use crate::replay::{Head, difference, replay};

/// The CIDs used in the test clusters.
const CIDS: [&str; 5] = [
    "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq",
    "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN",
    "bafkreiardpf2hbld7fyvfdcq2gqfdgg4jffzwwaur5ht3uubb57ueqra4m",
    "QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM",
    "QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6",
];

const BETA: &str = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";
const GAMMA: &str = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";

fn ago(seconds: i64) -> Time {
    Time::now()
        .add(Duration::from_secs(-seconds))
        .truncate_to_secs()
}

/// Builds a cluster of three peers: alpha is the contacted peer, beta has a failed pin, and gamma
/// is offline.
fn three_peer_cluster() -> FakeCluster {
    let cluster = FakeCluster::new();
    let day = 86_400;
    for (peer, name, error) in [(BETA, "beta", ""), (GAMMA, "gamma", "dial backoff")] {
        cluster.insert_member(Id {
            id: parse_peer_id(peer).ok(),
            peername: name.into(),
            error: error.into(),
            cluster_peers: Some(vec![parse_peer_id(PEER).unwrap(); 3]),
            ..Id::default()
        });
    }
    for (peer, name, free) in [
        (PEER, "alpha", 30_u64),
        (BETA, "beta", 20),
        (GAMMA, "gamma", 10),
    ] {
        let metric = |name: &str, value: String, weight: u64| Metric {
            name: name.into(),
            peer: parse_peer_id(peer).ok(),
            value,
            weight: i64::try_from(weight).unwrap(),
            valid: true,
            expire: ago(-3600 * 5 / 2).unix_nanos(),
            received_at: ago(5).unix_nanos(),
            ..Metric::default()
        };
        cluster.insert_metric(metric("ping", json!({ "peer_name": name }).to_string(), 0));
        cluster.insert_metric(metric("freespace", (free << 30).to_string(), free << 30));
    }
    let pin = |at: usize, name: &str, days: i64, peers: &[&str], expires: i64| -> Pin {
        let factor = if peers.is_empty() {
            -1
        } else {
            i64::try_from(peers.len()).unwrap()
        };
        serde_json::from_value(json!({
            "cid": CIDS[at], "name": name, "type": "pin", "max_depth": -1, "allocations": peers,
            "replication_factor_min": factor, "replication_factor_max": factor,
            "timestamp": ago(days * day + 3600).to_string(),
            "expire_at": if expires == 0 { Time::ZERO } else { ago(-expires * day - 3600) }.to_string(),
            "metadata": { "team": if at.is_multiple_of(2) { "ops" } else { "web" } },
        }))
        .unwrap()
    };
    let pins = [
        pin(0, "nightly backup", 3, &[PEER, BETA], 0),
        pin(1, "photos", 40, &[PEER, BETA], 30),
        pin(
            2,
            "\x1b[31mred\x1b[0m \u{202e}name\nof two lines",
            9,
            &[],
            0,
        ),
        pin(3, "release 1.2", 400, &[BETA, GAMMA], 0),
    ];
    let states: [&[(&str, &str, &str, u64)]; 4] = [
        &[
            (PEER, "pinned", "", 0),
            (BETA, "pinned", "", 0),
            (GAMMA, "remote", "", 0),
        ],
        &[
            (PEER, "pinned", "", 0),
            (BETA, "pin_error", "context deadline exceeded", 3),
            (GAMMA, "remote", "", 0),
        ],
        &[
            (PEER, "pinned", "", 0),
            (BETA, "pinning", "", 1),
            (GAMMA, "cluster_error", "dial backoff\x1b]0;x\x07", 0),
        ],
        &[
            (PEER, "remote", "", 0),
            (BETA, "pinned", "", 0),
            (GAMMA, "cluster_error", "dial backoff", 0),
        ],
    ];
    for (pin, states) in pins.into_iter().zip(states) {
        let named = |peer: &str| {
            if peer == PEER {
                "alpha"
            } else if peer == BETA {
                "beta"
            } else {
                "gamma"
            }
        };
        let rows = states.iter().map(|(peer, status, error, tries)| {
            let row = json!({ "peername": named(peer), "status": status, "error": error, "attempt_count": tries,
                "timestamp": ago(day * 2 + 3600).to_string() });
            ((*peer).to_owned(), row)
        });
        let rows: serde_json::Map<_, _> = rows.collect();
        let info: GlobalPinInfo = serde_json::from_value(json!({
            "cid": pin.cid.to_string(), "name": pin.options.name, "created": pin.timestamp.to_string(),
            "allocations": pin.allocations.iter().flatten().map(ToString::to_string).collect::<Vec<_>>(),
            "metadata": pin.options.metadata, "peer_map": rows,
        }))
        .unwrap();
        cluster.insert_info(info);
        cluster.insert_pin(pin);
    }
    let stored = cluster
        .pins()
        .into_iter()
        .find(|pin| pin.cid == parse_cid(CIDS[1]).unwrap())
        .unwrap();
    let metric = |peer: &str, free: u64| json!({ "name": "freespace", "peer": peer, "weight": free << 30, "valid": true });
    let why: Why = serde_json::from_value(json!({
        "cid": CIDS[1], "pin": stored,
        "peers": [
            { "peer": PEER, "peername": "alpha", "allocated": true, "member": true, "status": "pinned",
              "timestamp": ago(40 * day).to_string(), "held": true },
            { "peer": BETA, "peername": "beta", "allocated": true, "member": true, "status": "pin_error",
              "timestamp": ago(330).to_string(), "error": "context deadline exceeded", "attempt_count": 3,
              "next_try": ago(-750).to_string() },
            { "peer": GAMMA, "peername": "gamma", "status": "cluster_error", "error": "dial backoff",
              "last_seen": ago(3 * 3600 + 60).to_string() },
        ],
        "choice": { "at": ago(40 * day + 60).to_string(), "by": PEER,
                    "metrics": [metric(PEER, 30), metric(BETA, 20), metric(GAMMA, 10)] },
        "metrics": [],
    }))
    .unwrap();
    cluster.insert_why(why);
    let lost = Metric {
        name: "ping".into(),
        peer: parse_peer_id(GAMMA).ok(),
        expire: ago(3 * 3600 + 60).unix_nanos(),
        ..Metric::default()
    };
    cluster.insert_alert(Alert {
        metric: lost,
        triggered_at: ago(3 * 3600 + 30),
    });
    cluster.set_summary(Summary {
        consensus: "crdt".into(),
        members: 3,
        pins: 4,
        ..Summary::default()
    });
    cluster
}

/// Builds the test cluster that a transcript's header names.
fn cluster(name: &str) -> Option<FakeCluster> {
    match name {
        "three" => Some(three_peer_cluster()),
        "empty" => Some(FakeCluster::new()),
        "follower" => {
            let cluster = three_peer_cluster();
            cluster.set_follower();
            Some(cluster)
        }
        "broken" => {
            let cluster = three_peer_cluster();
            for method in ["id", "allocations", "status_all", "peers", "why", "metrics"] {
                cluster.fail(method, api::Error::internal("out of\nmemory \x1b[2J"));
            }
            Some(cluster)
        }
        _ => None,
    }
}

async fn connect(address: Address) -> Result<RestClient, String> {
    let name = address.multiaddress.split('/').nth(2).unwrap_or_default();
    let found = match name {
        "three.test" => three_peer_cluster(),
        "empty.test" => FakeCluster::new(),
        _ => return Err(format!("lookup {name}: no such host")),
    };
    RestClient::over(Arc::new(found)).map_err(|error| error.message)
}

/// Runs the commands of a transcript and returns the transcript with the current output.
async fn replayed(transcript: &str) -> String {
    let head = Head::of(transcript);
    let cluster =
        cluster(&head.cluster).unwrap_or_else(|| panic!("there is no cluster {}", head.cluster));
    let client = RestClient::over(Arc::new(cluster)).unwrap();
    replay(
        transcript,
        &head,
        client,
        Arc::new(|address| connect(address).boxed()),
    )
    .await
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/repl")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shell_output_matches_the_transcripts() {
    let mut wrong = Vec::new();
    let mut names: Vec<PathBuf> = std::fs::read_dir(directory())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    names.sort();
    assert!(names.len() >= 8, "transcripts are missing");
    for path in names {
        let expected = std::fs::read_to_string(&path).unwrap();
        // Transcripts that need real peers are replayed by `cargo test --test it shell`.
        if Head::of(&expected).cluster == "real" {
            continue;
        }
        let answered = replayed(&expected).await;
        if answered == expected {
            continue;
        }
        if std::env::var_os("BLESS").is_some() {
            std::fs::write(&path, &answered).unwrap();
            continue;
        }
        wrong.push(format!(
            "{}{}",
            path.display(),
            difference(&expected, &answered)
        ));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

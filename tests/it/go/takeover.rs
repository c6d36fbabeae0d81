//! Starts the program on directories that Go peers wrote: those in `fixtures/go`, and fresh ones if
//! `IPFS_CLUSTER_GO` is set.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use cluster_compat::testing::chance::Chance;
use cluster_compat::testing::kubo::FakeKubo;
use serde_json::Value;
use test_support::{Peer, SECRET, cid, eventually};

use crate::go::cluster::go_service;
use crate::programs::ctl::ctl;
use crate::storage::backup::succeeded;

/// The names of the pins by their CIDs.
type Pins = BTreeMap<String, String>;

fn extract(peer: &Peer, fixture: &str, members: &[&str]) {
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/go/{fixture}.tar.gz"));
    let mut tar = Command::new("tar");
    succeeded(
        tar.arg("-xzf")
            .arg(archive)
            .arg("-C")
            .arg(peer.path(""))
            .args(members)
            .output()
            .unwrap(),
    );
}

/// Returns a stopped peer with the directory of a fixture, and the pins that the Go peer listed.
fn unpack(daemon: &FakeKubo, fixture: &str) -> (Peer, Pins) {
    let peer = Peer::init(daemon, |_| {});
    extract(&peer, fixture, &[]);
    peer.configure(daemon, |_| {});
    let listed = parse(&std::fs::read_to_string(peer.path("pins.json")).unwrap());
    (peer, listed)
}

fn parse(lines: &str) -> Pins {
    let text = |value: &Value| value.get("/").unwrap_or(value).as_str().unwrap().to_owned();
    let pins = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    pins.map(|pin| (text(&pin["cid"]), text(&pin["name"])))
        .collect()
}

fn stdout(peer: &Peer, args: &[&str]) -> String {
    let output = peer.service(args);
    assert!(
        output.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

fn exported(peer: &Peer) -> Pins {
    parse(&stdout(peer, &["state", "export"]))
}

async fn change(peer: &Peer, method: &str, target: &str) {
    let is_done = async || peer.rest(method, &format!("/pins/{target}")).await.status == 200;
    eventually("the change is accepted", is_done)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
}

async fn expect_pins(peer: &Peer, pins: &Pins) {
    let has_them = eventually("the peer lists the pins", async || {
        peer.pins().await == *pins
    })
    .await;
    has_them.unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_continues_with_the_pins_of_each_kind_of_go_directory() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let fixtures = [
        "1.1.6-pebble-killed",
        "1.0.7-pebble-stopped",
        "0.14.0-badger-stopped",
        "1.1.6-raft-killed",
    ];
    for fixture in fixtures {
        let (mut peer, mut pins) = unpack(&daemon, fixture);
        assert_eq!(exported(&peer), pins, "{fixture}");
        let report = String::from_utf8(peer.service(&["doctor"]).stdout).unwrap();
        assert!(
            report.contains(&format!("has {} pins", pins.len())),
            "{report}"
        );
        assert!(!peer.path("lmdb").exists() && !peer.path("raft/data.mdb").exists());
        peer.start().await;
        assert_eq!(peer.pins().await, pins, "{fixture}");
        change(&peer, "DELETE", &pins.pop_first().unwrap().0).await;
        assert!(peer.stop().await.success());
        assert_eq!(exported(&peer), pins, "{fixture}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn second_swap_merges_what_the_go_peer_did_meanwhile() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (mut peer, mut pins) = unpack(&daemon, "1.1.6-rollback-stopped");
    std::fs::rename(peer.path("pebble"), peer.path("later")).unwrap();
    std::fs::rename(peer.path("earlier"), peer.path("pebble")).unwrap();
    peer.start().await;
    assert_ne!(peer.pins().await, pins);
    change(&peer, "POST", &format!("{}?name=rust", cid(7777))).await;
    pins.insert(cid(7777).to_string(), "rust".into());
    assert!(peer.stop().await.success());
    std::fs::remove_dir_all(peer.path("pebble")).unwrap();
    std::fs::rename(peer.path("later"), peer.path("pebble")).unwrap();
    peer.start().await;
    assert_eq!(peer.pins().await, pins, "{}", peer.log());
    assert!(peer.stop().await.success());

    // Go's `state import` starts another history, whose tombstones cannot name the earlier adds.
    std::fs::remove_dir_all(peer.path("pebble")).unwrap();
    extract(&peer, "1.1.6-pebble-killed", &["pebble"]);
    assert_eq!(exported(&peer), unpack(&daemon, "1.1.6-pebble-killed").1);
    assert!(peer.path("lmdb.old.0/data.mdb").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn go_directory_does_not_hide_a_lost_database() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (mut peer, pins) = unpack(&daemon, "1.1.6-leveldb-stopped");
    peer.start().await;
    change(&peer, "POST", &cid(7777).to_string()).await;
    assert!(peer.stop().await.success());

    let file = peer.path("export.json");
    let export = ["state", "export", "-f", file.to_str().unwrap()];
    stdout(&peer, &export);
    std::fs::remove_dir_all(peer.path("lmdb")).unwrap();
    stdout(&peer, &export);
    let kept = parse(&std::fs::read_to_string(peer.path("export.json.old.0")).unwrap());
    assert_eq!(kept.len(), pins.len() + 1);

    peer.start().await;
    assert_eq!(peer.pins().await, pins);
    let summary = peer.rest("GET", "/health/summary").await.documents();
    let summary = summary[0].to_string();
    assert!(summary.contains("a database was missing"), "{summary}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_go_directory_brings_no_pins_back() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (mut peer, _) = unpack(&daemon, "1.1.6-leveldb-stopped");
    peer.start_with(&["--start-empty"]).await;
    assert!(peer.stop().await.success());
    assert_eq!(exported(&peer), Pins::new());

    // An earlier release left no record, and a copy of the directory has new modification times.
    let first_pin = std::fs::read_to_string(peer.path("pins.json"))
        .unwrap()
        .lines()
        .next()
        .unwrap()
        .to_owned();
    std::fs::write(peer.path("one.json"), &first_pin).unwrap();
    stdout(
        &peer,
        &[
            "state",
            "import",
            "-f",
            peer.path("one.json").to_str().unwrap(),
        ],
    );
    std::fs::remove_file(peer.path("go-datastore.json")).unwrap();
    succeeded(
        Command::new("touch")
            .arg(peer.path("leveldb/CURRENT"))
            .output()
            .unwrap(),
    );
    assert_eq!(exported(&peer), parse(&first_pin));

    std::fs::remove_dir_all(peer.path("lmdb")).unwrap();
    peer.spawn(&[]);
    assert_eq!(peer.wait_for_exit().await.code(), Some(1), "{}", peer.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_go_directory_stops_the_start_and_leaves_no_database() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (mut peer, _) = unpack(&daemon, "1.1.6-badger3-stopped");
    std::fs::write(peer.path("badger3/000007.vlog"), "").unwrap();
    peer.spawn(&[]);
    assert_eq!(peer.wait_for_exit().await.code(), Some(1));
    assert!(
        !peer.logged("000007.vlog is damaged").is_empty(),
        "{}",
        peer.log()
    );
    assert!(!peer.path("lmdb").exists());
}

/// `SIM_SEED` selects another history.
#[tokio::test(flavor = "multi_thread")]
async fn random_history_of_a_go_peer_gives_the_same_pinset_on_each_store() {
    let Some(go) = go_service() else { return };
    let seed: u64 = std::env::var("SIM_SEED").map_or(1, |seed| seed.parse().unwrap());
    for store in ["pebble", "leveldb", "badger", "badger3", "raft"] {
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let mut chance = Chance::new(seed);
        let mut peer = Peer::init_program(go.clone(), &daemon, |_| ());
        stdout(
            &peer,
            &[
                "init",
                "-f",
                if store == "raft" {
                    "--consensus"
                } else {
                    "--datastore"
                },
                store,
            ],
        );
        peer.configure(&daemon, |_| ());
        let mut pins = Pins::new();
        for run in 0..3 {
            peer.start().await;
            for step in 0..50 + chance.below(100) {
                let cid = cid(chance.below(80)).to_string();
                let name = format!("{run}-{step}");
                if chance.one_in(2) && pins.remove(&cid).is_some() {
                    change(&peer, "DELETE", &cid).await;
                } else {
                    change(&peer, "POST", &format!("{cid}?name={name}")).await;
                    pins.insert(cid, name);
                }
            }
            expect_pins(&peer, &pins).await;
            // Pebble loses acknowledged writes when it is killed, and Badger 1 may refuse to start
            // afterwards.
            if matches!(store, "leveldb" | "raft") && chance.one_in(2) {
                peer.kill();
            } else {
                assert!(peer.stop().await.success());
            }
            std::fs::remove_file(peer.path("log")).unwrap();
        }
        peer.use_tested_program();
        peer.start().await;
        assert_eq!(peer.pins().await, pins, "{store}, SIM_SEED={seed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_cluster_restarts_from_the_latest_log_of_a_majority() {
    let Some(go) = go_service() else { return };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peers = [(); 3].map(|()| Peer::init_raft_program(go.clone(), &daemon, SECRET, |_| {}));
    let [first, second, lagging] = &mut peers;
    first.start().await;
    let bootstrap = ["--bootstrap", &first.addr()];
    second.start_with(&bootstrap).await;
    lagging.start_with(&bootstrap).await;
    change(first, "POST", &format!("{}?name=early", cid(1))).await;
    assert!(lagging.stop().await.success());
    lagging.use_tested_program();
    lagging.spawn(&bootstrap);
    eventually("it names the Go members", async || {
        !lagging.logged("still run Go").is_empty()
    })
    .await
    .unwrap();
    change(first, "POST", &format!("{}?name=late", cid(2))).await;
    let pins = Pins::from([
        (cid(1).to_string(), "early".into()),
        (cid(2).to_string(), "late".into()),
    ]);
    expect_pins(second, &pins).await;
    for peer in [&mut *first, &mut *second] {
        peer.kill();
        peer.use_tested_program();
    }
    first.start().await;
    change(first, "POST", &format!("{}?name=late", cid(2))).await;
    second.start_with(&bootstrap).await;
    for peer in &peers {
        expect_pins(peer, &pins).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn go_peer_without_pins_waits_for_no_stranger_after_the_swap() {
    let Some(go) = go_service() else {
        return;
    };
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init_program(go, &daemon, |_| {});
    peer.start().await;
    assert!(peer.stop().await.success());

    let stranger = cluster_types::PeerId::random();
    let line = format!("/ip4/127.0.0.1/tcp/1/p2p/{stranger}\n");
    std::fs::write(peer.path("peerstore"), line).unwrap();
    peer.use_tested_program();
    peer.start().await;

    for job in [["pin", "ls"], ["ipfs", "gc"]] {
        let (code, _, stderr) = ctl(&peer, &job);
        assert_eq!((code, stderr.as_str()), (Some(0), ""), "{job:?}");
    }
}

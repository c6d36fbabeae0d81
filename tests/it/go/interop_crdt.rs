//! Tests CRDT replication between Rust peers and the scripted Go peer in `tests/interop`. Skipped
//! if that cannot be built.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::{Cid, Pin};
use serde_json::{Value, json};
use test_support::{Peer, SECRET, cid, eventually};
use tokio::time::Instant;
use wire::{key, pin_pb};

use crate::drivers::scripted_peer::ScriptedPeer;

/// Maximum time for any write to reach the other peer, once both are in each other's gossip mesh.
/// It allows for a stalled process, but not for waiting until the heads are rebroadcast or a fetch
/// times out.
const PROMPT: Duration = Duration::from_secs(10);

/// Maximum time for the fastest of several writes to reach the other peer.
const FASTEST: Duration = Duration::from_secs(2);

/// Returns the hex-encoded CRDT value of a pin with the given name.
fn pin_value(cid: Cid, name: &str) -> String {
    let mut pin = pin_pb::decode_as(cid, b"").unwrap();
    pin.pin_type = cluster_compat::types::PinType::Data;
    pin.max_depth = -1;
    pin.options.replication_factor_min = -1;
    pin.options.replication_factor_max = -1;
    pin.options.name = name.to_owned();
    hex::encode(pin_pb::encode(&pin))
}

fn element(cid: Cid, name: &str) -> Value {
    json!({ "key": key::of_cid(&cid), "value": pin_value(cid, name) })
}

/// Decodes a hex-encoded pin from the Go peer's set.
fn read_pin(value: &Value) -> Pin {
    pin_pb::decode(&hex::decode(value.as_str().unwrap()).unwrap()).unwrap()
}

/// A Rust peer and a scripted Go peer that are in each other's gossip mesh.
struct Pair {
    _daemon: FakeKubo,
    rust: Peer,
    go: ScriptedPeer,
    rust_id: String,
}

impl Pair {
    async fn start(flags: &[&str], change: impl FnOnce(&mut Value)) -> Option<Self> {
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let go = ScriptedPeer::start(flags).await?;
        let mut rust = Peer::init_member(&daemon, SECRET, |config| {
            // The Rust peer dials, so that the two reconnect after it restarts on a different port.
            config["cluster"]["peer_addresses"] = json!([go.addr.to_string()]);
            change(config);
        });
        rust.start().await;
        let (rust_id, _) = rust.id_and_addr().await;
        go.grafted(&rust_id).await;
        Some(Self {
            _daemon: daemon,
            rust,
            go,
            rust_id,
        })
    }

    /// Waits until the Rust peer's pinset equals `expected`, a map from CID to pin name.
    async fn wait_for_rust_pinset(&self, expected: &BTreeMap<String, String>) {
        rust_pinset_becomes(&self.rust, expected)
            .await
            .unwrap_or_else(|missing| panic!("{missing}\n{}", self.state()));
    }

    /// Waits until the Go peer's pinset equals `expected`, a map from CID to pin name.
    async fn wait_for_go_pinset(&mut self, expected: &BTreeMap<String, String>) {
        let has_all = go_pinset_becomes(&mut self.go, expected).await;
        has_all.unwrap_or_else(|missing| panic!("{missing}\n{}", self.state()));
    }

    fn state(&self) -> String {
        format!("Rust:\n{}\nGo:\n{}", self.rust.log(), self.go.last_events())
    }
}

async fn rust_pinset_becomes(
    rust: &Peer,
    expected: &BTreeMap<String, String>,
) -> Result<(), String> {
    let mut found = BTreeMap::new();
    let ended = eventually("the Rust peer has the expected pins", async || {
        found = rust.pins().await;
        found == *expected
    })
    .await;
    ended.map_err(|missing| format!("{missing}: {} of {} pins", found.len(), expected.len()))
}

async fn go_pinset_becomes(
    go: &mut ScriptedPeer,
    expected: &BTreeMap<String, String>,
) -> Result<(), String> {
    let mut found = BTreeMap::new();
    let ended = eventually("the Go peer holds what was pinned", async || {
        let set = go.set().await;
        found = set
            .values()
            .map(read_pin)
            .map(|pin| (pin.cid.to_string(), pin.options.name))
            .collect();
        found == *expected
    })
    .await;
    ended.map_err(|missing| format!("{missing}: {} of {} pins", found.len(), expected.len()))
}

async fn pin(rust: &Peer, n: usize) -> (String, String) {
    let cid = cid(n).to_string();
    let name = format!("ours {n}");
    let reply = rust
        .rest("POST", &format!("/pins/{cid}?name=ours%20{n}"))
        .await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    (cid, name)
}

async fn put(go: &mut ScriptedPeer, n: usize) -> (String, String) {
    let cid = cid(n);
    let name = format!("go {n}");
    go.run(&format!(
        "put {} {}",
        key::of_cid(&cid),
        pin_value(cid, &name)
    ))
    .await;
    (cid.to_string(), name)
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_and_unpins_replicate_promptly_in_both_directions() {
    let Some(mut pair) = Pair::start(&[], |_| {}).await else {
        return;
    };
    let mut expected = BTreeMap::new();
    let mut to_go = Vec::new();
    let mut to_rust = Vec::new();
    for n in 0..4 {
        let started = Instant::now();
        expected.extend([pin(&pair.rust, n).await]);
        pair.wait_for_go_pinset(&expected).await;
        to_go.push(started.elapsed());
        let started = Instant::now();
        expected.extend([put(&mut pair.go, 100 + n).await]);
        pair.wait_for_rust_pinset(&expected).await;
        to_rust.push(started.elapsed());
    }
    for (what, times) in [("Rust", to_go), ("Go", to_rust)] {
        let is_prompt =
            times.iter().all(|took| *took < PROMPT) && times.iter().any(|took| *took < FASTEST);
        assert!(is_prompt, "the pins of {what} took {times:?}");
    }
    // Each peer removes a pin that the other peer wrote.
    let started = Instant::now();
    let reply = pair
        .rust
        .rest("DELETE", &format!("/pins/{}", cid(100)))
        .await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    expected.remove(&cid(100).to_string());
    pair.wait_for_go_pinset(&expected).await;
    pair.go
        .run(&format!("delete {}", key::of_cid(&cid(0))))
        .await;
    expected.remove(&cid(0).to_string());
    pair.wait_for_rust_pinset(&expected).await;
    assert!(
        started.elapsed() < PROMPT,
        "unpins took {:?}",
        started.elapsed()
    );

    // The CRDT DAG node of the Rust peer's next write must link to the Go peer's latest node, so
    // that the DAG has a single head.
    expected.extend([pin(&pair.rust, 5).await]);
    pair.wait_for_go_pinset(&expected).await;
    assert_eq!(pair.go.heads().await.len(), 1, "{}", pair.state());
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_replicate_in_both_directions() {
    let change = |config: &mut Value| {
        config["consensus"]["crdt"]["batching"] =
            json!({ "max_batch_size": 50, "max_batch_age": "300ms", "max_queue_size": 5000 });
        // A write that waits for a second machine ends its batch.
        config["pin_tracker"]["writes"]["acknowledgement"] = "one_machine".into();
    };
    let Some(mut pair) = Pair::start(&[], change).await else {
        return;
    };
    let mut expected = BTreeMap::new();
    for n in 0..120 {
        expected.extend([pin(&pair.rust, n).await]);
    }
    pair.wait_for_go_pinset(&expected).await;
    let height = pair.go.run("heads").await["height"].as_u64().unwrap();
    assert!(height < 60, "120 pins in batches made {height} nodes");

    pair.go.run("batch").await;
    for n in 1000..1300 {
        expected.extend([put(&mut pair.go, n).await]);
    }
    for n in 0..50 {
        pair.go
            .run(&format!("delete {}", key::of_cid(&cid(n))))
            .await;
        expected.remove(&cid(n).to_string());
    }
    let started = Instant::now();
    pair.go.run("commit").await;
    pair.wait_for_rust_pinset(&expected).await;
    assert!(
        started.elapsed() < PROMPT,
        "the batch took {:?}",
        started.elapsed()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_nodes_and_gossip_are_tolerated() {
    let Some(mut pair) = Pair::start(&[], |_| {}).await else {
        return;
    };
    let good = cid(1);
    let empty = cid(2);
    let unreadable = cid(3);
    let height_zero = cid(4);
    let node = json!({
        "priority": 1,
        "elements": [
            { "key": "/NOTACID", "value": "0102" },
            { "key": "no slash/../and//dots", "value": "" },
            { "key": key::of_cid(&unreadable), "value": "ff00ff" },
            { "key": key::of_cid(&empty), "value": "" },
            { "key": "/".repeat(40) + &"LONG".repeat(400), "value": "00" },
            element(good, "good"),
        ],
        "tombstones": [{ "key": "/NEVER", "id": "/SEEN" }, { "key": key::of_cid(&good), "id": "/CIQA" }],
    });
    let made = pair.go.run(&format!("node {node}")).await;
    let first = made["cid"].as_str().unwrap().to_owned();
    pair.go.run(&format!("announce {first}")).await;
    // A CRDT entry with an empty value decodes to a pin without a name, as in the Go
    // implementation.
    let mut expected = BTreeMap::from([
        (good.to_string(), "good".to_owned()),
        (empty.to_string(), String::new()),
    ]);
    pair.wait_for_rust_pinset(&expected).await;

    // Send a block that is not a DAG node, then a node with an invalid height and a duplicate
    // parent.
    let junk = pair.go.run("block ffffffff").await["cid"]
        .as_str()
        .unwrap()
        .to_owned();
    pair.go.run(&format!("announce {junk}")).await;
    let node = json!({ "parents": [first, first], "priority": 0, "elements": [element(height_zero, "height 0")] });
    let odd = pair.go.run(&format!("node {node}")).await["cid"]
        .as_str()
        .unwrap()
        .to_owned();
    pair.go
        .run(&format!("announce {odd} {junk} {first} {odd}"))
        .await;
    expected.insert(height_zero.to_string(), "height 0".to_owned());
    pair.wait_for_rust_pinset(&expected).await;

    // Send gossip messages that are invalid for their topic.
    for bytes in [
        "",
        "ff",
        "0a00",
        "0a020a00",
        "0a03666f6f",
        &"00".repeat(2000),
    ] {
        pair.go.run(&format!("gossip heads {bytes}")).await;
        pair.go.run(&format!("gossip metrics {bytes}")).await;
    }
    expected.extend([put(&mut pair.go, 50).await]);
    expected.extend([pin(&pair.rust, 51).await]);
    pair.wait_for_rust_pinset(&expected).await;
    let log = pair.rust.log();
    assert!(!log.contains("panicked"), "{log}");
    assert!(
        !pair.rust.logged(&junk).is_empty(),
        "nothing logged of the block that is no node:\n{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unavailable_head_does_not_block_other_heads() {
    let Some(mut pair) = Pair::start(&[], |_| {}).await else {
        return;
    };
    let mut withheld = Vec::new();
    for n in 0..3 {
        let node =
            json!({ "priority": 1, "elements": [element(cid(n), "never")], "withhold": true });
        let made = pair.go.run(&format!("node {node}")).await;
        withheld.push(made);
    }
    // An announced DAG head whose block is unavailable must not block later updates, even while the
    // Rust peer's pinset is empty.
    let cids: Vec<_> = withheld
        .iter()
        .map(|made| made["cid"].as_str().unwrap())
        .collect();
    pair.go.run(&format!("announce {}", cids.join(" "))).await;
    let started = Instant::now();
    let mut expected = BTreeMap::from([put(&mut pair.go, 10).await]);
    pair.wait_for_rust_pinset(&expected).await;
    expected.extend([pin(&pair.rust, 11).await]);
    pair.wait_for_go_pinset(&expected).await;
    assert!(
        started.elapsed() < PROMPT,
        "other heads took {:?}",
        started.elapsed()
    );

    // The Rust peer's own write does not link to the head whose block the Go peer withheld. The
    // Rust peer merges that head once the Go peer serves the block and announces it again.
    pair.go
        .run(&format!("block {}", withheld[0]["block"].as_str().unwrap()))
        .await;
    pair.go.run(&format!("announce {}", cids[0])).await;
    expected.insert(cid(0).to_string(), "never".to_owned());
    pair.wait_for_rust_pinset(&expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_writer_is_ignored_and_logged_once() {
    let Some(trusted) = ScriptedPeer::start(&[]).await else {
        return;
    };
    let trusted_id = trusted.id.to_string();
    let change =
        |config: &mut Value| config["consensus"]["crdt"]["trusted_peers"] = json!([trusted_id]);
    let Some(mut pair) = Pair::start(&["--rebroadcast", "1s"], change).await else {
        return;
    };
    let mut trusted = trusted;
    trusted
        .run(&format!("connect {}", pair.rust.id_and_addr().await.1))
        .await;
    trusted.grafted(&pair.rust_id).await;

    for n in 0..5 {
        put(&mut pair.go, n).await;
    }
    // The Rust peer applies the trusted peer's write and ignores the untrusted peer's earlier
    // writes. The untrusted Go peer still accepts the Rust peer's write.
    let mut expected = BTreeMap::from([put(&mut trusted, 10).await]);
    pair.wait_for_rust_pinset(&expected).await;
    expected.extend([pin(&pair.rust, 11).await]);
    let untrusted_pins = (0..5).map(|n| (cid(n).to_string(), format!("go {n}")));
    pair.wait_for_go_pinset(&expected.clone().into_iter().chain(untrusted_pins).collect())
        .await;
    pair.wait_for_rust_pinset(&expected).await;
    // An untrusted writer is logged only if no trusted peer announces its update within a minute,
    // because followers also announce the updates that they relay.
    let line = format!("ignoring the pinset updates of {}", pair.go.id);
    eventually("the untrusted writer is logged", async || {
        !pair.rust.logged(&line).is_empty()
    })
    .await
    .unwrap();
    pair.wait_for_rust_pinset(&expected).await;
    assert_eq!(
        pair.rust.logged(&line).len(),
        1,
        "lines about the untrusted writer:\n{}",
        pair.rust.log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_rust_and_go_peers_sync_from_each_other() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let Some(mut go) = ScriptedPeer::start(&["--rebroadcast", "1s"]).await else {
        return;
    };
    let mut expected = BTreeMap::new();
    for n in 0..300 {
        expected.extend([put(&mut go, n).await]);
    }
    let mut rust = Peer::init_member(&daemon, SECRET, |config| {
        config["cluster"]["peer_addresses"] = json!([go.addr.to_string()]);
    });
    rust.start().await;
    rust_pinset_becomes(&rust, &expected)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", rust.log()));
    drop(go);

    // The Go writer is offline, so peers that join later must get the whole set from the Rust peer.
    let addr = rust.id_and_addr().await.1;
    let mut fresh = ScriptedPeer::start(&["--bootstrap", &addr]).await.unwrap();
    let has_all = go_pinset_becomes(&mut fresh, &expected).await;
    has_all.unwrap_or_else(|missing| panic!("{missing}\n{}\n{}", rust.log(), fresh.last_events()));
    let other_daemon = FakeKubo::start_distinct().await.unwrap();
    let mut third = Peer::init_member(&other_daemon, SECRET, |config| {
        config["cluster"]["peer_addresses"] = json!([addr]);
    });
    third.start().await;
    rust_pinset_becomes(&third, &expected)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", third.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_rust_peer_catches_up_after_restart() {
    let Some(mut pair) = Pair::start(&["--rebroadcast", "1s"], |_| {}).await else {
        return;
    };
    let mut expected = BTreeMap::new();
    for n in 0..20 {
        expected.extend([pin(&pair.rust, n).await]);
    }
    pair.rust.kill();
    for n in 100..120 {
        expected.extend([put(&mut pair.go, n).await]);
    }
    pair.rust.start().await;
    pair.wait_for_rust_pinset(&expected).await;
    expected.extend([pin(&pair.rust, 30).await]);
    pair.wait_for_go_pinset(&expected).await;

    // A Go peer with an empty datastore recovers the whole set from the Rust peer.
    let addr = pair.rust.id_and_addr().await.1;
    let dead = std::mem::replace(
        &mut pair.go,
        ScriptedPeer::start(&["--bootstrap", &addr]).await.unwrap(),
    );
    dead.kill();
    pair.wait_for_go_pinset(&expected).await;
    expected.extend([put(&mut pair.go, 130).await]);
    pair.wait_for_rust_pinset(&expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_a_different_secret_is_rejected() {
    let Some(mut pair) = Pair::start(&[], |_| {}).await else {
        return;
    };
    let addr = pair.rust.id_and_addr().await.1;
    let outsider = ScriptedPeer::start_on(
        "/ip4/127.0.0.1/tcp/0",
        &"11".repeat(32),
        &["--bootstrap", &addr],
    )
    .await;
    let mut outsider = outsider.expect("the Go peer is available");
    let refused = outsider
        .event("it is refused", |event| event["event"] == "unreachable")
        .await;
    assert!(
        refused["error"]
            .as_str()
            .unwrap()
            .contains("failed to negotiate"),
        "{refused}"
    );
    put(&mut outsider, 1).await;
    assert_ne!(
        outsider.try_run(&format!("connect {addr}")).await["error"],
        ""
    );

    let mut expected = BTreeMap::from([put(&mut pair.go, 2).await]);
    expected.extend([pin(&pair.rust, 3).await]);
    pair.wait_for_rust_pinset(&expected).await;
    pair.wait_for_go_pinset(&expected).await;
    let logged = pair.rust.logged("secret");
    assert_eq!(
        logged.len(),
        1,
        "lines about the other secret:\n{}",
        pair.rust.log()
    );
}

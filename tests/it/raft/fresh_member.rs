//! Tests that an empty Raft member can join a peer whose pinset is too large to be processed pin by
//! pin.

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::json;
use test_support::{Peer, SECRET, cid, eventually};

/// Number of pins. It is so large that installing a Raft snapshot no longer emits one event per
/// pin.
const N_PINS: usize = 25_000;

/// Every `EVERY`th pin is allocated to the new member; the others are allocated to a peer outside
/// the cluster.
const EVERY: usize = 100;
const FOREIGN_PEER_ID: &str = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";

#[tokio::test(flavor = "multi_thread")]
async fn new_member_pins_its_share_of_a_snapshot_and_builds_the_index() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let fresh_daemon = FakeKubo::start_distinct().await.unwrap();
    let mut holder = Peer::init_raft(&daemon, SECRET, |_| {});
    let mut fresh = Peer::init_raft(&fresh_daemon, SECRET, |_| {});
    let id = fresh.id();
    let path = holder.path("pins.json");
    let pin = |n: usize| {
        let (name, peer) = if n.is_multiple_of(EVERY) {
            ("own", id.as_str())
        } else {
            ("other", FOREIGN_PEER_ID)
        };
        json!({"cid": cid(n).to_string(), "type": "pin", "name": name, "allocations": [peer], "max_depth": -1,
               "replication_factor_min": 1, "replication_factor_max": 1})
    };
    std::fs::write(
        &path,
        (0..N_PINS)
            .map(|n| format!("{}\n", pin(n)))
            .collect::<String>(),
    )
    .unwrap();
    assert!(
        holder
            .service(&["state", "import", "-f", path.to_str().unwrap()])
            .status
            .success()
    );
    holder.start().await;
    fresh.start_with(&["--bootstrap", &holder.addr()]).await;

    let is_indexed = async || {
        !fresh
            .logged(&format!("index of {N_PINS} pins built"))
            .is_empty()
    };
    eventually("the index is built", is_indexed)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", fresh.log()));
    assert_eq!(
        fresh
            .rest("GET", "/allocations?name=own")
            .await
            .documents()
            .len(),
        N_PINS / EVERY
    );
    eventually("the new daemon has its share", async || {
        fresh_daemon.pins().len() == N_PINS / EVERY
    })
    .await
    .unwrap();
    let pinned = fresh_daemon.pins();
    assert!(
        (0..N_PINS)
            .step_by(EVERY)
            .all(|n| pinned.contains_key(&cid(n).to_string()))
    );
}

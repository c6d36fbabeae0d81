//! Tests that acknowledged pins survive SIGKILL and a clean stop, with and without batching.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::Value;
use test_support::{Peer, cid, eventually, send};
use tokio::sync::Mutex;

/// Default number of pins sent in a test. `RESTART_PINS` overrides it.
const N_PINS: usize = 2500;

/// Number of concurrent writers.
const N_WRITERS: usize = 16;

/// Number of times the peer is killed while pins are being written.
const N_KILLS: usize = 4;

/// Writes pins to a peer that is killed repeatedly, and returns the acknowledged CIDs.
async fn stream_and_kill(peer: &mut Peer) -> BTreeSet<String> {
    let n_pins =
        test_support::setting("RESTART_PINS").map_or(N_PINS, |n| usize::try_from(n).unwrap());
    let acknowledged = Arc::new(Mutex::new(BTreeSet::new()));
    let next = Arc::new(AtomicUsize::new(0));
    for round in 1..=N_KILLS + 1 {
        let until = n_pins * round / (N_KILLS + 1);
        peer.start().await;
        let writers: Vec<_> = (0..N_WRITERS)
            .map(|_| {
                let client = peer.client("rest");
                let acknowledged = acknowledged.clone();
                let next = next.clone();
                #[allow(
                    clippy::disallowed_methods,
                    reason = "the test joins these tasks itself"
                )]
                tokio::spawn(async move {
                    loop {
                        let n = next.fetch_add(1, Ordering::Relaxed);
                        if n >= n_pins {
                            return;
                        }
                        let cid = cid(n);
                        match send(&client, "POST", &format!("/pins/{cid}?name=n{n}")).await {
                            Ok(reply) => {
                                assert_eq!(reply.status, 200, "{}", reply.text());
                                acknowledged.lock().await.insert(cid.to_string());
                            }
                            // The peer was killed, so this pin was not acknowledged.
                            Err(_) => return,
                        }
                    }
                })
            })
            .collect();
        if round <= N_KILLS {
            eventually("pins stream in", async || {
                next.load(Ordering::Relaxed) >= until
            })
            .await
            .unwrap();
            peer.kill();
        }
        for writer in writers {
            writer.await.unwrap();
        }
    }
    let acknowledged = acknowledged.lock().await;
    assert!(
        acknowledged.len() > n_pins / 2,
        "only {} pins were acknowledged",
        acknowledged.len()
    );
    acknowledged.clone()
}

async fn pinned_cids(peer: &Peer) -> BTreeSet<String> {
    let reply = peer.rest("GET", "/allocations").await;
    assert!(matches!(reply.status, 200 | 204), "{}", reply.text());
    reply
        .documents()
        .iter()
        .map(|pin| pin["cid"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_pin_acknowledged_before_a_kill_is_listed_and_gets_pinned() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    let acknowledged = stream_and_kill(&mut peer).await;
    peer.kill();
    peer.start().await;
    let missing: Vec<_> = acknowledged
        .difference(&pinned_cids(&peer).await)
        .cloned()
        .collect();
    assert!(
        missing.is_empty(),
        "{} of {} acknowledged pins are lost: {missing:?}",
        missing.len(),
        acknowledged.len()
    );
    // Pinning them all can take a slow machine longer than one timeout, so it applies to each step
    // of progress.
    let mut unpinned = acknowledged;
    while !unpinned.is_empty() {
        let n_before = unpinned.len();
        let has_progressed = async || {
            // Copying the daemon's pins blocks the daemon, so it is done rarely.
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
            let pins = daemon.pins();
            unpinned.retain(|cid| !pins.contains_key(cid));
            unpinned.len() < n_before
        };
        eventually("more of the acknowledged pins are pinned", has_progressed)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_batched_pins_survive_a_kill() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["consensus"]["crdt"]["batching"]["max_batch_size"] = 300.into();
        config["consensus"]["crdt"]["batching"]["max_batch_age"] = "1s".into();
    });
    let acknowledged = stream_and_kill(&mut peer).await;
    peer.kill();
    peer.start().await;
    eventually("every acknowledged pin is listed", async || {
        pinned_cids(&peer).await.is_superset(&acknowledged)
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn clean_stop_commits_the_batch_and_releases_the_directory() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["consensus"]["crdt"]["batching"]["max_batch_size"] = 1000.into();
        config["consensus"]["crdt"]["batching"]["max_batch_age"] = "1h".into();
    });
    peer.start().await;
    for n in 0..10 {
        assert_eq!(
            peer.rest("POST", &format!("/pins/{}", cid(n))).await.status,
            200
        );
    }
    assert!(
        pinned_cids(&peer).await.is_empty(),
        "reads do not see a batch that is not committed"
    );
    let began = std::time::Instant::now();
    assert!(peer.stop().await.success());
    assert!(
        began.elapsed().as_secs() < 10,
        "stopping took {:?}",
        began.elapsed()
    );
    assert!(
        !peer.path("cluster.lock").exists(),
        "the lock file is left behind"
    );
    let export = peer.service(&["state", "export"]);
    let lines = String::from_utf8_lossy(&export.stdout).lines().count();
    assert_eq!(lines, 10, "{}", String::from_utf8_lossy(&export.stderr));
    peer.start().await;
    assert_eq!(pinned_cids(&peer).await.len(), 10);
    let id: Value = peer.rest("GET", "/id").await.documents().remove(0);
    assert_eq!(id["version"], "1.1.6");
}

//! Tests the first synchronisation of a cleaned CRDT peer with real databases and connections. The
//! other scenarios are in `tests/simulation`.

use cluster_compat::testing::program_of;
use test_support::{Peer, cid, eventually};

use crate::replicas::handover::{holds, on};
use crate::replicas::moves::pin;
use crate::replicas::repair::{init, start_connected};
use crate::storage::backup::run;

async fn is_ready(peer: &Peer) -> bool {
    peer.rest("GET", "/health/ready").await.status == 204
}

#[tokio::test(flavor = "multi_thread")]
async fn cleaned_peer_waits_for_the_peer_with_the_restored_pinset() {
    let mut members = start_connected(2).await;
    pin(&members.peers[0], 0, &on(&members, &[1])).await;
    eventually("the daemon has the pin", async || {
        holds(&members.daemons[1], 0)
    })
    .await
    .unwrap();
    let backup = members.peers[0].path("pins.backup");
    std::fs::write(
        &backup,
        members.peers[0].rest("GET", "/backup").await.text(),
    )
    .unwrap();
    for peer in &mut members.peers {
        peer.stop().await;
        // The pinset must arrive without a periodic announcement.
        peer.reconfigure(|config| {
            config["consensus"]["crdt"]["rebroadcast_interval"] = "1h".into();
        });
    }
    run(
        &members.peers[0],
        &["state", "import", "--force", backup.to_str().unwrap()],
    );
    run(&members.peers[1], &["state", "cleanup", "--force"]);

    members.peers[1].start().await;
    let cleaned = &members.peers[1];
    assert!(!is_ready(cleaned).await);
    assert_eq!(
        cleaned.rest("GET", "/health/summary").await.documents()[0]["state"],
        "unknown"
    );
    for (method, target) in [
        ("DELETE", "/ipfs/orphans"),
        ("GET", "/peers/n1/safe-to-stop"),
        ("GET", "/backup"),
    ] {
        let refusal = cleaned.rest(method, target).await.text();
        assert!(
            refusal.contains("has not received the pinset"),
            "{target}: {refusal}"
        );
    }
    assert!(holds(&members.daemons[1], 0));
    pin(cleaned, 1, "replication=-1").await;
    members.peers[1].stop().await;
    let export = members.peers[1].service(&["state", "export", "--file", backup.to_str().unwrap()]);
    assert!(
        String::from_utf8_lossy(&export.stderr).contains("is kept as"),
        "{export:?}"
    );

    members.peers[1].start().await;
    members.peers[0].start().await;
    eventually("the cleaned peer is ready", async || {
        is_ready(&members.peers[1]).await
    })
    .await
    .unwrap();
    assert!(
        members.peers[1]
            .pins()
            .await
            .contains_key(&cid(0).to_string())
    );
}

/// This test needs a peer without `Cluster.Heads`, so it is skipped unless `IPFS_CLUSTER_RELEASED`
/// is set.
#[tokio::test(flavor = "multi_thread")]
async fn new_pin_on_an_older_peer_does_not_end_the_wait() {
    let Some(released) = program_of("IPFS_CLUSTER_RELEASED") else {
        return;
    };
    let mut members = init(3, true).await;
    members.exchange_addresses();
    members.peers[0].set_program(released);
    members.start_and_wait_for_metrics(&[0, 1]).await;
    pin(&members.peers[1], 0, "replication=-1").await;
    eventually("the older peer has the pin", async || {
        holds(&members.daemons[0], 0)
    })
    .await
    .unwrap();
    let is_waiting = async || !members.peers[1].logged("is waiting for").is_empty();
    eventually("the peer logs that it waits", is_waiting)
        .await
        .unwrap();
    assert!(!is_ready(&members.peers[1]).await);
    members.peers[2].start().await;
    eventually("the peer is ready", async || {
        is_ready(&members.peers[1]).await
    })
    .await
    .unwrap();
}

//! Tests the first synchronisation of a cleaned CRDT peer with real databases and connections. The other scenarios are in
//! `tests/simulation`.

use test_support::{Peer, cid, eventually};

use crate::backup::run;
use crate::handover::{holds, on};
use crate::moves::pin;
use crate::repair::start_connected;

async fn is_ready(peer: &Peer) -> bool {
    peer.rest("GET", "/health/ready").await.status == 204
}

#[tokio::test(flavor = "multi_thread")]
async fn cleaned_peer_waits_for_the_peer_with_the_restored_pinset() {
    let mut members = start_connected(2).await;
    pin(&members.peers[0], 0, &on(&members, &[1])).await;
    eventually("the daemon has the pin", async || holds(&members.daemons[1], 0)).await.unwrap();
    let backup = members.peers[0].path("pins.backup");
    std::fs::write(&backup, members.peers[0].rest("GET", "/backup").await.text()).unwrap();
    for peer in &mut members.peers {
        peer.stop().await;
        // The pinset must arrive without a periodic announcement.
        peer.reconfigure(|config| config["consensus"]["crdt"]["rebroadcast_interval"] = "1h".into());
    }
    run(&members.peers[0], &["state", "import", "--force", backup.to_str().unwrap()]);
    run(&members.peers[1], &["state", "cleanup", "--force"]);

    members.peers[1].start().await;
    let cleaned = &members.peers[1];
    assert!(!is_ready(cleaned).await);
    assert_eq!(cleaned.rest("GET", "/health/summary").await.documents()[0]["state"], "unknown");
    for (method, target) in
        [("DELETE", "/ipfs/orphans"), ("GET", "/peers/n1/safe-to-stop"), ("GET", "/backup")]
    {
        let refusal = cleaned.rest(method, target).await.text();
        assert!(refusal.contains("has not received the pinset"), "{target}: {refusal}");
    }
    assert!(holds(&members.daemons[1], 0));

    members.peers[0].start().await;
    eventually("the cleaned peer is ready", async || is_ready(&members.peers[1]).await).await.unwrap();
    assert!(members.peers[1].pins().await.contains_key(&cid(0).to_string()));
}

//! Tests how embedded nodes stay in a simulated public DHT of Kubo daemons, and `doctor --cid`. It
//! needs `KUBO_BIN`.

use serde_json::{Value, json};
use test_support::Peer;
use test_support::hosts::Host;
use tokio::process::Command;

use super::internet::Internet;
use super::internet::home::{Home, Nat};
use super::{add, address_at, try_get, try_send, wait_for_metrics, wait_until};

/// A bootstrap address in the lab that no host has.
const DEAD: &str =
    "/ip4/11.99.0.1/tcp/4001/p2p/12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo";

const CONNECTED: &str = "is connected to the public DHT";

fn peer_on(host: &Host, bootstrap: &str) -> Peer {
    let peer = Peer::init_on(host, "crdt");
    peer.reconfigure(|config| {
        config["ipfs_connector"]["embedded"]["bootstrap"] = json!([bootstrap]);
        config["ipfs_connector"]["embedded"]["mdns"] = json!(false);
        config["ipfs_connector"]["embedded"]["provide_strategy"] = json!("roots");
    });
    peer
}

/// Waits until the output of `doctor` contains a text, and returns whether the command succeeded.
async fn doctor_says(peer: &Peer, flags: &[&str], text: &str) -> bool {
    let mut has_succeeded = false;
    let says = async || {
        let output = Command::from(peer.command(&[&["doctor"], flags].concat()))
            .output()
            .await
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        println!("{printed}");
        has_succeeded = output.status.success();
        printed.contains(text)
    };
    wait_until(text, std::slice::from_ref(peer), says).await;
    has_succeeded
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_rejoin_through_members_and_saved_servers() {
    let Some(internet) = Internet::on_request() else {
        return;
    };
    let server = internet.dht_server("server").await;
    let addr = server.address();
    let home = Home::new(&internet, Nat::Symmetric);
    home.forward_ports(&[9096, 4001]);
    let mut old = peer_on(&home.host, &addr);
    let mut new = peer_on(&Home::new(&internet, Nat::Symmetric).host, DEAD);
    old.start().await;
    new.start_with(&["--bootstrap", &address_at(&home.public_ip, &old)])
        .await;
    doctor_says(&new, &[], CONNECTED).await;
    new.stop().await;
    old.stop().await;
    new.start().await;
    doctor_says(&new, &[], CONNECTED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_says_so_once_and_recovers() {
    let Some(internet) = Internet::on_request() else {
        return;
    };
    let mut peers = [peer_on(&internet.public_host(), DEAD)];
    peers[0].start().await;
    let peer = &peers[0];
    let cid = add(peer, "", b"meant for the public").await;
    assert!(
        !doctor_says(
            peer,
            &["--cid", &cid],
            "FAIL  dht: cannot use the public DHT"
        )
        .await
    );
    assert!(doctor_says(peer, &[], "WARN  network: the IPFS node is cut off").await);
    doctor_says(peer, &[], "The public delegated router is off").await;
    let is_listed = async || {
        try_get(peer, "/health/summary")
            .await
            .is_some_and(|text| text.contains("cut off"))
    };
    wait_until("the summary lists the problem", &peers, is_listed).await;
    let server = internet.dht_server("server").await;
    let addr = server.address();
    try_send(
        peer.client("node-socket")
            .post(format!("http://node/api/v0/bootstrap/add?arg={addr}")),
    )
    .await
    .unwrap();
    wait_until("the node recovers", &peers, async || {
        peer.log().contains("public DHT again")
    })
    .await;
    assert_eq!(peer.logged("is cut off").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tries_the_configured_addresses_without_a_dht() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let host = internet.public_host();
    let mut peers = [peer_on(&host, DEAD)];
    peers[0].reconfigure(|config| {
        config["ipfs_connector"]["embedded"]["announce_multiaddress"] =
            json!([format!("/ip4/{}/tcp/4001", host.ip())]);
    });
    peers[0].start().await;
    let cid = add(&peers[0], "", b"meant for the public").await;
    let verdict = "IPFS nodes can fetch the block, but cannot find it yet";
    assert!(!doctor_says(&peers[0], &["--cid", &cid], verdict).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tells_success_from_a_missing_record_and_a_firewall() {
    let Some(internet) = Internet::on_request() else {
        return;
    };
    let server = internet.dht_server("server").await;
    let addr = server.address();
    let host = internet.public_host();
    let mut peers = [peer_on(&host, &addr)];
    peers[0].start().await;
    wait_for_metrics(&peers).await;
    let peer = &peers[0];
    let root = add(peer, "chunker=size-4", b"meant for the public").await;
    assert!(doctor_says(peer, &["--cid", &root], "ok    record").await);

    let refs = try_send(
        peer.client("node-socket")
            .post(format!("http://node/api/v0/refs?arg={root}")),
    )
    .await;
    let leaf: Value = serde_json::from_str(refs.unwrap().lines().next().unwrap()).unwrap();
    assert!(
        !doctor_says(
            peer,
            &["--cid", leaf["Ref"].as_str().unwrap()],
            "the CID is not announced"
        )
        .await
    );

    let rules = "add table inet wall; add chain inet wall input { type filter hook input priority 0; }; \
                 add rule inet wall input meta l4proto { tcp, udp } th dport 4001 ct state new drop";
    assert!(host.command("nft").arg(rules).status().unwrap().success());
    assert!(
        !doctor_says(
            peer,
            &["--cid", &root],
            "FAIL  dial: the node responds at none"
        )
        .await
    );
}

//! Tests which public addresses a node behind a NAT announces, and that its provider records follow
//! them.

use serde_json::{Value, json};
use test_support::eventually;

use super::{Daemon, lab};

async fn wait_for_public_addrs(node: &Daemon, ip: &str) {
    let expected = [
        format!("/ip4/{ip}/tcp/4001"),
        format!("/ip4/{ip}/udp/4001/quic-v1"),
    ];
    let has_them = async || {
        let addrs = node.run(&["swarm", "addrs", "local"]).await;
        let public = addrs
            .lines()
            .filter(|addr| addr.starts_with("/ip4/11.") && !addr.contains("p2p-circuit"));
        public.eq(&expected)
    };
    eventually("the node announces both transports", has_them)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", node.log()));
}

#[tokio::test]
async fn forwarded_port_is_announced_for_each_transport_and_follows_a_new_public_address() {
    let Some((lab, file)) = lab() else { return };
    let serve = |config: &mut Value| config["AutoNAT"] = json!({"ServiceMode": "enabled"});
    let server = Daemon::kubo(&lab, &lab.host("internet", "11.1.0.1/8"), "server", serve).await;
    let home = lab.host_behind_nat("internet", "11.8.0.1/8", &[4001]);
    let node = Daemon::node(&lab, &home, &server.addr().await, "").await;
    node.add(&file).await;
    wait_for_public_addrs(&node, "11.8.0.1").await;

    home.renumber_router("11.9.0.1/8");
    let rejoins = async || {
        let _ = node
            .try_run(&["swarm", "connect", &server.addr().await])
            .await;
        node.log().contains("reach this node at /ip4/11.9.0.1/")
    };
    eventually("the new address is confirmed", rejoins)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", node.log()));
    wait_for_public_addrs(&node, "11.9.0.1").await;
    let progress = node.dir.join("ipfs/provide-wan.json");
    let is_announced_again =
        async || std::fs::read_to_string(&progress).is_ok_and(|text| text.contains("11.9.0.1"));
    eventually(
        "a round of announcements has the new address",
        is_announced_again,
    )
    .await
    .unwrap();
}

#[tokio::test]
async fn node_that_serves_only_autonat_version_1_confirms_addresses_too() {
    let Some((lab, _)) = lab() else { return };
    let other_lab = test_support::hosts::Lab::new().unwrap();
    let server = Daemon::node(&other_lab, &lab.host("internet", "11.1.0.1/8"), "", "").await;
    let id = server.run(&["id", "-f", "<id>"]).await;
    let home = lab.host_behind_nat("internet", "11.8.0.1/8", &[4001]);
    let node = Daemon::node(&lab, &home, &format!("/ip4/11.1.0.1/tcp/4001/p2p/{id}"), "").await;
    wait_for_public_addrs(&node, "11.8.0.1").await;
}

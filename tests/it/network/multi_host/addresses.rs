//! Tests peers whose IP addresses change, that join by name, or that share a machine.

use std::time::Duration;

use serde_json::json;
use test_support::{Peer, cid};

use super::{
    address_at, finish_within, is_connected, lab_with_lan, lan_host, poll_until, start_cluster,
    try_get, try_send, wait_until, wait_until_connected,
};

/// Time in which a peer must be a full member again, including its start. The aim is half of this.
const RETURN_LIMIT: Duration = Duration::from_secs(30);

/// Pins the `n`th test CID through `writer`, and waits until all peers have it in their pinsets.
async fn replicate_pin(writer: &Peer, n: usize, peers: &[Peer]) {
    let pin = || {
        writer
            .client("rest")
            .post(format!("http://peer/pins/{}", cid(n)))
    };
    poll_until(async || try_send(pin()).await.is_some()).await;
    for peer in peers {
        poll_until(async || {
            try_get(peer, &format!("/allocations/{}", cid(n)))
                .await
                .is_some()
        })
        .await;
    }
}

async fn vanish_and_return(consensus: &str) {
    let Some(lab) = lab_with_lan() else { return };
    let hosts = [1, 2, 3].map(|n| lan_host(&lab, n));
    let mut peers = hosts.each_ref().map(|host| Peer::init_on(host, consensus));
    let first = address_at(hosts[0].ip(), &peers[0]);
    start_cluster(&mut peers, &first).await;
    wait_until_connected(&peers).await;

    // Unplug first, so that the other peers keep their connections to the old address.
    hosts[2].unplug();
    peers[2].kill();
    peers[2].set_host(&lan_host(&lab, 33));
    peers[2].spawn(&["--bootstrap", &first]);

    let rejoin = async {
        poll_until(async || is_connected(&peers).await).await;
        replicate_pin(&peers[0], 0, &peers).await;
        replicate_pin(&peers[2], 1, &peers).await;
    };
    finish_within(
        RETURN_LIMIT,
        "the peer is reachable, receives pins and writes pins",
        &peers,
        rejoin,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crdt_peer_that_vanished_returns_at_a_new_address() {
    vanish_and_return("crdt").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_peer_that_vanished_returns_at_a_new_address() {
    vanish_and_return("raft").await;
}

/// Restarts a whole cluster at new addresses, as Kubernetes does. Only the first peer has a name.
async fn restart_by_name(consensus: &str) {
    let Some(lab) = lab_with_lan() else { return };
    let hosts = [1, 2, 3].map(|n| lan_host(&lab, n));
    let mut peers = hosts.each_ref().map(|host| Peer::init_on(host, consensus));
    let first = format!("/dns4/cluster-0.test/tcp/9096/p2p/{}", peers[0].id());
    lab.set_names(&[("cluster-0.test", hosts[0].ip())]);
    start_cluster(&mut peers, &first).await;
    wait_until_connected(&peers).await;

    for (n, peer) in peers.iter_mut().enumerate().rev() {
        peer.stop().await;
        hosts[n].unplug();
        peer.set_host(&lan_host(&lab, 11 + n));
    }
    lab.set_names(&[("cluster-0.test", "10.1.0.11")]);
    peers[0].spawn(&[]);
    for peer in &mut peers[1..] {
        peer.spawn(&["--bootstrap", &first]);
    }
    wait_until_connected(&peers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crdt_peers_that_joined_by_name_restart_at_new_addresses() {
    restart_by_name("crdt").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_peers_that_joined_by_name_restart_at_new_addresses() {
    restart_by_name("raft").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_joins_by_a_name_that_resolves_only_after_its_start() {
    let Some(lab) = lab_with_lan() else { return };
    let mut peers = [1, 2].map(|n| Peer::init_on(&lan_host(&lab, n), "crdt"));
    let first = format!("/dns4/cluster-0.test/tcp/9096/p2p/{}", peers[0].id());
    start_cluster(&mut peers, &first).await;
    let failure = format!("bootstrap to {first} failed");
    wait_until("the first attempt fails", &peers, async || {
        peers[1].log().contains(&failure)
    })
    .await;

    lab.set_names(&[("cluster-0.test", "10.1.0.1")]);
    wait_until_connected(&peers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_form_a_cluster_without_a_name_server() {
    let Some(lab) = lab_with_lan() else { return };
    lab.set_resolv_conf("# No DHCP lease yet.\n");
    let mut peers = [1, 2].map(|n| Peer::init_on(&lan_host(&lab, n), "crdt"));
    let first = address_at("10.1.0.1", &peers[0]);
    start_cluster(&mut peers, &first).await;
    wait_until_connected(&peers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_joins_by_a_name_in_the_hosts_file_while_the_name_server_is_down() {
    let Some(lab) = lab_with_lan() else { return };
    lab.set_resolv_conf("nameserver 10.1.0.77\nsearch example.org\n");
    lab.set_names(&[("nas", "10.1.0.1")]);
    let mut peers = [1, 2].map(|n| Peer::init_on(&lan_host(&lab, n), "crdt"));

    let first = format!("/dns/nas/tcp/9096/p2p/{}", peers[0].id());
    start_cluster(&mut peers, &first).await;
    wait_until_connected(&peers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_hosts_file_costs_no_memory() {
    let Some(lab) = lab_with_lan() else { return };
    let blocked: Vec<String> = (0..50_000).map(|n| format!("ad{n}.example")).collect();
    let mut names: Vec<_> = blocked.iter().map(|name| (&name[..], "0.0.0.0")).collect();
    names.push(("nas", "10.1.0.1"));
    lab.set_names(&names);
    let mut peers = [1, 2].map(|n| Peer::init_on(&lan_host(&lab, n), "crdt"));

    let first = format!("/dns/nas/tcp/9096/p2p/{}", peers[0].id());
    start_cluster(&mut peers, &first).await;
    wait_until_connected(&peers).await;

    let status = std::fs::read_to_string(format!("/proc/{}/status", peers[1].pid())).unwrap();
    let (_, rest) = status.split_once("RssAnon:").unwrap();
    let n_kib: u64 = rest.split_whitespace().next().unwrap().parse().unwrap();
    assert!(n_kib < 100 << 10, "the peer takes {n_kib} KiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_use_the_same_port_on_two_addresses_of_one_machine() {
    let Some(lab) = lab_with_lan() else { return };
    let host = lan_host(&lab, 1);
    host.add_address("10.1.0.2/24");
    let mut peers = ["10.1.0.1", "10.1.0.2"].map(|ip| {
        let peer = Peer::init_on(&host, "crdt");
        peer.reconfigure(|config| {
            config["cluster"]["listen_multiaddress"] = format!("/ip4/{ip}/tcp/9096").into();
            let node = &mut config["ipfs_connector"]["embedded"];
            node["swarm_listen_multiaddress"] = json!([format!("/ip4/{ip}/tcp/4001")]);
            node["gateway_listen_multiaddress"] = "/ip4/127.0.0.1/tcp/0".into();
        });
        peer
    });
    let first = peers[0].addr();
    start_cluster(&mut peers, &first).await;
    wait_until_connected(&peers).await;
}

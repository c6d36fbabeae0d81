//! Tests peers behind NAT, with published ports or with a relay.

use test_support::Peer;

use super::{
    add, address_at, lab_with_lan, only_on, start_cluster, try_cat, wait_for_metrics, wait_until,
    wait_until_connected,
};

#[tokio::test(flavor = "multi_thread")]
async fn containers_with_published_ports_reach_each_other_and_share_files() {
    let Some(lab) = lab_with_lan() else { return };
    let container =
        |n: u8| lab.host_behind_nat("lan", &format!("192.168.50.{n}/24"), &[9096, 4001]);
    let mut peers = [1, 2, 3].map(|n| Peer::init_on(&container(n), "crdt"));
    let first = address_at("192.168.50.1", &peers[0]);
    start_cluster(&mut peers, &first).await;
    wait_until_connected(&peers).await;

    // The second and third peer were never given each other's addresses, and only the second node
    // stores the file.
    wait_for_metrics(&peers[1..]).await;
    let content = "from one container to another";
    let cid = add(
        &peers[1],
        &format!("local=true&{}", only_on(&peers[1])),
        content.as_bytes(),
    )
    .await;
    let opens = async || try_cat(&peers[2], &cid).await.as_deref() == Some(content);
    wait_until("the file opens in another container", &peers, opens).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_behind_nat_reach_each_other_through_a_relay() {
    let Some(lab) = lab_with_lan() else { return };
    // AutoNAT ignores private and documentation addresses, so these look public. They have no route
    // out of the lab.
    let hosts = [
        lab.host("lan", "11.0.0.1/24"),
        lab.host_behind_nat("lan", "11.0.0.2/24", &[]),
        lab.host_behind_nat("lan", "11.0.0.3/24", &[]),
    ];
    let mut peers = hosts.each_ref().map(|host| Peer::init_on(host, "crdt"));
    peers[0].reconfigure(|config| config["cluster"]["enable_relay_hop"] = true.into());
    let relay = address_at(hosts[0].ip(), &peers[0]);
    start_cluster(&mut peers, &relay).await;
    wait_until_connected(&peers).await;
}

//! Tests connections through relays, and those with which AutoNAT tests an address.
#![cfg(target_os = "linux")]

use std::convert::Infallible;

use cluster_compat::testing::wait::within;
use serde_json::{Value, json};
use test_support::eventually;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::internet::Internet;
use super::internet::daemon::{Daemon, Program};
use super::internet::home::{Home, Nat};

/// Runs a delegated router that names one provider for every CID.
async fn run_router(listener: std::net::TcpListener, provider: Value) -> Infallible {
    listener.set_nonblocking(true).unwrap();
    let listener = TcpListener::from_std(listener).unwrap();
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n{}",
        json!({ "Providers": [provider] })
    );

    loop {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut headers = BufReader::new(&mut socket).lines();
        while let Ok(Some(line)) = headers.next_line().await {
            if line.is_empty() {
                break;
            }
        }
        let _ = socket.write_all(response.as_bytes()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn provider_is_reached_if_the_first_addresses_of_its_relay_are_unusable() {
    let Some(internet) = Internet::with_kubo() else {
        return;
    };
    let relay = internet.relay().await;
    let home = Home::new(&internet, Nat::Cone);
    let provider = Daemon::init(&internet, Program::Kubo, "provider", &home.host)
        .started_behind(&relay)
        .await;
    provider.wait_for_protocol("/libp2p/dcutr").await;
    let file = provider.add_random(200_000).await;

    // The node lacks WebRTC and WebTransport, and has no route to IPv6. The usable address is in
    // the middle, so it does not matter at which end the node begins.
    let ip = relay.host.ip();
    let circuits = [
        format!("/ip4/{ip}/udp/4001/webrtc-direct"),
        "/ip6/2e13::1/udp/4001/quic-v1".to_owned(),
        format!("/ip4/{ip}/tcp/4001"),
        format!("/ip4/{ip}/udp/4001/quic-v1/webtransport"),
        "/ip6/2e13::1/tcp/4001".to_owned(),
    ]
    .map(|address| format!("{address}/p2p/{}/p2p-circuit", relay.id));
    let record = json!({ "Schema": "peer", "ID": provider.id, "Addrs": circuits });

    // Unlike the DHT, a delegated router lists the addresses in a fixed order.
    let listener = internet.public_host().listen();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = Daemon::init(&internet, Program::Node, "node", &internet.public_host())
        .with("ipfs_connector.embedded.delegated_routers", [url])
        .started()
        .await;

    tokio::select! {
        never = run_router(listener, record) => match never {},
        fetched = within("the node fetches the file", node.fetch(&file)) => fetched.unwrap(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn autonat_dial_backs_are_closed() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let one = Daemon::start_public(&internet, Program::Node, "one").await;
    let other = Daemon::start_public(&internet, Program::Node, "other").await;
    one.connect(&other.address()).await;

    one.wait_until_reachable().await;
    other.wait_until_reachable().await;

    let has_one = async || one.n_connections().await == 1;
    eventually("only the first connection is open", has_one)
        .await
        .unwrap();
}

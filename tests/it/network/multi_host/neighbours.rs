//! Tests how a bare node treats its router, its local network and strangers.

use std::net::{TcpListener, UdpSocket};

use cluster_compat::testing::wait::within;
use rustix::process::Signal;
use test_support::eventually;
use test_support::hosts::Host;

use super::internet::Internet;
use super::internet::daemon::{Daemon, Program};
use super::internet::upnp::UpnpRouter;

async fn start_with_upnp(internet: &Internet, name: &str, host: &Host) -> Daemon {
    Daemon::init(internet, Program::Node, name, host)
        .with("ipfs_connector.network.port_mapping", true)
        .started()
        .await
}

/// Waits until a node announces the TCP and UDP ports that the router has for it, and returns them.
async fn mapped_ports(node: &Daemon, router: &UpnpRouter, outside_ip: &str) -> Vec<String> {
    let are_announced = async || {
        let announced = node.rpc.call("id", &[]).await["Addresses"].to_string();
        let [tcp, udp] = &router.ports_of(&node.host)[..] else {
            return false;
        };
        announced.contains(&format!("{outside_ip}/tcp/{tcp}/"))
            && announced.contains(&format!("{outside_ip}/udp/{udp}/"))
    };
    eventually("both ports are announced", are_announced)
        .await
        .unwrap();
    router.ports_of(&node.host)
}

/// Returns whether a node has stored an IP address for any other node.
async fn knows(node: &Daemon, ip: &str) -> bool {
    let addrs = node.rpc.call("swarm/addrs", &[]).await;
    addrs.to_string().contains(ip)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_machine_of_a_home_gets_a_port_and_gives_it_back() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let router = UpnpRouter::start(&internet.local_host(1), "11.9.0.1");

    let first = start_with_upnp(&internet, "first", &internet.local_host(2)).await;
    assert_eq!(mapped_ports(&first, &router, "11.9.0.1").await, ["4001"; 2]);
    let mut second = start_with_upnp(&internet, "second", &internet.local_host(3)).await;
    let ports = mapped_ports(&second, &router, "11.9.0.1").await;

    second.stop(Signal::KILL).await;
    second.start().await;
    assert_eq!(mapped_ports(&second, &router, "11.9.0.1").await, ports);

    second.stop(Signal::TERM).await;
    let is_released = async || router.ports_of(&second.host).is_empty();
    eventually("the ports are closed", is_released)
        .await
        .unwrap();
    assert_eq!(router.ports_of(&first.host), ["4001"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_router_is_found() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let old = UpnpRouter::start(&internet.local_host(1), "11.9.0.1");
    let node = start_with_upnp(&internet, "node", &internet.local_host(2)).await;
    mapped_ports(&node, &old, "11.9.0.1").await;

    drop(old);
    let new = UpnpRouter::start(&internet.local_host(3), "11.9.0.2");

    mapped_ports(&node, &new, "11.9.0.2").await;
    let identity = node.rpc.call("id", &[]).await.to_string();
    assert!(!identity.contains("11.9.0.1"), "{identity}");
}

#[tokio::test(flavor = "multi_thread")]
async fn private_address_of_a_named_node_counts_only_if_the_name_is_local() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let public = [internet.public_host(), internet.public_host()];
    let local = [internet.local_host(1), internet.local_host(2)];

    for ([here, there], is_local) in [(public, false), (local, true)] {
        internet.set_name("node.example.org", &there);
        for (n, transport) in ["tcp/4001", "tcp/4001/ws", "udp/4001/quic-v1"]
            .iter()
            .enumerate()
        {
            let init = |name, host| {
                Daemon::init(
                    &internet,
                    Program::Node,
                    &format!("{name}-{is_local}-{n}"),
                    host,
                )
            };
            let named = init("named", &there)
                .with(
                    "ipfs_connector.embedded.swarm_listen_multiaddress",
                    [format!("/ip4/0.0.0.0/{transport}")],
                )
                .with(
                    "ipfs_connector.network.append_announce_multiaddress",
                    ["/ip4/10.9.9.9/tcp/1", "/ip4/11.99.0.1/tcp/1"],
                );
            let (node, named) = tokio::join!(init("node", &here).started(), named.started());

            node.connect(&format!(
                "/dns4/node.example.org/{transport}/p2p/{}",
                named.id
            ))
            .await;

            eventually("identify", async || knows(&node, "11.99.0.1").await)
                .await
                .unwrap();
            assert_eq!(knows(&node, "10.9.9.9").await, is_local, "{transport}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn private_address_that_a_stranger_claims_is_not_dialled() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let node = Daemon::start_public(&internet, Program::Node, "node").await;
    node.host.run("ip address add 10.9.9.9/32 dev lo");
    let private = node
        .host
        .enter(|| TcpListener::bind("10.9.9.9:80").unwrap());
    private.set_nonblocking(true).unwrap();

    let mut stranger = Daemon::init(&internet, Program::Node, "other", &internet.public_host())
        .with(
            "ipfs_connector.network.append_announce_multiaddress",
            ["/ip4/10.9.9.9/tcp/80", "/ip4/11.99.0.1/tcp/1"],
        )
        .started()
        .await;
    node.connect(&stranger.address()).await;
    eventually("identify", async || knows(&node, "11.99.0.1").await)
        .await
        .unwrap();

    stranger.stop(Signal::TERM).await;
    node.disconnect(&stranger).await;
    let arguments = [("arg", &*format!("/p2p/{}", stranger.id))];
    let dial = within("the dial", node.rpc.call_raw("swarm/connect", &arguments)).await;

    assert!(dial.is_err());
    assert!(private.accept().is_err(), "the private address was dialled");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_quic_packets_are_not_logged() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let node = Daemon::start_public(&internet, Program::Node, "node").await;
    let stranger = Daemon::start_public(&internet, Program::Node, "stranger").await;

    // The header of an Initial packet with a payload of 1,200 bytes, which cannot be decrypted.
    let header = b"\xc0\0\0\0\x01\x08abcdefgh\0\0\x44\xb0";
    let socket = stranger
        .host
        .enter(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    for filler in 0..40 {
        let packet = [&header[..], &[filler; 1200]].concat();
        socket.send_to(&packet, (node.host.ip(), 4001)).unwrap();
    }

    // The node handles the packets in order, so it has seen them all once it serves this file.
    let file = node.add_random(100).await;
    stranger
        .connect(&node.address().replace("/tcp/4001", "/udp/4001/quic-v1"))
        .await;
    within("the file", stranger.fetch(&file)).await.unwrap();
    assert!(!node.log().contains("listener:"), "{}", node.log());
}

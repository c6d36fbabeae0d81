//! Tests a peer's first start: ports that are already in use, and readiness notifications to
//! systemd.

use std::net::TcpListener;
use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::json;
use test_support::{Peer, eventually, free_port, service, spawn_quiet};

/// Occupies a TCP port, as another program would. Returns the listener and its multiaddress.
fn occupy_port() -> (TcpListener, String) {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = format!("/ip4/127.0.0.1/tcp/{}", socket.local_addr().unwrap().port());
    (socket, addr)
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_node_picks_other_ports_if_its_own_are_in_use() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (_swarm, swarm) = occupy_port();
    let (_gateway, gateway) = occupy_port();
    let mut peer = Peer::init(&daemon, |config| {
        config["ipfs_connector"]["embedded"] = json!({
            "swarm_listen_multiaddress": [swarm], "gateway_listen_multiaddress": [gateway],
            "bootstrap": [], "mdns": false,
        });
    });
    peer.start().await;
    for addr in [&swarm, &gateway] {
        assert_eq!(
            peer.logged(&format!("another program listens on {addr}: "))
                .len(),
            1,
            "{}",
            peer.log()
        );
    }
    let is_logged = async || !peer.logged("Files in a browser: ").is_empty();
    eventually("the gateway URL is logged", is_logged)
        .await
        .unwrap();
    let line = peer.logged("Files in a browser: ").remove(0);
    let (_, url) = line.split_once("Files in a browser: ").unwrap();
    let empty = url.replace("<CID>", "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn");
    assert_eq!(reqwest::get(&empty).await.unwrap().status(), 200, "{empty}");
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn port_conflict_error_lists_all_conflicts_and_suggests_free_ports() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (_swarm, swarm) = occupy_port();
    let (_rest, rest) = occupy_port();
    let peer = Peer::init(&daemon, |config| {
        config["cluster"]["listen_multiaddress"] = json!([swarm, "/ip4/127.0.0.1/udp/9096/quic"]);
        config["api"]["restapi"]["http_listen_multiaddress"] = rest.clone().into();
    });
    let refused = peer.service(&["daemon"]);
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.contains(&format!("listen address {swarm} is already in use")),
        "{stderr}"
    );
    assert!(
        stderr.contains("cluster.listen_multiaddress, api.restapi.http_listen_multiaddress in "),
        "{stderr}"
    );
    let line = stderr
        .lines()
        .find_map(|line| line.strip_prefix("    CLUSTER_"))
        .expect("variables to set");
    let line = format!("CLUSTER_{line}");
    let variables: Vec<(&str, &str)> = line
        .split(' ')
        .map(|set| set.split_once('=').unwrap())
        .collect();
    let mut child = spawn_quiet(service(&peer.path(""), &["daemon"]).envs(variables.clone()));
    let (_, addr) = variables
        .iter()
        .find(|(name, _)| name.contains("RESTAPI"))
        .expect("one for the API");
    let url = format!("http://127.0.0.1:{}/id", addr.rsplit('/').next().unwrap());
    let up = eventually("the API responds on the suggested port", async || {
        reqwest::get(&url)
            .await
            .is_ok_and(|reply| reply.status() == 200)
    });
    let up = up.await;
    child.kill().unwrap();
    child.wait().unwrap();
    up.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn systemd_is_notified_while_waiting_for_ipfs_and_when_ready() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let missing = format!("/ip4/127.0.0.1/tcp/{}", free_port());
    let peer = Peer::init(&daemon, |config| {
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = missing.clone().into();
    });
    let path = peer.path("notify");
    let socket = tokio::net::UnixDatagram::bind(&path).unwrap();
    let start = || spawn_quiet(service(&peer.path(""), &["daemon"]).env("NOTIFY_SOCKET", &path));
    // Use SIGTERM, because a killed peer would leave its Unix sockets behind.
    let stop = |child: &mut std::process::Child| {
        let pid = rustix::process::Pid::from_child(child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        child.wait().unwrap();
    };
    let notification = async || {
        let mut buffer = [0; 1024];
        let n = tokio::time::timeout(Duration::from_secs(30), socket.recv(&mut buffer))
            .await
            .unwrap()
            .unwrap();
        String::from_utf8(buffer[..n].to_vec()).unwrap()
    };
    let mut child = start();
    let notified = notification().await;
    stop(&mut child);
    assert!(
        notified.starts_with("READY=1\nSTATUS=Waiting for the IPFS daemon at "),
        "{notified}"
    );
    assert!(
        notified.contains(&missing) && notified.contains("--embedded"),
        "{notified}"
    );
    peer.reconfigure(|config| {
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = daemon.multiaddr().into();
    });
    let mut child = start();
    let notified = notification().await;
    stop(&mut child);
    assert_eq!(notified, "READY=1\nSTATUS=The peer is ready");
}

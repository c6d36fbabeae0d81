//! Tests which requests go to the proxy in `http_proxy`.

use std::process::Stdio;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::wait::within;
use test_support::Peer;
use tokio::net::TcpListener;
use tokio::process::Command;

/// Runs ctl with `URL` standing for a server at `host`. Returns whether the proxy is contacted.
async fn uses_proxy(peer: &Peer, arguments: &str, host: &str) -> bool {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{host}:{}", server.local_addr().unwrap().port());

    let process = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"))
        .arg(format!("--host=/unix{}", peer.path("rest").display()))
        .args(arguments.replace("URL", &url).split(' '))
        .env_clear()
        .env("http_proxy", proxy.local_addr().unwrap().to_string())
        .env("AWS_ENDPOINT_URL", &url)
        .envs([
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "key"),
        ])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();

    tokio::select! {
        _ = proxy.accept() => true,
        _ = server.accept() => false,
        output = within(arguments, process) => panic!("{arguments} sends no request: {output:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_requests_for_other_machines_go_to_the_proxy() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;

    for arguments in [
        "add URL/file",
        "pin import --kubo URL",
        "archive ls s3://bucket",
    ] {
        assert!(
            !uses_proxy(&peer, arguments, "127.0.0.1").await,
            "{arguments}"
        );
        assert!(
            !uses_proxy(&peer, arguments, "localhost").await,
            "{arguments}"
        );
        assert!(
            uses_proxy(&peer, arguments, "server.invalid").await,
            "{arguments}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ctl_reaches_its_peer_without_the_proxy() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = Peer::init(&daemon, |_| {});

    // This address leads to this machine, but is not a loopback address.
    assert!(!uses_proxy(&peer, "--host URL id", "0.0.0.0").await);
}

//! Tests which requests go to the proxy in `http_proxy`.

use std::process::{Output, Stdio};

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::wait::within;
use test_support::Peer;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;

/// Runs ctl with `URL` standing for `url`, and with `proxy` in `http_proxy`.
async fn run_ctl(peer: &Peer, arguments: &str, url: &str, proxy: &str) -> Output {
    let process = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"))
        .arg(format!("--host=/unix{}", peer.path("rest").display()))
        .args(arguments.replace("URL", url).split(' '))
        .env_clear()
        .env("http_proxy", proxy)
        .env("AWS_ENDPOINT_URL", url)
        .envs([
            ("AWS_ACCESS_KEY_ID", "AKIATEST"),
            ("AWS_SECRET_ACCESS_KEY", "key"),
        ])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    process.await.unwrap()
}

/// Runs ctl with `URL` standing for a server at `host`. Returns whether the proxy is contacted.
async fn uses_proxy(peer: &Peer, arguments: &str, host: &str) -> bool {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{host}:{}", server.local_addr().unwrap().port());
    let proxy_address = proxy.local_addr().unwrap().to_string();
    let process = run_ctl(peer, arguments, &url, &proxy_address);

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

#[tokio::test(flavor = "multi_thread")]
async fn request_fails_if_its_proxy_is_invalid() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;

    for arguments in [
        "add URL/file",
        "pin import --kubo URL",
        "archive ls s3://bucket",
    ] {
        for proxy in ["http://ann:hunter2#@127.0.0.1:1", "ftp://127.0.0.1:1"] {
            // The first address leads to this machine, but is not a loopback address.
            for (host, is_exempt) in [("0.0.0.0", false), ("localhost", true)] {
                let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let url = format!("http://{host}:{}", server.local_addr().unwrap().port());

                tokio::select! {
                    _ = server.accept() => assert!(is_exempt, "{arguments} bypasses {proxy}"),
                    output = within(arguments, run_ctl(&peer, arguments, &url, proxy)) => {
                        let text = [&output.stdout[..], &output.stderr].concat();
                        let text = String::from_utf8_lossy(&text);
                        assert!(!is_exempt && !output.status.success(), "{text}");
                        assert!(text.contains("invalid proxy address in HTTP_PROXY"), "{text}");
                        assert!(!text.contains("hunter2"), "{text}");
                    }
                }
            }
        }
    }
}

/// Accepts one SOCKS 5 request, plays the web server itself, and returns the requested host name.
async fn serve_socks(listener: &TcpListener) -> String {
    const DOMAIN_NAME: u8 = 3;
    let mut client = BufReader::new(listener.accept().await.unwrap().0);

    let [_version, n_methods] = client.read_u16().await.unwrap().to_be_bytes();
    let mut methods = vec![0; n_methods.into()];
    client.read_exact(&mut methods).await.unwrap();
    client.write_all(&[5, 0]).await.unwrap();

    let [.., address_type] = client.read_u32().await.unwrap().to_be_bytes();
    assert_eq!(address_type, DOMAIN_NAME);
    let mut host = vec![0; client.read_u8().await.unwrap().into()];
    client.read_exact(&mut host).await.unwrap();
    let _port = client.read_u16().await.unwrap();
    let granted = [5, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    client.write_all(&granted).await.unwrap();

    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        assert!(client.read_line(&mut request).await.unwrap() > 0);
    }
    let response = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
    client.write_all(response).await.unwrap();
    String::from_utf8(host).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn url_is_added_through_a_socks_proxy() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;

    for (variable, scheme) in [
        ("HTTP_PROXY", "socks5"),
        ("ALL_PROXY", "socks5h"),
        ("all_proxy", "socks"),
    ] {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = proxy.local_addr().unwrap();
        let added = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"))
            .arg(format!("--host=/unix{}", peer.path("rest").display()))
            .args(["add", "http://server.invalid/page"])
            .env_clear()
            .env(variable, format!("{scheme}://{address}"))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();

        let (host, added) = tokio::join!(within(variable, serve_socks(&proxy)), added);
        assert_eq!(host, "server.invalid");
        assert!(added.as_ref().unwrap().status.success(), "{added:?}");
    }
}

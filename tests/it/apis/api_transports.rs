//! Tests the transports of a peer's APIs: TLS, credentials, libp2p and multiple listeners.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use cluster_compat::testing::kubo::FakeKubo;
use ipfs_cluster::daemon::demo::Demo;
use libp2p::identity::Keypair;
use test_support::{Peer, SECRET, free_port};

/// Runs `ipfs-cluster-ctl` with the test certificate as its trust root.
fn ctl(args: &[&str]) -> Output {
    // This call blocks the thread, so ctl must not depend on any task that runs on this thread.
    Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"))
        .args(args)
        .env_remove("CLUSTER_CREDENTIALS")
        .env("SSL_CERT_FILE", fixture("rsa.crt"))
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

fn fixture(name: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("fixtures/tls")
        .join(name)
        .display()
        .to_string()
}

fn text(output: &Output) -> (Option<i32>, String) {
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stdout).into_owned(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn api_is_reachable_over_libp2p_only_under_its_peer_id() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let key = Keypair::generate_ed25519();
    let id = key.public().to_peer_id().to_base58();
    let port = free_port();
    let mut peer = Peer::init(&daemon, |config| {
        let rest = &mut config["api"]["restapi"];
        rest["libp2p_listen_multiaddress"] = serde_json::json!([
            format!("/ip4/127.0.0.1/tcp/{port}"),
            format!("/ip4/127.0.0.1/udp/{port}/quic-v1"),
        ]);
        rest["id"] = id.clone().into();
        rest["private_key"] = BASE64_STANDARD
            .encode(key.to_protobuf_encoding().unwrap())
            .into();
        rest["http_log_file"] = "access.log".into();
    });
    peer.start().await;
    let endpoint = format!("/ip4/127.0.0.1/tcp/{port}/p2p/{id}");
    let run = |args: &[&str]| text(&ctl(&[&["-l", &endpoint], args].concat()));
    assert_eq!(run(&["version"]), (Some(0), "1.1.6\n".into()));
    assert_eq!(run(&["status"]), (Some(0), String::new()));
    let over_quic = format!("/ip4/127.0.0.1/udp/{port}/quic-v1/p2p/{id}");
    let version = text(&ctl(&["-l", &over_quic, "version"]));
    assert_eq!(version, (Some(0), "1.1.6\n".into()));
    // Test a large upload over libp2p, where the request and its response share one stream.
    let file = peer.path("file");
    std::fs::write(&file, vec![7; 3 << 20]).unwrap();
    let (code, added) = run(&["add", &file.display().to_string()]);
    assert!(code == Some(0) && added.starts_with("added Qm"), "{added}");
    let wrong = endpoint.replace(
        &id,
        &Keypair::generate_ed25519()
            .public()
            .to_peer_id()
            .to_base58(),
    );
    let (code, refusal) = text(&ctl(&["-l", &wrong, "version"]));
    assert!(
        code == Some(1) && refusal.contains("/version\": failed to dial: failed to dial 12D3"),
        "{refusal}"
    );
    let log = std::fs::read_to_string(peer.path("access.log")).unwrap();
    assert!(
        log.lines().any(|line| line.starts_with("12D3KooW")
            && line.contains("\"GET /version HTTP/1.1\" 200 20"))
    );
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn api_over_libp2p_on_the_swarm_port_is_served_by_the_cluster_host() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let key = Keypair::generate_ed25519();
    let listen = format!("/ip4/127.0.0.1/tcp/{}", free_port());
    let mut peer = Peer::init_member(&daemon, SECRET, |config| {
        config["cluster"]["listen_multiaddress"] = listen.clone().into();
        let rest = &mut config["api"]["restapi"];
        rest["libp2p_listen_multiaddress"] = listen.clone().into();
        rest["id"] = key.public().to_peer_id().to_base58().into();
        rest["private_key"] = BASE64_STANDARD
            .encode(key.to_protobuf_encoding().unwrap())
            .into();
    });
    peer.start().await;
    let version = ctl(&["-l", &peer.addr(), "--secret", SECRET, "version"]);
    assert_eq!(
        text(&version),
        (Some(0), "1.1.6\n".into()),
        "{}",
        peer.log()
    );
    assert!(
        !ctl(&["-l", &peer.addr(), "version"]).status.success(),
        "the API needs the cluster secret"
    );
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_and_credentials_apply_to_every_listener() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let ports = [free_port(), free_port()];
    let mut peer = Peer::init(&daemon, |config| {
        let api = config["api"].as_object_mut().unwrap();
        let mut section = api["restapi"].clone();
        section["http_listen_multiaddress"] = serde_json::json!([
            format!("/ip4/127.0.0.1/tcp/{}", ports[0]),
            format!("/dns4/localhost/tcp/{}", ports[1]),
        ]);
        section["ssl_cert_file"] = fixture("rsa.crt").into();
        section["ssl_key_file"] = fixture("rsa.key").into();
        section["basic_auth_credentials"] = serde_json::json!({"user": "secret"});
        api.insert("pinsvcapi".into(), section);
    });
    peer.start().await;
    let checked = tls_client(
        reqwest::Certificate::from_pem(&std::fs::read(fixture("rsa.crt")).unwrap()).unwrap(),
    );
    for port in ports {
        let url = |target: &str| format!("https://localhost:{port}{target}");
        let refused = checked.get(url("/pins")).send().await.unwrap();
        assert_eq!(refused.status().as_u16(), 401);
        assert_eq!(
            refused.headers().get_all("www-authenticate").iter().count(),
            2
        );
        let request = checked
            .post(url("/token"))
            .header("Authorization", "Basic dXNlcjpzZWNyZXQ=");
        let token: serde_json::Value =
            serde_json::from_str(&request.send().await.unwrap().text().await.unwrap()).unwrap();
        let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
        let listed = checked
            .get(url("/pins"))
            .header("Authorization", bearer)
            .send()
            .await
            .unwrap();
        assert_eq!(
            (listed.status().as_u16(), listed.text().await.unwrap()),
            (200, "{\"count\":0,\"results\":[]}\n".into())
        );
    }
    // From here on, ctl trusts the test certificate through `SSL_CERT_FILE`.
    let endpoint = format!("/dns4/localhost/tcp/{}", ports[0]);
    let run = |args: &[&str]| text(&ctl(&[&["-l", &endpoint], args].concat()));
    let (code, refusal) = run(&["--basic-auth", "user:wrong", "id"]);
    assert_eq!(
        (code, refusal.contains("Code: 401")),
        (Some(2), true),
        "{refusal}"
    );
    let (code, refusal) = run(&["--basic-auth", "user:secret", "-f", "id"]);
    assert!(
        code == Some(2) && refusal.contains("Client sent an HTTP request to an HTTPS server."),
        "{refusal}"
    );
    // ctl must report an error response even if it arrives while ctl is still sending the upload.
    let large = peer.path("large");
    std::fs::write(&large, vec![7; 8 << 20]).unwrap();
    let (code, refusal) = run(&["add", large.to_str().unwrap()]);
    let expected = "An error occurred:\n  Code: 400\n  Message: Client sent an HTTP request to an HTTPS server.\n\n";
    assert_eq!((code, refusal.as_str()), (Some(2), expected));
    let (code, refusal) = text(&ctl(&[
        "-l",
        &format!("/ip4/127.0.0.2/tcp/{}", ports[0]),
        "--https",
        "id",
    ]));
    assert_eq!(code, Some(1), "{refusal}");
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn log_shows_the_build_and_omits_successful_polls() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let client = peer.client("rest");
    let url = |path: &str| format!("http://peer{path}");
    let pin = format!("/pins/{}", test_support::cid(1));
    for request in [
        client.get(url("/version")),
        client.get(url("/nothing")),
        client.post(url(&pin)),
    ] {
        request
            .header("X-Cluster-Console", "1")
            .send()
            .await
            .unwrap()
            .bytes()
            .await
            .unwrap();
    }
    client.get(url("/health")).send().await.unwrap();
    let about = client
        .get(url("/about"))
        .send()
        .await
        .unwrap()
        .bytes()
        .await
        .unwrap();
    let about: serde_json::Value = serde_json::from_slice(&about).unwrap();
    assert!(peer.stop().await.success());

    let build = about["build"].as_str().unwrap();
    assert!(
        build.starts_with("ipfs-cluster-rs/") && peer.log().contains(build),
        "{build}"
    );
    for (request, is_logged) in [
        ("GET /version", false),
        ("GET /health", false),
        ("GET /nothing", true),
        ("POST /pins/", true),
        ("GET /about", true),
    ] {
        assert_eq!(
            peer.log().contains(request),
            is_logged,
            "{request}: {}",
            peer.log()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_client_fails_fast_on_a_plain_http_port() {
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let peer = &demo.peers()[0];
    for listener in [&peer.rest, &peer.proxy, &peer.pinsvc, &peer.gateway] {
        let port = listener.to_string().rsplit('/').next().unwrap().to_owned();
        // The plain HTTP server must reject a TLS handshake at once. If it kept waiting for a
        // request line, ctl would report a handshake timeout instead of this message.
        let expected = format!(
            "An error occurred:\n  Code: 0\n  Message: Get \"https://127.0.0.1:{port}/id\": \
             http: server gave HTTP response to HTTPS client\n"
        );
        for flags in [
            &["--https"][..],
            &["--basic-auth", "user:secret"],
            &["--token", "a.b.c"],
        ] {
            let endpoint = ["-l", &format!("/ip4/127.0.0.1/tcp/{port}")];
            let output = ctl(&[&endpoint, flags, &["id"]].concat());
            assert_eq!(text(&output), (Some(1), expected.clone()));
            assert!(String::from_utf8_lossy(&output.stderr).contains("--force-http"));
        }
    }
    demo.stop().await;
}

fn tls_client(root: reqwest::Certificate) -> reqwest::Client {
    reqwest::Client::builder()
        .tls_certs_only([root])
        .build()
        .unwrap()
}

//! Tests of proxy authorization: the proxy's own credentials, and the daemon's access check for
//! intercepted requests.

use cluster_compat::config::{self, Config, Consensus, Engine, Env};
use cluster_compat::testing::kubo::{FakeKubo, Rule};
use cluster_compat::types::parse_multiaddr;
use serde_json::{Value, json};

use super::harness::*;

/// Starts a proxy whose `ipfsproxy` configuration section consists of `keys`.
async fn configured(kubo: &FakeKubo, keys: Value) -> Served {
    let dir = std::path::Path::new("/");
    let mut document: Value =
        serde_json::from_str(&Config::defaults(Consensus::Crdt, Engine::Lmdb, dir).to_json())
            .unwrap();
    document["api"]["ipfsproxy"] = keys;
    let section = Config::parse(&document.to_string(), dir, &Env::default())
        .unwrap()
        .ipfsproxy
        .value;
    Served::proxy(&config::Proxy {
        node_multiaddress: parse_multiaddr(kubo.multiaddr()).unwrap(),
        ..section
    })
    .await
}

async fn status(server: &Served, command: &str, headers: &str) -> u16 {
    send(
        server,
        "POST",
        &format!("/api/v0/{command}?arg={ALPHA}"),
        headers,
        b"",
    )
    .await
    .status
}

#[tokio::test]
async fn secret_authorizes_its_paths_and_is_not_forwarded() {
    let kubo = kubo().await;
    let authorizations =
        json!({ "ci": { "AuthSecret": "bearer:s3cret", "AllowedPaths": ["/api/v0/pin/add"] } });
    let server = configured(&kubo, json!({ "authorizations": authorizations })).await;
    let secret = "Authorization: Bearer s3cret\r\n";
    assert_eq!(status(&server, "pin/add", secret).await, 200);
    assert_eq!(status(&server, "version", secret).await, 200);
    for (command, headers) in [
        ("pin/rm", secret),
        ("id", secret),
        ("pin/add", ""),
        ("version", "Authorization: Bearer x\r\n"),
    ] {
        assert_eq!(
            status(&server, command, headers).await,
            403,
            "{command} {headers}"
        );
    }
    assert_eq!(status(&server, "pin/add/../rm", secret).await, 301);
    assert_eq!(server.fake.pins().len(), 1);
    assert!(
        kubo.requests()
            .iter()
            .all(|seen| !seen.head.contains("s3cret"))
    );
}

#[tokio::test]
async fn preflight_without_credentials_reaches_no_page_of_the_daemon() {
    let kubo = kubo().await;
    let server = configured(&kubo, json!({ "basic_auth_credentials": { "a": "b" } })).await;
    let headers = "Origin: http://page.example\r\nAccess-Control-Request-Method: POST\r\n";

    for path in ["/debug/stack", "/logs", "/api/v0/log/tail"] {
        let response = send(&server, "OPTIONS", path, headers, b"").await;
        assert_eq!(response.status, 204, "{path}");
        assert_eq!(kubo.n_requests(path), 0, "{path}");
    }
}

#[tokio::test]
async fn chained_proxy_enforces_upstream_authorization() {
    let kubo = kubo().await;
    let authorizations =
        json!({ "ci": { "AuthSecret": "s3cret", "AllowedPaths": ["/api/v0/pin/add"] } });
    let lower = configured(&kubo, json!({ "authorizations": authorizations })).await;
    let upper =
        serve(parse_multiaddr(&format!("/ip4/127.0.0.1/tcp/{}", lower.addr.port())).unwrap()).await;
    let secret = "Authorization: Bearer s3cret\r\n";
    assert_eq!(status(&upper, "pin/add", "").await, 403);
    assert_eq!(
        status(&upper, "pin/add", "Origin: http://page.example\r\n").await,
        403
    );
    assert_eq!(status(&upper, "pin/add", secret).await, 200);
    assert_eq!(status(&upper, "pin/rm", secret).await, 403);
}

#[tokio::test]
async fn successful_preflight_does_not_bypass_authorization() {
    let (server, kubo) = with_kubo().await;
    kubo.set_rules(
        [
            vec![Rule::reply("POST /api/v0/version", "401 Unauthorized", "")],
            header_rules(),
        ]
        .concat(),
    );
    assert_eq!(status(&server, "pin/add", "").await, 401);
    assert!(server.fake.pins().is_empty());
}

#[tokio::test]
async fn cached_access_decisions_apply_while_daemon_is_down() {
    let (server, kubo) = with_kubo().await;
    let never_asked = serve(parse_multiaddr(kubo.multiaddr()).unwrap()).await;
    let known = "Origin: http://localhost:5001\r\n";
    let unknown = "Origin: http://page.example\r\n";
    assert_eq!(status(&server, "pin/add", "").await, 200);
    assert_eq!(status(&server, "pin/add", known).await, 200);
    kubo.stop().await;
    assert_eq!(status(&server, "pin/add", known).await, 200);
    assert_eq!(status(&server, "pin/rm", unknown).await, 503);
    assert_eq!(
        status(&server, "pin/rm", "").await,
        200,
        "a daemon that accepted an anonymous request has no per-path rules"
    );
    assert_eq!(status(&never_asked, "pin/add", "").await, 503);
}

//! Tests the IPFS proxy in front of daemons with their own access rules: the embedded node, and
//! Kubo (`KUBO_BIN`).

use std::path::Path;

use test_support::free_port;
use test_support::kubo::{self, Kubo};

use super::*;

#[tokio::test]
async fn embedded_node_api_token_is_enforced_by_the_proxy() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        embed(config);
        config["ipfs_connector"]["embedded"]["api_token"] = "sesame".into();
    });
    start(&mut peer).await;
    let read = bearer(&peer, "name=reader&scope=read").await;
    for (command, with_read_token) in [
        ("key/list", 403),
        ("pin/ls", 200),
        ("repo/gc", 403),
        ("version", 200),
    ] {
        let line = format!("POST /api/v0/{command}");
        for (authorization, status) in [
            ("", 403),
            ("Bearer wrong", 403),
            ("Bearer sesame", 200),
            (&read, with_read_token),
        ] {
            assert_eq!(
                call(&peer, "proxy", &line, authorization).await.status,
                status,
                "{command} {authorization}"
            );
        }
    }
}

/// Starts Kubo with two API secrets, one for the peer and one limited to `pin/ls`, and a peer that
/// proxies to it.
async fn behind_kubo(program: &Path, change: impl FnOnce(&mut Value)) -> (Kubo, Peer) {
    let api = format!("/ip4/127.0.0.1/tcp/{}", free_port());
    let mut kubo = Kubo::start(program, "127.0.0.1", |config| {
        config["Addresses"]["API"] = api.as_str().into();
    })
    .await;
    kubo.kill().await;
    kubo.reconfigure(|config| {
        config["API"]["Authorizations"] = json!({
            "peer": { "AuthSecret": "bearer:sesame", "AllowedPaths": ["/api/v0"] },
            "lister": { "AuthSecret": "bearer:lister", "AllowedPaths": ["/api/v0/pin/ls"] },
        });
    });
    kubo.restart(program).await;
    let mut peer = Peer::init(&FakeKubo::start_distinct().await.unwrap(), |config| {
        config["api"]["ipfsproxy"]["node_multiaddress"] = api.as_str().into();
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = api.as_str().into();
        config["ipfs_connector"]["ipfshttp"]["api_auth"] = "bearer:sesame".into();
        change(config);
    });
    start(&mut peer).await;
    (kubo, peer)
}

#[tokio::test]
async fn proxy_enforces_kubo_authorization_even_while_kubo_is_down() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let (mut kubo, peer) = behind_kubo(&program, |_| ()).await;
    let added = upload(&peer, "proxy", "/api/v0/add", "Bearer sesame", b"content").await;
    let cid = added.documents()[0]["Hash"].as_str().unwrap().to_owned();
    for (is_up, refusal) in [(true, 403), (false, 503)] {
        for command in [
            "add",
            "pin/add",
            "pin/rm",
            "pin/update",
            "repo/stat",
            "repo/gc",
            &format!("pin/rm/{cid}"),
        ] {
            for authorization in ["", "Bearer wrong", "Bearer lister"] {
                let refused = call(
                    &peer,
                    "proxy",
                    &format!("POST /api/v0/{command}?arg={cid}"),
                    authorization,
                )
                .await;
                assert_eq!(
                    refused.status,
                    refusal,
                    "{command} {authorization}: {}",
                    refused.text()
                );
            }
        }
        assert_eq!(
            call(&peer, "proxy", "POST /api/v0/pin/ls", "").await.status,
            refusal
        );
        assert!(
            call(&peer, "proxy", "POST /api/v0/pin/ls", "Bearer lister")
                .await
                .text()
                .contains(&cid)
        );
        if is_up {
            kubo.kill().await;
        }
    }
}

#[tokio::test]
async fn kubo_cli_with_add_token_can_add_but_not_unpin_through_tls_proxy() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let port = free_port();
    let tls = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/tls");
    let (_kubo, peer) = behind_kubo(&program, |config| {
        let proxy = &mut config["api"]["ipfsproxy"];
        proxy["listen_multiaddress"] = format!("/ip4/127.0.0.1/tcp/{port}").into();
        proxy["ssl_cert_file"] = json!(tls.join("p256.crt"));
        proxy["ssl_key_file"] = json!(tls.join("p256.key"));
        proxy["require_token"] = true.into();
    })
    .await;
    let token = bearer(&peer, "name=ci&scope=add")
        .await
        .replace("Bearer ", "");
    std::fs::write(peer.path("file"), "content").unwrap();
    let ipfs = async |args: &[&str]| {
        let mut ipfs = tokio::process::Command::new(&program);
        ipfs.args([
            "--api",
            &format!("/ip4/127.0.0.1/tcp/{port}/https"),
            "--api-auth",
            &token,
        ])
        .args(args);
        ipfs.env("SSL_CERT_FILE", tls.join("p256.crt"))
            .env("IPFS_PATH", peer.path("no repository"));
        let output = ipfs.output().await.unwrap();
        String::from_utf8([output.stdout, output.stderr].concat())
            .unwrap()
            .trim()
            .to_owned()
    };
    let cid = ipfs(&["add", "-Q", peer.path("file").to_str().unwrap()]).await;
    assert_eq!(ipfs(&["cat", &cid]).await, "content");
    let refusal = ipfs(&["pin", "rm", &cid]).await;
    assert!(
        refusal.contains("has the scope add, and this request needs write"),
        "{refusal}"
    );
    assert_eq!(pins(&peer).await[0]["cid"], cid);
}

#[tokio::test]
async fn exposed_api_without_credentials_logs_a_warning() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        let api = &mut config["api"];
        api["ipfsproxy"]["listen_multiaddress"] = "/ip4/0.0.0.0/tcp/0".into();
        api["pinsvcapi"] =
            json!({ "http_listen_multiaddress": "/ip4/0.0.0.0/tcp/0", "require_token": true });
    });
    peer.start().await;
    let has_started = async || {
        peer.log().contains("PINSVCAPI (HTTP") && !peer.logged("needs no credentials").is_empty()
    };
    eventually("the warning", has_started).await.unwrap();
    let warnings = peer.logged("needs no credentials");
    assert!(
        warnings.len() == 1 && warnings[0].contains("api.ipfsproxy"),
        "{warnings:?}"
    );
}

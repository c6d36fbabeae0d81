//! Tests what scripts for Kubo and for the Go implementation expect of the proxy.

use std::net::TcpListener;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::skip;
use serde_json::json;
use test_support::{Peer, cid};

use super::{UNAVAILABLE, add, add_elsewhere, command, fail, has_block, pin_of, start, succeed};
use crate::drivers::multipart::{self, Part};

#[tokio::test(flavor = "multi_thread")]
async fn pin_ls_reports_only_what_is_stored_and_provide_fetches_it() {
    let members = start("kubo", false).await;
    let peer = &members.peers[0];

    let pinned = peer.rest("POST", &format!("/pins/{UNAVAILABLE}")).await;
    assert_eq!(pinned.status, 200);
    let refusal = fail(peer, &format!("pin/ls?arg={UNAVAILABLE}")).await;
    assert!(refusal.ends_with("is not pinned"), "{refusal}");

    let stored = add_elsewhere(&members, "", b"stored").await;
    let listing = succeed(peer, &format!("pin/ls?arg={stored}"), None).await;
    assert_eq!(listing["Keys"][&stored]["Type"], "recursive");

    command(
        peer,
        "proxy",
        &format!("routing/provide?arg={stored}"),
        None,
    )
    .await;
    assert!(has_block(peer, &stored).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_with_two_files_of_one_name_is_refused_in_kubo_mode() {
    let members = start("kubo", false).await;
    let peer = &members.peers[0];
    let parts = ["first", "second"].map(|content| Part {
        path: "name".to_owned(),
        ..Part::unnamed(content.into())
    });

    let request = peer
        .client("proxy")
        .post("http://peer/api/v0/add?wrap-with-directory=true");
    let response = multipart::attach(request, &parts).send().await.unwrap();
    let text = response.text().await.unwrap();
    assert!(text.contains("already has entry by that name"), "{text}");
    assert!(peer.pins().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn update_and_direct_request_weaken_no_pin() {
    let members = start("", false).await;
    let peer = &members.peers[0];
    let old = add(peer, "name=site&meta-team=web&replication=2", b"old").await;
    let new = add(peer, "", b"new").await;

    succeed(
        peer,
        &format!("pin/update?arg={old}&arg={new}&unpin=false"),
        None,
    )
    .await;
    let pin = pin_of(peer, &new).await;
    assert_eq!(pin["name"], "site");
    assert_eq!(pin["metadata"], json!({ "team": "web" }));
    assert_eq!(pin["replication_factor_min"], 2);

    succeed(peer, &format!("pin/add?arg={new}&recursive=false"), None).await;
    let direct = peer.rest("POST", &format!("/pins/{new}?mode=direct")).await;
    assert_eq!(direct.documents()[0]["overruled"][0]["option"], "mode");
    assert_eq!(pin_of(peer, &new).await["mode"], "recursive");
}

#[tokio::test(flavor = "multi_thread")]
async fn update_of_an_upper_go_peer_succeeds_after_it_has_unpinned_the_old_cid() {
    for mode in ["", "kubo"] {
        let members = start(mode, false).await;
        let peer = &members.peers[0];
        let old = add(peer, "pin=false", b"old").await;
        let new = add(peer, "pin=false", b"new").await;

        let update = format!("pin/update?arg={old}&arg={new}&unpin=false");
        fail(peer, &update).await;
        let request = peer
            .client("proxy")
            .post(format!("http://peer/api/v0/{update}"))
            .header("user-agent", "Go-http-client/1.1")
            .header("content-type", "");
        assert_eq!(request.send().await.unwrap().status(), 200);
        assert!(peer.pins().await.contains_key(&new));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_pins_if_only_the_connector_has_the_address_of_the_daemon() {
    if TcpListener::bind("127.0.0.1:5001").is_err() {
        return skip("port 5001 is in use");
    }

    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["api"]["ipfsproxy"]["node_multiaddress"] = json!("/ip4/127.0.0.1/tcp/5001");
    });
    peer.start().await;

    succeed(&peer, &format!("pin/add?arg={}", cid(1)), None).await;
    assert!(peer.pins().await.contains_key(&cid(1).to_string()));
}

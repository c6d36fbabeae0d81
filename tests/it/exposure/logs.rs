//! Puts a marked secret in each place that takes one, and looks for it in the log.

use serde_json::json;
use test_support::{Peer, eventually, free_port};

use super::init_members;

const MARK: &str = "MARKEDSECRET";

#[tokio::test(flavor = "multi_thread")]
async fn secrets_of_requests_and_of_the_configuration_are_not_logged() {
    let closed = format!("http://me:{MARK}@127.0.0.1:{}", free_port());
    let mut members = init_members(1, |_, config| {
        config["api"]["restapi"]["basic_auth_credentials"] = json!({ "me": MARK });
        config["ipfs_connector"]["ipfshttp"]["api_auth"] = format!("bearer:{MARK}").into();
        config["ipfs_connector"]["embedded"]["api_token"] = MARK.into();
        config["ipfs_connector"]["embedded"]["delegated_routers"] = json!([closed]);
    })
    .await;
    let peer = &mut members.peers[0];
    peer.set_loglevel("debug");
    peer.spawn(&[]);
    eventually("the peer is ready", async || peer.log().contains("READY"))
        .await
        .unwrap();

    let missing = test_support::cid(1);
    for (socket, target) in [
        (
            "proxy",
            format!("/api/v0/pin/remote/service/add?arg=a&arg=https://a.example&arg={MARK}"),
        ),
        (
            "proxy",
            format!("/api/v0/config?arg=API.Authorizations.a.AuthSecret&arg={MARK}"),
        ),
        ("proxy", format!("/api/v0/id?api-auth={MARK}")),
        ("proxy", format!("/api/v0/future?password={MARK}")),
        (
            "proxy",
            format!("/api/v0/routing/findprovs?arg={missing}&timeout=1s"),
        ),
        ("rest", format!("/pins/{missing}?access_token={MARK}")),
        ("rest", "/last".to_owned()),
    ] {
        let request = peer.client(socket).post(format!("http://peer{target}"));
        let response = request.basic_auth("me", Some(MARK)).send().await.unwrap();
        let _ = response.bytes().await;
    }

    eventually("the requests are logged", async || {
        peer.log().contains("/last")
    })
    .await
    .unwrap();
    assert_eq!(peer.logged(MARK), Vec::<String>::new());
}

#[test]
fn secrets_of_a_source_url_are_not_printed() {
    let source = format!(
        "http://me:{MARK}@127.0.0.1:{}/service.json?signature={MARK}",
        free_port()
    );
    let peer = Peer::unconfigured();

    for args in [
        &["init", &source][..],
        &["daemon"],
        &["doctor"],
        &["invite"],
    ] {
        let output = peer.service(args);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!said.is_empty() && !said.contains(MARK), "{args:?}: {said}");
    }
}

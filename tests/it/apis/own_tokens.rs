//! Tests that a token with the scope `own` sees and removes only its own claims.

use std::fs;

use serde_json::{Value, json};
use test_support::{Members, Peer, eventually};

use crate::apis::publish::{assert_refused, run};

async fn start() -> Members {
    let mut members = Members::init(1, |_, daemon| Peer::init(daemon, |_| {})).await;
    let address = format!("/unix{}", members.peers[0].path("pinsvc").display());
    members.peers[0].reconfigure(|config| {
        config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": address });
    });
    members.start_and_wait_for_metrics(&[0]).await;
    for name in ["private", "shared"] {
        fs::write(members.peers[0].path(name), name).unwrap();
    }
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn ctl_shows_and_removes_only_the_claims_of_the_token() {
    let members = start().await;
    let peer = &members.peers[0];
    let private = run(peer, "add -Q --name secret-one private");
    let shared = run(
        peer,
        "add -Q --name secret-two --metadata secret=yes shared",
    );
    let guest = format!(
        "--token {}",
        run(peer, "token create --name guest --scope own")
    );
    assert_eq!(run(peer, &format!("{guest} pin ls")), "");

    assert_eq!(
        run(peer, &format!("{guest} add -Q --wait --name mine shared")),
        shared
    );
    for command in ["pin ls", "status", "--enc json pin ls"] {
        let listed = run(peer, &format!("{guest} {command}"));
        assert!(
            listed.contains("mine") && !listed.contains("secret"),
            "{command}: {listed}"
        );
        assert!(!listed.contains(&private), "{command}: {listed}");
    }
    for command in ["pin ls", "status", "pin rm"] {
        assert_refused(peer, &format!("{guest} {command} {private}"), "404");
    }
    for command in ["peers ls", "token ls", "recover", "names ls", "ipfs gc"] {
        assert_refused(peer, &format!("{guest} {command}"), "403");
    }

    run(peer, &format!("{guest} pin rm {shared}"));
    assert_eq!(run(peer, &format!("{guest} pin ls")), "");
    assert!(run(peer, &format!("pin ls {shared}")).contains("secret-two"));
    assert_eq!(members.pins(0).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn pinning_service_shows_and_removes_only_the_claims_of_the_token() {
    let members = start().await;
    let peer = &members.peers[0];
    let [private, shared] =
        ["private", "shared"].map(|file| run(peer, &format!("add -Q --name secret {file}")));
    let token = run(peer, "token create --name guest --scope own");
    let call = async |socket: &str, method: &str, target: &str, body: Value| {
        let request = peer
            .client(socket)
            .request(method.parse().unwrap(), format!("http://peer{target}"));
        let response = request
            .bearer_auth(&token)
            .body(body.to_string())
            .send()
            .await
            .unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };
    let (status, text) = call(
        "pinsvc",
        "POST",
        "/pins",
        json!({ "cid": shared, "name": "mine" }),
    )
    .await;
    assert!(status < 300 && !text.contains("secret"), "{status} {text}");
    let lists_only_its_pin = async || {
        let list: Value =
            serde_json::from_str(&call("pinsvc", "GET", "/pins", Value::Null).await.1).unwrap();
        list["count"] == 1 && list["results"][0]["pin"]["name"] == "mine"
    };
    eventually("the token lists its pin", lists_only_its_pin)
        .await
        .unwrap();
    for method in ["GET", "DELETE"] {
        assert_eq!(
            call("pinsvc", method, &format!("/pins/{private}"), Value::Null)
                .await
                .0,
            404,
            "{method}"
        );
    }
    let (status, text) = call(
        "rest",
        "GET",
        &format!("/pins?cids={private},{shared}"),
        Value::Null,
    )
    .await;
    assert_eq!((status, text.lines().count()), (200, 1), "{text}");
    assert_eq!(
        call("proxy", "POST", "/api/v0/pin/ls", Value::Null).await.0,
        403
    );

    assert!(
        call("pinsvc", "DELETE", &format!("/pins/{shared}"), Value::Null)
            .await
            .0
            < 300
    );
    assert_eq!(
        call("pinsvc", "GET", &format!("/pins/{shared}"), Value::Null)
            .await
            .0,
        404
    );
    assert_eq!(members.pins(0).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_does_not_revive_a_claim_that_a_token_gave_up_on_a_shared_pin() {
    let members = start().await;
    let peer = &members.peers[0];
    let guest = format!(
        "--token {}",
        run(peer, "token create --name guest --scope own")
    );
    let other = format!(
        "--token {}",
        run(peer, "token create --name other --scope own")
    );
    let cid = run(peer, &format!("{other} add -Q --name kept shared"));
    run(peer, &format!("{guest} add -Q shared"));
    run(peer, &format!("{guest} pin rm {cid}"));
    assert_refused(peer, &format!("pin restore {cid}"), "nothing to restore");

    // The token also gives up a claim that an earlier removal has recorded.
    run(peer, &format!("{guest} add -Q shared"));
    run(peer, &format!("pin rm {cid}"));
    run(peer, "add -Q shared");
    run(peer, &format!("{guest} add -Q shared"));
    run(peer, &format!("{guest} pin rm {cid}"));
    assert_eq!(
        peer.rest("POST", &format!("/removed/{cid}/restore"))
            .await
            .status,
        200
    );
    assert_eq!(run(peer, &format!("{guest} pin ls")), "");
    assert!(run(peer, &format!("{other} pin ls")).contains("kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_does_not_change_the_name_or_metadata_of_the_token() {
    let members = start().await;
    let peer = &members.peers[0];
    let guest = format!(
        "--token {}",
        run(peer, "token create --name guest --scope own")
    );
    let cid = run(peer, &format!("{guest} add -Q --name mine shared"));
    for change in ["--name secret", "--metadata secret=yes"] {
        assert_refused(peer, &format!("pin edit {change} {cid}"), "scope own");
    }
    run(peer, &format!("pin edit --expire-in 1h {cid}"));
    run(peer, &format!("pin add --no-status {cid}"));
    run(peer, &format!("pin edit --name secret {cid}"));
    let listed = run(peer, &format!("{guest} --enc json pin ls"));
    assert!(
        listed.contains("mine") && !listed.contains("secret"),
        "{listed}"
    );
}

//! Tests that a token with the scope `own` sees and removes only its own claims.

use std::fs;

use serde_json::{Value, json};
use test_support::{Members, Peer, cid, eventually};

use crate::apis::publish::{assert_refused, ctl, run};

/// Creates a token with the scope `own`, and returns the flag with which ctl uses it.
fn guest_flag(peer: &Peer) -> String {
    format!(
        "--token {}",
        run(peer, "token create --name guest --scope own")
    )
}

/// Runs a ctl command that must succeed, and returns what it has written to standard error.
fn notes(peer: &Peer, args: &str) -> String {
    let output = ctl(peer, args);
    assert!(output.status.success(), "{args}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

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
    run(peer, &format!("pin rm --everyone {cid}"));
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

#[tokio::test(flavor = "multi_thread")]
async fn token_cannot_remove_its_original_by_the_name_of_a_copy() {
    let members = start().await;
    let peer = &members.peers[0];
    let guest = guest_flag(peer);
    let cid = run(peer, "add -Q shared");
    for name in ["original", "copy"] {
        fs::write(peer.path(name), "shared").unwrap();
        run(peer, &format!("{guest} add -Q {name}"));
    }

    let said = notes(peer, &format!("{guest} pin rm copy"));
    assert!(said.contains("stays pinned as \"original\""), "{said}");
    assert_eq!(run(peer, &format!("{guest} cat original")), "shared");

    // Her names are not the operator's, and they end with her claim.
    run(peer, "pin rm --ns shared");
    run(peer, &format!("{guest} pin rm {cid}"));
    run(peer, &format!("{guest} add -Q copy"));
    run(peer, &format!("{guest} pin rm copy"));
    assert_eq!(run(peer, "pin ls"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_of_a_selection_spares_the_token() {
    let members = start().await;
    let peer = &members.peers[0];
    let guest = guest_flag(peer);
    run(peer, "add -Q shared");
    run(peer, &format!("{guest} add -Q --name hers shared"));
    fs::write(
        peer.path("tidy"),
        "pins where name=shared | each pin rm --ns",
    )
    .unwrap();

    // The tab keeps the line in one argument.
    run(peer, "shell --yes -c source\ttidy");

    assert!(run(peer, &format!("{guest} pin ls")).contains("hers"));
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_by_name_spares_the_token_and_a_takedown_names_it() {
    let members = start().await;
    let peer = &members.peers[0];
    let guest = guest_flag(peer);
    let cid = run(peer, "add -Q shared");
    run(peer, &format!("{guest} add -Q --name hers shared"));
    // Her name for other content must not take the place of the operator's file name.
    let other = run(peer, &format!("{guest} add -Q --name shared private"));

    let said = notes(peer, "pin rm --ns shared");
    assert!(
        said.contains("stays pinned for the token \"guest\""),
        "{said}"
    );
    assert_eq!(run(peer, &format!("{guest} pin ls")).lines().count(), 2);
    assert_refused(peer, "pin rm --ns shared", &other);
    assert_refused(peer, "pin edit --expire-in 1h hers", &cid);

    let said = notes(peer, &format!("pin rm --ns --everyone {cid}"));
    assert!(
        said.contains("ended the pin of the token \"guest\""),
        "{said}"
    );
    run(peer, &format!("pin restore {cid}"));
    assert!(run(peer, &format!("{guest} pin ls")).contains("hers"));
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_by_cid_spares_the_token_however_often_it_is_repeated() {
    let members = start().await;
    let peer = &members.peers[0];
    let guest = guest_flag(peer);
    let cid = run(peer, &format!("{guest} add -Q shared"));
    let stays = "stays pinned for the token \"guest\"";

    for route in [format!("/pins/{cid}"), format!("/pins/ipfs/{cid}")] {
        run(peer, "add -Q shared");
        let removed = peer.rest("DELETE", &route).await.documents();
        assert_eq!(removed[0]["kept_for"][0]["party"], "token/guest");
        assert_eq!(peer.rest("DELETE", &route).await.status, 400);
    }

    run(peer, "add -Q shared");
    assert!(notes(peer, &format!("pin rm --wait {cid}")).contains(stays));
    assert_refused(peer, &format!("rm {cid}"), stays);

    run(peer, "add -Q shared");
    fs::write(peer.path("tidy"), "ls --owner user | each pin rm").unwrap();
    run(peer, "shell --yes -c source\ttidy");
    assert_eq!(run(peer, &format!("{guest} cat {cid}")), "shared");

    assert_refused(peer, &format!("{guest} rm --everyone {cid}"), "scope own");
    run(peer, &format!("rm --everyone --wait {cid}"));
    assert_eq!(run(peer, &format!("{guest} pin ls")), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_by_name_means_the_own_pin_of_the_operator() {
    let members = start().await;
    let peer = &members.peers[0];
    let guest = guest_flag(peer);
    let his = run(peer, "add -Q shared");
    let hers = run(peer, &format!("{guest} add -Q --name shared private"));
    for cid in [&his, &hers] {
        run(peer, &format!("pin rm --ns --everyone {cid}"));
    }

    run(peer, "pin restore shared");

    let pins = run(peer, "pin ls");
    assert!(pins.contains(&his) && !pins.contains(&hers), "{pins}");
}

#[tokio::test(flavor = "multi_thread")]
async fn token_reads_only_what_it_has_uploaded() {
    let mut members = Members::init(1, |_, daemon| Peer::init(daemon, |_| {})).await;
    members.start_and_wait_for_metrics(&[0]).await;
    let peer = &members.peers[0];
    let guest = guest_flag(peer);
    fs::write(peer.path("thesis"), "my thesis").unwrap();
    fs::write(peer.path("secret"), "the operator's").unwrap();
    let secret = run(peer, "add -Q --wait secret");
    let own = run(peer, &format!("{guest} add -Q --wait thesis"));

    assert_eq!(run(peer, &format!("{guest} cat thesis")), "my thesis");
    assert_refused(
        peer,
        &format!("{guest} cat {secret}"),
        "not part of the pinset",
    );
    run(peer, &format!("{guest} pin add --ns {secret}"));
    assert_refused(peer, &format!("{guest} cat {secret}"), "has uploaded");

    // A CAR file proves nothing about the blocks that it links to.
    let car = peer
        .rest("GET", &format!("/content/{secret}?format=car"))
        .await;
    fs::write(peer.path("secret.car"), car.body).unwrap();
    run(peer, &format!("{guest} add -Q --format car secret.car"));
    assert_refused(peer, &format!("{guest} cat {secret}"), "has uploaded");

    let target = format!("http://peer/content/{own}?format=car&blocks={secret}");
    let request = peer
        .client("rest")
        .get(target)
        .bearer_auth(&guest["--token ".len()..]);
    assert_eq!(request.send().await.unwrap().status(), 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn options_that_cannot_be_stored_are_refused_on_every_route() {
    let members = start().await;
    let peer = &members.peers[0];
    let pinned = run(peer, "add -Q shared");

    for (option, value) in [
        (
            "expire-at=9999-12-31T23:59:59-05:00",
            "9999-12-31T23:59:59-05:00",
        ),
        ("replication-min=1&replication-max=4294967296", "4294967296"),
    ] {
        let new = format!("/pins/{}?{option}", cid(1));
        let existing = format!("/pins/{pinned}?{option}");
        for (method, target) in [("POST", &new), ("POST", &existing), ("PATCH", &existing)] {
            let reply = peer.rest(method, target).await;
            let text = reply.text();
            assert!(
                reply.status == 400 && text.contains(value),
                "{method} {target}: {text}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_limited_in_its_metadata_keys_and_in_its_rewrites() {
    let members = start().await;
    let peer = &members.peers[0];
    let token = run(peer, "token create --name guest --scope own");
    let status_of = async |meta: Value| {
        let body = json!({ "cid": cid(1).to_string(), "meta": meta });
        let request = peer
            .client("pinsvc")
            .post("http://peer/pins")
            .bearer_auth(&token);
        request
            .body(body.to_string())
            .send()
            .await
            .unwrap()
            .status()
            .as_u16()
    };

    let keys = |n_keys: usize| (0..n_keys).map(|n| (n.to_string(), json!(""))).collect();
    assert_eq!(status_of(Value::Object(keys(1001))).await, 400);
    assert_eq!(status_of(Value::Object(keys(1000))).await, 202);

    let mut n_accepted = 0;
    while status_of(json!({ "0": format!("{n_accepted:.<60000}").repeat(15) })).await == 202 {
        n_accepted += 1;
        assert!(n_accepted < 30, "the rewrites are not limited");
    }
    assert!(n_accepted >= 16, "{n_accepted}");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_marks_the_unmarked_claims_of_guests() {
    const MARK: &str = r#"\"guest\":true"#;
    let members = start().await;
    let peer = &members.peers[0];

    // The claim of an `add` token has no mark, like the claim of a guest in an earlier release.
    let [of_guest, of_app] = [("guest", "shared"), ("app", "private")].map(|(name, file)| {
        let token = run(peer, &format!("token create --name {name} --scope add"));
        run(peer, &format!("--token {token} add -Q {file}"))
    });
    run(peer, "token revoke guest");
    guest_flag(peer);
    assert!(!peer.rest("GET", "/allocations").await.text().contains(MARK));

    let backup = peer.rest("GET", "/backup").await.text();
    for (root, is_marked) in [(of_guest, true), (of_app, false)] {
        let line = backup.lines().find(|line| line.contains(&root)).unwrap();
        assert_eq!(line.contains(MARK), is_marked, "{line}");
    }
}

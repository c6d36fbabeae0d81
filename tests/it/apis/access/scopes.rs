//! Tests which token scopes may use each API route.

use cluster_compat::access::{Permission, rpc_commands};
use cluster_compat::pinsvc::PinSvc;
use cluster_compat::rest::Rest;
use cluster_compat::types::Scope;
use test_support::cid;

use super::*;

/// Returns the socket, the method, the path pattern and the declared permission of every route.
pub(super) fn route_patterns() -> Vec<(&'static str, &'static str, String, Permission)> {
    let mut routes = Vec::new();
    for (method, pattern, needs) in Rest::permissions() {
        routes.push(("rest", method, pattern.to_owned(), needs));
    }
    for (method, pattern, needs) in PinSvc::permissions() {
        routes.push(("pinsvc", method, pattern.to_owned(), needs));
    }
    for (command, scope) in rpc_commands().chain([("not/declared", Scope::Admin)]) {
        let path = format!("/api/v0/{command}");
        routes.push(("proxy", "POST", path, Permission::Needs(scope)));
    }
    routes
}

/// Returns the socket, a request line and the declared permission of every route. Path parameters
/// get dummy values.
fn all_routes() -> Vec<(&'static str, String, Permission)> {
    let mut routes = Vec::new();
    for (socket, method, pattern, needs) in route_patterns() {
        let fill = |segment| match segment {
            "{keyType:ipfs|ipns|ipld}" => "ipfs",
            _ if segment.starts_with('{') => "nothing",
            _ => segment,
        };
        let path: Vec<&str> = pattern.split('/').map(fill).collect();
        routes.push((socket, format!("{method} {}", path.join("/")), needs));
    }
    routes
}

#[test]
fn only_health_checks_and_sign_in_are_public_and_read_scope_cannot_write() {
    for (socket, line, permission) in all_routes() {
        let is_probe = line == "GET /health" || line == "GET /health/ready";
        assert_eq!(
            permission == Permission::Public,
            is_probe || line == "POST /sign-in",
            "{socket} {line}"
        );
        let is_write = socket != "proxy" && !line.starts_with("GET ") && !line.starts_with("HEAD ");
        assert!(
            !is_write || permission != Permission::Needs(Scope::Read),
            "{socket} {line}"
        );
        let removes = ["DELETE ", "PATCH ", "/rm", "/gc", "/update"]
            .iter()
            .any(|word| line.contains(word));
        let is_for_writers = matches!(permission, Permission::Needs(Scope::Write | Scope::Admin));
        assert!(!removes || is_for_writers, "{socket} {line}");
    }
}

#[tokio::test]
async fn every_route_admits_exactly_the_scopes_that_it_declares() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| ());
    start(&mut peer).await;
    let mut callers = vec![(None, String::new()), (None, "Bearer ipfsc_0_0".to_owned())];
    // The secret of a link is no credential for any route.
    let link = super::links::secret_of_new_link(&peer).await;
    callers.push((None, format!("Bearer {link}")));
    for scope in Scope::ALL {
        callers.push((
            Some(scope),
            bearer(&peer, &format!("name={scope}&scope={scope}")).await,
        ));
    }
    for (socket, line, permission) in all_routes() {
        for (scope, authorization) in &callers {
            // The body is not read, because the response to `/events` never ends.
            let status = request(&peer, socket, &line, authorization)
                .send()
                .await
                .unwrap()
                .status()
                .as_u16();
            let expected = match (permission, scope) {
                (Permission::Public, _) => None,
                (_, None) => Some(401),
                (Permission::Needs(needed), Some(scope)) if *scope < needed => Some(403),
                // A JWT is equivalent to a password, so an API token cannot be exchanged for one.
                _ if line == "POST /token" => Some(401),
                _ => None,
            };
            assert_eq!(
                Some(status).filter(|status| [401, 403].contains(status)),
                expected,
                "{socket} {line} {scope:?}"
            );
        }
    }
    let requests = daemon.requests();
    assert!(
        requests.iter().all(|seen| !seen.head.contains("ipfsc_")),
        "a token has reached the daemon"
    );
    assert_eq!(
        daemon.saw("/api/v0/key/rm").len(),
        1,
        "only the admin token is forwarded"
    );
}

#[tokio::test]
async fn limited_tokens_reach_only_their_part_of_the_tree_and_the_trash() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, embed);
    start(&mut peer).await;
    let guest = bearer(&peer, "name=anna&scope=own").await;
    let publisher = bearer(&peer, "name=ci&publish=docs").await;

    for (_, line, _) in all_routes() {
        let parts = [" /tree", " /trash", " /folders"];
        if !parts.iter().any(|part| line.contains(part)) {
            continue;
        }

        let is_open_to_guest = call(&peer, "rest", &line, &guest).await.status != 403;
        assert_eq!(is_open_to_guest, line.contains(" /trash"), "{line}");

        let needed_by_ctl = ["POST /tree/changes", "GET /tree/item", "GET /tree/versions"];
        if !needed_by_ctl.contains(&line.as_str()) {
            let refusal = call(&peer, "rest", &line, &publisher).await;
            assert_eq!(refusal.status, 403, "{line}");
        }
    }

    for (line, status) in [
        ("PUT /folders/docs/index.html", 201),
        ("PUT /folders/other/index.html", 403),
        ("PUT /folders/docs%2F..%2Fother/index.html", 400),
        ("GET /folders/docs/index.html", 403),
        ("GET /tree/item?path=docs/index.html", 200),
        ("GET /tree/item?path=other", 403),
        ("GET /tree/versions?path=other/index.html", 403),
        ("DELETE /folders/docs?recursive=true", 403),
        ("DELETE /folders/docs/?recursive=true", 403),
        ("DELETE /folders/docs//?recursive=true", 400),
        ("DELETE /folders/docs/index.html", 200),
    ] {
        let response = call(&peer, "rest", line, &publisher).await;
        assert_eq!(response.status, status, "{line}: {}", response.text());
    }

    for (change, status) in [
        (json!({ "op": "mkdir", "path": "docs/new" }), 200),
        (json!({ "op": "mkdir", "path": "other/new" }), 403),
        (
            json!({ "op": "copy", "from": "other/a", "to": "docs/" }),
            403,
        ),
        (json!({ "op": "move", "from": "docs", "to": "other" }), 403),
        (
            json!({ "op": "remove", "path": "docs", "recursive": true }),
            403,
        ),
        (
            json!({ "op": "remove", "path": "docs/new", "all_versions": true }),
            403,
        ),
    ] {
        let request = request(&peer, "rest", "POST /tree/changes", &publisher);
        let response = reply(request.body(json!([change]).to_string())).await;
        assert_eq!(response.status, status, "{change}: {}", response.text());
    }
}

#[tokio::test]
async fn add_token_always_succeeds_and_leaves_the_claim_of_the_users_alone() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, embed);
    start(&mut peer).await;
    let ci = bearer(&peer, "name=ci&scope=add").await;
    let added = upload(
        &peer,
        "rest",
        "/add?name=site&meta-owner=web",
        ADMIN,
        b"content",
    )
    .await;
    let site = added.documents()[0]["cid"].as_str().unwrap().to_owned();
    let other = upload(&peer, "proxy", "/api/v0/add", &ci, b"other").await;
    let other = other.documents()[0]["Hash"].as_str().unwrap().to_owned();
    let claims = async || {
        call(&peer, "rest", &format!("GET /pins/{site}/claims"), ADMIN)
            .await
            .documents()
            .remove(0)
    };
    let before = claims().await;

    let pinsvc = async |body: Value| {
        reply(request(&peer, "pinsvc", "POST /pins", &ci).body(body.to_string())).await
    };
    for repeated in [
        upload(
            &peer,
            "proxy",
            "/api/v0/add?stream-channels=false",
            &ci,
            b"content",
        )
        .await,
        call(
            &peer,
            "proxy",
            &format!("POST /api/v0/pin/add?arg={site}"),
            &ci,
        )
        .await,
        call(&peer, "rest", &format!("POST /pins/{site}?name=site"), &ci).await,
        pinsvc(json!({ "cid": site })).await,
        upload(
            &peer,
            "rest",
            "/add?stream-channels=false&expire-in=1h",
            &ci,
            b"content",
        )
        .await,
        upload(
            &peer,
            "proxy",
            "/api/v0/add?stream-channels=false&pin-name=x",
            &ci,
            b"content",
        )
        .await,
        call(
            &peer,
            "proxy",
            &format!("POST /api/v0/pin/add?arg={site}&name=x"),
            &ci,
        )
        .await,
        call(
            &peer,
            "rest",
            &format!("POST /pins/{site}?expire-in=1s"),
            &ci,
        )
        .await,
        call(
            &peer,
            "rest",
            &format!("POST /pins/ipfs/{site}?meta-owner=ci"),
            &ci,
        )
        .await,
        call(
            &peer,
            "rest",
            &format!("POST /pins/{site}?pin-update={other}&name=x"),
            &ci,
        )
        .await,
        pinsvc(json!({ "cid": site, "name": "x" })).await,
    ] {
        assert!(repeated.status < 300, "{}", repeated.text());
    }
    let after = claims().await;
    assert_eq!(
        (&after[0], &after[1]["party"], &after[1]["name"]),
        (&before[0], &json!("token/ci"), &json!("x"))
    );
    assert_eq!(
        after[1]["expire_at"], before[0]["expire_at"],
        "a token's claim never gets shorter"
    );
    // Each client of the pinning service sees its own options.
    for (authorization, name) in [(ci.as_str(), "x"), (ADMIN, "site")] {
        let shown = call(&peer, "pinsvc", &format!("GET /pins/{site}"), authorization).await;
        assert!(
            shown.documents()[0]["pin"]["name"] == name && !shown.text().contains("pinned-for"),
            "{}",
            shown.text()
        );
    }
    assert_eq!(
        call(&peer, "pinsvc", &format!("DELETE /pins/{site}"), ADMIN)
            .await
            .status,
        202
    );
    assert_eq!(pins(&peer).await.len(), 1);
}

#[tokio::test]
async fn secret_that_may_only_add_cannot_shorten_the_pin_of_the_users() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["api"]["ipfsproxy"]["authorizations"] =
            json!({ "ci": { "AuthSecret": "bearer:s", "AllowedPaths": ["/api/v0/add"] } });
    });
    start(&mut peer).await;
    assert_eq!(
        upload(&peer, "rest", "/add?name=site", ADMIN, b"content")
            .await
            .status,
        200
    );
    let added = upload(
        &peer,
        "proxy",
        "/api/v0/add?expire-in=2s&name=x",
        "Bearer s",
        b"content",
    )
    .await;
    assert_eq!(added.status, 200, "{}", added.text());
    let pin = pins(&peer).await.remove(0);
    assert_eq!(
        (&pin["name"], &pin["expire_at"]),
        (&json!("site"), &json!("0001-01-01T00:00:00Z"))
    );
    assert!(pin["metadata"]["pinned-for:secret/ci"].is_string(), "{pin}");
}

#[tokio::test]
async fn secret_that_may_update_pins_replaces_only_its_own_claim() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["api"]["ipfsproxy"]["authorizations"] = json!({
            "ci": { "AuthSecret": "bearer:s", "AllowedPaths": ["/api/v0/pin/add", "/api/v0/pin/update"] }
        });
    });
    start(&mut peer).await;
    assert_eq!(
        call(&peer, "rest", &format!("POST /pins/{}", cid(1)), ADMIN)
            .await
            .status,
        200
    );
    for command in [
        format!("add?arg={}", cid(1)),
        format!("update?arg={}&arg={}", cid(1), cid(2)),
    ] {
        let response = call(
            &peer,
            "proxy",
            &format!("POST /api/v0/pin/{command}"),
            "Bearer s",
        )
        .await;
        assert_eq!(response.status, 200, "{}", response.text());
    }
    let has_only_users = async || {
        let old = call(
            &peer,
            "rest",
            &format!("GET /allocations/{}", cid(1)),
            ADMIN,
        )
        .await;
        old.status == 200 && !old.text().contains("pinned-for")
    };
    test_support::eventually("only the users need the old pin", has_only_users)
        .await
        .unwrap();
}

#[tokio::test]
async fn add_token_cannot_modify_a_pin_in_an_uncommitted_batch() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let batching = json!({ "max_batch_size": 100, "max_batch_age": "1h" });
    let mut peer = protected_peer(&daemon, |config| {
        config["consensus"]["crdt"]["batching"] = batching;
    });
    start(&mut peer).await;
    let ci = bearer(&peer, "name=ci&scope=add").await;
    assert_eq!(
        call(
            &peer,
            "rest",
            &format!("POST /pins/{}?name=site", cid(1)),
            ADMIN
        )
        .await
        .status,
        200
    );
    assert_eq!(
        call(&peer, "rest", &format!("POST /pins/{}", cid(2)), &ci)
            .await
            .status,
        200
    );
    assert!(
        pins(&peer).await.is_empty(),
        "a pin of another CID leaves the batch pending"
    );
    assert_eq!(
        call(
            &peer,
            "rest",
            &format!("POST /pins/{}?expire-in=1s", cid(1)),
            &ci
        )
        .await
        .status,
        200
    );
    let pin = call(
        &peer,
        "rest",
        &format!("GET /allocations/{}", cid(1)),
        ADMIN,
    )
    .await
    .documents()
    .remove(0);
    assert_eq!(
        (&pin["name"], &pin["expire_at"]),
        (&json!("site"), &json!("0001-01-01T00:00:00Z"))
    );
}

#[tokio::test]
async fn access_log_and_events_name_the_token_and_revocation_ends_subscriptions() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["api"]["restapi"]["http_log_file"] = "access.log".into();
    });
    start(&mut peer).await;
    let deploy = bearer(&peer, "name=deploy&scope=write").await;
    let mut events = request(
        &peer,
        "rest",
        "GET /events?type=write,pinned,unpinned",
        &deploy,
    )
    .send()
    .await
    .unwrap();
    let mut text = String::new();
    for (n_events, method, authorization) in [
        (1, "POST", deploy.as_str()),
        (2, "DELETE", &deploy),
        (3, "POST", ADMIN),
    ] {
        assert_eq!(
            call(
                &peer,
                "rest",
                &format!("{method} /pins/{}", cid(1)),
                authorization
            )
            .await
            .status,
            200
        );
        while text.matches("pinned\"").count() < n_events {
            text.push_str(std::str::from_utf8(&events.chunk().await.unwrap().unwrap()).unwrap());
        }
    }
    let documents = Reply {
        status: 200,
        body: text.into(),
    }
    .documents();
    let tokens_of = |kind: &str| -> Vec<&str> {
        let of_kind = documents.iter().filter(|event| event["type"] == kind);
        of_kind
            .map(|event| event["token"].as_str().unwrap_or("-"))
            .collect()
    };
    assert_eq!(tokens_of("pinned"), ["deploy", "-"]);
    assert_eq!(tokens_of("unpinned"), ["deploy"]);
    assert_eq!(tokens_of("write"), ["deploy", "deploy"]);

    let secret = deploy.replace("Bearer ", "");
    assert_eq!(
        call(
            &peer,
            "proxy",
            &format!("POST /api/v0/version?api-auth={secret}"),
            &deploy
        )
        .await
        .status,
        200
    );
    assert_eq!(
        call(&peer, "rest", &format!("DELETE /tokens/{secret}"), ADMIN)
            .await
            .status,
        200
    );
    cluster_compat::testing::wait::within("the end of the subscription", events.bytes())
        .await
        .unwrap();
    peer.stop().await;
    let log = std::fs::read_to_string(peer.path("access.log")).unwrap();
    assert!(
        !log.contains(&secret) && !peer.log().contains(&secret),
        "the secret is logged"
    );
    assert!(peer.logged("api-auth=REDACTED")[0].ends_with(char::is_numeric));
    assert!(
        log.lines()
            .any(|line| line.contains(" - token:deploy [") && line.contains("\"DELETE /pins/")),
        "{log}"
    );
}

#[tokio::test]
async fn ctl_manages_tokens_and_an_open_api_still_validates_them() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| ());
    peer.start().await;
    let ctl = |args: &[&str]| {
        let mut ctl = std::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
        let output = ctl
            .arg("--host")
            .arg(format!("/unix{}", peer.path("rest").display()))
            .args(args)
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8(output.stdout).unwrap(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    let create = [
        "token",
        "create",
        "--name",
        "ci",
        "--scope",
        "add",
        "--expire-in",
        "30d",
    ];
    let (_, secret, warning) = ctl(&create);
    assert!(warning.contains("without credentials"), "{warning}");
    assert!(ctl(&create).2.contains("exists already"));
    let listed = ctl(&["token", "ls"]).1;
    assert!(
        listed.contains("| ci | add | active | Expires: 2") && !listed.contains(secret.trim()),
        "{listed}"
    );
    let with_token =
        |args: &[&str]| ctl(&[&["--force-http", "--token", secret.trim()], args].concat());
    assert!(with_token(&["version"]).0);
    assert!(
        with_token(&["token", "ls"])
            .2
            .contains("this request needs admin")
    );
    assert!(
        ctl(&["token", "revoke", secret.trim()])
            .1
            .contains("| revoked |")
    );
    assert!(with_token(&["version"]).1.contains("is revoked"));

    let brief = bearer(&peer, "name=brief&scope=read&expire-in=1s").await;
    let has_expired = async || {
        call(&peer, "rest", "GET /version", &brief)
            .await
            .text()
            .contains("is expired")
    };
    eventually("the token expires", has_expired).await.unwrap();
}

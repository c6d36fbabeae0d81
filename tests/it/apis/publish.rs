//! Tests ctl's `publish` and `names`, and the tokens that are limited to them, in both consensus
//! modes.

use std::fs;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use test_support::{Members, Peer, SECRET, eventually, with_file};

/// Runs ctl in a peer's directory. The arguments are separated by spaces.
pub(crate) fn ctl(peer: &Peer, args: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    command.args([
        "--host",
        &format!("/unix{}", peer.path("rest").display()),
        "--force-http",
    ]);
    command
        .args(args.split(' '))
        .env_remove("CLUSTER_CREDENTIALS")
        .env_remove("CLUSTER_TOKEN");
    command
        .current_dir(peer.path(""))
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

#[track_caller]
pub(crate) fn run(peer: &Peer, args: &str) -> String {
    let output = ctl(peer, args);
    assert!(output.status.success(), "{args}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[track_caller]
pub(crate) fn assert_refused(peer: &Peer, args: &str, reason: &str) {
    let Output {
        status,
        stdout,
        stderr,
    } = ctl(peer, args);
    let text = String::from_utf8([stdout, stderr].concat()).unwrap();
    assert!(!status.success() && text.contains(reason), "{args}: {text}");
}

fn write_site(peer: &Peer, text: &str) {
    fs::create_dir_all(peer.path("site")).unwrap();
    fs::write(peer.path("site/index.html"), text).unwrap();
}

async fn docs(peer: &Peer) -> Value {
    peer.rest("GET", "/names/docs").await.documents().remove(0)
}

/// Publishes, rolls back and removes a name through two members.
async fn publish_and_roll_back(members: &Members) {
    let a = &members.peers[0];
    let b = &members.peers[1];
    let cids: Vec<String> = [(a, "one"), (b, "two"), (a, "three")]
        .map(|(peer, text)| {
            write_site(peer, text);
            run(peer, "publish docs ./site --keep 4 --rmin 2 --rmax 2 -Q")
        })
        .into();
    assert_eq!(run(a, "add -r -Q --no-pin site"), cids[2]);
    assert!(
        run(a, "names ls docs").starts_with(&format!("docs | Version 3 | current | {}", cids[2]))
    );
    for (peer, at) in [(b, 1), (a, 0)] {
        assert!(run(peer, "names rollback docs").contains(&format!("current | {}", cids[at])));
    }
    assert_refused(
        a,
        "names rollback docs",
        "no version before the current one",
    );
    assert_refused(a, &format!("pin rm {}", cids[0]), "names rm docs");
    assert_refused(
        a,
        "publish docs site --keep 0",
        "keep must be from 1 to 100, not 0",
    );

    let publish = async |peer: &Peer, cid: &str| {
        let reply = peer.rest("POST", &format!("/names/docs?cid={cid}")).await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    };
    tokio::join!(publish(a, &cids[1]), publish(b, &cids[2]));
    let have_converged = async || {
        let name = docs(a).await;
        let versions = name["versions"].as_array().unwrap();
        let is_settled =
            versions.len() == 4 && versions.iter().all(|version| version["state"] != "pending");
        is_settled && name["current"]["version"].as_u64() >= Some(4) && docs(b).await == name
    };
    eventually("the members agree, and keep four versions", have_converged)
        .await
        .unwrap();

    assert_eq!(run(b, "names rm docs").lines().count(), 4);
    assert_eq!(run(b, "names ls"), "");

    assert!(!members.pins(1).await.is_empty());
    run(b, "gc");
    eventually("nothing stays pinned", async || {
        members.pins(0).await.is_empty()
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn name_is_published_and_rolled_back_in_crdt_mode() {
    let mut members = Members::init(2, |_, daemon| Peer::init_member(daemon, SECRET, |_| {})).await;
    members.exchange_addresses();
    members.start_and_wait_for_metrics(&[0, 1]).await;
    publish_and_roll_back(&members).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn name_is_published_and_rolled_back_in_raft_mode() {
    let mut members = Members::init(2, |_, daemon| Peer::init_raft(daemon, SECRET, |_| {})).await;
    members.start_and_wait_for_metrics(&[0, 1]).await;
    publish_and_roll_back(&members).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn publish_token_can_only_publish_its_names() {
    let mut members = Members::init(1, |_, daemon| Peer::init(daemon, |_| {})).await;
    let address = format!("/unix{}", members.peers[0].path("pinsvc").display());
    members.peers[0].reconfigure(|config| {
        config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": address });
    });
    members.start_and_wait_for_metrics(&[0]).await;
    let peer = &members.peers[0];
    let token = run(peer, "token create --name ci --publish docs --publish blog");
    assert!(run(peer, "token ls").contains("| ci | publish docs,blog |"));
    write_site(peer, "one");
    let cid = run(peer, &format!("--token {token} publish docs site -Q"));
    run(peer, &format!("--token {token} publish docs --cid {cid}"));
    run(peer, &format!("--token {token} names rollback docs"));
    run(peer, &format!("publish other --cid {cid}"));
    let listed = run(peer, &format!("--token {token} names ls"));
    assert!(
        listed.starts_with("docs | ") && listed.lines().count() == 1,
        "{listed}"
    );
    for args in [
        "publish other site",
        "names rm docs",
        "names ls other",
        "pin ls",
        "add -r site",
        "token ls",
    ] {
        assert_refused(peer, &format!("--token {token} {args}"), "can only publish");
    }
    for (socket, target) in [
        ("proxy", "/api/v0/pin/ls"),
        ("proxy", "/names/docs"),
        ("pinsvc", "/pins"),
    ] {
        let request = peer
            .client(socket)
            .post(format!("http://peer{target}"))
            .bearer_auth(&token);
        assert_eq!(
            request.send().await.unwrap().status(),
            403,
            "{socket} {target}"
        );
    }

    // The daemon may be private, so the token must not reach other content by its CID.
    fs::write(peer.path("tax.txt"), "my tax return").unwrap();
    let private = run(peer, "add -Q --no-pin tax.txt");
    let link = json!([{ "op": "link", "cid": private, "to": "tax.txt" }]);
    let post = |target: &str| peer.client("rest").post(format!("http://peer{target}"));
    for request in [
        post(&format!("/names/docs?cid={private}")),
        post("/names/docs/changes").body(link.to_string()),
        with_file(post("/names/docs?format=car"), b"any blocks"),
    ] {
        let response = request.bearer_auth(&token).send().await.unwrap();
        assert!(response.text().await.unwrap().contains("may be private"));
    }

    let adder = run(peer, "token create --name adder --scope add");
    assert_refused(
        peer,
        &format!("--token {adder} publish docs site"),
        "needs write",
    );

    for query in [
        "expire-in=1h",
        "shard=true",
        "no-pin=true",
        "only-hash=true",
        "name=x",
    ] {
        let request = peer
            .client("rest")
            .post(format!("http://peer/names/docs?{query}"));
        assert_eq!(
            with_file(request, b"x").send().await.unwrap().status(),
            400,
            "{query}"
        );
    }
    let part = |name: &str| {
        format!(
            "--b\r\nContent-Disposition: form-data; filename=\"{name}\"; name=\"file\"\r\n\r\n{name}\r\n"
        )
    };
    let request = peer
        .client("rest")
        .post("http://peer/names/docs")
        .body(part("a") + &part("b") + "--b--\r\n");
    let response = request
        .header("content-type", "multipart/form-data; boundary=b")
        .send()
        .await
        .unwrap();
    assert!(response.text().await.unwrap().contains("one root, not 2"));
    assert_eq!(
        peer.rest("DELETE", "/names/docs?verison=2").await.status,
        400
    );
    assert_eq!(members.pins(0).await.len(), 1);

    let proxy = async |command: String| {
        let request = peer
            .client("proxy")
            .post(format!("http://peer/api/v0/{command}"));
        let response = request.send().await.unwrap();
        (
            response.status().is_success(),
            response.text().await.unwrap(),
        )
    };
    let (is_done, text) = proxy(format!("pin/rm?arg={cid}")).await;
    assert!(!is_done && text.contains("names rm"), "{text}");
    write_site(peer, "two");
    let next = run(peer, "add -r -Q --wait site");
    let (is_done, text) = proxy(format!("pin/update?arg={cid}&arg={next}")).await;
    assert!(is_done && members.pins(0).await.len() == 2, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn version_joins_a_pin_that_waits_in_a_batch() {
    let mut members = Members::init(1, |_, daemon| Peer::init(daemon, |_| {})).await;
    members.peers[0].reconfigure(|config| {
        config["consensus"]["crdt"]["batching"] =
            json!({ "max_batch_size": 100, "max_batch_age": "1m" });
    });
    members.start_and_wait_for_metrics(&[0]).await;
    let peer = &members.peers[0];
    let cid = test_support::cid(1);
    for (method, target) in [
        ("POST", format!("/pins/{cid}?name=mine")),
        ("POST", format!("/names/docs?cid={cid}")),
        ("DELETE", "/names/docs".to_owned()),
    ] {
        assert_eq!(
            peer.rest(method, &target).await.status,
            200,
            "{method} {target}"
        );
    }
    assert_eq!(
        peer.rest("GET", &format!("/allocations/{cid}"))
            .await
            .documents()[0]["name"],
        "mine"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn version_is_allocated_to_a_peer_by_its_name() {
    let mut members = Members::init(2, |_, daemon| Peer::init_member(daemon, SECRET, |_| {})).await;
    for (at, peer) in members.peers.iter().enumerate() {
        peer.reconfigure(|config| config["cluster"]["peername"] = json!(format!("node{at}")));
    }
    members.exchange_addresses();
    members.start_and_wait_for_metrics(&[0, 1]).await;
    let peer = &members.peers[0];
    let has_pings = async || {
        peer.rest("GET", "/monitor/metrics/ping")
            .await
            .text()
            .contains("node1")
    };
    eventually("the other peer's name is known", has_pings)
        .await
        .unwrap();
    for (cid, at) in [
        (test_support::cid(1), 1),
        (test_support::cid(2), 1),
        (test_support::cid(3), 0),
    ] {
        let query =
            format!("cid={cid}&replication-min=1&replication-max=1&user-allocations=node{at}");
        assert_eq!(
            peer.rest("POST", &format!("/names/docs?{query}"))
                .await
                .status,
            200
        );
        let pin = peer
            .rest("GET", &format!("/allocations/{cid}"))
            .await
            .documents()
            .remove(0);
        assert_eq!(pin["allocations"], json!([members.peers[at].id()]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_build_is_refused_and_skipped_files_are_named() {
    let mut members = Members::init(1, |_, daemon| Peer::init(daemon, |_| {})).await;
    members.start_and_wait_for_metrics(&[0]).await;
    let peer = &members.peers[0];
    fs::create_dir_all(peer.path("site/.well-known")).unwrap();
    fs::write(peer.path("site/.well-known/a"), "").unwrap();
    fs::write(peer.path("site/.env"), "hidden").unwrap();
    assert_refused(peer, "publish docs site", "the build is empty");
    write_site(peer, "one");
    fs::write(peer.path("site/_redirects"), "/old /new 301!\n").unwrap();
    assert_refused(peer, "publish docs site", "forced redirects");
    assert_eq!(run(peer, "names ls"), "");
    let cid = run(peer, "publish docs site --force -Q");

    std::os::unix::fs::symlink("site", peer.path("result")).unwrap();
    let Output { stdout, stderr, .. } = ctl(peer, "publish docs ./result/ --force");
    let stdout = String::from_utf8(stdout).unwrap();
    let stderr = String::from_utf8(stderr).unwrap();
    assert!(stdout.contains(&cid), "{stdout}{stderr}");
    assert!(
        stderr.contains("files: \"result/.env\".") && stderr.contains("Published 3 files, 18 B.\n"),
        "{stderr}"
    );
    assert_eq!(ctl(peer, "add -r site").stderr, b"");
    for text in [format!("/ipfs/{cid}"), format!("ipfs://{cid}/")] {
        assert_eq!(run(peer, &format!("publish docs {text} --force -Q")), cid);
    }
    assert_refused(
        peer,
        &format!("publish docs /ipfs/{cid}/index.html"),
        "has a path",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn front_page_that_is_a_link_and_tree_without_content_are_refused() {
    let mut members = Members::init(1, |_, daemon| {
        Peer::init(daemon, crate::proxy::cluster::use_embedded_node)
    })
    .await;
    members.start_and_wait_for_metrics(&[0]).await;
    let peer = &members.peers[0];
    let by_cid = || format!("publish docs /ipfs/{}", run(peer, "add -r -Q site"));
    fs::create_dir_all(peer.path("site/a b")).unwrap();
    fs::write(peer.path("site/a b/page.html"), "").unwrap();
    assert_refused(peer, &by_cid(), "the build is empty");
    fs::write(peer.path("site/a b/page.html"), "text").unwrap();
    run(peer, &by_cid());

    std::os::unix::fs::symlink("a b/page.html", peer.path("site/index.html")).unwrap();
    assert_refused(
        peer,
        "publish docs site",
        "index.html is not a regular file",
    );
    assert_refused(peer, &by_cid(), "index.html is not a regular file");
    fs::rename(peer.path("site/index.html"), peer.path("site/other.html")).unwrap();
    let Output { status, stderr, .. } = ctl(peer, "publish docs site");
    let stderr = String::from_utf8(stderr).unwrap();
    assert!(status.success() && !stderr.contains("gateway"), "{stderr}");
}

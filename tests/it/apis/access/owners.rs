//! Tests the lists of one owner's pins, and the end of all of her claims.

use std::process::{Command, Output};

use super::*;

/// Runs ctl or the shell as the operator.
fn run(peer: &Peer, program: &str, args: &[&str]) -> Output {
    let host = format!("/unix{}", peer.path("rest").display());
    let mut command = Command::new(program);
    command.args([
        "--host",
        &host,
        "--force-http",
        "--basic-auth",
        "admin:secret",
    ]);
    command.args(args).output().unwrap()
}

fn ctl(peer: &Peer, args: &[&str]) -> String {
    let output = run(peer, env!("CARGO_BIN_EXE_ipfs-cluster-ctl"), args);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn add(peer: &Peer, authorization: &str, name: &str, content: &str) -> String {
    let target = format!("/add?name={name}");
    let added = upload(peer, "rest", &target, authorization, content.as_bytes()).await;
    added.documents()[0]["cid"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn release_ends_the_claims_of_one_owner() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| {});
    start(&mut peer).await;
    let anna = bearer(&peer, "name=anna&scope=own").await;
    add(&peer, ADMIN, "mine", "mine").await;
    let photo = add(&peer, ADMIN, "holiday", "photo").await;
    add(&peer, &anna, "beach", "photo").await;
    add(&peer, &anna, "thesis", "thesis").await;

    let hers = ctl(&peer, &["ls", "--owners", "--owner", "anna"]);
    assert_eq!(hers.lines().count(), 2, "{hers}");
    assert!(hers.contains("Owners: user, token/anna"), "{hers}");

    for selection in [
        "ls --owner anna",
        "ls --owners | grep token/anna",
        "pins where meta.pinned-for:token/anna~.",
    ] {
        let line = format!("{selection} | each pin rm");
        let shell = env!("CARGO_BIN_EXE_ipfs-cluster-repl");
        let refused = run(&peer, shell, &["--yes", "-c", &line]);
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(said.contains("pin release token/anna"), "{refused:?}");
    }
    let forged = format!("DELETE /pins/{photo}/claims?party=token/anna");
    assert_eq!(call(&peer, "rest", &forged, &anna).await.status, 403);

    let released = ctl(&peer, &["pin", "release", "anna"]);
    assert_eq!(
        released,
        "Owner: token/anna | Removed: 1 | Kept for others: 1\n"
    );
    let left = ctl(&peer, &["ls", "--owners"]);
    assert_eq!(left.matches("Owners: user\n").count(), 2, "{left}");

    ctl(&peer, &["pin", "restore", "thesis"]);
    assert_eq!(ctl(&peer, &["ls", "--owner", "anna"]).lines().count(), 1);
}

#[tokio::test]
async fn whole_list_of_a_guest_equals_its_first_page_in_every_order() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| {});
    start(&mut peer).await;
    let anna = bearer(&peer, "name=anna&scope=own").await;
    add(&peer, ADMIN, "mine", "mine").await;
    for n in 0..70 {
        add(&peer, &anna, &"n".repeat(n % 7), &n.to_string()).await;
    }

    for route in ["/files", "/allocations"] {
        for order in ["cid", "-cid", "name", "-name", "created", "-created"] {
            let line = format!("GET {route}?sort={order}");
            let whole = call(&peer, "rest", &line, &anna).await.documents();
            let page = call(&peer, "rest", &format!("{line}&limit=100"), &anna).await;

            assert!(whole.len() >= 60, "{line}");
            assert_eq!(whole, page.documents(), "{line}");
        }
    }
}

#[tokio::test]
async fn guest_learns_no_cid_that_contains_content_from_a_path() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, embed);
    start(&mut peer).await;
    let anna = bearer(&peer, "name=anna&scope=own").await;

    // In DAG-CBOR, these are `{"a": "tip"}` and `{"d": <a link to that>}`.
    let inline =
        |block: &[u8]| cid::Cid::new_v1(0x71, multihash::Multihash::wrap(0, block).unwrap());
    let inner = inline(b"\xa1\x61a\x63tip");
    let root = inline(&[b"\xa1\x61d\xd8\x2a\x4c\x00", &inner.to_bytes()[..]].concat());

    let absent = format!("/pins/ipfs/{root}/d/absent");
    let for_admin = call(&peer, "rest", &format!("POST {absent}"), ADMIN).await;
    assert!(
        for_admin.text().contains(&inner.to_string()),
        "{}",
        for_admin.text()
    );

    for line in [
        format!("POST /pins/ipfs/{root}/d"),
        format!("POST {absent}"),
        format!("DELETE {absent}"),
    ] {
        let refused = call(&peer, "rest", &line, &anna).await;
        assert_eq!(refused.status, 403, "{line}: {}", refused.text());
        assert!(!refused.text().contains(&inner.to_string()), "{line}");
    }
}

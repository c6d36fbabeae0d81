//! Tests that the lists and commands for removed pins tell the truth about their content.

use std::fs;

use serde_json::{Value, json};
use test_support::{Members, Peer, eventually};

use super::publish::{assert_refused, run};
use super::quotas::random_bytes;
use crate::node::cluster::start_with;

async fn start_with_removal(is_automatic: bool) -> (Members, String) {
    let members = start_with(|_, config| {
        config["ipfs_connector"]["blockstore"] = json!({ "auto_gc": is_automatic });
    })
    .await;
    let peer = &members.peers[0];
    for name in ["kept", "removed"] {
        fs::write(peer.path(name), random_bytes(1_000_000)).unwrap();
    }

    run(peer, "add --wait kept");
    let cid = run(peer, "add -Q --wait removed");
    run(peer, "rm --wait removed");
    (members, cid)
}

async fn document(peer: &Peer, method: &str, target: &str) -> Value {
    peer.rest(method, target).await.documents().remove(0)
}

/// Returns the megabytes of a part of the cluster's space.
async fn megabytes(peer: &Peer, part: &str) -> u64 {
    let space = document(peer, "GET", "/space").await;
    space["cluster"][part].as_u64().unwrap() / 1_000_000
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_empties_a_measured_trash_and_says_how_much_that_was() {
    empty_trash(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_empties_an_estimated_trash_and_says_how_much_that_was() {
    empty_trash(false).await;
}

async fn empty_trash(is_automatic: bool) {
    let (members, _) = start_with_removal(is_automatic).await;
    let peer = &members.peers[0];
    let has_trash = async || megabytes(peer, "trash_bytes").await == 3;
    eventually("the trash is counted", has_trash).await.unwrap();

    let report = document(peer, "POST", "/ipfs/gc?freed=true").await;
    let freed = report["freed"].as_object().unwrap().values();
    let freed: Vec<_> = freed.map(|it| it.as_u64().unwrap() / 1_000_000).collect();
    assert_eq!(freed, [1; 3]);

    assert_eq!(megabytes(peer, "trash_bytes").await, 0);
    assert_eq!(megabytes(peer, "files_bytes").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_script_or_a_forced_command_restores_what_is_gone() {
    let (members, cid) = start_with_removal(true).await;
    let peer = &members.peers[0];
    let listed = document(peer, "GET", "/removed?content=true").await;
    assert_eq!(listed["content"], "present");

    run(peer, "gc");
    let listed = document(peer, "GET", "/removed?content=true").await;
    assert_eq!(listed["content"], "missing");

    let target = format!("/removed/{cid}/restore?if-present=true");
    assert_eq!(peer.rest("POST", &target).await.status, 400);
    assert_eq!(members.pins(0).await.len(), 1);

    assert_refused(peer, "pin restore removed", "Restored | Content: missing");
    assert_eq!(members.pins(0).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn rm_says_which_of_its_arguments_it_has_left() {
    let (members, _) = start_with_removal(true).await;
    let peer = &members.peers[0];

    assert_refused(peer, "rm nothing kept", "Not removed: ");
    assert_eq!(members.pins(0).await.len(), 1);
    run(peer, "gc --local");
}

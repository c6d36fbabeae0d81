//! Tests the tree of files on real peers: a short form of its seeded histories, and unusual input.

mod driver;
mod plain_http;
mod upgrade;

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use test_support::tree::{self, Kind, Plan};
use test_support::{Members, Peer, SECRET, setting, tolerate_stalls};

use self::driver::User;
use super::folders::start_peer;
use super::publish::{assert_refused, run};
use crate::node::cluster::connect_node;

const CTL: &str = env!("CARGO_BIN_EXE_ipfs-cluster-ctl");

fn use_embedded_node(config: &mut Value) {
    config["ipfs_connector"]["embedded"] = json!({
        "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
        "bootstrap": [],
        "mdns": false,
    });
    tolerate_stalls(config);
}

/// Runs one history through a peer. `TREE_SEED` replaces its seed.
async fn run_history(peer: &Peer, seed: u64) {
    let plan = Plan {
        seed: setting("TREE_SEED").unwrap_or(seed),
        n_operations: 30,
        kinds: &Kind::REQUESTS,
    };

    let mut user = User::new(CTL.into(), peer.path(""));
    if let Err(report) = tree::run(&mut user, &plan).await {
        panic!("{report}\n{}", peer.log());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_one_peer_behave_as_the_model() {
    for seed in 0..2 {
        run_history(&start_peer().await, seed).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_a_raft_cluster_behave_as_the_model() {
    let init = |_, daemon: &_| Peer::init_raft(daemon, SECRET, use_embedded_node);
    let mut members = Members::init(2, init).await;
    members.start_and_wait_for_metrics(&[0, 1]).await;
    connect_node(&members, 0, 1).await;

    run_history(&members.peers[1], 2).await;
}

/// Runs ctl with arguments that are not UTF-8.
#[track_caller]
fn run_with_bytes(peer: &Peer, args: &[&[u8]]) -> Output {
    let output = Command::new(CTL)
        .arg("--host")
        .arg(format!("/unix{}", peer.path("rest").display()))
        .args(args.iter().map(|arg| OsStr::from_bytes(arg)))
        .current_dir(peer.path(""))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    output
}

/// Other systems have no such file names.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn file_with_a_latin_1_name_is_moved_downloaded_and_removed() {
    let peer = start_peer().await;
    fs::create_dir(peer.path("old")).unwrap();
    fs::write(peer.path("old").join(OsStr::from_bytes(b"caf\xe9")), "menu").unwrap();
    run(&peer, "put -r old papers/");

    run_with_bytes(&peer, &[b"mv", b"papers/old/caf\xe9", b"papers/"]);
    let read = run_with_bytes(&peer, &[b"cat", b"papers/caf\xe9"]);
    assert_eq!(read.stdout, b"menu");
    assert_eq!(
        peer.rest("GET", "/folders/papers/caf%E9").await.text(),
        "menu"
    );

    run(&peer, "get papers saved");
    let saved = peer.path("saved").join(OsStr::from_bytes(b"caf\xe9"));
    assert_eq!(fs::read_to_string(saved).unwrap(), "menu");

    run_with_bytes(&peer, &[b"rm", b"papers/caf\xe9"]);
    assert_eq!(run(&peer, "ls -r papers").lines().count(), 1);
}

#[tokio::test]
async fn five_thousand_paths_are_removed_together_or_not_at_all() {
    let peer = start_peer().await;
    let paths: Vec<String> = (0..5000).map(|n| format!("papers/{n}")).collect();
    let paths = paths.join(" ");
    run(&peer, &format!("mkdir {paths}"));

    assert_refused(&peer, &format!("rm -r {paths} papers/absent"), "absent");
    assert_eq!(run(&peer, "ls papers").lines().count(), 5000);

    let printed = run(&peer, &format!("rm -r {paths}"));
    assert!(
        printed.starts_with("papers | Version 2 |"),
        "{printed:.200}"
    );
    assert_eq!(run(&peer, "ls papers"), "");
    assert_eq!(run(&peer, "trash ls").lines().count(), 5000);
}

#[tokio::test]
async fn bad_input_changes_neither_the_tree_nor_the_trash() {
    let peer = start_peer().await;
    fs::write(peer.path("a"), "a").unwrap();
    for target in ["papers/jan/a", "papers/feb/a", "papers/gone", "other/a"] {
        run(&peer, &format!("put a {target}"));
    }
    run(&peer, "rm papers/gone");

    let deep = "/d".repeat(40);
    fs::create_dir_all(peer.path(&format!("deep{deep}"))).unwrap();
    let everything = || ["ls -r papers", "ls -r other", "trash ls"].map(|line| run(&peer, line));
    let before = everything();

    for (line, reason) in [
        ("mv papers/jan/a papers/feb/a papers/all/", "all/a"),
        ("mv --no-clobber papers/jan/a other/a", "exists already"),
        ("mv papers other", "other"),
        ("mv papers papers@2", "papers@2"),
        ("mkdir bafkqaaa", "bafkqaaa"),
        ("rm papers/jan/a other/absent", "absent"),
        ("trash restore absent", "absent"),
        ("trash empty absent", "absent"),
        ("ls --at 99 papers", "99"),
        (&format!("put -r deep papers{deep}/"), "64 levels"),
    ] {
        assert_refused(&peer, line, reason);
        assert_eq!(everything(), before, "{line}");
    }
    assert_eq!(run(&peer, "ls").lines().count(), 2);
}

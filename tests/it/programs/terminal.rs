//! Tests what ctl shows a person on a terminal, and that scripts get none of it.

use serde_json::json;
use test_support::{Members, Peer, SECRET, cid, eventually};

use super::ctl::{ctl, on_terminal};
use crate::node::cluster as node_cluster;

/// Runs ctl on a terminal, and returns its exit code and everything that it has printed.
async fn shown(peer: &Peer, line: &str) -> (u32, String) {
    let args: Vec<&str> = line.split(' ').collect();
    let mut terminal = on_terminal(peer, &args);
    let code = terminal.wait_for_exit().await.exit_code();
    (code, terminal.text_at_end().await.replace("\r\n", "\n"))
}

fn add(peer: &Peer, name: &str, flags: &[&str]) {
    let path = peer.path(name);
    std::fs::write(&path, format!("{name:2000}")).unwrap();
    let args = [&["add", "--wait"], flags, &[path.to_str().unwrap()]].concat();
    assert_eq!(ctl(peer, &args).0, Some(0));
}

async fn private_peer() -> Members {
    let mut members = Members::init(1, |_, daemon| {
        let peer = Peer::init_member(daemon, SECRET, |config| {
            config["ipfs_connector"]["embedded"] = json!({
                "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
                "gateway_listen_multiaddress": [],
                "bootstrap": [],
                "mdns": false,
                // A limit above the free space of the disk is not the one that the node reports.
                "storage_max_bytes": 50_000_000,
            });
        });
        let key = format!("/key/swarm/psk/1.0.0/\n/base16/\n{SECRET}\n");
        std::fs::write(peer.path("swarm.key"), key).unwrap();
        peer
    })
    .await;
    members.start_and_wait_for_metrics(&[0]).await;
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn find_matches_either_normal_form_and_takes_globs_and_metadata() {
    let members = private_peer().await;
    let peer = &members.peers[0];
    add(peer, "Mu\u{308}nchen.jpg", &["--metadata", "year=2026"]);
    add(peer, "K\u{f6}ln.png", &[]);

    for (arguments, wanted) in [
        ("M\u{fc}nchen", "nchen.jpg"),
        ("Ko\u{308}ln", "ln.png"),
        ("--glob *.png", "ln.png"),
        ("--glob M\u{fc}*", "nchen.jpg"),
        ("--metadata year=2026", "nchen.jpg"),
    ] {
        let arguments: Vec<_> = ["find"].into_iter().chain(arguments.split(' ')).collect();
        let (_, found, _) = ctl(peer, &arguments);
        assert!(found.contains(wanted), "{arguments:?}: {found}");
        assert_eq!(found.lines().count(), 1, "{arguments:?}: {found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn terminal_does_not_restore_what_is_gone() {
    let members = private_peer().await;
    let peer = &members.peers[0];
    add(peer, "notes.txt", &[]);
    shown(peer, "rm --wait notes.txt").await;
    shown(peer, "gc").await;

    assert!(shown(peer, "pin removed").await.1.contains("missing"));
    let (code, refusal) = shown(peer, "pin restore notes.txt").await;
    assert!(code != 0 && refusal.contains("is gone"), "{refusal}");
    assert!(members.pins(0).await.is_empty());

    shown(peer, "pin restore --force notes.txt").await;
    assert_eq!(members.pins(0).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_listed_found_and_removed_by_name() {
    let members = private_peer().await;
    let peer = &members.peers[0];
    add(peer, "thesis.pdf", &["--expire-in", "50h"]);
    add(peer, "notes.txt", &[]);

    let line = format!("add --wait {}", peer.path("notes.txt").display());
    assert!(
        shown(peer, &line)
            .await
            .1
            .ends_with("Added 1 file (2.0 kB), with 1 copy.\n")
    );

    let (_, list) = shown(peer, "ls").await;
    assert!(list.starts_with("NAME        SIZE "), "{list}");
    assert!(list.contains("\nthesis.pdf  2.0 kB "), "{list}");
    assert!(list.contains(" in 2 d "), "{list}");
    let (_, for_script, _) = ctl(peer, &["ls"]);
    assert!(for_script.contains(" | file | 2.0 KiB | "), "{for_script}");

    let (_, found) = shown(peer, "find THES").await;
    assert!(
        found.contains("thesis") && !found.contains("notes"),
        "{found}"
    );
    assert!(shown(peer, "du").await.1.contains(" of 50 MB"));

    let undo = |name| format!("Removed {name}. To undo that, run \"pin restore {name}\".\n");
    let removed = shown(peer, "rm thesis.pdf notes.txt").await;
    assert_eq!(removed, (0, undo("thesis.pdf") + &undo("notes.txt")));
    let refusal = "Error: no pin has the name \"notes.txt\"\n".to_owned();
    assert_eq!(shown(peer, "rm notes.txt").await, (1, refusal));

    assert!(shown(peer, "gc").await.1.starts_with("PEER "));
    let (_, of_go) = shown(peer, "ipfs gc").await;
    assert!(
        of_go.contains("> CIDs:") && of_go.contains("\nRemoved "),
        "{of_go}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn add_says_that_several_files_become_one_directory() {
    let members = private_peer().await;
    let peer = &members.peers[0];
    let paths = ["a.txt", "b.txt"].map(|name| {
        std::fs::write(peer.path(name), name).unwrap();
        peer.path(name).display().to_string()
    });

    let line = format!("add {}", paths.join(" "));
    let (_, unnamed) = shown(peer, &line).await;
    assert!(unnamed.contains("They form one directory."), "{unnamed}");
    let (_, named) = shown(peer, &line.replacen("add", "add --name both", 1)).await;
    assert!(named.ends_with("Added 2 files (10 B).\n"), "{named}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_person_is_told_that_content_outlasts_the_requested_expiry() {
    let members = private_peer().await;
    let peer = &members.peers[0];
    add(peer, "notes.txt", &[]);
    let path = peer.path("notes.txt").display().to_string();

    let (_, said) = shown(peer, &format!("add --expire-in 1h {path}")).await;
    assert!(said.contains("already stored for longer"), "{said}");

    let (_, said) = shown(peer, &format!("add -Q --expire-in 1h {path}")).await;
    assert_eq!(said.lines().count(), 1, "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_and_json_output_is_the_same_on_a_terminal() {
    let members = private_peer().await;
    let peer = &members.peers[0];
    let site = peer.path("site");
    std::fs::create_dir(&site).unwrap();
    std::fs::write(site.join("index.html"), "hello").unwrap();
    std::fs::write(site.join(".env"), "secret").unwrap();

    for flags in ["-Q --wait", "-q", "--json --wait"] {
        let line = format!("add -r {flags} {}", site.display());
        let args: Vec<&str> = line.split(' ').collect();
        let (_, for_script, _) = ctl(peer, &args);
        assert_eq!(shown(peer, &line).await, (0, for_script), "{flags}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn private_cluster_says_why_a_public_cid_does_not_arrive() {
    let members = private_peer().await;
    let peer = &members.peers[0];
    let owl = cid(1).to_string();

    let waiting = on_terminal(peer, &["pin", "add", "--wait", &owl]);
    waiting.wait_for_text("This cluster is private").await;
    let (_, report) = shown(peer, &format!("why {owl}")).await;
    assert!(report.contains("--gateway"), "{report}");

    add(peer, "own.txt", &[]);
    assert!(!shown(peer, "why own.txt").await.1.contains("private"));
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_of_an_outage_name_the_peer_and_the_file() {
    let mut members = node_cluster::start_with(|at, config| {
        config["cluster"]["peername"] = ["attic", "cellar", "garden"][at].into();
    })
    .await;
    add(&members.peers[0], "thesis.pdf", &[]);
    members.peers[2].kill();

    let peer = &members.peers[0];
    let problem = "warning: garden is offline. 1 file has too few copies, but can still be read.";
    let is_reported = async || shown(peer, "health summary").await.1.contains(problem);
    eventually("the outage is one problem", is_reported)
        .await
        .unwrap();

    assert!(
        shown(peer, "health")
            .await
            .1
            .contains("  Files: thesis.pdf\n")
    );
    assert!(
        shown(peer, "ls")
            .await
            .1
            .contains("Some files lack copies.")
    );
    assert!(
        shown(peer, "peers ls")
            .await
            .1
            .ends_with("Offline: garden.\n")
    );

    let row = "thesis.pdf  2 of 3  garden is offline";
    let is_listed = async || shown(peer, "audit").await.1.contains(row);
    eventually("the audit names the file", is_listed)
        .await
        .unwrap();

    let (_, refusal) = shown(peer, "peers replace garden").await;
    assert!(refusal.contains("a second peer"), "{refusal}");
    let (_, removal) = shown(peer, "peers rm garden").await;
    assert!(
        removal.ends_with("Removed garden from the cluster.\n"),
        "{removal}"
    );
}

//! Upgrades a cluster from `IPFS_CLUSTER_RELEASED` one peer at a time, while all running peers
//! change the same folders.

use std::collections::BTreeSet;

use cluster_compat::testing::program_of;
use futures::future::join_all;
use serde_json::{Value, json};
use test_support::{Members, Peer, SECRET, eventually, set_member, with_file};

use super::use_embedded_node;
use crate::apis::publish::{ctl, run};
use crate::node::cluster::connect_node;

const N_PEERS: usize = 3;

/// The coordinator depends on the name. With so many, an old peer nearly always coordinates some.
const FOLDERS: [&str; 4] = ["a", "b", "c", "d"];

async fn expect_success(peer: &Peer, request: reqwest::RequestBuilder) {
    let response = request.send().await.unwrap();
    let status = response.status();
    let text = response.text().await.unwrap();
    assert_eq!(status, 200, "{text}\n{}", peer.log());
}

/// Stores two files that have their paths as their content, moves one, and removes the other. The
/// last release can lose a file if two folders get equal content at once.
async fn work(peer: &Peer, folder: &str, name: &str) {
    let client = peer.client("rest");
    let url = format!("http://peer/names/{folder}/changes");

    for path in [name.to_owned(), format!("{name}-removed")] {
        let put = client.post(format!("{url}?to={path}"));
        let content = format!("{folder}/{path}");
        expect_success(peer, with_file(put, content.as_bytes())).await;
    }

    let changes: [Value; 2] = [
        json!([{ "op": "move", "from": name, "to": format!("{name}-moved") }]),
        json!([{ "op": "remove", "path": format!("{name}-removed") }]),
    ];
    for change in changes {
        expect_success(peer, client.post(&url).body(change.to_string())).await;
    }
}

/// Works in every folder through some peers at once, and adds the names of the files to `names`.
async fn work_through(peers: &[&Peer], names: &mut Vec<String>) {
    let first = names.len();
    names.extend((first..first + peers.len()).map(|n| format!("file{n}")));

    let mut jobs = Vec::new();
    for (peer, name) in peers.iter().zip(&names[first..]) {
        jobs.extend(FOLDERS.map(|folder| work(peer, folder, name)));
    }
    join_all(jobs).await;
}

async fn wait_for_files(members: &Members, peer: &Peer, names: &[String]) {
    let expected: BTreeSet<String> = names.iter().map(|it| format!("{it}-moved")).collect();

    for folder in FOLDERS {
        let mut listed = String::new();
        let is_complete = async || {
            listed = String::from_utf8(ctl(peer, &format!("ls {folder}")).stdout).unwrap();
            let names = listed.lines().filter_map(|row| row.rsplit(" | ").next());
            names.map(str::to_owned).collect::<BTreeSet<_>>() == expected
        };
        let waited = eventually("the folder has exactly the moved files", is_complete).await;
        waited.unwrap_or_else(|cause| panic!("{cause}: {listed}\n{}", members.logs()));
    }
}

async fn upgrade_under_changes(mut members: Members) {
    members.exchange_addresses();
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    for (at, other) in [(0, 1), (0, 2), (1, 2)] {
        connect_node(&members, at, other).await;
    }
    members.wait_until_connected().await;

    let mut names = Vec::new();
    work_through(&[&members.peers[0]], &mut names).await;

    for at in 0..N_PEERS {
        let others = [(at + 1) % N_PEERS, (at + 2) % N_PEERS];
        assert!(members.peers[at].stop().await.success());
        work_through(&others.map(|other| &members.peers[other]), &mut names).await;

        members.peers[at].use_tested_program();
        members.peers[at].start().await;
        for other in others {
            connect_node(&members, at, other).await;
        }
        members.wait_until_connected().await;

        work_through(&Vec::from_iter(&members.peers), &mut names).await;
        wait_for_files(&members, &members.peers[at], &names).await;
    }

    let peer = &members.peers[0];
    wait_for_files(&members, peer, &names).await;
    for folder in FOLDERS {
        for name in &names {
            let moved = format!("/folders/{folder}/{name}-moved");
            assert_eq!(
                peer.rest("GET", &moved).await.text(),
                format!("{folder}/{name}")
            );

            let history = format!("/tree/versions?path={folder}/{name}-removed");
            let history = peer.rest("GET", &history).await.text();
            assert!(
                history.contains("\"state\":\"removed\""),
                "{name}: {history}"
            );
        }
    }
    assert_eq!(run(peer, "ls").lines().count(), FOLDERS.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_crdt_upgrade_under_changes_of_folders_loses_nothing() {
    let Some(released) = program_of("IPFS_CLUSTER_RELEASED") else {
        return;
    };

    let members = Members::init(N_PEERS, |_, daemon| {
        Peer::init_program(released.clone(), daemon, |config| {
            set_member(config, SECRET);
            use_embedded_node(config);
        })
    });
    upgrade_under_changes(members.await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_raft_upgrade_under_changes_of_folders_loses_nothing() {
    let Some(released) = program_of("IPFS_CLUSTER_RELEASED") else {
        return;
    };

    let members = Members::init(N_PEERS, |_, daemon| {
        Peer::init_raft_program(released.clone(), daemon, SECRET, use_embedded_node)
    });
    upgrade_under_changes(members.await).await;
}

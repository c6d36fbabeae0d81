//! Tests start-up sequences that could wipe or split a Raft cluster.

use cluster_compat::testing::program_of;
use test_support::eventually;

use super::{ALL, Deployment, Style, remove_directory, suggested_address};

#[tokio::test(flavor = "multi_thread")]
async fn members_keep_their_state_after_their_bootstrap_peer_is_retired() {
    let mut cluster = Deployment::start(Style::Bootstrap).await;
    cluster.remove(0, 1).await;
    let refusal = cluster.refusal(0).await;
    assert!(
        suggested_address(&refusal).is_some(),
        "the retired peer founds no cluster: {refusal}"
    );
    cluster.stop(&[1, 2]).await;
    cluster.heal(&[1, 2]).await;
    assert!(
        !cluster.peer(1).path("raft.old.0").exists()
            && !cluster.peer(2).path("raft.old.0").exists()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn first_peer_founds_no_cluster_while_its_former_members_are_offline() {
    let mut cluster = Deployment::start(Style::Bootstrap).await;
    cluster.stop(&ALL).await;
    remove_directory(&cluster.peer(0).path("raft"));
    let refusal = cluster.refusal(0).await;
    assert!(
        refusal.contains(&cluster.members.ids[1]) && refusal.contains("--bootstrap"),
        "{refusal}"
    );
    cluster.heal(&ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn accidental_founder_stops_when_its_real_cluster_returns() {
    let mut cluster = Deployment::start(Style::Bootstrap).await;
    cluster.stop(&ALL).await;
    remove_directory(&cluster.peer(0).path("raft"));
    for file in ["peerstore", "raft-member.json"] {
        std::fs::remove_file(cluster.peer(0).path(file)).unwrap();
    }
    cluster.spawn(0);
    eventually("the peer runs alone", async || {
        cluster.has_voters(0, &[0]).await
    })
    .await
    .unwrap();
    cluster.heal(&ALL).await;
    // Only a cluster with a leader counts. If the peer restarts during the others' election, it has
    // to stop again.
    assert!(
        !cluster.peer(0).logged("Start it again").is_empty(),
        "{}",
        cluster.members.logs()
    );
    assert_eq!(
        cluster.peer(0).logged("setting the Raft state aside").len(),
        1,
        "{}",
        cluster.members.logs()
    );
    assert!(
        !cluster.peer(1).path("raft.old.0").exists()
            && !cluster.peer(2).path("raft.old.0").exists()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_restarts_after_all_peers_leave_on_shutdown() {
    let mut cluster = Deployment::init(Style::Bootstrap).await;
    cluster
        .lines
        .iter_mut()
        .for_each(|line| line.push("--leave".to_owned()));
    cluster.heal(&ALL).await;
    cluster.stop(&ALL).await;
    assert_eq!(
        ALL.map(|n| cluster.peer(n).path("raft.old.0").exists()),
        [true, true, false]
    );
    cluster.heal(&ALL).await;
    futures::future::join_all(
        cluster
            .members
            .peers
            .iter_mut()
            .map(async |peer| peer.stop().await),
    )
    .await;
    cluster.heal(&ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_leave_keeps_the_state() {
    let mut cluster = Deployment::init(Style::InitPeerset).await;
    cluster.lines[2].push("--leave".to_owned());
    cluster.heal(&ALL).await;
    for n in [0, 1] {
        cluster.peer(n).kill();
    }
    cluster.stop(&[2]).await;
    assert_eq!(
        cluster.peer(2).logged("keeps its Raft state").len(),
        1,
        "{}",
        cluster.peer(2).log()
    );
    assert!(!cluster.peer(2).path("raft.old.0").exists());
    cluster.heal(&ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_only_ran_alone_joins_with_bootstrap() {
    let mut cluster = Deployment::init(Style::Bootstrap).await;
    let line = std::mem::take(&mut cluster.lines[1]);
    cluster.heal(&[1]).await;
    cluster.stop(&[1]).await;
    let own_pins = std::mem::take(&mut cluster.acknowledged);
    cluster.lines[1] = line;
    cluster.heal(&ALL).await;
    assert!(
        cluster
            .peer(1)
            .pins()
            .await
            .keys()
            .all(|cid| !own_pins.contains(cid))
    );
    assert!(cluster.peer(1).path("raft.old.0").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_upgrade_from_an_earlier_release_keeps_the_cluster() {
    let Some(released) = program_of("IPFS_CLUSTER_RELEASED") else {
        return;
    };
    for style in [Style::Bootstrap, Style::InitPeerset] {
        let mut cluster = Deployment::init(style).await;
        for n in ALL {
            cluster.peer(n).set_program(released.clone());
        }
        cluster.heal(&ALL).await;
        for n in [1, 0, 2] {
            cluster.stop(&[n]).await;
            cluster.peer(n).use_tested_program();
            cluster.heal(&ALL).await;
            assert!(!cluster.peer(n).path("raft.old.0").exists());
            // An upgraded peer that loses its Raft directory must rejoin its cluster, even if the
            // other peers have not been upgraded.
            cluster.stop(&[n]).await;
            remove_directory(&cluster.peer(n).path("raft"));
            cluster.heal(&ALL).await;
        }
    }
}

//! Tests joining a Raft cluster with `--bootstrap`: concurrently, again after a restart, and after removal.

use cluster_compat::testing::kubo::FakeKubo;
use test_support::{Members, Peer, SECRET, cid, eventually, send};

use crate::raft::{health, listed, three};

/// Starts a leader and two peers that join it concurrently, and waits until all three are voters.
async fn joined() -> Members {
    let init = |_, daemon: &FakeKubo| Peer::init_raft(daemon, SECRET, |_| {});
    let mut three = Members::init(3, init).await;
    three.peers[0].start().await;
    eventually("it leads", async || health(&three.peers[0]).await["state"] == "leader").await.unwrap();
    start_others(&mut three);
    three.settled().await;
    let n_voters = async || {
        let members = health(&three.peers[0]).await["members"].clone();
        members.as_array().unwrap().iter().filter(|member| member["voter"] == true).count()
    };
    eventually("all are members", async || n_voters().await == 3).await.unwrap();
    three
}

fn start_others(three: &mut Members) {
    let addr = three.peers[0].addr();
    three.peers[1..].iter_mut().for_each(|peer| peer.spawn(&["--bootstrap", &addr]));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_joined_at_the_same_moment_find_each_other_and_go_on_without_the_first() {
    let mut three = joined().await;
    three.know_each_other().await;
    three.peers[0].kill();
    let client = three.peers[1].client("rest");
    let is_pinned = async || {
        let pinned = send(&client, "POST", &format!("/pins/{}", cid(1))).await;
        pinned.is_ok_and(|reply| reply.status == 200)
    };
    eventually("the others go on", is_pinned)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", three.logs()));
    eventually("both have it", async || listed(&three.peers[2]).await.len() == 1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_starts_again_with_the_lines_it_was_joined_with() {
    let mut three = joined().await;
    assert_eq!(three.peers[1].rest("POST", &format!("/pins/{}", cid(1))).await.status, 200);
    for peer in &mut three.peers {
        assert!(peer.stop().await.success());
        let log = peer.log();
        assert!(!log.contains("did not stop in time") && !log.contains("takes no part"), "{log}");
    }
    three.peers[0].spawn(&[]);
    start_others(&mut three);
    three.settled().await;
    for peer in &three.peers {
        assert_eq!(listed(peer).await.len(), 1, "{}", peer.log());
    }
    assert_eq!(three.peers[2].rest("POST", &format!("/pins/{}", cid(2))).await.status, 200);
    let kept = three.peers[1].logged("its Raft data folder stays");
    assert!(kept.len() == 1 && !three.peers[1].path("raft.old.0").exists(), "{}", three.peers[1].log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_removed_while_it_was_away_logs_it_and_joins_again() {
    let mut three = joined().await;
    assert_eq!(three.peers[0].rest("POST", &format!("/pins/{}", cid(1))).await.status, 200);
    let knows_first = async || {
        std::fs::read_to_string(three.peers[2].path("peerstore"))
            .is_ok_and(|known| known.contains(&three.ids[0]))
    };
    eventually("it has written down where the others are", knows_first).await.unwrap();
    three.peers[2].kill();
    let removed = three.peers[0].rest("DELETE", &format!("/peers/{}", three.ids[2])).await;
    assert_eq!(removed.status, 204, "{}", removed.text());
    three.peers[2].spawn(&[]);
    assert_eq!(three.peers[2].ended().await.code(), Some(1), "{}", three.peers[2].log());
    let lines = three.peers[2].logged("was removed from its cluster while it was away");
    assert_eq!(lines.len(), 1, "{}", three.peers[2].log());
    let addr = three.peers[0].addr();
    three.peers[2].spawn(&["--bootstrap", &addr]);
    three.settled().await;
    eventually("it has the pinset", async || listed(&three.peers[2]).await.len() == 1).await.unwrap();
    assert!(three.peers[2].path("raft.old.0").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_pinset_is_joined_though_a_founder_is_gone() {
    let mut three = three().await;
    assert_eq!(three.peers[0].rest("POST", &format!("/pins/{}", cid(1))).await.status, 200);
    for peer in &mut three.peers {
        assert!(peer.stop().await.success());
    }
    let (file, addr) = (three.peers[0].path("pins.json").display().to_string(), three.peers[0].addr());
    for command in ["export", "import"] {
        assert!(three.peers[0].service(&["state", command, "-f", &file]).status.success());
    }
    assert!(three.peers[1].service(&["state", "cleanup", "-f"]).status.success());
    three.peers[0].spawn(&[]);
    three.peers[1].start_with(&["--bootstrap", &addr]).await;
    eventually("it has the pinset", async || listed(&three.peers[1]).await.len() == 1).await.unwrap();
}

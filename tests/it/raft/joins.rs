//! Tests joining a Raft cluster with `--bootstrap`: concurrently, again after a restart, and after
//! removal.

use cluster_compat::testing::kubo::FakeKubo;
use test_support::{Members, Peer, SECRET, cid, eventually, send};

use crate::raft::basics::{health, pinned_cids, start_three};

/// Starts a leader and two peers that join it concurrently, and waits until all three are voters.
async fn joined() -> Members {
    let init = |_, daemon: &FakeKubo| Peer::init_raft(daemon, SECRET, |_| {});
    let mut three = Members::init(3, init).await;
    three.peers[0].start().await;
    eventually("the peer is the leader", async || {
        health(&three.peers[0]).await["state"] == "leader"
    })
    .await
    .unwrap();
    start_others(&mut three);
    three.wait_for_leader().await;
    let n_voters = async || {
        let members = health(&three.peers[0]).await["members"].clone();
        members
            .as_array()
            .unwrap()
            .iter()
            .filter(|member| member["voter"] == true)
            .count()
    };
    eventually("all are members", async || n_voters().await == 3)
        .await
        .unwrap();
    three
}

fn start_others(three: &mut Members) {
    let addr = three.peers[0].addr();
    three.peers[1..]
        .iter_mut()
        .for_each(|peer| peer.spawn(&["--bootstrap", &addr]));
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrently_joined_members_keep_quorum_without_the_first() {
    let mut three = joined().await;
    three.wait_until_connected().await;
    three.peers[0].kill();
    let client = three.peers[1].client("rest");
    let is_pinned = async || {
        let pinned = send(&client, "POST", &format!("/pins/{}", cid(1))).await;
        pinned.is_ok_and(|reply| reply.status == 200)
    };
    eventually("the remaining members accept a write", is_pinned)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", three.logs()));
    eventually("both members have the pin", async || {
        pinned_cids(&three.peers[2]).await.len() == 1
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_restarts_with_its_bootstrap_command_lines() {
    let mut three = joined().await;
    assert_eq!(
        three.peers[1]
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    for peer in &mut three.peers {
        assert!(peer.stop().await.success());
        let log = peer.log();
        assert!(
            !log.contains("did not stop in time") && !log.contains("takes no part"),
            "{log}"
        );
    }
    three.peers[0].spawn(&[]);
    start_others(&mut three);
    three.wait_for_leader().await;
    for peer in &three.peers {
        let has_pin = eventually("the peer has the pin", async || {
            pinned_cids(peer).await.len() == 1
        })
        .await;
        has_pin.unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
    }
    assert_eq!(
        three.peers[2]
            .rest("POST", &format!("/pins/{}", cid(2)))
            .await
            .status,
        200
    );
    let lines = three.peers[1].logged("its Raft data folder stays");
    assert!(
        lines.len() == 1 && !three.peers[1].path("raft.old.0").exists(),
        "{}",
        three.peers[1].log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn member_removed_while_offline_exits_and_can_rejoin() {
    let mut three = joined().await;
    assert_eq!(
        three.peers[0]
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    let knows_first = async || {
        std::fs::read_to_string(three.peers[2].path("peerstore"))
            .is_ok_and(|known| known.contains(&three.ids[0]))
    };
    eventually("the peer has saved the first member's address", knows_first)
        .await
        .unwrap();
    three.peers[2].kill();
    let removed = three.peers[0]
        .rest("DELETE", &format!("/peers/{}", three.ids[2]))
        .await;
    assert_eq!(removed.status, 204, "{}", removed.text());
    three.peers[2].spawn(&[]);
    assert_eq!(
        three.peers[2].wait_for_exit().await.code(),
        Some(1),
        "{}",
        three.peers[2].log()
    );
    let lines = three.peers[2].logged("was removed from its cluster while it was offline");
    assert_eq!(lines.len(), 1, "{}", three.peers[2].log());
    let addr = three.peers[0].addr();
    three.peers[2].spawn(&["--bootstrap", &addr]);
    three.wait_for_leader().await;
    eventually("the peer has the pinset", async || {
        pinned_cids(&three.peers[2]).await.len() == 1
    })
    .await
    .unwrap();
    assert!(three.peers[2].path("raft.old.0").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_pinset_can_be_joined_while_a_founder_is_offline() {
    let mut three = start_three().await;
    assert_eq!(
        three.peers[0]
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    for peer in &mut three.peers {
        assert!(peer.stop().await.success());
    }
    let file = three.peers[0].path("pins.json").display().to_string();
    let addr = three.peers[0].addr();
    for command in ["export", "import"] {
        assert!(
            three.peers[0]
                .service(&["state", command, "-f", &file])
                .status
                .success()
        );
    }
    assert!(
        three.peers[1]
            .service(&["state", "cleanup", "-f"])
            .status
            .success()
    );
    three.peers[0].spawn(&[]);
    three.peers[1].start_with(&["--bootstrap", &addr]).await;
    eventually("the peer has the pinset", async || {
        pinned_cids(&three.peers[1]).await.len() == 1
    })
    .await
    .unwrap();
}

//! Tests Raft members after operator mistakes: foreign, lost or damaged directories, a wrong
//! secret, a duplicate identity.

use std::collections::BTreeSet;

use cluster_compat::testing::kubo::FakeKubo;
use test_support::{Peer, SECRET, cid, eventually, send, write_script};

use crate::raft::basics::{health, pinned_cids, start_three, start_three_with};

const OTHER_SECRET: &str = "0000000000000000000000000000000000000000000000000000000000000001";

fn copy(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// Returns the error lines of the peer's log.
fn errors(peer: &Peer) -> Vec<String> {
    peer.logged("ERROR")
}

#[tokio::test(flavor = "multi_thread")]
async fn go_raft_directory_is_rejected_and_left_intact() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init_raft(&daemon, SECRET, |_| {});
    std::fs::create_dir_all(peer.path("raft/snapshots")).unwrap();
    std::fs::write(peer.path("raft/raft.db"), b"bolt").unwrap();
    peer.spawn(&[]);
    assert_eq!(peer.wait_for_exit().await.code(), Some(1));
    assert_eq!(
        peer.logged("holds the raft log of a Go peer").len(),
        1,
        "{}",
        peer.log()
    );
    assert_eq!(std::fs::read(peer.path("raft/raft.db")).unwrap(), b"bolt");
}

#[tokio::test(flavor = "multi_thread")]
async fn export_refuses_a_directory_in_which_go_has_started_later() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init_raft(&daemon, SECRET, |_| {});
    peer.start().await;
    let pinned = peer.rest("POST", &format!("/pins/{}", cid(1))).await;
    assert_eq!(pinned.status, 200);
    assert!(peer.stop().await.success());
    std::fs::write(peer.path("raft/raft.db"), b"bolt").unwrap();

    let exported = peer.service(&["state", "export"]);

    let error = String::from_utf8_lossy(&exported.stderr);
    assert!(!exported.status.success());
    assert!(error.contains("beside this peer's own state"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_of_another_member_is_rejected() {
    let mut three = start_three().await;
    assert_eq!(
        three.peers[0]
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    assert!(three.peers[1].stop().await.success());
    assert!(three.peers[2].stop().await.success());
    std::fs::remove_dir_all(three.peers[1].path("raft")).unwrap();
    copy(&three.peers[2].path("raft"), &three.peers[1].path("raft"));
    three.peers[1].spawn(&[]);
    assert_eq!(
        three.peers[1].wait_for_exit().await.code(),
        Some(1),
        "{}",
        three.peers[1].log()
    );
    let logged = three.peers[1].logged("holds the raft state of");
    assert!(
        logged.len() == 1 && logged[0].contains(&three.ids[2]),
        "{logged:?}\n{}",
        three.peers[1].log()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_lost_its_directory_rejoins() {
    let mut three = start_three().await;
    assert_eq!(
        three.peers[0]
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    let (_, addr) = three.peers[0].id_and_addr().await;
    three.peers[2].kill();
    std::fs::remove_dir_all(three.peers[2].path("raft")).unwrap();
    three.peers[2].spawn(&["--bootstrap", &addr]);
    let client = three.peers[2].client("rest");
    let has_all = async || {
        if client.get("http://peer/id").send().await.is_err() {
            return false;
        }
        let health = health(&three.peers[2]).await;
        health["state"] == "follower" && health["applied_index"].as_u64() > Some(0)
    };
    eventually("the member is a follower again", has_all)
        .await
        .unwrap_or_else(|missing| {
            panic!(
                "{missing}\n{}\n---\n{}",
                three.peers[0].log(),
                three.peers[2].log()
            )
        });
    assert_eq!(
        three.peers[2]
            .rest("POST", &format!("/pins/{}", cid(2)))
            .await
            .status,
        200
    );
    let ids: Vec<String> = three.peers.iter().map(Peer::id).collect();
    for peer in &mut three.peers {
        assert!(peer.stop().await.success());
    }
    for (n, peer) in three.peers.iter().enumerate() {
        let known = std::fs::read_to_string(peer.path("peerstore")).unwrap();
        let others = ids.iter().enumerate().filter(|(other, _)| *other != n);
        others.for_each(|(_, id)| assert!(known.contains(id), "{id} is not in {known:?}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn newcomer_that_lost_its_directory_while_joining_can_retry() {
    let three = start_three().await;
    let first = &three.peers[0];
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let (_, addr) = first.id_and_addr().await;
    let mut newcomer = Peer::init_raft(&daemon, SECRET, |_| {});
    newcomer.spawn(&["--bootstrap", &addr]);
    let id = newcomer.id();
    let client = newcomer.client("rest");
    let knows = async |what: &str| match client.get("http://peer/health/raft").send().await {
        Ok(reply) => reply.text().await.is_ok_and(|health| health.contains(what)),
        Err(_) => false,
    };
    let member = format!("{{\"peer\":\"{id}\",\"peername\"");
    for _ in 0..3 {
        // Kill the joining peer as soon as it knows that it is a Raft member, whether it is still a
        // learner or already a voter.
        eventually("the newcomer knows that it is a member", async || {
            knows(&member).await
        })
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}\n---\n{}", first.log(), newcomer.log()));
        newcomer.kill();
        std::fs::remove_dir_all(newcomer.path("raft")).unwrap();
        newcomer.spawn(&["--bootstrap", &addr]);
    }
    eventually("the newcomer is a follower", async || {
        knows("\"state\":\"follower\"").await
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}\n---\n{}", first.log(), newcomer.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_a_different_secret_cannot_join() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut first = Peer::init_raft(&daemon, SECRET, |_| {});
    first.start().await;
    eventually("the peer is the leader", async || {
        health(&first).await["state"] == "leader"
    })
    .await
    .unwrap();
    let (_, addr) = first.id_and_addr().await;
    let mut outsider = Peer::init_raft(&daemon, OTHER_SECRET, |_| {});
    outsider.spawn(&["--bootstrap", &addr]);
    assert_eq!(
        outsider.wait_for_exit().await.code(),
        Some(1),
        "{}",
        outsider.log()
    );
    assert!(!outsider.log().contains("panicked"), "{}", outsider.log());
    let health = health(&first).await;
    assert_eq!(health["members"].as_array().unwrap().len(), 1, "{health}");
    assert_eq!(health["leader"], first.id());
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_database_is_reported_in_one_line() {
    let mut three = start_three().await;
    let victim = (three.wait_for_leader().await + 1) % 3;
    let other = three.peers[(victim + 1) % 3].addr();
    let peer = &mut three.peers[victim];
    for n in 0..100 {
        assert_eq!(
            peer.rest("POST", &format!("/pins/{}?name=marked", cid(n)))
                .await
                .status,
            200
        );
    }
    assert!(peer.stop().await.success());
    let path = peer.path("raft/data.mdb");
    let mut file = std::fs::read(&path).unwrap();
    let pages = file.chunks_mut(4096).filter(|page| {
        // Search only the part of the LMDB page that holds live records; the page header gives its
        // offset. The free space before it can contain stale copies.
        let rows = page
            .get(usize::from(u16::from_ne_bytes([page[14], page[15]]))..)
            .unwrap_or_default();
        memchr::memmem::find(rows, b"marked").is_some()
    });
    pages.for_each(|page| page.fill(0));
    std::fs::write(&path, &file).unwrap();

    peer.spawn(&[]);
    assert_eq!(peer.wait_for_exit().await.code(), Some(1), "{}", peer.log());
    let lines = peer.logged("raft/data.mdb is damaged at page");
    assert!(
        lines.len() == 1 && lines[0].contains("(raft log)"),
        "{}",
        peer.log()
    );
    let backup = peer.path("pins.json");
    std::fs::write(&backup, "an earlier export").unwrap();
    let export = peer.service(&["state", "export", "-f", backup.to_str().unwrap()]);
    assert!(
        String::from_utf8_lossy(&export.stderr).contains("(values)") && !export.status.success()
    );
    assert_eq!(
        std::fs::read_to_string(backup).unwrap(),
        "an earlier export"
    );

    peer.start_with(&["--bootstrap", &other]).await;
    eventually("the peer has all pins again", async || {
        pinned_cids(peer).await.len() == 100
    })
    .await
    .unwrap();
    assert!(
        std::fs::read(peer.path("raft.old.0/data.mdb")).unwrap() == file,
        "the damaged state is kept"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_wait_timeout_exits_with_advice() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init_raft(&daemon, SECRET, |config| {
        let elsewhere = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";
        config["consensus"]["raft"]["init_peerset"] = vec![elsewhere].into();
        config["consensus"]["raft"]["wait_for_leader_timeout"] = "1s".into();
    });
    peer.spawn(&[]);
    assert_eq!(peer.wait_for_exit().await.code(), Some(1), "{}", peer.log());
    assert_eq!(
        peer.logged("***** ipfs-cluster consensus start timed out (tips below) *****")
            .len(),
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_dead_member_forgets_its_addresses() {
    let mut three = start_three().await;
    // Wait for the third member's metrics, or the pin would be allocated to another member.
    three.wait_until_connected().await;
    three.wait_for_metrics(0, &[2]).await;
    let dead = three.peers[2].id();
    let target = format!("/pins/{}?replication=1&user-allocations={dead}", cid(1));
    assert_eq!(three.peers[0].rest("POST", &target).await.status, 200);
    three.peers[2].kill();
    // The removal is retried because the cluster can briefly be without a leader after the kill.
    let rm = format!("/peers/{dead}");
    eventually("the dead member is removed", async || {
        three.peers[0].rest("DELETE", &rm).await.status == 204
    })
    .await
    .unwrap();
    for peer in &three.peers[..2] {
        let is_removed = async || {
            !peer
                .rest("GET", "/peers")
                .await
                .text()
                .contains(&format!("\"id\":\"{dead}\""))
        };
        eventually("the dead member is no longer listed", is_removed)
            .await
            .unwrap();
        let cause = || async { peer.rest("GET", &format!("/pins/{}", cid(1))).await.text() };
        let has_no_address = async || cause().await.contains("\"error\":\"routing: not found\"");
        let forgotten =
            eventually("the dead member's addresses are forgotten", has_no_address).await;
        assert!(forgotten.is_ok(), "{}", cause().await);
    }
}

/// Limits the size of the peer's files to `n_bytes`, which simulates a full disk. `None` removes
/// the limit.
fn limit_files(peer: &Peer, n_bytes: Option<u64>) {
    let limit = n_bytes.map_or("unlimited".to_owned(), |n_bytes| n_bytes.to_string());
    let mut prlimit = std::process::Command::new("prlimit");
    prlimit.args([format!("--pid={}", peer.pid()), format!("--fsize={limit}:")]);
    assert!(prlimit.status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs prlimit")]
async fn leader_with_a_full_disk_is_replaced_and_rejoins_when_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("service");
    let service = env!("CARGO_BIN_EXE_ipfs-cluster-service");
    // The wrapper script ignores SIGXFSZ, because a real full disk sends no signal.
    write_script(&program, &format!("trap '' XFSZ\nexec '{service}' \"$@\""));
    let three = start_three_with(program.as_os_str()).await;
    let full = three.wait_for_leader().await;
    let data = std::fs::metadata(three.peers[full].path("raft/data.mdb")).unwrap();
    limit_files(&three.peers[full], Some(data.len()));

    let other = three.peers[(full + 1) % 3].client("rest");
    let mut acknowledged = BTreeSet::new();
    let name = "n".repeat(2_000);
    for n in 0..200 {
        let response = send(&other, "POST", &format!("/pins/{}?name={name}", cid(n)))
            .await
            .unwrap();
        if response.status == 200 {
            acknowledged.insert(cid(n).to_string());
        }
    }
    let log = || three.peers[full].log();
    assert!(
        acknowledged.len() > 150,
        "{} are acknowledged\n{}",
        acknowledged.len(),
        log()
    );
    let error_lines = errors(&three.peers[full]);
    // Other parts of the peer log an error too if they happen to write while the disk is full.
    assert!(
        error_lines.iter().all(|line| line.contains(": database: ")),
        "{error_lines:?}"
    );
    let n_from_raft = error_lines
        .iter()
        .filter(|line| line.contains("takes no part"))
        .count();
    assert!((1..4).contains(&n_from_raft), "{error_lines:?}");

    limit_files(&three.peers[full], None);
    let has_all = async || acknowledged.is_subset(&pinned_cids(&three.peers[full]).await);
    eventually("the former leader has all acknowledged pins", has_all)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_with_the_identity_of_a_running_member_exits_with_the_reason() {
    let three = start_three().await;
    let leader = three.wait_for_leader().await;
    let member = &three.peers[(leader + 1) % 3];
    assert_eq!(
        member
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    let mut twin = Peer::init_raft(&three.daemons[0], SECRET, |config| {
        config["consensus"]["raft"]["wait_for_leader_timeout"] = "1s".into();
    });
    std::fs::copy(member.path("identity.json"), twin.path("identity.json")).unwrap();
    twin.spawn(&["--bootstrap", &three.peers[leader].addr()]);
    assert_eq!(twin.wait_for_exit().await.code(), Some(1), "{}", twin.log());
    assert_eq!(
        twin.logged("the same identity.json").len(),
        1,
        "{}",
        twin.log()
    );
    assert_eq!(
        member
            .rest("POST", &format!("/pins/{}", cid(2)))
            .await
            .status,
        200
    );
    assert_eq!(pinned_cids(member).await.len(), 2);
}

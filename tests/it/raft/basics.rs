//! Tests Raft peer processes: crashes, elections, membership changes and loss of quorum.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::Value;
use test_support::{Members, Peer, SECRET, cid, eventually, program, send};

use crate::programs::ctl::ctl;

/// Number of concurrent writers in the load test.
const N_WRITERS: usize = 12;

/// Default duration of the crash test under load; `RAFT_KILL_SECONDS` overrides it.
const KILL_FOR: Duration = Duration::from_secs(15);

/// Number of leaders that are killed to measure the failover time.
const N_ELECTIONS: usize = 4;

/// The default value of the Raft setting `election_timeout`.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn health(peer: &Peer) -> Value {
    peer.rest("GET", "/health/raft").await.documents().remove(0)
}

/// Starts three Raft members that form one cluster through `init_peerset`.
pub(crate) async fn start_three() -> Members {
    start_three_with(&program()).await
}

/// Like [`start_three`], but runs `program`, which must accept the command line of
/// `ipfs-cluster-service`.
pub(crate) async fn start_three_with(program: &OsStr) -> Members {
    let init = |_, daemon: &_| Peer::init_raft_program(program.to_owned(), daemon, SECRET, |_| {});
    let mut three = Members::init(3, init).await;
    three.exchange_addresses();
    for peer in &mut three.peers {
        peer.reconfigure(|config| {
            config["consensus"]["raft"]["init_peerset"] = three.ids.clone().into();
        });
        peer.spawn(&[]);
    }
    three.wait_for_leader().await;
    three
}

pub(crate) async fn pinned_cids(peer: &Peer) -> BTreeSet<String> {
    let pins = peer.rest("GET", "/allocations").await.documents();
    pins.iter()
        .map(|pin| pin["cid"].as_str().unwrap().to_owned())
        .collect()
}

/// Background writers that pin through all members and record the acknowledged CIDs.
struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<BTreeSet<String>>>,
    writers: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    fn start(peers: &[Peer]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let next = Arc::new(AtomicUsize::new(0));
        let acknowledged = Arc::new(Mutex::new(BTreeSet::new()));
        let writers = (0..N_WRITERS).map(|n_writer| {
            let client = peers[n_writer % peers.len()].client("rest");
            let stop = stop.clone();
            let next = next.clone();
            let acknowledged = acknowledged.clone();
            #[allow(
                clippy::disallowed_methods,
                reason = "the test joins these tasks itself"
            )]
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    let cid = cid(next.fetch_add(1, Ordering::Relaxed));
                    match send(&client, "POST", &format!("/pins/{cid}")).await {
                        Ok(reply) if reply.status == 200 => {
                            acknowledged.lock().unwrap().insert(cid.to_string());
                        }
                        // The write was rejected or the member is down, so the pin is not
                        // acknowledged.
                        Ok(_) | Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                    }
                }
            })
        });
        let writers = writers.collect();
        Self {
            stop,
            acknowledged,
            writers,
        }
    }

    fn n(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    async fn finish(self) -> BTreeSet<String> {
        self.stop.store(true, Ordering::Relaxed);
        for writer in self.writers {
            writer.await.unwrap();
        }
        self.acknowledged.lock().unwrap().clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_pins_survive_crashes_under_load() {
    let seconds = std::env::var("RAFT_KILL_SECONDS")
        .ok()
        .map(|text| text.parse().unwrap());
    let kill_for = seconds.map_or(KILL_FOR, Duration::from_secs);
    let mut three = start_three().await;
    let load = Load::start(&three.peers);
    let began = Instant::now();
    let mut n_kills = 0_usize;
    while began.elapsed() < kill_for {
        let before = load.n();
        eventually("writes continue", async || load.n() > before + 20)
            .await
            .unwrap();
        // Kill the leader in every other round, and otherwise rotate through the members.
        let victim = if n_kills.is_multiple_of(2) {
            three.wait_for_leader().await
        } else {
            n_kills / 2 % 3
        };
        three.peers[victim].kill();
        let before = load.n();
        if n_kills.is_multiple_of(3) {
            eventually("writes continue with two of three members", async || {
                load.n() > before + 20
            })
            .await
            .unwrap();
        }
        three.peers[victim].start().await;
        n_kills += 1;
    }
    let acknowledged = load.finish().await;
    three.wait_for_leader().await;
    println!("{n_kills} kills, {} acknowledged", acknowledged.len());
    for (n, peer) in three.peers.iter().enumerate() {
        let has_all = async || pinned_cids(peer).await.is_superset(&acknowledged);
        eventually(
            &format!("member {n} lists all that was acknowledged"),
            has_all,
        )
        .await
        .unwrap();
    }
    // A write that was not acknowledged may still be on its way to a follower.
    let are_equal = async || {
        let pinsets = futures::future::join_all(three.peers.iter().map(pinned_cids)).await;
        pinsets[0] == pinsets[1] && pinsets[1] == pinsets[2]
    };
    eventually("the members have the same pinset", are_equal)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_resume_within_two_election_timeouts_of_a_leader_crash() {
    let mut three = start_three().await;
    let mut waits = Vec::new();
    for round in 0..N_ELECTIONS {
        let leader = three.wait_for_leader().await;
        let client = three.peers[(leader + 1) % 3].client("rest");
        assert_eq!(
            send(&client, "POST", &format!("/pins/{}", cid(round)))
                .await
                .unwrap()
                .status,
            200
        );
        three.peers[leader].kill();
        let died = Instant::now();
        let reply = send(&client, "POST", &format!("/pins/{}", cid(100 + round)))
            .await
            .unwrap();
        waits.push(died.elapsed());
        assert_eq!(reply.status, 200, "{}", reply.text());
        three.peers[leader].start().await;
    }
    println!("{waits:?}");
    for peer in &three.peers {
        let n_elections = peer.logged("stands for election").len();
        assert!(n_elections <= 3 * N_ELECTIONS, "{n_elections} elections");
    }
    // Check only the fastest failover against the time limit, because a busy machine can delay any
    // single election.
    assert!(
        waits.iter().min().unwrap() < &(2 * ELECTION_TIMEOUT),
        "{waits:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn write_without_quorum_times_out_and_is_logged_once() {
    let mut three = start_three().await;
    let leader = three.wait_for_leader().await;
    assert_eq!(
        three.peers[leader]
            .rest("POST", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    // The member also logs the missing quorum if it started long before the others.
    let n_logged_before = three.peers[leader].logged("members answer").len();
    for n in (0..3).filter(|n| *n != leader) {
        three.peers[n].kill();
    }
    let started = Instant::now();
    let reply = three.peers[leader]
        .rest("POST", &format!("/pins/{}", cid(2)))
        .await;
    assert_eq!(reply.status, 500, "{}", reply.text());
    assert!(
        started.elapsed() < Duration::from_secs(45),
        "{:?}",
        started.elapsed()
    );
    // Committed pins can still be read without a quorum.
    assert_eq!(pinned_cids(&three.peers[leader]).await.len(), 1);
    let logged = three.peers[leader].logged("members answer");
    assert_eq!(
        logged.len(),
        n_logged_before + 1,
        "{}",
        three.peers[leader].log()
    );
    for n in (0..3).filter(|n| *n != leader) {
        three.peers[n].start().await;
    }
    three.wait_for_leader().await;
    assert_eq!(
        three.peers[leader]
            .rest("POST", &format!("/pins/{}", cid(3)))
            .await
            .status,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn members_can_join_leave_and_be_removed_except_the_last() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut first = Peer::init_raft(&daemon, SECRET, |_| {});
    first.start().await;
    eventually("the peer is the leader", async || {
        health(&first).await["state"] == "leader"
    })
    .await
    .unwrap();
    for n in 0..20 {
        assert_eq!(
            first
                .rest("POST", &format!("/pins/{}", cid(n)))
                .await
                .status,
            200
        );
    }
    let refused = first
        .rest("DELETE", &format!("/peers/{}", first.id()))
        .await;
    assert_eq!(refused.status, 500, "{}", refused.text());

    let addr = first.addr();
    let mut joiners = Vec::new();
    for leaves in [false, true] {
        let mut peer = Peer::init_raft(&daemon, SECRET, |config| {
            config["cluster"]["leave_on_shutdown"] = leaves.into();
        });
        peer.start_with(&["--bootstrap", &addr]).await;
        eventually("the peer has the pinset", async || {
            pinned_cids(&peer).await.len() == 20
        })
        .await
        .unwrap();
        joiners.push(peer);
    }
    let n_members = async || health(&first).await["members"].as_array().unwrap().len();
    eventually("all three are members", async || n_members().await == 3)
        .await
        .unwrap();

    // Stop the member that has `leave_on_shutdown`. It must be ready first, or it would exit
    // without leaving.
    eventually("the peer is ready", async || {
        !joiners[1].logged("IPFS Cluster is READY").is_empty()
    })
    .await
    .unwrap();
    assert!(joiners[1].stop().await.success());
    let has_left = eventually("the peer has left the cluster", async || {
        n_members().await == 2
    })
    .await;
    has_left
        .unwrap_or_else(|missing| panic!("{missing}\n{}\n---\n{}", joiners[1].log(), first.log()));
    assert!(joiners[1].path("raft.old.0").exists() && !joiners[1].path("raft").exists());

    // A removed member stops by itself and keeps its Raft directory as a backup.
    let removed = first
        .rest("DELETE", &format!("/peers/{}", joiners[0].id()))
        .await;
    assert_eq!(removed.status, 204, "{}", removed.text());
    assert!(
        joiners[0].wait_for_exit().await.success(),
        "{}",
        joiners[0].log()
    );
    let has_backup = joiners[0].path("raft.old.0").exists() && !joiners[0].path("raft").exists();
    assert!(has_backup, "{}", joiners[0].log());
    assert_eq!(n_members().await, 1);
    assert_eq!(
        first
            .rest("POST", &format!("/pins/{}", cid(30)))
            .await
            .status,
        200
    );
    assert_eq!(pinned_cids(&first).await.len(), 21);
}

#[tokio::test(flavor = "multi_thread")]
async fn pinset_survives_export_cleanup_and_import() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init_raft(&daemon, SECRET, |_| {});
    peer.start().await;
    for n in 0..30 {
        assert_eq!(
            peer.rest("POST", &format!("/pins/{}?name=n{n}", cid(n)))
                .await
                .status,
            200
        );
    }
    let before = peer.pins().await;
    assert!(peer.stop().await.success());
    let file = peer.path("export").display().to_string();
    for args in [
        &["state", "export", "-f", &file][..],
        &["state", "cleanup", "-f"],
        &["state", "import", "-f", &file],
    ] {
        let output = peer.service(args);
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    assert!(peer.path("raft.old.0").exists());
    peer.start().await;
    assert_eq!(peer.pins().await, before);
    eventually("the peer is the leader", async || {
        health(&peer).await["state"] == "leader"
    })
    .await
    .unwrap();
    assert_eq!(
        peer.rest("POST", &format!("/pins/{}", cid(99)))
            .await
            .status,
        200
    );
    assert_eq!(peer.pins().await.len(), 31);
}

#[tokio::test(flavor = "multi_thread")]
async fn cron_jobs_succeed_beside_a_stopped_member() {
    let mut three = start_three().await;
    let leader = three.wait_for_leader().await;
    let stopped = (leader + 1) % 3;
    assert!(three.peers[stopped].stop().await.success());

    let (code, stdout, stderr) = ctl(&three.peers[leader], &["ipfs", "gc"]);
    assert_eq!((code, stderr.as_str()), (Some(0), ""), "{stdout}");
    assert!(stdout.contains("ERROR"), "{stdout}");

    for job in [&["status", "--filter", "error"][..], &["recover"]] {
        let (code, _, stderr) = ctl(&three.peers[leader], job);
        assert_eq!(code, Some(0), "{stderr}");
        assert!(stderr.contains("failed to dial"), "{stderr}");
    }
}

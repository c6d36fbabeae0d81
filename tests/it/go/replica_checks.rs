//! Tests that a replica on a Go peer is read before it is relied on, with a real Kubo daemon.

use std::ffi::{OsStr, OsString};

use ::kubo::{AnyCid, BatchWalk, WalkError};
use base::task::Tasks;
use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::{Pin, PinOptions, parse_cid};
use net::{BlockResponse, DirectReader};
use test_support::kubo::{self, Kubo};
use test_support::{Members, Peer, SECRET, eventually, program, set_member, tolerate_stalls};

use super::cluster::go_service;
use crate::programs::ctl::ctl;
use crate::replicas::lost_blocks::chunks;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    None,
    Missing,
    Changed,
}

const DAMAGES: [Damage; 3] = [Damage::Missing, Damage::Changed, Damage::None];

/// Adds a file of nine chunks, damages one of them, and returns the CID.
async fn add(daemon: &Kubo, seed: usize, hash: &str, damage: Damage) -> String {
    let before = chunks(&daemon.blocks());
    let content = (0..290_000).flat_map(|n| (n + (seed << 20)).to_le_bytes());
    let files = vec![content.collect()];
    let added = daemon.rpc.send("add", &[("hash", hash)], files).await;

    let after = chunks(&daemon.blocks());
    let chunk = after.iter().find(|file| !before.contains(file)).unwrap();
    match damage {
        Damage::None => {}
        Damage::Missing => std::fs::remove_file(chunk).unwrap(),
        Damage::Changed => {
            let mut data = std::fs::read(chunk).unwrap();
            data[1000] ^= 1;
            std::fs::write(chunk, data).unwrap();
        }
    }
    added[0]["Hash"].as_str().unwrap().to_owned()
}

async fn find_damage(reader: &mut DirectReader, root: &str) -> Damage {
    let pin = Pin::with_options(parse_cid(root).unwrap(), PinOptions::default());
    let mut walk = BatchWalk::new(&pin);
    loop {
        let batch = walk.next_batch().unwrap();
        if batch.is_empty() {
            return Damage::None;
        }

        let wanted: Vec<_> = batch.iter().map(AnyCid::to_bytes).collect();
        let mut blocks = Vec::new();
        for response in reader.read(&wanted).await.unwrap() {
            match response {
                BlockResponse::Block(data) => blocks.push(data),
                BlockResponse::Absent(_) => return Damage::Missing,
            }
        }

        match walk.accept(batch, blocks) {
            Ok(_) => {}
            Err(WalkError::Corrupt(_)) => return Damage::Changed,
            Err(cause) => panic!("{cause}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_bitswap_connection_shows_each_kind_of_damage() {
    let Some(kubo) = kubo::program() else { return };
    let daemon = Kubo::start(&kubo, "127.0.0.1", |_| {}).await;
    let tasks = Tasks::new();
    let connected = DirectReader::connect(daemon.peer, &daemon.addrs, &tasks).await;
    let mut reader = connected.unwrap();

    for hash in ["sha2-256", "blake3"] {
        for (seed, damage) in DAMAGES.into_iter().enumerate() {
            let root = add(&daemon, seed, hash, damage).await;
            assert_eq!(find_damage(&mut reader, &root).await, damage, "{hash}");
            assert!(reader.is_ready());
        }
    }
}

fn member(program: OsString, fake: &FakeKubo, daemon: &Kubo) -> Peer {
    Peer::init_program(program, fake, |config| {
        set_member(config, SECRET);
        tolerate_stalls(config);
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = daemon.rpc.addr().into();
    })
}

/// Starts a Rust peer with the daemon `here`, and a Go peer with the daemon `there`.
async fn start_pair(go: &OsStr, here: &Kubo, there: &Kubo) -> Members {
    let mut members = Members::init(2, |at, fake| match at {
        0 => member(program(), fake, here),
        _ => member(go.to_owned(), fake, there),
    })
    .await;
    members.start_and_wait_for_metrics(&[0, 1]).await;
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_keeps_each_copy_whose_replica_on_a_go_peer_is_damaged() {
    let Some(go) = go_service() else { return };
    let Some(kubo) = kubo::program() else { return };
    let here = Kubo::start(&kubo, "127.0.0.1", |_| {}).await;
    let there = Kubo::start(&kubo, "127.0.0.1", |_| {}).await;
    let mut members = start_pair(&go, &here, &there).await;
    let peer = &members.peers[0];

    let mut roots = Vec::new();
    for (seed, damage) in DAMAGES.into_iter().enumerate() {
        add(&here, seed, "sha2-256", Damage::None).await;
        let root = add(&there, seed, "sha2-256", damage).await;
        let path = format!("/pins/{root}?replication-min=1&replication-max=2");
        assert_eq!(peer.rest("POST", &path).await.status, 200);
        roots.push(root);
    }

    let drain = format!("/peers/{}/drain", members.ids[0]);
    assert!(peer.rest("POST", &drain).await.status < 300);
    let is_kept = async |root: &str| here.rpc.call_raw("pin/ls", &[("arg", root)]).await.is_ok();
    let has_checked_all = async || {
        let log = peer.log();
        log.contains("does not serve the block")
            && log.contains("does not match its hash")
            && !is_kept(&roots[2]).await
    };
    let checked = eventually("all replicas are checked", has_checked_all).await;
    checked.unwrap_or_else(|missing| panic!("{missing}\n{}", members.logs()));

    let safe_to_stop = format!("/peers/{}/safe-to-stop", members.ids[0]);
    let at_risk = peer.rest("GET", &safe_to_stop).await.text();
    for root in &roots[..2] {
        assert!(is_kept(root).await);
        assert!(at_risk.contains(root), "{at_risk}");
    }

    // Without a drain, only what the peer has stored can keep these reports true.
    assert!(peer.rest("DELETE", &drain).await.status < 300);
    members.peers[0].stop().await;
    members.peers[0].start().await;
    for (path, text) in [
        ("/health/audit", "does not match its hash"),
        ("/health/summary", "has lost content"),
    ] {
        let is_reported = async || {
            members.peers[0]
                .rest("GET", path)
                .await
                .text()
                .contains(text)
        };
        eventually(path, is_reported).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_reveals_a_corrupt_go_replica_and_a_restore_succeeds_only_by_repairing_it() {
    let Some(go) = go_service() else { return };
    let Some(kubo) = kubo::program() else { return };
    let here = Kubo::start(&kubo, "127.0.0.1", |_| {}).await;
    let there = Kubo::start(&kubo, "127.0.0.1", |_| {}).await;
    let members = start_pair(&go, &here, &there).await;
    let peer = &members.peers[0];

    let root = add(&here, 0, "sha2-256", Damage::None).await;
    let succeed = |line: String| {
        let output = ctl(peer, &line.split(' ').collect::<Vec<_>>());
        assert_eq!(output.0, Some(0), "{line}: {output:?}");
    };
    let pin_on = |at: usize| {
        let holder = &members.ids[at];
        succeed(format!(
            "pin add --wait --replication 1 --allocations {holder} {root}"
        ));
    };

    let archive = peer.path("archive").display().to_string();
    pin_on(0);
    succeed(format!("archive create {archive}"));
    succeed(format!("pin rm --wait {root}"));
    let is_collected = async || {
        here.rpc.call_raw("repo/gc", &[]).await.is_ok() && chunks(&here.blocks()).is_empty()
    };
    eventually("the good copy is gone", is_collected)
        .await
        .unwrap();

    add(&there, 0, "sha2-256", Damage::Changed).await;
    pin_on(1);

    let copy = peer.path("copy").display().to_string();
    assert_ne!(ctl(peer, &["get", &root, &copy]).0, Some(0));
    let is_reported = async || ctl(peer, &["status", &root]).1.contains("match its hash");
    eventually("the damage is reported", is_reported)
        .await
        .unwrap();

    let restore = ctl(peer, &["archive", "restore", "--allow-public", &archive]);
    let tasks = Tasks::new();
    let reader = DirectReader::connect(there.peer, &there.addrs, &tasks).await;
    let damage = find_damage(&mut reader.unwrap(), &root).await;
    assert_eq!(restore.0 == Some(0), damage == Damage::None, "{restore:?}");
}

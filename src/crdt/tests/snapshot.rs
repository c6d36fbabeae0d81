//! Tests snapshot transfers between CRDT peers, each with its own libp2p swarm.

use std::time::Instant as StdInstant;

use consensus_suite::{cid, pin};
use store::{Table, kv};

use super::Peer;
use super::replication::{Member, TIMEOUT, trusting, wait_for_convergence};
use super::slow_link::SlowLink;
use crate::commands::HistoryCmd;
use crate::core::{Event, State};
use crate::protocol::set_pb;
use crate::snapshot::{diff, response};
use crate::transaction::apply_effects;
use crate::*;

impl Member {
    /// Waits until this member has merged all ancestors of its heads. Tests need this before an
    /// unpin, which only removes the versions of a pin that have arrived.
    pub(super) async fn wait_until_caught_up(&self) {
        let mut walking = self.peer.crdt.walking.clone();
        tokio::time::timeout(TIMEOUT, walking.wait_for(Option::is_none))
            .await
            .unwrap()
            .unwrap();
    }

    /// Enters compacted mode and waits until all blocks except the heads have been deleted.
    async fn compact_history(&self) {
        for history in [
            HistoryCmd::EnableCompaction,
            HistoryCmd::Compact { n_kept: 0 },
        ] {
            self.peer
                .crdt
                .commands
                .send(Cmd::History(history))
                .await
                .unwrap();
        }
        let n_heads = self.peer.crdt.heads().len() as u64;
        let removed = async {
            while self.peer.db.len(Table::Blocks).unwrap() > n_heads {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, removed)
            .await
            .expect("old nodes are removed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_peer_installs_snapshot_from_compacted_peer() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    for n in 0..50 {
        first.pin(n).await;
    }
    first.unpin(7).await;
    first.compact_history().await;
    let mut second = Member::start(config::Crdt::default(), &[&first]).await;
    let mut n_pinned = 0;
    while n_pinned < 49 {
        let event = tokio::time::timeout(TIMEOUT, second.peer.events.recv()).await;
        n_pinned += usize::from(matches!(
            event.expect("all pins arrive"),
            Some(PinsetEvent::Pinned(_))
        ));
    }
    wait_for_convergence(&[&first, &second]).await;
    // Both peers can still write and replicate after the snapshot transfer.
    second.unpin(8).await;
    first.pin(7).await;
    wait_for_convergence(&[&first, &second]).await;
    assert_eq!(first.peer.pins().await, 49);
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_offline_during_compaction_keeps_its_own_writes() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let second = Member::start(config::Crdt::default(), &[&first]).await;
    for n in 0..10 {
        first.pin(n).await;
    }
    wait_for_convergence(&[&first, &second]).await;
    let dir = second.stop().await;
    // Each peer pins and unpins while the two are disconnected.
    let alone = Peer::start_in(dir.path(), config::Crdt::default(), None);
    alone.crdt.log_pin(pin(20, "")).await.unwrap();
    alone.crdt.log_unpin(pin(1, "")).await.unwrap();
    alone.stop().await;
    first.unpin(2).await;
    first.pin(21).await;
    first.pin(3).await;
    first.compact_history().await;
    let second = Member::start_in(dir, config::Crdt::default(), &[&first]).await;
    wait_for_convergence(&[&first, &second]).await;
    let is_pinned = |n| first.peer.crdt.pinset().contains(&cid(n)).unwrap();
    assert_eq!(
        [1, 2, 3, 20, 21].map(is_pinned),
        [false, false, true, true, true]
    );
    assert_eq!(first.peer.pins().await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_that_ask_each_other_for_a_snapshot_at_the_same_moment_converge() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let link = SlowLink::to(&first).await;
    let dir = tempfile::TempDir::new().unwrap();
    let addrs = vec![link.addr.clone()];
    let second = Member::start_dialling(dir, config::Crdt::default(), addrs).await;
    first.pin(0).await;
    wait_for_convergence(&[&first, &second]).await;

    link.pause();
    for (member, pins) in [(&first, 1..4), (&second, 4..7)] {
        for n in pins {
            member.pin(n).await;
        }
        member.compact_history().await;
    }
    link.resume();

    wait_for_convergence(&[&first, &second]).await;
    assert_eq!(first.peer.pins().await, 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_peer_is_not_a_snapshot_source() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let untrusted = Member::start(config::Crdt::default(), &[&first]).await;
    let trusted = first.network.local_peer();
    let selective = Member::start(trusting(&[trusted]), &[&first, &untrusted]).await;
    first.pin(1).await;
    wait_for_convergence(&[&first, &untrusted, &selective]).await;
    let (parts, _parts) = mpsc::channel(1);
    let trust = Arc::clone(&selective.peer.crdt.trust);
    let db = selective.peer.db.clone();
    let digests = Arc::default();
    let snapshot_client = SnapshotClient {
        network: selective.network.clone(),
        trust,
        installer: Installer(parts),
        db,
        digests,
    };
    // The pin can arrive before both connections are open and the protocols of their peers are
    // known.
    let connected = async {
        while !selective
            .network
            .connected_peers()
            .contains(&untrusted.network.local_peer())
            || snapshot_client.snapshot_sources().is_empty()
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, connected)
        .await
        .expect("both peers are connected");
    assert_eq!(snapshot_client.snapshot_sources(), [trusted]);
}

/// Rewrites `n_pins` pins in batches, and then compacts the history.
fn rewrite(db: &Db, n_pins: u64, round: u64) {
    let mut state = kv::read(db, State::load).unwrap();
    let mut step = |events: &mut dyn Iterator<Item = (String, Vec<u8>)>| {
        kv::write(db, |t| {
            for (key, value) in events {
                let event = Event::Queue {
                    key: &key,
                    value: Some(&value),
                    is_journalled: false,
                };
                let effects = state.handle(event, t.as_read())?;
                effects.apply(t)?;
            }
            state.handle(Event::Commit, t.as_read())?.apply(t)?;
            Ok::<_, crate::core::Error>(())
        })
        .unwrap();
    };
    let name = format!("round {round}");
    let mut pins = (0..n_pins)
        .map(|n| (key::of_cid(&cid(n)), pin_pb::encode(&pin(n, &name))))
        .peekable();
    while pins.peek().is_some() {
        step(&mut pins.by_ref().take(10_000));
    }
    let mut next = Some(Event::Compact(0));
    while let Some(event) = next.take() {
        let effects = kv::write(db, |t| {
            let effects = state.handle(event, t.as_read())?;
            apply_effects(&effects, t)?;
            Ok::<_, crate::core::Error>(effects)
        });
        next = effects.unwrap().more.then_some(Event::Continue);
    }
}

/// To run this test as a benchmark:
/// `CRDT_PINS=10000000 CRDT_REWRITES=10 cargo test -p cluster_crdt --release large_snapshot --
/// --nocapture`
#[tokio::test(flavor = "multi_thread")]
async fn new_peer_installs_large_snapshot() {
    let number = |name| {
        std::env::var(name)
            .ok()
            .and_then(|text: String| text.parse().ok())
    };
    let n_pins = number("CRDT_PINS").unwrap_or(12_000_u64);
    let n_rewrites = number("CRDT_REWRITES").unwrap_or(1_u64);
    let dir = tempfile::TempDir::new().unwrap();
    {
        let db = Db::open(dir.path(), 1 << 40).unwrap();
        let lean = kv::write(&db, |t| {
            let effects = State::load(t.as_read())?.handle(Event::Lean(true), t.as_read())?;
            effects.apply(t)?;
            Ok::<_, crate::core::Error>(())
        });
        lean.unwrap();
        for round in 0..=n_rewrites {
            let begun = StdInstant::now();
            rewrite(&db, n_pins, round);
            let per_pin = db.size_bytes().unwrap() / n_pins;
            eprintln!(
                "round {round}: {:.1?}, {per_pin} bytes a pin",
                begun.elapsed()
            );
        }
        kv::write(&db, |t| t.clear(Table::Pending)).unwrap();
    }
    let first = Member::start_in(dir, config::Crdt::default(), &[]).await;
    let begun = StdInstant::now();
    let mut second = Member::start(config::Crdt::default(), &[&first]).await;
    let mut n_pinned = 0;
    while n_pinned < n_pins {
        let event = tokio::time::timeout(TIMEOUT, second.peer.events.recv()).await;
        match event.expect("all pins arrive") {
            Some(PinsetEvent::Pinned(_)) => n_pinned += 1,
            Some(PinsetEvent::ManyPinned { is_over: true }) => break,
            _ => {}
        }
    }
    second.wait_for_heads(&first.peer.crdt.heads()).await;
    let took = begun.elapsed();
    let per_pin = second.peer.db.size_bytes().unwrap() / n_pins;
    eprintln!("{n_pins} pins on a fresh peer after {took:.1?}, {per_pin} bytes a pin");
    assert_eq!(second.peer.db.len(Table::Values).unwrap(), n_pins);
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_streams_of_untrusted_peers_do_not_block_snapshots() {
    use futures::AsyncWriteExt as _;
    let trusted = Member::start(config::Crdt::default(), &[]).await;
    let server = Member::start(trusting(&[trusted.network.local_peer()]), &[&trusted]).await;
    server.pin(1).await;
    wait_for_convergence(&[&server, &trusted]).await;

    let id = server.network.local_peer();
    let mut held = Vec::new();
    for _ in 0..5 {
        let stranger = Member::start(config::Crdt::default(), &[&server]).await;
        let mut streams = Vec::new();
        // Open libp2p streams that never send a request. If the server served streams in arrival
        // order, these would block its four request slots for much longer than the test's timeout.
        for _ in 0..16 {
            let (mut stream, _) = stranger
                .network
                .open(id, &[set_pb::PROTOCOL])
                .await
                .unwrap();
            stream.flush().await.unwrap();
            streams.push(stream);
        }
        held.push((stranger, streams));
    }

    assert_eq!(
        response::fetch_digests(&trusted.network, id)
            .await
            .unwrap()
            .len(),
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn large_pins_reach_a_member_as_nodes_and_in_a_snapshot() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let second = Member::start(config::Crdt::default(), &[&first]).await;
    // All three versions of the pin stay live and form one entry of the snapshot.
    for letter in ["a", "b", "c"] {
        first
            .peer
            .crdt
            .log_pin(pin(1, &letter.repeat(3_000_000)))
            .await
            .unwrap();
    }
    first.pin(2).await;
    wait_for_convergence(&[&first, &second]).await;
    second.stop().await;
    first.compact_history().await;
    let third = Member::start(config::Crdt::default(), &[&first]).await;
    wait_for_convergence(&[&first, &third]).await;
    third.wait_until_caught_up().await;
    third.unpin(1).await;
    wait_for_convergence(&[&first, &third]).await;
    assert_eq!(first.peer.pins().await, 1);
}

/// Starts a member whose database has all these versions of pins as live adds.
async fn member_with(versions: impl IntoIterator<Item = (u64, String)>) -> Member {
    let dir = tempfile::TempDir::new().unwrap();
    let db = Db::open(dir.path(), 1 << 30).unwrap();
    let written = kv::write(&db, |t| {
        let mut state = State::load(t.as_read())?;
        for (n, name) in versions {
            let key = key::of_cid(&cid(n));
            let value = pin_pb::encode(&pin(n, &name));
            state
                .handle(
                    Event::Put {
                        key: &key,
                        value: &value,
                    },
                    t.as_read(),
                )?
                .apply(t)?;
        }
        Ok::<_, crate::core::Error>(())
    });
    written.unwrap();
    drop(db);
    Member::start_in(dir, config::Crdt::default(), &[]).await
}

/// Sends an encoded snapshot request and returns the raw frames of the response.
async fn frames(requester: &Member, server: &Member, request: &[u8]) -> Vec<Vec<u8>> {
    use futures::AsyncWriteExt as _;
    let (mut stream, _) = requester
        .network
        .open(server.network.local_peer(), &[set_pb::PROTOCOL])
        .await
        .unwrap();
    stream.write_all(request).await.unwrap();
    stream.close().await.unwrap();
    let mut frames = Vec::new();
    while let Some(frame) = node_stream::read_length_prefixed(&mut stream, set_pb::MAX_FRAME_BYTES)
        .await
        .unwrap()
    {
        frames.push(frame);
    }
    frames
}

fn all_rows() -> Vec<u8> {
    set_pb::Request::Rows {
        ranges: vec![String::new()],
        after: String::new(),
    }
    .encode()
}

#[tokio::test(flavor = "multi_thread")]
async fn many_versions_and_large_values_travel_in_small_frames() {
    let often = (0..150).map(|round| (1, format!("{round:060000}")));
    let first = member_with(often.chain([
        (2, "a".repeat(9 << 20)),
        (3, String::new()),
        (4, String::new()),
    ]))
    .await;
    first.compact_history().await;
    let second = Member::start(config::Crdt::default(), &[&first]).await;
    wait_for_convergence(&[&first, &second]).await;
    let id = first.network.local_peer();
    second.wait_until_caught_up().await;
    assert_eq!(
        second.peer.crdt.differing(id).await.unwrap(),
        Some(Vec::new())
    );
    let split = frames(&second, &first, &all_rows()).await;
    assert!(
        split
            .iter()
            .all(|frame| frame.len() <= set_pb::FRAGMENT_BYTES + 8)
    );

    // The diff must count an entry that is split across frames as one key.
    let alone = Member::start(config::Crdt::default(), &[]).await;
    let keys = diff::keys(&second.network, &alone.peer.db, &Arc::default(), id)
        .await
        .unwrap();
    assert_eq!(keys.unwrap().len(), 4);

    // The unpin only removes the pin everywhere if the snapshot delivered every version.
    second.unpin(1).await;
    wait_for_convergence(&[&first, &second]).await;
    assert_eq!(first.peer.pins().await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_for_a_header_or_for_unsplit_frames_is_refused() {
    let server = member_with([(1, String::new())]).await;
    let requester = Member::start(trusting(&[PeerId::random()]), &[&server]).await;

    // The header with and without the flag, and then rows and digests without it.
    for request in ["7801", "", "08011a00", "0802"] {
        let mut frames = frames(&requester, &server, &hex::decode(request).unwrap()).await;

        assert_eq!(frames.len(), 1, "{request}");
        let frame = set_pb::Frame::decode(&frames.remove(0).into()).unwrap();
        assert!(
            matches!(&frame, set_pb::Frame::Refused(reason) if reason.contains("0.4.0 or newer")),
            "{request}: {frame:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_confirms_only_merged_heads_to_trusted_peers_and_commits_its_batch_first() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let mut config = trusting(&[first.network.local_peer()]);
    config.batching.max_batch_size = 1000;
    config.batching.max_batch_age = cluster_types::go::time::Duration::from_secs(3600);
    let second = Member::start(config, &[&first]).await;
    let id = second.network.local_peer();
    first.pin(1).await;
    wait_for_convergence(&[&first, &second]).await;
    let heads = first.peer.crdt.heads();
    second.unpin(1).await;
    assert!(
        confirm::request_confirmation(&first.network, id, &[crdt_pb::node_cid(b"unknown")])
            .await
            .is_err()
    );
    let theirs = confirm::request_confirmation(&first.network, id, &heads)
        .await
        .unwrap();
    assert!(theirs != heads && theirs == second.peer.crdt.heads());

    let untrusted = Member::start(config::Crdt::default(), &[&second]).await;
    wait_for_convergence(&[&second, &untrusted]).await;
    assert!(
        confirm::request_confirmation(&untrusted.network, id, &heads)
            .await
            .is_err()
    );
}

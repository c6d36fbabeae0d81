//! Counts the bytes that peers exchange, which must not grow with the history or with the number of
//! writers. `benches/compare/growth` measures the same at full size.

use consensus_suite::{cid, pin};
use store::{Table, kv};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::MAP;
use super::replication::{Member, TIMEOUT, trusting, wait_for_convergence};
use crate::core::deferred::DeferredHistory;
use crate::core::{Event, State};
use crate::*;

/// Number of pins that a history leaves.
const N_PINS: u64 = 2000;

/// A number of changes that makes a new member defer the old ones.
const LONG_HISTORY: u64 = 20_000;

/// Writes one DAG node for each of the pins, and compacts the history.
fn write_history(dir: &TempDir, name: &str, pins: impl Iterator<Item = u64>) {
    let db = Db::open(dir.path(), MAP).unwrap();
    let written = kv::write(&db, |transaction| {
        let mut state = State::load(transaction.as_read())?;
        let mut handle = |event: Event<'_>| {
            let effects = state.handle(event, transaction.as_read())?;
            effects.apply(transaction)?;
            Ok::<_, core::Error>(effects.more)
        };

        handle(Event::Lean(true))?;
        for n in pins {
            let key = &key::of_cid(&cid(n));
            let value = &pin_pb::encode(&pin(n, name));
            handle(Event::Put { key, value })?;
        }

        let mut has_more = handle(Event::Compact(0))?;
        while has_more {
            has_more = handle(Event::Continue)?;
        }
        Ok::<_, core::Error>(())
    });
    written.unwrap();
}

async fn founder(n_changes: u64, config: config::Crdt) -> Member {
    let dir = TempDir::new().unwrap();
    write_history(&dir, "old", (0..n_changes).map(|n| n % N_PINS));
    Member::start_in(dir, config, &[]).await
}

impl Member {
    /// Returns the bytes that this member has sent and received for nodes and snapshots.
    fn n_transferred(&self) -> i64 {
        let mut protocols = self.network.bandwidth();
        protocols.retain(|protocol, _| protocol.starts_with("/ipfs-cluster-rs/"));
        protocols
            .values()
            .map(|one| one.total_in + one.total_out)
            .sum()
    }

    fn has_deferred(&self) -> bool {
        let deferred = kv::read(&self.peer.db, DeferredHistory::load);
        deferred.unwrap().is_some()
    }

    async fn wait_for_old_hashes(&self) {
        let downloaded = async {
            while self.has_deferred() {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(TIMEOUT, downloaded).await.unwrap();
    }

    async fn wait_for_pins(&self, n_pins: usize) {
        let arrived = async {
            while self.peer.pins().await != n_pins {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(TIMEOUT, arrived).await.unwrap();
    }

    async fn catch_up_with(&self, other: &Self) {
        wait_for_convergence(&[self, other]).await;
        self.wait_until_caught_up().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_joins_and_returns_cheaply_and_outlives_a_new_history() {
    let config = || trusting(&[PeerId::random()]);
    let first = founder(LONG_HISTORY, config()).await;
    let follower = Member::start(config::Crdt::default(), &[&first]).await;
    follower.catch_up_with(&first).await;

    let n_bytes = follower.n_transferred();
    assert!(n_bytes < 600_000, "joining took {n_bytes} bytes");
    follower.wait_for_old_hashes().await;

    let follower_dir = follower.stop().await;
    let first_dir = first.stop().await;
    write_history(&first_dir, "new", N_PINS - 5..N_PINS + 5);
    let first = Member::start_in(first_dir, config(), &[]).await;
    let follower = Member::start_in(follower_dir, config::Crdt::default(), &[&first]).await;
    follower.catch_up_with(&first).await;

    let n_bytes = follower.n_transferred();
    assert!(n_bytes < 40_000, "ten changes took {n_bytes} bytes");

    // After the import of a backup, the trusted peer writes a new history from the lowest height.
    first.stop().await;
    let follower_dir = follower.stop().await;
    let restored = Member::start(config(), &[]).await;
    restored.pin(N_PINS + 5).await;
    let follower = Member::start_in(follower_dir, config::Crdt::default(), &[&restored]).await;
    follower.wait_for_pins(N_PINS as usize + 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_write_survives_the_founder_and_brings_back_no_deleted_pin() {
    let first = founder(10, config::Crdt::default()).await;
    let absent = Member::start(config::Crdt::default(), &[&first]).await;
    absent.catch_up_with(&first).await;
    let absent_dir = absent.stop().await;
    write_history(&absent_dir, "late", N_PINS..N_PINS + 3);

    first.unpin(7).await;
    let first_dir = first.stop().await;
    write_history(&first_dir, "old", (0..LONG_HISTORY).map(|n| 10 + n % 10));
    let first = Member::start_in(first_dir, config::Crdt::default(), &[]).await;
    let successor = Member::start(config::Crdt::default(), &[&first]).await;
    successor.catch_up_with(&first).await;
    successor.wait_for_old_hashes().await;
    assert!(successor.peer.db.len(Table::Merged).unwrap() >= LONG_HISTORY);
    first.stop().await;

    let absent = Member::start_in(absent_dir, config::Crdt::default(), &[&successor]).await;
    successor.wait_for_pins(22).await;
    absent.wait_for_pins(22).await;
    absent.catch_up_with(&successor).await;
    assert!(!absent.peer.crdt.pinset().contains(&cid(7)).unwrap());
    assert_eq!(absent.peer.pins().await, 22);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writers_resend_no_history() {
    const N_ROUNDS: u64 = 40;

    let mut members: Vec<Member> = Vec::new();
    for _ in 0..4 {
        let known: Vec<&Member> = members.iter().collect();
        let member = Member::start(config::Crdt::default(), &known).await;
        members.push(member);
    }
    let members: Vec<&Member> = members.iter().collect();
    members[0].pin(0).await;
    wait_for_convergence(&members).await;

    for round in 1..=N_ROUNDS {
        let writes = members.iter().zip(0..);
        futures::future::join_all(writes.map(|(member, n)| member.pin(round * 4 + n))).await;
        sleep(Duration::from_millis(20)).await;
    }
    for member in &members[1..] {
        members[0].catch_up_with(member).await;
    }

    // Each of the four peers receives and serves three nodes in a round.
    let n_bytes: i64 = members.iter().map(|member| member.n_transferred()).sum();
    let per_node = n_bytes.cast_unsigned() / (N_ROUNDS * 4 * 3 * 2);
    assert!(per_node < 1000, "{per_node} bytes for each node");
}

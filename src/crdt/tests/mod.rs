//! Tests of a single CRDT peer on a real database. The submodules test several peers together.

mod growth;
mod replication;
mod slow_link;
mod snapshot;

use std::path::Path;
use std::process::{Command, Stdio};

use base::task::GRACE;
use cluster_types::go::time::Duration as GoDuration;
use consensus_suite::{Subject, cid, next_event, pin};
use store::Table;
use tempfile::TempDir;
use wire::crdt_pb;

use crate::*;

const MAP: u64 = 1 << 30;

struct Peer {
    crdt: Arc<Crdt>,
    events: mpsc::Receiver<PinsetEvent>,
    tasks: Tasks,
    db: Db,
}

impl Peer {
    fn start(dir: &Path, config: config::Crdt) -> Self {
        Self::start_in(dir, config, None)
    }

    fn start_in(dir: &Path, config: config::Crdt, network: Option<Network>) -> Self {
        let peer = network
            .as_ref()
            .map_or_else(PeerId::random, Network::local_peer);
        let db = Db::open(dir, MAP).unwrap();
        let (events_tx, events) = mpsc::channel(100_000);
        let tasks = Tasks::new();
        let crdt = Crdt::start(CrdtArgs {
            config,
            peer,
            db: db.clone(),
            network,
            members: Arc::new(Vec::new),
            events: events_tx,
            tasks: tasks.clone(),
            trusted: Vec::new(),
            traits: MemberTraits::default(),
        })
        .unwrap();
        Self {
            crdt,
            events,
            tasks,
            db,
        }
    }

    /// Stops the peer in the same order as the daemon does, and closes the database.
    async fn stop(self) {
        self.crdt.stop().await.unwrap();
        self.tasks.stop();
        self.tasks.join(GRACE).await;
    }

    async fn pins(&self) -> usize {
        let mut n_pins = 0;
        let mut cursor = None;
        loop {
            let (page, next) = self.crdt.pinset().page(cursor, 10_000).unwrap();
            n_pins += page.len();
            cursor = next;
            if cursor.is_none() {
                return n_pins;
            }
        }
    }
}

fn batching(size: i64, age: GoDuration) -> config::Crdt {
    let mut config = config::Crdt::default();
    config.batching.max_batch_size = size;
    config.batching.max_batch_age = age;
    config
}

fn subject(config: config::Crdt) -> Subject {
    let dir = TempDir::new().unwrap();
    let Peer {
        crdt,
        events,
        tasks,
        ..
    } = Peer::start(dir.path(), config);
    Subject {
        consensus: crdt,
        events,
        guard: Box::new((dir, tasks)),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_the_suite() {
    consensus_suite::run(|| subject(config::Crdt::default())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_the_suite_in_batches_of_one() {
    consensus_suite::run(|| subject(batching(1, GoDuration::from_secs(60)))).await;
}

#[test]
fn topic_name_matches_go() {
    for (name, known) in [
        ("ipfs-cluster", "fzhnp2UwTBkgNabrJi1VanzwgN"),
        ("test", "fzhnJ2vw7NBkaLbPXVHuw1r59o"),
        ("my-cluster", "fzhnksgSU2eXwHBS2XoLWNxDjU"),
    ] {
        assert_eq!(topic(name), known);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_and_heads_survive_restart() {
    let dir = TempDir::new().unwrap();
    let peer = Peer::start(dir.path(), config::Crdt::default());
    for n in 0..20 {
        peer.crdt.log_pin(pin(n, "kept")).await.unwrap();
    }
    let heads = peer.crdt.heads();
    peer.stop().await;
    let peer = Peer::start(dir.path(), config::Crdt::default());
    assert_eq!(peer.pins().await, 20);
    assert_eq!(peer.crdt.heads(), heads);
    let block = store::blocks::load(&peer.db, &heads[0]).unwrap().unwrap();
    assert_eq!(crdt_pb::decode_node(&block).unwrap().delta.priority, 20);
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pins_share_nodes() {
    let dir = TempDir::new().unwrap();
    let mut peer = Peer::start(dir.path(), config::Crdt::default());
    let writes = (0..500).map(|n| peer.crdt.log_pin(pin(n, "")));
    for written in futures::future::join_all(writes).await {
        written.unwrap();
    }
    assert!(peer.db.len(Table::Blocks).unwrap() < 100);
    assert_eq!(peer.pins().await, 500);
    for _ in 0..500 {
        next_event(&mut peer.events, "one per pin").await;
    }
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_commit_preserves_write_order() {
    let dir = TempDir::new().unwrap();
    let peer = Peer::start(dir.path(), config::Crdt::default());
    let names = ["first", "second", "third"];
    for round in 0..20 {
        let pins = names.iter().map(|name| peer.crdt.log_pin(pin(round, name)));
        let unpins = (0..2).map(|_| peer.crdt.log_unpin(pin(round + 100, "")));
        let (pinned, unpinned) = tokio::join!(
            futures::future::join_all(pins),
            futures::future::join_all(unpins)
        );
        assert!(pinned.iter().chain(&unpinned).all(Result::is_ok));
        let kept = peer.crdt.pinset().get(&cid(round)).unwrap().unwrap();
        assert_eq!(kept.options.name, "third");
        let (pin, unpin) = tokio::join!(
            peer.crdt.log_pin(pin(round, "")),
            peer.crdt.log_unpin(pin(round, ""))
        );
        assert!(pin.is_ok() && unpin.is_ok());
        assert!(peer.crdt.pinset().get(&cid(round)).unwrap().is_none());
    }
    // Deletes of absent keys create no DAG node. So each of the 20 iterations creates at most five
    // DAG nodes: one for each of its four pins, and one for the unpin that removes a pin.
    assert!(peer.db.len(Table::Blocks).unwrap() <= 20 * 5);
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sequential_writes_create_one_node_each() {
    let dir = TempDir::new().unwrap();
    let peer = Peer::start(dir.path(), config::Crdt::default());
    for n in 0..20 {
        peer.crdt.log_pin(pin(n, "")).await.unwrap();
    }
    assert_eq!(peer.db.len(Table::Blocks).unwrap(), 20);
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_is_committed_at_max_size() {
    let dir = TempDir::new().unwrap();
    let mut peer = Peer::start(dir.path(), batching(3, GoDuration::from_secs(3600)));
    peer.crdt.log_pin(pin(1, "")).await.unwrap();
    peer.crdt.log_pin(pin(2, "")).await.unwrap();
    assert_eq!(peer.pins().await, 0, "reads do not see a pending batch");
    peer.crdt.log_pin(pin(3, "")).await.unwrap();
    assert_eq!(peer.pins().await, 3);
    assert_eq!(peer.db.len(Table::Blocks).unwrap(), 1);
    next_event(&mut peer.events, "the first pin of the batch").await;
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_is_committed_at_max_age() {
    let dir = TempDir::new().unwrap();
    let mut peer = Peer::start(dir.path(), batching(1000, GoDuration(50_000_000)));
    for round in 0..3 {
        peer.crdt.log_pin(pin(round, "")).await.unwrap();
        next_event(
            &mut peer.events,
            "the batch of one pin, once it is old enough",
        )
        .await;
    }
    assert_eq!(peer.db.len(Table::Journal).unwrap(), 0);
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_commits_the_pending_batch() {
    let dir = TempDir::new().unwrap();
    let config = batching(1000, GoDuration::from_secs(3600));
    let peer = Peer::start(dir.path(), config.clone());
    peer.crdt.log_pin(pin(1, "")).await.unwrap();
    peer.stop().await;
    let peer = Peer::start(dir.path(), config);
    assert_eq!(peer.pins().await, 1);
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_batch_queue_returns_go_error_message() {
    let dir = TempDir::new().unwrap();
    let mut config = batching(1_000_000, GoDuration::from_secs(3600));
    config.batching.max_queue_size = 1;
    let peer = Peer::start(dir.path(), config);
    let writes = (0..2000).map(|n| peer.crdt.log_pin(pin(n, "")));
    let refused: Vec<_> = futures::future::join_all(writes)
        .await
        .into_iter()
        .filter_map(|written| written.err())
        .collect();
    assert!(
        !refused.is_empty(),
        "a queue of size 1 accepted 2000 concurrent writes"
    );
    assert_eq!(refused[0].to_string(), QUEUE_FULL);
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_peer_returns_go_error_message() {
    let dir = TempDir::new().unwrap();
    let peer = Peer::start(dir.path(), config::Crdt::default());
    peer.crdt.stop().await.unwrap();
    assert_eq!(
        peer.crdt.log_pin(pin(1, "")).await.unwrap_err().to_string(),
        SHUTTING_DOWN
    );
    assert_eq!(
        peer.crdt
            .rm_peer(PeerId::random())
            .await
            .unwrap_err()
            .to_string(),
        NO_REMOVAL
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_the_tasks_alone_flushes_too() {
    let dir = TempDir::new().unwrap();
    let peer = Peer::start(dir.path(), batching(10, GoDuration::from_secs(3600)));
    peer.crdt.log_pin(pin(1, "")).await.unwrap();
    peer.tasks.stop();
    peer.tasks.join(GRACE).await;
    assert_eq!(peer.pins().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn trust_follows_the_configuration() {
    let friend = PeerId::random();
    let untrusted = PeerId::random();
    let dir = TempDir::new().unwrap();
    let config = config::Crdt {
        trust_all: false,
        trusted_peers: vec![friend],
        ..config::Crdt::default()
    };
    let peer = Peer::start(dir.path(), config);
    assert!(peer.crdt.is_trusted(&friend) && peer.crdt.is_trusted(&peer.crdt.peer));
    assert!(!peer.crdt.is_trusted(&untrusted));
    assert_eq!(peer.crdt.peers().await.unwrap(), [peer.crdt.peer]);
    peer.stop().await;
}

/// Environment variable that makes a kill test act as the child process that gets killed. The value
/// is the data directory.
const CHILD_DIR_VAR: &str = "CRDT_CHILD_DIR";

/// Runs in the child process of a kill test: writes pins until the process is killed, and prints
/// the number of each acknowledged pin.
async fn write_until_killed(dir: &Path, batch_size: i64) {
    let peer = Peer::start(dir, batching(batch_size, GoDuration::from_secs(3600)));
    let writers = (0..8u64).map(|writer| {
        let crdt = Arc::clone(&peer.crdt);
        async move {
            for n in (writer * 1_000_000)..(writer + 1) * 1_000_000 {
                crdt.log_pin(pin(n, "acknowledged")).await.unwrap();
                println!("acknowledged {n}");
            }
        }
    });
    futures::future::join_all(writers).await;
}

/// Runs the test `test_name` again in a child process that writes pins, kills the child, and checks
/// its database.
async fn check_kill_loses_no_acknowledged_pin(test_name: &str, batch_size: i64) {
    use std::io::{BufRead, BufReader};

    if let Some(dir) = std::env::var_os(CHILD_DIR_VAR) {
        return write_until_killed(Path::new(&dir), batch_size).await;
    }
    let (_crate_name, module) = module_path!().split_once("::").unwrap();
    let dir = TempDir::new().unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("{module}::{test_name}"), "--nocapture"])
        .env(CHILD_DIR_VAR, dir.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut acknowledged = Vec::new();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let Ok(line) = line else { break };
        acknowledged.extend(
            line.strip_prefix("acknowledged ")
                .and_then(|n| n.parse::<u64>().ok()),
        );
        if acknowledged.len() == 300 {
            child.kill().unwrap();
        }
    }
    child.wait().unwrap();
    assert!(acknowledged.len() >= 300, "the child ended early");
    let peer = Peer::start(
        dir.path(),
        batching(batch_size, GoDuration::from_secs(3600)),
    );
    for n in acknowledged {
        assert!(
            peer.crdt.pinset().contains(&cid(n)).unwrap(),
            "pin {n} was acknowledged and is lost"
        );
    }
    peer.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_pins_survive_kill() {
    check_kill_loses_no_acknowledged_pin("acknowledged_pins_survive_kill", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batched_pins_survive_kill() {
    check_kill_loses_no_acknowledged_pin("batched_pins_survive_kill", 70).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_is_committed_before_pinset_is_readable() {
    for config in [
        config::Crdt::default(),
        batching(1000, GoDuration::from_secs(3600)),
    ] {
        let dir = TempDir::new().unwrap();
        let db = Db::open(dir.path(), MAP).unwrap();
        let key = key::of_cid(&cid(1));
        let value = pin_pb::encode(&pin(1, "left"));
        let row = [
            &[1][..],
            &(key.len() as u32).to_be_bytes(),
            key.as_bytes(),
            &value,
        ]
        .concat();
        store::kv::write(&db, |t| t.put(Table::Journal, &0u64.to_be_bytes(), &row)).unwrap();
        drop(db);
        let mut peer = Peer::start(dir.path(), config);
        assert_eq!((peer.pins().await, peer.crdt.heads().len()), (1, 1));
        next_event(&mut peer.events, "the pin of the last run").await;
        peer.stop().await;
    }
}

#[tokio::test]
async fn batches_and_replacements_of_large_pins_make_nodes_that_go_peers_can_fetch() {
    let dir = TempDir::new().unwrap();
    let peer = Peer::start(dir.path(), batching(3, GoDuration::from_secs(3600)));
    for (n, n_bytes) in [(0, 900 << 10), (1, 3500 << 10), (2, 900 << 10)] {
        peer.crdt
            .log_pin(pin(n, &"a".repeat(n_bytes)))
            .await
            .unwrap();
    }
    let replacements = (0..3).map(|n| {
        let read = peer.crdt.pinset().stored(&cid(n)).unwrap().unwrap();
        let pin = Pin {
            allocations: Some(vec![PeerId::random()]),
            ..read.pin.clone()
        };
        Replacement { read, pin }
    });
    assert_eq!(
        peer.crdt.replace(replacements.collect()).await.unwrap(),
        [true; 3]
    );
    let error = peer
        .crdt
        .log_pin(pin(3, &"a".repeat(5 << 20)))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("at most 4161536"), "{error}");
    let mut largest = 0;
    store::kv::read(&peer.db, |view| {
        view.scan(Table::Blocks, b"", None, &mut |_, row| {
            largest = largest.max(row.len());
            std::ops::ControlFlow::Continue(())
        })
    })
    .unwrap();
    assert!(
        (3500 << 10..3600 << 10).contains(&largest),
        "the largest node has {largest} bytes"
    );
    peer.stop().await;
}

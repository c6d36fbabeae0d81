//! Tests of a single-member Raft cluster and of the incarnation check, on a real database.

use std::path::Path;

use base::task::GRACE;
use cluster_compat::go::time::Duration as GoDuration;
use consensus_suite::{Subject, cid, pin};
use openraft::RaftLogReader as _;
use store::Table;
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::log::Log;
use super::network::Answer;
use super::snapshot::PassingFile;
use super::*;
use crate::protocol::{ClusterIdentity, SnapshotHead, StoredMembership};

const MAP: u64 = 1 << 30;

/// A transport for a single-member cluster, on which every request fails.
struct NoMembers;

#[async_trait]
impl Transport for NoMembers {
    fn send(&self, _: PeerId, _: Request) -> oneshot::Receiver<Answer> {
        oneshot::channel().1
    }

    async fn send_snapshot(&self, _: PeerId, _: SnapshotHead, _: PassingFile) -> Answer {
        Err("there are no other members".into())
    }
}

struct Alone {
    raft: Arc<Raft>,
    events: mpsc::Receiver<PinsetEvent>,
    tasks: Tasks,
    db: Db,
}

impl Alone {
    async fn start(folder: &Path, peer: PeerId, config: config::Raft) -> Result<Self, Error> {
        let db = Db::open(folder, MAP)?;
        let tasks = Tasks::new();
        let disk: Arc<dyn Disk> = Arc::new(Lmdb(db.clone()));
        let writes = Writes::start(&disk, &tasks);
        let gate = match Gate::open(&disk, &writes, peer).await {
            Ok(gate) => Arc::new(gate),
            Err(refused) => {
                // Wait for the writer task to end, so that the caller can open the database again.
                drop((writes, disk, db));
                tasks.stop();
                tasks.join(GRACE).await;
                return Err(refused);
            }
        };
        let (events_tx, events) = mpsc::channel(100_000);
        let raft = Raft::run(RunArgs {
            indexer: Indexer::default(),
            config,
            peer,
            disk,
            writes,
            gate,
            transport: Arc::new(NoMembers),
            is_staging: false,
            events: events_tx,
            tasks: tasks.clone(),
            pinset: Pinset::new(Arc::new(db.clone())),
        });
        Ok(Self { raft: raft.await?, events, tasks, db })
    }

    /// Stops the member and waits until the database is closed. openraft may hold the database briefly after the tasks
    /// end.
    async fn stop(self) {
        let Self { raft, events, tasks, db } = self;
        raft.stop().await.unwrap();
        tasks.stop();
        tasks.join(GRACE).await;
        drop((raft, events));
        let closed = tokio::task::spawn_blocking(move || db.close(GRACE));
        assert!(closed.await.unwrap(), "the database stays open");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_the_suite() {
    consensus_suite::run(|| {
        let folder = TempDir::new().unwrap();
        let start = Alone::start(folder.path(), PeerId::random(), config::Raft::default());
        let alone = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(start));
        let Alone { raft, events, tasks, .. } = alone.unwrap();
        Subject { consensus: raft, events, guard: Box::new((folder, tasks)) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_opens_again_for_its_own_peer_alone() {
    let (folder, peer) = (TempDir::new().unwrap(), PeerId::random());
    let alone = Alone::start(folder.path(), peer, config::Raft::default()).await.unwrap();
    for n in 0..20 {
        alone.raft.log_pin(pin(n, "kept")).await.unwrap();
    }
    alone.stop().await;
    let refused = Alone::start(folder.path(), PeerId::random(), config::Raft::default()).await.err().unwrap();
    assert!(refused.to_string().contains(&peer.to_string()), "{refused}");
    let alone = Alone::start(folder.path(), peer, config::Raft::default()).await.unwrap();
    assert_eq!(alone.raft.pinset().get(&cid(7)).unwrap().unwrap().options.name, "kept");
    alone.raft.log_pin(pin(20, "new")).await.unwrap();
    alone.stop().await;
}

/// Creates a gate on a new data directory. `known` gives the byte that fills the cluster id, and the membership's log
/// index.
async fn gate(peer: PeerId, tasks: &Tasks, known: Option<(u8, u64)>, members: &[PeerId]) -> (TempDir, Gate) {
    let folder = TempDir::new().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(Lmdb(Db::open(folder.path(), MAP).unwrap()));
    let writes = Writes::start(&disk, tasks);
    let gate = Gate::open(&disk, &writes, peer).await.unwrap();
    gate.bind(ClusterIdentity::default()).await.unwrap();
    if let Some((first, at)) = known {
        gate.learn_first(Some([first; 16]));
        let leader = openraft::CommittedLeaderId::new(1, Member(members[0]));
        let members = Membership::new(vec![members.iter().copied().map(Member).collect()], ());
        let at = LogId::new(leader, at);
        gate.keep(&StoredMembership::new(Some(at), members), &writes).await.unwrap();
    }
    (folder, gate)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_came_back_is_welcome_where_no_member_knows_that_it_left() {
    let tasks = Tasks::new();
    let (away, back) = (PeerId::random(), PeerId::random());
    let both = [away, back];
    let (_a, here) = gate(away, &tasks, Some((1, 5)), &both).await;
    let (_b, old) = gate(back, &tasks, Some((1, 5)), &both).await;
    let admits = |other: &Gate| here.admit(&back, &other.greeting(true).unwrap());
    admits(&old).unwrap();
    // A new incarnation without a later membership has lost its directory and has not been added again yet.
    for known in [None, Some((1, 0)), Some((1, 4))] {
        let (_c, lost) = gate(back, &tasks, known, &both).await;
        let refusal = admits(&lost).unwrap_err();
        assert!(refusal.contains("its raft folder is another one"), "{refusal}");
    }
    let (_d, new) = gate(back, &tasks, Some((1, 9)), &both).await;
    admits(&new).unwrap();
    admits(&old).unwrap_err();
    tasks.stop();
    tasks.join(GRACE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_of_another_cluster_is_refused_at_first_contact_in_both_protocol_versions() {
    let tasks = Tasks::new();
    let both = [PeerId::random(), PeerId::random()];
    let (_a, here) = gate(both[0], &tasks, Some((1, 5)), &both).await;
    let (_b, stranger) = gate(both[1], &tasks, Some((2, 9)), &both).await;
    let (_c, fellow) = gate(both[1], &tasks, Some((1, 5)), &both).await;
    for is_identified in [true, false] {
        let refusal = here.admit(&both[1], &stranger.greeting(is_identified).unwrap()).unwrap_err();
        assert!(refusal.contains(&hex::encode([2; 16])), "{refusal}");
    }
    for is_identified in [true, false] {
        here.admit(&both[1], &fellow.greeting(is_identified).unwrap()).unwrap();
    }
    tasks.stop();
    tasks.join(GRACE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_entry_is_named() {
    let folder = TempDir::new().unwrap();
    let alone = Alone::start(folder.path(), PeerId::random(), config::Raft::default()).await.unwrap();
    for n in 0..5 {
        alone.raft.log_pin(pin(n, "")).await.unwrap();
    }
    let row = kv::read(&alone.db, |view| {
        Ok::<_, store::Error>(view.get(Table::RaftLog, &schema::key(3))?.unwrap().to_vec())
    });
    let mut row = row.unwrap();
    *row.last_mut().unwrap() ^= 1;
    kv::write(&alone.db, |t| t.put(Table::RaftLog, &schema::key(3), &row)).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(Lmdb(alone.db.clone()));
    let writes = Writes::start(&disk, &alone.tasks);
    let mut log =
        Log { disk, writes, tail: Arc::new(Tail::new()), covered: watch::Sender::new(0).subscribe() };
    assert_eq!(log.try_get_log_entries(0..3).await.unwrap().len(), 3);
    let error = log.try_get_log_entries(0..5).await.unwrap_err().to_string();
    assert!(error.contains("entry 3 has another checksum"), "{error}");
    // The log holds the database open, so it must be dropped before the member stops.
    drop(log);
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_the_engine_is_reported_to_the_owner_of_its_tasks() {
    let folder = TempDir::new().unwrap();
    let alone = Alone::start(folder.path(), PeerId::random(), config::Raft::default()).await.unwrap();
    alone.raft.local.engine().external_request(|_| panic!("a broken invariant"));
    let name = tokio::time::timeout(GRACE, alone.tasks.panicked()).await.unwrap();
    assert_eq!(name, "the Raft engine");
    alone.tasks.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_trimmed_as_configured() {
    let folder = TempDir::new().unwrap();
    let config = config::Raft {
        snapshot_interval: GoDuration::from_millis(50),
        snapshot_threshold: 20,
        trailing_logs: 10,
        ..config::Raft::default()
    };
    let alone = Alone::start(folder.path(), PeerId::random(), config).await.unwrap();
    for n in 0..100 {
        alone.raft.log_pin(pin(n, "")).await.unwrap();
    }
    // After compaction, the log holds at most `snapshot_threshold` plus `trailing_logs` entries.
    let is_short = async || {
        while alone.db.len(Table::RaftLog).unwrap() > 30 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), is_short()).await.unwrap();
    assert!(alone.db.len(Table::RaftLog).unwrap() >= 10);
    assert_eq!(alone.db.len(Table::Values).unwrap(), 100);
    alone.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_has_the_time_it_needs_and_gives_up_at_a_standstill() {
    let patience = Duration::from_secs(20);
    let progress = watch::Sender::new(());
    let steps = async {
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_secs(19)).await;
            progress.send_replace(());
        }
    };
    assert!(while_it_goes_on(steps, progress.subscribe(), patience).await, "there was a step every 19 s");
    let begun = tokio::time::Instant::now();
    let never = std::future::pending();
    assert!(!while_it_goes_on(never, progress.subscribe(), patience).await, "nothing happens any more");
    assert_eq!(begun.elapsed(), patience);
}

//! Tests of a single-member Raft cluster and of the incarnation check, on a real database.

use std::path::Path;

use base::task::GRACE;
use cluster_types::go::time::Duration as GoDuration;
use consensus_suite::{Subject, cid, pin};
use openraft::RaftLogReader as _;
use store::Table;
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::log::Log;
use super::network::RpcResult;
use super::snapshot::TempFile;
use super::*;
use crate::protocol::{ClusterIdentity, SnapshotHeader, StoredMembership, log_id};

const MAP: u64 = 1 << 30;

/// A transport for a single-member cluster, on which every request fails.
struct NoMembers;

#[async_trait]
impl Transport for NoMembers {
    fn send(&self, _: PeerId, _: Request) -> oneshot::Receiver<RpcResult> {
        oneshot::channel().1
    }

    async fn send_snapshot(&self, _: PeerId, _: SnapshotHeader, _: TempFile) -> RpcResult {
        Err(error::LinkError::Lost)
    }
}

struct SingleMember {
    raft: Arc<Raft>,
    events: mpsc::Receiver<PinsetEvent>,
    tasks: Tasks,
    db: Db,
}

impl SingleMember {
    async fn start(directory: &Path, peer: PeerId, config: config::Raft) -> Result<Self, Error> {
        let db = Db::open(directory, MAP)?;
        let tasks = Tasks::new();
        let disk: Arc<dyn Disk> = Arc::new(Lmdb(db.clone()));
        let writes = WriteQueue::start(&disk, &tasks);
        let gate = match IncarnationGate::open(&disk, &writes, peer).await {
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
        Ok(Self {
            raft: raft.await?,
            events,
            tasks,
            db,
        })
    }

    /// Stops the member and waits until the database is closed. openraft may hold the database
    /// briefly after the tasks end.
    async fn stop(self) {
        let Self {
            raft,
            events,
            tasks,
            db,
        } = self;
        raft.stop().await.unwrap();
        tasks.stop();
        tasks.join(GRACE).await;
        drop((raft, events));
        let closed = tokio::task::spawn_blocking(move || db.close(GRACE));
        assert!(closed.await.unwrap(), "the database was not closed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passes_the_consensus_suite() {
    consensus_suite::run(|| {
        let directory = TempDir::new().unwrap();
        let start =
            SingleMember::start(directory.path(), PeerId::random(), config::Raft::default());
        let member =
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(start));
        let SingleMember {
            raft,
            events,
            tasks,
            ..
        } = member.unwrap();
        Subject {
            consensus: raft,
            events,
            guard: Box::new((directory, tasks)),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directory_reopens_only_for_its_owner() {
    let directory = TempDir::new().unwrap();
    let peer = PeerId::random();
    let member = SingleMember::start(directory.path(), peer, config::Raft::default())
        .await
        .unwrap();
    for n in 0..20 {
        member.raft.log_pin(pin(n, "kept")).await.unwrap();
    }
    member.stop().await;
    let refused = SingleMember::start(directory.path(), PeerId::random(), config::Raft::default())
        .await
        .err()
        .unwrap();
    assert!(refused.to_string().contains(&peer.to_string()), "{refused}");
    let member = SingleMember::start(directory.path(), peer, config::Raft::default())
        .await
        .unwrap();
    assert_eq!(
        member
            .raft
            .pinset()
            .get(&cid(7))
            .unwrap()
            .unwrap()
            .options
            .name,
        "kept"
    );
    member.raft.log_pin(pin(20, "new")).await.unwrap();
    member.stop().await;
}

/// An import leaves a state without a vote, whose log is purged completely.
#[tokio::test(flavor = "multi_thread")]
async fn imported_state_accepts_writes() {
    let parent = TempDir::new().unwrap();
    let directory = offline::RaftDirectory {
        path: parent.path().join("raft"),
        map_size_bytes: MAP,
        n_backups: 1,
    };
    let peer = PeerId::random();
    let pins = |_: &Db| Ok([Ok::<_, Error>(pin(0, "imported"))]);
    offline::import(&directory, &[peer], pins, &Default::default()).unwrap();

    let member = SingleMember::start(&directory.path, peer, config::Raft::default());
    let member = member.await.unwrap();
    member.raft.log_pin(pin(1, "new")).await.unwrap();

    assert_eq!(member.db.len(Table::Values).unwrap(), 2);
    member.stop().await;
}

/// Creates an `IncarnationGate`, which admits or refuses peers, on a new data directory.
/// `cluster_and_index` gives the byte that fills the cluster id, and the membership's log index.
async fn gate(
    peer: PeerId,
    tasks: &Tasks,
    cluster_and_index: Option<(u8, u64)>,
    members: &[PeerId],
) -> (TempDir, IncarnationGate) {
    let directory = TempDir::new().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(Lmdb(Db::open(directory.path(), MAP).unwrap()));
    let writes = WriteQueue::start(&disk, tasks);
    let gate = IncarnationGate::open(&disk, &writes, peer).await.unwrap();
    gate.bind(ClusterIdentity::default()).await.unwrap();
    if let Some((first, at)) = cluster_and_index {
        gate.learn_cluster_id(Some([first; 16]));
        let at = log_id(1, Member(members[0]), at);
        let members =
            Membership::new_with_defaults(vec![members.iter().copied().map(Member).collect()], []);
        gate.update_membership(&StoredMembership::new(Some(at), members), &writes)
            .await
            .unwrap();
    }
    (directory, gate)
}

#[tokio::test(flavor = "multi_thread")]
async fn new_incarnation_is_admitted_only_with_a_later_membership() {
    let tasks = Tasks::new();
    let local_peer = PeerId::random();
    let rejoined = PeerId::random();
    let both = [local_peer, rejoined];
    let (_a, here) = gate(local_peer, &tasks, Some((1, 5)), &both).await;
    let (_b, old) = gate(rejoined, &tasks, Some((1, 5)), &both).await;
    let admits = |other: &IncarnationGate| here.admit(&rejoined, &other.handshake().unwrap());
    admits(&old).unwrap();
    // A peer that presents a new data directory id but no later membership has lost its state and
    // has not been added again yet.
    for cluster_and_index in [None, Some((1, 0)), Some((1, 4))] {
        let (_c, lost) = gate(rejoined, &tasks, cluster_and_index, &both).await;
        let refusal = admits(&lost).unwrap_err().to_string();
        assert!(
            refusal.contains("its raft folder is another one"),
            "{refusal}"
        );
    }
    let (_d, new) = gate(rejoined, &tasks, Some((1, 9)), &both).await;
    admits(&new).unwrap();
    admits(&old).unwrap_err();
    tasks.stop();
    tasks.join(GRACE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_of_another_cluster_or_of_none_is_refused() {
    let tasks = Tasks::new();
    let both = [PeerId::random(), PeerId::random()];
    let (_a, here) = gate(both[0], &tasks, Some((1, 5)), &both).await;
    let (_b, foreign) = gate(both[1], &tasks, Some((2, 9)), &both).await;
    let (_c, same_cluster) = gate(both[1], &tasks, Some((1, 5)), &both).await;
    let refusal = here.admit(&both[1], &foreign.handshake().unwrap());
    let refusal = refusal.unwrap_err().to_string();
    assert!(refusal.contains(&hex::encode([2; 16])), "{refusal}");

    let refusal = here.admit(&both[1], &[1; 16]);
    assert!(matches!(refusal, Err(error::HandshakeError::Malformed(_))));

    here.admit(&both[1], &same_cluster.handshake().unwrap())
        .unwrap();
    tasks.stop();
    tasks.join(GRACE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_error_names_the_damaged_entry() {
    let directory = TempDir::new().unwrap();
    let member = SingleMember::start(directory.path(), PeerId::random(), config::Raft::default())
        .await
        .unwrap();
    for n in 0..5 {
        member.raft.log_pin(pin(n, "")).await.unwrap();
    }
    let row = kv::read(&member.db, |view| {
        Ok::<_, store::Error>(view.get(Table::RaftLog, &schema::key(3))?.unwrap().to_vec())
    });
    let mut row = row.unwrap();
    *row.last_mut().unwrap() ^= 1;
    kv::write(&member.db, |t| t.put(Table::RaftLog, &schema::key(3), &row)).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(Lmdb(member.db.clone()));
    let writes = WriteQueue::start(&disk, &member.tasks);
    let mut log = Log {
        disk,
        writes,
        unstable: Arc::new(UnstableLog::new()),
    };
    assert_eq!(log.try_get_log_entries(0..3).await.unwrap().len(), 3);
    let error = log.try_get_log_entries(0..5).await.unwrap_err().to_string();
    assert!(error.contains("entry 3 has another checksum"), "{error}");
    // The log holds the database open, so it must be dropped before the member stops.
    drop(log);
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn engine_panic_is_reported_to_the_task_group() {
    let directory = TempDir::new().unwrap();
    let member = SingleMember::start(directory.path(), PeerId::random(), config::Raft::default())
        .await
        .unwrap();
    member
        .raft
        .local
        .engine()
        .external_request(|_| panic!("a broken invariant"))
        .await
        .unwrap();
    let name = tokio::time::timeout(GRACE, member.tasks.panicked())
        .await
        .unwrap();
    assert_eq!(name, "the Raft engine");
    member.tasks.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn log_is_compacted_as_configured() {
    let directory = TempDir::new().unwrap();
    let config = config::Raft {
        snapshot_interval: GoDuration::from_millis(50),
        snapshot_threshold: 20,
        trailing_logs: 10,
        ..config::Raft::default()
    };
    let member = SingleMember::start(directory.path(), PeerId::random(), config)
        .await
        .unwrap();
    for n in 0..100 {
        member.raft.log_pin(pin(n, "")).await.unwrap();
    }
    // After compaction, the log holds at most `snapshot_threshold` plus `trailing_logs` entries.
    let is_short = async || {
        while member.db.len(Table::RaftLog).unwrap() > 30 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), is_short())
        .await
        .unwrap();
    assert!(member.db.len(Table::RaftLog).unwrap() >= 10);
    assert_eq!(member.db.len(Table::Values).unwrap(), 100);
    member.stop().await;
}

#[tokio::test(start_paused = true)]
async fn joining_member_times_out_only_when_progress_stalls() {
    let stall_timeout = Duration::from_secs(20);
    let progress = watch::Sender::new(());
    let steps = async {
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_secs(19)).await;
            progress.send_replace(());
        }
    };
    assert!(
        wait_while_progressing(steps, progress.subscribe(), stall_timeout).await,
        "progress every 19 s must prevent the timeout"
    );
    let started_at = tokio::time::Instant::now();
    let never = std::future::pending();
    assert!(
        !wait_while_progressing(never, progress.subscribe(), stall_timeout).await,
        "a stall must time out"
    );
    assert_eq!(started_at.elapsed(), stall_timeout);
}

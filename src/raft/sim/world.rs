//! The simulated environment: Raft nodes with an unreliable network and unreliable disks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use base::task::wake_order::SeededWakeOrder;
use cluster_config as config;
use cluster_types::PeerId;
use state::Pinset;
use state::index::Indexer;
use store::{Kv, KvRead, Mem, Reads};
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, trace};

use super::super::disk::{Disk, QueuedWrite, WriteQueue, take_group, write_group};
use super::super::incarnation::IncarnationGate;
use super::super::network::{RpcResult, Transport};
use super::super::node::RaftNode;
use super::super::snapshot::TempFile;
use super::super::{Raft, RunArgs, rng};
use super::Bug;
use super::replay::record;
use crate::error::LinkError;
use crate::protocol::{ClusterIdentity, LeaderId, LogId, Reply, Request, SnapshotHeader};

const NETWORK_TIMEOUT_MILLIS: u16 = 3000;

pub(super) const WAIT_FOR_LEADER: Duration = Duration::from_secs(4);

/// Returns true with the given probability.
pub(super) fn with_probability(probability: f32) -> bool {
    rng::fraction() < probability
}

/// Returns a random number in `0..n`.
pub(super) fn random_below(n: usize) -> usize {
    (u64::from_be_bytes(rng::bytes()) % n as u64) as usize
}

pub(super) fn random_duration(limit: Duration) -> Duration {
    limit.mul_f32(rng::fraction())
}

/// A follower's peer id, and the leader and term that it follows.
type Following = (PeerId, LeaderId);

/// The simulated network, which all nodes share.
pub(super) struct Net {
    /// The running nodes. The lock is never held across an await.
    locals: Mutex<BTreeMap<PeerId, Arc<RaftNode>>>,
    /// The (sender, receiver) pairs between which all messages are dropped.
    cut: Mutex<BTreeSet<(PeerId, PeerId)>>,
    directories: BTreeMap<PeerId, PathBuf>,
    /// The last entry that each follower has acknowledged to each leader. It is reset when the
    /// follower's disk is replaced.
    confirmed: Mutex<BTreeMap<Following, Option<LogId>>>,
    /// The first case of a follower lacking an entry that it had acknowledged. Clients rarely see
    /// such a loss, because the cluster recovers from it, so it is checked separately.
    pub(super) lost_entry: OnceLock<String>,
    /// Whether messages are randomly lost, duplicated and delayed.
    pub(super) is_lossy: AtomicBool,
    /// Whether a request to an unreachable node fails only after [`NETWORK_TIMEOUT_MILLIS`], as if
    /// the host hung.
    pub(super) is_silent: AtomicBool,
    /// The least time that each message takes.
    pub(super) latency: Mutex<Duration>,
}

impl Net {
    /// Returns the node that a message reaches, if any. As on a real stream, both ends must accept
    /// each other's handshake.
    fn target(&self, from: PeerId, to: PeerId) -> Option<Arc<RaftNode>> {
        if self.cut.lock().unwrap().contains(&(from, to)) {
            return None;
        }
        let locals = self.locals.lock().unwrap();
        let sender = locals.get(&from)?;
        let target = locals.get(&to)?;
        let admits = |one: &RaftNode, other: &RaftNode| {
            one.gate
                .admit(&other.peer, &other.gate.handshake().unwrap())
                .is_ok()
        };
        (admits(target, sender) && admits(sender, target)).then(|| Arc::clone(target))
    }

    /// Delivers a request, and checks that the receiver has not lost entries that it acknowledged
    /// earlier.
    async fn deliver(&self, from: PeerId, to: &Arc<RaftNode>, request: Request) -> Reply {
        let Request::Append {
            vote,
            previous,
            ref entries,
            ..
        } = request
        else {
            return to.handle_request(from, request).await;
        };
        let key = (to.peer, vote.leader_id);
        let last = entries.last().map(|entry| entry.log_id);
        let before = self.confirmed.lock().unwrap().get(&key).copied().flatten();
        let reply = to.handle_request(from, request).await;
        let is_running = self
            .locals
            .lock()
            .unwrap()
            .get(&to.peer)
            .is_some_and(|now| Arc::ptr_eq(now, to));
        if reply == Reply::Appended && is_running {
            self.confirmed.lock().unwrap().insert(key, last.max(before));
        } else if reply == Reply::Conflict && previous <= before {
            self.lost_entry.get_or_init(|| {
                format!(
                    "{} acknowledged {before:?} but now lacks {previous:?}",
                    to.peer
                )
            });
        }
        reply
    }

    async fn pass(&self) -> bool {
        let is_lossy = self.is_lossy.load(Ordering::Relaxed);
        let late = if is_lossy && with_probability(0.02) {
            Duration::from_millis(1500)
        } else {
            Duration::from_millis(4)
        };
        let latency = *self.latency.lock().unwrap();
        tokio::time::sleep(latency + random_duration(late)).await;
        !(is_lossy && with_probability(0.02))
    }

    fn cut(&self, from: PeerId, to: PeerId) {
        self.cut.lock().unwrap().insert((from, to));
    }

    pub(super) fn heal(&self) {
        self.cut.lock().unwrap().clear();
    }
}

/// One node's [`Transport`] on the simulated network.
struct Link {
    peer: PeerId,
    gate: Arc<IncarnationGate>,
    net: Arc<Net>,
    is_alive: Arc<AtomicBool>,
    tasks: Tasks,
}

#[async_trait]
impl Transport for Link {
    fn send(&self, to: PeerId, request: Request) -> oneshot::Receiver<RpcResult> {
        let (respond_to, response) = oneshot::channel();
        let from = self.peer;
        let history = self.gate.term_history();
        let net = Arc::clone(&self.net);
        let is_alive = Arc::clone(&self.is_alive);
        record(format_args!("{from} sends to {to}: {request:?}"));
        self.tasks.spawn("message", async move {
            if !net.pass().await || !is_alive.load(Ordering::Relaxed) {
                return;
            }
            let Some(local) = net.target(from, to) else {
                if net.is_silent.load(Ordering::Relaxed) {
                    tokio::time::sleep(Duration::from_millis(NETWORK_TIMEOUT_MILLIS.into())).await;
                }
                return;
            };
            if let Request::Append { vote, .. } = &request {
                local.on_term_history(*vote, &history);
            }
            if net.is_lossy.load(Ordering::Relaxed) && with_probability(0.02) {
                // Deliver a duplicate of the request.
                local.handle_request(from, request.clone()).await;
            }
            trace!(target: "sim", "{from} to {to}: {request:?}");
            let reply = net.deliver(from, &local, request).await;
            trace!(target: "sim", "{to} answers {from}: {reply:?}");
            record(format_args!("{to} answers {from}: {reply:?}"));
            if net.pass().await && net.target(to, from).is_some() {
                let _ = respond_to.send(Ok(reply));
            }
        });
        response
    }

    async fn send_snapshot(&self, to: PeerId, header: SnapshotHeader, file: TempFile) -> RpcResult {
        tokio::time::sleep(random_duration(Duration::from_millis(300))).await;
        if !self.net.pass().await || !self.is_alive.load(Ordering::Relaxed) {
            return Err(LinkError::Lost);
        }
        let local = self.net.target(self.peer, to).ok_or(LinkError::Lost)?;
        let copy = TempFile::new(&self.net.directories[&to]);
        std::fs::copy(file.path(), copy.path()).map_err(LinkError::snapshot_file)?;
        record(format_args!("{} sends to {to}: {header:?}", self.peer));
        let history = Arc::unwrap_or_clone(self.gate.term_history());
        let reply = local.on_snapshot(header, history, copy).await;
        if self.net.pass().await {
            Ok(reply)
        } else {
            Err(LinkError::Lost)
        }
    }
}

/// A simulated disk. Writes take time, and a crash loses those that have not completed.
struct SimDisk {
    kv: Arc<CrashableKv>,
    directory: PathBuf,
    is_alive: Arc<AtomicBool>,
    /// While this flag is set, no write to the disk completes.
    is_stuck: Arc<AtomicBool>,
    min_sync: Arc<Mutex<Duration>>,
    bug: Option<Bug>,
}

impl Disk for SimDisk {
    fn kv(&self) -> &dyn Kv {
        &*self.kv
    }

    fn directory(&self) -> PathBuf {
        self.directory.clone()
    }

    fn serve(self: Arc<Self>, mut writes: mpsc::Receiver<QueuedWrite>, tasks: &Tasks) {
        tasks.spawn("disk", async move {
            while let Some(first) = writes.recv().await {
                let group = take_group(first, &mut writes);
                record(format_args!(
                    "{:?} commits {} writes",
                    self.directory.file_name(),
                    group.len()
                ));
                let is_slow = with_probability(0.01);
                let sync = random_duration(Duration::from_millis(if is_slow { 700 } else { 3 }));
                if self.bug == Some(Bug::NoSync) {
                    // The write is acknowledged and readable at once, but is lost if the node
                    // crashes before the fsync ends.
                    self.kv.begin_unsynced();
                    write_group(&*self.kv, group);
                    tokio::time::sleep(sync * 20).await;
                    if self.is_alive.load(Ordering::Relaxed) {
                        self.kv.end_unsynced();
                    }
                    continue;
                }
                let min_sync = *self.min_sync.lock().unwrap();
                tokio::time::sleep(sync.max(min_sync)).await;
                while self.is_stuck.load(Ordering::Relaxed) {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                if !self.is_alive.load(Ordering::Relaxed) {
                    return;
                }
                write_group(&*self.kv, group);
            }
        });
    }

    fn background(self: Arc<Self>, job: super::super::disk::BlockingRead) {
        job(&*self.kv);
    }

    fn is_inline(&self) -> bool {
        true
    }
}

/// An in-memory database that can lose unsynced writes in a crash.
#[derive(Default)]
struct CrashableKv {
    kv: Mem,
    /// A copy of all rows from before the unsynced writes, which a crash restores.
    undo: Mutex<Option<Vec<Row>>>,
    is_full: AtomicBool,
}

type Row = (store::Table, Vec<u8>, Option<Vec<u8>>);

impl CrashableKv {
    fn begin_unsynced(&self) {
        *self.undo.lock().unwrap() = Some(self.rows());
    }

    fn end_unsynced(&self) {
        *self.undo.lock().unwrap() = None;
    }

    fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        self.kv
            .with_snapshot(&mut |view| {
                for table in store::Table::ALL {
                    let visited = view.scan(table, b"", None, &mut |key, value| {
                        rows.push((table, key.to_vec(), Some(value.to_vec())));
                        std::ops::ControlFlow::Continue(())
                    });
                    visited.unwrap();
                }
            })
            .unwrap();
        rows
    }

    /// Simulates a crash by rolling back the unsynced writes.
    fn crash(&self) {
        let Some(before) = self.undo.lock().unwrap().take() else {
            return;
        };
        store::kv::write(&self.kv, |t| {
            store::Table::ALL
                .into_iter()
                .try_for_each(|table| t.clear(table))?;
            before.iter().try_for_each(|(table, key, value)| {
                t.put(*table, key, value.as_deref().unwrap_or_default())
            })
        })
        .unwrap_or_else(|cause: store::Error| panic!("{cause}"));
    }
}

impl Reads for CrashableKv {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), store::Error> {
        self.kv.with_snapshot(job)
    }
}

impl Kv for CrashableKv {
    fn with_transaction(
        &self,
        job: &mut dyn FnMut(&mut dyn store::KvWrite) -> store::Outcome,
    ) -> Result<(), store::Error> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(store::Error::Database("the disk is full".into()));
        }
        self.kv.with_transaction(job)
    }
}

/// A simulated peer, which may be running or stopped.
pub(super) struct Node {
    pub(super) peer: PeerId,
    /// Whether the node has no state and is certainly not a member.
    pub(super) is_blank: bool,
    kv: Arc<CrashableKv>,
    pub(super) is_disk_stuck: Arc<AtomicBool>,
    /// The least time that each transaction takes on the node's disk.
    pub(super) min_sync: Arc<Mutex<Duration>>,
    running: Option<Running>,
    bug: Option<Bug>,
}

struct Running {
    raft: Arc<Raft>,
    is_alive: Arc<AtomicBool>,
    tasks: Tasks,
}

/// The `Raft` handle of each running node, indexed by node number.
pub(super) type Handles = Arc<Mutex<Vec<Option<Arc<Raft>>>>>;

/// A simulated cluster: its network and all of its nodes.
pub(super) struct World {
    pub(super) net: Arc<Net>,
    pub(super) handles: Handles,
    pub(super) nodes: Vec<Node>,
    /// The configuration of the nodes that are launched from now on.
    pub(super) config: config::Raft,
    _directory: tempfile::TempDir,
    _wake_order: SeededWakeOrder,
}

impl World {
    /// Creates `n_nodes` nodes, of which the first `n_members` found a cluster.
    pub(super) async fn start(n_nodes: usize, n_members: usize, bug: Option<Bug>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let peers: Vec<PeerId> = (0..n_nodes)
            .map(|n| {
                let key = libp2p::identity::Keypair::ed25519_from_bytes([n as u8 + 1; 32]).unwrap();
                key.public().to_peer_id()
            })
            .collect();
        let directories: BTreeMap<_, _> = peers
            .iter()
            .map(|peer| (*peer, directory.path().join(peer.to_string())))
            .collect();
        for directory in directories.values() {
            std::fs::create_dir(directory).unwrap();
        }
        let millis = cluster_types::go::time::Duration::from_millis;
        let config = config::Raft {
            init_peerset: peers[..n_members].to_vec(),
            wait_for_leader_timeout: millis(WAIT_FOR_LEADER.as_millis().try_into().unwrap()),
            network_timeout: millis(NETWORK_TIMEOUT_MILLIS.into()),
            snapshot_interval: millis(400),
            snapshot_threshold: 12,
            trailing_logs: 8,
            max_append_entries: 3,
            ..config::Raft::default()
        };
        let net = Net {
            locals: Mutex::default(),
            cut: Mutex::default(),
            directories,
            confirmed: Mutex::default(),
            lost_entry: OnceLock::new(),
            is_lossy: AtomicBool::new(false),
            is_silent: AtomicBool::new(false),
            latency: Mutex::new(Duration::from_micros(100)),
        };
        let nodes = peers.iter().map(|peer| Node {
            peer: *peer,
            is_blank: true,
            kv: Arc::default(),
            is_disk_stuck: Arc::default(),
            min_sync: Arc::default(),
            running: None,
            bug,
        });
        let mut world = Self {
            net: Arc::new(net),
            handles: Arc::new(Mutex::new(vec![None; n_nodes])),
            nodes: nodes.collect(),
            config,
            _directory: directory,
            _wake_order: SeededWakeOrder::new(u64::from_be_bytes(rng::bytes())),
        };
        for n in 0..n_members {
            world.nodes[n].is_blank = false;
            world.launch(n, false).await;
        }
        world
    }

    /// Starts node `n` from the state on its disk, unless it is already running.
    pub(super) async fn launch(&mut self, n: usize, is_staging: bool) {
        let node = &mut self.nodes[n];
        if node.running.is_some() {
            return;
        }
        debug!(target: "sim", "{} starts", node.peer);
        record(format_args!("{} starts", node.peer));
        let is_alive = Arc::new(AtomicBool::new(true));
        let tasks = Tasks::new();
        let disk: Arc<dyn Disk> = Arc::new(SimDisk {
            kv: Arc::clone(&node.kv),
            directory: self.net.directories[&node.peer].clone(),
            is_alive: Arc::clone(&is_alive),
            is_stuck: Arc::clone(&node.is_disk_stuck),
            min_sync: Arc::clone(&node.min_sync),
            bug: node.bug,
        });
        let writes = WriteQueue::start(&disk, &tasks);
        let gate = Arc::new(
            IncarnationGate::open(&disk, &writes, node.peer)
                .await
                .unwrap(),
        );
        gate.bind(ClusterIdentity::default()).await.unwrap();
        let transport = Link {
            gate: Arc::clone(&gate),
            peer: node.peer,
            net: Arc::clone(&self.net),
            is_alive: Arc::clone(&is_alive),
            tasks: tasks.clone(),
        };
        let (events, mut received) = mpsc::channel(1024);
        tasks.spawn("tracker", async move {
            while received.recv().await.is_some() {}
        });
        let raft = Raft::run(RunArgs {
            indexer: Indexer::default(),
            config: self.config.clone(),
            peer: node.peer,
            disk,
            writes,
            gate,
            transport: Arc::new(transport),
            is_staging,
            events,
            tasks: tasks.clone(),
            pinset: Pinset::new(Arc::clone(&node.kv) as Arc<dyn Reads>),
        });
        let raft = raft
            .await
            .unwrap_or_else(|cause| panic!("{} does not start: {cause}", node.peer));
        self.net
            .locals
            .lock()
            .unwrap()
            .insert(node.peer, Arc::clone(&raft.local));
        self.handles.lock().unwrap()[n] = Some(Arc::clone(&raft));
        node.running = Some(Running {
            raft,
            is_alive,
            tasks,
        });
    }

    /// Crashes node `n`, which loses its unfinished disk writes.
    pub(super) async fn crash(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let Some(running) = node.running.take() else {
            return;
        };
        debug!(target: "sim", "{} crashes", node.peer);
        record(format_args!("{} crashes", node.peer));
        self.handles.lock().unwrap()[n] = None;
        running.is_alive.store(false, Ordering::Relaxed);
        self.net.locals.lock().unwrap().remove(&node.peer);
        running.tasks.stop();
        let _ = running.raft.local.engine().shutdown().await;
        node.kv.crash();
        if node.bug == Some(Bug::ForgottenVote) {
            store::kv::write(&node.kv.kv, |t| {
                t.delete(store::Table::RaftState, b"vote").map(drop)
            })
            .unwrap_or_else(|cause: store::Error| panic!("{cause}"));
        }
    }

    /// Takes a backup of node `n`'s disk, which the node's next crash restores.
    pub(super) fn back_up(&self, n: usize) {
        self.nodes[n].kv.begin_unsynced();
    }

    /// Makes all writes to node `n`'s disk fail, or succeed again.
    pub(super) fn fail_writes(&self, n: usize, is_full: bool) {
        self.nodes[n].kv.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Stops all nodes.
    pub(super) async fn stop(mut self) {
        for n in 0..self.nodes.len() {
            self.crash(n).await;
        }
    }

    /// Crashes node `n` and erases its state, as after a removal from the cluster.
    pub(super) async fn wipe(&mut self, n: usize) {
        self.crash(n).await;
        debug!(target: "sim", "{} loses its data directory", self.nodes[n].peer);
        self.net
            .confirmed
            .lock()
            .unwrap()
            .retain(|(peer, _), _| *peer != self.nodes[n].peer);
        self.nodes[n].kv = Arc::default();
        self.nodes[n].is_blank = true;
    }

    /// Drops all messages from node `from` to node `to` if `is_cut` is set.
    pub(super) fn cut(&self, from: usize, to: usize, is_cut: bool) {
        if is_cut {
            self.net.cut(self.nodes[from].peer, self.nodes[to].peer);
        }
    }

    /// Returns the number of a node that believes itself the leader.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |running: &Running| running.raft.local.metrics().state.is_leader();
        self.nodes
            .iter()
            .position(|node| node.running.as_ref().is_some_and(leads))
    }

    /// Whether node `n` has a Raft log on its disk.
    pub(super) fn has_log(&self, n: usize) -> bool {
        store::kv::read(&*self.nodes[n].kv, super::super::schema::last)
            .unwrap()
            .is_some()
    }
}

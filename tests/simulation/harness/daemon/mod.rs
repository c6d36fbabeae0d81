//! A model of the IPFS daemons: blocks, pins, slow downloads and reads, and garbage collection.
//!
//! Tests read the daemons' blocks here, not through a peer.

mod api;
mod bitswap;
mod blocks;
mod checks;
mod hardware;
mod links;
mod real_blocks;
mod single_blocks;
mod sources;
mod walk;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_compat::types::PeerId;
use kubo::InProcessDaemon;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::api::Api;
pub(super) use self::api::{Response, body, error};
pub(crate) use self::blocks::{Blocks, Content, Shape};
pub(crate) use self::hardware::DiskFault;
pub(crate) use self::links::ConnectionFault;
pub(crate) use self::real_blocks::RealBlocks;
use self::single_blocks::BlockName;
use super::peer_id;

/// The argument of [`Ipfs::set_refusal`] for a daemon whose disk is full.
pub(crate) const NO_SPACE: Option<&str> = Some("no space left on device");

/// What a daemon keeps on its disk.
#[derive(Clone)]
pub(crate) struct Repo {
    pub(crate) id: PeerId,
    /// The readable blocks of each DAG, by the text of its CID.
    blocks: HashMap<Arc<str>, Blocks>,
    /// The blocks that are stored with wrong bytes. Only hashing tells them from good ones.
    corrupt: HashMap<Arc<str>, Blocks>,
    /// The pins, and whether each is recursive.
    pins: BTreeMap<Arc<str>, bool>,
    /// The blocks that each temporary pin keeps.
    temp_pins: HashMap<String, Vec<BlockName>>,
    /// The root of MFS, unless it is empty.
    mfs: Option<Arc<str>>,
}

impl Repo {
    fn stored(&self, dag: &str) -> Blocks {
        self.blocks.get(dag).copied().unwrap_or_default()
    }

    fn corrupt(&self, dag: &str) -> Blocks {
        self.corrupt.get(dag).copied().unwrap_or_default()
    }

    /// Returns the blocks that the daemon believes that it has.
    fn present(&self, dag: &str) -> Blocks {
        self.stored(dag) | self.corrupt(dag)
    }

    fn temporarily_pinned(&self, dag: &str) -> Blocks {
        let blocks = self.temp_pins.values().flatten();
        let of_dag = blocks.filter(|(other, _)| **other == *dag);
        Blocks::union(of_dag.map(|(_, n)| Blocks::only(*n)))
    }

    /// Returns the stored blocks that a pin or MFS protects from garbage collection.
    fn protected(&self, dag: &str) -> Blocks {
        let stored = self.stored(dag);
        match self.pins.get(dag) {
            _ if self.mfs.as_deref() == Some(dag) => stored,
            Some(true) => stored,
            Some(false) => stored & Blocks::ROOT,
            None => Blocks::NONE,
        }
    }
}

/// What peers have asked one daemon to do with one DAG.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    /// How many reads of the whole DAG have begun, with `dag/stat` or `refs`.
    pub(crate) n_reads: u32,
    /// When a read or a download last ended without a missing block.
    pub(crate) found_whole_at: Option<Instant>,
    /// When `pin/add` last made a recursive pin, whether or not it had to download anything.
    pub(crate) pinned_at: Option<Instant>,
    /// When the daemon last downloaded a block.
    pub(crate) fetched_at: Option<Instant>,
    /// When a check last met a missing or corrupt block.
    pub(crate) failed_read_at: Option<Instant>,
    pub(crate) unpinned_at: Option<Instant>,
}

struct Daemon {
    repo: Repo,
    /// Cancelled when the daemon stops.
    run: CancellationToken,
    /// The DAGs that are being downloaded, which a garbage collection spares. One may occur several
    /// times.
    downloads: Vec<Arc<str>>,
    /// The DAGs that `refs` is reading, and whose missing blocks it fetches.
    online_reads: Vec<Arc<str>>,
    /// The roots that stay in the wantlist although no request waits for them.
    leaked_wants: Vec<Arc<str>>,
    n_fetched: u64,
    usage: HashMap<Arc<str>, Usage>,
    block_time: Duration,
    storage_max: u64,
    refusal: Option<&'static str>,
    disk_fault: Option<DiskFault>,
    /// The recent writes, which may not have reached the disk.
    writes: VecDeque<(Instant, Arc<str>, Blocks)>,
    /// Whether the daemon claims to have whatever it is asked to pin.
    is_lying: bool,
    /// Whether other daemons' downloads wait for this one until it closes its connections.
    is_stalling: bool,
    disconnected_at: Option<Instant>,
}

impl Daemon {
    fn usage_mut(&mut self, dag: &str) -> &mut Usage {
        self.usage.entry(dag.into()).or_default()
    }

    /// Returns whether the daemon runs and can read its blocks.
    fn works(&self) -> bool {
        !self.run.is_cancelled() && self.disk_fault.is_none()
    }

    /// Writes blocks. Like Kubo, it skips those that it believes that it has.
    fn store(&mut self, dag: &Arc<str>, blocks: Blocks) {
        let new = blocks - self.repo.present(dag);
        let stored = self.repo.stored(dag) | new;
        self.repo.blocks.insert(Arc::clone(dag), stored);
        self.note_write(dag, new);
    }

    fn collect_garbage(&mut self) {
        let repo = &mut self.repo;
        let is_spared =
            |dag: &Arc<str>| repo.pins.contains_key(dag) || self.downloads.contains(dag);
        repo.corrupt.retain(|dag, _| is_spared(dag));

        let spared = |dag: &Arc<str>| {
            if self.downloads.contains(dag) {
                self.repo.stored(dag)
            } else {
                let kept = self.repo.temporarily_pinned(dag) & self.repo.stored(dag);
                self.repo.protected(dag) | kept
            }
        };

        let dags = self.repo.blocks.keys();
        self.repo.blocks = dags
            .map(|dag| (Arc::clone(dag), spared(dag)))
            .filter(|(_, blocks)| !blocks.is_empty())
            .collect();
    }
}

struct World {
    daemons: Vec<Daemon>,
    apart: BTreeSet<usize>,
    link_faults: BTreeMap<(usize, usize), ConnectionFault>,
    n_disconnects: usize,
    /// The bytes that one daemon has sent to another.
    traffic: BTreeMap<(usize, usize), u64>,
    counts_traffic: bool,
    n_ids: usize,
    /// The DAGs that do not have the default shape.
    shapes: HashMap<Arc<str>, Shape>,
    /// The bytes of those root blocks that peers read.
    root_blocks: HashMap<Arc<str>, Bytes>,
    /// The leaves whose CIDs a peer has learned.
    leaves: HashMap<String, BlockName>,
    /// The blocks that the DAG node of each temporary pin links to, whether or not it is pinned.
    temp_pins: HashMap<String, Vec<BlockName>>,
    source: sources::Source,
    /// A hash of all requests and their times.
    trace: DefaultHasher,
}

impl World {
    fn shape(&self, dag: &str) -> Shape {
        self.shapes.get(dag).copied().unwrap_or_default()
    }

    /// Returns whether a download that `began` then still waits for a stalling daemon.
    fn is_stalled(&self, began: Instant) -> bool {
        let stalls = |daemon: &Daemon| {
            daemon.is_stalling && daemon.disconnected_at.is_none_or(|at| at < began)
        };
        self.daemons.iter().any(stalls)
    }

    /// Returns the blocks of a DAG that are on the running daemons that `at` can reach.
    fn obtainable(&self, at: usize, dag: &str) -> Blocks {
        let shape = self.shape(dag);
        if shape.is_public {
            return shape.blocks();
        }

        let is_near = |other: &usize| self.connection_fault(at, *other).is_none();
        let sources = self
            .daemons
            .iter()
            .enumerate()
            .filter(|(other, daemon)| is_near(other) && daemon.works());
        Blocks::union(sources.map(|(_, daemon)| daemon.repo.stored(dag)))
    }
}

/// All IPFS daemons, by the number of their machine. Clones refer to the same daemons.
#[derive(Clone)]
pub(crate) struct Ipfs(Arc<Mutex<World>>);

impl Ipfs {
    pub(super) fn new(n_daemons: usize) -> Self {
        let daemon = |n| Daemon {
            repo: Repo {
                id: peer_id(1, n),
                blocks: HashMap::new(),
                corrupt: HashMap::new(),
                pins: BTreeMap::new(),
                temp_pins: HashMap::new(),
                mfs: None,
            },
            run: CancellationToken::new(),
            downloads: Vec::new(),
            online_reads: Vec::new(),
            leaked_wants: Vec::new(),
            n_fetched: 0,
            usage: HashMap::new(),
            block_time: Duration::from_millis(20),
            storage_max: 1 << 30,
            refusal: None,
            disk_fault: None,
            writes: VecDeque::new(),
            is_lying: false,
            is_stalling: false,
            disconnected_at: None,
        };
        let daemons = (0..n_daemons).map(daemon).collect();
        Self(Arc::new(Mutex::new(World {
            daemons,
            apart: BTreeSet::new(),
            link_faults: BTreeMap::new(),
            n_disconnects: 0,
            traffic: BTreeMap::new(),
            counts_traffic: true,
            n_ids: n_daemons,
            shapes: HashMap::new(),
            root_blocks: HashMap::new(),
            leaves: HashMap::new(),
            temp_pins: HashMap::new(),
            source: sources::Source::default(),
            trace: DefaultHasher::new(),
        })))
    }

    fn with<R>(&self, at: usize, job: impl FnOnce(&mut Daemon) -> R) -> R {
        job(&mut self.0.lock().daemons[at])
    }

    pub(super) fn api(&self, at: usize) -> Arc<dyn InProcessDaemon> {
        Arc::new(checks::Checkable(Api {
            ipfs: self.clone(),
            at,
        }))
    }

    pub(super) fn partition(&self, side: &[usize]) {
        self.0.lock().apart = side.iter().copied().collect();
    }

    /// Starts a daemon, and ends any fault of its disk.
    pub(crate) fn start(&self, at: usize) {
        self.with(at, |daemon| {
            daemon.disk_fault = None;
            if daemon.run.is_cancelled() {
                daemon.run = CancellationToken::new();
            }
        });
    }

    pub(crate) fn stop(&self, at: usize) {
        self.with(at, |daemon| daemon.run.clone()).cancel();
    }

    /// Returns whether a daemon runs and can read its blocks.
    pub(crate) fn is_up(&self, at: usize) -> bool {
        self.with(at, |daemon| daemon.works())
    }

    pub(crate) fn image(&self, at: usize) -> Repo {
        self.with(at, |daemon| daemon.repo.clone())
    }

    /// Restarts a daemon with another repository. A daemon that was stopped stays stopped.
    pub(crate) fn restore(&self, at: usize, repo: Repo) {
        let was_up = self.is_up(at);
        self.stop(at);
        self.with(at, |daemon| {
            daemon.repo = repo;
            daemon.writes.clear();
        });
        if was_up {
            self.start(at);
        }
    }

    /// Restarts a daemon with an empty repository.
    pub(crate) fn wipe(&self, at: usize, keeps_id: bool) {
        let id = {
            let mut world = self.0.lock();
            world.n_ids += 1;
            if keeps_id {
                world.daemons[at].repo.id
            } else {
                peer_id(1, world.n_ids)
            }
        };
        self.restore(
            at,
            Repo {
                id,
                blocks: HashMap::new(),
                corrupt: HashMap::new(),
                pins: BTreeMap::new(),
                temp_pins: HashMap::new(),
                mfs: None,
            },
        );
    }

    /// Sets how long a daemon takes to download one block.
    pub(crate) fn set_block_time(&self, at: usize, time: Duration) {
        self.with(at, |daemon| daemon.block_time = time);
    }

    /// Sets the storage limit that a daemon reports. Each block takes 500 bytes.
    pub(crate) fn set_storage_max(&self, at: usize, n_bytes: u64) {
        self.with(at, |daemon| daemon.storage_max = n_bytes);
    }

    /// Makes a daemon refuse new pins with an error, or accept them again.
    pub(crate) fn set_refusal(&self, at: usize, error: Option<&'static str>) {
        self.with(at, |daemon| daemon.refusal = error);
    }

    /// Restarts a daemon without its pins, as after the loss of its LevelDB. The blocks stay.
    pub(crate) fn forget_pins(&self, at: usize) {
        let mut repo = self.image(at);
        repo.pins.clear();
        repo.temp_pins.clear();
        self.restore(at, repo);
    }

    /// Sets the shape of a DAG. Its number of blocks must not change once a daemon has some.
    pub(crate) fn define(&self, content: &Content, shape: Shape) {
        let dag = Arc::clone(&content.text);
        self.0.lock().shapes.insert(dag, shape);
    }

    pub(crate) fn shape(&self, content: &Content) -> Shape {
        self.0.lock().shape(&content.text)
    }

    /// Stores all blocks of a DAG without pinning it. Corrupt ones stay corrupt.
    pub(crate) fn put(&self, at: usize, content: &Content) {
        self.put_blocks(at, content, self.shape(content).blocks());
    }

    /// Like [`Ipfs::put`], for only some blocks.
    pub(crate) fn put_blocks(&self, at: usize, content: &Content, blocks: Blocks) {
        self.with(at, |daemon| daemon.store(&content.text, blocks));
    }

    /// Makes a daemon report every pin as stored, without fetching anything.
    pub(crate) fn set_lying(&self, at: usize) {
        self.with(at, |daemon| daemon.is_lying = true);
    }

    /// Makes a daemon offer blocks that it never sends, as Kubo does from its cache on a dead disk.
    pub(crate) fn set_stalling(&self, at: usize) {
        self.with(at, |daemon| daemon.is_stalling = true);
    }

    /// Damages the last block of a daemon's replica. The daemon still lists the pin, and notices
    /// only if it reads the DAG.
    pub(crate) fn corrupt(&self, at: usize, content: &Content) {
        let last = self.shape(content).n_blocks - 1;
        self.corrupt_blocks(at, content, Blocks::only(last));
    }

    /// Like [`Ipfs::corrupt`], for any blocks.
    pub(crate) fn corrupt_blocks(&self, at: usize, content: &Content, bad: Blocks) {
        self.with(at, |daemon| {
            if let Some(blocks) = daemon.repo.blocks.get_mut(&content.text) {
                *blocks = *blocks - bad;
            }
        });
    }

    /// Sets what `block/get` returns for a DAG.
    pub(crate) fn define_root_block(&self, content: &Content, block: Vec<u8>) {
        self.0
            .lock()
            .root_blocks
            .insert(Arc::clone(&content.text), block.into());
    }

    /// Stores and pins a DAG behind the peer's back.
    pub(crate) fn pin(&self, at: usize, content: &Content) {
        self.put(at, content);
        self.with(at, |daemon| {
            daemon.repo.pins.insert(Arc::clone(&content.text), true)
        });
    }

    /// Stores a DAG and makes it the root of MFS.
    pub(crate) fn set_mfs(&self, at: usize, content: &Content) {
        self.put(at, content);
        self.with(at, |daemon| {
            daemon.repo.mfs = Some(Arc::clone(&content.text));
        });
    }

    /// Removes a pin behind the peer's back.
    pub(crate) fn unpin(&self, at: usize, content: &Content) {
        self.with(at, |daemon| daemon.repo.pins.remove(&content.text));
    }

    /// Deletes all blocks that are not pinned, in MFS or being downloaded.
    pub(crate) fn collect_garbage(&self, at: usize) {
        self.with(at, Daemon::collect_garbage);
    }

    /// Returns the readable blocks of a DAG on a daemon's disk.
    pub(crate) fn stored(&self, at: usize, content: &Content) -> Blocks {
        self.with(at, |daemon| daemon.repo.stored(&content.text))
    }

    /// Returns what would be left of [`Ipfs::stored`] after a garbage collection on a copy of the
    /// disk.
    pub(crate) fn protected(&self, at: usize, content: &Content) -> Blocks {
        self.with(at, |daemon| daemon.repo.protected(&content.text))
    }

    pub(crate) fn usage(&self, at: usize, content: &Content) -> Usage {
        self.with(at, |daemon| daemon.usage.get(&content.text).copied())
            .unwrap_or_default()
    }

    pub(crate) fn is_downloading(&self, at: usize) -> bool {
        self.with(at, |daemon| !daemon.downloads.is_empty())
    }

    /// Returns the daemons that pin a DAG and have all its blocks, whether or not they are running.
    pub(crate) fn holders(&self, content: &Content) -> Vec<usize> {
        let all = self.shape(content).blocks();
        self.matching(|daemon| {
            daemon.repo.pins.contains_key(&content.text) && daemon.repo.stored(&content.text) == all
        })
    }

    /// Returns whether a daemon's pin of a DAG is recursive, or `None` if it has no pin.
    pub(crate) fn is_recursive(&self, at: usize, content: &Content) -> Option<bool> {
        self.with(at, |daemon| daemon.repo.pins.get(&content.text).copied())
    }

    /// Returns the daemons that have all blocks of a DAG, pinned or not.
    pub(crate) fn copies(&self, content: &Content) -> Vec<usize> {
        let all = self.shape(content).blocks();
        self.matching(|daemon| daemon.repo.stored(&content.text) == all)
    }

    fn matching(&self, is_wanted: impl Fn(&Daemon) -> bool) -> Vec<usize> {
        self.0
            .lock()
            .daemons
            .iter()
            .enumerate()
            .filter(|(_, daemon)| is_wanted(daemon))
            .map(|(at, _)| at)
            .collect()
    }

    /// Returns a hash of all requests so far and of their times.
    pub(crate) fn trace(&self) -> u64 {
        self.0.lock().trace.finish()
    }
}

//! A model of the IPFS daemons: blocks, pins, slow downloads from each other, and garbage
//! collection.
//!
//! A DAG is a chain of blocks, so a daemon's part of it is a number. Tests read the daemons' blocks
//! here, not through a peer.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_compat::go::time::Time;
use cluster_compat::rpc::NOT_PINNED;
use cluster_compat::types::{Cid, PeerId};
use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use kubo::{InProcessBody, InProcessDaemon};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::peer_id;

const BLOCKS_PER_DAG: u8 = 2;
const BLOCK_BYTES: u64 = 500;
/// Interval at which a download looks for a daemon that has its next block.
const SEARCH_EVERY: Duration = Duration::from_secs(3);

/// The argument of [`Ipfs::set_refusal`] for a daemon whose disk is full.
pub(crate) const NO_SPACE: Option<&str> = Some("no space left on device");

pub(super) type Response = std::io::Result<(u16, InProcessBody)>;

/// A DAG of [`BLOCKS_PER_DAG`] blocks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Content {
    pub(crate) cid: Cid,
    text: Arc<str>,
}

impl Content {
    pub(crate) fn new(n: usize) -> Self {
        Self::of(consensus_suite::cid(n as u64))
    }

    pub(crate) fn of(cid: Cid) -> Self {
        Self {
            cid,
            text: cid.to_string().into(),
        }
    }
}

/// What a daemon keeps on its disk.
#[derive(Clone)]
pub(crate) struct Repo {
    id: PeerId,
    /// The number of blocks of each DAG, by the text of its CID.
    blocks: HashMap<Arc<str>, u8>,
    /// The pins, and whether each is recursive.
    pins: BTreeMap<Arc<str>, bool>,
    /// The root of MFS, unless it is empty.
    mfs: Option<Arc<str>>,
}

struct Daemon {
    repo: Repo,
    /// Cancelled when the daemon stops.
    run: CancellationToken,
    /// The DAGs that are being downloaded, which a garbage collection spares. One may occur several
    /// times.
    downloads: Vec<Arc<str>>,
    block_time: Duration,
    storage_max: u64,
    refusal: Option<&'static str>,
    /// Whether the daemon claims to have whatever it is asked to pin.
    is_lying: bool,
}

impl Daemon {
    fn n_blocks(&self, dag: &str) -> u8 {
        self.repo.blocks.get(dag).copied().unwrap_or(0)
    }
}

struct World {
    daemons: Vec<Daemon>,
    apart: BTreeSet<usize>,
    n_ids: usize,
    /// The bytes of those root blocks that peers read.
    root_blocks: HashMap<Arc<str>, Bytes>,
    /// A hash of all requests and their times.
    trace: DefaultHasher,
}

impl World {
    /// Returns whether a running daemon that `at` can reach has the first `n` blocks of a DAG.
    fn has_source(&self, at: usize, dag: &str, n: u8) -> bool {
        let is_near = |other: &usize| self.apart.contains(other) == self.apart.contains(&at);
        let mut near = self
            .daemons
            .iter()
            .enumerate()
            .filter(|(other, _)| is_near(other));
        near.any(|(_, daemon)| !daemon.run.is_cancelled() && daemon.n_blocks(dag) >= n)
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
                pins: BTreeMap::new(),
                mfs: None,
            },
            run: CancellationToken::new(),
            downloads: Vec::new(),
            block_time: Duration::from_millis(20),
            storage_max: 1 << 30,
            refusal: None,
            is_lying: false,
        };
        let daemons = (0..n_daemons).map(daemon).collect();
        Self(Arc::new(Mutex::new(World {
            daemons,
            apart: BTreeSet::new(),
            n_ids: n_daemons,
            root_blocks: HashMap::new(),
            trace: DefaultHasher::new(),
        })))
    }

    fn with<R>(&self, at: usize, job: impl FnOnce(&mut Daemon) -> R) -> R {
        job(&mut self.0.lock().daemons[at])
    }

    pub(super) fn api(&self, at: usize) -> Arc<dyn InProcessDaemon> {
        Arc::new(Api {
            ipfs: self.clone(),
            at,
        })
    }

    pub(super) fn partition(&self, side: &[usize]) {
        self.0.lock().apart = side.iter().copied().collect();
    }

    pub(crate) fn start(&self, at: usize) {
        self.with(at, |daemon| {
            if daemon.run.is_cancelled() {
                daemon.run = CancellationToken::new();
            }
        });
    }

    pub(crate) fn stop(&self, at: usize) {
        self.with(at, |daemon| daemon.run.clone()).cancel();
    }

    pub(crate) fn is_up(&self, at: usize) -> bool {
        self.with(at, |daemon| !daemon.run.is_cancelled())
    }

    pub(crate) fn image(&self, at: usize) -> Repo {
        self.with(at, |daemon| daemon.repo.clone())
    }

    /// Restarts a daemon with another repository. A daemon that was stopped stays stopped.
    pub(crate) fn restore(&self, at: usize, repo: Repo) {
        let was_up = self.is_up(at);
        self.stop(at);
        self.with(at, |daemon| daemon.repo = repo);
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
                pins: BTreeMap::new(),
                mfs: None,
            },
        );
    }

    /// Sets how long a daemon takes to download one block.
    pub(crate) fn set_block_time(&self, at: usize, time: Duration) {
        self.with(at, |daemon| daemon.block_time = time);
    }

    /// Sets the storage limit that a daemon reports. Each DAG takes 1,000 bytes.
    pub(crate) fn set_storage_max(&self, at: usize, n_bytes: u64) {
        self.with(at, |daemon| daemon.storage_max = n_bytes);
    }

    /// Makes a daemon refuse new pins with an error, or accept them again.
    pub(crate) fn set_refusal(&self, at: usize, error: Option<&'static str>) {
        self.with(at, |daemon| daemon.refusal = error);
    }

    /// Stores all blocks of a DAG without pinning it.
    pub(crate) fn put(&self, at: usize, content: &Content) {
        self.with(at, |daemon| {
            daemon
                .repo
                .blocks
                .insert(Arc::clone(&content.text), BLOCKS_PER_DAG)
        });
    }

    /// Makes a daemon report every pin as stored, without fetching anything.
    pub(crate) fn set_lying(&self, at: usize) {
        self.with(at, |daemon| daemon.is_lying = true);
    }

    /// Damages the last block of a daemon's replica. The daemon still lists the pin, and notices
    /// only if it reads the DAG.
    pub(crate) fn corrupt(&self, at: usize, content: &Content) {
        self.with(at, |daemon| {
            daemon
                .repo
                .blocks
                .get_mut(&content.text)
                .map(|n_blocks| *n_blocks = 1)
        });
    }

    /// Sets what `block/get` returns for a DAG.
    pub(super) fn define_root_block(&self, content: &Content, block: Vec<u8>) {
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
        self.with(
            at,
            |Daemon {
                 repo: Repo {
                     blocks, pins, mfs, ..
                 },
                 downloads,
                 ..
             }| {
                blocks.retain(|dag, _| {
                    pins.contains_key(dag) || downloads.contains(dag) || mfs.as_ref() == Some(dag)
                });
            },
        );
    }

    /// Returns the daemons that pin a DAG and have all its blocks, whether or not they are running.
    pub(crate) fn holders(&self, content: &Content) -> Vec<usize> {
        self.matching(|daemon| {
            daemon.repo.pins.contains_key(&content.text)
                && daemon.n_blocks(&content.text) == BLOCKS_PER_DAG
        })
    }

    /// Returns whether a daemon's pin of a DAG is recursive, or `None` if it has no pin.
    pub(crate) fn is_recursive(&self, at: usize, content: &Content) -> Option<bool> {
        self.with(at, |daemon| daemon.repo.pins.get(&content.text).copied())
    }

    /// Returns the daemons that have all blocks of a DAG, pinned or not.
    pub(crate) fn copies(&self, content: &Content) -> Vec<usize> {
        self.matching(|daemon| daemon.n_blocks(&content.text) == BLOCKS_PER_DAG)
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

/// The RPC API of one daemon.
struct Api {
    ipfs: Ipfs,
    at: usize,
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "daemon {}", self.at)
    }
}

pub(super) fn body(status: u16, text: String) -> Response {
    Ok((status, stream::iter([Ok(Bytes::from(text))]).boxed()))
}

pub(super) fn error(message: &str) -> Response {
    body(
        500,
        json!({ "Message": message, "Code": 0, "Type": "error" }).to_string(),
    )
}

impl InProcessDaemon for Api {
    fn run(&self, command: &str) -> BoxFuture<'static, Response> {
        let (name, query) = command.split_once('?').unwrap_or((command, ""));
        let has = |option: &str| query.split('&').any(|part| part == option);
        let args: Vec<&str> = query
            .split('&')
            .filter_map(|part| part.strip_prefix("arg="))
            .collect();
        let dag = args
            .first()
            .map_or("", |arg| arg.trim_start_matches("/ipfs/"));
        let mut world = self.ipfs.0.lock();
        (self.at, command, Time::now().unix_nanos()).hash(&mut world.trace);
        tracing::debug!(target: "daemon", "n{}: {command}", self.at);
        let n_blocks = world.daemons[self.at].n_blocks(dag);
        let can_fetch =
            |n: u8| n_blocks >= n || !has("offline=true") && world.has_source(self.at, dag, n);
        let has_root = can_fetch(1);
        let has_dag = can_fetch(BLOCKS_PER_DAG);
        let root_block = world.root_blocks.get(dag).cloned().filter(|_| has_root);
        let response = match (name, &mut world.daemons[self.at]) {
            (_, daemon) if daemon.run.is_cancelled() => {
                Err(std::io::Error::other("connect: connection refused"))
            }
            ("id", daemon) => body(200, format!(r#"{{"ID":"{}","Addresses":[]}}"#, daemon.repo.id)),
            ("swarm/peers", _) => {
                let peers = world.daemons.iter().map(|daemon| json!({ "Peer": daemon.repo.id.to_string() }));
                body(200, json!({ "Peers": peers.collect::<Vec<_>>() }).to_string())
            }
            ("repo/stat", daemon) => {
                let size = daemon.repo.blocks.len() as u64 * u64::from(BLOCKS_PER_DAG) * BLOCK_BYTES;
                body(200, format!(r#"{{"RepoSize":{size},"StorageMax":{}}}"#, daemon.storage_max))
            }
            ("pin/ls", daemon) => list_pins(&daemon.repo, &args, has("type=recursive")),
            ("pin/verify", daemon) => list_pins(&daemon.repo, &[], true),
            ("pin/rm", daemon) => match daemon.repo.pins.remove(dag) {
                Some(_) => body(200, "{}".into()),
                None => error(NOT_PINNED),
            },
            ("pin/add" | "dag/stat" | "block/stat", daemon) if daemon.is_lying => {
                daemon.repo.pins.extend((name == "pin/add").then(|| (dag.into(), has("recursive=true"))));
                body(200, json!({ "Pins": [dag] }).to_string())
            }
            ("block/get", _) => match root_block {
                Some(block) => Ok((200, stream::iter([Ok(block)]).boxed())),
                None => error("block was not found locally (offline)"),
            },
            ("refs", daemon) if has_dag => {
                daemon.repo.blocks.insert(dag.into(), BLOCKS_PER_DAG);
                body(200, "{}".into())
            }
            ("pin/add", Daemon { refusal: Some(refusal), .. }) => error(refusal),
            ("pin/add", daemon) if n_blocks > 0 || !has("offline=true") => {
                let download = Download {
                    ipfs: self.ipfs.clone(),
                    at: self.at,
                    dag: dag.into(),
                    run: daemon.run.clone(),
                    is_recursive: has("recursive=true"),
                };
                daemon.downloads.push(Arc::clone(&download.dag));
                Ok((200, download.progress()))
            }
            ("resolve", _) => body(200, json!({ "Path": format!("/ipfs/{}", dag.trim_start_matches("%2Fipfs%2F")) }).to_string()),
("files/stat", Daemon { repo: Repo { mfs, .. }, .. }) if dag == "/" => {
body(200, json!({ "Hash": mfs.as_deref().unwrap_or(""), "Blocks": u8::from(mfs.is_some()), "Type": "directory" }).to_string())
}
("block/stat" | "files/stat", _) if n_blocks > 0 => {
                let size = u64::from(BLOCKS_PER_DAG) * BLOCK_BYTES;
                body(200, json!({ "Size": BLOCK_BYTES, "CumulativeSize": size, "Type": "file" }).to_string())
            }
            ("dag/stat", _) if n_blocks == BLOCKS_PER_DAG => body(200, "{}".into()),
            ("pin/add" | "block/stat" | "files/stat" | "dag/stat" | "refs", _) => {
                error("block was not found locally (offline)")
            }
            _ => error(&format!("the simulated daemon has no command {name}")),
        };
        future::ready(response).boxed()
    }
}

fn list_pins(repo: &Repo, dags: &[&str], is_recursive: bool) -> Response {
    let kind = if is_recursive { "recursive" } else { "direct" };
    let line = |dag: &str| format!("{{\"Cid\":\"{dag}\",\"Type\":\"{kind}\"}}\n");
    match dags
        .iter()
        .find(|dag| repo.pins.get(**dag) != Some(&is_recursive))
    {
        Some(dag) => error(&format!("path '{dag}' is not pinned")),
        None if dags.is_empty() => body(
            200,
            repo.pins
                .iter()
                .filter(|(_, kind)| **kind == is_recursive)
                .map(|(dag, _)| line(dag))
                .collect(),
        ),
        None => body(200, dags.iter().map(|dag| line(dag)).collect()),
    }
}

/// A running `pin/add`.
struct Download {
    ipfs: Ipfs,
    at: usize,
    dag: Arc<str>,
    run: CancellationToken,
    is_recursive: bool,
}

impl Download {
    /// Streams one line for each block, and pins the DAG after the last.
    fn progress(self) -> InProcessBody {
        let lines = stream::unfold((Some(self), 1), |(download, n)| async move {
            let download = download?;
            let fetched = download.run.run_until_cancelled(download.fetch(n)).await;
            if fetched.is_none() || download.run.is_cancelled() {
                return Some((Err(std::io::Error::other("unexpected EOF")), (None, n)));
            }
            let is_last = n == BLOCKS_PER_DAG || !download.is_recursive;
            if is_last {
                download.ipfs.with(download.at, |daemon| {
                    daemon
                        .repo
                        .pins
                        .insert(Arc::clone(&download.dag), download.is_recursive)
                });
            }
            let pins = is_last.then(|| [download.dag.to_string()]);
            let line = Bytes::from(format!("{}\n", json!({ "Progress": n, "Pins": pins })));
            Some((Ok(line), ((!is_last).then_some(download), n + 1)))
        });
        lines.boxed()
    }

    /// Waits until the daemon has the first `n` blocks.
    async fn fetch(&self, n: u8) {
        let has_source = || self.ipfs.0.lock().has_source(self.at, &self.dag, n);
        while self.ipfs.with(self.at, |daemon| daemon.n_blocks(&self.dag)) < n {
            if !has_source() {
                sleep(SEARCH_EVERY).await;
                continue;
            }
            sleep(self.ipfs.with(self.at, |daemon| daemon.block_time)).await;
            if has_source() && !self.run.is_cancelled() {
                self.ipfs.with(self.at, |daemon| {
                    let n_blocks = daemon.n_blocks(&self.dag).max(n);
                    daemon.repo.blocks.insert(Arc::clone(&self.dag), n_blocks);
                });
            }
        }
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        self.ipfs.with(self.at, |daemon| {
            let found = daemon.downloads.iter().position(|dag| *dag == self.dag);
            found.map(|at| daemon.downloads.swap_remove(at))
        });
    }
}

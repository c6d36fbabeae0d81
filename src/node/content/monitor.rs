//! The state of the block store, for the pin tracker, the health summary and the metrics.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use blockstore::blocks::Coverage;
use blockstore::{Fault, FaultKind, Repo, RepoArgs, WeakRepo, gc};
use cluster_config::{Blockstore, Embedded};
use cluster_types::Cid;
use tokio::sync::watch;

use crate::error::Error;

/// Counters and faults of the block store.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct StoreStatus {
    /// Number of corrupt blocks that were found and dropped since the node started.
    pub n_corrupt_blocks: u64,
    /// Number of pins that lack blocks now.
    pub n_damaged_pins: u64,
    /// Number of damaged pins that became complete again since the node started.
    pub n_repaired_pins: u64,
    /// Number of times that the index was rebuilt since the node started.
    pub n_index_rebuilds: u64,
    /// Number of garbage collections since the node started.
    pub n_collections: u64,
    /// Bytes that garbage collections have freed since the node started.
    pub collected_bytes: u64,
    /// Bytes that the scrub has read since the node started.
    pub scrubbed_bytes: u64,
    /// Bytes of blocks that are still in the LMDB file of an earlier release.
    pub unconverted_bytes: u64,
    /// Current faults, such as an offline directory. Each consists of complete sentences and
    /// includes a remedy.
    pub faults: Vec<String>,
    /// The kind of each of the `faults`, in the same order.
    pub fault_kinds: Vec<FaultKind>,
}

/// What the repair has found and done.
#[derive(Default)]
pub(crate) struct Damage {
    pub(crate) pins: watch::Sender<Arc<[Cid]>>,
    /// The damaged pins that lack DAG nodes.
    pub(crate) obstacles: parking_lot::Mutex<Vec<Cid>>,
    /// Number of damaged pins beyond those that are listed.
    pub(crate) n_unlisted_pins: AtomicU64,
    pub(crate) n_repaired_pins: AtomicU64,
    pub(crate) is_mfs_damaged: AtomicBool,
}

/// A handle for observing the block store. It does not keep the store open.
#[derive(Clone, Default)]
pub struct StoreMonitor {
    pub(crate) repo: WeakRepo,
    pub(crate) damage: Arc<Damage>,
}

impl StoreMonitor {
    /// Returns the current counters and faults. Reads no file.
    pub fn status(&self) -> StoreStatus {
        let Some(repo) = self.repo.upgrade() else {
            return StoreStatus::default();
        };

        let blocks = repo.blocks();
        let health = &repo.blocks().health;
        let damage = &self.damage;
        let conditions = [
            (
                health.coverage() < Coverage::Packs,
                "The block index is being built from the pack files, so some blocks cannot be \
                 read yet. The log shows the progress.",
            ),
            (
                repo.has_lost_pins(),
                "The IPFS node's list of pins was damaged, so automatic garbage collection is \
                 suspended. The cluster pins its content again. Restore any pins of your own and \
                 the MFS, and then run \"ipfs-cluster-ctl ipfs gc\".",
            ),
            (
                damage.is_mfs_damaged.load(Relaxed),
                "The MFS has lost blocks, which are being fetched. If no other node has them, \
                 add the content again or remove it with \"ipfs files rm\".",
            ),
        ];

        let mut faults = blocks.faults();
        faults.extend(repo.write_fault());
        if repo.collector().has_kept_garbage() {
            faults.extend(
                gc::describe_obstacles(damage.obstacles.lock().iter().copied()).map(Fault::other),
            );
        }
        for (holds, text) in conditions {
            if holds {
                faults.push(Fault::other(text));
            }
        }

        let (fault_kinds, faults) = faults
            .into_iter()
            .map(|fault| (fault.kind, fault.text))
            .unzip();
        StoreStatus {
            n_corrupt_blocks: health.n_corrupt_blocks.load(Relaxed),
            n_damaged_pins: damage.pins.borrow().len() as u64
                + damage.n_unlisted_pins.load(Relaxed),
            n_repaired_pins: damage.n_repaired_pins.load(Relaxed),
            n_index_rebuilds: health.n_index_rebuilds.load(Relaxed),
            n_collections: repo.collector().n_collections.load(Relaxed),
            collected_bytes: repo.collector().collected_bytes.load(Relaxed),
            scrubbed_bytes: health.scrubbed_bytes.load(Relaxed),
            unconverted_bytes: blocks.unconverted_bytes(),
            faults,
            fault_kinds,
        }
    }

    /// Checks that the node's disks can store blocks. The error consists of complete sentences.
    /// Performs blocking I/O.
    pub fn probe(&self) -> Result<(), String> {
        match self.repo.upgrade() {
            Some(repo) => repo.probe().map_err(|fault| fault.text),
            None => Ok(()),
        }
    }

    /// Returns the size of the trash and the garbage that count as free space. Performs blocking
    /// I/O.
    pub fn reclaimable_bytes(&self) -> u64 {
        let repo = self.repo.upgrade();
        repo.map_or(0, |repo| gc::reclaimable_bytes(&repo))
    }

    /// Makes automatic collections keep the listed removals while there is room.
    pub fn set_trash(&self, list: gc::TrashList) {
        if let Some(repo) = self.repo.upgrade() {
            repo.collector().set_trash(list);
        }
    }

    /// Names the pins of running uploads, for which the node gives up no trash.
    pub fn set_provisional(&self, is_provisional: gc::IsProvisional) {
        if let Some(repo) = self.repo.upgrade() {
            repo.collector().set_provisional(is_provisional);
        }
    }

    /// Tells the node how much more the running uploads will store.
    pub fn set_forecast(&self, forecast: gc::Forecast) {
        if let Some(repo) = self.repo.upgrade() {
            repo.collector().set_forecast(forecast);
        }
    }

    /// Subscribes to the roots of the node's pins that lack blocks. The node fetches the missing
    /// blocks itself, and then publishes a shorter list.
    pub fn damaged_pins(&self) -> watch::Receiver<Arc<[Cid]>> {
        self.damage.pins.subscribe()
    }
}

/// Rebuilds the index of a stopped node's block store, and returns the number of blocks and their
/// size in bytes. `folder` is the configuration directory. Performs blocking I/O.
pub fn rebuild_index(
    config: &Embedded,
    blockstore: &Blockstore,
    folder: &Path,
) -> Result<(u64, u64), Error> {
    let dir = config.path(folder);
    if !dir.join("blocks").is_dir() {
        return Err(Error::message(format!(
            "there is no block store in {}",
            dir.display()
        )));
    }

    let owner = crate::identity(&dir)?.public().to_peer_id();
    let stat = Repo::rebuild_index(&RepoArgs::new(config, blockstore.clone(), folder, owner))?;
    Ok((stat.n_objects, stat.n_bytes))
}

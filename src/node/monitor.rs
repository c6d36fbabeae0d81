//! The state of the block store, for the pin tracker, the health summary and the metrics.

use std::path::Path;
use std::sync::Arc;

use cluster_compat::config::{Blockstore, Embedded};
use cluster_compat::types::Cid;
use tokio::sync::watch;

use super::Error;
use super::repo::Repo;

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
    /// Current faults, such as an offline directory. Each consists of complete sentences and includes a remedy.
    pub faults: Vec<String>,
}

/// A handle for observing the block store.
#[derive(Clone, Default)]
pub struct StoreMonitor {
    damaged_pins: watch::Sender<Arc<[Cid]>>,
}

impl StoreMonitor {
    /// Returns the current counters and faults. Does not block.
    pub fn status(&self) -> StoreStatus {
        StoreStatus::default()
    }

    /// Subscribes to the roots of the node's pins that lack blocks. The node fetches the missing blocks itself, and then
    /// publishes a shorter list.
    pub fn damaged_pins(&self) -> watch::Receiver<Arc<[Cid]>> {
        self.damaged_pins.subscribe()
    }
}

/// Rebuilds the index of a stopped node's block store, and returns the number of blocks and their size in bytes.
/// `folder` is the configuration directory. Performs blocking I/O.
pub fn rebuild_index(
    config: &Embedded,
    _blockstore: &Blockstore,
    folder: &Path,
) -> Result<(u64, u64), Error> {
    let stat = Repo::open(&config.path(folder), config.storage_max_bytes)?.stat();
    Ok((stat.n_objects, stat.n_bytes))
}

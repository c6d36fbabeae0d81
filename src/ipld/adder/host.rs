//! The interface between the importer and the peer that runs it.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_types::{Block, Cid, FileInfo, PeerId, Pin, PinOptions};
use tokio::sync::{mpsc, oneshot};

use super::Error;

/// Blocks that are sent together, so that small blocks do not need a channel message each.
pub type Batch = Vec<Block>;

/// Protects the blocks of an import from garbage collection in the local IPFS daemon. Dropping it
/// before anything was pinned releases the blocks.
#[async_trait]
pub trait Hold: Send + Sync {
    /// Writes blocks to the local IPFS daemon until the channel is closed. Only the host calls this,
    /// and the error has a type of its own, which this crate cannot name.
    async fn store(
        &self,
        blocks: mpsc::Receiver<Batch>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>>;

    /// Reports that no other destination has stored the blocks of a transfer, so they must not be
    /// lost here.
    fn on_only_replica(&self) {}

    /// Pins `roots` in the local IPFS daemon and returns the roots that were not pinned there
    /// before. A missing block is an error unless `may_lack` is set. In that case, the block is
    /// fetched later, when the cluster pins the root.
    async fn keep(&self, roots: &[Cid], may_lack: bool) -> Result<Vec<Cid>, Error>;

    /// Protects the stored blocks from garbage collection until the IPFS daemon has pinned `pin`,
    /// which the caller submits to the cluster next. The blocks may link to blocks that only other
    /// peers have.
    async fn keep_until(&self, pin: Cid) -> Result<Box<dyn Guard>, Error>;
}

/// Protects blocks from garbage collection before their pin is submitted to the cluster. Dropping
/// the guard before the submission ends the protection.
pub trait Guard: Send + Sync {
    /// Reports that the pin was submitted to the cluster, so its blocks must stay protected from
    /// garbage collection until the pin takes effect.
    fn submitted(self: Box<Self>);
}

/// The memory that an import holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUse {
    /// The size of its buffers, blocks and entries.
    pub total_bytes: u64,
    /// The size of its entries, which it keeps until its end.
    pub entry_bytes: u64,
}

/// The services that an import needs from its peer: allocation, block transfer and pinning.
#[async_trait]
pub trait Host: Send + Sync {
    /// Returns the ID of this peer, which receives all blocks of an import with `local=true`.
    fn local_peer(&self) -> PeerId;

    /// Chooses the peers that will store content with these options, in the order shown to clients.
    /// Called when the first block of the import, or of each shard, is ready.
    async fn allocate(&self, options: &PinOptions) -> Result<Vec<PeerId>, Error>;

    /// Streams blocks to every destination until the channel is closed. Writes to the local IPFS
    /// daemon use `hold` if it is given. All blocks of one call use the same hash function, and
    /// dropping the future cancels the transfer.
    ///
    /// A destination that fails gets no further blocks. Returns [`Error::AllDestinationsFailed`] if
    /// no destination stored all blocks.
    async fn put_blocks(
        &self,
        destinations: &[PeerId],
        hold: Option<Arc<dyn Hold>>,
        blocks: mpsc::Receiver<Batch>,
    ) -> Result<(), Error>;

    /// Returns the garbage collection protection for the blocks that the local IPFS daemon will
    /// receive, or `None` if none is needed. Called before the first block of content that will be
    /// pinned.
    fn hold(&self, _destinations: &[PeerId]) -> Option<Arc<dyn Hold>> {
        None
    }

    /// Unpins roots that [`Hold::keep`] pinned in the local IPFS daemon, because their cluster pins
    /// failed.
    fn let_go(&self, _roots: Vec<Cid>) {}

    /// Returns whether a shard should link to each block that has links as if it were a raw block.
    /// A daemon then pins only the blocks of that shard, and not the DAGs below them. Such shards
    /// have other CIDs than Go's.
    fn isolates_shards(&self) -> bool {
        false
    }

    /// Returns whether [`Host::charge`] should be called.
    fn limits_memory(&self) -> bool {
        false
    }

    /// Waits until the import may hold this much. An error ends the import. The call may be cancelled.
    async fn charge(&self, _memory: MemoryUse) -> Result<(), Error> {
        Ok(())
    }

    /// Counts the next block of the content before it is stored. An error ends the import.
    fn count_block(&self, _n_bytes: u64) -> Result<(), Error> {
        Ok(())
    }

    /// Refuses the roots of an unsharded import before any of them is pinned.
    fn check_roots(&self, _roots: &[Cid]) -> Result<(), Error> {
        Ok(())
    }

    /// Reports the kind, size and file name of a root before it is pinned. The roots of a CAR file
    /// are not reported.
    fn describe(&self, _root: Cid, _file: FileInfo) {}

    /// Submits a cluster pin whose allocations are already chosen.
    async fn pin(&self, pin: Pin) -> Result<Pin, Error>;

    /// Whether the pinset contains this CID.
    async fn is_pinned(&self, cid: &Cid) -> Result<bool, Error>;

    /// Rolls back the pins of a failed import. The rollback continues even if the returned receiver
    /// is dropped.
    fn take_back(&self, cids: Vec<Cid>) -> oneshot::Receiver<()>;
}

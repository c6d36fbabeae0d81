//! What the importer needs from the peer around it.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_compat::types::{Block, Cid, PeerId, Pin, PinOptions};
use tokio::sync::{mpsc, oneshot};

use super::Error;

/// Blocks that travel together: many small ones, or a single large one.
pub type Batch = Vec<Block>;

/// What keeps the blocks of an import from the garbage collections of this peer's daemon. Dropped before it has pinned
/// anything, it keeps nothing.
#[async_trait]
pub trait Hold: Send + Sync {
    /// Gives blocks to the daemon until the channel ends.
    async fn store(&self, blocks: mpsc::Receiver<Batch>) -> Result<(), String>;

    /// Pins the roots of what was stored in the daemon, and gives those that were not pinned there before. It is an error
    /// if something below them is not there, unless it `may_lack`: then it is for the pin to find.
    async fn keep(&self, roots: &[Cid], may_lack: bool) -> Result<Vec<Cid>, Error>;

    /// Keeps what was stored until the daemon has `pin`, which is to be submitted next. What the blocks link to may be with
    /// other peers.
    async fn keep_until(&self, pin: Cid) -> Result<Box<dyn Guard>, Error>;
}

/// Keeps blocks whose pin has yet to be submitted. Dropped before that, it keeps nothing.
pub trait Guard: Send + Sync {
    /// The pin was submitted.
    fn submitted(self: Box<Self>);
}

/// The peer an import runs in. Implemented by the cluster peer, and by the collector of the tests.
#[async_trait]
pub trait Host: Send + Sync {
    /// This peer, for imports with `local=true`.
    fn local_peer(&self) -> PeerId;

    /// Peers that shall hold content with these options, in the order shown to clients; called when the first
    /// block is ready: of an import, or of each of its shards.
    async fn allocate(&self, options: &PinOptions) -> Result<Vec<PeerId>, Error>;

    /// Writes blocks to every destination until the channel ends, to this peer's daemon through `hold` if there is one.
    /// A destination that fails is left out from then on; [`Error::AllDestinationsFailed`] if none took all blocks, which
    /// are of one hash function. Called once an import, or shard; dropping the future ends all transfers.
    async fn put_blocks(
        &self,
        destinations: &[PeerId],
        hold: Option<Arc<dyn Hold>>,
        blocks: mpsc::Receiver<Batch>,
    ) -> Result<(), Error>;

    /// What keeps the blocks that this peer's daemon will get, if it is a destination; called before the first block of
    /// what is pinned at the end. `None` where nothing has to be kept so.
    fn hold(&self, _destinations: &[PeerId]) -> Option<Arc<dyn Hold>> {
        None
    }

    /// Lets this peer's daemon forget roots that it [keeps](Hold::keep), as their pins were refused.
    fn let_go(&self, _roots: Vec<Cid>) {}

    /// Submits a pin whose allocations are given.
    async fn pin(&self, pin: Pin) -> Result<Pin, Error>;

    /// Whether the pinset has a pin of this CID.
    async fn is_pinned(&self, cid: &Cid) -> Result<bool, Error>;

    /// Removes pins that an import made before it failed, whether or not anyone waits for the end of it.
    fn take_back(&self, cids: Vec<Cid>) -> oneshot::Receiver<()>;
}

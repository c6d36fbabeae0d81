//! Routes the blocks of an import to the unsharded or the sharded sink.

use std::sync::Arc;

use cluster_types::{
    AddParams, Block, Cid, Format, ImportEvent, ImportOptions, PeerId, PinMode, PinOptions, api,
    max_block_bytes,
};
use tokio::sync::mpsc;

use super::placement::{PinRollback, SinkArgs};
use super::shard::Sharded;
use super::single::Single;
use super::transfer::RequestSender;
use super::{Error, Host};
use crate::cids::identifies_block;

/// The consumer of an import's blocks.
pub(super) enum Sink {
    Single(Box<Single>),
    Sharded(Box<Sharded>),
    /// Drops the blocks, for an import that only computes CIDs.
    Discard,
}

impl Sink {
    /// Creates the sink that `params` selects.
    pub(super) fn new(
        params: &AddParams,
        import: &ImportOptions,
        rollback: &Arc<PinRollback>,
        starts: RequestSender,
        outputs: mpsc::Sender<ImportEvent>,
    ) -> Self {
        if import.only_hash {
            return Self::Discard;
        }

        let args = SinkArgs {
            host: rollback.host.clone(),
            // Added content is always pinned recursively and never as an update of another pin.
            options: PinOptions {
                mode: PinMode::Recursive,
                pin_update: None,
                ..params.options.clone()
            },
            is_local: params.local,
            no_pin: params.no_pin,
            may_lack: params.format == Format::Car,
            inlines: import.inline_limit.is_some() && params.format != Format::Car,
            starts,
            outputs,
            rollback: rollback.clone(),
        };

        if params.shard {
            Self::Sharded(Box::new(Sharded::new(args)))
        } else {
            Self::Single(Box::new(Single::new(args)))
        }
    }

    /// Returns the peers that the content, or the current shard, is allocated to. The list is empty
    /// before the first block.
    pub(super) fn allocations(&self) -> Vec<PeerId> {
        match self {
            Self::Single(sink) => sink.allocations(),
            Self::Sharded(sink) => sink.allocations(),
            Self::Discard => Vec::new(),
        }
    }

    /// Sends a block, waiting if the queue to the destinations is full. Refuses a block that could
    /// never be replicated.
    pub(super) async fn put(&mut self, block: Block) -> Result<(), Error> {
        if !identifies_block(&block.cid, &block.data) {
            return Err(Error::NotSupported(
                "hash identity for blocks of more than 64 bytes".into(),
            ));
        }

        let size = block.data.len();
        let limit = max_block_bytes(&block.cid);
        if size > limit && !matches!(self, Self::Discard) {
            return Err(Error::Api(api::Error::bad_request(format!(
                "block {} has {size} bytes, but IPFS nodes cannot exchange more than {limit} \
                 bytes in one block; split the content into smaller blocks",
                block.cid
            ))));
        }

        if let Some(host) = self.host().filter(|_| !block.is_spare) {
            host.count_block(size as u64)?;
        }

        match self {
            Self::Single(sink) => sink.put(block).await,
            Self::Sharded(sink) => sink.put(block).await,
            Self::Discard => Ok(()),
        }
    }

    fn host(&self) -> Option<&dyn Host> {
        match self {
            Self::Single(sink) => Some(&*sink.args.host),
            Self::Sharded(sink) => Some(&*sink.args.host),
            Self::Discard => None,
        }
    }

    /// Whether the blocks of each root must arrive contiguously, as sharding requires.
    pub(super) fn needs_contiguous_roots(&self) -> bool {
        matches!(self, Self::Sharded(_))
    }

    /// Marks the start of a new root's blocks.
    pub(super) async fn begin_root(&mut self) -> Result<(), Error> {
        match self {
            Self::Single(_) | Self::Discard => Ok(()),
            Self::Sharded(sink) => sink.begin_root().await,
        }
    }

    /// Sets the CID of the root whose blocks have been sent since the last call to `begin_root`.
    pub(super) fn set_root(&mut self, root: Cid) {
        if let Self::Sharded(sink) = self {
            sink.set_root(root);
        }
    }

    /// Waits until the destinations have stored all blocks, then pins the roots.
    pub(super) async fn finish(self, roots: &[Cid]) -> Result<(), Error> {
        match self {
            Self::Single(sink) => sink.finish(roots).await,
            Self::Sharded(sink) => sink.finish().await,
            Self::Discard => Ok(()),
        }
    }
}

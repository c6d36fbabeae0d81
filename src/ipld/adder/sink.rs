//! Where blocks go: to one set of peers under one pin, or to a set for each shard.

use std::sync::Arc;

use cluster_compat::types::{AddParams, AddedOutput, Block, Cid, Format, PeerId, PinMode, PinOptions};
use tokio::sync::mpsc;

use super::Error;
use super::placement::{SinkArgs, Unfinished};
use super::shard::Sharded;
use super::single::Single;
use super::transfer::Starts;
use crate::cids::is_named;

/// What an import writes to.
pub(super) enum Sink {
    Single(Box<Single>),
    Sharded(Box<Sharded>),
}

impl Sink {
    /// The sink for these parameters.
    pub(super) fn new(
        params: &AddParams,
        unfinished: &Arc<Unfinished>,
        starts: Starts,
        outputs: mpsc::Sender<AddedOutput>,
    ) -> Self {
        let args = SinkArgs {
            host: unfinished.host.clone(),
            // What is added is held whole, whatever was requested, and copies no other pin.
            options: PinOptions { mode: PinMode::Recursive, pin_update: None, ..params.options.clone() },
            is_local: params.local,
            no_pin: params.no_pin,
            may_lack: params.format == Format::Car,
            starts,
            outputs,
            unfinished: unfinished.clone(),
        };
        if params.shard {
            Self::Sharded(Box::new(Sharded::new(args)))
        } else {
            Self::Single(Box::new(Single::new(args)))
        }
    }

    /// Peers the content, or the shard being written, is allocated to; none before the first block.
    pub(super) fn allocations(&self) -> Vec<PeerId> {
        match self {
            Self::Single(sink) => sink.allocations(),
            Self::Sharded(sink) => sink.allocations(),
        }
    }

    /// Sends a block; waits for room.
    pub(super) async fn put(&mut self, block: Block) -> Result<(), Error> {
        if !is_named(&block.cid, &block.data) {
            return Err(Error::NotSupported("hash identity for blocks of more than 64 bytes".into()));
        }
        match self {
            Self::Single(sink) => sink.put(block).await,
            Self::Sharded(sink) => sink.put(block).await,
        }
    }

    /// Whether all blocks of a root have to come between its beginning and its end.
    pub(super) fn wants_roots_apart(&self) -> bool {
        matches!(self, Self::Sharded(_))
    }

    /// What follows belongs to another root than what came before.
    pub(super) async fn begin_root(&mut self) -> Result<(), Error> {
        match self {
            Self::Single(_) => Ok(()),
            Self::Sharded(sink) => sink.begin_root().await,
        }
    }

    /// What came since the last beginning, and what comes until the next, is the DAG of `root`.
    pub(super) fn name_root(&mut self, root: Cid) {
        if let Self::Sharded(sink) = self {
            sink.name_root(root);
        }
    }

    /// Waits until all blocks are with their destinations, and pins the roots.
    pub(super) async fn finish(self, roots: &[Cid]) -> Result<(), Error> {
        match self {
            Self::Single(sink) => sink.finish(roots).await,
            Self::Sharded(sink) => sink.finish().await,
        }
    }
}

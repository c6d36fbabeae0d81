//! Code shared by sharded and unsharded imports: their arguments, peer allocation and the rollback
//! of pins.

use std::sync::Arc;

use cluster_types::{Block, Cid, ImportEvent, PeerId, PinOptions};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::transfer::{RequestSender, Transfer};
use super::{Error, Host};
use crate::names::IDENTITY;

/// Arguments common to the block sinks of sharded and unsharded imports.
pub(super) struct SinkArgs {
    pub(super) host: Arc<dyn Host>,
    pub(super) options: PinOptions,
    /// Whether blocks are sent only to this peer.
    pub(super) is_local: bool,
    /// Whether the blocks are stored without being pinned.
    pub(super) no_pin: bool,
    /// Whether the upload may contain only part of the DAGs under its roots, as a CAR file can.
    pub(super) may_lack: bool,
    /// Whether small blocks are inlined into their CIDs.
    pub(super) inlines: bool,
    pub(super) starts: RequestSender,
    pub(super) outputs: mpsc::Sender<ImportEvent>,
    pub(super) rollback: Arc<PinRollback>,
}

impl SinkArgs {
    /// Whether a block is not sent. An inlined block needs no storage, and its hash function would
    /// restart the block stream. The Go implementation cannot inline, so its spare blocks are left
    /// out too.
    pub(super) fn omits(&self, block: &Block) -> bool {
        self.inlines && (block.is_spare || block.cid.hash().code() == IDENTITY)
    }

    /// Creates a transfer to `destinations`. Blocks that will be pinned are protected from garbage
    /// collection.
    pub(super) fn transfer(&self, destinations: Vec<PeerId>) -> Transfer {
        let hold = if self.no_pin {
            None
        } else {
            self.host.hold(&destinations)
        };
        Transfer::new(self.starts.clone(), destinations, hold)
    }
}

/// The peers that a pin is allocated to, and the peers that receive its blocks.
pub(super) struct Allocated {
    pub(super) allocations: Vec<PeerId>,
    pub(super) destinations: Vec<PeerId>,
}

impl Allocated {
    /// Chooses the peers that a pin is allocated to and the peers that receive its blocks. With
    /// `local=true`, only this peer receives blocks. It then also replaces the last allocated peer,
    /// unless it is already allocated or the user chose the peers. Go:
    /// `adder/single/dag_service.go`.
    pub(super) async fn new(
        host: &dyn Host,
        options: &PinOptions,
        is_local: bool,
    ) -> Result<Self, Error> {
        let mut allocations = host.allocate(options).await?;
        if !is_local {
            return Ok(Self {
                destinations: allocations.clone(),
                allocations,
            });
        }

        let local = host.local_peer();
        let was_chosen = options
            .user_allocations
            .as_ref()
            .is_some_and(|peers| !peers.is_empty());
        if !was_chosen && !allocations.contains(&local) {
            allocations.pop();
            allocations.push(local);
        }

        Ok(Self {
            destinations: vec![local],
            allocations,
        })
    }
}

/// The pins that an unfinished import has created. Dropping this value without committing rolls
/// them back.
pub(super) struct PinRollback {
    pub(super) host: Arc<dyn Host>,
    /// CIDs of the pins to roll back. The lock is never held across an await.
    cids: Mutex<Vec<Cid>>,
}

impl PinRollback {
    pub(super) fn new(host: Arc<dyn Host>) -> Self {
        Self {
            host,
            cids: Mutex::default(),
        }
    }

    pub(super) fn add(&self, cid: Cid) {
        self.cids.lock().push(cid);
    }

    /// Returns the number of recorded pins, for use as a savepoint in
    /// [`PinRollback::roll_back_from`].
    pub(super) fn len(&self) -> usize {
        self.cids.lock().len()
    }

    /// Commits the recorded pins after a successful import, so that they are not rolled back.
    pub(super) fn commit(&self) {
        self.cids.lock().clear();
    }

    /// Rolls back all recorded pins except the first `n`.
    pub(super) async fn roll_back_from(&self, n: usize) {
        let cids = self.cids.lock().split_off(n);
        if !cids.is_empty() {
            // The error is ignored. It means that the peer cannot confirm the rollback, for example
            // during shutdown.
            let _ = self.host.take_back(cids).await;
        }
    }
}

impl Drop for PinRollback {
    fn drop(&mut self) {
        let cids = std::mem::take(&mut *self.cids.lock());
        if !cids.is_empty() {
            drop(self.host.take_back(cids));
        }
    }
}

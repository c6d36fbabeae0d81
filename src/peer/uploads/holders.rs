//! Which peers protect the blocks of an upload from garbage collection until they are pinned.
//!
//! Only a receipt shows that another peer protects them. A Go peer sends none, and does not protect
//! them.

use cluster_types::{PeerId, Pin, PinType};
use parking_lot::Mutex;

/// The peers that protect all blocks of the pin that is being uploaded. It is `None` until blocks
/// have been sent. The lock is never held across an await.
#[derive(Default)]
pub(super) struct Holders(Mutex<Option<Vec<PeerId>>>);

impl Holders {
    /// Records that only `peers` protect the latest blocks.
    pub(super) fn on_blocks(&self, peers: Vec<PeerId>) {
        let mut holders = self.0.lock();
        match &mut *holders {
            Some(holders) => holders.retain(|holder| peers.contains(holder)),
            None => *holders = Some(peers),
        }
    }

    /// Records that a peer has failed to protect blocks that it has stored.
    pub(super) fn remove(&self, peer: PeerId) {
        if let Some(holders) = &mut *self.0.lock() {
            holders.retain(|holder| *holder != peer);
        }
    }

    /// Returns the holders, which all roots of an upload share.
    pub(super) fn get(&self) -> Option<Vec<PeerId>> {
        self.0.lock().clone()
    }

    /// Returns the holders of a pin that has just been written.
    pub(super) fn of(&self, pin: &Pin) -> Option<Vec<PeerId>> {
        match pin.pin_type {
            // The next shard has its own.
            PinType::Shard | PinType::ClusterDag => self.0.lock().take(),
            // A meta pin has no blocks of its own.
            PinType::Meta => None,
            _ => self.get(),
        }
    }
}

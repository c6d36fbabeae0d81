//! The parties of the uploads that run through this peer.

use std::collections::HashSet;

use cluster_types::{Party, PeerId};
use parking_lot::Mutex;

/// Names the uploads of this peer, so that it recognises the claims of those that did not end, also
/// after a restart.
pub(crate) struct RunningUploads {
    /// The upper half of the ID of each upload, which is the end of this peer's ID.
    prefix: u32,
    /// The lock is never held across an await.
    running: Mutex<HashSet<Party>>,
}

impl RunningUploads {
    pub(crate) fn new(peer: PeerId) -> Self {
        let prefix = peer
            .to_bytes()
            .last_chunk()
            .copied()
            .map_or(0, u32::from_be_bytes);
        Self {
            prefix,
            running: Mutex::default(),
        }
    }

    /// Returns the party of a new upload.
    pub(super) fn begin(&self) -> Party {
        let number = (base::task::jitter() * f64::from(u32::MAX)) as u32;
        let party = Party::upload(u64::from(self.prefix) << 32 | u64::from(number));
        self.running.lock().insert(party.clone());
        party
    }

    pub(super) fn end(&self, party: &Party) {
        self.running.lock().remove(party);
    }

    /// Returns whether an upload ran through this peer, and no longer does.
    pub(crate) fn was_killed(&self, party: &Party) -> bool {
        party.id().starts_with(&format!("{:08x}", self.prefix))
            && !self.running.lock().contains(party)
    }
}

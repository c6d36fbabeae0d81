//! Keeps the current holders of a pin allocated when a user's request assigns the pin to other
//! peers. The controller removes them after the new peers have the content.

use std::sync::Arc;

use cluster_types::PeerId;

use super::plan::without;
use super::view::ClusterView;

/// The peers that may have the content of a pin.
pub struct Holders {
    /// Peers that report the status `pinned`.
    pub pinned: Vec<PeerId>,
    /// Peers that may have the content, for example because they are offline or do not respond.
    pub unknown: Vec<PeerId>,
    pub(super) view: Arc<ClusterView>,
}

impl Holders {
    /// Returns the allocations to write. The `chosen` peers come first. Unless they all have the
    /// content already, the other peers that may have it are appended. If the pin was allocated to
    /// every peer, at most `chosen.len()` peers are appended.
    pub fn kept_after(&self, mut chosen: Vec<PeerId>, was_everywhere: bool) -> Vec<PeerId> {
        let others = without(&[&self.pinned[..], &self.unknown].concat(), &chosen);
        let replaces_trusted = others.iter().any(|peer| self.view.is_trusted(peer));
        let is_confirmed = |peer: &PeerId| {
            self.pinned.contains(peer) && (self.view.is_trusted(peer) || !replaces_trusted)
        };

        if !chosen.iter().all(is_confirmed) {
            let n_kept = if was_everywhere && !self.pinned.is_empty() {
                chosen.len()
            } else {
                others.len()
            };
            chosen.extend(others.into_iter().take(n_kept));
        }
        chosen
    }
}

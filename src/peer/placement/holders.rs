//! Keeps the current holders of a pin allocated when a user's request assigns the pin to other peers. The controller
//! removes them after the new peers have the content.

use std::sync::Arc;

use cluster_compat::types::PeerId;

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
    /// Returns the allocations to write: the `chosen` peers, followed by the other peers that may have the content,
    /// unless all chosen peers already have it. If the pin was allocated to every peer, no more of those others are
    /// kept than there are chosen peers.
    pub fn kept_after(&self, mut chosen: Vec<PeerId>, was_everywhere: bool) -> Vec<PeerId> {
        let others = without(&[&self.pinned[..], &self.unknown].concat(), &chosen);
        let replaces_trusted = others.iter().any(|peer| self.view.is_trusted(peer));
        let is_confirmed =
            |peer: &PeerId| self.pinned.contains(peer) && (self.view.is_trusted(peer) || !replaces_trusted);
        if !chosen.iter().all(is_confirmed) {
            let n_kept = if was_everywhere && !self.pinned.is_empty() { chosen.len() } else { others.len() };
            chosen.extend(others.into_iter().take(n_kept));
        }
        chosen
    }
}

//! The first half of "add, wait, remove" for allocations that a user's request replaces.

use std::sync::Arc;

use cluster_compat::types::PeerId;

use super::plan::without;
use super::view::ClusterView;

/// The peers that may have the content of a pin.
pub struct Holders {
    /// They report `pinned`.
    pub pinned: Vec<PeerId>,
    /// They are offline or do not respond.
    pub unknown: Vec<PeerId>,
    pub(super) view: Arc<ClusterView>,
}

impl Holders {
    /// The allocations to write: the chosen peers and, unless all of those have the content, the holders after them. The
    /// controller removes the holders later. A pin that was on every peer keeps only as many as it has chosen peers.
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

//! The facts that placement contributes to the health summary, so that the summary and repair agree
//! on who is online.

use std::collections::HashSet;
use std::sync::Arc;

use cluster_types::{Cid, PeerId};

use super::context::{Context, counts_untrusted};
use super::view::ClusterView;

/// Whether lost replicas are replaced automatically.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RepairState {
    /// Repair is enabled, or is the job of other peers because this peer is a follower.
    #[default]
    Active,
    /// The configuration disables repair or makes it a dry run.
    Disabled,
    /// So many members failed at once that a network partition is suspected.
    Suspended {
        /// Number of members that failed.
        n_failed: usize,
        /// Number of members before the failure.
        n_members: usize,
    },
}

/// The state of placement at one moment.
pub struct Conditions {
    view: Arc<ClusterView>,
    has_several_zones: bool,
    /// All members, including those that are offline, and the untrusted peers that have sent a
    /// ping.
    pub peers: Vec<PeerId>,
    /// Whether this peer has run long enough to count a peer that it has never heard from as
    /// offline.
    pub has_waited_for_pings: bool,
    /// Whether the operator relies on the replicas of untrusted peers.
    pub counts_untrusted: bool,
    /// Whether lost replicas are replaced.
    pub repair: RepairState,
    /// Number of unfinished replica moves of all members.
    pub n_moves: u64,
}

impl Conditions {
    pub(super) fn of(context: &Context) -> Self {
        let view = context.fresh_view();
        let config = &context.config;
        let repair = match &view.mass_failure {
            _ if config.follower_mode => RepairState::Active,
            _ if config.disable_repinning || config.repair.dry_run => RepairState::Disabled,
            Some(failure) => RepairState::Suspended {
                n_failed: failure.peers.len(),
                n_members: failure.n_members,
            },
            None => RepairState::Active,
        };

        let zones: HashSet<_> = view.peers.values().map(|peer| &peer.zone).collect();
        let has_several_zones = zones.len() > 1;
        let peers = context.membership.detector().peers().copied().collect();
        let n_own_moves = context.moves.counts().left;

        Self {
            has_several_zones,
            peers,
            has_waited_for_pings: !view.unknown_peer.is_online(),
            repair,
            counts_untrusted: counts_untrusted(config),
            n_moves: n_own_moves.saturating_add(context.reports.n_moves()),
            view,
        }
    }

    /// Returns whether a peer is in maintenance.
    pub fn is_in_maintenance(&self, peer: &PeerId) -> bool {
        self.view.is_in_maintenance(peer)
    }

    /// Returns whether replicas on `peers` share a failure domain although a peer in another domain
    /// could hold one.
    pub fn could_spread(&self, peers: &[PeerId]) -> bool {
        let domain = |peer: &PeerId| self.view.peer(peer).zone.first();
        let is_shared = |(n, peer): (usize, &PeerId)| {
            peers[..n].iter().any(|other| domain(other) == domain(peer))
        };

        // The CID only breaks ties between equally good destinations, so any CID gives the same
        // result.
        self.has_several_zones
            && peers.iter().enumerate().any(is_shared)
            && self.view.better_spread(&Cid::default(), peers).is_some()
    }
}

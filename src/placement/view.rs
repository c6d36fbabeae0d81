//! A snapshot of what this peer knows about all peers. It is the input for planning.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::{Cid, Metric, PeerId, Replica};
use custody::{Possession, Witness};
use members::{MassFailure, Uptime};
use wire::replicas::Evidence;

use super::inquiry::possession_in;
use crate::allocator::{self, AllocateArgs, Zone};

/// What is known about one peer.
#[derive(Debug, Clone, Default)]
pub(super) struct PeerView {
    /// Repair deadlines, set while the peer or its IPFS daemon is offline: first for pins below
    /// their minimum replication factor, then for the others.
    pub(super) repair_at: Option<(Uptime, Uptime)>,
    /// Whether the peer is drained or about to be removed.
    pub(super) is_leaving: bool,
    /// The peer that is to take over all pins of this drained peer.
    pub(super) successor: Option<PeerId>,
    pub(super) in_maintenance: bool,
    /// Whether a replica on this peer may replace a replica on a trusted peer. True for trusted
    /// peers, and for every peer if the operator has opted in.
    pub(super) is_trusted: bool,
    /// Whether the configuration and the cluster's privacy allow pins on the peer.
    pub(super) is_eligible: bool,
    /// Whether the peer's IPFS daemon works but has no free space.
    pub(super) is_full: bool,
    /// The free space that the peer has announced last, if it has that metric.
    pub(super) free_bytes: Option<u64>,
    pub(super) zone: Zone,
    /// The ID of the IPFS daemon that the peer has announced last.
    pub(super) daemon_id: Option<PeerId>,
}

impl PeerView {
    pub(super) const fn is_online(&self) -> bool {
        self.repair_at.is_none()
    }

    /// Returns whether the peer may stop at any moment.
    pub(super) const fn is_departing(&self) -> bool {
        self.is_leaving || self.in_maintenance
    }

    /// Returns whether new replicas may be placed on the peer, provided that it has free space.
    pub(super) const fn is_target(&self) -> bool {
        self.is_online() && self.is_eligible && !self.is_departing()
    }
}

/// The state of all peers at one moment.
#[derive(Debug, Default)]
pub struct ClusterView {
    pub(super) now: Uptime,
    pub(super) peers: BTreeMap<PeerId, PeerView>,
    /// The state assumed for a peer that appears in allocations but is otherwise unknown.
    pub(super) unknown_peer: PeerView,
    /// The former members that the operator has removed.
    pub(super) removed: BTreeSet<PeerId>,
    /// The valid metrics for each name in `allocate_by`.
    pub(super) metrics: Vec<(String, Vec<Metric>)>,
    /// The time from which pins with fewer allocations than their maximum replication factor get
    /// additional peers.
    pub(super) refill_at: Uptime,
    /// Set while so many members are offline that a network partition is suspected.
    pub(super) mass_failure: Option<MassFailure>,
    /// Whether this peer has addresses and has met nobody, so that it may be cut off.
    pub(super) is_isolated: bool,
    /// Whether other members are moving pins, so that a surplus replica may be the target of a
    /// move.
    pub(super) are_others_moving: bool,
    /// The lower cluster behind each daemon ID that belongs to the proxy of one.
    pub(super) lower_clusters: BTreeMap<PeerId, PeerId>,
    /// Whether any two peers use the same daemon or lower cluster.
    pub(super) has_twins: bool,
}

impl ClusterView {
    pub(super) fn peer(&self, peer: &PeerId) -> &PeerView {
        self.peers.get(peer).unwrap_or(&self.unknown_peer)
    }

    /// Returns whether the offline peers may be working on the other side of a partition.
    pub(super) const fn suspects_partition(&self) -> bool {
        self.mass_failure.is_some() || self.is_isolated
    }

    /// Returns whether a peer is in maintenance.
    pub fn is_in_maintenance(&self, peer: &PeerId) -> bool {
        self.peer(peer).in_maintenance
    }

    /// Returns whether a replica on this peer may replace a replica on a trusted peer.
    pub fn is_trusted(&self, peer: &PeerId) -> bool {
        self.peer(peer).is_trusted
    }

    /// Identifies the storage behind a peer: its lower cluster, or else its IPFS daemon.
    pub fn daemon_of(&self, peer: &PeerId) -> Option<PeerId> {
        self.peer(peer).daemon_id.map(|id| self.storage_behind(id))
    }

    fn storage_behind(&self, daemon_id: PeerId) -> PeerId {
        self.lower_clusters
            .get(&daemon_id)
            .copied()
            .unwrap_or(daemon_id)
    }

    /// Returns the ID of a peer's daemon. Its evidence is more recent than its ping.
    pub(super) fn daemon_id_of(&self, peer: &PeerId, evidence: &Evidence) -> Option<PeerId> {
        evidence.daemon.or(self.peer(peer).daemon_id)
    }

    /// Returns whether a peer's daemon is known to be a lower cluster.
    pub fn has_lower_cluster(&self, peer: &PeerId) -> bool {
        let daemon_id = self.peer(peer).daemon_id;
        daemon_id.is_some_and(|id| self.lower_clusters.contains_key(&id))
    }

    /// Returns whether `peer` is known to use the same daemon as another of `others`.
    pub fn has_twin_among(&self, peer: &PeerId, others: &[PeerId]) -> bool {
        self.has_twins && others.iter().any(|other| self.are_twins(peer, other))
    }

    /// Returns the other peers that use the same daemon as `peer`.
    pub(super) fn twins_of(&self, peer: &PeerId) -> Vec<PeerId> {
        let peers = self.peers.keys().copied();
        peers.filter(|other| self.are_twins(peer, other)).collect()
    }

    fn are_twins(&self, peer: &PeerId, other: &PeerId) -> bool {
        let daemon = self.daemon_of(peer);
        peer != other && daemon.is_some() && daemon == self.daemon_of(other)
    }

    /// Returns those of `peers` that use the same daemon as an earlier one.
    pub fn later_twins(&self, peers: &[PeerId]) -> Vec<PeerId> {
        let is_later = |(at, peer): &(usize, &PeerId)| self.has_twin_among(peer, &peers[..*at]);
        let later = peers.iter().enumerate().filter(is_later);
        later.map(|(_, peer)| *peer).collect()
    }

    /// Counts the daemons of `peers`. An unknown daemon is taken to be one of its own.
    pub(super) fn n_daemons(&self, peers: &[PeerId]) -> usize {
        let daemons = peers
            .iter()
            .map(|peer| self.daemon_of(peer).unwrap_or(*peer));
        daemons.collect::<BTreeSet<_>>().len()
    }

    /// Describes an allocated peer to the release rule.
    pub(super) fn witness(&self, peer: &PeerId, possession: Possession) -> Witness {
        Witness {
            is_trusted: self.is_trusted(peer),
            is_departing: self.peer(peer).is_departing(),
            ..Witness::new(*peer, self.daemon_of(peer), possession)
        }
    }

    /// Describes a staying peer to the release rule by what it has reported.
    pub(super) fn witness_of(&self, peer: &PeerId, evidence: &Evidence) -> Witness {
        let daemon_id = self.daemon_id_of(peer, evidence);
        Witness {
            daemon: daemon_id.map(|id| self.storage_behind(id)),
            is_allocated: !matches!(evidence.replica, Replica::Retained | Replica::Unallocated),
            ..self.witness(peer, possession_in(evidence))
        }
    }

    /// Returns the peers that can take a new replica of a CID, in the allocator's order.
    pub(super) fn candidates(
        &self,
        cid: &Cid,
        allocations: &[PeerId],
        avoided: &[PeerId],
    ) -> Vec<PeerId> {
        allocator::candidates(&AllocateArgs {
            cid,
            min: 1,
            max: 1,
            current: allocations,
            complete: &[],
            blacklist: avoided,
            preferred: &[],
            metrics: &self.metrics,
            is_eligible: &|peer| self.peer(peer).is_target(),
        })
    }

    /// Chooses up to `n` of the candidates so that they and `staying` share as few failure domains
    /// as possible.
    pub(super) fn spread(
        &self,
        candidates: Vec<PeerId>,
        staying: &[PeerId],
        n: usize,
    ) -> Vec<PeerId> {
        allocator::spread(candidates, staying, n, |peer| &self.peer(peer).zone)
    }

    /// Returns the source and destination of a move that spreads a pin's replicas over more failure
    /// domains, if any.
    pub fn better_spread(&self, cid: &Cid, allocations: &[PeerId]) -> Option<(PeerId, PeerId)> {
        let crowding = |peer: &PeerId, without: &PeerId| {
            let others = allocations.iter().filter(|other| *other != without);
            allocator::crowding(
                &self.peer(peer).zone,
                others.map(|other| &self.peer(other).zone),
            )
        };

        let movable = allocations
            .iter()
            .filter(|peer| self.peer(peer).is_target());
        let from = movable.max_by_key(|peer| crowding(peer, peer))?;
        let before = crowding(from, from);

        let is_better = |to: &PeerId| {
            let after = crowding(to, from);
            after.len() == before.len()
                && after < before
                && (self.is_trusted(to) || !self.is_trusted(from))
        };

        // Return early if no peer would improve the spread. That is true for most pins, and it
        // avoids the expensive sorting of candidates.
        let has_better_peer = self
            .peers
            .keys()
            .any(|peer| !allocations.contains(peer) && is_better(peer));
        if !has_better_peer {
            return None;
        }

        let candidates = self
            .candidates(cid, allocations, &[])
            .into_iter()
            .filter(is_better);
        Some((*from, candidates.min_by_key(|to| crowding(to, from))?))
    }
}

//! What is known about one peer and its copy of a pin.

use cluster_types::PeerId;

/// How much of a pin's content a peer's IPFS daemon has, whatever the allocations and queues say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Possession {
    /// The daemon pins the content, and has just read all of its blocks.
    Verified,
    /// The daemon pins the content, and no damage is known.
    Pinned,
    /// The daemon has blocks that are no replica, such as a queued, partial or damaged copy. This
    /// is also assumed of a peer that reports no pin and whose blocks cannot be looked up.
    Blocks,
    /// The daemon has no pin of the content, and has just denied having its root block.
    Nothing,
    /// The peer or its daemon has not responded, or was not asked.
    Unknown,
}

/// One peer, as the rule sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Witness {
    pub peer: PeerId,
    /// Identifies the storage behind the peer: its IPFS daemon, or its lower cluster. `None` if
    /// unknown.
    pub daemon: Option<PeerId>,
    pub possession: Possession,
    /// Whether the pin is allocated to the peer. A staying peer must say so itself, because it
    /// stops doing that before it asks for a permit of its own.
    pub is_allocated: bool,
    pub is_trusted: bool,
    /// Whether the peer is drained, is being removed or is in maintenance, so that it may stop at
    /// any moment.
    pub is_departing: bool,
}

impl Witness {
    /// Describes a trusted, allocated peer that is going to stay.
    pub const fn new(peer: PeerId, daemon: Option<PeerId>, possession: Possession) -> Self {
        Self {
            peer,
            daemon,
            possession,
            is_allocated: true,
            is_trusted: true,
            is_departing: false,
        }
    }

    /// Returns whether the peer has only blocks that nothing protects, as after a handover.
    pub(crate) fn has_only_stray_blocks(&self) -> bool {
        self.possession == Possession::Blocks && !self.is_allocated
    }
}

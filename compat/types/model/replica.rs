//! The definition of a replica, which repair, drains, audits and the health summary share.

use super::{PinInfoShort, TrackerStatus};

/// What is known about the content of one pin on one peer.
///
/// A replica counts if its peer has confirmed it and nothing has withdrawn that confirmation. Being
/// allocated, online and without a reported failure is not enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Replica {
    /// The pin is allocated to the peer, and the peer's IPFS daemon has pinned it.
    Confirmed,
    /// The daemon has the content but is about to drop it, because the pin is not allocated to the
    /// peer.
    Retained,
    /// The pin is allocated to the peer, which has never had the content.
    Pending,
    /// The pin is allocated to the peer, which lacks the content and cannot tell whether it once
    /// had it.
    Missing,
    /// The peer has withdrawn its confirmation, because its daemon has lost the pin or some of its
    /// blocks.
    Lost,
    /// The pin is not allocated to the peer, and the daemon does not have it.
    Unallocated,
    /// The peer or its daemon has not responded.
    Unknown,
}

impl Replica {
    /// Reads a peer's status of a pin. A status does not tell a first download from a later one, so
    /// the result is never [`Replica::Pending`].
    pub fn of(short: &PinInfoShort) -> Self {
        use TrackerStatus as Status;
        match short.status {
            Status::PINNED => Self::Confirmed,
            _ if short.retained.is_some() => Self::Retained,
            Status::UNPIN_QUEUED | Status::UNPINNING | Status::UNPIN_ERROR => Self::Retained,
            Status::PIN_QUEUED | Status::PINNING | Status::PIN_ERROR => Self::Missing,
            Status::UNEXPECTEDLY_UNPINNED => Self::Lost,
            Status::REMOTE | Status::UNPINNED | Status::SHARDED => Self::Unallocated,
            _ => Self::Unknown,
        }
    }

    /// Returns whether this is a replica that others may rely on.
    pub const fn counts(self) -> bool {
        matches!(self, Self::Confirmed)
    }

    /// Returns whether the pin is allocated to the peer, and the peer has reported that it lacks
    /// the content.
    pub const fn is_lacking(self) -> bool {
        matches!(self, Self::Pending | Self::Missing | Self::Lost)
    }

    /// Returns how many replicas a pin should have if it is allocated to `n_allocated` peers.
    pub fn n_needed<N: Ord>(n_allocated: N, min: N, max: N) -> N {
        n_allocated.min(max).max(min)
    }
}

//! The question that a caller puts to the rule: what it intends, and how many replicas must stay.

use cluster_types::{Cid, PeerId, Pin};

use super::{Flaw, Possession, Witness};

/// What the caller will do if it is allowed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// Stop the leaving peers, which keep their disks.
    Stop,
    /// Remove the copies on the leaving peers.
    Discard,
    /// Give up the failed downloads of the leaving peers, whose source may be a departing peer.
    Abandon,
    /// Release other content, of which this pin is the successor.
    Supersede,
    /// Release an earlier version, such as an old MFS root. Nothing is read, because the two
    /// versions share all blocks but those that have just been fetched.
    Advance,
    /// Report that the pin has enough replicas.
    Observe,
}

impl Intent {
    /// Returns whether a staying replica must have been read.
    pub(crate) const fn needs_verification(self) -> bool {
        matches!(self, Self::Discard | Self::Supersede)
    }

    /// Returns whether nothing is at stake but the copies on the leaving peers.
    pub(crate) const fn concerns_leaving_peers(self) -> bool {
        matches!(self, Self::Stop | Self::Discard | Self::Abandon)
    }

    /// Returns why the copy on a staying peer is no replica, regardless of the other peers.
    pub(crate) fn flaw_of(self, witness: &Witness) -> Option<Flaw> {
        let counts_departing = matches!(self, Self::Abandon | Self::Observe);

        match witness.possession {
            _ if witness.is_departing && !counts_departing => Some(Flaw::Departing),
            Possession::Unknown => Some(Flaw::Silent),
            _ if !witness.is_allocated => Some(Flaw::Unallocated),
            Possession::Blocks | Possession::Nothing => Some(Flaw::Lacking),
            // The daemon could be the very one that is about to unpin.
            _ if witness.daemon.is_none() && self == Self::Discard => Some(Flaw::UnknownDaemon),
            Possession::Verified | Possession::Pinned => None,
        }
    }
}

/// The parts of a pin on which a decision depends.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Version {
    allocations: Option<Vec<PeerId>>,
    min: Option<usize>,
}

impl Version {
    fn of(pin: &Pin) -> Self {
        Self {
            allocations: pin.allocations.clone(),
            min: pin.min_replicas(),
        }
    }
}

/// How many replicas of some content must stay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    cid: Cid,
    /// `None` if the pinset has no pin of the CID.
    version: Option<Version>,
    n_replicas: usize,
    n_trusted: usize,
}

impl Need {
    /// Nobody needs the content. `current` is what an up-to-date pinset has for its CID: no pin, or
    /// one that does not refer to these blocks.
    pub fn none(cid: Cid, current: Option<&Pin>) -> Self {
        Self {
            cid,
            version: current.map(Version::of),
            n_replicas: 0,
            n_trusted: 0,
        }
    }

    /// A pin needs the highest minimum of its claims. That is 1 for a claim on every peer.
    pub fn minimum(pin: &Pin) -> Self {
        Self::replicas(pin, pin.min_replicas().unwrap_or(1))
    }

    /// A pin needs `n_replicas` on trusted peers, and at least one.
    pub fn replicas(pin: &Pin, n_replicas: usize) -> Self {
        Self {
            cid: pin.cid,
            version: Some(Version::of(pin)),
            ..Self::each(n_replicas)
        }
    }

    /// Each pin of a group needs `n_replicas` on trusted peers, and at least one.
    pub fn each(n_replicas: usize) -> Self {
        Self {
            cid: Cid::default(),
            version: None,
            n_replicas: n_replicas.max(1),
            n_trusted: n_replicas.max(1),
        }
    }

    /// Changes how many of the replicas must be on trusted peers.
    #[must_use]
    pub fn with_trusted(self, n_trusted: usize) -> Self {
        Self { n_trusted, ..self }
    }

    /// Returns the number of replicas that must stay.
    pub const fn n_replicas(&self) -> usize {
        self.n_replicas
    }

    pub(crate) const fn n_trusted(&self) -> usize {
        self.n_trusted
    }

    pub(crate) const fn cid(&self) -> &Cid {
        &self.cid
    }

    /// Returns whether this need was derived from the same version of the pin as `current`.
    pub(crate) fn is_for(&self, current: Option<&Pin>) -> bool {
        current.is_none_or(|pin| pin.cid == self.cid) && current.map(Version::of) == self.version
    }
}

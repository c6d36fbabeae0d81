//! Whom a request to all members asks, and whom it leaves out.
//!
//! CRDT consensus lists only the peers whose pings are valid, so its list says nothing about a dead
//! member. Every report takes its members from a [`Roster`], and must account for the absent ones.

use cluster_types::PeerId;

/// The error in the row of an absent member.
pub const ABSENT: &str = "the peer is offline or not connected yet";

/// The members at one moment.
pub struct Roster {
    /// The members that are asked, including this peer.
    pub present: Vec<PeerId>,
    /// The trusted members that are not. They are offline, or have not been heard since this peer
    /// started.
    pub absent: Vec<PeerId>,
}

impl Roster {
    /// Creates a roster in which nobody is absent.
    pub const fn of(present: Vec<PeerId>) -> Self {
        Self {
            present,
            absent: Vec::new(),
        }
    }
}

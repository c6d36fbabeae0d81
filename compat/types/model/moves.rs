//! Types for draining peers, moving replicas and maintenance mode.

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{Cid, PeerId, as_text};
use crate::go::time::Time;

/// The state of a drained peer, which gets no new pins while its existing pins move to other peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// ID of the drained peer.
    #[serde(with = "as_text")]
    pub id: PeerId,
    /// Name of the peer. Empty if unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// The peer that receives the pins. `None` means any eligible peer.
    #[serde(default, with = "as_text")]
    pub to: Option<PeerId>,
    /// The member that carries out the moves.
    #[serde(with = "as_text")]
    pub moved_by: PeerId,
    /// Time at which the drain started.
    #[serde(default, deserialize_with = "or_default")]
    pub since: Time,
    /// Number of pins that still need the drained peer. `None` until they have been counted.
    #[serde(default)]
    pub left: Option<u64>,
    /// Number of the drained peer's remaining pins that cannot be moved to another peer at present.
    #[serde(default, deserialize_with = "or_default")]
    pub stuck: u64,
    /// Number of pins with replication factor -1, which are not moved.
    #[serde(default, deserialize_with = "or_default")]
    pub everywhere: u64,
    /// The most recent reason why a pin could not be moved off the drained peer.
    #[serde(default, deserialize_with = "or_default")]
    pub reason: String,
}

/// A move of one replica from one peer to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinMove {
    /// CID of the pin.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// Name of the pin.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// The peer that gives up its replica.
    #[serde(with = "as_text")]
    pub from: PeerId,
    /// The peer that receives the replica. It fetches the content before the source releases it.
    #[serde(with = "as_text")]
    pub to: PeerId,
    /// Size of the content in bytes, if it was determined.
    #[serde(default)]
    pub bytes: Option<u64>,
}

/// Progress of the moves that one member carries out for `pin move` and `rebalance`.
///
/// The counters are reset when a command starts while no move is pending. Only `left` survives a
/// restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// The member that carries out the moves.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// Name of the member. Empty if unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Number of replica moves that this member has yet to finish.
    pub left: u64,
    /// Number of replica moves that this member has completed.
    pub done: u64,
    /// Number of moves that failed and were abandoned.
    pub failed: u64,
    /// Number of this member's replica moves that were cancelled.
    pub cancelled: u64,
    /// The reason why the most recent failed move was abandoned.
    #[serde(default, deserialize_with = "or_default")]
    pub reason: String,
    /// Up to 100 of the pending moves.
    #[serde(default, deserialize_with = "or_default")]
    pub moves: Vec<PinMove>,
}

/// The maintenance state of a peer. While a peer is in maintenance, its pins are not reallocated
/// even if it is offline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub id: PeerId,
    /// Name of the peer. Empty if unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Whether the peer is in maintenance mode.
    pub on: bool,
    /// Time at which maintenance mode was last turned on or off.
    #[serde(default, deserialize_with = "or_default")]
    pub since: Time,
}

/// A pin that would fall below its minimum number of replicas if a given peer stopped, or a
/// published IPNS key that only that peer has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinAtRisk {
    /// CID of the pin.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// Name of the pin.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// The pin's `replication_factor_min`, or 1 for a pin that is replicated everywhere.
    pub min: u64,
    /// Number of replicas that other peers report as `pinned`.
    pub remaining: u64,
}

impl PinAtRisk {
    /// Returns the row of an IPNS key that has no other copy. Its CID is the IPNS name.
    pub fn of_ipns_key(ipns_name: PeerId, label: &str) -> Self {
        Self {
            cid: Cid::new_v1(super::peer::LIBP2P_KEY, ipns_name.into()),
            name: format!("IPNS key {label}"),
            min: 1,
            remaining: 0,
        }
    }

    /// Returns whether the row stands for an IPNS key, and not for a pin.
    pub fn is_ipns_key(&self) -> bool {
        self.cid.codec() == super::peer::LIBP2P_KEY
    }

    /// Returns whether the pin keeps at least one replica, and lacks at most one to its minimum. An
    /// operator can accept that for a while: otherwise no peer could ever stop if a pin's minimum
    /// equals its maximum.
    pub fn is_tolerable_shortfall(&self) -> bool {
        self.remaining >= self.min.saturating_sub(1).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    #[test]
    fn documents_survive_a_round_trip() {
        let text = r#"{"id":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","peername":"a","to":"","moved_by":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","since":"2026-05-01T10:00:00Z","left":null,"stuck":2,"everywhere":3,"reason":"x"}"#;
        let drain: Drain = serde_json::from_str(text).unwrap();
        assert_eq!(json::to_string(&drain), text);
        let text = r#"{"cid":"QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq","name":"n","from":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","to":"12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM","bytes":7}"#;
        let moved: PinMove = serde_json::from_str(text).unwrap();
        assert_eq!(json::to_string(&moved), text);
    }
}

//! Peers whose pins move elsewhere, and single pins that move.

use serde::{Deserialize, Serialize, Serializer};

use super::misc::or_default;
use super::peer::{PeerJson, deserialize_peer, deserialize_some_peer};
use super::why::{read_cid, write_cid, write_peer};
use super::{Cid, PeerId};
use crate::go::time::Time;

/// A drained peer: it gets no new pins, and those that it has move to other peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// The drained peer.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub id: PeerId,
    /// Its name, as far as it is known.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// The peer that takes its pins; `None` is every peer that can.
    #[serde(default, serialize_with = "write_some_peer", deserialize_with = "deserialize_peer")]
    pub to: Option<PeerId>,
    /// The member that moves the pins.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub moved_by: PeerId,
    /// When the peer was drained.
    #[serde(default, deserialize_with = "or_default")]
    pub since: Time,
    /// Pins that are still allocated to it and are to move; `None` until they are counted.
    #[serde(default)]
    pub left: Option<u64>,
    /// Those of them that cannot move at present.
    #[serde(default, deserialize_with = "or_default")]
    pub stuck: u64,
    /// Pins with the replication factor -1, which stay.
    #[serde(default, deserialize_with = "or_default")]
    pub everywhere: u64,
    /// Why the last of the stuck pins cannot move.
    #[serde(default, deserialize_with = "or_default")]
    pub reason: String,
}

/// A copy of a pin that changes its peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinMove {
    /// The content.
    #[serde(serialize_with = "write_cid", deserialize_with = "read_cid")]
    pub cid: Cid,
    /// Name of the pin.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// The peer that releases its copy.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub from: PeerId,
    /// The peer that gets one before.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub to: PeerId,
    /// Size of the content, where it was requested.
    #[serde(default)]
    pub bytes: Option<u64>,
}

/// The moves that one member carries out for `pin move` and `rebalance`.
///
/// The counts start from zero when a command finds no move left. Only `left` survives a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// The member.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub peer: PeerId,
    /// Its name, as far as it is known.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Moves that are not finished.
    pub left: u64,
    /// Moves that have succeeded.
    pub done: u64,
    /// Moves that were given up.
    pub failed: u64,
    /// Moves that were cancelled.
    pub cancelled: u64,
    /// Why the last failed move was given up.
    #[serde(default, deserialize_with = "or_default")]
    pub reason: String,
    /// Up to 100 of the moves that are not finished.
    #[serde(default, deserialize_with = "or_default")]
    pub moves: Vec<PinMove>,
}

/// Whether a peer is in maintenance. No pin moves because of such a peer, even if it is offline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// The peer.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub id: PeerId,
    /// Its name, as far as it is known.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Whether it is in maintenance.
    pub on: bool,
    /// When that last changed.
    #[serde(default, deserialize_with = "or_default")]
    pub since: Time,
}

/// A pin that would have fewer replicas than its minimum if some peer stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinAtRisk {
    /// The content.
    #[serde(serialize_with = "write_cid", deserialize_with = "read_cid")]
    pub cid: Cid,
    /// Name of the pin.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// Its `replication_factor_min`, or 1 for a pin that is on every peer.
    pub min: u64,
    /// The replicas that other peers report as `pinned`.
    pub remaining: u64,
}

fn write_some_peer<S: Serializer>(peer: &Option<PeerId>, serializer: S) -> Result<S::Ok, S::Error> {
    PeerJson(peer.as_ref()).serialize(serializer)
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

//! Why a CID stands where it stands, and how a peer is: answers that ipfs-cluster itself does not have.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::cid::{CidJson, deserialize_cid};
use super::misc::or_default;
use super::peer::{PeerJson, PeersJson, deserialize_peers, deserialize_some_peer};
use super::{Cid, GlobalPinInfo, Id, Metric, PeerId, Pin, TrackerStatus};
use crate::go::time::Time;

/// The metric whose senders are alive.
const PING: &str = "ping";

/// All that is known of one CID: the pin, what each peer does about it, and how the peers were chosen.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Why {
    /// The content.
    #[serde(serialize_with = "write_cid", deserialize_with = "read_cid")]
    pub cid: Cid,
    /// As it stands in the pinset; `None` is a CID that is not in it.
    #[serde(default)]
    pub pin: Option<Pin>,
    /// Every member, and every other peer the pin is allocated to.
    #[serde(default, deserialize_with = "or_default")]
    pub peers: Vec<WhyPeer>,
    /// How the peers were chosen, where a peer remembers it.
    #[serde(default)]
    pub choice: Option<Choice>,
    /// The metrics that peers are chosen by, in the order of their weight in the choice, as they are now.
    #[serde(default, deserialize_with = "or_default")]
    pub metrics: Vec<Metric>,
}

/// A member that does not ping.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MissingPeer {
    /// Its peer id.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub id: PeerId,
    /// Its name, as it gave it last.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// When its last ping came.
    #[serde(default, deserialize_with = "or_default")]
    pub missing_since: Time,
}

/// What one peer does about a CID.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WhyPeer {
    /// The peer.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub peer: PeerId,
    /// Its name, as far as it is known.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Whether the pin is for it.
    #[serde(default, deserialize_with = "or_default")]
    pub allocated: bool,
    /// Whether it is a member at present.
    #[serde(default, deserialize_with = "or_default")]
    pub member: bool,
    /// Where the CID stands there.
    #[serde(default, deserialize_with = "or_default")]
    pub status: TrackerStatus,
    /// Since when.
    #[serde(default, deserialize_with = "or_default")]
    pub timestamp: Time,
    /// Why it failed.
    #[serde(default, deserialize_with = "or_default")]
    pub error: String,
    /// Attempts so far.
    #[serde(default, deserialize_with = "or_default")]
    pub attempt_count: u64,
    /// Whether its daemon pins the content, where that was queried.
    #[serde(default)]
    pub held: Option<bool>,
    /// When it tries again by itself; `None` where it need not, or does not report it.
    #[serde(default)]
    pub next_try: Option<Time>,
    /// When the last ping from it arrived.
    #[serde(default)]
    pub last_seen: Option<Time>,
    /// Set if it keeps a replica although the pin is not allocated to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained: Option<Box<super::Retention>>,
}

/// How far one peer's daemon is with content that it fetches for a pin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetching {
    /// The peer.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub peer: PeerId,
    /// Blocks that the daemon has so far.
    pub blocks: u64,
}

/// How the peers of a pin were chosen.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Choice {
    /// When.
    #[serde(default, deserialize_with = "or_default")]
    pub at: Time,
    /// The peer that chose.
    #[serde(serialize_with = "write_peer", deserialize_with = "deserialize_some_peer")]
    pub by: PeerId,
    /// Peers that the user requested, which go before others.
    #[serde(default, serialize_with = "write_peers", deserialize_with = "read_peers")]
    pub preferred: Vec<PeerId>,
    /// What it knew of all candidates, in the order of the weight in the choice.
    #[serde(default, deserialize_with = "or_default")]
    pub metrics: Vec<Metric>,
}

/// A peer and its cluster in a few figures, cheap to ask for however large the pinset is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// `crdt` or `raft`.
    #[serde(deserialize_with = "or_default")]
    pub consensus: String,
    /// Members, this peer included.
    pub members: u64,
    /// Items of the pinset.
    pub pins: u64,
    /// Pins that wait for this peer's daemon.
    pub queued: u64,
    /// Pins that this peer's daemon is fetching.
    pub pinning: u64,
    /// Pins that failed on this peer.
    pub errors: u64,
    /// When this peer tries again what failed.
    pub next_recover: Option<Time>,
}

/// What a page or a program has to know of a peer before it offers anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct About {
    /// Name of the peer.
    #[serde(deserialize_with = "or_default")]
    pub peername: String,
    /// Whether it refuses to change the pinset.
    pub read_only: bool,
    /// Where its own node serves files over HTTP, as multiaddresses; empty where it has none.
    #[serde(deserialize_with = "or_default")]
    pub gateways: Vec<String>,
}

pub(super) fn write_cid<S: Serializer>(cid: &Cid, serializer: S) -> Result<S::Ok, S::Error> {
    CidJson(Some(cid)).serialize(serializer)
}

pub(super) fn read_cid<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cid, D::Error> {
    deserialize_cid(deserializer)?.ok_or_else(|| serde::de::Error::missing_field("cid"))
}

fn write_peers<S: Serializer>(peers: &[PeerId], serializer: S) -> Result<S::Ok, S::Error> {
    PeersJson(Some(peers)).serialize(serializer)
}

fn read_peers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<PeerId>, D::Error> {
    Ok(deserialize_peers(deserializer)?.unwrap_or_default())
}

pub(super) fn write_peer<S: Serializer>(peer: &PeerId, serializer: S) -> Result<S::Ok, S::Error> {
    PeerJson(Some(peer)).serialize(serializer)
}

impl Why {
    /// Put together from the reports of every peer: the stored pin, its status, the members and their latest metrics,
    /// pings included.
    pub fn compose(
        cid: Cid,
        pin: Option<Pin>,
        status: &GlobalPinInfo,
        members: &[Id],
        metrics: Vec<Metric>,
    ) -> Self {
        let (pings, metrics): (Vec<Metric>, Vec<Metric>) =
            metrics.into_iter().partition(|metric| metric.name == PING);
        let is_allocated = |peer: &PeerId| {
            pin.as_ref().is_some_and(|pin| pin.pin_type != super::PinType::Meta && !pin.is_remote(peer))
        };
        let peers = status.peer_map.iter().filter_map(|(id, short)| {
            let peer = super::parse_peer_id(id).ok()?;
            let ping = pings.iter().find(|ping| ping.peer == Some(peer));
            Some(WhyPeer {
                retained: short.retained.clone(),
                peer,
                peername: short.peername.clone(),
                allocated: is_allocated(&peer),
                member: members.iter().any(|member| member.id == Some(peer) && member.error.is_empty()),
                status: short.status,
                timestamp: short.timestamp,
                error: short.error.clone(),
                attempt_count: short.attempt_count,
                held: match short.status {
                    TrackerStatus::PINNED => Some(true),
                    TrackerStatus::UNEXPECTEDLY_UNPINNED => Some(false),
                    _ => None,
                },
                next_try: None,
                last_seen: ping.map(|ping| Time::from_unix_nanos(ping.received_at)),
            })
        });
        Self { cid, peers: peers.collect(), choice: None, metrics, pin }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    #[test]
    fn documents_survive_a_round_trip() {
        let text = r#"{"cid":"QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq","pin":null,"peers":[{"peer":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","peername":"a","allocated":true,"member":false,"status":"pin_error","timestamp":"2026-05-01T10:00:00Z","error":"x","attempt_count":2,"held":false,"next_try":"2026-05-01T11:00:00Z","last_seen":null}],"choice":{"at":"2026-05-01T10:00:00Z","by":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","preferred":[],"metrics":[]},"metrics":[]}"#;
        let why: Why = serde_json::from_str(text).unwrap();
        assert_eq!(json::to_string(&why), text);
        let summary: Summary = serde_json::from_str(r#"{"pins":3,"next_recover":null}"#).unwrap();
        assert_eq!(summary, Summary { pins: 3, ..Summary::default() });
    }
}

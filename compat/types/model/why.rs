//! Diagnostic responses about pins and peers. The Go implementation does not have them.

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{Cid, GlobalPinInfo, Id, Metric, PeerId, Pin, TrackerStatus, as_text};
use crate::go::time::Time;

/// Name of the metric that peers send as a heartbeat.
const PING: &str = "ping";

/// An explanation of one CID's state: the pin, its status on each peer, and how the peers were
/// chosen.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Why {
    /// The CID being explained.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// The pinset entry, or `None` if the CID is not in the pinset.
    #[serde(default)]
    pub pin: Option<Pin>,
    /// The status on every member, and on every other peer that the pin is allocated to.
    #[serde(default, deserialize_with = "or_default")]
    pub peers: Vec<WhyPeer>,
    /// The allocation decision, if a peer still has a record of it.
    #[serde(default)]
    pub choice: Option<Choice>,
    /// Current values of the metrics that the allocator uses, most significant first.
    #[serde(default, deserialize_with = "or_default")]
    pub metrics: Vec<Metric>,
}

/// A member that has been silent for this long is long gone, and nothing waits for it.
pub const LONG_GONE_AFTER: std::time::Duration = std::time::Duration::from_hours(7 * 24);

/// A member that has stopped sending pings.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MissingPeer {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub id: PeerId,
    /// The last name that the peer reported.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Time at which the peer's last ping arrived.
    #[serde(default, deserialize_with = "or_default")]
    pub missing_since: Time,
}

impl MissingPeer {
    /// Returns whether the member has been silent for [`LONG_GONE_AFTER`].
    pub fn is_long_gone(&self) -> bool {
        let seconds = Time::now().unix().saturating_sub(self.missing_since.unix());
        u64::try_from(seconds).is_ok_and(|seconds| seconds >= LONG_GONE_AFTER.as_secs())
    }
}

/// The state of a CID on one peer, as part of a [`Why`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WhyPeer {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// Name of the peer. Empty if unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Whether the pin is allocated to this peer.
    #[serde(default, deserialize_with = "or_default")]
    pub allocated: bool,
    /// Whether the peer is currently a cluster member.
    #[serde(default, deserialize_with = "or_default")]
    pub member: bool,
    /// Status of the pin on this peer.
    #[serde(default, deserialize_with = "or_default")]
    pub status: TrackerStatus,
    /// Time of the last status change.
    #[serde(default, deserialize_with = "or_default")]
    pub timestamp: Time,
    /// The error message if the last operation failed, otherwise empty.
    #[serde(default, deserialize_with = "or_default")]
    pub error: String,
    /// Number of times that the peer has attempted the pin or unpin operation.
    #[serde(default, deserialize_with = "or_default")]
    pub attempt_count: u64,
    /// Whether the peer's IPFS daemon has pinned the content. `None` if unknown.
    #[serde(default)]
    pub held: Option<bool>,
    /// Time of the next automatic retry. `None` if no retry is needed or the peer does not report
    /// it.
    #[serde(default)]
    pub next_try: Option<Time>,
    /// Time at which the peer's last ping arrived.
    #[serde(default)]
    pub last_seen: Option<Time>,
    /// Set if the peer keeps a replica although the pin is not allocated to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained: Option<Box<super::Retention>>,
}

/// The download progress of a pin on one peer's IPFS daemon.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetching {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// Number of blocks that the daemon has fetched so far.
    pub blocks: u64,
}

/// A record of how a pin's allocations were chosen.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Choice {
    /// Time at which the pin's peers were chosen.
    #[serde(default, deserialize_with = "or_default")]
    pub at: Time,
    /// The peer that chose where the pin is stored.
    #[serde(with = "as_text")]
    pub by: PeerId,
    /// The peers that the user requested, which take precedence over others.
    #[serde(default, with = "as_text")]
    pub preferred: Vec<PeerId>,
    /// The candidates' metrics at the time of the allocation, most significant first.
    #[serde(default, deserialize_with = "or_default")]
    pub metrics: Vec<Metric>,
}

/// Key figures about a peer and its cluster. They are cheap to compute for any pinset size.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The consensus component: `crdt` or `raft`.
    #[serde(deserialize_with = "or_default")]
    pub consensus: String,
    /// Number of cluster members, including this peer.
    pub members: u64,
    /// Number of pins in the pinset.
    pub pins: u64,
    /// Number of pins queued on this peer.
    pub queued: u64,
    /// Number of pins that this peer's IPFS daemon is fetching.
    pub pinning: u64,
    /// Number of pins that failed on this peer.
    pub errors: u64,
    /// Time at which this peer next retries failed pins.
    pub next_recover: Option<Time>,
}

/// Facts about a peer that a user interface needs to decide which actions to offer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct About {
    /// Name of the peer.
    #[serde(deserialize_with = "or_default")]
    pub peername: String,
    /// Whether the peer rejects changes to the pinset.
    pub read_only: bool,
    /// Multiaddresses of the embedded IPFS node's HTTP gateway. Empty if there is none.
    #[serde(deserialize_with = "or_default")]
    pub gateways: Vec<String>,
}

impl Why {
    /// Builds an explanation from the stored pin, its cluster-wide status, the members and their
    /// latest metrics (including pings).
    pub fn compose(
        cid: Cid,
        pin: Option<Pin>,
        status: &GlobalPinInfo,
        members: &[Id],
        metrics: Vec<Metric>,
    ) -> Self {
        let (pings, metrics): (Vec<Metric>, Vec<Metric>) =
            metrics.into_iter().partition(|metric| metric.name == PING);

        let mut peers = Vec::new();
        for (id, short) in status.peer_map.iter() {
            let Ok(peer) = super::parse_peer_id(id) else {
                continue;
            };

            let allocated = pin
                .as_ref()
                .is_some_and(|pin| pin.pin_type != super::PinType::Meta && !pin.is_remote(&peer));
            let member = members
                .iter()
                .any(|member| member.id == Some(peer) && member.error.is_empty());
            let held = match short.status {
                TrackerStatus::PINNED => Some(true),
                TrackerStatus::UNEXPECTEDLY_UNPINNED => Some(false),
                _ => None,
            };
            let ping = pings.iter().find(|ping| ping.peer == Some(peer));

            peers.push(WhyPeer {
                retained: short.retained.clone(),
                peer,
                peername: short.peername.clone(),
                allocated,
                member,
                status: short.status,
                timestamp: short.timestamp,
                error: short.error.clone(),
                attempt_count: short.attempt_count,
                held,
                next_try: None,
                last_seen: ping.map(|ping| Time::from_unix_nanos(ping.received_at)),
            });
        }

        Self {
            cid,
            peers,
            choice: None,
            metrics,
            pin,
        }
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
        assert_eq!(
            summary,
            Summary {
                pins: 3,
                ..Summary::default()
            }
        );
    }
}

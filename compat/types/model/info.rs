//! The status of a pin on one peer and across the cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::misc::or_default;
use super::peer::with_peer_text;
use super::{Cid, Multiaddr, PeerId, Retention, TrackerStatus, as_text};
use crate::go::time::Time;

/// The status of a pin on one peer, without the pin's own fields.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PinInfoShort {
    /// Configured name of the peer.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Peer ID of the peer's IPFS daemon, if known.
    #[serde(default, with = "as_text", skip_serializing_if = "Option::is_none")]
    pub ipfs_peer_id: Option<PeerId>,
    /// Addresses of the peer's IPFS daemon, if known.
    #[serde(default, with = "as_text", skip_serializing_if = "Vec::is_empty")]
    pub ipfs_peer_addresses: Vec<Multiaddr>,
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
    /// Whether the peer queues this pin with priority, as it does for recent pins with few failed
    /// attempts.
    #[serde(default, deserialize_with = "or_default")]
    pub priority_pin: bool,
    /// Set if the peer still keeps a replica although the pin is allocated to other peers (status
    /// `remote`). Omitted from JSON otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained: Option<Box<Retention>>,
}

/// A pin and its status on one peer.
#[derive(Debug, Clone)]
pub struct PinInfo {
    /// CID of the pin.
    pub cid: Cid,
    /// Name of the pin.
    pub name: String,
    /// The peer that reports this status.
    pub peer: PeerId,
    /// The peers that the pin is allocated to. `None` is JSON `null`.
    pub allocations: Option<Vec<PeerId>>,
    /// Addresses of peers that provide the content. `None` is JSON `null`.
    pub origins: Option<Vec<Multiaddr>>,
    /// Time at which the pin was submitted to the cluster.
    pub created: Time,
    /// The pin's metadata. `None` is JSON `null`.
    pub metadata: Option<BTreeMap<String, String>>,
    /// The status on the reporting peer.
    pub short: PinInfoShort,
}

/// A pin and its status on each peer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct GlobalPinInfo {
    /// CID of the pin. `None` until the first [`PinInfo`] has been added.
    #[serde(default, with = "as_text")]
    pub cid: Option<Cid>,
    /// Name of the pin.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// The peers that the pin is allocated to. `None` is JSON `null`.
    #[serde(default, with = "as_text")]
    pub allocations: Option<Vec<PeerId>>,
    /// Addresses of peers that provide the content. `None` is JSON `null`.
    #[serde(default, with = "as_text")]
    pub origins: Option<Vec<Multiaddr>>,
    /// Time at which the pin was submitted to the cluster.
    #[serde(default, deserialize_with = "or_default")]
    pub created: Time,
    /// The pin's metadata. `None` is JSON `null`.
    #[serde(default)]
    pub metadata: Option<BTreeMap<String, String>>,
    /// The status on each peer, keyed and sorted by base58 peer ID.
    #[serde(default, deserialize_with = "or_default")]
    pub peer_map: PeerMap,
}

impl GlobalPinInfo {
    /// Returns whether two peers report the same status for the pin. `remote` (allocated to other
    /// peers) counts as equal to every status.
    pub fn agree(&self, one: &str, other: &str) -> bool {
        match (self.peer_map.get(one), self.peer_map.get(other)) {
            (None, None) => true,
            (Some(one), Some(other)) => {
                let is_remote = |short: &PinInfoShort| short.status == TrackerStatus::REMOTE;
                one.status == other.status || is_remote(one) || is_remote(other)
            }
            _ => false,
        }
    }
}

/// A map from base58 peer ID to pin status, sorted by key.
///
/// It is a sorted vector because most maps are small. A `BTreeMap` node has 11 slots, which would
/// cost 2.5 KB for each pin of a listing.
#[derive(Debug, Clone, Default)]
pub struct PeerMap(Vec<(String, PinInfoShort)>);

impl PeerMap {
    /// Returns the status on `peer`.
    pub fn get(&self, peer: &str) -> Option<&PinInfoShort> {
        self.search(peer).ok().map(|at| &self.0[at].1)
    }

    /// Returns whether the map has a status for `peer`.
    pub fn contains_key(&self, peer: &str) -> bool {
        self.search(peer).is_ok()
    }

    /// Inserts or replaces the status on `peer`.
    pub fn insert(&mut self, peer: String, short: PinInfoShort) {
        match self.search(&peer) {
            Ok(at) => self.0[at].1 = short,
            Err(at) => {
                if self.0.is_empty() {
                    self.0.reserve_exact(1);
                }
                self.0.insert(at, (peer, short));
            }
        }
    }

    /// Iterates over peer IDs and statuses in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &PinInfoShort)> {
        self.0.iter().map(|(peer, short)| (peer, short))
    }

    /// Iterates over the statuses in key order.
    pub fn values(&self) -> impl Iterator<Item = &PinInfoShort> {
        self.0.iter().map(|(_, short)| short)
    }

    /// Consumes the map and returns the statuses in key order.
    pub fn into_values(self) -> impl Iterator<Item = PinInfoShort> {
        self.0.into_iter().map(|(_, short)| short)
    }

    /// Keeps only the entries for which `wanted` returns `true`.
    pub fn retain(&mut self, mut wanted: impl FnMut(&str, &PinInfoShort) -> bool) {
        self.0.retain(|(peer, short)| wanted(peer, short));
    }

    /// Returns the number of peers in the map.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn search(&self, peer: &str) -> Result<usize, usize> {
        self.0
            .binary_search_by(|(known, _)| known.as_str().cmp(peer))
    }
}

impl Serialize for PeerMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for PeerMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let views = BTreeMap::<String, PinInfoShort>::deserialize(deserializer)?;
        Ok(Self(views.into_iter().collect()))
    }
}

impl PinInfo {
    /// Converts this status to a [`GlobalPinInfo`] with a single peer.
    pub fn into_global(self) -> GlobalPinInfo {
        let mut global = GlobalPinInfo::default();
        global.add(self);
        global
    }
}

impl GlobalPinInfo {
    /// Adds one peer's status, and copies the pin's name, allocations and other fields from it. A
    /// `cluster_error` status does not overwrite fields that are already set. Go:
    /// `GlobalPinInfo.Add` in `api/types.go`.
    pub fn add(&mut self, info: PinInfo) {
        if self.cid.is_none() || !info.short.status.matches(TrackerStatus::CLUSTER_ERROR) {
            self.cid = Some(info.cid);
            self.name = info.name;
            self.allocations = info.allocations;
            self.origins = info.origins;
            self.created = info.created;
            self.metadata = info.metadata;
        }
        self.add_view(&info.peer, info.short);
    }

    /// Inserts one peer's status without changing the pin's fields.
    pub fn add_view(&mut self, peer: &PeerId, short: PinInfoShort) {
        self.peer_map
            .insert(with_peer_text(peer, str::to_owned), short);
    }

    /// Returns whether the status on any peer matches `filter`.
    pub fn matches(&self, filter: TrackerStatus) -> bool {
        filter == TrackerStatus::UNDEFINED
            || self
                .peer_map
                .values()
                .any(|short| short.status.matches(filter))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;
    use crate::model::{parse_cid, parse_peer_id};

    const PEER: &str = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";

    fn info(status: TrackerStatus, name: &str) -> Result<PinInfo, Box<dyn std::error::Error>> {
        Ok(PinInfo {
            cid: parse_cid("QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq")?,
            name: name.into(),
            peer: parse_peer_id(PEER)?,
            allocations: Some(vec![]),
            origins: None,
            created: Time::from_unix(1, 0),
            metadata: None,
            short: PinInfoShort {
                peername: "cluster0".into(),
                ipfs_peer_id: None,
                ipfs_peer_addresses: vec![],
                status,
                timestamp: Time::ZERO,
                error: String::new(),
                attempt_count: 0,
                priority_pin: false,
                retained: None,
            },
        })
    }

    #[test]
    fn cluster_error_does_not_overwrite_pin_fields() -> Result<(), Box<dyn std::error::Error>> {
        let mut global = info(TrackerStatus::CLUSTER_ERROR, "first")?.into_global();
        assert_eq!(global.name, "first");
        global.add(info(TrackerStatus::PINNED, "second")?);
        assert_eq!(global.name, "second");
        global.add(info(TrackerStatus::CLUSTER_ERROR, "third")?);
        assert_eq!(global.name, "second");
        assert_eq!(global.peer_map.len(), 1);
        assert!(global.matches(TrackerStatus::ERROR) && !global.matches(TrackerStatus::PINNED));
        Ok(())
    }

    #[test]
    fn go_json_round_trips() {
        let text = r#"{"cid":"QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq","name":"hello","allocations":[],"origins":[],"created":"2026-05-01T10:00:00Z","metadata":{"k":"v"},"peer_map":{"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M":{"peername":"cluster0","ipfs_peer_id":"12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM","ipfs_peer_addresses":["/ip4/172.18.0.2/tcp/4001/p2p/12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM"],"status":"pinned","timestamp":"2026-05-01T10:00:00Z","error":"","attempt_count":0,"priority_pin":false},"QmUZ13osndQ5uL4tPWHXe3iBgBgq9gfewcBMSCAuMBsDJ6":{"peername":"","status":"unexpectedly_unpinned","timestamp":"2026-05-01T10:00:00.5Z","error":"x","attempt_count":3,"priority_pin":true}}}"#;
        match serde_json::from_str::<GlobalPinInfo>(text) {
            Ok(info) => assert_eq!(json::to_string(&info), text),
            Err(error) => panic!("{error}"),
        }
    }
}

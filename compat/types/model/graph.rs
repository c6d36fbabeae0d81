//! The cluster's connectivity graph (`GET /health/graph`).

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::as_text::{AsText, PeerText};
use super::misc::or_default;
use super::peer::{PeerJson, PeersJson};
use super::{PeerId, as_text};

/// Connections among cluster peers and among their IPFS daemons. All maps are keyed by peer ID.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ConnectGraph {
    /// The peer that built the graph.
    #[serde(with = "as_text")]
    pub cluster_id: PeerId,
    /// The name of each member.
    #[serde(default, deserialize_with = "or_default")]
    pub id_to_peername: BTreeMap<String, String>,
    /// The swarm peers of each IPFS daemon.
    #[serde(default, with = "as_text")]
    pub ipfs_links: BTreeMap<String, Vec<PeerId>>,
    /// The members that each member can reach.
    #[serde(default, with = "as_text")]
    pub cluster_links: BTreeMap<String, Vec<PeerId>>,
    /// Whether the peer that built the graph trusts each member.
    #[serde(default, deserialize_with = "or_default")]
    pub cluster_trust_links: BTreeMap<String, bool>,
    /// The peer ID of each member's IPFS daemon.
    #[serde(default, with = "as_text")]
    pub cluster_to_ipfs: BTreeMap<String, PeerId>,
}

impl AsText for BTreeMap<String, Vec<PeerId>> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter().map(|(id, all)| (id, PeersJson(Some(all)))))
    }

    /// Go writes `null` for an empty map, and for an empty list in it.
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let lists: BTreeMap<String, Option<Vec<PeerText>>> = or_default(deserializer)?;
        let ids = |list: Option<Vec<PeerText>>| list.into_iter().flatten().map(|id| id.0).collect();
        Ok(lists.into_iter().map(|(id, all)| (id, ids(all))).collect())
    }
}

impl AsText for BTreeMap<String, PeerId> {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter().map(|(id, other)| (id, PeerJson(Some(other)))))
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let ids: BTreeMap<String, PeerText> = or_default(deserializer)?;
        Ok(ids.into_iter().map(|(id, other)| (id, other.0)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    #[test]
    fn go_json_round_trips() {
        let peer = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";
        let ipfs = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";
        let text = format!(
            r#"{{"cluster_id":"{peer}","id_to_peername":{{"{peer}":"cluster0"}},"ipfs_links":{{"{ipfs}":[]}},"cluster_links":{{"{peer}":["{ipfs}"]}},"cluster_trust_links":{{"{peer}":true}},"cluster_to_ipfs":{{"{peer}":"{ipfs}"}}}}"#
        );
        match serde_json::from_str::<ConnectGraph>(&text) {
            Ok(graph) => assert_eq!(json::to_string(&graph), text),
            Err(error) => panic!("{error}"),
        }
    }
}

//! Identities of cluster peers and their IPFS daemons (`GET /id`).

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{Multiaddr, PeerId, as_text};

/// The identity of an IPFS daemon, as reported by its cluster peer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IpfsId {
    /// The daemon's peer ID, or `None` if the daemon did not respond.
    #[serde(with = "as_text", skip_serializing_if = "Option::is_none")]
    pub id: Option<PeerId>,
    /// The daemon's addresses. `None` is JSON `null`.
    #[serde(with = "as_text")]
    pub addresses: Option<Vec<Multiaddr>>,
    /// The error if the daemon did not respond, otherwise empty.
    #[serde(deserialize_with = "or_default")]
    pub error: String,
}

/// The identity of a cluster peer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Id {
    /// The peer's ID. `None` is the empty string in JSON.
    #[serde(with = "as_text")]
    pub id: Option<PeerId>,
    /// The peer's listen addresses, each ending in `/p2p/<id>`. `None` is JSON `null`.
    #[serde(with = "as_text")]
    pub addresses: Option<Vec<Multiaddr>>,
    /// The current cluster members, including this peer. `None` is JSON `null`.
    #[serde(with = "as_text")]
    pub cluster_peers: Option<Vec<PeerId>>,
    /// Known addresses of the other members. `None` is JSON `null`.
    #[serde(with = "as_text")]
    pub cluster_peers_addresses: Option<Vec<Multiaddr>>,
    /// The ipfs-cluster version that the peer reports.
    #[serde(deserialize_with = "or_default")]
    pub version: String,
    /// The commit that the peer was built from. Always empty in practice.
    #[serde(deserialize_with = "or_default")]
    pub commit: String,
    /// The libp2p protocol ID for RPC between peers.
    #[serde(deserialize_with = "or_default")]
    pub rpc_protocol_version: String,
    /// The error if the peer could not be queried, otherwise empty.
    #[serde(deserialize_with = "or_default")]
    pub error: String,
    /// The peer's IPFS daemon.
    #[serde(deserialize_with = "or_default")]
    pub ipfs: IpfsId,
    /// The peer's configured name.
    #[serde(deserialize_with = "or_default")]
    pub peername: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    #[test]
    fn default_id_serializes_to_nulls_and_empty_strings() {
        let expected = r#"{"id":"","addresses":null,"cluster_peers":null,"cluster_peers_addresses":null,"version":"","commit":"","rpc_protocol_version":"","error":"","ipfs":{"addresses":null,"error":""},"peername":""}"#;
        assert_eq!(json::to_string(&Id::default()), expected);
    }

    #[test]
    fn go_json_round_trips() {
        let text = r#"{"id":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","addresses":["/ip4/127.0.0.1/tcp/9096/p2p/12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M"],"cluster_peers":["12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M"],"cluster_peers_addresses":[],"version":"1.1.6","commit":"","rpc_protocol_version":"/ipfscluster/1.0/rpc","error":"","ipfs":{"id":"12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM","addresses":["/ip4/127.0.0.1/tcp/4001/p2p/12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM"],"error":""},"peername":"cluster0"}"#;
        match serde_json::from_str::<Id>(text) {
            Ok(id) => assert_eq!(json::to_string(&id), text),
            Err(error) => panic!("{error}"),
        }
    }
}

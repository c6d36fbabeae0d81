//! Small API types: version, bandwidth, garbage collection, repository size and blocks.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use super::{Cid, PeerId, as_text};
use crate::text::counted;

/// Deserialises a field, mapping `null` to the default value as Go does.
pub(super) fn or_default<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// The version that a peer reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The version number, such as `1.1.6`.
    #[serde(default, deserialize_with = "or_default")]
    pub version: String,
}

/// Network traffic of one libp2p protocol.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Bandwidth {
    /// Total bytes received.
    pub total_in: i64,
    /// Total bytes sent.
    pub total_out: i64,
    /// Bytes received per second.
    pub rate_in: f64,
    /// Bytes sent per second.
    pub rate_out: f64,
}

/// Network traffic by libp2p protocol ID.
pub type Bandwidths = BTreeMap<String, Bandwidth>;

/// One result of a garbage collection: a removed block or an error.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RepoGcKey {
    /// CID of the removed block. `None` is JSON `null`.
    #[serde(default, with = "as_text")]
    pub key: Option<Cid>,
    /// The error message, if a block could not be removed.
    #[serde(
        default,
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub error: String,
}

/// The result of garbage collection on one peer's IPFS daemon.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RepoGc {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// Name of the peer.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// The removed blocks and per-block errors. `None` is JSON `null`.
    #[serde(default)]
    pub keys: Option<Vec<RepoGcKey>>,
    /// The error message, if the entire garbage collection failed.
    #[serde(
        default,
        deserialize_with = "or_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub error: String,
}

/// The results of garbage collection across the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct GlobalRepoGc {
    /// The result on each peer, keyed by peer ID.
    #[serde(default, deserialize_with = "or_default")]
    pub peer_map: BTreeMap<String, RepoGc>,
}

/// What a garbage collection has kept of pins that the IPFS daemon does not have completely.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct KeptBlocks {
    /// Number of such pins.
    pub pins: u64,
    /// Number of their blocks.
    pub blocks: u64,
    /// Size of those blocks.
    pub bytes: u64,
}

impl std::fmt::Display for KeptBlocks {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let blocks = counted(self.blocks, "block", "blocks");
        let pins = counted(self.pins, "incomplete pin", "incomplete pins");
        let size = crate::go::size::bytes(self.bytes);
        write!(out, "{blocks} ({size}) of {pins}")
    }
}

/// Like [`GlobalRepoGc`], with what each peer has kept.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GcReport {
    /// The result on each peer, keyed by peer ID.
    #[serde(default, deserialize_with = "or_default")]
    pub peer_map: BTreeMap<String, RepoGc>,
    /// The peers that have kept blocks of incomplete pins, by ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept: BTreeMap<String, KeptBlocks>,
    /// The bytes by which each peer's repository has shrunk, by ID, if the request asks for them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub freed: BTreeMap<String, u64>,
}

impl From<GlobalRepoGc> for GcReport {
    fn from(GlobalRepoGc { peer_map }: GlobalRepoGc) -> Self {
        Self {
            peer_map,
            ..Self::default()
        }
    }
}

impl From<GcReport> for GlobalRepoGc {
    fn from(GcReport { peer_map, .. }: GcReport) -> Self {
        Self { peer_map }
    }
}

/// The size of an IPFS repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IpfsRepoStat {
    /// Used space in bytes.
    pub repo_size: u64,
    /// Size limit in bytes. `u64::MAX` means no limit.
    pub storage_max: u64,
}

/// An IPLD block to be stored in an IPFS daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// CID of the block.
    pub cid: Cid,
    /// Content of the block.
    pub data: bytes::Bytes,
    /// Whether the block is redundant: it is a duplicate, or it is sent only to match the Go
    /// implementation. The IPFS daemon need not confirm that it stored such a block.
    pub is_spare: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;
    use crate::model::Alert;

    fn round_trip<T: Serialize + serde::de::DeserializeOwned>(text: &str) {
        match serde_json::from_str::<T>(text) {
            Ok(value) => assert_eq!(json::to_string(&value), text),
            Err(error) => panic!("{text}: {error}"),
        }
    }

    #[test]
    fn go_json_round_trips() {
        round_trip::<Version>(r#"{"version":"1.1.6"}"#);
        round_trip::<Vec<Alert>>(
            r#"[{"name":"ping","peer":"QmUZ13osndQ5uL4tPWHXe3iBgBgq9gfewcBMSCAuMBsDJ6","value":"","expire":1795230959632083170,"valid":true,"weight":0,"partitionable":false,"received_at":1795230929632083270,"triggered_at":"2026-11-21T03:16:29.632083331Z"}]"#,
        );
        round_trip::<Bandwidths>(
            r#"{"":{"total_in":0,"total_out":0,"rate_in":0,"rate_out":1e-7},"protocol1":{"total_in":10,"total_out":20,"rate_in":1,"rate_out":2.5}}"#,
        );
        round_trip::<GlobalRepoGc>(
            r#"{"peer_map":{"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M":{"peer":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","peername":"cluster0","keys":[{"key":"QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq"},{"key":null,"error":"no link by that name"}],"error":"x"}}}"#,
        );
    }
}

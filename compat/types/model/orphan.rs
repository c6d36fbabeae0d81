//! Orphans: pins on an IPFS daemon that the pinset does not allocate to the daemon's peer.

use serde::{Deserialize, Serialize};

use super::cid::{CidJson, deserialize_cid};
use super::misc::or_default;
use super::peer::deserialize_some_peer;
use super::why::write_peer;
use super::{Cid, PeerId};

/// A pin on an IPFS daemon that is not allocated to the daemon's peer, or an error entry for an
/// unreachable peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphan {
    /// CID of the orphaned pin on the IPFS daemon. `None` if the peer could not be queried.
    #[serde(
        default,
        serialize_with = "write_cid",
        deserialize_with = "deserialize_cid"
    )]
    pub cid: Option<Cid>,
    /// The name that the pin had while it was in the pinset.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// The peer whose IPFS daemon holds the pin although it is not allocated to that peer.
    #[serde(
        serialize_with = "write_peer",
        deserialize_with = "deserialize_some_peer"
    )]
    pub peer: PeerId,
    /// Name of the peer. Empty if unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// Whether the cluster created this pin on the IPFS daemon. If not, the pin may belong to
    /// another user of the daemon and is never removed.
    #[serde(default, deserialize_with = "or_default")]
    pub from_cluster: bool,
    /// The error if the orphan could not be removed or the peer could not be queried.
    #[serde(default, deserialize_with = "or_default")]
    pub error: String,
}

#[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
fn write_cid<S: serde::Serializer>(cid: &Option<Cid>, serializer: S) -> Result<S::Ok, S::Error> {
    CidJson(cid.as_ref()).serialize(serializer)
}

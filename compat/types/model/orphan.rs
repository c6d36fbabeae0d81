//! Orphans: pins on an IPFS daemon that the pinset does not allocate to the daemon's peer.

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{Cid, PeerId, as_text};

/// A pin on an IPFS daemon that is not allocated to the daemon's peer, or an error entry for an
/// unreachable peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orphan {
    /// CID of the orphaned pin on the IPFS daemon. `None` if the peer could not be queried.
    #[serde(default, with = "as_text")]
    pub cid: Option<Cid>,
    /// The name that the pin had while it was in the pinset.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// The peer whose IPFS daemon holds the pin although it is not allocated to that peer.
    #[serde(with = "as_text")]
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

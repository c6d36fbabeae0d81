//! The state of the IPNS record with which one peer follows a published name.

use serde::{Deserialize, Serialize};

use super::{Cid, as_text};

/// The IPNS record that a peer keeps pointing at the current version of a published name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IpnsStatus {
    /// The name of the key in the keystore of the peer's IPFS daemon.
    pub key: String,
    /// The IPNS name, such as `k51…`. Empty until the daemon has listed the key.
    pub name: String,
    /// The CID that the peer has last published since it started.
    #[serde(default, with = "as_text")]
    pub cid: Option<Cid>,
    /// Why the last attempt failed. Empty if it succeeded.
    pub error: String,
}

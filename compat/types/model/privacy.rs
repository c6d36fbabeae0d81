//! Whether strangers can fetch the content of an IPFS daemon.

use serde::{Deserialize, Serialize};

/// Whether an IPFS daemon is limited to a private network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Privacy {
    /// The daemon has no swarm key, so any IPFS node can fetch its content.
    Public,
    /// Only IPFS nodes with the daemon's swarm key can connect to it.
    Private,
    /// The daemon does not tell.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Privacy {
    /// Returns what a daemon's addresses show. A daemon with a swarm key listens neither for QUIC
    /// nor for WebRTC.
    pub fn of_addresses<A: AsRef<str>>(addrs: impl IntoIterator<Item = A>) -> Self {
        let is_own_listener = |addr: A| {
            let has = |names: &[&str]| addr.as_ref().split('/').any(|part| names.contains(&part));
            has(&["quic-v1", "webrtc-direct"]) && !has(&["p2p-circuit"])
        };

        if addrs.into_iter().any(is_own_listener) {
            Self::Public
        } else {
            Self::Unknown
        }
    }

    /// Returns whether this is [`Privacy::Unknown`].
    pub fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }
}

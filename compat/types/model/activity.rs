//! The running and queued pin operations of each peer (`GET /health/activity`).

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{Cid, PeerId, as_text};
use crate::go::time::Time;

/// The pins that one peer's IPFS daemon is fetching, and the length of the peer's queues.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Activity {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// Name of the peer. Empty if unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub peername: String,
    /// The error if the peer did not respond. The following fields are then empty.
    #[serde(default, deserialize_with = "or_default")]
    pub error: String,
    /// The pins that the daemon is fetching, earliest start first.
    #[serde(default, deserialize_with = "or_default")]
    pub fetching: Vec<FetchedPin>,
    /// Numbers of pin and unpin operations that are queued on the peer.
    #[serde(default, deserialize_with = "or_default")]
    pub waiting: Waiting,
    /// Time of the next retry of a failed pin or unpin.
    #[serde(default)]
    pub next_retry: Option<Time>,
}

impl Activity {
    /// Creates the entry for a peer that did not respond.
    pub fn silent(peer: PeerId, peername: String, error: String) -> Self {
        Self {
            peer,
            peername,
            error,
            fetching: Vec::new(),
            waiting: Waiting::default(),
            next_retry: None,
        }
    }
}

/// A pin that an IPFS daemon is currently fetching.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FetchedPin {
    /// CID of the pin.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// Name of the pin.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// Time at which the current attempt to pin the content started.
    #[serde(default, deserialize_with = "or_default")]
    pub since: Time,
    /// Sequence number of the current attempt to pin the content.
    #[serde(default, deserialize_with = "or_default")]
    pub attempt: u64,
    /// Number of blocks that the daemon has fetched so far.
    #[serde(default, deserialize_with = "or_default")]
    pub blocks: u64,
    /// Number of blocks fetched per second, measured over the second before the peer responded.
    #[serde(default, deserialize_with = "or_default")]
    pub blocks_per_second: f64,
}

/// Numbers of pin and unpin operations that are queued on a peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Waiting {
    /// Number of pins queued for their first attempt.
    pub new: u64,
    /// Number of failed pins that are queued for a retry.
    pub retries: u64,
    /// Number of queued unpins.
    pub unpins: u64,
    /// Number of failed pins that are in backoff until their next retry.
    pub failed: u64,
}

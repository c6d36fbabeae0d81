//! The state of a Raft cluster (`GET /health/raft`).

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{PeerId, as_text};

/// The state of the Raft log and membership, as seen by one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftHealth {
    /// The reporting peer.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// The peer's Raft role: `leader`, `follower`, `candidate` or `learner`.
    pub state: String,
    /// The current leader, or `None` if there is none.
    #[serde(default, with = "as_text")]
    pub leader: Option<PeerId>,
    /// The current Raft term.
    #[serde(default)]
    pub term: u64,
    /// Index of the last entry in the peer's log.
    #[serde(default)]
    pub last_index: u64,
    /// Index of the last entry applied to the peer's pinset.
    #[serde(default)]
    pub applied_index: u64,
    /// The cluster members, sorted by the text of their peer IDs.
    #[serde(default, deserialize_with = "or_default")]
    pub members: Vec<RaftMember>,
}

/// A member of a Raft cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMember {
    /// ID of the member.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// Name of the member. Empty if unknown.
    #[serde(default)]
    pub peername: String,
    /// Whether the member is a voter. Otherwise it is a learner that is catching up.
    #[serde(default)]
    pub voter: bool,
    /// Number of the leader's log entries that the member has not acknowledged. `None` if the
    /// leader could not be queried.
    #[serde(default)]
    pub lag: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    #[test]
    fn json_round_trips() {
        let peer = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";
        let text = format!(
            r#"{{"peer":"{peer}","state":"follower","leader":"","term":3,"last_index":9,"applied_index":8,"members":[{{"peer":"{peer}","peername":"a","voter":true,"lag":null}}]}}"#
        );
        match serde_json::from_str::<RaftHealth>(&text) {
            Ok(health) => assert_eq!(json::to_string(&health), text),
            Err(error) => panic!("{error}"),
        }
    }
}

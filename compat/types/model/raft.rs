//! The state of a Raft cluster (`GET /health/raft`).

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

use super::misc::or_default;
use super::peer::PeerJson;
use super::{PeerId, as_text};

/// The state of the Raft log and membership, as seen by one peer.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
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
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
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

impl Serialize for RaftHealth {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_struct("RaftHealth", 7)?;
        out.serialize_field("peer", &PeerJson(Some(&self.peer)))?;
        out.serialize_field("state", &self.state)?;
        out.serialize_field("leader", &PeerJson(self.leader.as_ref()))?;
        out.serialize_field("term", &self.term)?;
        out.serialize_field("last_index", &self.last_index)?;
        out.serialize_field("applied_index", &self.applied_index)?;
        out.serialize_field("members", &self.members)?;
        out.end()
    }
}

impl Serialize for RaftMember {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_struct("RaftMember", 4)?;
        out.serialize_field("peer", &PeerJson(Some(&self.peer)))?;
        out.serialize_field("peername", &self.peername)?;
        out.serialize_field("voter", &self.voter)?;
        out.serialize_field("lag", &self.lag)?;
        out.end()
    }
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

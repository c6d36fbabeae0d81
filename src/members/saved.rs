//! The list of members as it is kept outside the database, so that it survives the loss of that.

use cluster_types::go::time::Time;
use cluster_types::{PeerId, parse_peer_id};
use serde::{Deserialize, Serialize};
use wire::members::MemberRecord;

use crate::MemberState;

/// One entry of the file `members.json`. The addresses are in the peerstore file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedMember {
    id: String,
    pub(crate) state: MemberState,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    name: String,
    /// When a member last heard from the peer. It is up to an hour old while the peer is online.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_contact: Option<Time>,
    /// When a peer that no member has heard from was first listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) listed_at: Option<Time>,
    /// Whether such a peer is no longer taken for a sign that this one is cut off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dismissed: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    follower: bool,
    /// How often the member has returned after a removal.
    #[serde(default)]
    returns: u64,
    /// The gossip topic of a foreign peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) topic: Option<String>,
}

impl SavedMember {
    pub(crate) fn new(peer: PeerId, state: MemberState) -> Self {
        Self {
            id: peer.to_string(),
            state,
            name: String::new(),
            last_contact: None,
            listed_at: None,
            dismissed: false,
            follower: false,
            returns: 0,
            topic: None,
        }
    }

    pub(crate) fn of_record(record: MemberRecord, state: MemberState) -> Self {
        Self {
            name: record.name,
            last_contact: (!record.is_removed).then(|| Time::from_unix_nanos(record.seen_at)),
            follower: record.is_follower,
            returns: record.n_returns,
            ..Self::new(record.peer, state)
        }
    }

    pub(crate) fn peer(&self) -> Option<PeerId> {
        parse_peer_id(&self.id).ok()
    }

    /// Returns the record of a member that has been met or removed.
    pub(crate) fn record(&self) -> Option<MemberRecord> {
        let is_removed = self.state == MemberState::Removed;
        if !is_removed && self.last_contact.is_none() {
            return None;
        }

        Some(MemberRecord {
            peer: self.peer()?,
            n_returns: self.returns,
            is_removed,
            is_follower: self.follower,
            is_long_gone: false,
            name: self.name.clone(),
            seen_at: self.last_contact.map_or(0, |at| at.unix_nanos()),
            progress: 0,
        })
    }
}

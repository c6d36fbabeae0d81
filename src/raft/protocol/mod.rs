//! What members of a raft cluster send each other, and how an entry stands in their logs: a protocol of our own.
//!
//! Ids, votes and memberships are openraft's types. A message is a frame: its number, by which an answer finds its
//! question, and one request or reply. The pins of a [`Batch`] travel as in calls between peers, with all that their
//! authors gave; a peer stores them in the shorter form that every consensus uses.

mod frames;
mod places;
mod status;
#[cfg(test)]
mod tests;

use std::fmt;

use bytes::Bytes;
use cluster_compat::types::{Cid, PeerId, Pin};
use openraft::EmptyNode;
use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes, put_number_if_any};
use wire::pin_pb::parse_cid;

pub use self::frames::{
    decode_head, decode_reply, decode_request, decode_row, encode_head, encode_reply, encode_request,
    encode_row,
};
use self::places::decode_member;
pub use self::places::{
    decode_entry, decode_log_id, decode_membership, decode_vote, encode_entry, encode_log_id,
    encode_membership, encode_vote,
};
pub use self::status::{ClusterIdentity, ClusterView, Origin, STARTING, STATUS_PROTOCOL, Status};

/// Requests and replies.
pub const PROTOCOL: &str = "/ipfs-cluster-rs/raft/1.0.0";

/// Pinsets on their way to members that have missed too much of the log.
pub const SNAPSHOT_PROTOCOL: &str = "/ipfs-cluster-rs/raft-snapshot/1.0.0";

/// As [`PROTOCOL`], with the cluster's identity in the greeting.
pub const IDENTIFIED_PROTOCOL: &str = "/ipfs-cluster-rs/raft/1.1.0";

/// As [`SNAPSHOT_PROTOCOL`], with the cluster's identity in the greeting.
pub const IDENTIFIED_SNAPSHOT_PROTOCOL: &str = "/ipfs-cluster-rs/raft-snapshot/1.1.0";

/// The protocol of original peers in raft mode, which is another one altogether.
pub const ORIGINAL_PROTOCOL: &str = "/raft/1.0.0/rpc";

/// Longest frame: the largest pin that a call between peers may carry, the entries beside it, and room.
pub const MAX_FRAME_BYTES: usize = 16 << 20;

/// A peer as a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member(pub PeerId);

/// A place in the log.
pub type LogId = openraft::LogId<Member>;
/// Whom a member follows, or would.
pub type Vote = openraft::Vote<Member>;
/// Who is a member.
pub type Membership = openraft::Membership<Member, EmptyNode>;
/// Who is a member, and since which entry.
pub type StoredMembership = openraft::StoredMembership<Member, EmptyNode>;

impl Default for Member {
    /// No member: the leader of a log's first entry.
    fn default() -> Self {
        let placeholder = PeerId::from_bytes(&[0, 0]);
        // an identity multihash of no bytes is a peer id
        Self(placeholder.unwrap_or_else(|_| PeerId::random()))
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its place.
    pub log_id: LogId,
    /// Its content.
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// Nothing: a new leader begins.
    Blank,
    /// Writes of the pinset.
    Batch(Batch),
    /// Who is a member from here on.
    Membership(Membership),
}

/// Writes that are agreed on together, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch(Bytes);

/// One write.
#[derive(Debug, Clone)]
pub enum Change {
    /// Adds or replaces a pin.
    Pin(Box<Pin>),
    /// Removes one.
    Unpin(Cid),
    /// Forgets by which folder a peer was known: it left, or comes back without what it had.
    Forget(PeerId),
}

/// By what a batch is known, however often it is proposed.
pub type BatchId = [u8; 16];

/// Collects a [`Batch`].
#[derive(Debug, Default)]
pub struct BatchWriter {
    changes: Vec<u8>,
}

impl BatchWriter {
    /// Adds a write.
    pub fn push(&mut self, change: &EncodedChange) {
        self.changes.extend_from_slice(&change.0);
    }

    /// Bytes so far.
    pub const fn len(&self) -> usize {
        self.changes.len()
    }

    /// Whether there is no write yet.
    pub const fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The batch. `base` is an entry that was committed when it was made: by it a member knows whether it can still distinguish
    /// that the batch was never applied before.
    pub fn finish(self, id: &BatchId, base: u64) -> Batch {
        let mut out = Vec::with_capacity(self.changes.len() + 32);
        put_bytes(&mut out, 1, id);
        put_number_if_any(&mut out, 2, base);
        out.extend_from_slice(&self.changes);
        Batch(out.into())
    }
}

/// A write, as it stands in a batch.
#[derive(Debug, Clone)]
pub struct EncodedChange(Vec<u8>);

impl EncodedChange {
    /// Adds or replaces a pin.
    pub fn pin(pin: &Pin) -> Self {
        let mut out = Vec::new();
        put_bytes(&mut out, 3, &wire::pin::encode(pin));
        Self(out)
    }

    /// Removes a pin.
    pub fn unpin(cid: &Cid) -> Self {
        let mut out = Vec::new();
        put_bytes(&mut out, 4, &cid.to_bytes());
        Self(out)
    }

    /// Forgets a peer's folder.
    pub fn forget(peer: &PeerId) -> Self {
        let mut out = Vec::new();
        put_bytes(&mut out, 5, &peer.to_bytes());
        Self(out)
    }

    /// Its bytes.
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Never: a write has at least its kind.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Batch {
    /// Reads it: its id, its base and its writes.
    pub fn read(&self) -> Result<(BatchId, u64, Vec<Change>), Error> {
        let (mut id, mut base, mut changes) = (BatchId::default(), 0, Vec::new());
        let mut fields = Fields::new(&self.0);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => {
                    id = bytes.try_into().map_err(|_| malformed("a batch with an odd id".into()))?;
                }
                (2, Value::Varint(number)) => base = number,
                (3, Value::Bytes(bytes)) => changes.push(Change::Pin(Box::new(wire::pin::decode(bytes)?))),
                (4, Value::Bytes(bytes)) => {
                    let cid = parse_cid(bytes).ok_or_else(|| malformed("an unpin of no CID".into()))?;
                    changes.push(Change::Unpin(cid));
                }
                (5, Value::Bytes(bytes)) => changes.push(Change::Forget(decode_member(bytes)?.0)),
                _ => {}
            }
        }
        Ok((id, base, changes))
    }

    /// Its bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// What one member asks of another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// The leader's entries; none is a sign of life.
    Append {
        /// The leader's.
        vote: Vote,
        /// Where the entries begin.
        previous: Option<LogId>,
        /// Up to where the log is agreed on.
        committed: Option<LogId>,
        /// In order.
        entries: Vec<Entry>,
    },
    /// A candidate's.
    Vote {
        /// The candidate's.
        vote: Vote,
        /// Its last entry.
        last: Option<LogId>,
    },
    /// Whether an election would have the member's vote.
    Probe {
        /// The last entry of who asks.
        last: Option<LogId>,
    },
    /// Writes for the leader.
    Propose(Batch),
    /// A change of the members, for the leader.
    Members {
        /// Whom it is about.
        peer: PeerId,
        /// Whether the peer goes; else it comes.
        is_removal: bool,
    },
    /// Up to which entry a reader has to wait to read the present; for the leader.
    ReadIndex,
    /// How far the members are behind; for the leader.
    Lags,
    /// Pins that replace others, for the leader.
    Replace {
        /// The bytes of each pin that is to be replaced, as they were read.
        read: Vec<Vec<u8>>,
        /// The pins in their place, in the same order. It is not proposed as it is.
        pins: Batch,
    },
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The entries are on disk.
    Appended,
    /// The log differs before them.
    Conflict,
    /// There is a later leader or candidate.
    HigherVote(Vote),
    /// To a candidate.
    Voted {
        /// The member's vote now.
        vote: Vote,
        /// Whether it is the candidate's.
        is_granted: bool,
        /// The member's last entry.
        last: Option<LogId>,
    },
    /// To a probe.
    Probed {
        /// Whether the asker would be voted for.
        is_welcome: bool,
        /// Whether the asker is a member, as far as this one knows.
        is_member: bool,
        /// The entry by which it knows.
        known_by: u64,
    },
    /// The writes are agreed on and applied; or the present is that of this entry.
    Index(u64),
    /// Done, or nothing was to do.
    Done,
    /// Not the leader; nothing was done.
    NotLeader(Option<PeerId>),
    /// It cannot be done.
    Failed(String),
    /// Entries that each member has not confirmed.
    Lags(Vec<(PeerId, u64)>),
    /// Of each pin, whether it was replaced.
    Replaced(Vec<bool>),
}

/// What comes before the pins of a pinset that is sent whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHead {
    /// The leader's.
    pub vote: Vote,
    /// The last entry that the pinset includes.
    pub last: LogId,
    /// The members then.
    pub membership: StoredMembership,
    /// Batches applied lately, with their entries.
    pub recent: Vec<(u64, BatchId)>,
    /// The first batch of all, by which a cluster's log is distinguished from another's.
    pub first: Option<BatchId>,
}

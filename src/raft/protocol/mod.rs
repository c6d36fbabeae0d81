//! The messages that Raft members exchange, and the format of log entries. Go peers do not speak
//! this protocol.
//!
//! Entries, log ids, votes and memberships are openraft's types. Each frame holds one request or
//! reply, and a number that matches the reply to its request. The pins in a [`Batch`] use the RPC
//! encoding, which keeps all of their options. The state machine stores them in the shorter
//! protobuf form that the CRDT uses too.
//!
//! The schemas are in `docs/protocols/raft*.proto`. The codecs do not use `prost`, for three reasons:
//! - A batch depends on the order of its fields, which `prost` does not keep.
//! - `prost` decodes all items of a repeated field before they can be checked, so a frame of empty
//!   entries would take many times its size in memory.
//! - Its structs would be longer than these functions, because each still needs a conversion.

mod codec;
mod messages;
mod status;
mod term_history;
#[cfg(test)]
mod tests;

use std::fmt;

use bytes::Bytes;
use cluster_types::{Cid, PeerId, Pin};
use openraft::EmptyNode;
use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes, put_number_if_any};
use wire::pin_pb::parse_cid;

use self::codec::decode_member;
pub use self::codec::{
    decode_entry, decode_log_id, decode_membership, decode_vote, encode_entry, encode_log_id,
    encode_membership, encode_vote,
};
pub use self::messages::{
    decode_reply, decode_request, decode_row, decode_snapshot_header, encode_reply, encode_request,
    encode_row, encode_snapshot_header,
};
pub use self::status::{
    ClusterIdentity, ClusterView, Offer, Origin, STARTING, STATUS_PROTOCOL, Status,
};
pub(crate) use self::term_history::TermHistory;

/// Protocol id of the stream that carries Raft requests and replies.
pub const PROTOCOL: &str = "/ipfs-cluster-rs/raft/1.1.0";

/// Protocol id of the stream that carries a snapshot to a follower that is too far behind.
pub const SNAPSHOT_PROTOCOL: &str = "/ipfs-cluster-rs/raft-snapshot/1.1.0";

/// Protocol id of release 0.1.0, which has no status protocol. It is used only to recognise such
/// peers, so that no second cluster is founded beside them.
pub const UNSUPPORTED_PROTOCOL: &str = "/ipfs-cluster-rs/raft/1.0.0";

/// Protocol id of the Go implementation's incompatible Raft transport. It is used only to recognise
/// Go peers.
pub const GO_PROTOCOL: &str = "/raft/1.0.0/rpc";

/// Maximum size of a frame. It fits the largest pin that an RPC call may carry, with ample space
/// for other entries.
pub const MAX_FRAME_BYTES: usize = 16 << 20;

/// A peer id in its role as an openraft node id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member(pub PeerId);

/// A term and a member that leads it, or tries to.
pub type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, Member>;
/// Identifies a log entry by its leader's term, its leader and its index.
pub type LogId = openraft::LogId<LeaderId>;
/// A term and the candidate or leader that a member supports in that term.
pub type Vote = openraft::Vote<LeaderId>;
/// The voter sets and learners of a cluster.
pub type Membership = openraft::Membership<Member, EmptyNode>;
/// A membership and the log id of the entry that established it.
pub type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
/// An entry of the Raft log.
pub type Entry = openraft::Entry<LeaderId, Payload>;
/// The content of an entry: a batch, a membership, or nothing at the start of a term.
pub type Payload = openraft::EntryPayload<Batch, Membership>;

/// Returns the id of the entry that the leader `node_id` wrote at `index` in `term`.
pub fn log_id(term: u64, node_id: Member, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id }, index)
}

/// Returns the id of every log's first entry, which is the lowest log id.
pub fn first_log_id() -> LogId {
    log_id(0, Member::default(), 0)
}

/// Returns a vote that is lower than that of any member.
pub fn lowest_vote() -> Vote {
    Vote::new(0, Member::default())
}

impl Default for Member {
    /// Returns the placeholder id that stands for the leader of a log's first entry.
    fn default() -> Self {
        let placeholder = PeerId::from_bytes(&[0, 0]);
        // An empty identity multihash is a valid peer id, so the random fallback is never used.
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

/// An encoded sequence of changes that are committed together as one log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch(Bytes);

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a batch of {} bytes", self.len())
    }
}

/// One change to the replicated state.
#[derive(Debug, Clone)]
pub enum Change {
    /// Adds or replaces a pin.
    Pin(Box<Pin>),
    /// Removes the pin with this CID.
    Unpin(Cid),
    /// Drops the record of a peer's incarnation (data directory id), because the peer has left or
    /// is rejoining without its state.
    Forget(PeerId),
}

/// The random id of a batch. It stays the same across retries, so that duplicates can be detected.
pub type BatchId = [u8; 16];

/// Builds a [`Batch`].
#[derive(Debug, Default)]
pub struct BatchWriter {
    changes: Vec<u8>,
}

impl BatchWriter {
    /// Appends a change to the batch.
    pub fn push(&mut self, change: &EncodedChange) {
        self.changes.extend_from_slice(&change.0);
    }

    /// Returns the encoded size of the changes added so far.
    pub const fn len(&self) -> usize {
        self.changes.len()
    }

    /// Whether no change has been added yet.
    pub const fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Returns the finished batch. `base` is a log index that was committed when the batch was
    /// created. If the state machine no longer remembers the batch ids back to that index, it skips
    /// the batch as a possible duplicate.
    pub fn finish(self, id: &BatchId, base: u64) -> Batch {
        let mut out = Vec::with_capacity(self.changes.len() + 32);
        put_bytes(&mut out, 1, id);
        put_number_if_any(&mut out, 2, base);
        out.extend_from_slice(&self.changes);
        Batch(out.into())
    }
}

/// A [`Change`] in the encoding that a batch uses.
#[derive(Debug, Clone)]
pub struct EncodedChange(Vec<u8>);

impl EncodedChange {
    /// Encodes a change that adds or replaces a pin.
    pub fn pin(pin: &Pin) -> Self {
        let mut out = Vec::new();
        put_bytes(&mut out, 3, &wire::pin::encode(pin));
        Self(out)
    }

    /// Encodes a change that removes a pin.
    pub fn unpin(cid: &Cid) -> Self {
        let mut out = Vec::new();
        put_bytes(&mut out, 4, &cid.to_bytes());
        Self(out)
    }

    /// Encodes a change that drops the record of a peer's incarnation (data directory id).
    pub fn forget(peer: &PeerId) -> Self {
        let mut out = Vec::new();
        put_bytes(&mut out, 5, &peer.to_bytes());
        Self(out)
    }

    /// Returns the size of the encoded change in bytes.
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Always false, because an encoded change contains at least its field tag.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// What a write has read: a hash of the stored pin, or nothing if there was none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition(Vec<u8>);

impl Condition {
    /// Returns the condition that a pin is stored with these bytes, or is absent.
    pub fn of(stored: Option<&[u8]>) -> Self {
        Self(
            stored
                .map(|bytes| wire::crdt_pb::node_cid(bytes).hash().digest().to_vec())
                .unwrap_or_default(),
        )
    }
}

impl EncodedChange {
    /// Makes the change conditional. Only the leader checks the condition.
    #[must_use]
    pub fn on(self, condition: &Condition) -> Self {
        let mut out = Vec::with_capacity(self.0.len() + condition.0.len() + 2);
        put_bytes(&mut out, 6, &condition.0);
        out.extend_from_slice(&self.0);
        Self(out)
    }
}

impl Batch {
    /// Returns the condition of each change, in the order of [`Batch::read`].
    pub fn conditions(&self) -> Result<Vec<Option<Condition>>, Error> {
        let mut conditions = Vec::new();
        let mut next = None;
        let mut fields = Fields::new(&self.0);
        while let Some(field) = fields.next()? {
            match field {
                (3..=5, Value::Bytes(_)) => conditions.push(next.take()),
                (6, Value::Bytes(bytes)) => next = Some(Condition(bytes.to_vec())),
                _ => {}
            }
        }
        Ok(conditions)
    }

    /// Decodes the batch into its id, the log index that was committed when it was created, and its
    /// changes.
    pub fn read(&self) -> Result<(BatchId, u64, Vec<Change>), Error> {
        let mut id = BatchId::default();
        let mut base = 0;
        let mut changes = Vec::new();
        let mut fields = Fields::new(&self.0);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => {
                    id = bytes
                        .try_into()
                        .map_err(|_| malformed("a batch with an odd id".into()))?;
                }
                (2, Value::Varint(number)) => base = number,
                (3, Value::Bytes(bytes)) => {
                    changes.push(Change::Pin(Box::new(wire::pin::decode(bytes)?)));
                }
                (4, Value::Bytes(bytes)) => {
                    let cid =
                        parse_cid(bytes).ok_or_else(|| malformed("an unpin of no CID".into()))?;
                    changes.push(Change::Unpin(cid));
                }
                (5, Value::Bytes(bytes)) => changes.push(Change::Forget(decode_member(bytes)?.0)),
                _ => {}
            }
        }

        Ok((id, base, changes))
    }

    /// Returns the size of the encoded batch in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the encoded batch has no bytes.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A request from one Raft member to another.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// Raft's AppendEntries request. Without entries it is a heartbeat.
    Append {
        /// The leader's vote, which includes its term.
        vote: Vote,
        /// The log id of the entry that precedes `entries`.
        previous: Option<LogId>,
        /// The leader's last committed entry.
        committed: Option<LogId>,
        /// The entries to append, in log order.
        entries: Vec<Entry>,
    },
    /// Raft's RequestVote request.
    Vote {
        /// The candidate's vote for itself, which includes its term.
        vote: Vote,
        /// The id of the candidate's last log entry.
        last: Option<LogId>,
    },
    /// A pre-vote request: asks whether the receiver would vote for the sender. It also serves as a
    /// liveness check.
    Probe {
        /// The id of the sender's last log entry, or `None` in a liveness check.
        last: Option<LogId>,
    },
    /// Asks the leader to commit a batch.
    Propose(Batch),
    /// Asks the leader to add or remove a member.
    Members {
        /// The peer to add or remove.
        peer: PeerId,
        /// True to remove the peer, false to add it.
        is_removal: bool,
    },
    /// Asks the leader for the index that a linearizable read must wait for (Raft's ReadIndex).
    ReadIndex,
    /// Asks the leader for the replication lag of each member.
    Lags,
    /// Asks the leader to compare and swap pins: each pin is replaced only if its stored value is
    /// unchanged.
    Replace {
        /// For each pin, the bytes that must still be stored for the replacement to be applied.
        read: Vec<Vec<u8>>,
        /// The new pins, in the order of `read`. The leader writes only those whose stored bytes
        /// still equal the expected ones.
        pins: Batch,
    },
}

/// The reply to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The follower has stored the entries durably.
    Appended,
    /// The follower's log does not contain the entry that precedes the new entries.
    Conflict,
    /// The receiver has seen a higher vote than the sender's.
    HigherVote(Vote),
    /// The reply to a RequestVote request.
    Voted {
        /// The receiver's current vote.
        vote: Vote,
        /// Whether the receiver voted for the candidate.
        is_granted: bool,
        /// The id of the receiver's last log entry.
        last: Option<LogId>,
    },
    /// The reply to a pre-vote request.
    Probed {
        /// Whether the receiver would vote for the sender.
        is_welcome: bool,
        /// Whether the receiver's latest membership includes the sender.
        is_member: bool,
        /// The log index of the receiver's latest membership.
        known_by: u64,
    },
    /// The log index at which a proposed batch was committed and applied, or the index that a read
    /// must wait for.
    Index(u64),
    /// The membership change or snapshot installation succeeded, or was not needed.
    Done,
    /// The receiver is not the leader. The value is the leader that it knows, if any.
    NotLeader(Option<PeerId>),
    /// The request failed with this error text.
    Failed(String),
    /// The number of entries that each member has not acknowledged.
    Lags(Vec<(PeerId, u64)>),
    /// For each pin of a `Replace` request, whether the pin was replaced.
    Replaced(Vec<bool>),
}

/// The metadata that precedes the pins in a snapshot transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The vote of the leader that sends the snapshot.
    pub vote: Vote,
    /// The last log entry that the snapshot includes.
    pub last: LogId,
    /// The cluster membership at the last log entry that the snapshot includes.
    pub membership: StoredMembership,
    /// The log index and id of each recently applied batch, for duplicate detection.
    pub recent: Vec<(u64, BatchId)>,
    /// The id of the first batch in the log, which is the cluster id.
    pub first: Option<BatchId>,
}

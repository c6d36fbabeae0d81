//! The type configuration that connects this crate's types to openraft.

use std::fmt;

use openraft::entry::{FromAppData, RaftEntry, RaftPayload};
use openraft::{EmptyNode, RaftLogId, RaftTypeConfig};

use super::runtime::Runtime;
use super::snapshot::SnapshotBody;
use crate::protocol::{Batch, Entry, LogId, Member, Membership, Payload};

/// The Raft engine: an openraft instance that uses this crate's types.
pub(super) type Engine = openraft::Raft<Types>;

/// The state that openraft publishes about the local node, such as its term, leader and membership.
pub(super) type Metrics = openraft::RaftMetrics<Member, EmptyNode>;

/// The marker type that carries openraft's type configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types;

impl RaftTypeConfig for Types {
    type D = Batch;
    type R = Applied;
    type NodeId = Member;
    type Node = EmptyNode;
    type Entry = Entry;
    type SnapshotData = SnapshotBody;
    type AsyncRuntime = Runtime;
    type Responder = openraft::impls::OneshotResponder<Self>;
}

/// The result of applying a log entry to the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Applied {
    /// The entry has taken effect, either now or as an earlier copy of the same batch.
    Done,
    /// The batch was skipped as a possible duplicate, because the ids of batches that old are no
    /// longer remembered. An earlier copy may have been applied.
    TooOld,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.log_id)
    }
}

impl RaftPayload<Member, EmptyNode> for Entry {
    fn is_blank(&self) -> bool {
        matches!(self.payload, Payload::Blank)
    }

    fn get_membership(&self) -> Option<&Membership> {
        match &self.payload {
            Payload::Membership(membership) => Some(membership),
            _ => None,
        }
    }
}

impl RaftLogId<Member> for Entry {
    fn get_log_id(&self) -> &LogId {
        &self.log_id
    }

    fn set_log_id(&mut self, log_id: &LogId) {
        self.log_id = *log_id;
    }
}

impl RaftEntry<Member, EmptyNode> for Entry {
    fn new_blank(log_id: LogId) -> Self {
        Self {
            log_id,
            payload: Payload::Blank,
        }
    }

    fn new_membership(log_id: LogId, membership: Membership) -> Self {
        Self {
            log_id,
            payload: Payload::Membership(membership),
        }
    }
}

impl FromAppData<Batch> for Entry {
    fn from_app_data(batch: Batch) -> Self {
        Self {
            log_id: LogId::default(),
            payload: Payload::Batch(batch),
        }
    }
}

//! The type configuration that connects this crate's types to openraft.

use openraft::EmptyNode;
#[cfg(not(test))]
use openraft_rt_tokio::TokioRuntime as Runtime;

#[cfg(test)]
use super::sim::Runtime;
use super::snapshot::SnapshotBody;
use super::state_machine::StateMachine;
use crate::protocol::{Batch, Member};

/// The Raft engine: an openraft instance that uses this crate's types.
pub(super) type Engine = openraft::Raft<Types, StateMachine>;

/// The state that openraft publishes about the local node, such as its term, leader and membership.
pub(super) type Metrics = openraft::RaftMetrics<Types>;

pub(super) type MetricsReceiver = openraft::type_config::alias::WatchReceiverOf<Types, Metrics>;

pub(super) type Snapshot = openraft::type_config::alias::SnapshotOf<Types, SnapshotBody>;

openraft::declare_raft_types!(
    /// The marker type that carries openraft's type configuration.
    pub(super) Types:
        D = Batch,
        R = Applied,
        NodeId = Member,
        Node = EmptyNode,
        AsyncRuntime = Runtime,
);

/// The result of applying a log entry to the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Applied {
    /// The entry has taken effect, either now or as an earlier copy of the same batch.
    Done,
    /// The batch was skipped as a possible duplicate, because the ids of batches that old are no
    /// longer remembered. An earlier copy may have been applied.
    TooOld,
}

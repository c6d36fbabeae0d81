//! The steps in which the snapshot client passes a snapshot to the worker, and the progress of the installation.

use std::time::Instant;

use cluster_compat::types::PeerId;
use state::consensus::bulk::Bulk;
use tokio::sync::oneshot;

use crate::core::snapshot_merge::Step;
use crate::protocol::set_pb::{Entry, SnapshotHeader};

/// A request to the worker to perform one step of installing a snapshot.
pub(crate) struct InstallRequest {
    pub(crate) step: InstallStep,
    /// Receives whether the transfer should continue.
    pub(crate) respond_to: oneshot::Sender<bool>,
}

/// An installation step that owns its data. Most variants correspond to the core's [`Step`].
#[derive(Debug)]
pub(crate) enum InstallStep {
    Begin,
    Nodes(Vec<Vec<u8>>),
    Deletes(Vec<Vec<u8>>),
    /// Asks whether the snapshot is worth installing, after all node hashes have arrived. If fetching node by node has
    /// taken too long (`is_overdue`), any snapshot that includes a missing DAG node is accepted.
    CheckUseful {
        is_overdue: bool,
    },
    Rows {
        range: String,
        after: String,
        to: Option<String>,
        rows: Vec<Entry>,
    },
    Adds(Entry),
    End {
        header: SnapshotHeader,
        from: PeerId,
    },
    Abort,
}

/// Progress of the snapshot that the worker is installing.
pub(crate) struct InstallProgress {
    pub(crate) since: Instant,
    /// Whether no remote DAG node had been merged recently when the transfer began, which suggests that no peer serves
    /// the blocks.
    pub(crate) was_stuck: bool,
    pub(crate) bulk: Bulk,
}

impl InstallStep {
    /// Converts this step into a step for the core. `joined` is the last key that an earlier call has already merged.
    pub(crate) fn step<'a>(&'a self, joined: Option<&'a str>) -> Option<Step<'a>> {
        Some(match self {
            Self::Begin => Step::Begin,
            Self::Nodes(nodes) => Step::Nodes(nodes),
            Self::Deletes(pairs) => Step::Deletes(pairs),
            Self::CheckUseful { .. } => return None,
            Self::Rows { range, after, to, rows } => {
                let after = joined.unwrap_or(after);
                let rows = &rows[rows.partition_point(|row| row.key.as_str() <= after)..];
                Step::Rows { range, after, to: to.as_deref(), rows }
            }
            Self::Adds(entry) => Step::Adds(entry),
            Self::End { header, .. } => Step::End(header),
            Self::Abort => Step::Abort,
        })
    }
}

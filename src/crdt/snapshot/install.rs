//! The steps in which a downloaded snapshot is passed to the CRDT's worker thread, and the progress
//! of its installation.

use std::time::Instant;

use cluster_types::PeerId;
use state::consensus::bulk::Bulk;
use tokio::sync::oneshot;

use crate::core::snapshot_merge::Step;
use crate::protocol::set_pb::{Entry, SnapshotHeader};

/// A request to the CRDT's worker thread to perform one step of installing a snapshot.
pub(crate) struct InstallRequest {
    pub(crate) step: InstallStep,
    /// The channel on which the worker replies whether the snapshot transfer should continue.
    pub(crate) respond_to: oneshot::Sender<bool>,
}

/// One step of installing a snapshot. Most variants are owned versions of the state machine's
/// [`Step`].
#[derive(Debug)]
pub(crate) enum InstallStep {
    Begin,
    Nodes(Vec<Vec<u8>>),
    Deletes(Vec<Vec<u8>>),
    /// Asks whether the snapshot is worth installing, once the hashes of all DAG nodes that it
    /// covers have arrived. If fetching DAG nodes individually has taken too long (`is_overdue`),
    /// any snapshot that covers a missing DAG node is accepted.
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

/// Progress of the snapshot that is being installed.
pub(crate) struct InstallProgress {
    pub(crate) since: Instant,
    /// Whether fetching DAG nodes had stalled when the snapshot transfer began, which suggests that
    /// no peer serves the missing blocks.
    pub(crate) was_stuck: bool,
    pub(crate) bulk: Bulk,
}

impl InstallStep {
    /// Converts this step into an input for the CRDT state machine. If an earlier call merged only
    /// some of the step's entries, `joined` is the last key that it merged.
    pub(crate) fn step<'a>(&'a self, joined: Option<&'a str>) -> Option<Step<'a>> {
        Some(match self {
            Self::Begin => Step::Begin,
            Self::Nodes(nodes) => Step::Nodes(nodes),
            Self::Deletes(pairs) => Step::Deletes(pairs),
            Self::CheckUseful { .. } => return None,
            Self::Rows {
                range,
                after,
                to,
                rows,
            } => {
                let after = joined.unwrap_or(after);
                let rows = &rows[rows.partition_point(|row| row.key.as_str() <= after)..];
                Step::Rows {
                    range,
                    after,
                    to: to.as_deref(),
                    rows,
                }
            }
            Self::Adds(entry) => Step::Adds(entry),
            Self::End { header, .. } => Step::End(header),
            Self::Abort => Step::Abort,
        })
    }
}

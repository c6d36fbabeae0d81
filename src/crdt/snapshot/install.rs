//! The steps in which a downloaded snapshot is passed to the CRDT's worker thread, and the progress
//! of its installation.

use std::time::Instant;

use cluster_types::{Cid, PeerId};
use state::consensus::bulk::Bulk;
use tokio::sync::{mpsc, oneshot};

use crate::core::sender_context::ContextStep;
use crate::core::snapshot_merge::Step;
use crate::protocol::set_pb::{Entry, SnapshotHeader};

/// A request to the CRDT's worker thread.
pub(crate) enum WorkerRequest {
    /// Performs one step. The response says whether the transfer should continue.
    Install {
        step: InstallStep,
        respond_to: oneshot::Sender<bool>,
    },
    Missing {
        respond_to: oneshot::Sender<Missing>,
    },
}

/// The DAG nodes that the worker is waiting for.
#[derive(Debug)]
pub(crate) struct Missing {
    /// Some of them, or all if they are few.
    pub(crate) nodes: Vec<Cid>,
    /// Whether fetching them one by one makes no progress.
    pub(crate) is_stuck: bool,
}

/// The worker has declined a step, has failed to perform it, or has stopped.
#[derive(Debug)]
pub(super) struct Declined;

/// Sends requests to the CRDT's worker thread.
#[derive(Clone)]
pub(crate) struct Installer(pub(crate) mpsc::Sender<WorkerRequest>);

impl Installer {
    /// Waits until the worker has performed a step.
    pub(super) async fn submit(&self, step: InstallStep) -> Result<(), Declined> {
        let (respond_to, response) = oneshot::channel();
        let request = WorkerRequest::Install { step, respond_to };
        self.0.send(request).await.map_err(|_| Declined)?;

        match response.await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(Declined),
        }
    }

    pub(super) async fn missing(&self) -> Result<Missing, Declined> {
        let (respond_to, response) = oneshot::channel();
        let request = WorkerRequest::Missing { respond_to };
        self.0.send(request).await.map_err(|_| Declined)?;
        response.await.map_err(|_| Declined)
    }
}

/// One step of installing a snapshot. Most variants are owned versions of the state machine's
/// [`Step`].
#[derive(Debug)]
pub(crate) enum InstallStep {
    Begin,
    Context(ContextStep),
    Deletes(Vec<Vec<u8>>),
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
    pub(crate) bulk: Bulk,
}

impl InstallStep {
    /// Converts this step into an input for the CRDT state machine. If an earlier call merged only
    /// some of the step's entries, `joined` is the last key that it merged.
    pub(crate) fn step<'a>(&'a self, joined: Option<&'a str>) -> Option<Step<'a>> {
        Some(match self {
            Self::Begin => Step::Begin,
            Self::Deletes(pairs) => Step::Deletes(pairs),
            Self::Context(_) => return None,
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

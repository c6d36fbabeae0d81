//! Commands for the CRDT worker thread.

use cluster_types::{Cid, PeerId};
use state::consensus;
use state::consensus::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use wire::{key, pin_pb};

use super::core::prune::Plan;
use super::core::{Event, Replacement};

/// A request to the worker thread, which performs all writes to the CRDT.
pub(super) enum Cmd {
    /// Writes a key, or deletes the key if `value` is `None`.
    Write {
        key: String,
        value: Option<Vec<u8>>,
        respond_to: oneshot::Sender<Result<(), Error>>,
    },
    /// Writes each value if its key still has the value that the caller read. Responds with one
    /// success flag per item.
    Replace {
        items: Vec<OwnedReplacement>,
        respond_to: oneshot::Sender<Result<Vec<bool>, Error>>,
    },
    /// Applies a user's edit of a pin, if the pin still has the value that the caller read
    /// ([`Event::Edit`]).
    Edit {
        item: OwnedReplacement,
        survives_deletes: bool,
        respond_to: oneshot::Sender<Result<Vec<bool>, Error>>,
    },
    /// Resolves a conflict between a repair or edit of a pin and a concurrent write or delete of
    /// the same pin ([`Event::Settle`]).
    ResolveConflict {
        key: String,
        respond_to: oneshot::Sender<Result<(), Error>>,
    },
    /// Commits the pending batch if it writes `key`, or unconditionally if `key` is `None`.
    Flush {
        key: Option<String>,
        respond_to: oneshot::Sender<Result<(), Error>>,
    },
    /// Signals that the pending batch of writes has reached its maximum age. The field is the
    /// batch's deadline, so that a late signal for an earlier batch can be ignored.
    BatchAge(Instant),
    /// Compacts the DAG history, or performs related maintenance.
    History(HistoryCmd),
    /// Commits the pending batch and stops the worker.
    Stop,
}

/// A history maintenance operation, issued by the compaction policy.
#[derive(Debug)]
pub(super) enum HistoryCmd {
    /// Leaves compacted mode, so that all DAG nodes are kept from now on.
    DisableCompaction,
    /// Enters compacted mode, in which old DAG nodes may be deleted.
    EnableCompaction,
    /// Deletes the blocks of the DAG nodes that already existed `n_kept` compaction rounds ago.
    Compact { n_kept: usize },
    /// Writes a checkpoint: DAG nodes that contain the whole set and replace the deleted history
    /// for Go peers.
    Checkpoint,
    /// Removes superseded adds, the older versions of rewritten pins ([`Event::Prune`]).
    Prune(Plan),
    /// Writes DAG nodes that correct the outdated pins of Go peers which were offline during a
    /// history compaction ([`Event::Reconcile`]). Missing old blocks are requested from `go_peers`
    /// first.
    Reconcile {
        heads: Vec<Cid>,
        go_peers: Vec<PeerId>,
    },
}

impl HistoryCmd {
    pub(super) fn event(&self) -> Event<'_> {
        match self {
            Self::DisableCompaction => Event::Lean(false),
            Self::EnableCompaction => Event::Lean(true),
            Self::Compact { n_kept } => Event::Compact(*n_kept),
            Self::Checkpoint => Event::Root,
            Self::Prune(plan) => Event::Prune(plan),
            Self::Reconcile { heads, .. } => Event::Reconcile(heads),
        }
    }
}

/// A compare-and-swap write of one key. Unlike [`Replacement`], it owns its data.
pub(super) struct OwnedReplacement {
    pub(super) key: String,
    pub(super) read: Vec<u8>,
    pub(super) value: Vec<u8>,
}

impl From<consensus::Replacement> for OwnedReplacement {
    fn from(consensus::Replacement { read, pin }: consensus::Replacement) -> Self {
        Self {
            key: key::of_cid(&pin.cid),
            read: read.bytes,
            value: pin_pb::encode(&pin),
        }
    }
}

impl OwnedReplacement {
    pub(super) fn borrowed(&self) -> Replacement<'_> {
        Replacement {
            key: &self.key,
            read: &self.read,
            value: &self.value,
        }
    }
}

/// Sends the result of a command to its caller, who may no longer be waiting. `replaced` yields the
/// success flags of the `Replace` and `Edit` commands, in command order.
pub(super) fn respond(
    command: Cmd,
    result: Result<(), Error>,
    replaced: Option<&mut dyn Iterator<Item = Vec<bool>>>,
) {
    match command {
        Cmd::Write { respond_to, .. }
        | Cmd::ResolveConflict { respond_to, .. }
        | Cmd::Flush { respond_to, .. } => drop(respond_to.send(result)),
        Cmd::Replace { respond_to, .. } | Cmd::Edit { respond_to, .. } => {
            let replaced = replaced.and_then(Iterator::next).unwrap_or_default();
            drop(respond_to.send(result.map(|()| replaced)));
        }
        Cmd::BatchAge(_) | Cmd::History(_) | Cmd::Stop => {}
    }
}

/// Sends [`Cmd::BatchAge`] to the worker thread whenever the pending batch of writes reaches its
/// maximum age.
pub(super) async fn watch_age(
    mut due: watch::Receiver<Option<Instant>>,
    commands: mpsc::Sender<Cmd>,
) {
    loop {
        let at = *due.borrow_and_update();
        let is_due = async {
            match at {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            changed = due.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = is_due => {
                if let Some(at) = at
                    && commands.send(Cmd::BatchAge(at)).await.is_err()
                {
                    return;
                }

                if due.changed().await.is_err() {
                    return;
                }
            }
        }
    }
}

//! The commands that the CRDT's worker takes, and how they are answered.

use cluster_compat::types::{Cid, PeerId};
use state::consensus;
use state::consensus::Error;
use tokio::sync::oneshot;
use tokio::time::Instant;
use wire::{key, pin_pb};

use super::core::prune::Plan;
use super::core::{Event, Replacement};

/// Requests to the worker.
pub(super) enum Cmd {
    /// Write a key, or delete it.
    Write { key: String, value: Option<Vec<u8>>, respond_to: oneshot::Sender<Result<(), Error>> },
    /// Write values in place of others, where those still stand; returns for each whether it was written.
    Replace { items: Vec<OwnReplacement>, respond_to: oneshot::Sender<Result<Vec<bool>, Error>> },
    /// See [`Event::Edit`].
    Edit {
        item: OwnReplacement,
        survives_deletes: bool,
        respond_to: oneshot::Sender<Result<Vec<bool>, Error>>,
    },
    /// See [`Event::Settle`].
    Settle { key: String, respond_to: oneshot::Sender<Result<(), Error>> },
    /// Commit the batch if it has a write of this key, or in any case if there is no key.
    Flush { key: Option<String>, respond_to: oneshot::Sender<Result<(), Error>> },
    /// The batch that was to be committed at this time is old enough.
    BatchAge(Instant),
    /// What becomes of old nodes.
    History(History),
    /// Commit the batch and end.
    Stop,
}

/// What becomes of old nodes.
#[derive(Debug)]
pub(super) enum History {
    /// They are kept.
    Keep,
    /// They may go.
    End,
    /// Those go that were there so many of these commands ago.
    Remove { n_kept: usize },
    /// A root takes their place, for originals.
    Root,
    /// See [`Event::Prune`].
    Prune(Plan),
    /// See [`Event::Reconcile`]. The Go peers are asked first for the blocks.
    Reconcile { heads: Vec<Cid>, go_peers: Vec<PeerId> },
}

impl History {
    pub(super) fn event(&self) -> Event<'_> {
        match self {
            Self::Keep => Event::Lean(false),
            Self::End => Event::Lean(true),
            Self::Remove { n_kept } => Event::Compact(*n_kept),
            Self::Root => Event::Root,
            Self::Prune(plan) => Event::Prune(plan),
            Self::Reconcile { heads, .. } => Event::Reconcile(heads),
        }
    }
}

/// See [`Replacement`].
pub(super) struct OwnReplacement {
    pub(super) key: String,
    pub(super) read: Vec<u8>,
    pub(super) value: Vec<u8>,
}

impl From<consensus::Replacement> for OwnReplacement {
    fn from(consensus::Replacement { read, pin }: consensus::Replacement) -> Self {
        Self { key: key::of_cid(&pin.cid), read: read.bytes, value: pin_pb::encode(&pin) }
    }
}

impl OwnReplacement {
    pub(super) fn borrowed(&self) -> Replacement<'_> {
        Replacement { key: &self.key, read: &self.read, value: &self.value }
    }
}

/// Answers the caller, who may have left. `replaced` has the outcomes of the commands that replace, in their order.
pub(super) fn answer(
    command: Cmd,
    answer: Result<(), Error>,
    replaced: Option<&mut dyn Iterator<Item = Vec<bool>>>,
) {
    match command {
        Cmd::Write { respond_to, .. } | Cmd::Settle { respond_to, .. } | Cmd::Flush { respond_to, .. } => {
            drop(respond_to.send(answer))
        }
        Cmd::Replace { respond_to, .. } | Cmd::Edit { respond_to, .. } => {
            let replaced = replaced.and_then(Iterator::next).unwrap_or_default();
            drop(respond_to.send(answer.map(|()| replaced)));
        }
        Cmd::BatchAge(_) | Cmd::History(_) | Cmd::Stop => {}
    }
}

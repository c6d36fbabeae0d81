//! Conditional writes: a pin is written or removed only if its stored value has not changed since
//! the caller read it.
//!
//! The leader decides for all members. It blocks other proposals while it compares and writes, so
//! it cannot miss a concurrent write. If it is deposed meanwhile, its entry is committed before all
//! later writes or not at all. The log has only the writes whose conditions held, so the state
//! machine does not check them.

use std::collections::HashSet;

use state::consensus::{Error, Replacement, operation};
use store::kv;
use tokio::sync::SemaphorePermit;

use super::leader_client::{DeliveryError, LeaderClient};
use super::node::{MAX_PROPOSALS, RaftNode};
use super::propose::MAX_WRITE_BYTES;
use super::{rng, snapshot};
use crate::protocol::{Batch, BatchWriter, Change, Condition, EncodedChange, Reply, Request};

/// The leader's verdict on a batch with conditions.
enum Checked {
    Holds,
    /// An earlier proposal of the same batch has been committed.
    Applied,
    /// Whether the condition of each change holds. Some do not.
    Fails(Vec<bool>),
}

/// Why the leader could not check the conditions of a batch.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    MalformedBatch(#[from] wire::Error),
    #[error(transparent)]
    Pinset(#[from] state::Error),
    #[error(transparent)]
    Database(#[from] store::Error),
}

impl LeaderClient {
    /// Asks the leader to compare and swap pins, and returns for each pin whether it was replaced.
    /// After a retry, a pin that the first attempt replaced may be reported as not replaced. The
    /// local pinset shows the outcome when this returns.
    pub(super) async fn replace(&self, replacements: &[Replacement]) -> Result<Vec<bool>, Error> {
        let mut pins = BatchWriter::default();
        for replacement in replacements {
            pins.push(&EncodedChange::pin(&replacement.pin));
        }
        let read: Vec<_> = replacements
            .iter()
            .map(|replacement| replacement.read.bytes.clone())
            .collect();

        let n_bytes = pins.len() + read.iter().map(Vec::len).sum::<usize>();
        if n_bytes > 2 * MAX_WRITE_BYTES {
            return Err(Error::Message(format!(
                "pins of {n_bytes} bytes; {} is the most",
                2 * MAX_WRITE_BYTES
            )));
        }

        let request = Request::Replace {
            read,
            pins: pins.finish(&rng::bytes(), 0),
        };
        let (leader, reply) = self
            .deliver_by(request, self.deadline())
            .await
            .map_err(DeliveryError::into_error)?;
        let replaced = match reply {
            Reply::Replaced(replaced) if replaced.len() == replacements.len() => replaced,
            other => return Err(Error::InDoubt(format!("unexpected reply {other:?}"))),
        };
        operation::note_quorum(true);

        // The reply has no log index to wait for, so a follower catches up through a linearizable
        // read (ReadIndex). If no pin was replaced, the leader needs that read too: without a
        // commit, no quorum has confirmed that its pinset was current.
        let is_committed = replaced.contains(&true);
        if leader != self.local.peer || !is_committed {
            let error = if is_committed {
                Error::NotVisible
            } else {
                Error::InDoubt
            };
            self.catch_up()
                .await
                .map_err(|cause| error(cause.to_string()))?;
        }
        Ok(replaced)
    }
}

impl RaftNode {
    /// Handles a batch of writes on the leader. It is committed only if all of its conditions hold.
    /// Otherwise the reply says which of them do.
    pub(super) async fn on_propose(&self, batch: Batch) -> Reply {
        let conditions = batch.conditions().unwrap_or_default();
        if conditions.iter().all(Option::is_none) {
            let Ok(_permit) = self.proposals.acquire().await else {
                return Reply::Failed("stopping".into());
            };
            return self.write(batch).await;
        }

        // Conditions are checked on the leader and not when the entry is applied. The permit lasts
        // until the batch is written, so that no other write can come in between.
        let (_permit, last) = match self.exclude_proposals().await {
            Ok(excluded) => excluded,
            Err(refusal) => return refusal,
        };

        match self.check(&batch, &conditions) {
            Ok(Checked::Holds) => self.write(batch).await,
            Ok(Checked::Applied) => Reply::Index(last),
            // A deposed leader may have compared against a stale pinset.
            Ok(Checked::Fails(_)) if self.leader() != Some(self.peer) => Reply::NotLeader(None),
            Ok(Checked::Fails(holds)) => Reply::Replaced(holds),
            Err(cause) => Reply::Failed(cause.to_string()),
        }
    }

    fn check(
        &self,
        batch: &Batch,
        conditions: &[Option<Condition>],
    ) -> Result<Checked, CheckError> {
        let (id, _, changes) = batch.read()?;

        let mut written = HashSet::new();
        let mut holds = Vec::with_capacity(changes.len());
        for (change, condition) in changes.iter().zip(conditions) {
            let cid = match change {
                Change::Pin(pin) => pin.cid,
                Change::Unpin(cid) => *cid,
                Change::Forget(_) => {
                    holds.push(true);
                    continue;
                }
            };

            let stored = self.pinset.stored(&cid)?;
            let found = Condition::of(stored.as_ref().map(|stored| &stored.bytes[..]));
            // The pinset does not show the earlier writes of this batch, so a condition that
            // follows one of them cannot be checked, and fails.
            let is_first = written.insert(cid);
            holds.push(
                condition
                    .as_ref()
                    .is_none_or(|condition| is_first && *condition == found),
            );
        }

        if holds.iter().all(|holds| *holds) {
            return Ok(Checked::Holds);
        }

        // A batch that is proposed again after a lost reply fails on its own writes.
        let metadata = kv::read(self.disk.kv(), snapshot::read_metadata)?;
        let is_applied = metadata.recent.iter().any(|(_, applied)| *applied == id);
        Ok(if is_applied {
            Checked::Applied
        } else {
            Checked::Fails(holds)
        })
    }

    /// Blocks other proposals, and waits until the whole log is applied. Returns the index of its
    /// last entry too.
    async fn exclude_proposals(&self) -> Result<(SemaphorePermit<'_>, u64), Reply> {
        let permit = self
            .proposals
            .acquire_many(MAX_PROPOSALS)
            .await
            .map_err(|_| Reply::Failed("stopping".into()))?;

        // The log may hold an unapplied entry whose proposer has given up.
        let last = self.last_submitted().await.map_or(0, |last| last.index);
        tokio::select! {
            biased;
            is_applied = self.is_applied(last, self.network_timeout) => {
                if is_applied {
                    Ok((permit, last))
                } else {
                    Err(Reply::Failed("the last writes are not agreed on yet".into()))
                }
            }
            () = self.wait_until_deposed(self.peer) => Err(Reply::NotLeader(None)),
        }
    }

    /// Handles a compare-and-swap on the leader: replaces each pin whose stored bytes still equal
    /// those in `read`.
    pub(super) async fn on_replace(&self, read: Vec<Vec<u8>>, pins: &Batch) -> Reply {
        let changes = match pins.read() {
            Ok((_, _, changes)) if changes.len() == read.len() => changes,
            Ok(_) => return Reply::Failed("pins without what they replace".into()),
            Err(cause) => return Reply::Failed(cause.to_string()),
        };

        let (_permit, last) = match self.exclude_proposals().await {
            Ok(excluded) => excluded,
            Err(refusal) => return refusal,
        };

        let mut batch = BatchWriter::default();
        let mut replaced = Vec::with_capacity(read.len());
        for (read, change) in read.iter().zip(&changes) {
            let Change::Pin(pin) = change else {
                return Reply::Failed("only pins can be replaced".into());
            };
            let stored = match self.pinset.stored(&pin.cid) {
                Ok(stored) => stored,
                Err(cause) => return Reply::Failed(cause.to_string()),
            };

            let is_unchanged = stored.is_some_and(|stored| stored.bytes == *read);
            if is_unchanged {
                batch.push(&EncodedChange::pin(pin));
            }
            replaced.push(is_unchanged);
        }

        if batch.is_empty() {
            // A deposed leader may have compared against a stale pinset.
            return if self.leader() == Some(self.peer) {
                Reply::Replaced(replaced)
            } else {
                Reply::NotLeader(None)
            };
        }

        match self.write(batch.finish(&rng::bytes(), last)).await {
            // openraft responds only after it has applied the entry to the leader's pinset.
            Reply::Index(_) => Reply::Replaced(replaced),
            refused => refused,
        }
    }
}

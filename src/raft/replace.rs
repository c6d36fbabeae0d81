//! Replacing pins that still are as they were read.
//!
//! The leader does it, for itself and for others: it lets nothing else be agreed on while it compares and writes, so no
//! removal is overlooked. Where it is deposed meanwhile the entry is agreed on before all later ones, or not at all.

use state::consensus::{Error, Replacement, operation};

use super::chance;
use super::courier::{Courier, Failure};
use super::member::{Local, MAX_PROPOSALS};
use super::propose::MAX_WRITE_BYTES;
use crate::protocol::{Batch, BatchWriter, Change, EncodedChange, Reply, Request};

impl Courier {
    /// Returns of each pin whether it was replaced. Where the leader was lost in the middle, one that was may be reported as
    /// one that was not: it no longer is as it was read. This member's readers see the outcome when this returns.
    pub(super) async fn replace(&self, replacements: &[Replacement]) -> Result<Vec<bool>, Error> {
        let mut pins = BatchWriter::default();
        replacements.iter().for_each(|replacement| pins.push(&EncodedChange::pin(&replacement.pin)));
        let read: Vec<_> = replacements.iter().map(|replacement| replacement.read.bytes.clone()).collect();
        let n_bytes = pins.len() + read.iter().map(Vec::len).sum::<usize>();
        if n_bytes > 2 * MAX_WRITE_BYTES {
            return Err(Error::Message(format!(
                "pins of {n_bytes} bytes; {} is the most",
                2 * MAX_WRITE_BYTES
            )));
        }
        let request = Request::Replace { read, pins: pins.finish(&chance::bytes(), 0) };
        let (leader, reply) = self.deliver_by(request, self.deadline()).await.map_err(Failure::into_error)?;
        let replaced = match reply {
            Reply::Replaced(replaced) if replaced.len() == replacements.len() => replaced,
            other => return Err(Error::in_doubt(&format!("unexpected reply {other:?}"))),
        };
        operation::note_quorum(true);
        // The reply names no entry to wait for. And if nothing was replaced, no quorum has confirmed that leader.
        let is_committed = replaced.contains(&true);
        if leader != self.local.peer || !is_committed {
            let error = if is_committed { Error::not_visible } else { Error::in_doubt };
            self.catch_up().await.map_err(|cause| error(&cause))?;
        }
        Ok(replaced)
    }
}

impl Local {
    /// As the leader: replaces the pins that still are as they were `read`.
    pub(super) async fn on_replace(&self, read: Vec<Vec<u8>>, pins: &Batch) -> Reply {
        let changes = match pins.read() {
            Ok((_, _, changes)) if changes.len() == read.len() => changes,
            Ok(_) => return Reply::Failed("pins without what they replace".into()),
            Err(cause) => return Reply::Failed(cause.to_string()),
        };
        let Ok(_turn) = self.proposals.acquire_many(MAX_PROPOSALS).await else {
            return Reply::Failed("stopping".into());
        };
        // an entry may still be on its way whose proposer waits no more
        let last = self.last_asked().await.map_or(0, |last| last.index);
        let is_applied = tokio::select! {
            biased;
            is_applied = self.is_applied(last, self.network_timeout) => is_applied,
            () = self.lost(self.peer) => return Reply::NotLeader(None),
        };
        if !is_applied {
            return Reply::Failed("the last writes are not agreed on yet".into());
        }
        let (mut batch, mut replaced) = (BatchWriter::default(), Vec::with_capacity(read.len()));
        for (read, change) in read.iter().zip(&changes) {
            let Change::Pin(pin) = change else { return Reply::Failed("only pins can be replaced".into()) };
            let stored = match self.pinset.stored(&pin.cid) {
                Ok(stored) => stored,
                Err(cause) => return Reply::Failed(cause.to_string()),
            };
            let is_as_read = stored.is_some_and(|stored| stored.bytes == *read);
            if is_as_read {
                batch.push(&EncodedChange::pin(pin));
            }
            replaced.push(is_as_read);
        }
        if batch.is_empty() {
            // one that leads no more may have an old pinset
            return match self.leader() == Some(self.peer) {
                true => Reply::Replaced(replaced),
                false => Reply::NotLeader(None),
            };
        }
        match self.write(batch.finish(&chance::bytes(), last)).await {
            // The engine responds after it has applied the entry here.
            Reply::Index(_) => Reply::Replaced(replaced),
            refused => refused,
        }
    }
}

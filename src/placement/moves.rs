//! Moves of single replicas that an operator has requested from this peer, with `pin move` or
//! `rebalance`, and those of its failback.
//!
//! A move stays on disk until it is done, has failed or is cancelled, so it continues after a
//! restart.

use std::sync::Arc;

use cluster_types::Cid;
use parking_lot::Mutex;
use store::move_requests::Move;
use store::{Kv, kv, move_requests};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

/// Number of moves that are read or removed in one transaction.
pub(super) const PAGE: usize = 1024;

/// Progress counters of this peer's replica moves. They are reset when a new command starts while
/// no move is pending. Only `left` survives a restart.
#[derive(Debug, Clone, Default)]
pub(super) struct MoveCounts {
    pub(super) left: u64,
    pub(super) done: u64,
    pub(super) failed: u64,
    pub(super) cancelled: u64,
    /// The reason for the most recent failed move.
    pub(super) reason: String,
}

/// The unfinished moves of this peer. No lock is held across an await.
pub(super) struct Moves {
    db: Arc<dyn Kv>,
    counts: Mutex<MoveCounts>,
    /// Cancelled to stop a `rebalance` command that is still planning moves.
    planning: Mutex<CancellationToken>,
    /// Notified when new replica moves are requested.
    pub(super) added: Notify,
}

impl Moves {
    /// Counts the unfinished moves on disk. Performs blocking I/O.
    pub(super) fn load(db: Arc<dyn Kv>) -> Self {
        let left = kv::read(&*db, move_requests::n_moves).unwrap_or_else(|cause| {
            error!(target: "cluster", "reading which pins are to move: {cause}");
            0
        });
        let counts = Mutex::new(MoveCounts {
            left,
            ..MoveCounts::default()
        });

        Self {
            db,
            counts,
            planning: Mutex::default(),
            added: Notify::new(),
        }
    }

    pub(super) fn counts(&self) -> MoveCounts {
        self.counts.lock().clone()
    }

    /// Returns the unfinished move of a pin, if any.
    pub(super) fn of(&self, cid: &Cid) -> Result<Option<Move>, store::Error> {
        kv::read(&*self.db, |view| move_requests::move_of(view, cid))
    }

    /// Returns up to `limit` unfinished moves, starting after the move of the CID `after`.
    pub(super) fn page(
        &self,
        after: Option<&Cid>,
        limit: usize,
    ) -> Result<Vec<Move>, store::Error> {
        kv::read(&*self.db, |view| move_requests::moves(view, after, limit))
    }

    /// Starts a move command. The returned token is cancelled if the operator cancels all moves
    /// while the command is still adding some.
    pub(super) fn begin(&self) -> CancellationToken {
        let mut counts = self.counts.lock();
        if counts.left == 0 {
            *counts = MoveCounts::default();
        }
        self.planning.lock().clone()
    }

    pub(super) async fn add(&self, moves: Vec<Move>) -> Result<(), store::Error> {
        // Increase the count of pending moves before storing them, because the controller may
        // finish one before the write returns.
        let n_moves = moves.len() as u64;
        self.counts.lock().left += n_moves;

        let written = kv::write_async(&self.db, move |t| {
            moves.iter().try_fold(0, |n, move_request| {
                Ok(n + u64::from(move_requests::put_move(t, move_request)?))
            })
        });
        let n_new = written.await;

        self.counts.lock().left -= n_moves - n_new.as_ref().map_or(0, |n| *n);
        self.added.notify_one();
        n_new.map(drop)
    }

    /// Records a move as done or failed and removes it, unless it has been replaced or cancelled.
    pub(super) async fn finish(
        &self,
        move_request: Move,
        failure: Option<String>,
    ) -> Result<(), store::Error> {
        let Move { cid, from, to, .. } = move_request;
        let removed = kv::write_async(&self.db, move |t| {
            move_requests::remove_move(t, &move_request)
        });
        if !removed.await? {
            return Ok(());
        }

        let mut counts = self.counts.lock();
        counts.left = counts.left.saturating_sub(1);
        match failure {
            None => counts.done += 1,
            Some(reason) => {
                warn!(
                    target: "cluster",
                    "moving {cid} from {from} to {to} was abandoned: {reason}"
                );
                counts.failed += 1;
                counts.reason = format!("{cid}: {reason}");
            }
        }
        Ok(())
    }

    /// Cancels the move of one pin, or all moves if `cid` is `None`. Returns the number of
    /// cancelled moves.
    pub(super) async fn cancel(&self, cid: Option<Cid>) -> Result<u64, store::Error> {
        if let Some(cid) = cid {
            return self.remove(self.of(&cid)?.into_iter().collect()).await;
        }

        std::mem::take(&mut *self.planning.lock()).cancel();

        let mut n_cancelled = 0;
        loop {
            let page = self.page(None, PAGE)?;
            if page.is_empty() {
                return Ok(n_cancelled);
            }
            n_cancelled += self.remove(page).await?;
        }
    }

    async fn remove(&self, moves: Vec<Move>) -> Result<u64, store::Error> {
        let removed = kv::write_async(&self.db, move |t| {
            moves.iter().try_fold(0, |n, move_request| {
                Ok(n + u64::from(move_requests::remove_move(t, move_request)?))
            })
        });
        let n_removed = removed.await?;

        let mut counts = self.counts.lock();
        counts.left = counts.left.saturating_sub(n_removed);
        counts.cancelled += n_removed;
        Ok(n_removed)
    }
}

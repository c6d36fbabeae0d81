//! Moves that an operator asks for: a peer is drained, a pin changes its peer, full peers give to empty ones.
//!
//! ```text
//!   drain ──────► orders on disk ─► pages of the pinset ─┐
//!   pin move ───► orders on disk ────────────────────────┴─► window ─► plan: add the new peer, wait, leave the old one out
//!   rebalance ──► level ─► orders, as of pin move                         └─► Consensus::replace
//! ```
//!
//! A drained peer looks after its own pins. For one that is away, or is an original, the peer that got the request does.
//! It reports this by a metric ([`reports`]), so that no member allocates to a drained peer. Invariants:
//! - No peer is left out of a pin before enough others report its content as pinned.
//! - What is next for a pin follows from its allocations ([`plan`]); on disk is only what was requested. So a restart goes on.
//! - A pin is written only where it still is as it was read: what users change meanwhile counts.
//! - At most [`MAX_PENDING`] pins are under way at a time, at the rates of `cluster.repair`.

mod commands;
mod drain;
mod ends;
mod level;
mod plan;
mod rebalance;
mod reports;
#[cfg(test)]
mod sim;
mod single;
mod window;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster_compat::config::Repair;
use cluster_compat::types::{Cid, PeerId, Pin};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::error;

use self::reports::Reports;
use super::Cluster;
use crate::store::orders::{self, Drain, DrainEnd, Move};
use crate::store::{self, Db, KvWrite, kv};

/// Pins that are under way at a time, for all drained peers, and as many for single moves.
const MAX_PENDING: usize = 1024;

/// Pins that are remembered because a peer did not get their content. Of more the first are tried again.
const MAX_REFUSED: usize = 10_000;

/// How long a peer is not tried again for a pin whose content it did not get.
const REFUSED_FOR: Duration = Duration::from_secs(3600);

/// Longest pause after some pins: the size of a pin comes from its root, which may hold any number.
const MAX_PAUSE_SECONDS: f64 = 86_400.0;

/// Single moves that wait in memory to go before those on disk.
const MAX_FRESH: usize = 1024;

/// What this peer moves, and what it knows of the others.
pub(super) struct Moves {
    db: Db,
    /// The drained peers that this one looks after. Taken for a copy or a note, never over an await.
    kept: Mutex<BTreeMap<PeerId, Kept>>,
    /// Drained no more, while some members have still to learn of it. Taken for a copy or a note.
    ends: Mutex<Vec<DrainEnd>>,
    /// Peers that are drained no more, while pins may have copies that were made for it, and how often they
    /// were looked at. Taken for a copy or a note.
    surplus: Mutex<BTreeMap<PeerId, u32>>,
    /// What the other members report. Taken for a look or to replace it.
    reports: Mutex<Reports>,
    /// Single moves on disk.
    n_moves: AtomicU64,
    /// Single moves that were just requested.
    fresh: Mutex<VecDeque<Move>>,
    /// Peers that did not get the content of a pin: it goes to others.
    refused: Mutex<BTreeMap<Cid, Refused>>,
    /// When the rate allows the next pin to move.
    next_at: Mutex<Instant>,
    /// A peer is drained, or is no more, or one of them got a pin.
    drains_changed: Notify,
    /// There is a single move more.
    moves_changed: Notify,
    /// Whether the last report to the others named anything.
    has_reported: AtomicBool,
}

/// A drained peer and how far it is.
#[derive(Debug, Clone)]
struct Kept {
    order: Drain,
    progress: Progress,
}

/// Peers that did not get the content of a pin, and when the last of them did not.
#[derive(Debug)]
struct Refused {
    at: Instant,
    peers: Vec<PeerId>,
}

/// How far a drained peer is.
#[derive(Debug, Clone, Default)]
struct Progress {
    /// Pins that are to move; `None` until they are counted.
    left: Option<u64>,
    stuck: u64,
    everywhere: u64,
    /// When those were counted last.
    everywhere_at: Option<Instant>,
    reason: String,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Moves {
    pub(super) fn new(db: Db) -> Self {
        let read = kv::read(&db, |view| {
            let ended = (orders::drain_ends(view)?, orders::surplus(view)?);
            Ok::<_, store::Error>((orders::drains(view)?, ended, orders::n_moves(view)?))
        });
        let (drains, (ends, surplus), n_moves) = read.unwrap_or_else(|cause| {
            error!(target: "cluster", "reading which pins are to move: {cause}");
            Default::default()
        });
        let kept =
            drains.into_iter().map(|order| (order.peer, Kept { order, progress: Progress::default() }));
        Self {
            db,
            kept: Mutex::new(kept.collect()),
            ends: Mutex::new(ends),
            surplus: Mutex::new(surplus.into_iter().map(|peer| (peer, 0)).collect()),
            reports: Mutex::default(),
            n_moves: AtomicU64::new(n_moves),
            fresh: Mutex::default(),
            refused: Mutex::default(),
            next_at: Mutex::new(Instant::now()),
            drains_changed: Notify::new(),
            moves_changed: Notify::new(),
            has_reported: AtomicBool::new(false),
        }
    }

    /// Whether a peer gets no new pins, as far as this one knows.
    pub(super) fn is_drained(&self, peer: &PeerId) -> bool {
        lock(&self.kept).contains_key(peer) || lock(&self.reports).is_drained(peer)
    }

    /// Whether pins may have one peer more than they should for a while.
    pub(super) fn are_under_way(&self) -> bool {
        self.n_moves.load(Ordering::Relaxed) > 0
            || !lock(&self.kept).is_empty()
            || lock(&self.reports).is_any()
    }

    /// A pin was written.
    pub(super) fn on_pinned(&self, pin: &Pin) {
        let kept = lock(&self.kept);
        if !kept.is_empty() && pin.allocations.iter().flatten().any(|peer| kept.contains_key(peer)) {
            self.drains_changed.notify_one();
        }
    }

    /// Many pins were written, of which any may be for a drained peer.
    pub(super) fn on_many_pinned(&self) {
        self.drains_changed.notify_one();
    }

    /// A member has left for good: nothing is to move away from it any more.
    pub(super) async fn forget(&self, peer: &PeerId) {
        lock(&self.reports).forget(peer);
        if self.keeps(peer)
            && let Err(cause) = self.end_drain(*peer).await
        {
            error!(target: "cluster", "forgetting that {peer} was drained: {cause}");
        }
    }

    /// Whether this peer looks after a drained one.
    fn keeps(&self, peer: &PeerId) -> bool {
        lock(&self.kept).contains_key(peer)
    }

    /// Begins to look after a drained peer, durably.
    async fn begin_drain(&self, order: Drain) -> Result<(), store::Error> {
        let written = order.clone();
        let begun = self.write(move |t| {
            orders::note_surplus(t, &written.peer, false)?;
            orders::put_drain(t, &written)
        });
        begun.await?;
        lock(&self.surplus).remove(&order.peer);
        lock(&self.kept).insert(order.peer, Kept { order, progress: Progress::default() });
        self.drains_changed.notify_one();
        Ok(())
    }

    async fn end_drain(&self, peer: PeerId) -> Result<(), store::Error> {
        self.write(move |t| orders::remove_drain(t, &peer)).await?;
        lock(&self.kept).remove(&peer);
        self.drains_changed.notify_one();
        Ok(())
    }

    /// How many pins are everywhere, as they were counted for a drained peer, and when.
    fn everywhere(&self, peer: &PeerId) -> Option<(Instant, u64)> {
        let kept = lock(&self.kept);
        let progress = &kept.get(peer)?.progress;
        progress.everywhere_at.map(|at| (at, progress.everywhere))
    }

    /// Notes something about a drained peer.
    fn note(&self, peer: &PeerId, change: impl FnOnce(&mut Progress)) {
        if let Some(kept) = lock(&self.kept).get_mut(peer) {
            change(&mut kept.progress);
        }
    }

    /// Takes on single moves, durably.
    async fn begin_moves(&self, moves: Vec<Move>) -> Result<(), store::Error> {
        let written = moves.clone();
        let n_new = self.write(move |t| {
            written.iter().try_fold(0, |n, order| Ok(n + u64::from(orders::put_move(t, order)?)))
        });
        self.n_moves.fetch_add(n_new.await?, Ordering::Relaxed);
        let mut fresh = lock(&self.fresh);
        let n_free = MAX_FRESH.saturating_sub(fresh.len());
        fresh.extend(moves.into_iter().take(n_free));
        drop(fresh);
        self.moves_changed.notify_one();
        Ok(())
    }

    async fn end_move(&self, order: Move) -> Result<(), store::Error> {
        if self.write(move |t| orders::remove_move(t, &order)).await? {
            self.n_moves.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn write<R: Send + 'static>(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<R, store::Error> + Send + 'static,
    ) -> Result<R, store::Error> {
        let db = self.db.clone();
        let written = tokio::task::spawn_blocking(move || kv::write(&db, job)).await;
        written.unwrap_or_else(|cause| Err(store::Error::Database(cause.to_string())))
    }

    /// A peer did not get the content of a pin.
    fn refuse(&self, cid: Cid, peers: &[PeerId]) {
        let mut refused = lock(&self.refused);
        if refused.len() >= MAX_REFUSED && !refused.contains_key(&cid) {
            refused.pop_first();
        }
        let at = Instant::now();
        let entry = refused.entry(cid).or_insert_with(|| Refused { at, peers: Vec::new() });
        entry.at = at;
        entry.peers.extend(peers);
    }

    fn refused(&self, cid: &Cid) -> Vec<PeerId> {
        let refused = lock(&self.refused);
        let fresh = refused.get(cid).filter(|refused| refused.at.elapsed() < REFUSED_FOR);
        fresh.map(|refused| refused.peers.clone()).unwrap_or_default()
    }

    /// How long the rate allows no pin to move.
    fn until_next(&self) -> Duration {
        lock(&self.next_at).saturating_duration_since(Instant::now())
    }

    /// Some pins of so many bytes move now.
    fn charge(&self, n_pins: usize, n_bytes: u64, rates: &Repair) {
        let for_pins = n_pins as f64 / rates.max_pins_per_second.max(1) as f64;
        let for_bytes = match rates.max_bytes_per_second {
            0 => 0.0,
            rate => n_bytes as f64 / rate as f64,
        };
        let pause = Duration::from_secs_f64(for_pins.max(for_bytes).min(MAX_PAUSE_SECONDS));
        *lock(&self.next_at) = Instant::now() + pause;
    }
}

impl Cluster {
    /// Goes on with what was requested, from now on.
    pub(super) fn spawn_moves(&self) {
        let tasks = &self.inner.tasks;
        let cluster = self.clone();
        tasks.spawn_until_stopped("drained peers", async move { cluster.run_drains().await });
        let cluster = self.clone();
        tasks.spawn_until_stopped("moves of pins", async move { cluster.run_moves().await });
    }
}

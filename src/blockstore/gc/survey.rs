//! Measures how much an automatic collection could free. The node offers that as free space.
//!
//! Blocks have no reference counts, so a survey marks like a collection. It runs only after a
//! change, and then rests for a multiple of its duration.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster_types::Cid;
use parking_lot::Mutex;

use super::marking::Marking;
use crate::{Error, Repo};

/// The pause after which a survey follows a change of the pins.
const AFTER_PINS: Pause = Pause {
    min: Duration::from_secs(2),
    factor: 50,
};

/// The pause after which a survey follows writes, which seldom leave garbage.
const AFTER_WRITES: Pause = Pause {
    min: Duration::from_secs(60),
    factor: 500,
};

/// The larger of a fixed time and a multiple of the last survey's duration.
struct Pause {
    min: Duration,
    factor: u32,
}

/// The latest result, and what the next survey depends on.
#[derive(Default)]
pub(super) struct Survey {
    n_reclaimable_bytes: AtomicU64,
    /// The lock is held only to read or replace the value.
    last: Mutex<Option<Pass>>,
    /// The incomplete DAGs that the last automatic collection had to spare.
    spared: Mutex<Vec<Cid>>,
}

/// A finished survey.
#[derive(Clone, Copy)]
struct Pass {
    ended_at: Instant,
    took: Duration,
    counters: Counters,
    /// Whether it has left out blocks that may still get a pin.
    has_fresh_blocks: bool,
}

/// The values that show a change of the repository.
#[derive(Clone, Copy)]
struct Counters {
    n_pins: u64,
    n_unpins: u64,
    used_bytes: u64,
    n_collections: u64,
}

impl Counters {
    fn of(repo: &Repo) -> Self {
        Self {
            n_pins: repo.pins().n_pins(),
            n_unpins: repo.pins().n_unpins(),
            used_bytes: repo.stat().n_bytes,
            n_collections: repo.collector().n_collections.load(Ordering::Relaxed),
        }
    }
}

impl Survey {
    pub(super) fn n_reclaimable_bytes(&self) -> u64 {
        self.n_reclaimable_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn set_reclaimable(&self, n_reclaimable_bytes: u64) {
        self.n_reclaimable_bytes
            .store(n_reclaimable_bytes, Ordering::Relaxed);
    }

    /// Records the DAGs that collections must spare although they are not pinned.
    pub(super) fn set_spared(&self, roots: Vec<Cid>) {
        *self.spared.lock() = roots;
    }

    fn is_due(&self, now: Counters) -> bool {
        let Some(last) = *self.last.lock() else {
            return true;
        };
        let has_rested = |pause: Pause| {
            let wanted = pause.min.max(last.took * pause.factor);
            last.ended_at.elapsed() >= wanted
        };

        let before = last.counters;
        let may_be_restored = now.n_pins != before.n_pins && self.n_reclaimable_bytes() > 0;
        if now.n_unpins != before.n_unpins || may_be_restored {
            return has_rested(AFTER_PINS);
        }

        let is_written = now.used_bytes != before.used_bytes || last.has_fresh_blocks;
        is_written && has_rested(AFTER_WRITES)
    }
}

/// Measures the reclaimable space again if it may have changed. Performs blocking I/O.
pub(crate) fn survey_if_due(repo: &Repo) -> Result<(), Error> {
    let survey = &repo.collector().survey;
    let counters = Counters::of(repo);
    if repo.leases().is_collecting() || !survey.is_due(counters) {
        return Ok(());
    }

    let started_at = Instant::now();
    let mut leased = repo.leases().leased();
    leased.roots.extend(survey.spared.lock().iter());
    let grace = super::auto::grace(repo);
    let tally = Marking::new(repo, &leased, Some(grace)).and_then(|marking| marking.tally());

    // A collection that has begun meanwhile has the better figure.
    let is_current = Counters::of(repo).n_collections == counters.n_collections;
    if is_current && let Ok(tally) = &tally {
        survey.set_reclaimable(tally.n_reclaimable_bytes());
    }

    *survey.last.lock() = Some(Pass {
        ended_at: Instant::now(),
        took: started_at.elapsed(),
        counters,
        has_fresh_blocks: tally.as_ref().ok().is_none_or(|it| it.n_fresh_bytes > 0),
    });
    tally.map(drop)
}

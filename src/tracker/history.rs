//! Which part of the past this database can speak for.
//!
//! A peer calls a download its first only if it would remember an earlier one. A new database
//! remembers nothing. One from a snapshot cannot notice its gap by itself, so the members remember
//! each peer's *progress*, a number that grows with its confirmations and its findings of damage.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin};
use parking_lot::Mutex;
use store::{Kv, KvWrite, Table, kv, meta};
use tokio::time::Instant;
use tracing::{error, warn};

use super::operation::{Kind, Operation};
use super::outbox::Mark;
use super::{Shared, Tracker, outbox};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Number of this run's latest values that can be told from those of a clone.
const MAX_OWN_VALUES: usize = 1024;

/// A clone is assumed after this many values from elsewhere. A restored peer whose clock is behind
/// may hear of one from each of its two witnesses.
const MIN_RIVAL_VALUES: u32 = 3;
const CLONE_FORGOTTEN_AFTER: Duration = Duration::from_hours(1);

/// Why a peer with a clone confirms no replica in its report.
pub(super) const HAS_CLONE: &str =
    "another machine runs with its identity; stop that clone, and restart this peer";

/// Where the history of this database begins. The peer cannot tell who had the pins that it
/// inherited from before then.
#[derive(Debug, Clone, Copy)]
pub(super) struct HistoryStart {
    /// The time of the first start, in Unix seconds.
    at: i64,
    /// Whether the first synchronisation has ended.
    is_synced: bool,
    /// Whether this run has found that the database is from a snapshot.
    has_gap: bool,
}

impl HistoryStart {
    /// Performs blocking I/O.
    pub(super) fn load(db: &dyn Kv) -> Self {
        let parse = |row: &[u8]| {
            Some(Self {
                at: i64::from_be_bytes(*row.first_chunk()?),
                is_synced: true,
                has_gap: false,
            })
        };
        let stored = kv::read(db, |view| {
            Ok::<_, store::Error>(
                view.get(Table::Meta, meta::TRACKER_HISTORY_START)?
                    .and_then(parse),
            )
        });

        // Without the row, every pin that exists now counts as inherited, which claims the least.
        stored.ok().flatten().unwrap_or(Self {
            at: Time::now().unix(),
            is_synced: false,
            has_gap: false,
        })
    }

    /// Returns whether a new allocation is known to be this peer's first. After a gap, the pinset
    /// replays allocations that the peer has had before.
    pub(super) fn knows_all_allocations(self) -> bool {
        self.is_synced && !self.has_gap
    }

    pub(super) fn is_after(self, pin: &Pin) -> bool {
        pin.timestamp.unix() < self.at
    }
}

/// The values of the progress that this database knows of. The lock is never held across an await.
pub(super) struct Progress(Mutex<KnownProgress>);

struct KnownProgress {
    /// The highest value that this run has not made.
    inherited: u64,
    /// The first value that this run has stored, and the latest ones in ascending order.
    first_own: Option<u64>,
    own: VecDeque<u64>,
    /// When this run began, in Unix nanoseconds.
    started_at: u64,
    /// How many values were made elsewhere since then, and when the last became known.
    n_rival: u32,
    rival_seen_at: Option<Instant>,
}

impl KnownProgress {
    fn is_own(&self, progress: u64) -> bool {
        let is_dropped = self
            .first_own
            .zip(self.own.front())
            .is_some_and(|(first, oldest)| (first..*oldest).contains(&progress));
        is_dropped || self.own.binary_search(&progress).is_ok()
    }
}

fn now_nanos() -> u64 {
    u64::try_from(Time::now().unix_nanos()).unwrap_or(0)
}

impl Progress {
    /// Performs blocking I/O.
    pub(super) fn load(db: &dyn Kv) -> Self {
        let stored = kv::read(db, |view| {
            let row = view.get(Table::Meta, meta::TRACKER_PROGRESS)?;
            Ok::<_, store::Error>(row.and_then(<[u8]>::first_chunk).copied())
        });

        Self(Mutex::new(KnownProgress {
            inherited: stored.ok().flatten().map_or(0, u64::from_be_bytes),
            first_own: None,
            own: VecDeque::new(),
            started_at: now_nanos(),
            n_rival: 0,
            rival_seen_at: None,
        }))
    }

    fn current(&self) -> u64 {
        let known = self.0.lock();
        known.inherited.max(known.own.back().copied().unwrap_or(0))
    }

    /// Returns the value to store with the next confirmations. It follows the clock, so that two
    /// runs from one snapshot use different values.
    pub(super) fn next(&self) -> u64 {
        now_nanos().max(self.current().saturating_add(1))
    }

    pub(super) fn on_stored(&self, progress: u64) {
        let mut known = self.0.lock();
        known.first_own.get_or_insert(progress);
        if known.own.len() == MAX_OWN_VALUES {
            known.own.pop_front();
        }
        known.own.push_back(progress);
    }

    /// Accepts a value that a member remembers. Returns whether this database does not know it.
    fn learn(&self, progress: u64) -> bool {
        let mut known = self.0.lock();
        if progress <= known.inherited || known.is_own(progress) {
            return false;
        }

        known.inherited = progress;
        if progress > known.started_at {
            known.n_rival = known.n_rival.saturating_add(1);
            known.rival_seen_at = Some(Instant::now());
        }
        true
    }

    /// Returns whether another process keeps confirming replicas under this peer's identity.
    pub(super) fn has_clone(&self) -> bool {
        let known = self.0.lock();
        let is_recent = |at: Instant| at.elapsed() < CLONE_FORGOTTEN_AFTER;
        known.n_rival >= MIN_RIVAL_VALUES && known.rival_seen_at.is_some_and(is_recent)
    }
}

pub(super) fn put_progress(t: &mut dyn KvWrite, progress: u64) -> Result<(), store::Error> {
    t.put(Table::Meta, meta::TRACKER_PROGRESS, &progress.to_be_bytes())
}

impl Shared {
    /// Marks the pin of an unfinished operation if it is from before this database's history.
    pub(super) fn keep_if_inherited(&self, operation: &Operation) {
        let is_unconfirmed_pin = operation.kind == Kind::Pin && operation.confirmed_in.is_none();
        if is_unconfirmed_pin && self.history_start.lock().is_after(&operation.pin) {
            self.outbox.mark(&operation.pin.cid, Mark::Inherited);
        }
    }

    /// Returns whether this peer remembers that a pin which is allocated to others has been stored,
    /// or may have been. A mark that cannot be read counts as set.
    pub(super) fn remembers_replica(&self, cid: &Cid) -> bool {
        let is_retained = self.lock().retained.get(cid).is_some();
        let has_mark = |mark| self.outbox.has_mark(cid, mark).unwrap_or(true);

        is_retained
            || self.outbox.is_lost(cid).unwrap_or(true)
            || has_mark(Mark::LostElsewhere)
            || has_mark(Mark::Inherited) && !has_mark(Mark::FirstDownload)
    }
}

impl Tracker {
    /// Records that the cluster has lost an earlier replica of a pin. This peer's download is then
    /// not the first. Returns false, and records nothing, if this peer does not have the pin yet.
    pub fn on_lost_elsewhere(&self, cid: &Cid) -> bool {
        let shared = &self.shared;
        let Ok(Some(pin)) = shared.pinset.get(cid) else {
            return false;
        };

        if !shared.is_confirmed(&pin) {
            shared.outbox.mark(cid, Mark::LostElsewhere);
        }
        true
    }

    /// Returns the pins, among the first `limit` unfinished ones, that this peer has yet to fetch
    /// and that are not for every peer.
    pub fn awaited_downloads(&self, limit: usize) -> Vec<Arc<Pin>> {
        let state = self.shared.lock();
        let cids = state.ops.pins(limit);
        cids.iter()
            .filter_map(|cid| state.ops.get(cid))
            .filter(|operation| operation.confirmed_in.is_none() && !operation.is_damaged)
            .filter(|operation| !operation.pin.is_pin_everywhere())
            .map(|operation| Arc::clone(&operation.pin))
            .collect()
    }

    /// Records that this peer has received the pinset. Pins that are allocated to it from now on
    /// are first downloads.
    pub async fn on_initial_sync(&self) {
        let HistoryStart {
            at,
            is_synced: false,
            ..
        } = *self.shared.history_start.lock()
        else {
            return;
        };

        let written = self
            .shared
            .write(move |t| t.put(Table::Meta, meta::TRACKER_HISTORY_START, &at.to_be_bytes()));
        match written.await {
            Ok(()) => self.shared.history_start.lock().is_synced = true,
            Err(cause) => {
                warn!(target: "pintracker", "recording the first synchronisation: {cause}");
            }
        }
    }

    /// Returns since when this peer has tracked its pins. The time is stored only by
    /// [`Self::on_initial_sync`].
    pub fn history_start(&self) -> Time {
        Time::from_unix(self.shared.history_start.lock().at, 0)
    }

    /// Returns the number that the members must remember for this peer.
    pub fn progress(&self) -> u64 {
        self.shared.outbox.progress.current()
    }

    /// Compares this peer's progress with what a member remembers of it. If the database has lost
    /// confirmations, its history begins again.
    pub async fn on_remembered_progress(&self, remembered: u64) {
        let shared = &self.shared;
        if !shared.outbox.progress.learn(remembered) {
            return;
        }
        if shared.outbox.progress.has_clone() {
            return error!(target: "pintracker", "this peer is not unique: {HAS_CLONE}");
        }

        warn!(
            target: "pintracker",
            "this peer has confirmed replicas that its database does not remember, as after a \
             restore: the pins that it lacks count as lost"
        );

        // It may also have forgotten that a replica is damaged.
        shared.scrub_requested.notify_one();

        // The clock may have come back from the snapshot too.
        let remembered_at = (remembered / NANOS_PER_SECOND).cast_signed();
        let at = Time::now().unix().max(remembered_at + 1);
        let is_synced = {
            let mut start = shared.history_start.lock();
            start.at = at;
            start.has_gap = true;
            start.is_synced
        };
        shared.outbox.discard_first_downloads();

        let progress = self.progress();
        let written = shared.write(move |t| {
            if is_synced {
                t.put(Table::Meta, meta::TRACKER_HISTORY_START, &at.to_be_bytes())?;
            }
            outbox::forget_first_downloads(t)?;
            put_progress(t, progress)
        });
        if let Err(cause) = written.await {
            warn!(target: "pintracker", "recording the gap in the history: {cause}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_progress_of_a_forgotten_run_is_news() {
        let db = store::Mem::new();
        kv::write(&db, |t| put_progress(t, 10)).unwrap();
        let progress = Progress::load(&db);
        progress.on_stored(30);
        progress.on_stored(40);

        for known in [0, 10, 30, 40] {
            assert!(!progress.learn(known), "{known}");
        }
        for forgotten in [20, 50] {
            assert!(progress.learn(forgotten) && !progress.learn(forgotten));
        }
        assert_eq!(progress.current(), 50);
        assert!(!progress.has_clone());
    }

    #[test]
    fn values_between_this_runs_own_show_a_clone() {
        let progress = Progress::load(&store::Mem::new());
        let start = progress.next() + 1;
        for n in 0..3 {
            assert!(!progress.has_clone());
            progress.on_stored(start + 10 * n);
            progress.on_stored(start + 10 * n + 2);
            assert!(progress.learn(start + 10 * n + 1));
        }
        assert!(progress.has_clone());
    }
}

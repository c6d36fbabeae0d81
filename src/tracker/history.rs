//! Which part of the past this database can speak for.
//!
//! A peer calls a download its first only if it would remember an earlier one. A new database
//! remembers nothing. One from a snapshot cannot notice its gap by itself, so the members remember
//! each peer's *progress*, a number that grows with its confirmations and its findings of damage.

use cluster_types::Pin;
use cluster_types::go::time::Time;
use parking_lot::Mutex;
use store::{Kv, KvWrite, Table, kv, meta};
use tracing::warn;

use super::operation::{Kind, Operation};
use super::{Shared, Tracker, outbox};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Where the history of this database begins. The peer cannot tell who had the pins that it
/// inherited from before then.
#[derive(Debug, Clone, Copy)]
pub(super) struct HistoryStart {
    /// The time of the first start, in Unix seconds.
    at: i64,
    /// Whether the first synchronisation has ended.
    pub(super) is_synced: bool,
}

impl HistoryStart {
    /// Performs blocking I/O.
    pub(super) fn load(db: &dyn Kv) -> Self {
        let parse = |row: &[u8]| {
            Some(Self {
                at: i64::from_be_bytes(*row.first_chunk()?),
                is_synced: true,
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
        })
    }

    pub(super) fn is_after(self, pin: &Pin) -> bool {
        pin.timestamp.unix() < self.at
    }
}

/// The values of the progress that this database knows of. The lock is never held across an await.
pub(super) struct Progress(Mutex<KnownProgress>);

struct KnownProgress {
    /// The highest value from before this run.
    inherited: u64,
    /// The first and the last value that this run has stored.
    own: Option<(u64, u64)>,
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
            own: None,
        }))
    }

    fn current(&self) -> u64 {
        let known = self.0.lock();
        known.inherited.max(known.own.map_or(0, |(_, last)| last))
    }

    /// Returns the value to store with the next confirmations. It follows the clock, so that two
    /// runs from one snapshot use different values.
    pub(super) fn next(&self) -> u64 {
        let now = u64::try_from(Time::now().unix_nanos()).unwrap_or(0);
        now.max(self.current().saturating_add(1))
    }

    pub(super) fn on_stored(&self, progress: u64) {
        let mut known = self.0.lock();
        let first = known.own.map_or(progress, |(first, _)| first);
        known.own = Some((first, progress));
    }

    /// Accepts a value that a member remembers. Returns whether this database has forgotten it.
    fn learn(&self, progress: u64) -> bool {
        let mut known = self.0.lock();
        let is_own = known
            .own
            .is_some_and(|(first, last)| (first..=last).contains(&progress));
        if is_own || progress <= known.inherited {
            return false;
        }

        known.inherited = progress;
        true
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
            self.outbox.mark_inherited(&operation.pin.cid);
        }
    }
}

impl Tracker {
    /// Records that this peer has received the pinset. Pins that are allocated to it from now on
    /// are first downloads.
    pub async fn on_initial_sync(&self) {
        let HistoryStart {
            at,
            is_synced: false,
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
            start.is_synced
        };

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

        for known in [0, 10, 30, 35, 40] {
            assert!(!progress.learn(known), "{known}");
        }
        for forgotten in [20, 50] {
            assert!(progress.learn(forgotten) && !progress.learn(forgotten));
        }
        assert_eq!(progress.current(), 50);
    }
}

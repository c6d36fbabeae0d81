//! The consumer side of the outbox: reads the rows that the consensus layer enqueues, and records
//! their outcomes.
//!
//! Outcomes are batched into one transaction (group commit), so that a burst of pins does not cost
//! one sync each. If the peer crashes before a batch is written, it repeats those operations, which
//! are idempotent.
//!
//! A pin that the daemon has lost gets a row too, and a mark that outlives the row if the pin is
//! rewritten. The mark tells its download from a first one. [`Mark`] lists the other marks about a
//! pin's past, and [`healing`](super::healing) describes the mark of a damaged replica.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::Cid;
use parking_lot::{Mutex, MutexGuard};
use store::outbox::Row;
use store::{Error, Kv, KvRead, KvWrite, Table, kv, meta, orphan_candidates, outbox};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tracing::error;
use wire::key;

use super::history::{self, Progress};
use super::ownership;

/// How long the results of operations are collected before they are written to the database in one
/// transaction.
const BATCH_WINDOW: Duration = Duration::from_millis(500);

/// Delay before a failed database write is retried.
const STORE_PAUSE: Duration = Duration::from_secs(5);

/// Number of outbox rows that are read in one transaction.
const PAGE_ROWS: usize = 512;

/// A page of outbox rows with their keys and CIDs, and the key to continue after (`None` at the
/// end).
type Rows = (Vec<(Vec<u8>, Cid, Row)>, Option<Vec<u8>>);

/// A pending change to an outbox row.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    /// The IPFS daemon has applied a pinset change, so its outbox row can be deleted. The value is
    /// the id of the transaction that made the change.
    Ack(u64),
    /// The row stays in the outbox with this content, which normally describes a failed attempt.
    Update(Row),
    /// The IPFS daemon no longer pins the CID, so it can no longer be a leftover pin. If a
    /// transaction id is given, the outbox row that this transaction added is deleted too.
    Unpinned(Option<u64>),
}

/// What this peer knows about the past of a pin. A mark ends when the work on its pin does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Mark {
    /// This peer has never had the pin, although the pin is older than this database.
    FirstDownload,
    /// This peer may have had the pin before its latest version. A new request renews the
    /// timestamp and the row, but must not make the pin a first download.
    Inherited,
    /// A peer that is no longer allocated has had the pin, and has lost it. Or the pin was removed,
    /// and has been restored without its content.
    LostElsewhere,
}

impl Mark {
    const ALL: [Self; 3] = [Self::FirstDownload, Self::Inherited, Self::LostElsewhere];

    fn key(self, key: &[u8]) -> Vec<u8> {
        let prefix = match self {
            Self::FirstDownload => meta::TRACKER_FIRST_DOWNLOAD_PREFIX,
            Self::Inherited => meta::TRACKER_INHERITED_PREFIX,
            Self::LostElsewhere => meta::TRACKER_LOST_ELSEWHERE_PREFIX,
        };
        [prefix, key].concat()
    }
}

/// The changes that have not been written to the database, by pinset key.
#[derive(Default, Clone)]
struct Unwritten {
    /// The latest result of each operation.
    outcomes: HashMap<String, Outcome>,
    /// The pins that the daemon has lost since their last success.
    lost: HashSet<String>,
    /// The further marks that pins get.
    marks: HashMap<String, Vec<Mark>>,
    /// The pins whose damage mark is to be set or removed.
    damage: HashMap<String, bool>,
}

impl Unwritten {
    fn len(&self) -> usize {
        self.outcomes.len() + self.lost.len() + self.marks.len() + self.damage.len()
    }

    /// Returns whether replicas were confirmed or found damaged.
    fn is_progress(&self) -> bool {
        let mut outcomes = self.outcomes.values();
        !self.damage.is_empty() || outcomes.any(|outcome| matches!(outcome, Outcome::Ack(_)))
    }

    fn apply(&self, t: &mut dyn KvWrite) -> Result<(), Error> {
        for (key, outcome) in &self.outcomes {
            let key = key.as_bytes();
            match outcome {
                Outcome::Ack(noted_by) => ack(t, key, Some(*noted_by))?,
                Outcome::Update(row) => outbox::update(t, key, row)?,
                Outcome::Unpinned(noted_by) => {
                    orphan_candidates::remove(t, key)?;
                    ack(t, key, *noted_by)?;
                    ownership::forget_if_finished(t, key)?;
                }
            }
        }

        for (key, marks) in &self.marks {
            for mark in marks {
                t.put(Table::Meta, &mark.key(key.as_bytes()), b"")?;
            }
        }

        for (key, is_damaged) in &self.damage {
            let mark = [meta::TRACKER_DAMAGED_PREFIX, key.as_bytes()].concat();
            if *is_damaged {
                t.put(Table::Meta, &mark, b"")?;
            } else {
                t.delete(Table::Meta, &mark)?;
            }
        }

        for key in self.lost.iter().map(String::as_bytes) {
            if t.has(Table::Meta, meta::TRACKER_DAEMON)? {
                t.put(Table::Meta, &lost_key(key), b"")?;
            }
            if !t.has(Table::Pending, key)? {
                outbox::update(
                    t,
                    key,
                    &Row {
                        noted_by: 0,
                        failure: None,
                    },
                )?;
            }
        }
        Ok(())
    }
}

/// Deletes the marks of a pin, and its outbox row if that has the given version.
fn ack(t: &mut dyn KvWrite, key: &[u8], noted_by: Option<u64>) -> Result<(), Error> {
    t.delete(Table::Meta, &lost_key(key))?;
    for mark in Mark::ALL {
        t.delete(Table::Meta, &mark.key(key))?;
    }
    noted_by.map_or(Ok(()), |noted_by| outbox::ack(t, key, noted_by))
}

fn lost_key(key: &[u8]) -> Vec<u8> {
    [meta::TRACKER_LOST_PREFIX, key].concat()
}

/// Returns the pinset keys that have a mark with this prefix.
fn marked_keys(view: &dyn KvRead, prefix: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let mut keys = Vec::new();
    view.scan(Table::Meta, prefix, None, &mut |mark, _| {
        keys.extend(mark.strip_prefix(prefix).map(<[u8]>::to_vec));
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}

/// Deletes all marks of first downloads.
pub(super) fn forget_first_downloads(t: &mut dyn KvWrite) -> Result<(), Error> {
    for key in marked_keys(t.as_read(), meta::TRACKER_FIRST_DOWNLOAD_PREFIX)? {
        t.delete(Table::Meta, &Mark::FirstDownload.key(&key))?;
    }
    Ok(())
}

pub(super) struct Outbox {
    kv: Arc<dyn Kv>,
    /// The pins that have a damage mark. No other lock is taken while this one is held.
    damaged: Mutex<BTreeSet<Cid>>,
    pub(super) progress: Progress,
    /// The lock is never held across an await or a database write.
    unwritten: Mutex<Unwritten>,
    /// Keeps the batches in order.
    writing: Semaphore,
    added: Notify,
}

impl Outbox {
    /// Performs blocking I/O.
    pub(super) fn new(kv: Arc<dyn Kv>) -> Self {
        let damaged = kv::read(&*kv, |view| marked_keys(view, meta::TRACKER_DAMAGED_PREFIX));
        let damaged = damaged.unwrap_or_else(|cause| {
            error!(target: "pintracker", "reading which replicas are damaged: {cause}");
            Vec::new()
        });

        Self {
            damaged: Mutex::new(damaged.iter().filter_map(|key| key::to_cid(key)).collect()),
            progress: Progress::load(&*kv),
            kv,
            unwritten: Mutex::default(),
            writing: Semaphore::new(1),
            added: Notify::new(),
        }
    }

    /// Returns the outbox row of a CID, unless the daemon has applied its change.
    pub(super) fn open_row(&self, cid: &Cid) -> Result<Option<Row>, Error> {
        // An outcome is forgotten after it has been written, so it must be read before the row.
        let acked = match self.lock().outcomes.get(&key::of_cid(cid)) {
            Some(Outcome::Ack(noted_by) | Outcome::Unpinned(Some(noted_by))) => Some(*noted_by),
            _ => None,
        };
        Ok(self.get(cid)?.filter(|row| Some(row.noted_by) != acked))
    }

    /// Schedules a row and a mark for a pin that the daemon lacks although no change of it is
    /// pending. Until a daemon has confirmed this peer's replicas for the first time, nothing can
    /// have been lost, and the pin gets only the row.
    pub(super) fn mark_lost(&self, cid: &Cid) {
        self.lock().lost.insert(key::of_cid(cid));
        self.added.notify_one();
    }

    /// Returns whether the daemon has lost a pin and has not pinned it again.
    pub(super) fn is_lost(&self, cid: &Cid) -> Result<bool, Error> {
        let key = key::of_cid(cid);
        let mark = if self.lock().lost.contains(&key) {
            meta::TRACKER_DAEMON.to_vec()
        } else {
            lost_key(key.as_bytes())
        };
        kv::read(&*self.kv, |view| view.has(Table::Meta, &mark))
    }

    /// Sets or removes the damage mark of a pin.
    pub(super) fn set_damaged(&self, cid: &Cid, is_damaged: bool) {
        let mut unwritten = self.lock();
        let has_changed = if is_damaged {
            self.damaged.lock().insert(*cid)
        } else {
            self.damaged.lock().remove(cid)
        };

        if has_changed {
            unwritten.damage.insert(key::of_cid(cid), is_damaged);
            self.added.notify_one();
        }
    }

    pub(super) fn is_damaged(&self, cid: &Cid) -> bool {
        self.damaged.lock().contains(cid)
    }

    /// Returns the pins that have a damage mark.
    pub(super) fn damaged(&self) -> Vec<Cid> {
        self.damaged.lock().iter().copied().collect()
    }

    /// Schedules a mark.
    pub(super) fn mark(&self, cid: &Cid, mark: Mark) {
        let mut unwritten = self.lock();
        let marks = unwritten.marks.entry(key::of_cid(cid)).or_default();
        if !marks.contains(&mark) {
            marks.push(mark);
        }
        self.added.notify_one();
    }

    /// Drops the marks of first downloads that have not been written yet.
    pub(super) fn discard_first_downloads(&self) {
        for marks in self.lock().marks.values_mut() {
            marks.retain(|mark| *mark != Mark::FirstDownload);
        }
    }

    pub(super) fn has_mark(&self, cid: &Cid, mark: Mark) -> Result<bool, Error> {
        let key = key::of_cid(cid);
        let is_among = |marks: &Vec<Mark>| marks.contains(&mark);
        if self.lock().marks.get(&key).is_some_and(is_among) {
            return Ok(true);
        }

        let mark = mark.key(key.as_bytes());
        kv::read(&*self.kv, |view| view.has(Table::Meta, &mark))
    }

    /// Reads the outbox row of a CID. This is a point lookup that takes microseconds.
    pub(super) fn get(&self, cid: &Cid) -> Result<Option<Row>, Error> {
        kv::read(&*self.kv, |view| {
            outbox::get(view, key::of_cid(cid).as_bytes())
        })
    }

    /// Adds an outbox row for a CID, as a write to the pinset does. Performs blocking I/O.
    pub(super) fn enqueue(&self, cid: &Cid) -> Result<(), Error> {
        kv::write(&*self.kv, |transaction| {
            outbox::enqueue(transaction, key::of_cid(cid).as_bytes())
        })
    }

    /// Returns a page of CIDs from the outbox, and the key to continue after (`None` at the end).
    /// Performs blocking I/O.
    pub(super) fn page(&self, after: Option<&[u8]>) -> Result<(Vec<Cid>, Option<Vec<u8>>), Error> {
        let (rows, last) = self.rows(after, PAGE_ROWS)?;
        Ok((rows.into_iter().map(|(_, cid, _)| cid).collect(), last))
    }

    /// Returns whether an update or deletion of a CID's outbox row, at version `noted_by`, is
    /// waiting to be written to disk.
    pub(super) fn has_pending_outcome(&self, cid: &Cid, noted_by: u64) -> bool {
        self.lock()
            .outcomes
            .get(&key::of_cid(cid))
            .is_some_and(|outcome| match outcome {
                Outcome::Ack(by)
                | Outcome::Unpinned(Some(by))
                | Outcome::Update(Row { noted_by: by, .. }) => *by == noted_by,
                Outcome::Unpinned(None) => false,
            })
    }

    /// Returns the number of rows in the outbox.
    pub(super) fn len(&self) -> Result<u64, Error> {
        kv::read(&*self.kv, |view| view.len(Table::Pending))
    }

    /// Reads up to `limit` outbox rows after the key `after`. Performs blocking I/O.
    pub(super) fn rows(&self, after: Option<&[u8]>, limit: usize) -> Result<Rows, Error> {
        let mut rows = Vec::new();
        let mut n_seen = 0;
        let mut last = None;

        kv::read(&*self.kv, |view| {
            let mut damaged = None;
            view.scan(Table::Pending, b"", after, &mut |key, value| {
                match (key::to_cid(key), outbox::decode(value)) {
                    (Some(cid), Ok(row)) => rows.push((key.to_vec(), cid, row)),
                    (None, _) => {}
                    (_, Err(cause)) => damaged = Some(cause),
                }

                n_seen += 1;
                if n_seen < limit && damaged.is_none() {
                    return ControlFlow::Continue(());
                }
                last = Some(key.to_vec());
                ControlFlow::Break(())
            })?;
            damaged.map_or(Ok(()), Err)
        })?;
        Ok((rows, last))
    }

    /// Deletes the given outbox rows immediately, unless they have changed since they were read.
    /// The IPFS daemon must not have their CIDs pinned. Performs blocking I/O.
    pub(super) fn ack_now(&self, rows: &[(Vec<u8>, u64)]) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        kv::write(&*self.kv, |t| {
            rows.iter().try_for_each(|(key, noted_by)| {
                orphan_candidates::remove(t, key)?;
                ack(t, key, Some(*noted_by))
            })
        })
    }

    /// Records that a daemon pin that was not allocated to this peer has been removed.
    pub(super) fn on_orphan_removed(&self, cid: &Cid) {
        self.add(cid, Outcome::Unpinned(None));
    }

    /// Schedules the deletion of the outbox row of a completed unpin.
    pub(super) fn ack_unpin(&self, cid: &Cid, noted_by: u64) {
        self.add(cid, Outcome::Unpinned(Some(noted_by)));
    }

    /// Schedules the deletion of the outbox row of a CID for which no work is left.
    pub(super) fn ack(&self, cid: &Cid, noted_by: u64) {
        self.add(cid, Outcome::Ack(noted_by));
    }

    /// Stores or clears the retry state in the outbox row of a CID.
    pub(super) fn update(&self, cid: &Cid, row: Row) {
        self.add(cid, Outcome::Update(row));
    }

    fn add(&self, cid: &Cid, outcome: Outcome) {
        let key = key::of_cid(cid);
        let mut unwritten = self.lock();
        if !matches!(outcome, Outcome::Update(_)) {
            unwritten.lost.remove(&key);
            unwritten.marks.remove(&key);
        }

        // A lost pin that was restored at once must not displace the acknowledgement of its first
        // download.
        if outcome != Outcome::Ack(0)
            || !matches!(unwritten.outcomes.get(&key), Some(Outcome::Ack(_)))
        {
            unwritten.outcomes.insert(key, outcome);
        }
        self.added.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Unwritten> {
        self.unwritten.lock()
    }

    /// Writes operation results to the outbox in batches until `stop` is cancelled, and then
    /// flushes the remainder.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop
            .run_until_cancelled(self.added.notified())
            .await
            .is_some()
        {
            stop.run_until_cancelled(tokio::time::sleep(BATCH_WINDOW))
                .await;
            if self.flush().await.is_err() {
                self.added.notify_one();
                stop.run_until_cancelled(tokio::time::sleep(STORE_PAUSE))
                    .await;
            }
        }

        // A failure has been logged, and the operations are repeated after the restart.
        let _ = self.flush().await;
    }

    /// Writes the collected changes in one transaction. They stay in memory until that has
    /// succeeded.
    pub(super) async fn flush(&self) -> Result<(), Error> {
        let _writing = self.writing.acquire().await;
        let kv = Arc::clone(&self.kv);
        let batch = self.lock().clone();
        let n_changes = batch.len();
        if n_changes == 0 {
            return Ok(());
        }

        let progress = batch.is_progress().then(|| self.progress.next());
        let written = base::task::spawn_blocking(move || {
            kv::write(&*kv, |t| {
                batch.apply(t)?;
                progress.map_or(Ok(()), |progress| history::put_progress(t, progress))
            })?;
            Ok::<_, Error>(batch)
        });
        // The blocking task is cancelled if the runtime is shutting down.
        let written = written
            .await
            .map_err(|cause| Error::Database(cause.to_string()))?;
        let batch = written.inspect_err(|cause| {
            error!(
                target: "pintracker",
                "writing down the state of {n_changes} operations: {cause}"
            );
        })?;

        if let Some(progress) = progress {
            self.progress.on_stored(progress);
        }

        let mut unwritten = self.lock();
        unwritten
            .damage
            .retain(|key, is_damaged| batch.damage.get(key) != Some(is_damaged));
        unwritten
            .outcomes
            .retain(|key, outcome| batch.outcomes.get(key) != Some(outcome));
        unwritten
            .marks
            .retain(|key, marks| batch.marks.get(key) != Some(marks));
        unwritten.lost.retain(|key| !batch.lost.contains(key));

        unwritten.marks.shrink_to_fit();
        unwritten.outcomes.shrink_to_fit();
        unwritten.lost.shrink_to_fit();
        Ok(())
    }
}

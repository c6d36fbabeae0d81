//! The consumer side of the outbox: reads the rows that the consensus layer enqueues, and records their outcomes.
//!
//! Outcomes are batched into one transaction (group commit), so that a burst of pins does not cost one sync each. If
//! the peer crashes before a batch is written, it repeats those operations, which are idempotent.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::types::Cid;
use parking_lot::{Mutex, MutexGuard};
use store::outbox::Row;
use store::{Error, Kv, Table, kv, orphan_candidates, outbox};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::error;
use wire::key;

/// How long the results of operations are collected before they are written to the database in one transaction.
const BATCH_WINDOW: Duration = Duration::from_millis(500);

/// Delay before a failed database write is retried.
const STORE_PAUSE: Duration = Duration::from_secs(5);

/// Number of outbox rows that are read in one transaction.
const PAGE_ROWS: usize = 512;

/// A page of outbox rows with their keys and CIDs, and the key to continue after (`None` at the end).
type Rows = (Vec<(Vec<u8>, Cid, Row)>, Option<Vec<u8>>);

/// A pending change to an outbox row.
#[derive(Debug, Clone)]
enum Outcome {
    /// The IPFS daemon has applied a pinset change, so its outbox row can be deleted. The value is the id of the
    /// transaction that made the change.
    Ack(u64),
    /// The row stays in the outbox with this content, which normally describes a failed attempt.
    Update(Row),
    /// The IPFS daemon no longer pins the CID, so it can no longer be a leftover pin. If a transaction id is given, the
    /// outbox row that this transaction added is deleted too.
    Unpinned(Option<u64>),
}

pub(super) struct Outbox {
    kv: Arc<dyn Kv>,
    /// The latest operation result per outbox key that has not been written to the database. The lock is never held
    /// across an await or a database write.
    outcomes: Mutex<HashMap<String, Outcome>>,
    added: Notify,
}

impl Outbox {
    pub(super) fn new(kv: Arc<dyn Kv>) -> Self {
        Self { kv, outcomes: Mutex::default(), added: Notify::new() }
    }

    /// Reads the outbox row of a CID. This is a point lookup that takes microseconds.
    pub(super) fn get(&self, cid: &Cid) -> Result<Option<Row>, Error> {
        kv::read(&*self.kv, |view| outbox::get(view, key::of_cid(cid).as_bytes()))
    }

    /// Adds an outbox row for a CID, as a write to the pinset does. Performs blocking I/O.
    pub(super) fn enqueue(&self, cid: &Cid) -> Result<(), Error> {
        kv::write(&*self.kv, |transaction| outbox::enqueue(transaction, key::of_cid(cid).as_bytes()))
    }

    /// Returns a page of CIDs from the outbox, and the key to continue after (`None` at the end). Performs blocking
    /// I/O.
    pub(super) fn page(&self, after: Option<&[u8]>) -> Result<(Vec<Cid>, Option<Vec<u8>>), Error> {
        let (rows, last) = self.rows(after, PAGE_ROWS)?;
        Ok((rows.into_iter().map(|(_, cid, _)| cid).collect(), last))
    }

    /// Returns whether an update or deletion of a CID's outbox row, at version `noted_by`, is waiting to be written to
    /// disk.
    pub(super) fn has_pending_outcome(&self, cid: &Cid, noted_by: u64) -> bool {
        self.lock().get(&key::of_cid(cid)).is_some_and(|outcome| match outcome {
            Outcome::Ack(by) | Outcome::Unpinned(Some(by)) | Outcome::Update(Row { noted_by: by, .. }) => {
                *by == noted_by
            }
            Outcome::Unpinned(None) => false,
        })
    }

    /// Returns the number of rows in the outbox.
    pub(super) fn len(&self) -> Result<u64, Error> {
        kv::read(&*self.kv, |view| view.len(Table::Pending))
    }

    /// Reads up to `limit` outbox rows after the key `after`. Performs blocking I/O.
    pub(super) fn rows(&self, after: Option<&[u8]>, limit: usize) -> Result<Rows, Error> {
        let (mut rows, mut n_seen, mut last) = (Vec::new(), 0, None);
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

    /// Deletes the given outbox rows immediately, unless they have changed since they were read. The IPFS daemon must
    /// not have their CIDs pinned. Performs blocking I/O.
    pub(super) fn ack_now(&self, rows: &[(Vec<u8>, u64)]) -> Result<(), Error> {
        if rows.is_empty() {
            return Ok(());
        }
        kv::write(&*self.kv, |t| {
            rows.iter().try_for_each(|(key, noted_by)| {
                orphan_candidates::remove(t, key)?;
                outbox::ack(t, key, *noted_by)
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
        self.lock().insert(key::of_cid(cid), outcome);
        self.added.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Outcome>> {
        self.outcomes.lock()
    }

    /// Writes operation results to the outbox in batches until `stop` is cancelled, and then flushes the remainder.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(self.added.notified()).await.is_some() {
            stop.run_until_cancelled(tokio::time::sleep(BATCH_WINDOW)).await;
            if !Arc::clone(&self).write().await {
                stop.run_until_cancelled(tokio::time::sleep(STORE_PAUSE)).await;
            }
        }
        self.write().await;
    }

    /// Writes the collected operation results to the outbox in one transaction. Returns false if the write failed.
    async fn write(self: Arc<Self>) -> bool {
        let outcomes = std::mem::take(&mut *self.lock());
        if outcomes.is_empty() {
            return true;
        }
        let written = tokio::task::spawn_blocking(move || {
            let written = kv::write(&*self.kv, |t| {
                outcomes.iter().try_for_each(|(key, outcome)| match outcome {
                    Outcome::Ack(noted_by) => outbox::ack(t, key.as_bytes(), *noted_by),
                    Outcome::Update(row) => outbox::update(t, key.as_bytes(), row),
                    Outcome::Unpinned(noted_by) => {
                        orphan_candidates::remove(t, key.as_bytes())?;
                        noted_by.map_or(Ok(()), |noted_by| outbox::ack(t, key.as_bytes(), noted_by))
                    }
                })
            });
            if let Err(cause) = &written {
                error!(target: "pintracker", "writing down the state of {} operations: {cause}", outcomes.len());
                let mut later = self.lock();
                for (key, outcome) in outcomes {
                    // An operation result that arrived during the failed database write is newer, so it is not
                    // overwritten.
                    later.entry(key).or_insert(outcome);
                }
                self.added.notify_one();
            }
            written.is_ok()
        });
        // The blocking task is cancelled if the runtime is shutting down.
        written.await.unwrap_or(false)
    }
}

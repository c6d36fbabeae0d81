//! The tracker's part of the rows in [`pending`]: it reads what the consensus noted, and writes how it went.
//!
//! News is gathered for a moment and written in one transaction, so that a burst of pins does not cost a sync each. What
//! a killed peer had not written yet it does again, and finds it done.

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

/// How long news is gathered.
const GATHER: Duration = Duration::from_millis(500);

/// Pause after the store refused a write.
const STORE_PAUSE: Duration = Duration::from_secs(5);

/// CIDs read in one snapshot.
const PAGE_ROWS: usize = 512;

/// Rows with their keys and CIDs, and the key to go on after; `None` at the end.
type Rows = (Vec<(Vec<u8>, Cid, Row)>, Option<Vec<u8>>);

/// How it went with a row.
#[derive(Debug, Clone)]
enum News {
    /// The daemon is in line with what was noted by this transaction.
    Settled(u64),
    /// An attempt failed.
    Failed(Row),
    /// The daemon does not hold it any more; where that was noted, as in `Settled`.
    Gone(Option<u64>),
}

pub(super) struct Journal {
    kv: Arc<dyn Kv>,
    /// By key, the latest alone. Taken by workers and by the writer for a lookup; never held over an await or a write.
    news: Mutex<HashMap<String, News>>,
    has_news: Notify,
}

impl Journal {
    pub(super) fn new(kv: Arc<dyn Kv>) -> Self {
        Self { kv, news: Mutex::default(), has_news: Notify::new() }
    }

    /// What is on disk of a CID. Takes microseconds.
    pub(super) fn get(&self, cid: &Cid) -> Result<Option<Row>, Error> {
        kv::read(&*self.kv, |view| outbox::get(view, key::of_cid(cid).as_bytes()))
    }

    /// Notes that a CID is to be reconciled, as a write of the pinset does. Performs blocking I/O.
    pub(super) fn note(&self, cid: &Cid) -> Result<(), Error> {
        kv::write(&*self.kv, |transaction| outbox::enqueue(transaction, key::of_cid(cid).as_bytes()))
    }

    /// Some CIDs that wait, and the key to go on after; `None` at the end. Blocks.
    pub(super) fn page(&self, after: Option<&[u8]>) -> Result<(Vec<Cid>, Option<Vec<u8>>), Error> {
        let (rows, last) = self.rows(after, PAGE_ROWS)?;
        Ok((rows.into_iter().map(|(_, cid, _)| cid).collect(), last))
    }

    /// Whether the row of a CID, as it was noted then, is about to change or to go.
    pub(super) fn has_news(&self, cid: &Cid, noted_by: u64) -> bool {
        self.lock().get(&key::of_cid(cid)).is_some_and(|news| match news {
            News::Settled(by) | News::Gone(Some(by)) | News::Failed(Row { noted_by: by, .. }) => {
                *by == noted_by
            }
            News::Gone(None) => false,
        })
    }

    /// How many rows there are.
    pub(super) fn len(&self) -> Result<u64, Error> {
        kv::read(&*self.kv, |view| view.len(Table::Pending))
    }

    /// What waits, up to `limit` rows. Blocks.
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

    /// The daemon is in line with these keys, as they were noted then. Blocks.
    pub(super) fn settle_now(&self, rows: &[(Vec<u8>, u64)]) -> Result<(), Error> {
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

    /// The daemon has let go of a pin that the pinset does not have.
    pub(super) fn forget(&self, cid: &Cid) {
        self.add(cid, News::Gone(None));
    }

    /// The daemon has let go of a CID, as was noted then.
    pub(super) fn settle_unpin(&self, cid: &Cid, noted_by: u64) {
        self.add(cid, News::Gone(Some(noted_by)));
    }

    /// The daemon is in line with a CID.
    pub(super) fn settle(&self, cid: &Cid, noted_by: u64) {
        self.add(cid, News::Settled(noted_by));
    }

    /// An attempt failed.
    pub(super) fn keep(&self, cid: &Cid, row: Row) {
        self.add(cid, News::Failed(row));
    }

    fn add(&self, cid: &Cid, news: News) {
        self.lock().insert(key::of_cid(cid), news);
        self.has_news.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, News>> {
        self.news.lock()
    }

    /// Writes what comes until stopped, and then the rest.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(self.has_news.notified()).await.is_some() {
            stop.run_until_cancelled(tokio::time::sleep(GATHER)).await;
            if !Arc::clone(&self).write().await {
                stop.run_until_cancelled(tokio::time::sleep(STORE_PAUSE)).await;
            }
        }
        self.write().await;
    }

    /// Writes what there is; false where the store refused it.
    async fn write(self: Arc<Self>) -> bool {
        let news = std::mem::take(&mut *self.lock());
        if news.is_empty() {
            return true;
        }
        let written = tokio::task::spawn_blocking(move || {
            let written = kv::write(&*self.kv, |t| {
                news.iter().try_for_each(|(key, news)| match news {
                    News::Settled(noted_by) => outbox::ack(t, key.as_bytes(), *noted_by),
                    News::Failed(row) => outbox::update(t, key.as_bytes(), row),
                    News::Gone(noted_by) => {
                        orphan_candidates::remove(t, key.as_bytes())?;
                        noted_by.map_or(Ok(()), |noted_by| outbox::ack(t, key.as_bytes(), noted_by))
                    }
                })
            });
            if let Err(cause) = &written {
                error!(target: "pintracker", "writing down the state of {} operations: {cause}", news.len());
                let mut later = self.lock();
                for (key, news) in news {
                    // what came since is newer
                    later.entry(key).or_insert(news);
                }
                self.has_news.notify_one();
            }
            written.is_ok()
        });
        // a runtime that is shut down writes no more
        written.await.unwrap_or(false)
    }
}

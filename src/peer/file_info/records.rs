//! Reads and writes the records in the database. The updates of uploads are committed in groups, in
//! the background.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Cid, FileInfo, Party};
use parking_lot::Mutex;
use state::files;
use store::{Kv, KvWrite, kv};
use tokio::sync::{Notify, mpsc};
use tracing::warn;
use wire::files::{FileRecord, MAX_RECORDS};

use crate::handles::Handles;

/// Pause after a commit in the background, during which the updates of a burst accumulate.
const COMMIT_PAUSE: Duration = Duration::from_millis(100);

/// An upload waits for the commit once this many updates have accumulated.
const MAX_QUEUED: usize = 4096;

/// Maximum number of changed CIDs that wait to be sent to the members. Others reach them in the
/// next round.
const MAX_UNSENT: usize = 16_384;

/// How long the names of a CID without a pin are kept, because its pin may still be in a batch or
/// on its way.
const PIN_GRACE: Duration = Duration::from_secs(3600);

/// A change of one record.
pub(super) struct Update {
    pub(super) cid: Cid,
    /// What is merged into the record.
    pub(super) learned: FileRecord,
    /// The names that a client of this peer has given.
    pub(super) names: Vec<String>,
    pub(super) replaces_names: bool,
    /// The restricted party that gives the names. It gives none while another party can restore the
    /// pin.
    pub(super) named_by: Option<Party>,
    /// Whether the members are told.
    pub(super) is_shared: bool,
}

impl Update {
    pub(super) fn new(cid: Cid) -> Self {
        Self {
            cid,
            learned: FileRecord::default(),
            names: Vec::new(),
            replaces_names: false,
            named_by: None,
            is_shared: true,
        }
    }

    /// Creates the update that stores the kind and the sizes of `file`.
    pub(super) fn of(cid: Cid, file: &FileInfo) -> Self {
        Self {
            learned: FileRecord::new(file.kind, file.size, file.dag_size),
            ..Self::new(cid)
        }
    }

    fn apply(&self, t: &mut dyn KvWrite, now: i64) -> Result<(), store::Error> {
        let is_foreign = match &self.named_by {
            Some(party) => state::removed::get(t, &self.cid)?.is_some_and(|removed| {
                removed
                    .pin
                    .claims()
                    .iter()
                    .any(|claim| claim.party != *party)
            }),
            None => false,
        };

        files::update(t, &self.cid, |record| {
            record.merge(&self.learned);
            if is_foreign {
                return;
            }

            if self.replaces_names {
                record.clear_names(now);
            }
            for name in &self.names {
                record.add_name(name, now);
            }
        })
    }
}

/// The records of this peer.
pub struct Records {
    db: Arc<dyn Kv>,
    /// The updates that are not committed yet. The lock is held only to add or take them.
    queued: Mutex<Vec<Update>>,
    has_queued: Notify,
    /// Held on a blocking thread during a commit, so that a flush also waits for the updates that
    /// another has taken.
    committing: Mutex<()>,
    unsent: mpsc::Sender<Cid>,
    /// The other end of `unsent`, until the exchange takes it.
    pub(super) changes: Mutex<Option<mpsc::Receiver<Cid>>>,
}

impl Records {
    pub(super) fn start(handles: &Handles, db: Arc<dyn Kv>) -> Arc<Self> {
        let (unsent, changes) = mpsc::channel(MAX_UNSENT);
        let this = Arc::new(Self {
            db,
            queued: Mutex::default(),
            has_queued: Notify::new(),
            committing: Mutex::default(),
            unsent,
            changes: Mutex::new(Some(changes)),
        });

        let records = Arc::clone(&this);
        let stop = handles.tasks.token();
        handles.tasks.spawn("storing file names", async move {
            let work = async {
                loop {
                    records.has_queued.notified().await;
                    records.flush().await;
                    tokio::time::sleep(COMMIT_PAUSE).await;
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => records.flush().await,
                () = work => {}
            }
        });

        this
    }

    /// Records an upload whose root has been pinned. If an earlier pin of it was removed, the old
    /// names are replaced.
    pub(crate) async fn on_upload(
        self: &Arc<Self>,
        cid: Cid,
        file: &FileInfo,
        party: &Party,
        was_removed: bool,
    ) {
        let names: Vec<String> = file.names().map(str::to_owned).collect();
        let replaces_names = was_removed && !names.is_empty();

        let n_queued = {
            let mut queued = self.queued.lock();
            queued.push(Update {
                names,
                replaces_names,
                named_by: party.is_restricted().then(|| party.clone()),
                ..Update::of(cid, file)
            });
            queued.len()
        };

        if n_queued < MAX_QUEUED {
            self.has_queued.notify_one();
        } else {
            self.flush().await;
        }
    }

    /// Commits the queued updates. A failure loses them and is logged, because their pins have been
    /// acknowledged.
    pub(crate) async fn flush(self: &Arc<Self>) {
        if let Err(cause) = self.write(Vec::new()).await {
            warn!(target: "cluster", "cannot store the file names of the latest uploads: {cause}");
        }
    }

    /// Commits the queued updates, and then `more`.
    pub(super) async fn write(self: &Arc<Self>, more: Vec<Update>) -> Result<()> {
        let this = Arc::clone(self);
        blocking(move || {
            let _committing = this.committing.lock();
            let mut updates = std::mem::take(&mut *this.queued.lock());
            updates.extend(more);
            if updates.is_empty() {
                return Ok(());
            }

            let now = Time::now().unix_nanos();
            kv::write(&*this.db, |t| {
                updates.iter().try_for_each(|update| update.apply(t, now))
            })?;

            for update in updates.iter().filter(|update| update.is_shared) {
                let _ = this.unsent.try_send(update.cid);
            }
            Ok(())
        })
        .await
    }

    /// Returns the record of each CID, including the queued updates.
    pub(super) async fn get(self: &Arc<Self>, cids: Vec<Cid>) -> Result<Vec<(Cid, FileRecord)>> {
        self.flush().await;
        self.get_committed(cids).await
    }

    /// Returns the file names of a CID, the oldest first.
    pub async fn names_of(self: &Arc<Self>, cid: Cid) -> Result<Vec<String>> {
        let (_, record) = self.get(vec![cid]).await?.pop().unwrap_or_default();
        Ok(record.into_info().names().map(str::to_owned).collect())
    }

    /// Returns the record of each CID, without forcing a commit.
    pub(super) async fn get_committed(&self, cids: Vec<Cid>) -> Result<Vec<(Cid, FileRecord)>> {
        let db = Arc::clone(&self.db);
        blocking(move || {
            kv::read(&*db, |view| {
                cids.into_iter()
                    .map(|cid| Ok((cid, files::get(view, &cid)?)))
                    .collect()
            })
        })
        .await
    }

    /// Returns what is committed about one CID. Performs blocking I/O.
    pub(crate) fn read(&self, cid: &Cid) -> Result<FileInfo> {
        let record = kv::read(&*self.db, |view| files::get(view, cid));
        Ok(record.map_err(Error::internal)?.into_info())
    }

    /// Deletes the records in one page whose pins are gone. Returns where the next page starts.
    pub(super) async fn trim_page(&self, after: Option<Cid>) -> Result<Option<Cid>> {
        let db = Arc::clone(&self.db);
        let named_before = Time::now()
            .unix_nanos()
            .saturating_sub(PIN_GRACE.as_nanos() as i64);

        blocking(move || {
            let (cids, next) = kv::read(&*db, |view| {
                files::unneeded(view, after, MAX_RECORDS, named_before)
            })?;
            if !cids.is_empty() {
                kv::write(&*db, |t| {
                    cids.iter()
                        .try_for_each(|cid| files::remove_unneeded(t, cid))
                })?;
            }
            Ok(next)
        })
        .await
    }
}

async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, store::Error> + Send + 'static,
) -> Result<T> {
    base::task::spawn_blocking(job)
        .await
        .map_err(Error::internal)?
        .map_err(Error::internal)
}

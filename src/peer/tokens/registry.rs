//! This peer's copy of the token set: in memory for requests, and in the database for restarts.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster_api as api;
use cluster_types::Cid;
use cluster_types::go::time::Time;
use parking_lot::Mutex;
use store::{Kv, kv};
use tokio::sync::watch;
use wire::tokens::{Quota, Record};

use super::revocations::Revocations;
use super::set::TokenSet;
use crate::tokens::share::Share;

/// Why the stored tokens cannot be read. The peer then does not start, because it could accept a
/// revoked token.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{0}")]
    Database(store::Error),
    #[error("a stored token is damaged: {0}")]
    Damaged(serde_json::Error),
    #[error(
        "reading {}: {cause}. If it is damaged, delete it, and check after the start that \
         `ipfs-cluster-ctl token ls` shows your revocations",
        path.display()
    )]
    Revocations {
        path: std::path::PathBuf,
        cause: std::io::Error,
    },
}

/// An immutable version of the token set, with its digest.
pub(super) struct Snapshot {
    pub(super) set: TokenSet,
    pub(super) digest: String,
    /// The CIDs of the pins on which shares depend.
    pub(super) shared: HashSet<Cid>,
    /// The latest setting of each name that has ever had a quota.
    pub(super) quotas: HashMap<String, Quota>,
}

/// A handle to the token set. A change is durable before any reader sees it.
#[derive(Clone)]
pub(super) struct Registry {
    kv: Arc<dyn Kv>,
    current: watch::Sender<Arc<Snapshot>>,
    /// Its lock also serialises changes, and is taken on blocking threads only.
    revocations: Arc<Mutex<Revocations>>,
}

impl Snapshot {
    fn of(set: TokenSet) -> Arc<Self> {
        let shares = set.records().filter_map(Share::of);
        Arc::new(Self {
            digest: set.digest(),
            shared: shares.filter_map(|share| share.anchor()).collect(),
            quotas: super::quotas::by_name(&set),
            set,
        })
    }
}

impl Registry {
    /// Loads the API tokens from the database. Performs blocking I/O.
    pub(super) fn open(kv: Arc<dyn Kv>, mut revocations: Revocations) -> Result<Self, OpenError> {
        let rows = kv::read(&*kv, store::tokens::all).map_err(OpenError::Database)?;
        let records: Result<Vec<Record>, _> =
            rows.iter().map(|row| serde_json::from_slice(row)).collect();
        let mut records = records.map_err(OpenError::Damaged)?;

        let mut set = TokenSet::default();
        revocations.apply(&mut records);
        set.merge(records, Time::ZERO);
        revocations.record(&set);

        Ok(Self {
            kv,
            current: watch::Sender::new(Snapshot::of(set)),
            revocations: Arc::new(Mutex::new(revocations)),
        })
    }

    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.current.borrow())
    }

    /// Returns a receiver that is notified of every later change to the token set.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.current.subscribe()
    }

    /// Merges the records that `choose` derives from the current set, and returns those that have
    /// changed.
    pub(super) async fn update(
        &self,
        choose: impl FnOnce(&TokenSet) -> api::Result<Vec<Record>> + Send + 'static,
    ) -> api::Result<Vec<Record>> {
        let registry = self.clone();
        let updated = tokio::task::spawn_blocking(move || {
            let mut revocations = registry.revocations.lock();
            let mut set = registry.snapshot().set.clone();
            let now = Time::now();
            let pruned = set.prune(now);

            let mut records = choose(&set)?;
            revocations.apply(&mut records);
            let changed = set.merge(records, now);

            if !changed.is_empty() || !pruned.is_empty() {
                registry.save(&changed, &pruned).map_err(|cause| {
                    api::Error::internal(format!("the tokens cannot be stored: {cause}"))
                })?;
                revocations.record(&set);
                registry.current.send_replace(Snapshot::of(set));
            }
            Ok(changed)
        });

        updated
            .await
            .map_err(|cause| api::Error::internal(cause.to_string()))?
    }

    fn save(&self, changed: &[Record], pruned: &[String]) -> Result<(), store::Error> {
        kv::write(&*self.kv, |transaction| {
            for record in changed {
                store::tokens::put(
                    transaction,
                    &record.token.id,
                    &cluster_types::go::json::to_vec(record),
                )?;
            }
            pruned
                .iter()
                .try_for_each(|id| store::tokens::remove(transaction, id))
        })
    }
}

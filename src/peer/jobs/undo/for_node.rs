//! Tells the embedded node which of its unpinned DAGs can be restored.

use std::sync::Arc;

use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim};
use state::removed::{Log, Position};
use store::{KvRead, kv};

use super::{PAGE_RECORDS, Undo};
use crate::Cluster;

/// A removed pin that can be restored.
pub struct TrashedDag {
    /// The CID of the pin.
    pub root: Cid,
    /// When this peer has applied the removal.
    pub removed_at: Time,
    /// Whether a guest has removed it, or has let it expire.
    pub is_of_guest: bool,
}

/// Says whether the node may have the root of a DAG.
type IsStored<'a> = &'a dyn Fn(&Cid) -> bool;

/// Returns a function that lists the removed pins of which the node has the root. It performs
/// blocking I/O, and does not keep the peer alive.
pub fn trash_of(
    cluster: &Cluster,
) -> impl Fn(IsStored<'_>) -> Result<Vec<TrashedDag>, String> + Send + Sync + use<> {
    let undo = Arc::downgrade(&cluster.inner.undo);
    move |is_stored| {
        let undo = undo.upgrade().ok_or("the cluster peer has stopped")?;
        let listed = undo.stored_removals(is_stored);
        listed.map_err(|cause| format!("reading the removed pins: {cause}"))
    }
}

impl Undo {
    fn stored_removals(&self, is_stored: IsStored<'_>) -> Result<Vec<TrashedDag>, store::Error> {
        let mut logs = kv::read(&*self.db, Log::all)?;
        logs.retain(|log| !matches!(log, Log::Refused(_)));

        let mut dags = Vec::new();
        for log in &logs {
            let horizon = self.horizon(log, None);
            let mut before = None;
            loop {
                let read_page = |view: &dyn KvRead| log.page(view, before.as_ref(), PAGE_RECORDS);
                let mut page = kv::read(&*self.db, read_page)?;
                page.retain(|position| position.time() > horizon);
                let Some(last) = page.last().cloned() else {
                    break;
                };

                for position in &page {
                    dags.extend(self.stored_removal(log, position, is_stored)?);
                }
                before = Some(last);
            }
        }
        Ok(dags)
    }

    fn stored_removal(
        &self,
        log: &Log,
        position: &Position,
        is_stored: IsStored<'_>,
    ) -> Result<Option<TrashedDag>, store::Error> {
        let Some(root) = position.cid().filter(|root| is_stored(root)) else {
            return Ok(None);
        };
        let Some(record) = kv::read(&*self.db, |view| log.get(view, &root))? else {
            return Ok(None);
        };

        let removed_at = record.removed_at;
        let has_let_expire = |claim: &Claim| claim.is_guest && claim.is_expired_at(removed_at);
        Ok(Some(TrashedDag {
            root,
            removed_at,
            is_of_guest: log.guest().is_some() || record.pin.claims().iter().all(has_let_expire),
        }))
    }
}

//! Lists the DAGs that a collection spares as the trash, unless an operator has asked for it.

use std::sync::Arc;

use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, ClaimSize, PinType, RemovedPin};
use peer::TrashedDag;
use peer::quotas::PLACEHOLDER_BYTES;
use state::removed::Log;
use store::{KvRead, kv};

use super::{PAGE_RECORDS, Undo};

/// Says whether the daemon may have the root of a DAG.
pub type IsStored<'a> = &'a dyn Fn(&Cid) -> bool;

impl Undo {
    /// Lists the removed pins of all logs.
    pub(crate) async fn removals(self: &Arc<Self>) -> Result<Vec<TrashedDag>> {
        let this = Arc::clone(self);
        let listed = base::task::spawn_blocking(move || this.stored_removals(&|_| true)).await;
        listed.map_err(Error::internal)?.map_err(Error::internal)
    }

    /// Lists the removed pins whose root passes a test. Performs blocking I/O.
    pub(super) fn stored_removals(
        &self,
        is_stored: IsStored<'_>,
    ) -> Result<Vec<TrashedDag>, store::Error> {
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

                for cid in page.iter().filter_map(|position| position.cid()) {
                    let record = kv::read(&*self.db, |view| log.get(view, &cid))?;
                    let dag = record.and_then(|record| trashed_dag(log, &record));
                    dags.extend(dag.filter(|dag| is_stored(&dag.root)));
                }
                before = Some(last);
            }
        }
        Ok(dags)
    }
}

/// Returns whether the claims of a record are all those of guests who have let them expire.
pub(crate) fn have_guests_let_expire(claims: &[Claim], removed_at: Time) -> bool {
    let has_let_expire = |claim: &Claim| claim.is_guest && claim.is_expired_at(removed_at);
    claims.iter().all(has_let_expire)
}

/// Returns the DAG that the record of a removal keeps in the trash, if any.
fn trashed_dag(log: &Log, record: &RemovedPin) -> Option<TrashedDag> {
    let pin = &record.pin;
    let removed_at = record.removed_at;
    let claims = pin.claims();

    let is_of_guest = log.guest().is_some() || have_guests_let_expire(&claims, removed_at);
    let guests_claim = claims.first().filter(|_| is_of_guest);

    let root = match pin.pin_type {
        // Parts count with their root. Those of a failed upload have none, and are garbage.
        PinType::Shard | PinType::ClusterDag => return None,
        PinType::Meta => pin.reference?,
        // She has not paid for the blocks below a direct pin.
        _ if is_of_guest && pin.max_depth == 0 => return None,
        _ => pin.cid,
    };

    let stated_bytes = record.file.as_ref().and_then(|file| file.dag_size);
    let n_bytes = match guests_claim.map(|claim| claim.size) {
        Some(ClaimSize::Measured(n_bytes)) => n_bytes,
        _ => stated_bytes.unwrap_or(PLACEHOLDER_BYTES),
    };
    Some(TrashedDag {
        root,
        removed_at,
        guest: guests_claim.map(|claim| claim.party.clone()),
        n_bytes,
    })
}

//! Lists the DAGs that a collection spares as the trash, unless an operator has asked for it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use cluster_api::Result;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, ClaimSize, Party, PinType, RemovedPin};
use state::removed::Log;
use store::{KvRead, kv};

use super::{PAGE_RECORDS, Undo};
use crate::internal_error;
use crate::quotas::PLACEHOLDER_BYTES;

/// A removed pin that can be restored.
pub struct TrashedDag {
    /// The CID of the pin, or that of its cluster DAG if it is sharded.
    pub root: Cid,
    /// When this peer has applied the removal.
    pub removed_at: Time,
    /// The guest who has removed it, or has let it expire.
    pub guest: Option<Party>,
    /// What it has counted against her quota.
    n_bytes: u64,
}

/// Says whether the daemon may have the root of a DAG.
pub(super) type IsStored<'a> = &'a dyn Fn(&Cid) -> bool;

impl Undo {
    /// Lists the removed pins of all logs.
    pub(crate) async fn removals(self: &Arc<Self>) -> Result<Vec<TrashedDag>> {
        let this = Arc::clone(self);
        let listed = base::task::spawn_blocking(move || this.stored_removals(&|_| true)).await;
        listed.map_err(internal_error)?.map_err(internal_error)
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
                    let dag = record.and_then(|record| TrashedDag::of(log, &record));
                    dags.extend(dag.filter(|dag| is_stored(&dag.root)));
                }
                before = Some(last);
            }
        }
        Ok(dags)
    }
}

impl TrashedDag {
    fn of(log: &Log, record: &RemovedPin) -> Option<Self> {
        let pin = &record.pin;
        let removed_at = record.removed_at;
        let claims = pin.claims();

        let has_let_expire = |claim: &Claim| claim.is_guest && claim.is_expired_at(removed_at);
        let is_of_guest = log.guest().is_some() || claims.iter().all(has_let_expire);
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
        Some(Self {
            root,
            removed_at,
            guest: guests_claim.map(|claim| claim.party.clone()),
            n_bytes,
        })
    }
}

/// Drops the oldest removals of each guest whose trash exceeds her quota, so that they count as
/// garbage. Returns the size of the trash that each guest with a quota keeps.
///
/// Such a guest keeps half of her quota, so that her next removal does not exceed it again. Her
/// latest removal may take all of it.
pub(crate) fn trim_to_quotas(
    dags: &mut Vec<TrashedDag>,
    quota_of: impl Fn(&Party) -> Option<u64>,
) -> HashMap<Party, u64> {
    let mut totals = HashMap::<Party, u64>::new();
    for dag in dags.iter() {
        if let Some(guest) = &dag.guest {
            let total = totals.entry(guest.clone()).or_default();
            *total = total.saturating_add(dag.n_bytes);
        }
    }

    dags.sort_by_key(|dag| Reverse(dag.removed_at));
    let mut kept = HashMap::<Party, u64>::new();
    dags.retain(|dag| {
        let Some(guest) = &dag.guest else { return true };
        let Some(quota) = quota_of(guest) else {
            return true;
        };

        let n_kept_bytes = kept.entry(guest.clone()).or_default();
        let has_excess = totals.get(guest).is_some_and(|total| *total > quota);
        let limit = if has_excess && *n_kept_bytes > 0 {
            quota / 2
        } else {
            quota
        };

        let n_bytes = n_kept_bytes.saturating_add(dag.n_bytes);
        if n_bytes <= limit {
            *n_kept_bytes = n_bytes;
        }
        n_bytes <= limit
    });
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns which of a guest's removals stay under a quota of 10. The latest is first.
    fn kept_of(sizes: &[u64]) -> Vec<u64> {
        let removal = |(age, n_bytes): (i64, &u64)| TrashedDag {
            root: Cid::default(),
            removed_at: Time::from_unix(100 - age, 0),
            guest: Some(Party::token("eva")),
            n_bytes: *n_bytes,
        };
        let mut dags: Vec<_> = (0..).zip(sizes).map(removal).collect();

        trim_to_quotas(&mut dags, |_| Some(10));
        dags.iter().map(|dag| dag.n_bytes).collect()
    }

    #[test]
    fn guest_keeps_her_latest_removals_within_her_quota() {
        assert_eq!(kept_of(&[3, 4, 3]), [3, 4, 3]);
        assert_eq!(kept_of(&[2, 3, 3, 3]), [2, 3]);
        assert_eq!(kept_of(&[9, 8]), [9]);
        assert_eq!(kept_of(&[11, 8]), [8]);
    }
}

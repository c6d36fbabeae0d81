//! A guest's pins by CID under her quota.
//!
//! While such a pin is measured, the pinset has only its root. If it is refused, the pinset has
//! nothing, and only her log remembers it. She sees a pin that is being fetched, and then fails.

use std::collections::BTreeMap;

use cluster_api::{ClusterApi as _, Error, Existing, Items, Requester, Result};
use cluster_types::{
    AuditPeer, Cid, ClaimSize, GlobalPinInfo, Pin, PinInfoShort, PinSort, Replica, ReplicaCount,
    ReplicaReport, TrackerStatus,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use peer::writes::Request;
use state::removed::Log;
use tracing::debug;

use super::Guest;

/// Maximum number of refused pins in a list. The most recent ones are chosen.
const MAX_LISTED_REFUSALS: usize = 1000;

impl Guest {
    /// Pins a CID. Under a quota, the claim is pending until its DAG has been measured.
    pub(super) async fn pin_within_quota(&self, pin: Pin) -> Result<Pin> {
        let opened = self.0.peer.quotas.open(&self.0.caller.party, &pin.options);
        let Some(reservation) = opened.await? else {
            return self.0.pin(pin).await;
        };

        let hold = reservation.hold_pending(pin.cid);
        let hold = hold.map_err(|excess| reservation.refusal(excess))?;
        self.write_claim(pin, hold.size).await
    }

    async fn write_claim(&self, pin: Pin, size: ClaimSize) -> Result<Pin> {
        let request = Request::claim(self.0.caller.party.clone(), pin, Existing::Replace);
        self.0.write(Request { size, ..request }).await
    }

    /// Takes a refused pin off the guest's list. Returns false if the CID is no such pin.
    pub(super) async fn dismiss_refusal(&self, cid: Cid) -> Result<bool> {
        let undo = &self.0.layer.undo;
        if undo.refused_pin(&self.0.caller.party, &cid)?.is_none() {
            return Ok(false);
        }
        undo.forget_refusal(&self.0.caller.party, cid).await?;

        // The other peers forget a refusal when they see a new claim.
        let pending = ClaimSize::Pending(self.0.peer.id);
        match self.write_claim(Pin::new(cid), pending).await {
            Ok(_) => self.0.release_pin(cid, Requester::User).await?,
            Err(cause) => debug!(target: "cluster", "others may still list {cid}: {cause}"),
        }
        Ok(true)
    }

    /// Merges the guest's refused pins into a stream in the order of the pinset.
    pub(super) fn with_refused(&self, pins: Items<Pin>) -> Items<Pin> {
        let log = Log::Refused(self.0.caller.party.clone());
        let records = self.0.layer.undo.list(log, None).take(MAX_LISTED_REFUSALS);
        let placed = records.map_ok(|record| (PinSort::Cid.place(&record.pin), record.pin));

        let merged = async move {
            let refused: BTreeMap<_, Pin> = placed.try_collect().await?;
            Ok::<_, Error>(merge(pins, refused))
        };
        stream::once(merged).try_flatten().boxed()
    }

    /// Corrects the statuses of the `whole` pin if the guest's claim is pending or refused.
    pub(super) fn with_measurement(&self, mut info: GlobalPinInfo, whole: &Pin) -> GlobalPinInfo {
        let refusal = self.refusal_of(whole);
        if refusal.is_none() && !self.is_pending(whole) {
            return info;
        }

        for (peer, row) in std::mem::take(&mut info.peer_map).iter() {
            let (status, error) = match &refusal {
                Some(refusal) => (TrackerStatus::PIN_ERROR, refusal.message.clone()),
                None if row.status == TrackerStatus::PINNED => {
                    (TrackerStatus::PINNING, String::new())
                }
                None => (row.status, row.error.clone()),
            };
            let row = PinInfoShort {
                status,
                error,
                ..row.clone()
            };
            info.peer_map.insert(peer.clone(), row);
        }
        info
    }

    /// Like [`Self::with_measurement`], for the count of the `whole` pin among `counts`.
    pub(super) fn correct_count(&self, counts: &mut Vec<ReplicaCount>, whole: &Pin) {
        if let Some(refused) = self.refused_count(whole) {
            counts.retain(|count| count.cid != whole.cid);
            counts.push(refused);
            return;
        }

        let found = counts.iter_mut().find(|count| count.cid == whole.cid);
        if let Some(count) = found.filter(|count| count.n_pinned() > 0 && self.is_pending(whole)) {
            count.confirmed = 0;
            count.unobserved = 0;
            let measurer = self.row_of_this_peer(TrackerStatus::PINNING, String::new());
            count.lacking.push(measurer);
        }
    }

    /// Returns the count of a pin if it has been refused.
    pub(super) fn refused_count(&self, whole: &Pin) -> Option<ReplicaCount> {
        let refusal = self.refusal_of(whole)?;
        let mut count = ReplicaCount::uncounted(whole, String::new());
        count.lacking = vec![self.row_of_this_peer(TrackerStatus::PIN_ERROR, refusal.message)];
        Some(count)
    }

    fn row_of_this_peer(&self, status: TrackerStatus, error: String) -> AuditPeer {
        let mut row = ReplicaReport::new(self.0.peer.id, Replica::Pending, status, error).peer;
        row.peername.clone_from(&self.0.peer.config.peername);
        row
    }

    fn is_pending(&self, whole: &Pin) -> bool {
        self.claim_on(whole).is_some_and(|claim| claim.is_pending())
    }

    fn refusal_of(&self, whole: &Pin) -> Option<Error> {
        match self.claim_on(whole)?.size {
            ClaimSize::Refused(excess) => {
                Some(Error::over_quota(excess.describe(self.0.caller.party.id())))
            }
            _ => None,
        }
    }
}

/// Merges `extra` pins, which are keyed by their places, into a stream in the order of the pinset.
fn merge(pins: Items<Pin>, extra: BTreeMap<Option<Vec<u8>>, Pin>) -> Items<Pin> {
    if extra.is_empty() {
        return pins;
    }

    let steps = stream::try_unfold(Some((pins, extra)), |state| async move {
        let Some((mut pins, mut extra)) = state else {
            return Ok::<_, Error>(None);
        };
        let Some(pin) = pins.try_next().await? else {
            return Ok(Some((Vec::from_iter(extra.into_values()), None)));
        };

        let later = extra.split_off(&PinSort::Cid.place(&pin));
        let due = extra.into_values().chain([pin]).collect();
        Ok(Some((due, Some((pins, later)))))
    });
    let pins = steps.map_ok(|due| stream::iter(due).map(Ok));
    pins.try_flatten().boxed()
}

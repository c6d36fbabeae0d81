//! Keeps an audit from believing every loss in a Go peer's list of statuses.
//!
//! Go lists its direct pins as lost, and also the pins that it makes during the listing. Its status
//! of a single CID is right.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_types::{GlobalPinInfo, PeerId, Pin, PinInfo, TrackerStatus, parse_peer_id};
use net::SharedNetwork;
use net::rpc::Call;
use parking_lot::Mutex;
use state::consensus::Consensus;

use super::status::StatusQueries;
use crate::membership::members::WaitBudget;

/// An audit has a time budget for waiting on untrusted members. Each request adds this much to it.
const TIME_PER_REQUEST: Duration = Duration::from_millis(100);

/// Once this many losses could not be refuted, the audit fails anyway. It then asks only about
/// direct pins, so that a wiped daemon does not cost a request for every pin.
const MAX_UNREFUTED: usize = 16;

/// The checks of one audit.
pub(super) struct ListedLosses {
    network: SharedNetwork,
    consensus: Arc<dyn Consensus>,
    statuses: Arc<StatusQueries>,
    /// The lock is never held across an await.
    untrusted: Mutex<WaitBudget>,
    n_unrefuted: AtomicUsize,
}

impl ListedLosses {
    pub(super) fn new(
        network: &SharedNetwork,
        consensus: &Arc<dyn Consensus>,
        statuses: &Arc<StatusQueries>,
    ) -> Self {
        Self {
            network: Arc::clone(network),
            consensus: Arc::clone(consensus),
            statuses: Arc::clone(statuses),
            untrusted: Mutex::new(WaitBudget::new(TIME_PER_REQUEST)),
            n_unrefuted: AtomicUsize::new(0),
        }
    }

    /// Replaces each doubtful loss in `info` with the status that its peer reports when asked.
    pub(super) async fn recheck(&self, pin: &Pin, info: &mut GlobalPinInfo) {
        let peers: Vec<PeerId> = info
            .peer_map
            .iter()
            .filter(|(_, short)| short.status == TrackerStatus::UNEXPECTEDLY_UNPINNED)
            .filter_map(|(id, _)| parse_peer_id(id).ok())
            .filter(|peer| self.is_doubtful(pin, peer))
            .collect();

        for peer in peers {
            let row = Box::pin(self.ask(pin, peer)).await;
            let status = row.as_ref().map(|row| row.short.status);
            if status != Some(TrackerStatus::PINNED) {
                self.n_unrefuted.fetch_add(1, Ordering::Relaxed);
            }

            // A recursive pin that really is lost keeps the status of the list.
            let is_better = pin.max_depth == 0 || status == Some(TrackerStatus::PINNED);
            if is_better && let Some(row) = row {
                info.add_view(&peer, row.short);
            }
        }
    }

    fn is_doubtful(&self, pin: &Pin, peer: &PeerId) -> bool {
        if *peer == self.network.local_peer() {
            return false;
        }

        let may_run_go = !self.network.speaks(peer, wire::tokens::PROTOCOL);
        let is_worth_asking = self.n_unrefuted.load(Ordering::Relaxed) < MAX_UNREFUTED;
        pin.max_depth == 0 || may_run_go && is_worth_asking
    }

    async fn ask(&self, pin: &Pin, peer: PeerId) -> Option<PinInfo> {
        let request = self.statuses.request_row(peer, Call::Status, &pin.cid);
        if self.consensus.is_trusted(&peer) {
            return request.await.ok();
        }

        let mut budget = *self.untrusted.lock();
        let row = budget.wait(request).await;
        *self.untrusted.lock() = budget;
        row?.ok()
    }
}

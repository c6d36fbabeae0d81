//! Collects the pins that a working member keeps failing to get, as after the loss of one of its
//! disks. All members share their repair, like that of an offline peer's pins.
//!
//! Each peer numbers its failures. Its placement report has the latest number that matters, and the
//! others then ask for the pins that they have not seen yet.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::go::time::Time;
use cluster_types::{Cid, PeerId, parse_cid};
use members::Uptime;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracker::FailureCursor;
use wire::custody::Failures;
use wire::replicas::Reason;

use super::context::Context;
use super::controller::MAX_ATTEMPTS;
use super::probe::BATCH_TIMEOUT;
use super::queries::FailuresAfter;

/// Number of failures that one page covers.
const PAGE_FAILURES: usize = 512;

/// Maximum number of replicas that wait for this peer's turn. Further ones are asked for later.
const MAX_PENDING: usize = 20_000;

/// Maximum number of pages that are read from one member at a time.
const MAX_PAGES: usize = MAX_PENDING / PAGE_FAILURES;

/// For how many ping intervals the report names a failure, in addition to the time for which some
/// are still pending.
const PINGS_PER_ANNOUNCEMENT: u32 = 4;

/// The failed replicas that this peer knows of. No lock is held across an await.
#[derive(Default)]
pub(super) struct FailedReplicas {
    /// For each member, the number of the last failure that has been collected.
    cursors: Mutex<BTreeMap<PeerId, u64>>,
    /// The replicas that have not been submitted yet, each with the time of its collection.
    pending: Mutex<BTreeMap<(Cid, PeerId), Uptime>>,
    /// The number of this peer's latest failure that needs a repair, and when it was found.
    own: Mutex<Option<(u64, Uptime)>>,
}

impl FailedReplicas {
    /// Returns the number for this peer's placement report, while it is news.
    pub(super) fn announcement(&self, context: &Context) -> Option<u64> {
        let (number, found_at) = (*self.own.lock())?;
        let lifetime = context.config.monitor_ping_interval.to_std() * PINGS_PER_ANNOUNCEMENT;
        let is_news = context.membership.uptime() < found_at + lifetime;
        (is_news || !self.pending.lock().is_empty()).then_some(number)
    }

    /// Asks this peer and the members that announce failures for their new ones.
    pub(super) async fn collect(&self, context: &Context) {
        let own = (context.peer, context.tracker.last_failure().n_failures());
        let mut announced = context.reports.last_failures();
        announced.push(own);
        self.cursors
            .lock()
            .retain(|peer, _| !context.membership.is_missing(peer));

        for (peer, last) in announced {
            self.collect_from(context, peer, last).await;
        }
    }

    async fn collect_from(&self, context: &Context, peer: PeerId, last: u64) {
        let mut cursor = self.cursors.lock().get(&peer).copied().unwrap_or(0);
        // The numbers begin again after a restart.
        if last < cursor {
            cursor = 0;
        }

        for _ in 0..MAX_PAGES {
            if cursor >= last || self.pending.lock().len() >= MAX_PENDING {
                break;
            }
            let Some(page) = ask(context, peer, cursor).await else {
                break;
            };

            // A page without progress has reached the end.
            cursor = if page.last > cursor {
                page.last.min(last)
            } else {
                last
            };
            self.add(context, peer, &page, cursor);
        }
        self.cursors.lock().insert(peer, cursor);
    }

    fn add(&self, context: &Context, peer: PeerId, page: &Failures, number: u64) {
        let now = context.membership.uptime();
        if peer == context.peer && !page.cids.is_empty() {
            *self.own.lock() = Some((number, now));
            context.report_due.notify_one();
        }

        let cids = page.cids.iter().take(PAGE_FAILURES);
        let mut pending = self.pending.lock();
        for cid in cids.filter_map(|cid| parse_cid(cid).ok()) {
            pending.entry((cid, peer)).or_insert(now);
        }
    }

    /// Removes and returns the replicas for which `is_due` is true. It gets the pin, its failing
    /// peer, and for how long this peer has known of the failure.
    pub(super) fn take(
        &self,
        now: Uptime,
        is_due: impl Fn(&Cid, &PeerId, Duration) -> bool,
    ) -> Vec<(Cid, PeerId)> {
        let mut pending = self.pending.lock();
        let due = pending.extract_if(.., |(cid, peer), at| {
            is_due(cid, peer, now.saturating_sub(*at))
        });
        due.map(|(replica, _)| replica).collect()
    }
}

async fn ask(context: &Context, peer: PeerId, after: u64) -> Option<Failures> {
    if peer == context.peer {
        return Some(own(context, after));
    }

    let response = timeout(BATCH_TIMEOUT, context.query(peer, FailuresAfter(after)));
    response.await.ok()?.ok()
}

/// Returns a page of the pins that this peer has been failing to fetch for at least the grace
/// period, or that its lower cluster has lost.
pub(super) fn own(context: &Context, after: u64) -> Failures {
    let grace = context.membership.detector().base_grace();
    let grace = i64::try_from(grace.as_nanos()).unwrap_or(i64::MAX);
    let now = Time::now().unix_nanos();
    let failures = context
        .tracker
        .failing_after(FailureCursor::after(after), PAGE_FAILURES);

    let mut page = Failures::default();
    for failing in failures {
        let failed_for = now.saturating_sub(failing.since.unix_nanos());
        let keeps_failing = failing.n_failures >= MAX_ATTEMPTS && failed_for >= grace;
        if failing.could_move && (keeps_failing || failing.class == Reason::LostBelow) {
            page.cids.push(failing.cid.to_string());
        }
        page.last = failing.mark.n_failures();
    }
    page
}

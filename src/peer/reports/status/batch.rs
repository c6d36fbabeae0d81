//! The statuses of a few dozen given pins, with one request to each of their peers.
//!
//! A list consists of many such batches. A peer that has failed slowly is left out of the next ones
//! (a circuit breaker), or each would wait for it again.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use cluster_api::Result;
use cluster_types::{Cid, GlobalPinInfo, PeerId, PinInfo, TrackerStatus};
use futures::{StreamExt as _, future, stream};
use net::rpc::Call;
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::replicas::MAX_ASKED;
use wire::status_page::Request;

use super::{RowError, StatusQueries};
use crate::membership::members::REQUEST_TIMEOUT;

/// Pins with more excess bytes are asked about singly, which keeps the responses small.
const MAX_EXCESS_BYTES: usize = 8 << 10;

/// The rows that members have already sent. Any other row needs a request of its own.
pub(super) type Prefetched = HashMap<(PeerId, Cid), Result<PinInfo, RowError>>;

/// Maximum number of concurrent requests to a peer that must be asked about each pin.
const MAX_SINGLE_REQUESTS: usize = 16;

/// A failure is slow if it took this long. The peer is then left out for the second time.
const SLOW_AFTER: Duration = Duration::from_millis(500);
const LEFT_OUT_FOR: Duration = Duration::from_secs(5);

/// The recent slow failures. The lock is never held across an await.
#[derive(Default)]
pub(super) struct Breakers(Mutex<HashMap<PeerId, (Instant, RowError)>>);

impl Breakers {
    fn failure_of(&self, peer: &PeerId) -> Option<RowError> {
        let mut failures = self.0.lock();
        failures.retain(|_, (at, _)| at.elapsed() < LEFT_OUT_FOR);
        failures.get(peer).map(|(_, cause)| cause.clone())
    }
}

impl StatusQueries {
    pub async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        let asked = if local { &[] } else { cids };
        let (own, prefetched) = tokio::join!(self.tracker.statuses(cids), self.prefetch(asked));

        let statuses = own
            .into_iter()
            .map(|own| self.status_with(own.cid, local, future::ready(own), &prefetched));
        future::join_all(statuses).await
    }

    /// Asks the other allocated peers. A local error is left to the lookup of each pin.
    async fn prefetch(&self, cids: &[Cid]) -> Prefetched {
        if cids.len() < 2 || self.config.follower_mode {
            return Prefetched::new();
        }

        let Ok(roster) = self.members.roster().await else {
            return Prefetched::new();
        };
        let mut asked = BTreeMap::<PeerId, Vec<Cid>>::new();
        for cid in cids.iter().take(MAX_ASKED) {
            let Ok(Some(pin)) = self.reader.get_local(cid) else {
                continue;
            };
            if pin.excess_bytes() > MAX_EXCESS_BYTES {
                continue;
            }

            let allocated = pin.allocations.as_deref().unwrap_or_default();
            let holders = if pin.is_pin_everywhere() {
                &roster.present
            } else {
                allocated
            };
            for peer in holders {
                asked.entry(*peer).or_default().push(*cid);
            }
        }
        asked.remove(&self.peer);

        let requests = asked
            .into_iter()
            .map(|(peer, cids)| self.rows_of(peer, cids));
        let responses = future::join_all(requests).await;
        responses.into_iter().flatten().collect()
    }

    async fn rows_of(&self, peer: PeerId, cids: Vec<Cid>) -> Prefetched {
        let mut rows = Vec::new();
        let mut failure = self.breakers.failure_of(&peer);
        if failure.is_none() {
            let began = Instant::now();
            failure = self.request_batch(peer, &cids, &mut rows).await.err();
            if let Some(cause) = failure.clone().filter(|_| began.elapsed() >= SLOW_AFTER) {
                self.breakers.0.lock().insert(peer, (Instant::now(), cause));
            }
        }

        let mut prefetched = Prefetched::new();
        if let Some(cause) = failure {
            prefetched.extend(cids.iter().map(|cid| ((peer, *cid), Err(cause.clone()))));
        }
        prefetched.extend(rows.into_iter().map(|row| ((peer, row.cid), Ok(row))));
        prefetched
    }

    /// Adds a peer's statuses of `cids` to `rows`, until it or its daemon fails.
    async fn request_batch(
        &self,
        peer: PeerId,
        cids: &[Cid],
        rows: &mut Vec<PinInfo>,
    ) -> Result<(), RowError> {
        let request = Request::Cids(cids.to_vec());
        if self.may_offer_pages(&peer)
            && let Some(page) = self
                .request_page(peer, &request, Some(REQUEST_TIMEOUT))
                .await?
        {
            *rows = page.rows;
            return rows.iter().try_for_each(check_daemon);
        }

        let mut responses = stream::iter(cids.to_vec())
            .map(|cid| async move { self.request_row(peer, Call::Status, &cid).await })
            .buffer_unordered(MAX_SINGLE_REQUESTS);
        while let Some(row) = responses.next().await {
            let row = row?;
            check_daemon(&row)?;
            rows.push(row);
        }
        Ok(())
    }
}

/// Fails if a row says that its peer could not ask its daemon.
fn check_daemon(row: &PinInfo) -> Result<(), RowError> {
    if row.short.status == TrackerStatus::CLUSTER_ERROR {
        return Err(RowError::failed(&row.short.error));
    }
    Ok(())
}

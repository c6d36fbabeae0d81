//! The statuses of a few dozen given pins, with one request to each of their peers.

use std::collections::{BTreeMap, HashMap};

use cluster_api::Result;
use cluster_types::{Cid, GlobalPinInfo, PeerId, PinInfo};
use futures::future;
use wire::replicas::MAX_ASKED;
use wire::status_page::Request;

use super::{RowError, StatusQueries};
use crate::cluster::membership::members::REQUEST_TIMEOUT;

/// Pins with more excess bytes are asked about singly, which keeps the responses small.
const MAX_EXCESS_BYTES: usize = 8 << 10;

/// The rows that members have already sent. Any other row needs a request of its own.
pub(super) type Prefetched = HashMap<(PeerId, Cid), Result<PinInfo, RowError>>;

impl StatusQueries {
    pub(crate) async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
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

        let members = self.members.visible_members().await.unwrap_or_default();
        let mut asked = BTreeMap::<PeerId, Vec<Cid>>::new();
        for cid in cids.iter().take(MAX_ASKED) {
            let Ok(Some(pin)) = self.reader.get_local(cid) else {
                continue;
            };
            if pin.excess_bytes() > MAX_EXCESS_BYTES {
                continue;
            }
            for peer in members.iter().filter(|peer| !pin.is_remote(peer)) {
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
        if !self.may_offer_pages(&peer) {
            return Prefetched::new();
        }

        let request = Request::Cids(cids.clone());
        match self
            .request_page(peer, &request, Some(REQUEST_TIMEOUT))
            .await
        {
            Ok(page) => {
                let rows = page.unwrap_or_default().rows.into_iter();
                rows.map(|row| ((peer, row.cid), Ok(row))).collect()
            }
            Err(cause) => cids
                .iter()
                .map(|cid| ((peer, *cid), Err(cause.clone())))
                .collect(),
        }
    }
}

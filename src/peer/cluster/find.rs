//! Finding pins: by a query, and by their expiry.

use cluster_compat::api::{ClusterApi as _, Error, Items, Result, page_among};
use cluster_compat::go::time::Time;
use cluster_compat::types::{Page, Pin, PinQuery, PinSort, PinTypes};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};

use super::{Cluster, failed};

/// Pins read at a time while expired ones are looked for.
const PAGE_PINS: usize = 100;

impl Cluster {
    /// A page of a query: of the index, or while that is built of the whole pinset.
    pub(super) async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        match self.indexed(&query).await? {
            Some(page) => Ok(page),
            None => page_among(self.allocations(query.types), &query).await,
        }
    }

    /// The same; `None` while there is no index.
    async fn indexed(&self, query: &PinQuery) -> Result<Option<Page<Pin>>> {
        let (pinset, query) = (self.inner.consensus.pinset(), query.clone());
        let found = tokio::task::spawn_blocking(move || pinset.find(&query)).await;
        found.map_err(|cause| Error::internal(cause.to_string()))?.map_err(|cause| match cause {
            state::Error::Query(cause) => Error::bad_request(cause),
            cause => failed(cause),
        })
    }

    /// The pins that expired before a time, the earliest first; while there is no index in the order of the pinset.
    pub(super) fn expired(&self, now: Time) -> Items<Pin> {
        let cluster = self.clone();
        let first = PinQuery { sort: Some(PinSort::Expires), limit: Some(PAGE_PINS), ..PinQuery::default() };
        let pages = stream::try_unfold(Some(first), move |query| {
            let cluster = cluster.clone();
            async move {
                let Some(query) = query else { return Ok(None) };
                let Some(page) = cluster.indexed(&query).await? else {
                    return Ok(Some((cluster.allocations(PinTypes::ALL), None)));
                };
                let is_over = page.items.last().is_some_and(|pin| !pin.is_expired_at(now));
                let next = page.next.filter(|_| !is_over).map(|cursor| PinQuery { cursor, ..query });
                let pins: Items<Pin> = stream::iter(page.items.into_iter().map(Ok)).boxed();
                Ok::<_, Error>(Some((pins, next)))
            }
        });
        pages.try_flatten().try_filter(move |pin| future::ready(pin.is_expired_at(now))).boxed()
    }
}

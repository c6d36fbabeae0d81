//! Queries of the pinset: `GET /allocations` and `GET /pins` with conditions, an order, or pages.
//!
//! A page is read whole before its head is sent, which names the next one; a list without a limit is sent page by page
//! as it is read.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, future, stream};
use http::HeaderValue;

use super::error::{Failure, document};
use super::{Answer, Call};
use crate::api::{ClusterApi, Error, Items, Result};
use crate::http::respond::{self, X_NEXT_CURSOR};
use crate::types::{Cid, Document, GlobalPinInfo, Page, Pin, PinQuery, PinTypes, Shortlist, TrackerStatus};

/// Pins read at a time for a list without a limit.
const PAGE_PINS: usize = 1000;

/// CIDs of one request whose status is requested at a time.
const BATCH_PINS: usize = 64;

/// Pins with a status from which it is not rare: 2 MiB of CIDs, whose pins are read for each page.
const MAX_CANDIDATES: usize = 20_000;

/// Pins whose status is requested, for one page of those that a filter leaves.
const MAX_LOOKED_AT: usize = 10_000;

/// The query of a request, if it is one.
pub(super) fn of(call: &Call) -> std::result::Result<Option<PinQuery>, Failure> {
    PinQuery::from_query(&call.query).map_err(Failure::bad_request)
}

/// `GET /allocations` with a query.
pub(super) async fn pins(call: Call, query: PinQuery, types: PinTypes) -> Answer {
    let (source, query) = (Source { api: call.api, candidates: None }, PinQuery { types, ..query });
    if query.limit.is_some() {
        let page = source.page(query).await?;
        return Ok(answer(stream_of(page.items), page.next).await);
    }
    Ok(answer(source.every_page(query).map_ok(stream_of).try_flatten().boxed(), None).await)
}

/// `GET /pins` with a query: the pins that match, with their statuses.
pub(super) async fn statuses(call: Call, mut query: PinQuery, filter: TrackerStatus) -> Answer {
    let (is_local, api) = (call.is_local(), call.api);
    let source =
        Source { candidates: candidates(&*api, &query, filter, is_local).await?, api: Arc::clone(&api) };
    let infos_of = move |pins: Vec<Pin>| statuses_of(Arc::clone(&api), &pins, filter, is_local);
    let Some(limit) = query.limit else {
        return Ok(answer(source.every_page(query).map_ok(infos_of).try_flatten().boxed(), None).await);
    };
    let (mut infos, mut n_looked_at) = (Vec::new(), 0);
    loop {
        let page = source.page(PinQuery { limit: Some(limit - infos.len()), ..query.clone() }).await?;
        n_looked_at += page.items.len();
        infos.extend(infos_of(page.items).collect::<Vec<_>>().await);
        match page.next {
            Some(cursor) if infos.len() < limit && n_looked_at < MAX_LOOKED_AT => query.cursor = cursor,
            next => return Ok(answer(stream::iter(infos).boxed(), next).await),
        }
    }
}

/// The CIDs with a status that few pins have, where the conditions alone leave many: one list has them sooner than a request
/// for each pin.
async fn candidates(
    api: &dyn ClusterApi,
    query: &PinQuery,
    filter: TrackerStatus,
    is_local: bool,
) -> Result<Option<Arc<[Cid]>>> {
    // a list has no pins of a peer that does not answer, and the search for a text has an order of its own
    let is_common = filter.matches(TrackerStatus::PINNED.union(TrackerStatus::REMOTE));
    if is_common || filter == TrackerStatus::CLUSTER_ERROR || (!query.text.is_empty() && query.sort.is_none())
    {
        return Ok(None);
    }
    // lost pins take the daemon's whole list; the others are in the peers' tables
    let n_many = if filter.matches(TrackerStatus::UNEXPECTEDLY_UNPINNED) { MAX_LOOKED_AT } else { PAGE_PINS };
    let first = PinQuery { limit: Some(n_many), cursor: String::new(), ..query.clone() };
    if api.find_pins(first).await?.next.is_none() {
        return Ok(None);
    }
    let listed = api.status_all(filter, is_local).try_filter_map(|info| future::ok(info.cid));
    let cids: Vec<Cid> = listed.take(MAX_CANDIDATES).try_collect().await?;
    Ok((cids.len() < MAX_CANDIDATES).then(|| cids.into()))
}

/// The statuses of pins that a filter leaves, in their order.
fn statuses_of(
    api: Arc<dyn ClusterApi>,
    pins: &[Pin],
    filter: TrackerStatus,
    is_local: bool,
) -> Items<GlobalPinInfo> {
    let batches: Vec<Vec<Cid>> =
        pins.chunks(BATCH_PINS).map(|pins| pins.iter().map(|pin| pin.cid).collect()).collect();
    let infos = stream::iter(batches).then(move |cids| {
        let api = Arc::clone(&api);
        async move { stream::iter(api.statuses(&cids, is_local).await) }
    });
    infos.flatten().try_filter_map(move |info| future::ok(filtered(info, filter))).boxed()
}

/// What a filter leaves of a status, as lists have it: the peers that match, if there are any.
fn filtered(mut info: GlobalPinInfo, filter: TrackerStatus) -> Option<GlobalPinInfo> {
    if filter != TrackerStatus::UNDEFINED {
        info.peer_map.retain(|_, row| row.status.matches(filter));
    }
    (!info.peer_map.is_empty()).then_some(info)
}

fn stream_of(pins: Vec<Pin>) -> Items<Pin> {
    stream::iter(pins.into_iter().map(Ok)).boxed()
}

/// Where the pins of a query come from: some candidates, or else the pinset. Both take the same cursors.
#[derive(Clone)]
struct Source {
    api: Arc<dyn ClusterApi>,
    candidates: Option<Arc<[Cid]>>,
}

impl Source {
    async fn page(&self, query: PinQuery) -> Result<Page<Pin>> {
        let Some(candidates) = &self.candidates else { return self.api.find_pins(query).await };
        let mut shortlist = Shortlist::new(&query).map_err(Error::bad_request)?;
        for cid in candidates.iter() {
            match self.api.allocation(*cid).await {
                Ok(pin) => shortlist.push(pin),
                // it is being unpinned
                Err(error) if error == Error::not_found() => {}
                Err(error) => return Err(error),
            }
            tokio::task::consume_budget().await;
        }
        Ok(shortlist.finish())
    }

    /// The pages of a query, one after another.
    fn every_page(self, query: PinQuery) -> Items<Vec<Pin>> {
        let pages = stream::try_unfold(Some(query.cursor.clone()), move |cursor| {
            let (source, query) = (self.clone(), query.clone());
            async move {
                let Some(cursor) = cursor else { return Ok(None) };
                let page = source.page(PinQuery { limit: Some(PAGE_PINS), cursor, ..query }).await?;
                Ok(Some((page.items, page.next)))
            }
        });
        pages.boxed()
    }
}

async fn answer<T: Document + Send + 'static>(items: Items<T>, next: Option<String>) -> respond::Response {
    let mut response = respond::stream(items, document).await;
    if let Some(next) = next.and_then(|next| HeaderValue::try_from(next).ok()) {
        response.headers_mut().insert(X_NEXT_CURSOR, next);
    }
    response
}

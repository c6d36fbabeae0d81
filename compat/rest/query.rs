//! Pinset queries: `GET /allocations` and `GET /pins` with filters, sorting or pagination.
//!
//! A page is read completely before the response starts, because a header carries the cursor of the
//! next page. A list without a limit is read and streamed page by page.

use std::sync::Arc;

use cluster_api::{ClusterApi, Code, Error, Items, Result};
use cluster_http::respond::{self, X_FILTERED, X_NEXT_CURSOR};
use cluster_types::{
    Cid, Document, FilePin, FileQuery, GlobalPinInfo, MAX_PAGE_EXCESS_BYTES, Page, Pin, PinQuery,
    PinTypes, Shortlist, TrackerStatus,
};
use futures::{StreamExt, TryStreamExt, future, stream};
use http::HeaderValue;

use super::error::{Failure, document};
use super::{Answer, Call};

/// Number of pins read from the pinset at a time while streaming a list that has no limit.
pub(super) const PAGE_PINS: usize = 1000;

/// Number of CIDs whose statuses are requested from the cluster in one call.
const BATCH_PINS: usize = 64;

/// A query that filters by status can first list all CIDs with that status and search only those.
/// It does so only if there are fewer than this many, because the list takes up to 2 MiB and each
/// CID is looked up for every page.
const MAX_CANDIDATES: usize = 20_000;

/// Maximum number of pins whose status is checked to fill one page of a status-filtered list.
const MAX_SCANNED_PINS: usize = 10_000;

/// Parses the request's pinset query. Returns `None` if the request has no query parameters.
pub(super) fn of(call: &Call) -> std::result::Result<Option<PinQuery>, Failure> {
    PinQuery::from_query(&call.query).map_err(Failure::bad_request)
}

/// Handles `GET /allocations` with a query.
pub(super) async fn pins(call: Call, query: PinQuery, types: PinTypes) -> Answer {
    let source = Source {
        api: call.api,
        candidates: None,
    };
    let query = PinQuery { types, ..query };

    if query.limit.is_some() {
        let page = source.page(query).await?;
        return Ok(page_response(stream_of(page.items), page.next).await);
    }

    let pins = source.every_page(query).map_ok(stream_of).try_flatten();
    Ok(page_response(pins.boxed(), None).await)
}

/// Handles `GET /pins` with a query, returning the statuses of the matching pins.
pub(super) async fn statuses(call: Call, mut query: PinQuery, filter: TrackerStatus) -> Answer {
    let is_local = call.is_local();
    let api = call.api;
    let source = Source {
        candidates: candidates(&*api, &query, filter, is_local).await?,
        api: Arc::clone(&api),
    };
    let infos_of = move |pins: Vec<Pin>| statuses_of(Arc::clone(&api), &pins, filter, is_local);

    let Some(limit) = query.limit else {
        let infos = source.every_page(query).map_ok(infos_of).try_flatten();
        return Ok(page_response(infos.boxed(), None).await);
    };

    // The status filter drops pins, so it can take several pages of pins to fill one of statuses.
    let mut infos = Vec::<Result<GlobalPinInfo>>::new();
    let mut n_scanned = 0;
    loop {
        let remainder = PinQuery {
            limit: Some(limit - infos.len()),
            ..query.clone()
        };
        let page = source.page(remainder).await?;
        n_scanned += page.items.len();
        infos.extend(infos_of(page.items).collect::<Vec<_>>().await);

        let n_excess_bytes: usize = infos
            .iter()
            .flatten()
            .map(GlobalPinInfo::excess_bytes)
            .sum();
        let has_space = infos.len() < limit && n_excess_bytes < MAX_PAGE_EXCESS_BYTES;
        match page.next {
            Some(cursor) if has_space && n_scanned < MAX_SCANNED_PINS => query.cursor = cursor,
            next => return Ok(page_response(stream::iter(infos).boxed(), next).await),
        }
    }
}

/// Optimisation for a query with a rare status: returns all CIDs that have the status, which is
/// faster than looking up the status of every pin that the other filters match. Returns `None` if
/// the status is common or the other filters match few pins.
async fn candidates(
    api: &dyn ClusterApi,
    query: &PinQuery,
    filter: TrackerStatus,
    is_local: bool,
) -> Result<Option<Arc<[Cid]>>> {
    // The shortcut of listing CIDs by status does not work in two cases: that list omits the pins
    // of unreachable peers (`cluster_error`), and a text search has its own result order.
    let is_common = filter.matches(TrackerStatus::PINNED.union(TrackerStatus::REMOTE));
    let is_ranked_by_text = !query.text.is_empty() && query.sort.is_none();
    if is_common || filter == TrackerStatus::CLUSTER_ERROR || is_ranked_by_text {
        return Ok(None);
    }

    // Listing CIDs by status usually reads only the pin trackers' tables. For
    // `unexpectedly_unpinned` it needs the IPFS daemon's full pin list, so it pays off only if the
    // query matches more pins.
    let threshold = if filter.matches(TrackerStatus::UNEXPECTEDLY_UNPINNED) {
        MAX_SCANNED_PINS
    } else {
        PAGE_PINS
    };
    let first = PinQuery {
        limit: Some(threshold),
        cursor: String::new(),
        ..query.clone()
    };
    if api.find_pins(first).await?.next.is_none() {
        return Ok(None);
    }

    let listed = api
        .status_all(filter, is_local)
        .try_filter_map(|info| future::ok(info.cid));
    // If a member has failed, the status of each pin shows whether that matters.
    let Ok(cids) = listed.take(MAX_CANDIDATES).try_collect::<Vec<Cid>>().await else {
        return Ok(None);
    };
    Ok((cids.len() < MAX_CANDIDATES).then(|| cids.into()))
}

/// Streams the statuses of `pins` that match `filter`, in the order of `pins`.
fn statuses_of(
    api: Arc<dyn ClusterApi>,
    pins: &[Pin],
    filter: TrackerStatus,
    is_local: bool,
) -> Items<GlobalPinInfo> {
    let batches: Vec<Vec<Cid>> = pins
        .chunks(BATCH_PINS)
        .map(|pins| pins.iter().map(|pin| pin.cid).collect())
        .collect();

    let asking = Arc::clone(&api);
    let infos = stream::iter(batches).then(move |cids| {
        let api = Arc::clone(&asking);
        async move { stream::iter(api.statuses(&cids, is_local).await) }
    });
    cluster_api::listing::filter_statuses(api, infos.flatten().boxed(), filter)
}

fn stream_of(pins: Vec<Pin>) -> Items<Pin> {
    stream::iter(pins.into_iter().map(Ok)).boxed()
}

/// The pins that a query searches: a list of CIDs preselected by status, or else the whole pinset.
/// Page cursors work for both.
#[derive(Clone)]
struct Source {
    api: Arc<dyn ClusterApi>,
    candidates: Option<Arc<[Cid]>>,
}

impl Source {
    async fn page(&self, query: PinQuery) -> Result<Page<Pin>> {
        let Some(candidates) = &self.candidates else {
            return self.api.find_pins(query).await;
        };

        match self.page_of_files(candidates, &query).await {
            // A remote or fake cluster has no file names to match.
            Err(error) if error.is_not_found() => {}
            page => return page,
        }

        let mut shortlist = Shortlist::new(&query).map_err(Error::bad_request)?;
        for cid in candidates.iter() {
            match self.api.allocation(*cid).await {
                Ok(pin) => shortlist.push(pin),
                // The CID still has a status because it is being unpinned, but it has already left
                // the pinset.
                Err(error) if error.code == Code::PinNotFound => {}
                Err(error) => return Err(error),
            }
            tokio::task::consume_budget().await;
        }
        Ok(shortlist.finish())
    }

    /// Searches the candidates, with their file names.
    async fn page_of_files(&self, candidates: &[Cid], query: &PinQuery) -> Result<Page<Pin>> {
        let mut shortlist = Shortlist::new(query).map_err(Error::bad_request)?;
        let files = self.api.files()?;
        let conditions = FileQuery::from(query.clone());

        for cids in candidates.chunks(BATCH_PINS) {
            for found in files.files_of(cids.to_vec()).await? {
                if conditions.matches(&found.pin, &found.file) {
                    shortlist.push_matching(found.pin);
                }
            }
        }
        Ok(shortlist.finish())
    }

    /// Streams all pages of a query.
    fn every_page(self, query: PinQuery) -> Items<Vec<Pin>> {
        // A search in files would also match the text against their names.
        let is_plain = self.candidates.is_none() && query.text.is_empty();
        let files = self.api.files().ok().filter(|_| is_plain);
        if let Some(pages) = files.and_then(|files| files.every_page(&query.clone().into())) {
            let pins_of = |page: Vec<FilePin>| page.into_iter().map(|file| file.pin).collect();
            return pages.map_ok(pins_of).boxed();
        }

        let pages = stream::try_unfold(Some(query.cursor.clone()), move |cursor| {
            let source = self.clone();
            let query = query.clone();
            async move {
                let Some(cursor) = cursor else {
                    return Ok(None);
                };

                let next_query = PinQuery {
                    limit: Some(PAGE_PINS),
                    cursor,
                    ..query
                };
                let page = source.page(next_query).await?;
                Ok(Some((page.items, page.next)))
            }
        });
        pages.boxed()
    }
}

pub(super) async fn page_response<T: Document + Send + 'static>(
    items: Items<T>,
    next: Option<String>,
) -> respond::Response {
    let mut response = respond::stream(items, document).await;
    response
        .headers_mut()
        .insert(X_FILTERED, HeaderValue::from_static("true"));
    if let Some(next) = next.and_then(|next| HeaderValue::try_from(next).ok()) {
        response.headers_mut().insert(X_NEXT_CURSOR, next);
    }
    response
}

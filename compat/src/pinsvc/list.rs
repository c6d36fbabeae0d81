//! `GET /pins`: filtering, ordering and pagination.
//!
//! ```text
//! cid=…                               ──► look up each CID and apply the filters
//! before=… of a cached listing        ──► look up only the pins of the next page
//! selective name, meta or time filter ──► search the index, then look up each match
//! otherwise, scan all statuses        ─┬► count, return the newest, cache the keys of later pages
//!                                      └► limit above MAX_PAGE: scan again and stream the results
//! ```
//!
//! - Memory holds one page and the sort keys of later pages, never all pins.
//! - Pages are ordered newest first, and a page never repeats pins of the previous page.

use std::cmp::Reverse;
use std::time::Instant;

use bytes::Bytes;
use cluster_api::Items;
use cluster_http::respond::{self, Body, BodyError, Coalesce, Response};
use cluster_types::go::json;
use cluster_types::go::time::Time;
use cluster_types::internal::FirstPage;
use cluster_types::{Cid, MAX_PAGE_PINS, Multiaddr, PinQuery, TrackerStatus};
use futures::{StreamExt, TryStreamExt, future, stream};
use http::StatusCode;
use http_body::Frame;

use super::convert::{is_listed, list_time, to_pin_status};
use super::error::Failure;
use super::lookup::{Found, Lookup};
use super::page_cache::{CachedListing, MAX_CACHED_KEYS, SortKey, TopK};
use super::types::{Filters, ListOptions, PinList, PinStatus};
use super::{Answer, Call, Shared, delegates};

/// Maximum number of concurrent status lookups per request.
const MAX_CONCURRENT: usize = 64;

/// Maximum size of a page built in memory. It is also the largest limit that the API specification
/// allows.
const MAX_PAGE: usize = 1000;

/// Pins with more excess bytes are listed only by a scan, which bounds the size of a page, and
/// never from cached keys.
const MAX_CACHED_EXCESS_BYTES: usize = 4096;

/// Cost of looking up one pin's status, relative to the cost per pin of a full scan.
const LOOKUP_COST: usize = 8;

/// Handles `GET /pins`: lists the pins that match the request's filters.
pub(super) async fn list(call: Call) -> Answer {
    let mut options = ListOptions::from_query(&call.query).map_err(Failure::bad_request)?;
    let shared = &call.shared;
    let lookup = &call.lookup;
    options.filters.party = Some(lookup.party.clone());

    if !options.cids.is_empty() {
        return Ok(page_response(shared, list_cids(lookup, &options).await?).await);
    }

    let page_size = usize::try_from(options.limit).unwrap_or(usize::MAX);
    if (1..=MAX_PAGE).contains(&page_size)
        && let Some(cached) = shared
            .cache
            .take(&options.filters, options.before, Instant::now())
    {
        // Replace `before` by the exact time at which the previous page ended, because the client
        // may have truncated that time.
        options.before = cached.boundary;
        let is_cheaper_than_scan = cached.n_left > (page_size * LOOKUP_COST) as u64;
        if is_cheaper_than_scan
            && let Some(page) = next_page(shared, lookup, &options, cached, page_size).await?
        {
            return Ok(page_response(shared, page).await);
        }
    }

    let found = search(shared, lookup, &options, page_size).await?;
    if page_size > MAX_PAGE && found.count > MAX_PAGE as u64 {
        let local = delegates::local(shared).await;
        return Ok(stream_list(lookup, &options, &found, local));
    }

    let page = PinList {
        count: found.count,
        results: found.results,
    };
    Ok(page_response(shared, page).await)
}

async fn page_response(shared: &Shared, mut page: PinList) -> Response {
    delegates::fill(shared, &mut page.results).await;
    respond::json(StatusCode::OK, &page)
}

/// Lists the requested CIDs that match all filters, newest first.
async fn list_cids(lookup: &Lookup, options: &ListOptions) -> Result<PinList, Failure> {
    let statuses = stream::iter(options.cids.iter().copied()).map(|cid| async move {
        let found = lookup.status(cid).await?;
        Ok::<_, Failure>(
            found.and_then(|found| entry(cid, found, &options.filters, options.before)),
        )
    });
    let mut statuses = statuses.buffered(MAX_CONCURRENT);

    let mut results = Vec::<PinStatus>::new();
    let mut failures = Vec::new();
    while let Some(item) = statuses.next().await {
        match item {
            Ok(status) => results.extend(status),
            Err(failure) => failures.push(failure),
        }
    }

    let page_size = usize::try_from(options.limit).unwrap_or(usize::MAX);
    results.sort_by_key(|status| Reverse((status.created, status.request_id)));
    results.dedup_by_key(|status| status.request_id);
    let count = (results.len() + failures.len()) as u64;

    // A request with `limit=0` wants only the count, so failed lookups do not fail it.
    if page_size > 0
        && let Some(failure) = Failure::joined(failures)
    {
        return Err(failure);
    }

    results.truncate(page_size);
    Ok(PinList { count, results })
}

/// Builds the next page of a cached listing by looking up only its pins. Returns `None` if too few
/// keys are cached.
async fn next_page(
    shared: &Shared,
    lookup: &Lookup,
    options: &ListOptions,
    mut list: CachedListing,
    page_size: usize,
) -> Result<Option<PinList>, Failure> {
    let mut results: Vec<PinStatus> = Vec::new();
    while results.len() < page_size {
        let n_next = list.next.len().min(page_size - results.len());
        if n_next == 0 {
            break;
        }

        let next: Vec<SortKey> = list.next.drain(..n_next).collect();
        let boundary = list.boundary;
        let mut statuses = stream::iter(next)
            .map(|(_, cid)| async move {
                let info = lookup.status(cid).await?;
                Ok::<_, Failure>(info.and_then(|info| entry(cid, info, &options.filters, boundary)))
            })
            .buffered(MAX_CONCURRENT);

        while let Some(status) = statuses.try_next().await? {
            match status {
                Some(status) => results.push(status),
                // The pin no longer matches the filters, although it did when the listing was
                // cached.
                None => list.n_left = list.n_left.saturating_sub(1),
            }
        }
    }

    let n_results = results.len() as u64;
    if results.len() < page_size && n_results < list.n_left {
        return Ok(None);
    }

    let count = list.n_left;
    if let Some(last) = results.last() {
        list.boundary = last.created;
        list.n_left -= n_results;
        shared.cache.put(list, Instant::now());
    }
    Ok(Some(PinList { count, results }))
}

/// Returns a pin's entry for the list response, or `None` if the pin does not match the filters.
fn entry(cid: Cid, found: Found, filters: &Filters, before: Time) -> Option<PinStatus> {
    let at = list_time(found.info.created, &cid);
    is_listed(&found, at, filters, before).then(|| to_pin_status(cid, found))
}

/// Finds candidate pins through the index and streams their statuses. Returns `None` if no filter
/// can use the index, or if there are so many matches that a full scan is cheaper.
async fn search_index(
    lookup: &Lookup,
    filters: &Filters,
    before: Time,
) -> Result<Option<Items<Found>>, Failure> {
    let Some(query) = filters.to_query(before) else {
        return Ok(None);
    };

    let query = PinQuery {
        limit: Some(MAX_PAGE),
        ..query
    };
    let page = lookup.api.find_pins(query).await?;
    if page.next.is_some() || !is_larger_than(lookup, page.items.len() * LOOKUP_COST).await? {
        return Ok(None);
    }

    let lookup = lookup.clone();
    let statuses = stream::iter(page.items).map(move |pin| {
        let lookup = lookup.clone();
        async move { lookup.status(pin.cid).await }
    });
    let found = statuses.buffered(MAX_CONCURRENT).try_filter_map(future::ok);
    Ok(Some(found.boxed()))
}

/// Streams the statuses of all pins that the client sees. The status of a pin depends on all of its
/// peers, so they cannot filter their lists.
fn scan(lookup: &Lookup) -> Items<Found> {
    let infos = lookup.api.status_all(TrackerStatus::UNDEFINED, false);
    let lookup = lookup.clone();
    let found = infos.map_ok(move |info| {
        let lookup = lookup.clone();
        async move { lookup.complete(info).await }
    });
    found
        .try_buffered(MAX_CONCURRENT)
        .try_filter_map(future::ok)
        .boxed()
}

/// Returns whether the pinset has more than `n_pins` pins.
async fn is_larger_than(lookup: &Lookup, n_pins: usize) -> Result<bool, Failure> {
    let query = PinQuery {
        limit: Some(n_pins.clamp(1, MAX_PAGE_PINS)),
        ..PinQuery::default()
    };
    let first = lookup.api.find_pins(query).await?;
    Ok(first.next.is_some())
}

/// The result of searching all pins for a list request.
struct SearchResult {
    count: u64,
    results: Vec<PinStatus>,
    /// The `created` time of the oldest pin to return. Set only if the request's limit exceeds
    /// [`MAX_PAGE`].
    oldest: Time,
}

/// Counts the matching pins and returns the first page. Caches the sort keys of the later pages.
async fn search(
    shared: &Shared,
    lookup: &Lookup,
    options: &ListOptions,
    page_size: usize,
) -> Result<SearchResult, Failure> {
    let is_paged = page_size <= MAX_PAGE;
    let n_cached = if is_paged && page_size > 0 {
        page_size + MAX_CACHED_KEYS
    } else {
        0
    };
    let mut page: FirstPage<SortKey, Found> = FirstPage::new(page_size.min(MAX_PAGE), true);
    let mut keys: TopK<SortKey, bool> = TopK::new(n_cached);
    let mut times: TopK<i64, ()> = TopK::new(if is_paged { 0 } else { page_size });
    let mut count = 0;

    let mut items = match search_index(lookup, &options.filters, options.before).await? {
        Some(items) => items,
        None => scan(lookup),
    };
    while let Some(found) = items.try_next().await? {
        let Some(cid) = found.info.cid else { continue };
        let at = list_time(found.info.created, &cid);
        if !is_listed(&found, at, &options.filters, options.before) {
            continue;
        }

        count += 1;
        times.push(at.unix_nanos(), ());
        let n_excess_bytes = found.info.excess_bytes();
        keys.push((at, cid), n_excess_bytes <= MAX_CACHED_EXCESS_BYTES);
        page.push((at, cid), found, n_excess_bytes);
    }

    let results: Vec<PinStatus> = page
        .into_sorted()
        .into_iter()
        .map(|((_, cid), found)| to_pin_status(cid, found))
        .collect();

    if is_paged && let Some(last) = results.last() {
        let later = keys.into_sorted().into_iter().skip(results.len());
        let next = later
            .map_while(|(key, is_small)| is_small.then_some(key))
            .collect();
        let n_left = count - results.len() as u64;
        let list = CachedListing {
            filters: options.filters.clone(),
            boundary: last.created,
            next,
            n_left,
        };
        shared.cache.put(list, Instant::now());
    }

    let oldest = times
        .into_sorted()
        .last()
        .map_or(Time::ZERO, |(nanos, ())| Time::from_unix_nanos(*nanos));
    Ok(SearchResult {
        count,
        results,
        oldest,
    })
}

/// Streams a list of more than [`MAX_PAGE`] pins in pinset order. A mid-stream error aborts the
/// connection, because the count has already been sent. `local` has the delegates for pins that
/// have none.
fn stream_list(
    lookup: &Lookup,
    options: &ListOptions,
    found: &SearchResult,
    local: Vec<Multiaddr>,
) -> Response {
    let n_results = usize::try_from(found.count.min(options.limit)).unwrap_or(usize::MAX);
    let oldest = found.oldest;
    let options = options.clone();

    let items = scan(lookup);
    let results = items.try_filter_map(move |found| {
        let result = found
            .info
            .cid
            .and_then(|cid| entry(cid, found, &options.filters, options.before));
        future::ok(result.filter(|entry| entry.created.unix_nanos() >= oldest.unix_nanos()))
    });

    let results = results.take(n_results).enumerate().map(move |(n, result)| {
        let mut result = result.map_err(|failure| Box::new(failure) as BodyError)?;
        result.default_delegates(&local);
        let mut text = if n > 0 { vec![b','] } else { Vec::new() };
        json::write_into(&mut text, &result);
        Ok(Frame::data(Bytes::from(text)))
    });

    let start = Bytes::from(format!("{{\"count\":{},\"results\":[", found.count));
    let frames = stream::iter([Ok(Frame::data(start))])
        .chain(results)
        .chain(stream::iter([Ok(Frame::data(Bytes::from_static(b"]}\n")))]));

    let mut response = respond::empty_json(StatusCode::OK);
    *response.body_mut() = Body::frames(Coalesce::new(frames.boxed()));
    response
}

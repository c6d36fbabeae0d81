//! `GET /pins`: filtering, ordering and pagination.
//!
//! ```text
//! cid=…                        ──► look up each CID and apply the filters
//! before=… of a cached listing ──► look up only the pins of the next page
//! otherwise                    ──► count and sort (`selection`), then look up the first page
//! ```
//!
//! - Memory holds one page and the sort keys of later pages, never all pins.
//! - Pages are ordered newest first, and a page never repeats pins of the previous page.

use std::cmp::Reverse;
use std::time::Instant;

use bytes::Bytes;
use cluster_api::Items;
use cluster_http::admission;
use cluster_http::respond::{self, Body, BodyError, Coalesce, Response};
use cluster_types::go::json;
use cluster_types::go::time::Time;
use cluster_types::headers::{COUNT_MFS_ROOTS, MFS_ROOTS};
use cluster_types::{Cid, MAX_COUNTED_PINS, MAX_PAGE_EXCESS_BYTES, Multiaddr, Pin, PinTypes};
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use http_body::Frame;

use super::convert::{is_listed, list_time, to_pin_status};
use super::error::Failure;
use super::lookup::{Found, Lookup};
use super::page_cache::{CachedListing, MAX_CACHED_KEYS};
use super::selection::Search;
use super::types::{Filters, ListOptions, PinList, PinStatus, Status, check_escapes};
use super::{Answer, Call, Shared, delegates};

/// Maximum number of concurrent status lookups per request.
const MAX_CONCURRENT: usize = 64;

/// A page takes up to this multiple of the size of its pins: decoded, and escaped in the response.
const PAGE_SIZE_FACTOR: usize = 12;

/// Maximum size of a page built in memory. It is also the largest limit that the API specification
/// allows.
const MAX_PAGE: usize = 1000;

/// A cached listing with fewer pages left than this is counted again, which is cheap and exact.
const MIN_CACHED_PAGES: u64 = 8;

/// That holds only for a list that had at most this many keys.
const MAX_RECOUNTED_KEYS: usize = 256;

/// Handles `GET /pins`. An import also asks how many MFS roots no list shows.
pub(super) async fn list(call: Call) -> Answer {
    if call.query.get(COUNT_MFS_ROOTS) != "true" {
        return list_matching(call).await;
    }

    let n_roots = count_mfs_roots(call.api.allocations(PinTypes::ALL)).await?;
    let mut response = list_matching(call).await?;
    response.headers_mut().insert(MFS_ROOTS, n_roots.into());
    Ok(response)
}

async fn count_mfs_roots(mut pins: Items<Pin>) -> cluster_api::Result<u64> {
    let mut n_roots = 0;
    while let Some(pin) = pins.try_next().await? {
        if pin.is_internal() && pin.options.mfs_owners().count() > 0 {
            n_roots += 1;
        }
    }
    Ok(n_roots)
}

/// Lists the pins that match the request's filters.
async fn list_matching(call: Call) -> Answer {
    check_escapes(call.request.uri().query().unwrap_or_default())?;
    let mut options = ListOptions::from_query(&call.query)?;
    let shared = &call.shared;
    let lookup = &call.lookup;
    options.filters.party = Some(lookup.party.clone());

    if !options.cids.is_empty() {
        return Ok(page_response(shared, list_cids(lookup, &options).await?).await);
    }

    let page_size = usize::try_from(options.limit).unwrap_or(usize::MAX);
    let mut listing = open(shared, lookup, options, page_size).await?;
    if page_size > MAX_PAGE && listing.n_left > MAX_PAGE as u64 {
        let local = delegates::local(shared).await;
        return Ok(stream_list(lookup.clone(), listing, page_size, local));
    }

    let results = next_page(lookup, &mut listing, page_size.min(MAX_PAGE)).await?;
    let count = listing.n_left + results.len() as u64;
    if let Some(last) = results.last() {
        listing.boundary = last.created;
        shared.cache.put(listing, Instant::now());
    }
    Ok(page_response(shared, PinList { count, results }).await)
}

/// Continues the cached listing of the previous page, or begins a new one.
async fn open(
    shared: &Shared,
    lookup: &Lookup,
    mut options: ListOptions,
    page_size: usize,
) -> Result<CachedListing, Failure> {
    if (1..=MAX_PAGE).contains(&page_size)
        && let Some(cached) = shared
            .cache
            .take(&options.filters, options.before, Instant::now())
    {
        let is_short = cached.n_left <= page_size as u64 * MIN_CACHED_PAGES
            && cached.keys.len() <= MAX_RECOUNTED_KEYS;
        if !is_short {
            return Ok(cached);
        }

        // The client may have truncated the time at which the previous page ended.
        options.before = cached.boundary;
    }

    let search = Search {
        lookup,
        filters: &options.filters,
        before: options.before,
    };
    let selection = search
        .select(&shared.cache, page_size.min(MAX_CACHED_KEYS))
        .await?;
    Ok(CachedListing {
        filters: options.filters,
        boundary: options.before,
        keys: selection.keys,
        n_used: 0,
        are_counted: true,
        n_left: selection.count,
    })
}

async fn page_response(shared: &Shared, mut page: PinList) -> Response {
    delegates::fill(shared, &mut page.results).await;
    respond::json(StatusCode::OK, &page)
}

/// Lists the requested CIDs that match all filters, newest first.
async fn list_cids(lookup: &Lookup, options: &ListOptions) -> Result<PinList, Failure> {
    let statuses = stream::iter(options.cids.iter().copied()).map(|cid| async move {
        let found = lookup.status(cid).await?;
        let n_bytes = found.as_ref().map_or(0, |found| found.info.excess_bytes());
        let status = found.and_then(|found| entry(cid, found, &options.filters, options.before));
        Ok::<_, Failure>((status, n_bytes))
    });
    let n_at_a_time = lookup.api.admit_pins(&options.cids).await;
    let mut statuses = statuses.buffered(n_at_a_time.min(MAX_CONCURRENT));
    let mut n_excess_bytes = 0;

    let mut results = Vec::<PinStatus>::new();
    let mut failures = Vec::new();
    while let Some(item) = statuses.next().await {
        match item {
            Ok((status, n_bytes)) => {
                results.extend(status);
                n_excess_bytes += n_bytes;
                hold_page(n_excess_bytes).await;
            }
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

/// Looks up the next `page_size` pins of a listing. A page of large pins is shorter.
async fn next_page(
    lookup: &Lookup,
    listing: &mut CachedListing,
    page_size: usize,
) -> cluster_api::Result<Vec<PinStatus>> {
    let mut results = Vec::new();
    let mut n_excess_bytes = 0;

    while results.len() < page_size && has_keys(lookup, listing).await? {
        let n_wanted = if listing.are_counted {
            page_size - results.len()
        } else {
            MAX_COUNTED_PINS
        };
        let keys = listing.keys[listing.n_used..].iter().take(n_wanted);
        let cids: Vec<Cid> = keys.map(|(_, cid)| *cid).collect();
        lookup.api.admit_pins(&cids).await;
        let mut statuses = lookup.statuses(cids.clone()).fuse();
        let mut next = None;

        for cid in cids {
            if next.is_none() {
                next = statuses.try_next().await?;
            }
            let found = next.take_if(|found| found.info.cid == Some(cid));
            let n_bytes = found.as_ref().map_or(0, |found| found.info.excess_bytes());
            let status =
                found.and_then(|found| entry(cid, found, &listing.filters, listing.boundary));

            // A counted pin may have changed since, and then no longer counts.
            listing.n_used += 1;
            if status.is_some() || listing.are_counted {
                listing.n_left = listing.n_left.saturating_sub(1);
            }

            let Some(status) = status else { continue };
            results.push(status);
            n_excess_bytes += n_bytes;
            hold_page(n_excess_bytes).await;
            if results.len() == page_size || n_excess_bytes >= MAX_PAGE_EXCESS_BYTES {
                return Ok(results);
            }
        }
    }
    Ok(results)
}

async fn hold_page(n_excess_bytes: usize) {
    admission::hold((PAGE_SIZE_FACTOR * n_excess_bytes) as u64).await;
}

/// Returns whether a listing has further pins, and finds their keys if it has used up its own.
async fn has_keys(lookup: &Lookup, listing: &mut CachedListing) -> cluster_api::Result<bool> {
    if listing.n_used < listing.keys.len() && (listing.are_counted || listing.n_left > 0) {
        return Ok(true);
    }
    if listing.n_left == 0 {
        return Ok(false);
    }

    let search = Search {
        lookup,
        filters: &listing.filters,
        before: listing.boundary,
    };
    let n_wanted = (listing.keys.len() * 2).clamp(MAX_COUNTED_PINS, MAX_CACHED_KEYS);
    let more = search
        .keys_after(listing.keys.last().copied(), n_wanted)
        .await?;

    listing.keys = more.keys;
    listing.n_used = 0;
    listing.are_counted = listing.filters.status == Status::ANY;
    if listing.keys.is_empty() {
        listing.n_left = 0;
    }
    Ok(!listing.keys.is_empty())
}

/// Returns a pin's entry for the list response, or `None` if the pin does not match the filters.
fn entry(cid: Cid, found: Found, filters: &Filters, before: Time) -> Option<PinStatus> {
    let at = list_time(found.info.created, &cid);
    is_listed(&found, at, filters, before).then(|| to_pin_status(cid, found))
}

/// Streams a list of more than [`MAX_PAGE`] pins, page by page. A mid-stream error aborts the
/// connection, because the count has already been sent. `local` has the delegates for pins that
/// have none.
fn stream_list(
    lookup: Lookup,
    listing: CachedListing,
    limit: usize,
    local: Vec<Multiaddr>,
) -> Response {
    let count = listing.n_left;
    let pages = stream::try_unfold((lookup, listing), |(lookup, mut listing)| async move {
        let page = next_page(&lookup, &mut listing, MAX_PAGE).await?;
        Ok((!page.is_empty()).then_some((page, (lookup, listing))))
    });
    let pages: cluster_api::Items<Vec<PinStatus>> = pages.boxed();
    let results = pages
        .map_ok(|page| stream::iter(page).map(Ok::<_, cluster_api::Error>))
        .try_flatten();

    let results = results.take(limit).enumerate().map(move |(n, result)| {
        let mut result = result.map_err(|failure| Box::new(failure) as BodyError)?;
        result.default_delegates(&local);
        let mut text = if n > 0 { vec![b','] } else { Vec::new() };
        json::write_into(&mut text, &result);
        Ok(Frame::data(Bytes::from(text)))
    });

    let start = Bytes::from(format!("{{\"count\":{count},\"results\":["));
    let frames = stream::iter([Ok(Frame::data(start))])
        .chain(results)
        .chain(stream::iter([Ok(Frame::data(Bytes::from_static(b"]}\n")))]));

    let mut response = respond::empty_json(StatusCode::OK);
    *response.body_mut() = Body::frames(Coalesce::new(frames.boxed()));
    response
}

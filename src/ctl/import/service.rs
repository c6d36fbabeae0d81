//! Reads all pins of a Pinning Service API.
//!
//! The API pages by creation time: the next page has the pins created `before` the oldest one of
//! this page. That skips pins with the same time as the oldest, so each page's `count` is compared
//! with what should be left, and after a mismatch that one time is listed separately. A Go cluster
//! returns its pins in random order, but accepts any `limit`, so the last resort is one request for
//! everything. Pins that are still unlisted then are an error.
//!
//! Some services count only the pins of the page, or stop counting. Without a total, the times are
//! split into ranges until no range fills a page, which needs no order. Some services also
//! misread a list of statuses, so each status is tried alone too.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};

use cluster_types::go::time::{Duration, Time};
use cluster_types::parse_cid;
use reqwest::Method;
use serde::Deserialize;
use serde_json::Value;

use super::listing::{Entry, FAILED, Listing, TooManyPins, origins};
use super::progress::Progress;
use super::remote::{Remote, RequestError, SourceError};
use super::{scan, unlisted};
use crate::upload::add::DAG_CBOR;

/// The page sizes to try: the largest of the specification first, and its default last.
const LIMITS: [usize; 3] = [1000, 100, DEFAULT_LIMIT];
const DEFAULT_LIMIT: usize = 10;

/// Without a filter, a service lists only `pinned`.
const ALL_STATUSES: &str = "pinned,queued,pinning,failed";
const IMPORTED_STATUSES: [&str; 3] = ["pinned", "queued", "pinning"];

#[derive(Deserialize)]
struct Page {
    /// Number of pins that match the request, on all pages.
    count: usize,
    results: Option<Vec<PinStatus>>,
}

#[derive(Deserialize)]
struct PinStatus {
    #[serde(default)]
    requestid: Value,
    #[serde(default)]
    status: Value,
    created: Option<String>,
    pin: Pin,
    delegates: Option<Vec<String>>,
    #[serde(default)]
    info: Value,
}

impl PinStatus {
    /// Returns whether the service has given up without the content. A cluster also says `failed`
    /// while a peer is offline, although it has replicas.
    fn was_never_stored(&self) -> bool {
        self.status == "failed" && !self.is_of_cluster()
    }

    fn is_of_cluster(&self) -> bool {
        self.info["source"] == "IPFS cluster API"
    }
}

#[derive(Deserialize)]
struct Pin {
    cid: Option<String>,
    name: Option<String>,
    origins: Option<Vec<String>>,
    meta: Option<BTreeMap<String, Value>>,
}

/// What paging needs to know about a page.
struct Extent {
    count: usize,
    n_results: usize,
    /// Whether the page has all pins that match the request.
    is_whole: bool,
    /// The times of the pins, sorted.
    times: Vec<Time>,
    oldest: Option<Time>,
    /// The precision of the page's times.
    tick: Duration,
}

struct Pager<'a, 'b, 'c> {
    remote: &'a Remote,
    listing: &'a mut Listing,
    progress: &'a mut Progress<'b, 'c>,
    /// Hashes of the pin requests that were listed, and whether the current pass has listed them.
    /// Several requests can have the same CID.
    seen: HashMap<u64, bool>,
    /// The filter of the current pass, and the number of requests that it has listed.
    statuses: &'static str,
    n_listed: usize,
    hasher: RandomState,
    limit: usize,
    /// The length of a full page, if the service's count may be only that of the page.
    uncounted_page_len: Option<usize>,
    /// Whether a pin has shown that the service is a cluster.
    is_cluster: bool,
}

/// Adds the service's pins to `listing`. Requests that have failed there are skipped.
pub(super) async fn read(
    remote: &Remote,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(), SourceError> {
    let mut pager = Pager {
        remote,
        listing,
        progress,
        seen: HashMap::new(),
        statuses: ALL_STATUSES,
        n_listed: 0,
        hasher: RandomState::new(),
        limit: LIMITS[0],
        uncounted_page_len: None,
        is_cluster: false,
    };

    pager.list(ALL_STATUSES).await?;
    for status in IMPORTED_STATUSES {
        if pager.has_unlisted(status).await? {
            pager.list(status).await?;
        }
    }

    if pager.is_cluster || pager.seen.is_empty() && unlisted::is_cluster(remote).await {
        unlisted::report(remote, pager.listing, pager.progress).await?;
    }
    Ok(())
}

/// Returns the precision with which a service seems to record these times: 1 s, 1 ms or 1 µs.
fn precision(times: &[Time]) -> Duration {
    let divides_all = |nanos: &u32| {
        times
            .iter()
            .all(|time| time.subsec_nanos().is_multiple_of(*nanos))
    };
    let nanos = [1_000_000_000, 1_000_000]
        .into_iter()
        .find(divides_all)
        .unwrap_or(1000);
    Duration(i64::from(nanos))
}

impl Pager<'_, '_, '_> {
    /// Makes one pass over the pins with these statuses. Fails if it may have missed some.
    async fn list(&mut self, statuses: &'static str) -> Result<(), SourceError> {
        self.statuses = statuses;
        self.n_listed = 0;
        self.uncounted_page_len = None;
        for is_in_pass in self.seen.values_mut() {
            *is_in_pass = false;
        }

        let first = self.first_page().await?;
        let total = first.count;
        let page_len = first.n_results;
        self.progress.start("Listed", total);
        if self.may_count_only_page(&first).await? {
            self.uncounted_page_len = Some(page_len);
        }
        let has_gap = self.later_pages(first).await?;

        if self.uncounted_page_len.is_some() || self.n_listed > total {
            self.complete_without_total(page_len).await?;
        }
        self.complete_to_total(total, has_gap).await
    }

    /// Returns whether the first page of one status has pins that no pass has listed.
    async fn has_unlisted(&mut self, status: &str) -> Result<bool, SourceError> {
        let n_seen = self.seen.len();
        match self.fetch(status, self.limit, &[]).await {
            Err(error) if !error.is_refusal() => Err(error.into()),
            _ => Ok(self.seen.len() > n_seen),
        }
    }

    /// Lists the pins that paging has missed, and fails if they are still fewer than `total`.
    async fn complete_to_total(
        &mut self,
        mut total: usize,
        has_gap: bool,
    ) -> Result<(), SourceError> {
        let mut n_listed = self.n_listed;
        if n_listed < total {
            // The count is read again, because pins may have been removed meanwhile.
            let (count, is_complete) = self.list_at_once(&[]).await?;
            // Pins that were added or removed meanwhile must not make up for those that paging could
            // not reach.
            if is_complete || !has_gap {
                n_listed = self.n_listed;
                total = total.min(count);
            }
        }

        if n_listed < total {
            return Err(SourceError::BelowTotal { total, n_listed });
        }
        Ok(())
    }

    /// Lists the pins that paging has missed, and fails if a page of `page_len` may still hide some.
    async fn complete_without_total(&mut self, page_len: usize) -> Result<(), SourceError> {
        self.uncounted_page_len = Some(page_len);
        if self.list_by_ranges().await? {
            return Ok(());
        }

        let (_, is_complete) = self.list_at_once(&[]).await?;
        // No request has found more pins, and they do not fill even a page of the default size.
        let is_short = self.n_listed == page_len && page_len < DEFAULT_LIMIT;
        if is_complete || is_short {
            return Ok(());
        }

        Err(SourceError::NoTotal {
            n_listed: self.seen.len(),
        })
    }

    /// Splits the times into ranges that do not fill a page. Returns whether that was possible.
    async fn list_by_ranges(&mut self) -> Result<bool, SourceError> {
        let mut ranges: Vec<(Option<Time>, Option<Time>)> = vec![(None, None)];
        let mut n_splits = 0;

        while let Some((after, before)) = ranges.pop() {
            let mut bounds = Vec::new();
            bounds.extend(after.map(|time| ("after", time)));
            bounds.extend(before.map(|time| ("before", time)));
            let mut page = self.fetch(self.statuses, self.limit, &bounds).await?;
            if page.is_whole {
                continue;
            }

            page.times
                .retain(|time| Some(*time) > after && before.is_none_or(|end| *time < end));
            let Some(&middle) = page.times.get(page.times.len() / 2) else {
                return Ok(false);
            };

            // Each split uses up the time of one pin, unless the service keeps changing them.
            n_splits += 1;
            if n_splits > self.n_listed || !self.list_tied(middle, page.tick).await? {
                return Ok(false);
            }
            ranges.extend([(after, Some(middle)), (Some(middle), before)]);
        }
        Ok(true)
    }

    /// Lists the pins of one time. Returns whether the service has returned all of them.
    async fn list_tied(&mut self, time: Time, tick: Duration) -> Result<bool, SourceError> {
        let bounds = [
            ("after", time.add(Duration(-tick.0))),
            ("before", time.add(tick)),
        ];
        let (_, is_complete) = self.list_at_once(&bounds).await?;
        Ok(is_complete)
    }

    /// Fetches the first page, with the largest limit that the service accepts.
    async fn first_page(&mut self) -> Result<Extent, SourceError> {
        let mut smaller = LIMITS.iter().skip(1);
        loop {
            let result = self.fetch(self.statuses, self.limit, &[]).await;
            let is_refused = result.as_ref().is_err_and(RequestError::is_refusal);
            match smaller.next() {
                Some(limit) if is_refused => self.limit = *limit,
                _ => return Ok(result?),
            }
        }
    }

    /// Returns whether the first page may be full, although it has as many pins as it counts.
    async fn may_count_only_page(&mut self, first: &Extent) -> Result<bool, SourceError> {
        if first.count > first.n_results || first.n_results < 2 {
            return Ok(false);
        }
        if first.n_results == self.limit {
            return Ok(true);
        }

        // A service may lower the limit without saying so.
        let shorter = self.fetch(self.statuses, 1, &[]).await?;
        Ok(shorter.count <= shorter.n_results)
    }

    /// Lists the pages after `page`. Returns whether they may have skipped pins.
    async fn later_pages(&mut self, mut page: Extent) -> Result<bool, SourceError> {
        let mut has_gap = false;
        loop {
            let Some(oldest) = page.oldest else {
                return Ok(has_gap);
            };

            let earlier = oldest.add(Duration(-page.tick.0));
            let mut next = self
                .fetch(self.statuses, self.limit, &[("before", oldest)])
                .await?;
            let n_left = page.count.saturating_sub(page.n_results);
            if self.uncounted_page_len.is_some() || next.count != n_left {
                has_gap |= !self.list_tied(oldest, page.tick).await?;
            }

            // In some services `before` includes the time itself.
            if next.oldest >= Some(oldest) {
                next = self
                    .fetch(self.statuses, self.limit, &[("before", earlier)])
                    .await?;
            }
            if next.oldest >= Some(oldest) {
                return Ok(true);
            }
            page = next;
        }
    }

    /// Lists as many of the pins within `times` as the service returns without paging. Returns
    /// their count, and whether it has returned all of them.
    async fn list_at_once(&mut self, times: &[(&str, Time)]) -> Result<(usize, bool), SourceError> {
        let page = self.fetch(self.statuses, self.limit, times).await?;
        if page.is_whole {
            return Ok((page.count, true));
        }

        match self
            .fetch(self.statuses, page.count.saturating_add(self.limit), times)
            .await
        {
            Ok(all) if all.is_whole => return Ok((all.count, true)),
            Err(error) if !error.is_refusal() => return Err(error.into()),
            _ => {}
        }

        let mut is_complete = true;
        for status in self.statuses.split(',') {
            let part = self.fetch(status, self.limit, times).await?;
            is_complete &= part.is_whole;
        }
        Ok((page.count, is_complete))
    }

    /// Requests one page and adds its pins to the listing.
    async fn fetch(
        &mut self,
        status: &str,
        limit: usize,
        times: &[(&str, Time)],
    ) -> Result<Extent, RequestError> {
        let mut url = self.remote.url("/pins", "");
        let times = times
            .iter()
            .map(|(name, time)| format!("&{name}={}", time.with_offset(0)));
        url.set_query(Some(&format!(
            "status={status}&limit={limit}{}",
            times.collect::<String>()
        )));
        let page: Page = self.remote.json(Method::GET, url, self.progress).await?;
        let results = page.results.unwrap_or_default();

        let created = results
            .iter()
            .filter_map(|result| Time::parse_rfc3339(result.created.as_ref()?).ok());
        let mut created: Vec<Time> = created.filter(|time| time.unix() > 0).collect();
        created.sort_unstable();

        let n_results = results.len();
        let oldest = created.first().copied();
        for result in results {
            self.add(result).map_err(|full| RequestError {
                status: 0,
                message: full.to_string(),
            })?;
        }
        self.progress.set(self.n_listed);

        let may_be_cut = self.uncounted_page_len.is_some_and(|len| {
            (len..=self.limit.max(len)).contains(&n_results) || n_results == limit
        });
        Ok(Extent {
            count: page.count,
            n_results,
            is_whole: n_results >= page.count && !may_be_cut,
            oldest,
            tick: precision(&created),
            times: created,
        })
    }

    /// Lists, skips or rejects the pin of a request, unless an earlier page had that request.
    fn add(&mut self, request: PinStatus) -> Result<(), TooManyPins> {
        self.is_cluster |= request.is_of_cluster();
        let was_never_stored = request.was_never_stored();
        let PinStatus {
            requestid,
            pin,
            delegates,
            ..
        } = request;
        let text = pin.cid.unwrap_or_default();
        let key = self.hasher.hash_one((requestid.to_string(), &text));
        let earlier = self.seen.insert(key, true);
        self.n_listed += usize::from(earlier != Some(true));
        if earlier.is_some() {
            return Ok(());
        }
        self.listing.check_space()?;

        let name = pin.name.unwrap_or_default();
        let cid = match parse_cid(&text) {
            Ok(cid) if was_never_stored => {
                let entry = Entry {
                    cid,
                    name,
                    ..Entry::default()
                };
                self.listing.skip(&entry, FAILED);
                return Ok(());
            }
            Ok(cid) => cid,
            Err(_) if was_never_stored => {
                self.progress.note(&format!(
                    "Skipping request {requestid}, which has no CID: {FAILED}"
                ));
                return Ok(());
            }
            Err(cause) => {
                self.listing.reject(
                    &format!("{text:?} of request {requestid}"),
                    cause.to_string(),
                );
                return Ok(());
            }
        };

        if cid.codec() == DAG_CBOR && name.ends_with("-shard-0") {
            self.progress.note(&format!(
                "Warning: {name:?} is a shard, and a Go cluster does not list the file that it \
                 belongs to. Also import the output of \"pin ls --filter meta-pin\" from the \
                 source cluster"
            ));
        }

        // The specification allows only strings, but some services have numbers.
        let as_text = |(key, value)| match value {
            Value::Null => None,
            Value::String(text) => Some((key, text)),
            other => Some((key, other.to_string())),
        };
        let metadata: BTreeMap<_, _> = pin.meta.into_iter().flatten().filter_map(as_text).collect();
        let origins = origins(
            delegates
                .iter()
                .chain(&pin.origins)
                .flatten()
                .map(String::as_str),
        );

        let entry = Entry {
            cid,
            name,
            metadata,
            origins,
            ..Entry::default()
        };

        self.skip_mentioned_cids(&entry);
        self.listing.add(entry)
    }

    /// Records the other CIDs in the name and the metadata of a pin as skipped.
    fn skip_mentioned_cids(&mut self, entry: &Entry) {
        let reason =
            "the service does not pin it, and has it only in the name or metadata of a pin";
        for text in entry.metadata.values().chain([&entry.name]) {
            for cid in scan::cids(text).filter(|other| *other != entry.cid) {
                self.listing.skip(
                    &Entry {
                        cid,
                        ..Entry::default()
                    },
                    reason,
                );
            }
        }
    }
}

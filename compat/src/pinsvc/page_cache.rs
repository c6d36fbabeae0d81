//! Top-k selection of the newest pins, and a cache that speeds up pagination.
//!
//! A search also yields the count and the sort keys of the following pages, which are cached
//! briefly. Requests for those pages then look up only the pins they return. The cache is only an
//! optimisation: a miss causes a new search.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_api::listing::PinsetOutline;
use cluster_types::Cid;
use cluster_types::go::time::Time;
use parking_lot::Mutex;

use super::convert::MILLISECOND;
use super::types::Filters;

/// Maximum number of sort keys cached per listing. Each takes about 100 bytes.
pub(super) const MAX_CACHED_KEYS: usize = 16_384;

/// Maximum number of cached listings. The oldest is evicted first.
const MAX_LISTINGS: usize = 16;

/// Maximum number of cached results of searches.
const MAX_SELECTIONS: usize = 4;

/// How long a listing stays cached after its last page was served.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// Sort key of a pin in a list. Newer pins are greater, and the CID breaks ties.
pub(super) type SortKey = (Time, Cid);

/// The number of pins that match a request, and the keys of the newest in descending order.
#[derive(Clone)]
pub(super) struct Selection {
    pub(super) count: u64,
    pub(super) keys: Arc<[SortKey]>,
}

/// The filters and the upper time bound of a search, and the pinset that was searched.
type Question = (Filters, Time, PinsetOutline);

/// Keeps the `limit` items with the greatest keys, using memory for at most twice that many.
pub(super) struct TopK<K, T> {
    limit: usize,
    items: Vec<(K, T)>,
    /// Items with a key at or below this value are discarded, because `limit` items with keys at
    /// least as great are already held.
    floor: Option<K>,
}

impl<K: Ord + Copy, T> TopK<K, T> {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            items: Vec::new(),
            floor: None,
        }
    }

    /// Returns whether an item with `key` could be among the `limit` items with the greatest keys.
    fn wants(&self, key: K) -> bool {
        self.limit > 0 && self.floor.is_none_or(|floor| key > floor)
    }

    pub(super) fn push(&mut self, key: K, item: T) {
        if !self.wants(key) {
            return;
        }

        self.items.push((key, item));
        if self.items.len() >= self.limit.saturating_mul(2) {
            self.prune();
        }
    }

    /// Returns the selected items in descending key order.
    pub(super) fn into_sorted(mut self) -> Vec<(K, T)> {
        self.prune();
        self.items.sort_unstable_by_key(|(key, _)| Reverse(*key));
        self.items
    }

    fn prune(&mut self) {
        if self.limit == 0 || self.items.len() <= self.limit {
            return;
        }

        let (_, least, _) = self
            .items
            .select_nth_unstable_by_key(self.limit - 1, |(key, _)| Reverse(*key));
        self.floor = Some(least.0);
        self.items.truncate(self.limit);
    }
}

/// The cached position and upcoming sort keys of a paginated `GET /pins` listing, used to serve its
/// next page.
#[derive(Debug)]
pub(super) struct CachedListing {
    /// The filters of the request that started the listing. The cached listing is used only for
    /// requests with the same filters.
    pub(super) filters: Filters,
    /// The `created` time of the last pin of the previous page.
    pub(super) boundary: Time,
    /// Sort keys, newest first, of which `n_used` were looked up. They may not cover all pins.
    pub(super) keys: Arc<[SortKey]>,
    pub(super) n_used: usize,
    /// Whether all pins of `keys` were counted. Otherwise some may have another status.
    pub(super) are_counted: bool,
    /// Number of matching pins that remain for later pages, including those whose sort keys are not
    /// cached.
    pub(super) n_left: u64,
}

impl CachedListing {
    /// Returns whether the request's `before` time is the time at which the previous page ended.
    /// The client may have truncated it to milliseconds or microseconds.
    fn continues_at(&self, before: Time) -> bool {
        let cut = |unit: u32| {
            let nanos = self.boundary.subsec_nanos();
            Time::from_unix(self.boundary.unix(), nanos - nanos % unit)
        };
        before == self.boundary || before == cut(1000) || before == cut(MILLISECOND)
    }
}

/// Cache of listings whose next page has not been requested yet.
#[derive(Default)]
pub(super) struct PageCache {
    /// Listings with their insertion time, oldest first. The lock is never held across an await.
    cached: Mutex<VecDeque<(Instant, CachedListing)>>,
    /// The results of long searches, oldest first. The lock is never held across an await.
    selections: Mutex<VecDeque<(Question, Selection)>>,
}

impl PageCache {
    /// Returns the result of the same search in the same version of the pinset.
    pub(super) fn selection(&self, question: &Question) -> Option<Selection> {
        let mut selections = self.selections.lock();
        selections.retain(|((_, _, outline), _)| outline.version == question.2.version);
        let (_, selection) = selections.iter().find(|(known, _)| known == question)?;
        Some(selection.clone())
    }

    pub(super) fn keep_selection(&self, question: Question, selection: Selection) {
        let mut selections = self.selections.lock();
        if selections.len() >= MAX_SELECTIONS {
            selections.pop_front();
        }
        selections.push_back((question, selection));
    }

    /// Removes and returns the cached listing whose previous page ended at the time `before`. A
    /// repeated request for the same page therefore misses the cache.
    pub(super) fn take(
        &self,
        filters: &Filters,
        before: Time,
        now: Instant,
    ) -> Option<CachedListing> {
        if before.is_zero() {
            return None;
        }

        let mut cached = self.cached.lock();
        cached.retain(|(since, _)| now.duration_since(*since) < CACHE_TTL);

        let at = cached
            .iter()
            .rposition(|(_, list)| list.filters == *filters && list.continues_at(before))?;
        cached.remove(at).map(|(_, list)| list)
    }

    /// Caches the remainder of a listing for the next page request, unless there is none.
    pub(super) fn put(&self, list: CachedListing, now: Instant) {
        if list.n_left == 0 {
            return;
        }

        let mut cached = self.cached.lock();
        if cached.len() >= MAX_LISTINGS {
            cached.pop_front();
        }
        cached.push_back((now, list));
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::go::query::Query;
    use cluster_types::parse_cid;

    use super::*;
    use crate::pinsvc::types::ListOptions;

    fn filters(query: &str) -> Filters {
        ListOptions::from_query(&Query::parse(query))
            .map(|options| options.filters)
            .unwrap_or_else(|e| panic!("{e}"))
    }

    fn list(query: &str, boundary: Time) -> CachedListing {
        let cid = parse_cid("QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq")
            .unwrap_or_else(|e| panic!("{e}"));
        CachedListing {
            filters: filters(query),
            boundary,
            keys: [(Time::ZERO, cid)].into(),
            n_used: 0,
            are_counted: true,
            n_left: 1,
        }
    }

    #[test]
    fn top_k_selects_greatest_keys_in_bounded_memory() {
        for limit in [0, 1, 7, 1000] {
            let mut newest = TopK::new(limit);
            for n in 0..500_u64 {
                newest.push(n.wrapping_mul(7919) % 500, n);
                assert!(newest.items.len() <= limit * 2);
            }
            let expected: Vec<u64> = (0..500).rev().take(limit).collect();
            let keys: Vec<u64> = newest
                .into_sorted()
                .into_iter()
                .map(|(key, _)| key)
                .collect();
            assert_eq!(keys, expected);
        }
    }

    #[test]
    fn cached_listing_is_found_by_filters_and_boundary() {
        let cache = PageCache::default();
        let now = Instant::now();
        let boundary = Time::from_unix(100, 123_456_789);
        for (before, is_present) in [
            (boundary, true),
            (Time::from_unix(100, 123_456_000), true),
            (Time::from_unix(100, 123_000_000), true),
            (Time::from_unix(100, 0), false),
            (Time::from_unix(100, 123_456_790), false),
            (Time::ZERO, false),
        ] {
            cache.put(list("status=pinned", boundary), now);
            assert!(cache.take(&filters("status=failed"), before, now).is_none());
            assert_eq!(
                cache.take(&filters("status=pinned"), before, now).is_some(),
                is_present,
                "{before}"
            );
            while cache
                .take(&filters("status=pinned"), boundary, now)
                .is_some()
            {}
        }
    }

    #[test]
    fn cache_is_bounded_and_entries_expire() {
        let cache = PageCache::default();
        let now = Instant::now();
        for n in 0..40 {
            cache.put(list("", Time::from_unix(n, 5_000_000)), now);
        }
        assert_eq!(cache.cached.lock().len(), MAX_LISTINGS);
        assert!(
            cache
                .take(&filters(""), Time::from_unix(0, 5_000_000), now)
                .is_none()
        );
        assert!(
            cache
                .take(
                    &filters(""),
                    Time::from_unix(39, 5_000_000),
                    now + CACHE_TTL
                )
                .is_none()
        );
    }
}

//! Counts the pins that match a list request, and finds the newest, without their statuses.
//!
//! Only a filter on the status needs more. A few pins are then looked up. Many are counted by what
//! the members confirm, and all statuses are listed only if a member cannot tell.

use std::collections::{BTreeSet, HashMap, HashSet};

use cluster_api::listing::{Confirmations, PinsetOutline};
use cluster_api::{Items, Result};
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin, PinQuery, PinSort, PinType, PinTypes, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};

use super::convert::{is_after, is_before, list_time};
use super::lookup::{Found, Lookup};
use super::page_cache::{MAX_CACHED_KEYS, PageCache, Selection, SortKey, TopK};
use super::types::{Filters, Status};

/// If at most this many pins match the other filters, the status of each is looked up.
const MAX_JUDGED_PINS: u64 = 256;

/// A pinset up to this size is scanned instead of searched.
const MAX_SCANNED_PINS: u64 = 256;

/// The first and the largest number of pins that are read from the index at a time.
const FIRST_PAGE_PINS: usize = 32;
const MAX_PAGE_PINS: usize = 1024;

/// The result of a search that has read this many pins is kept until the pinset changes.
const MIN_CACHED_READS: u64 = 2048;

/// Maximum number of distinct allocations whose status one search remembers.
const MAX_ALLOCATIONS: usize = 4096;

/// Maximum number of listed statuses that are completed concurrently.
const MAX_CONCURRENT: usize = 64;

/// The search for one list request.
pub(super) struct Search<'a> {
    pub(super) lookup: &'a Lookup,
    pub(super) filters: &'a Filters,
    pub(super) before: Time,
}

/// Counts pins, and keeps the keys of the newest.
struct Tally {
    count: u64,
    keys: TopK<SortKey, ()>,
}

impl Tally {
    fn new() -> Self {
        Self {
            count: 0,
            keys: TopK::new(MAX_CACHED_KEYS),
        }
    }

    fn add(&mut self, key: SortKey) {
        self.count += 1;
        self.keys.push(key, ());
    }

    fn finish(self) -> Selection {
        let keys = self.keys.into_sorted().into_iter();
        Selection {
            count: self.count,
            keys: keys.map(|(key, ())| key).collect(),
        }
    }
}

impl Search<'_> {
    /// Counts the matching pins, and returns the keys of about `n_wanted` or more.
    pub(super) async fn select(&self, cache: &PageCache, n_wanted: usize) -> Result<Selection> {
        let outline = self.lookup.api.pinset_outline().await?;
        let all = self.of_any_status(cache, outline, n_wanted).await?;
        if self.filters.status == Status::ANY {
            return Ok(all);
        }

        if all.count <= MAX_JUDGED_PINS && all.count == all.keys.len() as u64 {
            let cids = all.keys.iter().map(|(_, cid)| *cid).collect();
            return self.among(self.lookup.statuses(cids)).await;
        }

        let confirmations = self.lookup.api.confirmations().await?;
        let Some(mut confirmations) = confirmations.filter(|_| !self.lookup.is_untrusted) else {
            return self.among(self.all_statuses()).await;
        };
        confirmations.exceptions.extend(self.sharded_pins().await?);
        if confirmations.are_others_pinned {
            self.with_exceptions(all, confirmations.exceptions).await
        } else {
            self.by_allocations(outline, &confirmations).await
        }
    }

    /// Returns the keys that follow `last`, whatever the statuses of their pins are.
    pub(super) async fn keys_after(
        &self,
        last: Option<SortKey>,
        n_wanted: usize,
    ) -> Result<Selection> {
        let outline = self.lookup.api.pinset_outline().await?;
        let is_sorted = is_indexed(outline) && !self.filters.reads_options();
        let mut pins = if is_sorted {
            self.newest_first(last.map_or(self.before, |(at, _)| at))
        } else {
            self.candidates(outline)
        };

        let mut tally = Tally::new();
        let mut second = None;
        while let Some(pin) = pins.try_next().await? {
            let is_new_second = second.replace(pin.timestamp.unix()) != second;
            if is_sorted && is_new_second && tally.count >= n_wanted as u64 {
                break;
            }
            if let Some(key) = self
                .key_of(&pin)
                .filter(|key| last.is_none_or(|last| *key < last))
            {
                tally.add(key);
            }
        }
        Ok(tally.finish())
    }

    /// Applies all filters but that on the status.
    async fn of_any_status(
        &self,
        cache: &PageCache,
        outline: Option<PinsetOutline>,
        n_wanted: usize,
    ) -> Result<Selection> {
        let mut filters = self.filters.clone();
        filters.status = Status::ANY;
        let question = outline.map(|outline| (filters, self.before, outline));
        if let Some(known) = question
            .as_ref()
            .and_then(|question| cache.selection(question))
        {
            return Ok(known);
        }

        let is_total_enough =
            is_indexed(outline) && !self.filters.reads_options() && self.filters.after.is_zero();
        let (selection, n_read) = match outline.and_then(|outline| outline.n_pins) {
            Some(n_pins) if is_total_enough => self.newest_of(n_pins, n_wanted).await?,
            _ => self.count_each(outline).await?,
        };

        if let Some(question) = question.filter(|_| n_read >= MIN_CACHED_READS) {
            cache.keep_selection(question, selection.clone());
        }
        Ok(selection)
    }

    /// Reads only the newest of `n_pins`. Also returns how many pins it has read.
    async fn newest_of(&self, n_pins: u64, n_wanted: usize) -> Result<(Selection, u64)> {
        let mut pins = self.newest_first(Time::ZERO);
        let mut tally = Tally::new();
        let mut n_newer = 0;
        let mut second = None;

        // The index does not have the order within a second, so each second is read to its end.
        while let Some(pin) = pins.try_next().await? {
            let is_new_second = second.replace(pin.timestamp.unix()) != second;
            if is_new_second && tally.count >= n_wanted.max(1) as u64 {
                let n_read = tally.count + n_newer;
                tally.count = n_pins.saturating_sub(n_newer).max(tally.count);
                return Ok((tally.finish(), n_read));
            }

            match self.key_of(&pin) {
                Some(key) => tally.add(key),
                None => n_newer += u64::from(!pin.is_internal()),
            }
        }
        Ok((tally.finish(), n_pins))
    }

    /// Reads every pin that may match. Also returns their number.
    async fn count_each(&self, outline: Option<PinsetOutline>) -> Result<(Selection, u64)> {
        let mut pins = self.candidates(outline);
        let mut tally = Tally::new();
        let mut n_read = 0;
        while let Some(pin) = pins.try_next().await? {
            n_read += 1;
            if let Some(key) = self.key_of(&pin) {
                tally.add(key);
            }
        }
        Ok((tally.finish(), n_read))
    }

    /// Filters by status, if all pins but the `exceptions` are pinned.
    async fn with_exceptions(
        &self,
        mut all: Selection,
        exceptions: BTreeSet<Cid>,
    ) -> Result<Selection> {
        let mut statuses = self.lookup.statuses(exceptions.into_iter().collect());
        if !self.filters.status.contains(Status::PINNED) {
            return self.among(statuses).await;
        }

        let mut excluded = HashSet::new();
        while let Some(found) = statuses.try_next().await? {
            if !self.filters.status.contains(found.status) {
                excluded.extend(self.key_of_found(&found).map(|(_, cid)| cid));
            }
        }

        if !excluded.is_empty() {
            all.count = all.count.saturating_sub(excluded.len() as u64);
            let kept = all.keys.iter().filter(|(_, cid)| !excluded.contains(cid));
            all.keys = kept.copied().collect();
        }
        Ok(all)
    }

    /// Filters by the status that follows from the allocations of each pin and the state of those
    /// peers. Only the exceptions are looked up.
    async fn by_allocations(
        &self,
        outline: Option<PinsetOutline>,
        confirmations: &Confirmations,
    ) -> Result<Selection> {
        let Confirmations {
            exceptions,
            statuses,
            ..
        } = confirmations;
        let mut tally = self
            .tally(self.lookup.statuses(exceptions.iter().copied().collect()))
            .await?;

        let mut known = HashMap::new();
        let mut pins = self.candidates(outline);
        while let Some(pin) = pins.try_next().await? {
            let Some(key) = self.key_of(&pin).filter(|_| !exceptions.contains(&pin.cid)) else {
                continue;
            };

            // The claims on a pin may each have their own minimum.
            let is_typical = !pin.options.has_marks();
            let allocation = (pin.allocations.clone(), pin.options.replication_factor_min);
            let status = match known.get(&allocation) {
                Some(status) if is_typical => *status,
                _ => self.lookup.judge(statuses.clone(), pin).await.status,
            };
            if is_typical && known.len() < MAX_ALLOCATIONS {
                known.insert(allocation, status);
            }

            if self.filters.status.contains(status) {
                tally.add(key);
            }
        }
        Ok(tally.finish())
    }

    async fn among(&self, statuses: Items<Found>) -> Result<Selection> {
        Ok(self.tally(statuses).await?.finish())
    }

    async fn tally(&self, mut statuses: Items<Found>) -> Result<Tally> {
        let mut tally = Tally::new();
        while let Some(found) = statuses.try_next().await? {
            if self.filters.status.contains(found.status)
                && let Some(key) = self.key_of_found(&found)
            {
                tally.add(key);
            }
        }
        Ok(tally)
    }

    /// Returns the key of a pin that the client sees, if it matches all filters but the status.
    fn key_of(&self, pin: &Pin) -> Option<SortKey> {
        if pin.is_internal() {
            return None;
        }
        if self.filters.reads_options() {
            let options = self.lookup.shown(pin.clone()).options;
            if !self
                .filters
                .match_pin(&options.name, options.metadata.as_ref())
            {
                return None;
            }
        }
        self.key_in_range(pin.timestamp, pin.cid)
    }

    fn key_of_found(&self, Found { info, .. }: &Found) -> Option<SortKey> {
        if !self.filters.match_pin(&info.name, info.metadata.as_ref()) {
            return None;
        }
        self.key_in_range(info.created, info.cid?)
    }

    fn key_in_range(&self, created: Time, cid: Cid) -> Option<SortKey> {
        let at = list_time(created, &cid);
        (is_after(at, self.filters.after) && is_before(at, self.before)).then_some((at, cid))
    }

    /// Streams a superset of the matching pins, in any order.
    fn candidates(&self, outline: Option<PinsetOutline>) -> Items<Pin> {
        match self.filters.to_query(self.before) {
            Some(query) if is_indexed(outline) => self.find(query),
            _ => self.lookup.api.allocations(PinTypes::ALL),
        }
    }

    fn newest_first(&self, before: Time) -> Items<Pin> {
        self.find(PinQuery {
            sort: Some(PinSort::Created),
            is_descending: true,
            ..self.filters.to_query(before).unwrap_or_default()
        })
    }

    /// Streams the result of a query, in pages of growing size.
    fn find(&self, query: PinQuery) -> Items<Pin> {
        let first = PinQuery {
            limit: Some(FIRST_PAGE_PINS),
            ..query
        };

        let start = Some((self.lookup.api.clone(), first));
        let pages = stream::try_unfold(start, |next| async move {
            let Some((api, query)) = next else {
                return Ok(None);
            };

            let page = api.find_pins(query.clone()).await?;
            let limit = query.limit.map(|limit| (limit * 4).min(MAX_PAGE_PINS));
            let next = page.next.map(|cursor| {
                (
                    api,
                    PinQuery {
                        limit,
                        cursor,
                        ..query
                    },
                )
            });
            Ok::<_, cluster_api::Error>(Some((stream::iter(page.items).map(Ok), next)))
        });
        pages.try_flatten().boxed()
    }

    /// Returns the roots of the sharded pins, whose statuses follow from those of their shards.
    async fn sharded_pins(&self) -> Result<Vec<Cid>> {
        let roots = self.lookup.api.allocations(PinTypes(PinType::Meta.bit()));
        roots.map_ok(|pin| pin.cid).try_collect().await
    }

    /// Streams the statuses of all pins that the client sees. The status of a pin depends on all of
    /// its peers, so they cannot filter their lists.
    fn all_statuses(&self) -> Items<Found> {
        let lookup = self.lookup.clone();
        let infos = lookup.api.status_all(TrackerStatus::UNDEFINED, false);
        let found = infos.map_ok(move |info| {
            let lookup = lookup.clone();
            async move { lookup.complete(info).await }
        });
        found
            .try_buffered(MAX_CONCURRENT)
            .try_filter_map(future::ok)
            .boxed()
    }
}

/// Returns whether the pinset has an index, and is large enough to need it.
fn is_indexed(outline: Option<PinsetOutline>) -> bool {
    outline.is_some_and(|outline| outline.n_pins > Some(MAX_SCANNED_PINS))
}

//! Query planning and execution: returns one sorted page of pins.
//!
//! A query scans one range of the index, or the pinset itself, and loads the pins that the rows
//! refer to. The plans are:
//!
//! 1. Sorted by CID: scan the rows of the most selective equality condition (name, metadata pair,
//!    peer or pin type).
//! 2. If a condition is selective and its rows are not in the requested order, sort its pins in
//!    memory ([`in_memory_sort`]).
//! 3. Otherwise scan the index of the sort field, or the pinset, and filter.
//!
//! Free-text search has its own plan ([`text`]), and so have the orders by size, kind and file name
//! ([`by_file`]).
//!
//! The work of one scan is bounded. A scan that reaches the bound returns a cursor from which the
//! next scan continues.

use std::ops::ControlFlow;

use cluster_types::{
    MAX_PAGE_EXCESS_BYTES, MAX_PAGE_PINS, Page, Pin, PinSort, PinType, is_cut, place, sorted_text,
    sorted_time,
};
use memchr::memmem;
use store::{KvRead, Table, kv};

use super::super::Error;
use super::super::pinset::read_pin;
use super::in_memory_sort::{self, MAX_SORTED_ROWS};
use super::schema::{self, Reference, pins_of};
use super::{Criteria, Phase, by_file, phase, text};

/// Maximum number of index or pinset rows that one scan visits, which takes about 50 ms.
pub(super) const MAX_ROWS: usize = 500_000;

/// Maximum number of non-matching pins that one scan loads, which takes about 100 ms.
pub(super) const MAX_MISSES: usize = if cfg!(test) { 50 } else { 20_000 };

/// The result of one scan; `None` if the query needs the index and the index is not ready.
pub(crate) type ScanResult = Option<Page<Pin>>;

/// Plans a query and runs one bounded scan. The page may be short and still have a cursor.
pub(crate) fn find(view: &dyn KvRead, query: &Criteria<'_>) -> Result<ScanResult, Error> {
    if let Some(page) = by_file::find(query)? {
        return Ok(Some(page));
    }

    let position = query.position()?;
    let order = query.order();
    let needs_index = query.finds_by_value() || order != PinSort::Cid;
    let is_ready = phase(view)? == Phase::Ready;
    if needs_index && !is_ready {
        return Ok(None);
    }

    if let Some(position) = text::position(query, position.as_deref()) {
        if is_ready {
            return text::search(view, query, position).map(Some);
        }
        if position.is_some() {
            return Err(Error::Query(
                "the list of this cursor cannot go on: the index is being built anew".into(),
            ));
        }
    }

    if let Some(page) = in_memory_sort::by_file_name(view, query)? {
        return Ok(Some(page));
    }

    let scan = PageScan::new(query, order, position.as_deref());
    if !is_ready {
        return scan.through_pinset(view).map(Some);
    }

    let most_selective = most_selective(view, query)?;
    let is_selective = most_selective
        .as_ref()
        .is_some_and(|value| value.n_rows < MAX_SORTED_ROWS);
    if !is_selective && let Some(page) = in_memory_sort::by_range(view, query)? {
        return Ok(Some(page));
    }

    match (most_selective, schema::tag(order)) {
        (Some(value), None) => scan.through_index(view, &value.prefix).map(Some),
        (Some(value), Some(_)) if is_selective => {
            in_memory_sort::by_prefix(view, query, &value.prefix)
        }
        (_, Some(tag)) => scan.through_index(view, &[tag]).map(Some),
        (None, None) => scan.through_pinset(view).map(Some),
    }
}

/// The index range of one equality condition of a query.
struct EqualityRange {
    prefix: Vec<u8>,
    /// Number of rows in the range, counted only up to [`MAX_SORTED_ROWS`].
    n_rows: usize,
}

/// Returns the index key prefix of each equality condition of a query.
fn equality_prefixes(query: &Criteria<'_>) -> Vec<Vec<u8>> {
    let mut prefixes = Vec::new();
    if !query.name.is_empty() && !query.matching.is_partial() {
        prefixes.push(schema::name(&query.name));
    }
    for (key, value) in &query.metadata {
        prefixes.push(schema::metadata(key, value));
    }
    if let Some(peer) = &query.peer {
        prefixes.push(schema::peer(peer));
    }
    if query.is_everywhere {
        prefixes.push(schema::all_peers());
    }
    if !query.types.matches(PinType::Data) {
        prefixes.push(vec![schema::SHARDED]);
    }
    prefixes
}

fn most_selective(view: &dyn KvRead, query: &Criteria<'_>) -> Result<Option<EqualityRange>, Error> {
    let mut most_selective: Option<EqualityRange> = None;
    for prefix in equality_prefixes(query) {
        let mut n_rows = 0;
        view.scan(Table::Index, &prefix, None, &mut |_, _| {
            n_rows += 1;
            kv::continue_if(n_rows < MAX_SORTED_ROWS)
        })?;

        if most_selective
            .as_ref()
            .is_none_or(|known| n_rows < known.n_rows)
        {
            most_selective = Some(EqualityRange { prefix, n_rows });
        }
    }

    Ok(most_selective)
}

/// A bounded scan that fills a result page from rows that are already in the requested order.
struct PageScan<'q> {
    query: &'q Criteria<'q>,
    order: PinSort,
    position: Option<&'q [u8]>,
    limit: usize,
    page: Page<Pin>,
    n_rows: usize,
    n_misses: usize,
    n_excess_bytes: usize,
}

impl<'q> PageScan<'q> {
    fn new(query: &'q Criteria<'q>, order: PinSort, position: Option<&'q [u8]>) -> Self {
        let limit = query.limit.unwrap_or(MAX_PAGE_PINS);
        let page = Page {
            items: Vec::new(),
            next: None,
        };
        Self {
            query,
            order,
            position,
            limit,
            page,
            n_rows: 0,
            n_misses: 0,
            n_excess_bytes: 0,
        }
    }

    /// Whether a sort position comes after the query's cursor, in the direction of the scan.
    fn is_after_cursor(&self, place: &[u8]) -> bool {
        match (self.position, self.query.is_descending) {
            (None, _) => true,
            (Some(position), false) => place > position,
            (Some(position), true) => place < position,
        }
    }

    /// Adds a pin to the page if it matches the query. Breaks if the page is already full.
    fn take(&mut self, pin: Pin) -> ControlFlow<()> {
        let place = self
            .order
            .place(&pin)
            .filter(|place| self.is_after_cursor(place));
        if place.is_none() || !self.query.matches(&pin) {
            self.n_misses += 1;
            return ControlFlow::Continue(());
        }

        if self.page.items.len() == self.limit || self.n_excess_bytes >= MAX_PAGE_EXCESS_BYTES {
            let last = self.page.items.last().and_then(|pin| self.order.place(pin));
            self.page.next = last.map(|last| self.query.cursor_at(&last));
            return ControlFlow::Break(());
        }

        self.n_excess_bytes += pin.excess_bytes();
        self.page.items.push(pin);
        debug_assert!(
            self.page.items.len() <= self.limit,
            "a page never exceeds its limit"
        );
        ControlFlow::Continue(())
    }

    /// Counts a visited row, and returns whether the scan must stop because it has visited too many
    /// rows or non-matching pins. If so, sets the page's cursor to `place`.
    fn is_budget_spent(&mut self, place: impl FnOnce() -> Vec<u8>) -> bool {
        self.n_rows += 1;
        if self.n_rows < MAX_ROWS && self.n_misses < MAX_MISSES {
            return false;
        }

        // A resumed scan revisits the row at its cursor, and that row alone may reach the work
        // limit. Stop only after passing the cursor, so that every scan makes progress.
        let place = place();
        self.page.next = self
            .is_after_cursor(&place)
            .then(|| self.query.cursor_at(&place));
        self.page.next.is_some()
    }

    /// Scans the pinset in key order.
    fn through_pinset(mut self, view: &dyn KvRead) -> Result<Page<Pin>, Error> {
        let start = self
            .position
            .map(|position| crate::Cursor::at_position(position).as_bytes().to_vec());
        let is_descending = self.query.is_descending;

        let mut visit = |key: &[u8], value: &[u8]| {
            if let Some(pin) = read_pin(key, value)
                && self.take(pin).is_break()
            {
                return ControlFlow::Break(());
            }

            let place = || [&[0], key.strip_prefix(b"/").unwrap_or(key)].concat();
            if self.is_budget_spent(place) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };

        if is_descending {
            view.scan_back(Table::Values, b"", start.as_deref(), &mut visit)?;
        } else {
            view.scan(Table::Values, b"", start.as_deref(), &mut visit)?;
        }
        Ok(self.page)
    }

    /// Scans the index rows that have `prefix`, which must be in the requested order, and loads
    /// their pins.
    fn through_index(mut self, view: &dyn KvRead, prefix: &[u8]) -> Result<Page<Pin>, Error> {
        let is_descending = self.query.is_descending;
        let start = self.start(prefix);
        let is_narrower = self.order == PinSort::Name && self.query.matching.is_prefix();
        let prefix = if is_narrower {
            &schema::names_from(&self.query.name)
        } else {
            prefix
        };
        let end = self.end();
        let needle = self.needle();

        let order = self.order;
        let mut failure = None;
        let mut visit = |row: &[u8], _: &[u8]| {
            let value = schema::value(row);
            let is_over = match end.as_deref() {
                None => false,
                Some(end) if is_descending => value < end,
                Some(end) => value > end,
            };
            if is_over {
                return ControlFlow::Break(());
            }

            let may_match = needle
                .as_ref()
                .is_none_or(|needle| is_cut(value) || needle.find(value).is_some());
            if may_match {
                match self.take_row(view, row) {
                    Ok(flow) => flow?,
                    Err(cause) => {
                        failure = Some(cause);
                        return ControlFlow::Break(());
                    }
                }
            }

            if self.is_budget_spent(|| place_of_row(order, row, is_descending)) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };

        if is_descending {
            view.scan_back(Table::Index, prefix, start.as_deref(), &mut visit)?;
        } else {
            view.scan(Table::Index, prefix, start.as_deref(), &mut visit)?;
        }
        failure.map_or(Ok(self.page), Err)
    }

    /// Loads the pins of an index row, and adds those that match the query to the page. Breaks if
    /// the page is full.
    fn take_row(&mut self, view: &dyn KvRead, row: &[u8]) -> Result<ControlFlow<()>, Error> {
        let mut pins = pins_of(view, &schema::reference_of(row))?;

        // An index row identifies its pins only by a CID prefix. Skip pins that share the prefix
        // but have a different sort value; they have their own rows.
        if self.order != PinSort::Cid {
            let value = schema::value(row);
            pins.retain(|pin| self.order.value(pin).as_deref() == Some(value));
        }

        // Several pins can share one index row. Sort them into the order of the page.
        pins.sort_by_cached_key(|pin| place(Vec::new(), &pin.cid));
        if self.query.is_descending {
            pins.reverse();
        }

        Ok(pins.into_iter().try_for_each(|pin| self.take(pin)))
    }

    /// Returns the exclusive start key of the index scan, from the cursor or the time range.
    fn start(&self, prefix: &[u8]) -> Option<Vec<u8>> {
        if let Some(position) = self.position {
            return self.start_at_cursor(prefix, position);
        }

        let is_descending = self.query.is_descending;
        let time = if is_descending {
            self.query.before
        } else {
            self.query.after
        };
        if self.order != PinSort::Created || time.is_zero() {
            return None;
        }

        let mut row = [prefix, &sorted_time(time)].concat();
        if is_descending {
            // This sorts after all rows of that time.
            row.extend_from_slice(&[u8::MAX; size_of::<Reference>() + 1]);
        }
        Some(row)
    }

    /// Returns the key just before the index row that a cursor points to, in the direction of the
    /// scan. That row may refer to pins not yet returned.
    fn start_at_cursor(&self, prefix: &[u8], position: &[u8]) -> Option<Vec<u8>> {
        let at = position.iter().rposition(|byte| *byte == 0)?;
        let value = &position[..at];
        let cid = &position[at + 1..];

        let mut row = prefix.to_vec();
        if self.order != PinSort::Cid {
            row.extend_from_slice(value);
        }
        if self.order == PinSort::Name {
            row.push(0);
        }
        row.extend_from_slice(&schema::of_digits(cid));

        if self.query.is_descending {
            row.push(0);
        } else {
            row.pop();
        }
        Some(row)
    }

    /// Returns the last creation time to scan, if the query is sorted and bounded by creation time.
    fn end(&self) -> Option<Vec<u8>> {
        let PinSort::Created = self.order else {
            return None;
        };

        let end = if self.query.is_descending {
            self.query.after
        } else {
            self.query.before
        };
        (!end.is_zero()).then(|| sorted_time(end).to_vec())
    }

    /// Returns a substring matcher for filtering index rows, if the query sorts by name and
    /// searches for part of a name.
    fn needle(&self) -> Option<memmem::Finder<'static>> {
        let scans_names = self.order == PinSort::Name && !self.query.name.is_empty();
        let is_partial = self.query.matching.is_partial();
        (scans_names && is_partial)
            .then(|| memmem::Finder::new(&sorted_text(&self.query.name)).into_owned())
    }
}

/// Returns a sort position that follows all pins of an index row, in the direction of the scan.
fn place_of_row(order: PinSort, row: &[u8], is_descending: bool) -> Vec<u8> {
    let mut place = if order == PinSort::Cid {
        Vec::new()
    } else {
        schema::value(row).to_vec()
    };
    place.push(0);

    let reference = schema::reference_of(row);
    if is_descending {
        place.extend_from_slice(&schema::prefix(&reference)[1..]);
    } else {
        place.extend(schema::digits(&reference));
        // The byte 0x7f sorts after every base32 digit.
        place.push(0x7f);
    }
    place
}

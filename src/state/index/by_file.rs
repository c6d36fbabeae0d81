//! The query plan that scans the rows of sizes, kinds or file names ([`crate::files`]). Its cursor
//! is a row.

use std::ops::ControlFlow;

use cluster_types::{
    Cid, FileQuery, FileSort, MAX_PAGE_EXCESS_BYTES, MAX_PAGE_PINS, Page, Pin, sorted_text,
};
use store::{KvRead, Table};
use wire::key;

use super::criteria::Criteria;
use super::query::MAX_MISSES;
use crate::pinset::read_pin;
use crate::{Error, files};

/// Runs one bounded scan if the query is sorted by a fact about the content, or looks a file name
/// up in any order.
pub(super) fn find(criteria: &Criteria<'_>) -> Result<Option<Page<Pin>>, Error> {
    let Criteria { view, query } = *criteria;
    let (order, prefix) = match query.sort {
        None if query.file_name.is_empty() || query.pins.sort.is_some() => return Ok(None),
        None => (FileSort::FileName, files::name_prefix(&query.file_name)),
        Some(order) => (order, files::prefix(order).to_vec()),
    };

    let position = criteria.position()?;
    if position
        .as_ref()
        .is_some_and(|row| !row.starts_with(&prefix))
    {
        return Err(Error::Query(
            "invalid cursor: it belongs to a list in another order".into(),
        ));
    }

    let mut scan = FileScan::new(criteria, order);
    let range = RowRange::of(query, order);
    let mut visit = |row: &[u8], _: &[u8]| {
        if range.contains(row) {
            scan.visit(row)
        } else {
            ControlFlow::Break(())
        }
    };
    if criteria.is_descending {
        let start = position.as_deref().or(range.beyond.as_deref());
        view.scan_back(Table::Meta, &prefix, start, &mut visit)?;
    } else {
        let start = position.as_deref().or(range.lowest.as_deref());
        view.scan(Table::Meta, &prefix, start, &mut visit)?;
    }

    match scan.failure {
        Some(cause) => Err(cause),
        None => Ok(Some(scan.page)),
    }
}

/// The rows that a query's range of sizes allows: those from `lowest` on that sort before `beyond`.
#[derive(Default)]
struct RowRange {
    lowest: Option<Vec<u8>>,
    beyond: Option<Vec<u8>>,
}

impl RowRange {
    fn of(query: &FileQuery, order: FileSort) -> Self {
        if order != FileSort::Size {
            return Self::default();
        }

        let too_large = query.max_size.and_then(|max| max.checked_add(1));
        Self {
            lowest: query.min_size.map(files::size_prefix),
            beyond: too_large.map(files::size_prefix),
        }
    }

    fn contains(&self, row: &[u8]) -> bool {
        self.lowest.as_deref().is_none_or(|lowest| row >= lowest)
            && self.beyond.as_deref().is_none_or(|beyond| row < beyond)
    }
}

/// A bounded scan that fills a result page from the rows of one sort order.
struct FileScan<'q> {
    criteria: &'q Criteria<'q>,
    order: FileSort,
    limit: usize,
    page: Page<Pin>,
    /// The last row visited, after which the next scan continues.
    last_row: Vec<u8>,
    n_misses: usize,
    n_excess_bytes: usize,
    failure: Option<Error>,
}

impl<'q> FileScan<'q> {
    fn new(criteria: &'q Criteria<'q>, order: FileSort) -> Self {
        Self {
            criteria,
            order,
            limit: criteria.limit.unwrap_or(MAX_PAGE_PINS),
            page: Page {
                items: Vec::new(),
                next: None,
            },
            last_row: Vec::new(),
            n_misses: 0,
            n_excess_bytes: 0,
            failure: None,
        }
    }

    /// Adds the pin of a row to the page if it matches the query. Breaks if the page has no space
    /// for it, if too many pins have not matched, or on an error.
    fn visit(&mut self, row: &[u8]) -> ControlFlow<()> {
        let pin = match pin_of(self.criteria.view, self.order, row) {
            Ok(pin) => pin.filter(|pin| self.criteria.matches(pin) && self.is_listed_at(pin, row)),
            Err(cause) => {
                self.failure = Some(cause);
                return ControlFlow::Break(());
            }
        };

        let is_full =
            self.page.items.len() == self.limit || self.n_excess_bytes >= MAX_PAGE_EXCESS_BYTES;
        if (is_full && pin.is_some()) || self.n_misses >= MAX_MISSES {
            self.page.next = Some(self.criteria.cursor_at(&self.last_row));
            return ControlFlow::Break(());
        }

        match pin {
            Some(pin) => {
                self.n_excess_bytes += pin.excess_bytes();
                self.page.items.push(pin);
            }
            None => self.n_misses += 1,
        }
        row.clone_into(&mut self.last_row);
        ControlFlow::Continue(())
    }

    /// Content with several names has a row for each, and is sorted by the one that is shown.
    fn is_listed_at(&self, pin: &Pin, row: &[u8]) -> bool {
        if self.criteria.query.sort != Some(FileSort::FileName) {
            return true;
        }

        let Some((name, _)) = files::split_row(self.order, row) else {
            return false;
        };
        name == sorted_text(&self.criteria.file(&pin.cid).name)
    }
}

/// Loads the pin that an index row refers to, if it exists.
pub(super) fn pin_of(view: &dyn KvRead, order: FileSort, row: &[u8]) -> Result<Option<Pin>, Error> {
    let cid = files::split_row(order, row).and_then(|(_, cid)| Cid::try_from(cid).ok());
    let Some(key) = cid.as_ref().map(key::of_cid) else {
        return Ok(None);
    };

    Ok(view
        .get(Table::Values, key.as_bytes())?
        .and_then(|value| read_pin(key.as_bytes(), value)))
}

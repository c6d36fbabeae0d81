//! Checks that the pages of an export add up to the whole list, in any format.
//!
//! Records count once, however often they appear. Every [`Sign`] must agree with them.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher as _};

use super::field::Field;
use super::labels::heading;
use super::listing::Listing;
use super::scan;
use super::sign::{self, Sign};

const ADD_PAGES: &str = "put all of its pages into one file";
const ADD_PAGES_OR_REMOVE: &str = "add the other pages, or remove that field if there are none";

/// Why the pages of an export do not add up. A field is the one that shows it.
#[derive(Debug, thiserror::Error)]
enum Gap<'a> {
    #[error("page {number} repeats page {first}; put each page into the file once")]
    RepeatedPage { number: usize, first: usize },
    #[error("the records from number {0} on repeat earlier ones; put each page into the file once")]
    RepeatedRecords(usize),
    #[error("{0}, but the number of distinct records is {1}; {ADD_PAGES}")]
    TooFewRecords(&'a Field, u64),
    #[error("page {0} is missing; {ADD_PAGES}")]
    MissingPage(u64),
    #[error("{0}, but the number of pages is {1}; {ADD_PAGES}")]
    TooFewPages(&'a Field, u64),
    #[error("{0}, but records before it are missing; {ADD_PAGES}")]
    EarlierRecords(&'a Field),
    #[error("{0}, but the page before it is missing; {ADD_PAGES}")]
    EarlierPage(&'a Field),
    #[error("{0} on its last page; append the further pages, up to one that names no other")]
    NextPage(&'a Field),
    #[error("{0} on its last page, which may mean that more follow; {ADD_PAGES_OR_REMOVE}")]
    PossibleNextPage(&'a Field),
    #[error("{0}, and its last page is full; append the next page, even if that is empty")]
    FullLastPage(&'a Field),
    #[error(
        "{0}, which may be a total, but the number of distinct records is {1}; \
         {ADD_PAGES_OR_REMOVE}"
    )]
    PossibleTotal(&'a Field, u64),
}

/// What tells a record from the others.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Identity {
    hash: u64,
    has_id: bool,
}

impl Identity {
    /// Identifies a record by its ID and its CIDs, because other fields may change between two
    /// requests. A record without an ID is identified by its `whole` text.
    pub(super) fn of(fields: &[Field], whole: &impl Hash) -> Self {
        let is_id = |field: &Field| {
            matches!(heading(&field.path).as_str(), "id" | "uuid" | "requestid")
                && !field.text.is_empty()
        };
        let has_id = fields.iter().any(is_id);

        let mut hasher = DefaultHasher::new();
        if has_id {
            for field in fields {
                if is_id(field) {
                    field.text.hash(&mut hasher);
                } else if let Some(cid) = scan::cids(&field.text).next() {
                    Hash::hash(&cid, &mut hasher);
                }
            }
        } else {
            whole.hash(&mut hasher);
        }

        Self {
            hash: hasher.finish(),
            has_id,
        }
    }
}

#[derive(Default)]
struct Page {
    signs: Vec<(Sign, Field)>,
    records: Vec<Identity>,
}

impl Page {
    fn field(&self, wanted: Sign) -> Option<&Field> {
        let (_, field) = self.signs.iter().find(|(sign, _)| *sign == wanted)?;
        Some(field)
    }

    /// Returns the highest number among the signs of a kind, such as `Sign::Total`.
    fn number(&self, kind: fn(u64) -> Sign) -> Option<(u64, &Field)> {
        let numbers = self.signs.iter().filter_map(|(sign, field)| {
            let n = field.number()?;
            (*sign == kind(n)).then_some((n, field))
        });
        numbers.max_by_key(|(n, _)| *n)
    }

    fn total(&self) -> Option<(u64, &Field)> {
        let both = [self.number(Sign::Total), self.number(Sign::Count)];
        both.into_iter().flatten().max_by_key(|(n, _)| *n)
    }

    /// Returns whether the page says that it is the last. A flag counts for more than a cursor.
    fn is_last(&self) -> bool {
        for kind in [Sign::More, Sign::Next, Sign::Cursor] {
            if self.field(kind(true)).is_some() {
                return false;
            }
            if self.field(kind(false)).is_some() {
                return true;
            }
        }
        false
    }
}

/// The pages of a file, in its order.
#[derive(Default)]
pub(super) struct Pages {
    pages: Vec<Page>,
    /// What the last row said about the list.
    row_signs: Vec<Field>,
    /// The totals that are the same in all rows, and so describe the list and not a row.
    common_totals: Vec<Field>,
    n_rows: usize,
    /// The first thing that stands in place of a page.
    error: Option<String>,
}

impl Pages {
    /// Begins a page, which has `fields` beside its records.
    pub(super) fn begin(&mut self, fields: Vec<Field>) {
        self.pages.push(Page::default());
        self.row_signs.clear();
        self.describe(fields);
    }

    /// Adds fields to the current page.
    pub(super) fn describe(&mut self, fields: Vec<Field>) {
        for field in fields {
            match Sign::of(&field) {
                Some(Sign::Error) => self.fail(format!("it has an error: {field}")),
                Some(sign) => self.current().signs.push((sign, field)),
                None => {}
            }
        }
    }

    pub(super) fn add(&mut self, record: Identity) {
        self.current().records.push(record);
    }

    /// Adds a record that no page encloses, so that its own fields may describe the list.
    pub(super) fn add_row(&mut self, fields: &[Field], whole: &impl Hash) {
        if self.n_rows == 0 {
            let is_total = |field: &&Field| matches!(Sign::of(field), Some(Sign::Total(_)));
            self.common_totals = fields.iter().filter(is_total).cloned().collect();
        }
        self.common_totals.retain(|total| fields.contains(total));
        self.n_rows += 1;

        let signs = sign::in_record(fields);
        if signs != self.row_signs {
            self.begin(signs.clone());
            self.row_signs = signs;
        }
        self.add(Identity::of(fields, whole));
    }

    /// Records that something else stands in place of a page.
    pub(super) fn fail(&mut self, cause: String) {
        self.error.get_or_insert(cause);
    }

    /// Rejects the rest of the list if there is a sign of one. Otherwise returns the number of
    /// records if nothing in the file confirms it.
    pub(super) fn account(mut self, listing: &mut Listing) -> Option<u64> {
        if self.n_rows > 1 {
            for field in std::mem::take(&mut self.common_totals) {
                let sign = Sign::UnknownNumber(field.number().unwrap_or(0));
                self.current().signs.push((sign, field));
            }
        }

        if let Some(cause) = &self.error {
            let reason = format!("the export is incomplete: {cause}; fetch that page again");
            listing.reject("the rest of the list", reason);
            return None;
        }

        let distinct: HashSet<_> = self.pages.iter().flat_map(|page| &page.records).collect();
        let n_records = distinct.len() as u64;
        if let Err(cause) = self.check(n_records) {
            listing.reject(
                "the other pages",
                format!("the export is incomplete: {cause}"),
            );
            return None;
        }

        let is_stated = |page: &Page| page.total().is_some_and(|(n, _)| n == n_records);
        (!self.pages.iter().any(is_stated)).then_some(n_records)
    }

    fn current(&mut self) -> &mut Page {
        if self.pages.is_empty() {
            self.pages.push(Page::default());
        }
        let last = self.pages.len() - 1;
        &mut self.pages[last]
    }

    fn numbers(&self, kind: fn(u64) -> Sign) -> impl Iterator<Item = (u64, &Field)> {
        self.pages.iter().filter_map(move |page| page.number(kind))
    }

    fn check(&self, n_records: u64) -> Result<(), Gap<'_>> {
        self.check_repeated_pages()?;
        self.check_totals()?;
        self.check_page_numbers()?;

        // A number that equals the length of its own page may count only that page.
        let spans_pages = |page: &Page| {
            page.total()
                .is_some_and(|(n, _)| n == n_records && n > page.records.len() as u64)
        };
        let is_proven =
            self.pages.iter().any(spans_pages) || self.numbers(Sign::PageCount).next().is_some();
        let is_counted = is_proven || self.numbers(Sign::Total).any(|(n, _)| n == n_records);

        if !is_proven {
            self.check_offsets()?;
            self.check_links()?;
        }
        self.check_next_page(is_proven)?;
        if !is_counted {
            self.check_repeated_records()?;
            self.check_open_end()?;
            self.check_unknown_numbers(n_records)?;
        }
        Ok(())
    }

    fn check_repeated_pages(&self) -> Result<(), Gap<'_>> {
        let mut seen = HashMap::new();
        let filled = self.pages.iter().filter(|page| !page.records.is_empty());
        for (number, page) in (1_usize..).zip(filled) {
            if let Some(first) = seen.insert(&page.records, number) {
                return Err(Gap::RepeatedPage { number, first });
            }
        }
        Ok(())
    }

    /// Finds a repeated page among records that were merged into one list. A single repeated
    /// record is the overlap of two pages.
    fn check_repeated_records(&self) -> Result<(), Gap<'_>> {
        for page in &self.pages {
            let mut seen = HashSet::new();
            for (number, pair) in (1_usize..).zip(page.records.windows(2)) {
                if pair.iter().all(|record| record.has_id) && !seen.insert(pair) {
                    return Err(Gap::RepeatedRecords(number));
                }
            }
        }
        Ok(())
    }

    fn check_totals(&self) -> Result<(), Gap<'_>> {
        let mut records: HashSet<&Identity> = HashSet::new();
        let mut highest: Option<(u64, &Field)> = None;
        for page in &self.pages {
            if let Some((total, field)) = page.total() {
                // Another total after a complete list begins another list, as of a second account.
                let is_new_list = !page.records.is_empty()
                    && highest.is_some_and(|(n, _)| n != total && n <= records.len() as u64);
                if is_new_list {
                    records.clear();
                }
                if is_new_list || highest.is_none_or(|(n, _)| n < total) {
                    highest = Some((total, field));
                }
            }
            records.extend(&page.records);
        }

        let n_records = records.len() as u64;
        match highest {
            Some((total, field)) if total > n_records => Err(Gap::TooFewRecords(field, n_records)),
            _ => Ok(()),
        }
    }

    fn check_page_numbers(&self) -> Result<(), Gap<'_>> {
        let numbers: BTreeSet<u64> = self.numbers(Sign::PageNumber).map(|(n, _)| n).collect();
        let first = u64::from(!numbers.contains(&0));
        if let Some((missing, _)) = (first..).zip(&numbers).find(|(wanted, n)| wanted != *n) {
            return Err(Gap::MissingPage(missing));
        }

        let Some((count, field)) = self.numbers(Sign::PageCount).max_by_key(|(n, _)| *n) else {
            return Ok(());
        };
        let n_filled = self
            .pages
            .iter()
            .filter(|page| !page.records.is_empty())
            .count() as u64;
        if n_filled < count {
            return Err(Gap::TooFewPages(field, n_filled));
        }
        Ok(())
    }

    fn check_offsets(&self) -> Result<(), Gap<'_>> {
        let mut ranges = Vec::new();
        for page in self.pages.iter().filter(|page| !page.records.is_empty()) {
            let (offset, field) = page.number(Sign::Offset).unzip();
            ranges.push((offset.unwrap_or(0), page.records.len() as u64, field));
        }
        ranges.sort_by_key(|(offset, ..)| *offset);

        let mut end = 0;
        for (offset, len, field) in ranges {
            // Fields such as `from` and `start` may count from 1.
            if let Some(field) = field
                && offset > end.max(u64::from(heading(field.key()) != "offset"))
            {
                return Err(Gap::EarlierRecords(field));
            }
            end = end.max(offset + len);
        }
        Ok(())
    }

    /// Checks that the file has the pages to which others point back.
    fn check_links(&self) -> Result<(), Gap<'_>> {
        if let Some(field) = self
            .pages
            .first()
            .and_then(|page| page.field(Sign::Previous(true)))
            && self
                .pages
                .iter()
                .all(|page| page.field(Sign::Previous(false)).is_none())
        {
            return Err(Gap::EarlierPage(field));
        }

        // Beside `next_cursor`, the field `cursor` repeats what the page before has named.
        let named = self
            .pages
            .iter()
            .filter_map(|page| page.field(Sign::Next(true)));
        let named: HashSet<&str> = named.map(|field| field.text.as_str()).collect();
        for page in &self.pages {
            let next = page
                .field(Sign::Next(true))
                .or(page.field(Sign::Next(false)));
            if let Some((own, next)) = page.field(Sign::Cursor(true)).zip(next)
                && heading(next.key()) == format!("next{}", heading(own.key()))
                && !named.contains(own.text.as_str())
            {
                return Err(Gap::EarlierPage(own));
            }
        }
        Ok(())
    }

    /// Checks that the last page does not announce another one.
    fn check_next_page(&self, is_proven: bool) -> Result<(), Gap<'_>> {
        let Some(last) = self.pages.last().filter(|page| !page.is_last()) else {
            return Ok(());
        };
        // `cat page*.json` puts page 10 before page 2.
        if is_proven && self.pages.iter().any(Page::is_last) {
            return Ok(());
        }

        let next = last.field(Sign::Next(true)).filter(|_| !is_proven);
        match last.field(Sign::More(true)).or(next) {
            Some(field) => Err(Gap::NextPage(field)),
            None => Ok(()),
        }
    }

    /// Checks that nothing on the last page may point to another one.
    fn check_open_end(&self) -> Result<(), Gap<'_>> {
        let Some(last) = self.pages.last().filter(|page| !page.is_last()) else {
            return Ok(());
        };

        if let Some(field) = last
            .field(Sign::Cursor(true))
            .or(last.field(Sign::UnknownValue))
        {
            return Err(Gap::PossibleNextPage(field));
        }
        match last.number(Sign::PageSize) {
            Some((size, field)) if size > 0 && size == last.records.len() as u64 => {
                Err(Gap::FullLastPage(field))
            }
            _ => Ok(()),
        }
    }

    fn check_unknown_numbers(&self, n_records: u64) -> Result<(), Gap<'_>> {
        match self
            .numbers(Sign::UnknownNumber)
            .find(|(n, _)| *n > n_records)
        {
            Some((_, field)) => Err(Gap::PossibleTotal(field, n_records)),
            None => Ok(()),
        }
    }
}

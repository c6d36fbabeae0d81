//! The query plan that scans the rows of sizes, kinds or file names ([`crate::files`]). Its cursor
//! is a row.

use std::ops::ControlFlow;

use cluster_compat::types::{
    Cid, FileSort, MAX_PAGE_EXCESS_BYTES, MAX_PAGE_PINS, Page, Pin, sorted_text,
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
    let position = criteria.position().map_err(Error::Query)?;
    if position
        .as_ref()
        .is_some_and(|row| !row.starts_with(&prefix))
    {
        return Err(Error::Query(
            "invalid cursor: it belongs to a list in another order".into(),
        ));
    }
    // The sizes in the range have the rows from `lowest` on that sort before `beyond`.
    let lowest = query
        .min_size
        .filter(|_| order == FileSort::Size)
        .map(files::size_prefix);
    let beyond = query
        .max_size
        .filter(|_| order == FileSort::Size)
        .and_then(|max| max.checked_add(1));
    let beyond = beyond.map(files::size_prefix);
    let limit = criteria.limit.unwrap_or(MAX_PAGE_PINS);
    let mut page = Page {
        items: Vec::new(),
        next: None,
    };
    let mut last = Vec::new();
    let mut n_misses = 0;
    let mut n_excess_bytes = 0;
    let mut failure = None;
    let mut visit = |row: &[u8], _: &[u8]| {
        if lowest.as_deref().is_some_and(|end| row < end)
            || beyond.as_deref().is_some_and(|end| row >= end)
        {
            return ControlFlow::Break(());
        }
        let pin = pin_of(view, order, row).map_err(|cause| failure = Some(cause));
        let Ok(pin) = pin else {
            return ControlFlow::Break(());
        };
        // Content with several names is sorted by the one that is shown.
        let is_shown = |pin: &Pin| {
            query.sort != Some(FileSort::FileName)
                || files::split_row(order, row)
                    .is_some_and(|(name, _)| name == sorted_text(&criteria.file(&pin.cid).name))
        };
        let pin = pin.filter(|pin| criteria.matches(pin) && is_shown(pin));
        let is_full = page.items.len() == limit || n_excess_bytes >= MAX_PAGE_EXCESS_BYTES;
        if (is_full && pin.is_some()) || n_misses >= MAX_MISSES {
            page.next = Some(criteria.cursor_at(&last));
            return ControlFlow::Break(());
        }
        match pin {
            Some(pin) => {
                n_excess_bytes += pin.excess_bytes();
                page.items.push(pin);
            }
            None => n_misses += 1,
        }
        row.clone_into(&mut last);
        ControlFlow::Continue(())
    };
    if criteria.is_descending {
        view.scan_back(
            Table::Meta,
            &prefix,
            position.as_deref().or(beyond.as_deref()),
            &mut visit,
        )?
    } else {
        view.scan(
            Table::Meta,
            &prefix,
            position.as_deref().or(lowest.as_deref()),
            &mut visit,
        )?
    }
    failure.map_or(Ok(Some(page)), Err)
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

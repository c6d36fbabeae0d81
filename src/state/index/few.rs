//! Pages among few pins: a condition leaves less than [`FEW`] rows, whose pins are sorted in memory into any order.

use std::ops::ControlFlow;

use cluster_compat::types::{Page, Pin, PinQuery, PinSort, Shortlist, is_cut, sorted_text, sorted_time};
use memchr::memmem;
use store::{KvRead, Table};

use super::super::Error;
use super::{Phase, phase, rows};

/// Rows of a condition that are counted, and pins that are sorted in memory.
pub(super) const FEW: usize = if cfg!(test) { 48 } else { 4096 };

/// The page; `None` where the query has no such condition, or that leaves too many rows.
type Found = Result<Option<Page<Pin>>, Error>;

/// By the rows with a prefix.
pub(super) fn by_prefix(view: &dyn KvRead, query: &PinQuery, prefix: &[u8]) -> Found {
    among(view, query, prefix, None, |_| Some(true))
}

/// By the beginning of names or a span of time, unless the list is in their order anyway.
pub(super) fn by_range(view: &dyn KvRead, query: &PinQuery) -> Found {
    if query.matching.is_prefix()
        && has_name_beside_order(query)
        && let Some(page) = by_prefix(view, query, &rows::names_from(&query.name))?
    {
        return Ok(Some(page));
    }
    if query.order() == PinSort::Created || (query.after.is_zero() && query.before.is_zero()) {
        return Ok(None);
    }
    let start = [&[rows::CREATED], &sorted_time(query.after)[..]].concat();
    let end = (!query.before.is_zero()).then(|| sorted_time(query.before));
    among(view, query, &[rows::CREATED], Some(&start), |time| {
        end.is_none_or(|end| time <= &end[..]).then_some(true)
    })
}

/// By a part of names, for a list in another order. Reads up to all names, which is much quicker than reading their pins.
pub(crate) fn by_part_of_name(view: &dyn KvRead, query: &PinQuery) -> Found {
    let is_part = query.matching.is_partial() && !query.matching.is_prefix();
    // the search for a text has cursors of its own
    if !is_part || !has_name_beside_order(query) || !query.text.is_empty() || phase(view)? != Phase::Ready {
        return Ok(None);
    }
    let part = sorted_text(&query.name);
    let part = memmem::Finder::new(&part);
    among(view, query, &[rows::NAME], None, |name| Some(is_cut(name) || part.find(name).is_some()))
}

fn has_name_beside_order(query: &PinQuery) -> bool {
    !query.name.is_empty() && query.order() != PinSort::Name
}

/// By the rows whose value `is_wanted`, up to the first for which that is `None`.
fn among(
    view: &dyn KvRead,
    query: &PinQuery,
    prefix: &[u8],
    after: Option<&[u8]>,
    is_wanted: impl Fn(&[u8]) -> Option<bool>,
) -> Found {
    let mut references = Vec::new();
    view.scan(Table::Index, prefix, after, &mut |row, _| {
        let Some(is_wanted) = is_wanted(rows::value(row)) else { return ControlFlow::Break(()) };
        references.extend(is_wanted.then(|| rows::reference_of(row)));
        if references.len() < FEW { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if references.len() == FEW {
        return Ok(None);
    }
    references.sort_unstable();
    references.dedup();
    let mut shortlist = Shortlist::new(query).map_err(Error::Query)?;
    for reference in references {
        rows::pins_of(view, &reference)?.into_iter().for_each(|pin| shortlist.push(pin));
    }
    Ok(Some(shortlist.finish()))
}

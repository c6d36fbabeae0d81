//! Query plans for selective conditions, which load the few matching pins and sort them in memory.

use std::ops::ControlFlow;

use cluster_types::{FileSort, Page, Pin, PinSort, Shortlist, is_cut, sorted_text, sorted_time};
use memchr::memmem;
use store::{KvRead, Table, kv};

use super::super::Error;
use super::{Criteria, Phase, by_file, phase, schema};
use crate::files;

/// A condition is selective if it matches fewer index rows than this. The planner stops counting at
/// this number.
pub(super) const MAX_SORTED_ROWS: usize = if cfg!(test) { 48 } else { 4096 };

/// A result page, or `None` if the plan does not apply to the query or matches too many rows.
type PlanResult = Result<Option<Page<Pin>>, Error>;

/// Answers a query from the index rows that have `prefix`.
pub(super) fn by_prefix(view: &dyn KvRead, query: &Criteria<'_>, prefix: &[u8]) -> PlanResult {
    sort_matching_rows(view, query, prefix, None, |_| Some(true))
}

/// Answers a query from the rows of its file name.
pub(super) fn by_file_name(view: &dyn KvRead, query: &Criteria<'_>) -> PlanResult {
    if query.query.file_name.is_empty() {
        return Ok(None);
    }

    let prefix = files::name_prefix(&query.query.file_name);
    let mut rows = Vec::new();
    view.scan(Table::Meta, &prefix, None, &mut |row, _| {
        rows.push(row.to_vec());
        kv::continue_if(rows.len() < MAX_SORTED_ROWS)
    })?;
    if rows.len() == MAX_SORTED_ROWS {
        return Ok(None);
    }

    let mut shortlist = Shortlist::new(query)?;
    for row in rows {
        if let Some(pin) = by_file::pin_of(view, FileSort::FileName, &row)?
            && query.matches(&pin)
        {
            shortlist.push_matching(pin);
        }
    }
    Ok(Some(shortlist.finish()))
}

/// Answers a query from a name prefix or a creation time range, unless the query is already sorted
/// by that field.
pub(super) fn by_range(view: &dyn KvRead, query: &Criteria<'_>) -> PlanResult {
    if query.matching.is_prefix()
        && filters_by_name_in_other_order(query)
        && let Some(page) = by_prefix(view, query, &schema::names_from(&query.name))?
    {
        return Ok(Some(page));
    }

    if query.order() == PinSort::Created || (query.after.is_zero() && query.before.is_zero()) {
        return Ok(None);
    }

    let start = [&[schema::CREATED], &sorted_time(query.after)[..]].concat();
    let end = (!query.before.is_zero()).then(|| sorted_time(query.before));
    sort_matching_rows(view, query, &[schema::CREATED], Some(&start), |time| {
        end.is_none_or(|end| time <= &end[..]).then_some(true)
    })
}

/// Answers a query that filters by a name substring and is not sorted by name. This may scan all
/// names in the index, which is much faster than loading all pins.
pub(crate) fn by_name_substring(view: &dyn KvRead, query: &Criteria<'_>) -> PlanResult {
    let is_substring = query.matching.is_partial() && !query.matching.is_prefix();
    // This plan does not apply to a free-text search or to the rows of files, whose cursors have a
    // different format.
    let has_other_cursor =
        !query.text.is_empty() || query.query.sort.is_some() || !query.query.file_name.is_empty();
    let applies = is_substring && filters_by_name_in_other_order(query) && !has_other_cursor;
    if !applies || phase(view)? != Phase::Ready {
        return Ok(None);
    }

    let part = sorted_text(&query.name);
    let part = memmem::Finder::new(&part);
    sort_matching_rows(view, query, &[schema::NAME], None, |name| {
        Some(is_cut(name) || part.find(name).is_some())
    })
}

fn filters_by_name_in_other_order(query: &Criteria<'_>) -> bool {
    !query.name.is_empty() && query.order() != PinSort::Name
}

/// Loads and sorts the pins of the index rows whose value `is_wanted` accepts. The scan stops early
/// if `is_wanted` returns `None`.
fn sort_matching_rows(
    view: &dyn KvRead,
    query: &Criteria<'_>,
    prefix: &[u8],
    after: Option<&[u8]>,
    is_wanted: impl Fn(&[u8]) -> Option<bool>,
) -> PlanResult {
    let mut references = Vec::new();
    view.scan(Table::Index, prefix, after, &mut |row, _| {
        let Some(is_wanted) = is_wanted(schema::value(row)) else {
            return ControlFlow::Break(());
        };
        if is_wanted {
            references.push(schema::reference_of(row));
        }

        kv::continue_if(references.len() < MAX_SORTED_ROWS)
    })?;
    if references.len() == MAX_SORTED_ROWS {
        return Ok(None);
    }

    references.sort_unstable();
    references.dedup();
    let mut shortlist = Shortlist::new(query)?;
    for reference in references {
        for pin in schema::pins_of(view, &reference)? {
            if query.matches(&pin) {
                shortlist.push_matching(pin);
            }
        }
    }
    Ok(Some(shortlist.finish()))
}

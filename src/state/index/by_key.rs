//! Finds the pins that have a metadata key with a given beginning.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cluster_types::{Party, Pin, sorted_text};
use store::{KvRead, Table};

use super::{Phase, phase, schema};
use crate::Error;

/// Returns the pins with a metadata key that starts with `prefix`, or `None` if the index is not
/// ready.
pub(crate) fn by_key_prefix(view: &dyn KvRead, prefix: &str) -> Result<Option<Vec<Pin>>, Error> {
    if phase(view)? != Phase::Ready {
        return Ok(None);
    }

    let rows = rows_of_key(prefix);
    let mut references = BTreeSet::new();
    view.scan(Table::Index, &rows, None, &mut |row, _| {
        references.insert(schema::reference_of(row));
        ControlFlow::Continue(())
    })?;

    let mut pins = Vec::new();
    for reference in &references {
        pins.extend(schema::pins_of(view, reference)?);
    }
    pins.retain(|pin| {
        pin.options
            .metadata
            .iter()
            .flatten()
            .any(|(key, _)| key.starts_with(prefix))
    });

    Ok(Some(pins))
}

/// Returns the index key prefix of all metadata keys that start with `prefix`.
fn rows_of_key(prefix: &str) -> Vec<u8> {
    let mut rows = [&[schema::METADATA], &sorted_text(prefix)[..]].concat();
    rows.truncate(1 + schema::MAX_METADATA_BYTES);
    rows
}

/// The pins that may have one metadata key, of which only the positions are in memory.
pub(crate) struct KeyedPins(BTreeSet<schema::Reference>);

impl KeyedPins {
    /// Looks up the pins from the pinset key `start` on. Returns `None` if the index is not ready,
    /// or if more than `max` pins have the key.
    pub(crate) fn find(
        view: &dyn KvRead,
        key: &str,
        start: &[u8],
        max: usize,
    ) -> Result<Option<Self>, Error> {
        if phase(view)? != Phase::Ready {
            return Ok(None);
        }

        let mut rows = rows_of_key(key);
        rows.push(0);
        let mut references = Vec::new();
        view.scan(Table::Index, &rows, None, &mut |row, _| {
            references.push(schema::reference_of(row));
            if references.len() > max {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        if references.len() > max {
            return Ok(None);
        }

        let mut references = BTreeSet::from_iter(references);
        Ok(Some(Self(references.split_off(&schema::reference(start)))))
    }

    /// Loads the next pins in key order. There is usually one. Returns `None` at the end.
    pub(crate) fn load_next(&mut self, view: &dyn KvRead) -> Result<Option<Vec<Pin>>, Error> {
        let reference = self.0.pop_first();
        reference
            .map(|next| schema::pins_of(view, &next))
            .transpose()
    }
}

/// Counts the pins that are not [internal](Pin::is_internal), by reading only those that may be.
/// Returns `None` if the index is not ready.
pub(crate) fn count_user_pins(view: &dyn KvRead) -> Result<Option<u64>, Error> {
    if phase(view)? != Phase::Ready {
        return Ok(None);
    }

    let marked = Party::internal_key_prefixes().map(|prefix| rows_of_key(&prefix));
    let mut references = BTreeSet::new();
    for rows in marked.chain([vec![schema::SHARDED]]) {
        view.scan(Table::Index, &rows, None, &mut |row, _| {
            references.insert(schema::reference_of(row));
            ControlFlow::Continue(())
        })?;
    }

    let mut n_internal = 0;
    for reference in &references {
        let pins = schema::pins_of(view, reference)?;
        n_internal += pins.iter().filter(|pin| pin.is_internal()).count() as u64;
    }
    Ok(Some(view.len(Table::Values)?.saturating_sub(n_internal)))
}

//! Finds the pins that have a metadata key with a given beginning.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cluster_types::{Pin, sorted_text};
use store::{KvRead, Table};

use super::{Phase, phase, schema};
use crate::Error;

/// Returns the pins with a metadata key that starts with `prefix`, or `None` if the index is not
/// ready.
pub(crate) fn by_key_prefix(view: &dyn KvRead, prefix: &str) -> Result<Option<Vec<Pin>>, Error> {
    if phase(view)? != Phase::Ready {
        return Ok(None);
    }

    let mut rows = [&[schema::METADATA], &sorted_text(prefix)[..]].concat();
    rows.truncate(1 + schema::MAX_METADATA_BYTES);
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

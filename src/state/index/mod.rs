//! The secondary index of the pinset: maps names, metadata, peers, types and times to pins,
//! and counts the pins of each allocation.
//!
//! See `docs/design/index.md` for the design.
//!
//! ```text
//!   a pin is written ─► changed ─┬─ index is ready ────► replace the pin's rows
//!   (one transaction)            └─ index is building ─► save the old pin in the change log
//!   build: snapshot ─► sorted rows ─► index table ─► apply the change log ─► ready
//!   find:  index rows in order ─► load the pins ─► filter
//! ```
//!
//! - The transaction that changes a pin also changes its index rows, so a ready index always
//!   matches the pinset.
//! - Index rows are lossy. Each pin is loaded and checked against the query before it is returned.
//! - The index is derived data. Releases without an index can write to the database; the store
//!   detects that through a watermark in [`Table::IndexState`], and the index is rebuilt.

mod build;
mod by_allocation;
mod by_file;
mod by_key;
mod criteria;
mod in_memory_sort;
mod indexer;
mod query;
mod schema;
mod text;

use std::collections::BTreeSet;

use store::{Error, KvRead, KvWrite, Table};

pub use self::build::{Build, ValueOf};
pub(super) use self::by_allocation::census;
pub(super) use self::by_key::{KeyedPins, by_key_prefix, count_user_pins};
pub(super) use self::criteria::Criteria;
pub(super) use self::in_memory_sort::by_name_substring;
pub use self::indexer::{Indexer, Suspension};
pub(super) use self::query::find;

/// Key in [`Table::IndexState`] of the index's [`Phase`].
const PHASE: &[u8] = b"phase";

/// Key prefix of the change log in [`Table::IndexState`], followed by the key of a pin that changed
/// during the build. The value is the pin as it was in the build's snapshot.
const LOGGED: &[u8] = b"logged";

/// The values under which the index's lifecycle state is stored. They include the version of the
/// index schema, so an index of another version is ignored. The key of the store's watermark has
/// the same version.
const READY: &[u8] = b"ready 4";
const BUILDING: &[u8] = b"building 4";

/// The lifecycle state of the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// There is no usable index.
    Absent,
    /// A build is in progress, and changes to the pinset are logged for it.
    Building,
    /// The index is complete and up to date with the pinset.
    Ready,
}

fn phase(view: &dyn KvRead) -> Result<Phase, Error> {
    Ok(match view.get(Table::IndexState, PHASE)? {
        Some(READY) => Phase::Ready,
        Some(BUILDING) => Phase::Building,
        _ => Phase::Absent,
    })
}

fn set_phase(t: &mut dyn KvWrite, phase: Phase) -> Result<(), Error> {
    match phase {
        Phase::Absent => t.delete(Table::IndexState, PHASE).map(drop),
        Phase::Building => t.put(Table::IndexState, PHASE, BUILDING),
        Phase::Ready => t.put(Table::IndexState, PHASE, READY),
    }
}

/// Updates the index for a change of one pin. Call this in the transaction that writes the pin,
/// with the encoded pin before and after the change.
pub fn changed(
    t: &mut dyn KvWrite,
    key: &[u8],
    before: Option<&[u8]>,
    now: Option<&[u8]>,
) -> Result<(), Error> {
    if before == now {
        return Ok(());
    }

    match phase(t.as_read())? {
        Phase::Absent => Ok(()),
        Phase::Ready => apply(t, key, before, now),
        Phase::Building => {
            let logged = [LOGGED, key].concat();
            if t.has(Table::IndexState, &logged)? {
                return Ok(());
            }
            t.put(Table::IndexState, &logged, &encode_logged(before))
        }
    }
}

/// Removes the index. Its tables stay empty until the next build.
pub fn clear(t: &mut dyn KvWrite) -> Result<(), Error> {
    t.clear(Table::Index)?;
    t.clear(Table::IndexState)
}

fn apply(
    t: &mut dyn KvWrite,
    key: &[u8],
    before: Option<&[u8]>,
    now: Option<&[u8]>,
) -> Result<(), Error> {
    let rows = |pin: Option<&[u8]>| -> BTreeSet<Vec<u8>> {
        pin.map(|pin| schema::of(key, pin))
            .unwrap_or_default()
            .into_iter()
            .collect()
    };
    let old = rows(before);
    let new = rows(now);

    for row in old.difference(&new) {
        match count(t.as_read(), row)? {
            0 | 1 => drop(t.delete(Table::Index, row)?),
            n => put_count(t, row, n - 1)?,
        }
    }

    for row in new.difference(&old) {
        let n = count(t.as_read(), row)?;
        put_count(t, row, n + 1)?;
    }
    Ok(())
}

/// Returns how many pins share an index row. All pins of an allocation share one. The other rows
/// hold a CID prefix, and are rarely shared.
fn count(view: &dyn KvRead, row: &[u8]) -> Result<u32, Error> {
    view.get(Table::Index, row)?.map_or(Ok(0), decode_count)
}

fn decode_count(value: &[u8]) -> Result<u32, Error> {
    if value.is_empty() {
        return Ok(1);
    }

    let bytes = value.try_into().map_err(|_| Error::Damaged {
        table: Table::Index.name(),
        message: "a count is cut short".into(),
    })?;
    Ok(u32::from_be_bytes(bytes))
}

fn put_count(t: &mut dyn KvWrite, row: &[u8], count: u32) -> Result<(), Error> {
    debug_assert!(count > 0, "a row without pins is deleted");
    let count = count.to_be_bytes();
    t.put(
        Table::Index,
        row,
        if count == [0, 0, 0, 1] { b"" } else { &count },
    )
}

/// Encodes a change log entry: empty if the pin did not exist, and otherwise the byte 1 and the
/// encoded pin.
fn encode_logged(pin: Option<&[u8]>) -> Vec<u8> {
    pin.map_or_else(Vec::new, |pin| [&[1], pin].concat())
}

fn decode_logged(row: &[u8]) -> Option<&[u8]> {
    row.split_first().map(|(_, pin)| pin)
}

#[cfg(test)]
mod census_tests;
#[cfg(test)]
mod file_tests;
#[cfg(test)]
mod tests;

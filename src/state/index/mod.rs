//! The index of the pinset: from names, metadata, peers, types and times to the pins that have them.
//!
//! ```text
//!   a pin is written ─► changed ─┬─ there is an index ──► rows of the old pin go, those of the new one come
//!   (one transaction)            └─ it is being built ──► the old pin is logged
//!   build ─► snapshot ─► sorted rows ─► table ─► what was logged ─► ready
//!   find ◄── rows in order ◄── pins
//! ```
//!
//! - The transaction that changes a pin changes its rows, so the index matches the pinset, at any moment.
//! - A row is a hint: each pin is read and compared before it is an answer.
//! - A database without an index is whole: builds that know none open it, and the next one that does builds it again
//!   ([`Table::IndexState`] notes the transaction it is valid for).

mod build;
mod few;
mod find;
mod indexer;
mod rows;
mod text;

use std::collections::BTreeSet;

use store::{Error, KvRead, KvWrite, Table};

pub use self::build::{Build, ValueOf};
pub(super) use self::few::by_part_of_name;
pub(super) use self::find::find;
pub use self::indexer::{Indexer, Suspension};

/// The row of [`Table::IndexState`] that records how far the index is.
const PHASE: &[u8] = b"phase";

/// Before the key of a pin that has changed while the index is built; the row is the pin as the build has seen it.
const LOGGED: &[u8] = b"logged";

/// That row's values, with the version of the rows. An index of another version counts as none.
const READY: &[u8] = b"ready 3";
const BUILDING: &[u8] = b"building 3";

/// How far the index is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// There is none.
    Absent,
    /// Changes are logged for the build.
    Building,
    /// It matches the pinset.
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

/// Keeps the index in line with a key of the pinset that this transaction writes: the stored pin before, and now.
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

/// Removes the index; its tables stay empty until it is built again.
pub fn clear(t: &mut dyn KvWrite) -> Result<(), Error> {
    t.clear(Table::Index)?;
    t.clear(Table::IndexState)
}

fn apply(t: &mut dyn KvWrite, key: &[u8], before: Option<&[u8]>, now: Option<&[u8]>) -> Result<(), Error> {
    let rows = |pin: Option<&[u8]>| -> BTreeSet<Vec<u8>> {
        pin.map(|pin| rows::of(key, pin)).unwrap_or_default().into_iter().collect()
    };
    let (old, new) = (rows(before), rows(now));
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

/// How many pins share a row: nearly always one, as rows have only the beginning of a CID.
fn count(view: &dyn KvRead, row: &[u8]) -> Result<u32, Error> {
    let damaged = || Error::Damaged { table: Table::Index.name(), message: "a count is cut short".into() };
    match view.get(Table::Index, row)? {
        None => Ok(0),
        Some([]) => Ok(1),
        Some(count) => Ok(u32::from_be_bytes(count.try_into().map_err(|_| damaged())?)),
    }
}

fn put_count(t: &mut dyn KvWrite, row: &[u8], count: u32) -> Result<(), Error> {
    let count = count.to_be_bytes();
    t.put(Table::Index, row, if count == [0, 0, 0, 1] { b"" } else { &count })
}

/// A pin that may be none.
fn encode_logged(pin: Option<&[u8]>) -> Vec<u8> {
    pin.map_or_else(Vec::new, |pin| [&[1], pin].concat())
}

fn decode_logged(row: &[u8]) -> Option<&[u8]> {
    row.split_first().map(|(_, pin)| pin)
}

#[cfg(test)]
mod tests;

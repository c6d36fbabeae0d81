//! The record of the archive runs that stem from this pinset, stored in [`Table::Meta`].

use cluster_types::go::time::Time;

use super::{Error, KvRead, KvWrite, Table, meta};

/// Returns the JSON of the record.
pub fn get(view: &dyn KvRead) -> Result<Option<Vec<u8>>, Error> {
    Ok(view
        .get(Table::Meta, meta::ARCHIVE_RUNS)?
        .map(<[u8]>::to_vec))
}

/// Replaces the record.
pub fn put(transaction: &mut dyn KvWrite, record: &[u8]) -> Result<(), Error> {
    transaction.put(Table::Meta, meta::ARCHIVE_RUNS, record)
}

/// Returns when the state was created or last cleaned, or `None` before its first synchronisation.
pub fn state_created_at(view: &dyn KvRead) -> Result<Option<Time>, Error> {
    let parse = |row: &[u8]| Some(Time::from_unix(i64::from_be_bytes(*row.first_chunk()?), 0));
    let started_at = view
        .get(Table::Meta, meta::TRACKER_HISTORY_START)?
        .and_then(parse);
    let cleaned_at = view
        .get(Table::Meta, meta::ARCHIVE_CLEANED_AT)?
        .and_then(parse);
    Ok(started_at.max(cleaned_at))
}

/// Deletes the record. A peer that has lost its pinset must not continue the runs that were made
/// from it.
pub fn clean(transaction: &mut dyn KvWrite) -> Result<(), Error> {
    transaction.delete(Table::Meta, meta::ARCHIVE_RUNS)?;

    let now = Time::now().unix().to_be_bytes();
    transaction.put(Table::Meta, meta::ARCHIVE_CLEANED_AT, &now)
}

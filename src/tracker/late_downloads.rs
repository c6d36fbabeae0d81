//! Remembers the latest downloads that the dates of their pins do not show, for the
//! [check after a restart](super::suspects). They are those of moved and repaired pins, and long ones.

use cluster_types::Cid;
use store::{Error, KvRead, KvWrite, Table, kv, meta};
use wire::key;

const PREFIX: &[u8] = meta::TRACKER_LATE_DOWNLOAD_PREFIX;

/// Number of rows that are read or deleted at a time.
const N_PER_PAGE: usize = 256;

/// Returns the start of the keys of the downloads that have ended in a Unix second.
fn time_key(at: i64) -> Vec<u8> {
    [PREFIX, &at.max(0).to_be_bytes()].concat()
}

/// Records a download that has ended at the Unix second `at`.
pub(super) fn record(t: &mut dyn KvWrite, cid: &Cid, at: i64) -> Result<(), Error> {
    let row = [&time_key(at), key::of_cid(cid).as_bytes()].concat();
    t.put(Table::Meta, &row, b"")
}

/// Returns the keys of a few rows after the key `after`, the oldest first.
pub(super) fn page(view: &dyn KvRead, after: Option<&[u8]>) -> Result<Vec<Vec<u8>>, Error> {
    let mut rows = Vec::new();
    view.scan(Table::Meta, PREFIX, after, &mut |row, _| {
        rows.push(row.to_vec());
        kv::continue_if(rows.len() < N_PER_PAGE)
    })?;
    Ok(rows)
}

/// Returns the CID in the key of a row.
pub(super) fn cid_of(row: &[u8]) -> Option<Cid> {
    key::to_cid(row.get(PREFIX.len() + size_of::<i64>()..)?)
}

/// Deletes a few rows of downloads that have ended before the Unix second `before`.
pub(super) fn prune(t: &mut dyn KvWrite, before: i64) -> Result<(), Error> {
    let end = time_key(before);
    for row in page(t.as_read(), None)? {
        if row >= end {
            break;
        }
        t.delete(Table::Meta, &row)?;
    }
    Ok(())
}

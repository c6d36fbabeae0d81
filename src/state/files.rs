//! The sizes, kinds and file names of pinned content, and their index rows.
//!
//! A record is stored under the pinset key of its CID. For each name, for the size and for the kind
//! it has an index row whose key is the value followed by the CID. One transaction writes a record
//! and its rows.
//!
//! Records are independent of the pinset, because they can arrive before their pin and are kept
//! while it can be restored. A query therefore looks up the pin of each row.

use std::ops::ControlFlow;

use cluster_types::{Cid, FileInfo, FileSort, sorted_text};
use store::meta::{FILE_KIND_PREFIX, FILE_NAME_PREFIX, FILE_RECORD_PREFIX, FILE_SIZE_PREFIX};
use store::{Error, Kv, KvRead, KvWrite, Table, kv};
use tracing::warn;
use wire::files::FileRecord;
use wire::key;

/// Number of records that one transaction of an import writes.
pub(crate) const RECORDS_PER_WRITE: usize = 8192;

fn record_key(cid: &Cid) -> Vec<u8> {
    [FILE_RECORD_PREFIX, key::of_cid(cid).as_bytes()].concat()
}

/// Returns the record of a CID, which is empty if nothing is known. A damaged record is logged and
/// counts as empty, so that it is learned again.
pub fn get(view: &dyn KvRead, cid: &Cid) -> Result<FileRecord, Error> {
    let Some(value) = view.get(Table::Meta, &record_key(cid))? else {
        return Ok(FileRecord::default());
    };
    Ok(FileRecord::decode(value).unwrap_or_else(|cause| {
        warn!(target: "dsstate", "ignoring the damaged size and file name of {cid}: {cause}");
        FileRecord::default()
    }))
}

/// Changes the record of a CID, and its index rows.
pub fn update(
    t: &mut dyn KvWrite,
    cid: &Cid,
    change: impl FnOnce(&mut FileRecord),
) -> Result<(), Error> {
    let before = get(t.as_read(), cid)?;
    let mut now = before.clone();
    change(&mut now);
    if now == before {
        return Ok(());
    }

    for row in rows(cid, &before.into_info()) {
        t.delete(Table::Meta, &row)?;
    }
    if now == FileRecord::default() {
        return t.delete(Table::Meta, &record_key(cid)).map(drop);
    }

    t.put(Table::Meta, &record_key(cid), &now.encode())?;
    for row in rows(cid, &now.into_info()) {
        t.put(Table::Meta, &row, b"")?;
    }
    Ok(())
}

/// Returns whether any record has a name.
pub fn has_names(view: &dyn KvRead) -> Result<bool, Error> {
    let mut has_names = false;
    view.scan(Table::Meta, FILE_NAME_PREFIX, None, &mut |_, _| {
        has_names = true;
        ControlFlow::Break(())
    })?;
    Ok(has_names)
}

/// Copies the records into another database, in one pass. Those that cannot be decoded are left
/// out. Performs blocking I/O.
pub fn copy_all(from: &dyn KvRead, to: &dyn Kv) -> Result<(), Error> {
    let mut records = Vec::new();
    let mut written = Ok(());

    let scanned = from.scan(Table::Meta, FILE_RECORD_PREFIX, None, &mut |row, value| {
        let cid = row.strip_prefix(FILE_RECORD_PREFIX).and_then(key::to_cid);
        records.extend(cid.zip(FileRecord::decode(value).ok()));
        if records.len() >= RECORDS_PER_WRITE {
            written = add_to_unnamed(to, &mut records);
        }

        kv::continue_if(written.is_ok())
    });

    written?;
    add_to_unnamed(to, &mut records)?;
    scanned
}

/// Stores `records` in one transaction, and empties the list. Names that the database has already
/// are more recent, and stay. Performs blocking I/O.
pub(crate) fn add_to_unnamed(
    db: &dyn Kv,
    records: &mut Vec<(Cid, FileRecord)>,
) -> Result<(), Error> {
    if records.is_empty() {
        return Ok(());
    }

    kv::write(db, |t| {
        for (cid, added) in records.drain(..) {
            update(t, &cid, |record| {
                if record.named_at() == 0 {
                    record.merge(&added);
                }
            })?;
        }
        Ok(())
    })
}

/// Returns whether a CID is pinned or can be restored.
fn is_needed(view: &dyn KvRead, key: &[u8]) -> Result<bool, Error> {
    Ok(view.has(Table::Values, key)? || crate::removed::is_recorded(view, key)?)
}

/// Deletes the record of a CID, unless it is pinned or can be restored.
pub fn remove_unneeded(t: &mut dyn KvWrite, cid: &Cid) -> Result<(), Error> {
    if is_needed(t.as_read(), key::of_cid(cid).as_bytes())? {
        Ok(())
    } else {
        update(t, cid, |record| *record = FileRecord::default())
    }
}

/// Checks up to `limit` records after that of a CID. Returns those that [`remove_unneeded`] would
/// delete and that were last named before `named_before`, and the CID to continue after.
pub fn unneeded(
    view: &dyn KvRead,
    after: Option<Cid>,
    limit: usize,
    named_before: i64,
) -> Result<(Vec<Cid>, Option<Cid>), Error> {
    let mut cids = Vec::new();
    view.scan(
        Table::Meta,
        FILE_RECORD_PREFIX,
        after.as_ref().map(record_key).as_deref(),
        &mut |row, _| {
            cids.extend(row.strip_prefix(FILE_RECORD_PREFIX).and_then(key::to_cid));
            kv::continue_if(cids.len() < limit)
        },
    )?;

    let mut found = Vec::new();
    for cid in &cids {
        if !is_needed(view, key::of_cid(cid).as_bytes())?
            && get(view, cid)?.named_at() < named_before
        {
            found.push(*cid);
        }
    }

    let next = if cids.len() == limit {
        cids.last().copied()
    } else {
        None
    };
    Ok((found, next))
}

fn rows(cid: &Cid, file: &FileInfo) -> Vec<Vec<u8>> {
    let names = file.names().map(name_prefix);
    let kind = file
        .kind
        .map(|kind| [FILE_KIND_PREFIX, kind.as_str().as_bytes(), &[0]].concat());

    let cid = cid.to_bytes();
    names
        .chain(file.size.map(size_prefix))
        .chain(kind)
        .map(|row| [&row[..], &cid].concat())
        .collect()
}

/// Returns the key prefix of the index rows of a sort order.
pub(crate) const fn prefix(order: FileSort) -> &'static [u8] {
    match order {
        FileSort::Size => FILE_SIZE_PREFIX,
        FileSort::Kind => FILE_KIND_PREFIX,
        FileSort::FileName => FILE_NAME_PREFIX,
    }
}

/// Returns the key prefix of the index rows of a file name, in any letter case.
pub(crate) fn name_prefix(name: &str) -> Vec<u8> {
    [FILE_NAME_PREFIX, &sorted_text(name), &[0]].concat()
}

/// Returns the key prefix of the index rows of a size.
pub(crate) fn size_prefix(size: u64) -> Vec<u8> {
    [FILE_SIZE_PREFIX, &size.to_be_bytes()].concat()
}

/// Splits an index row into its value and the bytes of its CID.
pub(crate) fn split_row(order: FileSort, row: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = row.strip_prefix(prefix(order))?;
    match order {
        FileSort::Size => rest.split_at_checked(size_of::<u64>()),
        _ => memchr::memchr(0, rest).map(|end| (&rest[..end], &rest[end + 1..])),
    }
}

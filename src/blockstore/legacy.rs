//! Takes over the LMDB repository of an earlier release: moves its file aside and imports
//! everything but the blocks.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use store::Table;
use store::pages::{Leaf, Reader};
use tracing::{error, info};

use super::blocks::disk::legacy_dir;
use super::catalog::{Catalog, LOSS_KEY};
use super::lsm::Change;
use super::{LIFETIMES, MFS_ROOT, NAMES, files, pins};
use crate::Error;

const DATA_FILE: &str = "data.mdb";
/// The content of the file that takes the database's place. An earlier release fails to open it,
/// and so does not start with an empty repository.
const NOTICE: &str =
    "This repository keeps its blocks in pack files. Earlier releases cannot open it.\n";
/// An LMDB file has at least two pages.
const MIN_DATABASE_BYTES: u64 = 8192;
/// A row of the catalog that exists once the pins have been imported.
const IMPORTED_KEY: &[u8] = b"imported";
/// Number of rows that are imported with one sync.
const BATCH: usize = 8192;

/// Moves the database aside if there is one, and opens it.
pub(crate) fn open(dir: &Path) -> Result<Option<Reader>, Error> {
    let path = dir.join(DATA_FILE);
    if path
        .metadata()
        .is_ok_and(|file| file.len() >= MIN_DATABASE_BYTES)
    {
        move_aside(dir)?;
    }

    if !path.exists() {
        // On a full disk, the notice is written at a later start.
        let _ = files::replace(&path, |file| file.write_all(NOTICE.as_bytes()));
    }

    let aside = legacy_dir(dir);
    if !aside.join(DATA_FILE).exists() {
        return Ok(None);
    }
    open_reader(&aside).map(Some)
}

/// Durably moves the database in `dir` to the legacy directory, unless it cannot be opened.
fn move_aside(dir: &Path) -> Result<(), Error> {
    let path = dir.join(DATA_FILE);
    let aside = legacy_dir(dir);
    let moved = aside.join(DATA_FILE);
    let failed = |cause: io::Error| Error::Start(format!("converting {}: {cause}", path.display()));

    if moved.exists() {
        return Err(failed(io::Error::other(format!(
            "{} holds another database; move one away",
            aside.display()
        ))));
    }
    open_reader(dir)?;

    info!(
        target: "node",
        "converting the blocks in {} to pack files in the background",
        path.display()
    );
    files::create_dir(&aside).map_err(failed)?;
    fs::rename(&path, &moved).map_err(failed)?;
    files::sync_parent(&moved).map_err(failed)?;
    files::sync_parent(&path).map_err(failed)?;
    let _ = fs::remove_file(dir.join("lock.mdb"));

    // Earlier releases preallocate space beyond the end of the file, which a full disk needs for
    // the import.
    let _ = fs::File::options()
        .write(true)
        .open(&moved)
        .and_then(|file| file.set_len(file.metadata()?.len()));
    Ok(())
}

fn open_reader(dir: &Path) -> Result<Reader, Error> {
    Reader::open(dir).map_err(|cause| {
        Error::Start(format!(
            "{cause}; move that file away to start without its blocks, which are then fetched \
             from other peers"
        ))
    })
}

/// Returns whether the pins of the database in `legacy/` have been imported.
fn is_imported(catalog: &Catalog) -> Result<bool, Error> {
    Ok(catalog.get(IMPORTED_KEY)?.is_some())
}

/// Copies the pins, the MFS root and the IPNS records into the catalog. Without a database, it
/// forgets an earlier import, so that one restored from a backup is imported again.
pub(crate) fn import(reader: Option<&Reader>, catalog: &Catalog, stamp: u64) -> Result<(), Error> {
    let reader = match (reader, is_imported(catalog)?) {
        (Some(reader), false) => reader,
        (None, true) => return catalog.set(vec![(IMPORTED_KEY.to_vec(), None)]),
        _ => return Ok(()),
    };

    let mut changes = Vec::<Change>::new();
    let mut is_damaged = false;
    for table in [Table::Pins, Table::Meta] {
        reader.scan(table, |leaf| {
            let Leaf::Rows(_, rows) = leaf else {
                is_damaged = true;
                return Ok(());
            };

            for row in rows {
                let is_kept = row.key.len() <= 255
                    && [MFS_ROOT, NAMES, LIFETIMES]
                        .iter()
                        .any(|prefix| row.key.starts_with(prefix));
                let change = match (table, reader.value(&row)) {
                    (Table::Pins, Ok(value)) => pins::import(&row.key, &value, stamp),
                    (_, Ok(value)) if is_kept => Some((row.key, Some(value))),
                    (_, Ok(_)) => continue,
                    (_, Err(_)) => None,
                };
                is_damaged |= change.is_none();
                changes.extend(change);
            }

            if changes.len() >= BATCH {
                catalog.set(std::mem::take(&mut changes))
            } else {
                Ok(())
            }
        })?;
    }

    if is_damaged {
        error!(
            target: "node",
            "the database of the earlier release is damaged, so pins may be lost"
        );
        changes.push((LOSS_KEY.to_vec(), Some(Vec::new())));
    }
    changes.push((IMPORTED_KEY.to_vec(), Some(Vec::new())));
    catalog.set(changes)
}

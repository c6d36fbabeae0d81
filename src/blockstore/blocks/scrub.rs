//! The sequential scrub, which reads the packs in order and verifies their live blocks.

use std::fs::File;
use std::sync::atomic::Ordering;

use super::compaction::live_by_index;
use super::index::{LEGACY_PACK, Location};
use super::{Blocks, Coverage, is_intact};
use crate::record::Scanner;
use crate::{Error, files};

/// Number of bytes that one step covers.
const STEP_BYTES: u64 = 8 << 20;

/// The pack and the offset at which the scrub continues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) pack: u64,
    pub(crate) offset: u64,
}

/// Verifies the next blocks, and drops those that are corrupt. Returns the next cursor and the
/// number of bytes that were verified, or `None` after the last pack.
pub(crate) fn step(store: &Blocks, cursor: Cursor) -> Result<Option<(Cursor, u64)>, Error> {
    store.wait_for(Coverage::Complete)?;

    let next = store
        .index
        .packs()
        .by_id
        .range(cursor.pack.max(LEGACY_PACK + 1)..)
        .next()
        .map(|(id, pack)| (*id, pack.file_bytes));
    let Some((id, end)) = next else {
        return Ok(None);
    };

    let start = if id == cursor.pack { cursor.offset } else { 0 };
    let path = store.pack_path(id);
    let next_pack = Cursor {
        pack: id + 1,
        offset: 0,
    };
    let opened = File::open(&path).and_then(|file| Scanner::new(file, id, start, end, 1 << 20));
    let mut scanner = match opened {
        Ok(scanner) => scanner,
        Err(cause) if files::is_disk_error(&cause) => {
            store.record_failed_open(id, &cause);
            return Ok(Some((next_pack, 0)));
        }
        // The pack has been compacted, or the maintenance thread will find it missing.
        Err(cause) if files::is_damage(&cause) => return Ok(Some((next_pack, 0))),
        Err(cause) => {
            return Err(Error::message(format!(
                "opening {}: {cause}",
                path.display()
            )));
        }
    };

    files::evict(scanner.file(), start, STEP_BYTES);
    let mut n_verified = verify_by_scan(store, id, &mut scanner, start + STEP_BYTES)?;
    // The scrub must not displace what clients read from the page cache.
    files::evict(scanner.file(), start, STEP_BYTES);
    scanner
        .finish()
        .map_err(|cause| Error::message(format!("reading {}: {cause}", path.display())))?;

    let is_damaged = scanner.has_gaps || scanner.unreadable.is_some();
    if is_damaged {
        store
            .index
            .edit_pack(id, |pack| pack.is_damaged |= scanner.has_gaps);
        n_verified = verify_by_index(store, id, start)?;
    }
    store
        .health
        .scrubbed_bytes
        .fetch_add(n_verified, Ordering::Relaxed);

    let offset = scanner.position();
    let is_done = is_damaged || offset < start + STEP_BYTES;
    let next = if is_done {
        next_pack
    } else {
        Cursor { pack: id, offset }
    };
    Ok(Some((next, n_verified)))
}

/// Verifies the live blocks whose records start before `end`, and returns their size in bytes.
fn verify_by_scan(store: &Blocks, id: u64, scanner: &mut Scanner, end: u64) -> Result<u64, Error> {
    let mut n_verified = 0;
    while scanner.position() < end
        && let Some((header, offset)) = scanner.next_header()
    {
        let location = Location {
            pack: id,
            offset,
            n_bytes: header.n_bytes,
        };
        let entry = store.entry(&header.key)?;
        if entry.is_none_or(|entry| entry.location != location) {
            continue;
        }

        n_verified += u64::from(header.n_bytes);
        // A second read tells corruption from a move and from a disk error.
        if !is_intact(&header.key, scanner.read(offset, header.n_bytes as usize)) {
            store.get_hashed(&header.key)?;
        }
    }
    Ok(n_verified)
}

/// Verifies the rest of a pack in which a scan misses records, and returns the number of bytes that
/// were verified.
fn verify_by_index(store: &Blocks, id: u64, start: u64) -> Result<u64, Error> {
    if store
        .index
        .pack(id)
        .is_none_or(|pack| pack.live.n_objects == 0)
    {
        return Ok(0);
    }

    let mut n_verified = 0;
    for (key, _) in live_by_index(store, id)?
        .into_iter()
        .filter(|(_, at)| at.offset >= start)
    {
        store.check_running()?;
        n_verified += store.get_hashed(&key)?.map_or(0, |data| data.len() as u64);
    }
    Ok(n_verified)
}

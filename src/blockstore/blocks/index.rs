//! The block index, which maps multihashes to locations, and its manifest, which lists its runs and
//! the packs.
//!
//! A checkpoint flushes the index and replaces the manifest. The manifest says how much of each
//! pack the runs cover, so the rest of the packs serves as the write-ahead log. Changes require the
//! store's write lock.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use parking_lot::{RwLock, RwLockReadGuard};

use super::health::Doubt;
use crate::files::WriteFault;
use crate::lsm::{Lsm, run_path};
use crate::record::checksum;
use crate::{Fault, Stat, files};

const MANIFEST: &str = "manifest";
const MANIFEST_MAGIC: u64 = u64::from_be_bytes(*b"IPKINDX1");

/// The pack of an entry whose block was found to be corrupt.
pub(super) const NO_PACK: u64 = 0;
/// The pack ID of the LMDB file of an earlier release.
pub(super) const LEGACY_PACK: u64 = 1;

/// Size of an entry without its checksum.
const ROW_BYTES: usize = 37;

/// Number of failed reads in one pack after which all of its blocks count as missing.
const MAX_UNREADABLE: usize = 64;

/// What the index knows about a block. If the location no longer exists, the entry records that the
/// block was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    pub(super) location: Location,
    /// The stamp of the block's first write. It survives compaction and repair.
    pub(crate) created: u64,
    /// The stamp of the last write of the block, even one that found it already stored.
    pub touched: u64,
    /// The codec under which the block is known to have no links, as in the flags of its record.
    pub(super) leaf_flags: u8,
    /// The CRC-32 of data that has matched its hash. The entries of earlier releases have none.
    pub(super) checksum: Option<u32>,
}

/// The place of a block's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) pack: u64,
    pub(super) offset: u64,
    pub(super) n_bytes: u32,
}

impl Location {
    pub(super) fn end(self) -> u64 {
        self.offset + u64::from(self.n_bytes)
    }
}

impl Entry {
    pub fn n_bytes(&self) -> u64 {
        self.location.n_bytes.into()
    }

    fn encode(&self) -> Vec<u8> {
        let Location {
            pack,
            offset,
            n_bytes,
        } = self.location;
        let numbers = [pack, offset, self.created, self.touched].map(u64::to_be_bytes);

        let mut row = [
            numbers.as_flattened(),
            &n_bytes.to_be_bytes(),
            &[self.leaf_flags],
        ]
        .concat();
        row.extend(self.checksum.into_iter().flat_map(u32::to_be_bytes));
        row
    }

    fn decode(row: &[u8]) -> io::Result<Self> {
        let (row, checksum) = row.split_at(row.len().min(ROW_BYTES));
        let checksum = checksum.try_into().ok().map(u32::from_be_bytes);
        let ([pack, offset, created, touched], &[a, b, c, d, leaf_flags]) = row.as_chunks() else {
            return Err(ErrorKind::InvalidData.into());
        };

        let [pack, offset, created, touched] =
            [pack, offset, created, touched].map(|n| u64::from_be_bytes(*n));
        let location = Location {
            pack,
            offset,
            n_bytes: u32::from_be_bytes([a, b, c, d]),
        };
        Ok(Self {
            location,
            created,
            touched,
            leaf_flags,
            checksum,
        })
    }
}

/// What is known about a pack file.
#[derive(Debug, Clone, Default)]
pub(super) struct Pack {
    /// The position of the pack's directory in the list of disks.
    pub(super) disk: usize,
    pub(super) file_bytes: u64,
    /// The length of the part of the file that has been indexed.
    pub(super) indexed_bytes: u64,
    /// The blocks whose entries point into the indexed part.
    pub(super) live: Stat,
    /// Whether the file has lost records or has failed a sync, so that its blocks should be moved.
    pub(super) is_damaged: bool,
    /// The places at which the disk has reported an error. The blocks count as missing, but their
    /// entries stay, because the error may be temporary.
    pub(super) unreadable: Vec<Location>,
    /// The first place at which indexing met a disk error. The pack is then not compacted, and is
    /// indexed again once that place can be read, or at the next start.
    pub(super) unindexed: Option<Location>,
    /// The fault, while the file cannot be opened. All of its blocks count as missing, but their
    /// entries stay.
    pub(super) open_fault: Option<Fault>,
}

impl Pack {
    pub(super) fn has_read_errors(&self) -> bool {
        self.unindexed.is_some() || self.open_fault.is_some() || !self.unreadable.is_empty()
    }
}

/// The packs that exist, and the total of their live blocks on each disk.
#[derive(Default)]
pub(super) struct Packs {
    pub(super) by_id: BTreeMap<u64, Pack>,
    pub(super) live: BTreeMap<usize, Stat>,
}

/// The values of the manifest that describe the whole store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) stamp: u64,
    /// Whether blocks were lost, and the pins have not been found complete since.
    pub(super) needs_pin_check: bool,
    pub(super) is_legacy_indexed: bool,
    pub(super) doubt: Doubt,
}

pub(super) struct Index {
    pub(super) dir: PathBuf,
    pub(super) rows: Lsm,
    packs: RwLock<Packs>,
    pub(super) checkpoint_fault: WriteFault,
    pub(super) merge_fault: WriteFault,
}

impl Index {
    /// Opens the index, or returns an empty one without a summary if it is missing or damaged. The
    /// packs of the manifest are on disk 0 until they are found.
    pub(super) fn open(dir: &Path) -> io::Result<(Self, Option<Summary>)> {
        let (rows, summary, packs) = match read_manifest(dir) {
            Ok((rows, summary, packs)) => (rows, Some(summary), packs),
            Err(cause) if files::is_damage(&cause) => (Lsm::open(dir, &[])?, None, BTreeMap::new()),
            Err(cause) => return Err(cause),
        };

        let index = Self {
            dir: dir.to_owned(),
            rows,
            packs: RwLock::default(),
            checkpoint_fault: WriteFault::default(),
            merge_fault: WriteFault::default(),
        };

        index.edit_packs(|all| *all = packs);
        index.remove_unused_files(summary.is_some());
        Ok((index, summary))
    }

    /// Forgets all entries and packs, and deletes the files of the index.
    pub(super) fn clear(&self) {
        self.edit_packs(BTreeMap::clear);
        self.rows.clear();
        self.remove_unused_files(false);
    }

    /// A directory that cannot be listed is left to the next checkpoint, which creates it or
    /// reports the fault.
    fn remove_unused_files(&self, keeps_manifest: bool) {
        let mut used: Vec<PathBuf> = self
            .rows
            .run_ids()
            .into_iter()
            .map(|id| run_path(&self.dir, id))
            .collect();
        if keeps_manifest {
            used.push(self.dir.join(MANIFEST));
        }

        let Ok(files) = fs::read_dir(&self.dir) else {
            return;
        };
        for file in files.map_while(Result::ok) {
            let path = file.path();
            // A damaged file may also refuse to be deleted. It is then only in the way of its own
            // name.
            if path.is_file()
                && !used.contains(&path)
                && let Err(cause) = fs::remove_file(&path)
            {
                tracing::warn!(target: "node", "{} cannot be deleted: {cause}", path.display());
            }
        }
    }

    /// Returns whether the runs still have their names. Open files would hide their deletion.
    pub(super) fn has_its_files(&self) -> bool {
        self.rows
            .run_ids()
            .into_iter()
            .all(|id| run_path(&self.dir, id).try_exists().unwrap_or(true))
    }

    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<Entry>> {
        self.rows
            .get(key)?
            .map(|row| Entry::decode(&row))
            .transpose()
    }

    pub(super) fn page(&self, after: &[u8]) -> io::Result<Vec<(Vec<u8>, Entry)>> {
        self.rows
            .page(after)?
            .into_iter()
            .map(|(key, row)| Ok((key, Entry::decode(&row)?)))
            .collect()
    }

    /// Returns whether a location exists and is readable, as far as is known.
    pub(super) fn exists(&self, location: Location) -> bool {
        self.packs
            .read()
            .by_id
            .get(&location.pack)
            .is_some_and(|pack| {
                let is_readable = pack.open_fault.is_none()
                    && pack.unreadable.len() < MAX_UNREADABLE
                    && !pack.unreadable.contains(&location);
                is_readable && location.end() <= pack.indexed_bytes.min(pack.file_bytes)
            })
    }

    /// Returns whether a location exists in a pack that can be relied on, so that its block need
    /// not be written again.
    pub(super) fn is_durable(&self, location: Location) -> bool {
        self.exists(location)
            && self
                .packs
                .read()
                .by_id
                .get(&location.pack)
                .is_some_and(|pack| !pack.is_damaged)
    }

    /// Replaces the entry of a block, which must be `old` now. Returns whether a checkpoint is due.
    pub(super) fn set(&self, key: &[u8], old: Option<Entry>, new: Option<Entry>) -> bool {
        let is_due = self.rows.set(key.to_vec(), new.map(|entry| entry.encode()));

        let Packs { by_id, live } = &mut *self.packs.write();
        for (entry, sign) in [(old, -1), (new, 1)] {
            let Some(Entry { location, .. }) = entry else {
                continue;
            };
            let Some(pack) = by_id.get_mut(&location.pack) else {
                continue;
            };
            if location.end() > pack.indexed_bytes {
                continue;
            }

            let n_bytes = sign * i64::from(location.n_bytes);
            for stat in [&mut pack.live, live.entry(pack.disk).or_default()] {
                stat.n_objects = stat.n_objects.saturating_add_signed(sign);
                stat.n_bytes = stat.n_bytes.saturating_add_signed(n_bytes);
            }
        }
        is_due
    }

    pub(super) fn packs(&self) -> RwLockReadGuard<'_, Packs> {
        self.packs.read()
    }

    pub(super) fn pack(&self, id: u64) -> Option<Pack> {
        self.packs.read().by_id.get(&id).cloned()
    }

    /// Changes a pack, but neither its disk nor its live blocks.
    pub(super) fn edit_pack(&self, id: u64, edit: impl FnOnce(&mut Pack)) {
        if let Some(pack) = self.packs.write().by_id.get_mut(&id) {
            edit(pack);
        }
    }

    /// Adds, removes or moves packs, and computes the totals again.
    pub(super) fn edit_packs(&self, edit: impl FnOnce(&mut BTreeMap<u64, Pack>)) {
        let Packs { by_id, live } = &mut *self.packs.write();
        edit(by_id);

        live.clear();
        for pack in by_id.values() {
            let total = live.entry(pack.disk).or_default();
            *total = *total + pack.live;
        }
    }

    /// Makes the index durable.
    pub(super) fn checkpoint(&self, summary: Summary) -> io::Result<()> {
        files::create_dir(&self.dir)?;
        self.rows.flush()?;

        let runs = self.rows.run_ids();
        let Summary {
            stamp,
            needs_pin_check,
            is_legacy_indexed,
            doubt,
        } = summary;
        let mut numbers = vec![MANIFEST_MAGIC, stamp, doubt.until];
        numbers.extend([doubt.is_open, needs_pin_check, is_legacy_indexed].map(u64::from));
        numbers.push(runs.len() as u64);
        numbers.extend(runs);

        for (id, pack) in self
            .packs()
            .by_id
            .iter()
            .filter(|(_, pack)| pack.unindexed.is_none())
        {
            let Pack {
                file_bytes,
                indexed_bytes,
                live,
                is_damaged,
                ..
            } = *pack;
            numbers.extend([
                *id,
                file_bytes,
                indexed_bytes,
                live.n_objects,
                live.n_bytes,
                is_damaged.into(),
            ]);
        }

        let mut bytes: Vec<u8> = numbers.into_iter().flat_map(u64::to_be_bytes).collect();
        bytes.extend(checksum(0, 0, &bytes));
        files::replace(&self.dir.join(MANIFEST), |file| file.write_all(&bytes))
    }
}

fn read_manifest(dir: &Path) -> io::Result<(Lsm, Summary, BTreeMap<u64, Pack>)> {
    let damaged = || io::Error::from(ErrorKind::InvalidData);
    let bytes = fs::read(dir.join(MANIFEST))?;
    let (body, _) = bytes
        .split_last_chunk()
        .filter(|(body, sum)| checksum(0, 0, body) == **sum)
        .ok_or_else(damaged)?;
    let numbers: Vec<u64> = body
        .as_chunks()
        .0
        .iter()
        .map(|n| u64::from_be_bytes(*n))
        .collect();

    let (header, rest) = numbers.split_first_chunk().ok_or_else(damaged)?;
    let [
        magic,
        stamp,
        until,
        is_open,
        needs_pin_check,
        is_legacy_indexed,
        n_runs,
    ] = *header;
    if magic != MANIFEST_MAGIC {
        return Err(damaged());
    }
    let summary = Summary {
        stamp,
        needs_pin_check: needs_pin_check != 0,
        is_legacy_indexed: is_legacy_indexed != 0,
        doubt: Doubt {
            until,
            is_open: is_open != 0,
        },
    };

    let (runs, packs) = rest.split_at_checked(n_runs as usize).ok_or_else(damaged)?;
    let packs = packs.as_chunks().0.iter().map(decode_pack).collect();
    Ok((Lsm::open(dir, runs)?, summary, packs))
}

/// Decodes the ID and the state of a pack from its numbers in the manifest.
fn decode_pack(numbers: &[u64; 6]) -> (u64, Pack) {
    let [
        id,
        file_bytes,
        indexed_bytes,
        n_objects,
        n_bytes,
        is_damaged,
    ] = *numbers;
    let pack = Pack {
        file_bytes,
        indexed_bytes,
        live: Stat { n_objects, n_bytes },
        is_damaged: is_damaged != 0,
        ..Pack::default()
    };
    (id, pack)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_of_an_earlier_release_has_no_checksum() {
        let location = Location {
            pack: 2,
            offset: 3,
            n_bytes: 4,
        };
        let entry = Entry {
            location,
            created: 5,
            touched: 6,
            leaf_flags: 1,
            checksum: Some(7),
        };
        assert_eq!(Entry::decode(&entry.encode()).unwrap(), entry);
        assert_eq!(
            Entry::decode(&entry.encode()[..37]).unwrap(),
            Entry {
                checksum: None,
                ..entry
            }
        );
    }
}

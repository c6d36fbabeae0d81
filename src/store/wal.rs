//! The write-ahead log: a file of a fixed size in which a transaction costs one write, where LMDB syncs a dozen pages.
//!
//! | a record | bytes |
//! | --- | --- |
//! | the epoch | 8 |
//! | CRC-32 of the epoch and of all that follows | 4 |
//! | length of the changes | 4 |
//! | for each change: table; length of the key; length of the row, all ones for a removal; key; row | 1 + 2 + 4 + … |
//!
//! Numbers are big-endian. The epoch is random, and LMDB has the one that counts: the commit that takes in the records
//! chooses another, so the file is overwritten from its start and never cleared.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::{FlockOperation, OFlags, fcntl_lock};
use rustix::io::Errno;

use super::Table;

/// Its name in the folder of the database.
pub(super) const FILE: &str = "wal";

/// Its size: some 3,000 pins. As much again is in memory, and a start after a kill reads it.
const FILE_BYTES: usize = 2 << 20;

/// The file is made in writes of one page: the system caches it in pieces of that size, and syncs whole pieces.
const PAGE_BYTES: usize = 4096;

/// Bytes of a record before its changes.
const HEAD_BYTES: usize = 16;

/// In place of the length of a row.
const REMOVED: u32 = u32::MAX;

/// Names the state of LMDB that records build on.
pub type Epoch = [u8; 8];

/// A row that is written or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change<'a> {
    /// Its table.
    pub table: Table,
    /// Its key as it is stored: 511 bytes at most.
    pub key: &'a [u8],
    /// `None` removes it.
    pub row: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    /// Appends it to the changes of a record.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.table as u8);
        out.extend_from_slice(&(self.key.len() as u16).to_be_bytes());
        out.extend_from_slice(&self.row.map_or(REMOVED, |row| row.len() as u32).to_be_bytes());
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.row.unwrap_or_default());
    }

    /// The first of some changes, and the others; `None` where there is none that can be read.
    pub fn decode(changes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (table, rest) = changes.split_first()?;
        let (key_length, rest) = rest.split_first_chunk()?;
        let (row_length, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*key_length).into())?;
        let (row, rest) = match u32::from_be_bytes(*row_length) {
            REMOVED => (None, rest),
            length => rest.split_at_checked(length as usize).map(|(row, rest)| (Some(row), rest))?,
        };
        Some((Self { table: *Table::ALL.get(usize::from(*table))?, key, row }, rest))
    }
}

/// The record of some encoded changes.
pub fn encode_record(epoch: Epoch, changes: &[u8]) -> Vec<u8> {
    let length = (changes.len() as u32).to_be_bytes();
    [&epoch[..], &checksum(epoch, length, changes), &length, changes].concat()
}

/// All changes of an epoch in a file, in their order. A last record that is not whole was never acknowledged, and is left
/// out. The error is the place of any other record that cannot be read.
pub fn decode(epoch: Epoch, file: &[u8]) -> Result<Vec<Change<'_>>, usize> {
    let (mut all, mut at) = (Vec::new(), 0);
    while let Some(record) = decode_record(epoch, &file[at..]) {
        let mut rest = record;
        while !rest.is_empty() {
            let (change, others) = Change::decode(rest).ok_or(at)?;
            all.push(change);
            rest = others;
        }
        at += HEAD_BYTES + record.len();
    }
    let rest = &file[at..];
    let mut later = memchr::memmem::find_iter(rest, &epoch);
    if later.any(|start| decode_record(epoch, &rest[start..]).is_some()) { Err(at) } else { Ok(all) }
}

/// The changes of the record that some bytes begin with.
fn decode_record(epoch: Epoch, bytes: &[u8]) -> Option<&[u8]> {
    let (sum, rest) = bytes.strip_prefix(&epoch)?.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let changes = rest.get(..u32::from_be_bytes(*length) as usize)?;
    (*sum == checksum(epoch, *length, changes)).then_some(changes)
}

fn checksum(epoch: Epoch, length: [u8; 4], changes: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    [&epoch[..], &length, changes].into_iter().for_each(|part| hasher.update(part));
    hasher.finalize().to_be_bytes()
}

/// The file, locked against other processes until it is dropped.
pub(super) struct Wal {
    file: File,
    /// The epoch of the next record, and where that goes; `None` while the log takes none.
    next: Option<(Epoch, usize)>,
}

impl Wal {
    /// Opens the log of a folder; `None` where another process has it.
    pub(super) fn lock(folder: &Path) -> io::Result<Option<Self>> {
        let mut options = File::options();
        options.read(true).write(true).custom_flags(OFlags::DSYNC.bits().cast_signed());
        let file = options.open(folder.join(FILE))?;
        match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Self { file, next: None })),
            Err(Errno::AGAIN | Errno::ACCESS) => Ok(None),
            Err(cause) => Err(cause.into()),
        }
    }

    /// Gives the file its whole size, durably, so that a record changes nothing but its own bytes.
    pub(super) fn create(folder: &Path) -> io::Result<()> {
        // After an interrupted import or cleanup the file may be shared with the backup of the old state.
        if folder.join(FILE).metadata().is_ok_and(|file| file.nlink() > 1) {
            std::fs::remove_file(folder.join(FILE))?;
        }
        let mut options = File::options();
        let file = options.write(true).create(true).truncate(false).mode(0o600).open(folder.join(FILE))?;
        if file.metadata()?.len() < FILE_BYTES as u64 {
            for at in (0..FILE_BYTES as u64).step_by(PAGE_BYTES) {
                file.write_all_at(&[0; PAGE_BYTES], at)?;
            }
        }
        file.sync_all()?;
        File::open(folder)?.sync_all()
    }

    /// All of a file that has just been opened. One that is cut short is an error.
    pub(super) fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; FILE_BYTES];
        self.file.read_exact(&mut bytes).map_err(|cause| match cause.kind() {
            io::ErrorKind::UnexpectedEof => {
                io::Error::new(cause.kind(), format!("it is shorter than {FILE_BYTES} bytes"))
            }
            _ => cause,
        })?;
        Ok(bytes)
    }

    /// LMDB has all records, and names this epoch.
    pub(super) fn restart(&mut self, epoch: Epoch) {
        self.next = Some((epoch, 0));
    }

    /// Takes no more records until it is restarted.
    pub(super) fn seal(&mut self) {
        self.next = None;
    }

    /// Bytes of changes that the next record may have.
    pub(super) fn room(&self) -> usize {
        self.next.map_or(0, |(_, at)| FILE_BYTES.saturating_sub(at + HEAD_BYTES))
    }

    /// Writes a record for which there is room; it is durable when this returns. A failure seals the log.
    pub(super) fn append(&mut self, changes: &[u8]) -> io::Result<()> {
        let (epoch, at) = self.next.take().ok_or_else(|| io::Error::other("it is sealed"))?;
        let record = encode_record(epoch, changes);
        self.file.write_all_at(&record, at as u64)?;
        self.next = Some((epoch, at + record.len()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: Epoch = *b"an epoch";

    const CHANGES: [Change<'_>; 3] = [
        Change { table: Table::Values, key: b"a", row: Some(b"one") },
        Change { table: Table::Index, key: b"b", row: Some(b"") },
        Change { table: Table::Merged, key: b"c", row: None },
    ];

    fn record(epoch: Epoch, change: Change<'_>) -> Vec<u8> {
        let mut changes = Vec::new();
        change.encode(&mut changes);
        encode_record(epoch, &changes)
    }

    #[test]
    fn records_of_an_earlier_epoch_do_not_count() {
        let file = [record(EPOCH, CHANGES[0]), record(*b"previous", CHANGES[1])].concat();
        assert_eq!(decode(EPOCH, &file).unwrap(), CHANGES[..1]);
    }

    #[test]
    fn a_torn_last_record_is_left_out_and_damage_before_it_is_an_error() {
        let records = CHANGES.map(|change| record(EPOCH, change));
        let (file, second) = (records.concat(), records[0].len());
        let last = second + records[1].len();
        assert_eq!(decode(EPOCH, &file).unwrap(), CHANGES);
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0x40;
            if at < last {
                assert_eq!(decode(EPOCH, &damaged), Err(if at < second { 0 } else { second }), "byte {at}");
            } else {
                assert_eq!(decode(EPOCH, &damaged).unwrap(), CHANGES[..2], "byte {at}");
                assert_eq!(decode(EPOCH, &file[..at]).unwrap(), CHANGES[..2], "cut at {at}");
            }
        }
    }

    #[test]
    fn the_format_stays() {
        assert_eq!(
            hex::encode(record(EPOCH, CHANGES[0])),
            "616e2065706f6368a12769700000000b05000100000003616f6e65"
        );
    }
}

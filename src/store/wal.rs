//! The write-ahead log: a fixed-size file in which a transaction costs one synchronous write,
//! whereas an LMDB commit syncs about a dozen pages.
//!
//! | record field | bytes |
//! | --- | --- |
//! | epoch | 8 |
//! | CRC-32 of the epoch, the length and the changes | 4 |
//! | length of the changes | 4 |
//! | each change: table, key length, value length, key, value | 1 + 2 + 4 + … |
//!
//! Numbers are big-endian, and a delete has a value length of all ones. The epoch is random, and
//! only records of the epoch stored in LMDB are valid. Each checkpoint chooses a new epoch, so the
//! file is overwritten from its start and never needs to be cleared.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::{FlockOperation, OFlags, fcntl_lock};
use rustix::io::Errno;

use super::Table;

/// The name of the log file in the database directory.
pub(super) const FILE: &str = "wal";

/// Size of the log file, enough for about 3,000 pins. This also bounds the overlay's memory and the
/// recovery time.
const FILE_BYTES: usize = 2 << 20;

/// The log file is created one page per write. The kernel caches a file in chunks of the write size
/// and syncs whole chunks.
const PAGE_BYTES: usize = 4096;

/// Size of a record's header: epoch, checksum and length.
const HEADER_BYTES: usize = 16;

/// The value length that marks a change as a delete.
const REMOVED: u32 = u32::MAX;

/// A random id that changes with each LMDB checkpoint. Only log records with the id stored in LMDB
/// are valid.
pub type Epoch = [u8; 8];

/// A write or a delete of one row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change<'a> {
    /// The table of the row.
    pub table: Table,
    /// The stored form of the key, at most 511 bytes.
    pub key: &'a [u8],
    /// The new stored value, or `None` to delete the row.
    pub row: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    /// Appends the encoded change to a record's payload.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let row_length = self.row.map_or(REMOVED, |row| row.len() as u32);
        out.push(self.table as u8);
        out.extend_from_slice(&(self.key.len() as u16).to_be_bytes());
        out.extend_from_slice(&row_length.to_be_bytes());
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.row.unwrap_or_default());
    }

    /// Decodes the first change of a payload and returns it with the remaining bytes. Returns
    /// `None` on malformed input.
    pub fn decode(changes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (table, rest) = changes.split_first()?;
        let (key_length, rest) = rest.split_first_chunk()?;
        let (row_length, rest) = rest.split_first_chunk()?;

        let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*key_length).into())?;
        let (row, rest) = match u32::from_be_bytes(*row_length) {
            REMOVED => (None, rest),
            length => rest
                .split_at_checked(length as usize)
                .map(|(row, rest)| (Some(row), rest))?,
        };

        let table = *Table::ALL.get(usize::from(*table))?;
        Some((Self { table, key, row }, rest))
    }
}

/// Builds a log record by prepending the header to encoded changes.
pub fn encode_record(epoch: Epoch, changes: &[u8]) -> Vec<u8> {
    let length = (changes.len() as u32).to_be_bytes();
    [
        &epoch[..],
        &checksum(epoch, length, changes),
        &length,
        changes,
    ]
    .concat()
}

/// Returns all changes of an epoch in a log file, in order. A torn last record was never
/// acknowledged and is ignored. If any earlier record is damaged, the error is that record's
/// offset.
pub fn decode(epoch: Epoch, file: &[u8]) -> Result<Vec<Change<'_>>, usize> {
    let mut all = Vec::new();
    let mut at = 0;
    while let Some(record) = decode_record(epoch, &file[at..]) {
        let mut rest = record;
        while !rest.is_empty() {
            let (change, others) = Change::decode(rest).ok_or(at)?;
            all.push(change);
            rest = others;
        }
        at += HEADER_BYTES + record.len();
    }

    // An intact record after this point shows that the one here is damaged, and not torn.
    let rest = &file[at..];
    let mut later = memchr::memmem::find_iter(rest, &epoch);
    if later.any(|start| decode_record(epoch, &rest[start..]).is_some()) {
        Err(at)
    } else {
        Ok(all)
    }
}

/// Returns the payload of the record at the start of `bytes`, if its epoch and checksum are valid.
fn decode_record(epoch: Epoch, bytes: &[u8]) -> Option<&[u8]> {
    let (sum, rest) = bytes.strip_prefix(&epoch)?.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let changes = rest.get(..u32::from_be_bytes(*length) as usize)?;
    (*sum == checksum(epoch, *length, changes)).then_some(changes)
}

fn checksum(epoch: Epoch, length: [u8; 4], changes: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&epoch);
    hasher.update(&length);
    hasher.update(changes);
    hasher.finalize().to_be_bytes()
}

/// The open log file, locked against other processes until it is dropped.
pub(super) struct Wal {
    file: File,
    /// The current epoch id and the file offset of the next record; `None` while the log rejects
    /// appends.
    next: Option<(Epoch, usize)>,
}

impl Wal {
    /// Opens and locks the log in a directory. Returns `None` if another process holds the lock.
    pub(super) fn lock(dir: &Path) -> io::Result<Option<Self>> {
        let mut options = File::options();
        options
            .read(true)
            .write(true)
            .custom_flags(OFlags::DSYNC.bits().cast_signed());
        let file = options.open(dir.join(FILE))?;

        match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Self { file, next: None })),
            Err(Errno::AGAIN | Errno::ACCESS) => Ok(None),
            Err(cause) => Err(cause.into()),
        }
    }

    /// Creates the log file at its full size and syncs it, so that appending a record never changes
    /// the file's allocation.
    pub(super) fn create(dir: &Path) -> io::Result<()> {
        // After an interrupted import or cleanup, the file may be hard-linked into the backup of
        // the old state.
        if dir.join(FILE).metadata().is_ok_and(|file| file.nlink() > 1) {
            std::fs::remove_file(dir.join(FILE))?;
        }

        let mut options = File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(dir.join(FILE))?;
        if file.metadata()?.len() < FILE_BYTES as u64 {
            for at in (0..FILE_BYTES as u64).step_by(PAGE_BYTES) {
                file.write_all_at(&[0; PAGE_BYTES], at)?;
            }
        }

        file.sync_all()?;
        File::open(dir)?.sync_all()
    }

    /// Reads the whole log file, which must be newly opened. A truncated file is an error.
    pub(super) fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; FILE_BYTES];
        self.file
            .read_exact(&mut bytes)
            .map_err(|cause| match cause.kind() {
                io::ErrorKind::UnexpectedEof => io::Error::new(
                    cause.kind(),
                    format!("it is shorter than {FILE_BYTES} bytes"),
                ),
                _ => cause,
            })?;
        Ok(bytes)
    }

    /// Restarts the log at the beginning of the file, with a new epoch id that invalidates the old
    /// records. The caller must have committed those records and the new id to LMDB.
    pub(super) fn restart(&mut self, epoch: Epoch) {
        self.next = Some((epoch, 0));
    }

    /// Rejects further records until the log is restarted.
    pub(super) fn seal(&mut self) {
        self.next = None;
    }

    /// Returns the maximum payload size of the next record, which is 0 while the log rejects
    /// appends.
    pub(super) fn capacity(&self) -> usize {
        self.next
            .map_or(0, |(_, at)| FILE_BYTES.saturating_sub(at + HEADER_BYTES))
    }

    /// Appends a record, which must fit into the file and is durable when this returns. After a
    /// failure, the log rejects appends until it is restarted.
    pub(super) fn append(&mut self, changes: &[u8]) -> io::Result<()> {
        let (epoch, at) = self
            .next
            .take()
            .ok_or_else(|| io::Error::other("it is sealed"))?;

        let record = encode_record(epoch, changes);
        self.file.write_all_at(&record, at as u64)?;
        // On macOS, `O_DSYNC` leaves the record in the drive's cache. `sync_data` flushes it with
        // `F_FULLFSYNC`.
        if cfg!(target_os = "macos") {
            self.file.sync_data()?;
        }

        self.next = Some((epoch, at + record.len()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: Epoch = *b"an epoch";

    const CHANGES: [Change<'_>; 3] = [
        Change {
            table: Table::Values,
            key: b"a",
            row: Some(b"one"),
        },
        Change {
            table: Table::Index,
            key: b"b",
            row: Some(b""),
        },
        Change {
            table: Table::Merged,
            key: b"c",
            row: None,
        },
    ];

    fn record(epoch: Epoch, change: Change<'_>) -> Vec<u8> {
        let mut changes = Vec::new();
        change.encode(&mut changes);
        encode_record(epoch, &changes)
    }

    #[test]
    fn records_of_an_earlier_epoch_are_ignored() {
        let file = [record(EPOCH, CHANGES[0]), record(*b"previous", CHANGES[1])].concat();
        assert_eq!(decode(EPOCH, &file).unwrap(), CHANGES[..1]);
    }

    #[test]
    fn torn_last_record_is_ignored_and_earlier_damage_is_an_error() {
        let records = CHANGES.map(|change| record(EPOCH, change));
        let file = records.concat();
        let second = records[0].len();
        let last = second + records[1].len();
        assert_eq!(decode(EPOCH, &file).unwrap(), CHANGES);
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 0x40;
            if at < last {
                assert_eq!(
                    decode(EPOCH, &damaged),
                    Err(if at < second { 0 } else { second }),
                    "byte {at}"
                );
            } else {
                assert_eq!(decode(EPOCH, &damaged).unwrap(), CHANGES[..2], "byte {at}");
                assert_eq!(
                    decode(EPOCH, &file[..at]).unwrap(),
                    CHANGES[..2],
                    "cut at {at}"
                );
            }
        }
    }

    #[test]
    fn record_encoding_is_stable() {
        assert_eq!(
            hex::encode(record(EPOCH, CHANGES[0])),
            "616e2065706f6368a12769700000000b05000100000003616f6e65"
        );
    }
}

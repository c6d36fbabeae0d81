//! Sorts any number of keys by their position in the keyspace, in bounded memory: an external
//! bucket sort.
//!
//! Each bucket has a buffer. Full buffers go to a temporary file, so up to about 400,000 keys need
//! no disk space. All functions perform blocking I/O.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use cluster_types::sort::create_unlinked_file;

use super::sweep::{Key, position};

/// Number of buckets. The first byte of a key's position selects its bucket.
pub(super) const N_BUCKETS: usize = 256;

/// Size at which the buffer of a bucket is written to the file.
const BUFFER_BYTES: usize = 60 << 10;

/// A batch is complete once it has this share of all keys, within the two bounds. Progress is saved
/// after each batch.
const BATCHES: u64 = 16;
const MIN_BATCH_KEYS: u64 = 1024;
const MAX_BATCH_KEYS: u64 = 1 << 18;

#[derive(Default, Clone)]
struct Bucket {
    /// Multihashes, each preceded by its length in one byte.
    buffer: Vec<u8>,
    /// Offset and length of each buffer in the file.
    spilled: Vec<(u64, usize)>,
}

/// Keys that are read in sorted batches.
pub(super) struct Sorted {
    buckets: Vec<Bucket>,
    file: Option<File>,
    /// The first bucket that has not been read.
    pub(super) next_bucket: usize,
    /// Number of listed keys, and of those among them that precede the first bucket.
    pub(super) n_keys: u64,
    pub(super) n_skipped: u64,
}

impl Sorted {
    /// Collects the multihashes from `first_bucket` on. The temporary file is in `dir`.
    pub(super) fn new(
        multihashes: impl Iterator<Item = Vec<u8>>,
        first_bucket: usize,
        dir: &Path,
    ) -> io::Result<Self> {
        let mut buckets = vec![Bucket::default(); N_BUCKETS];
        let mut file = None;
        let mut offset = 0;
        let mut n_keys = 0;
        let mut n_skipped = 0;

        for multihash in multihashes {
            let length = u8::try_from(multihash.len()).map_err(io::Error::other)?;
            let index = usize::from(position(&multihash).to_be_bytes()[0]);
            n_keys += 1;
            if index < first_bucket {
                n_skipped += 1;
                continue;
            }

            let Bucket { buffer, spilled } = &mut buckets[index];
            buffer.push(length);
            buffer.extend(multihash);
            if buffer.len() >= BUFFER_BYTES {
                let file = match &mut file {
                    Some(file) => file,
                    none => none.insert(create_unlinked_file(dir)?),
                };
                file.write_all_at(buffer, offset)?;
                spilled.push((offset, buffer.len()));
                offset += buffer.len() as u64;
                buffer.clear();
            }
        }

        Ok(Self {
            buckets,
            file,
            next_bucket: first_bucket,
            n_keys,
            n_skipped,
        })
    }

    /// Returns the sorted, distinct keys of the next buckets.
    pub(super) fn next_batch(&mut self) -> io::Result<Vec<Key>> {
        let wanted = (self.n_keys / BATCHES).clamp(MIN_BATCH_KEYS, MAX_BATCH_KEYS);
        let mut keys = Vec::new();
        while (keys.len() as u64) < wanted
            && let Some(bucket) = self.buckets.get_mut(self.next_bucket)
        {
            let Bucket {
                mut buffer,
                spilled,
            } = std::mem::take(bucket);
            if let Some(file) = &self.file {
                for (offset, length) in spilled {
                    let end = buffer.len();
                    buffer.resize(end + length, 0);
                    file.read_exact_at(&mut buffer[end..], offset)?;
                }
            }

            let mut rest = &buffer[..];
            while let Some((length, tail)) = rest.split_first() {
                let (multihash, tail) = tail
                    .split_at_checked(usize::from(*length))
                    .ok_or(io::ErrorKind::InvalidData)?;
                keys.push(Key::new(multihash));
                rest = tail;
            }
            self.next_bucket += 1;
        }

        keys.sort_unstable();
        keys.dedup();
        Ok(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spilled_keys_come_back_sorted_and_distinct() {
        let dir = tempfile::tempdir().unwrap();
        let multihash = |n: u8| vec![n; 255];
        // Each of these keys fills the buffer of its bucket.
        let listed = (0..300).flat_map(|_| (0..20).map(multihash));
        let mut sorted = Sorted::new(listed, 64, dir.path()).unwrap();
        assert!(sorted.file.is_some());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        let mut keys = Vec::new();
        while sorted.next_bucket < N_BUCKETS {
            keys.extend(sorted.next_batch().unwrap());
        }
        let mut expected: Vec<Key> = (0..20).map(|n| Key::new(&multihash(n))).collect();
        expected.retain(|key| key.position >> 56 >= 64);
        expected.sort();
        assert_eq!(
            (sorted.n_keys, sorted.n_skipped),
            (6000, 300 * (20 - expected.len() as u64))
        );
        assert_eq!(keys, expected);
    }
}

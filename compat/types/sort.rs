//! An external merge sort of key-value rows in bounded memory, used by imports, backups, index
//! builds and long lists.
//!
//! ```text
//!   push ─► in-memory run ─► when full: sorted and appended to a temporary file ─┐
//!   next ◄─ k-way merge of all runs ◄────────────────────────────────────────────┘
//! ```
//!
//! Inserting rows in key order writes each database page once, whereas random order rewrites pages
//! many times. If several rows have the same key, the last one pushed wins.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The temporary file of a sort cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("sorting the pins in {}: {cause}", dir.display())]
pub struct Error {
    dir: PathBuf,
    cause: io::Error,
}

/// Maximum size of the in-memory run, excluding its offset table of four bytes per row.
const RUN_BYTES: usize = 16 << 20;

/// Minimum size of the read buffer of one run.
const MIN_READ_AHEAD_BYTES: usize = 16 << 10;

/// Size of a row's header, which holds the lengths of the key and the value.
const HEADER_BYTES: usize = 8;

/// Collects rows in any order. [`Sorter::finish`] returns them sorted by key.
pub struct Sorter {
    dir: PathBuf,
    run_bytes: usize,
    run: Run,
    spool: Option<BufWriter<File>>,
    written: Vec<Range<u64>>,
}

/// An in-memory run: the concatenated rows and the offset of each row.
#[derive(Default)]
struct Run {
    rows: Vec<u8>,
    starts: Vec<u32>,
}

impl Sorter {
    /// Creates a sorter that spills to an unlinked temporary file in the given directory.
    pub fn new(dir: &Path) -> Self {
        Self::with_runs(dir, RUN_BYTES)
    }

    /// Like [`Sorter::new`], with `run_bytes` of rows in memory. The merge buffers half as many.
    pub fn with_runs(dir: &Path, run_bytes: usize) -> Self {
        let dir = dir.to_owned();
        Self {
            dir,
            run_bytes,
            run: Run::default(),
            spool: None,
            written: Vec::new(),
        }
    }

    /// Adds a key and its value to the rows that will be sorted.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let n_bytes = HEADER_BYTES + key.len() + value.len();
        if !self.run.rows.is_empty() && self.run.rows.len() + n_bytes > self.run_bytes {
            self.flush().map_err(|cause| Error {
                dir: self.dir.clone(),
                cause,
            })?;
        }

        self.run.push(key, value);
        Ok(())
    }

    /// Ends the input and returns the rows in key order.
    pub fn finish(mut self) -> Result<Sorted, Error> {
        let dir = self.dir.clone();
        let failed = |cause| Error {
            dir: dir.clone(),
            cause,
        };

        if self.spool.is_some() {
            self.flush().map_err(failed)?;
        } else {
            self.run.sort();
        }

        let Self {
            dir,
            run,
            spool,
            written,
            run_bytes,
        } = self;
        let source = match spool {
            None => Source::Memory { run, at: 0 },
            Some(spool) => {
                let file = spool.into_inner().map_err(|e| failed(e.into_error()))?;
                drop(run);
                Source::Runs(Merge::new(file, written, run_bytes / 2).map_err(failed)?)
            }
        };
        Ok(Sorted { dir, source })
    }

    /// Sorts the in-memory run, appends it to the temporary file and clears it.
    fn flush(&mut self) -> io::Result<()> {
        self.run.sort();
        let spool = match &mut self.spool {
            Some(spool) => spool,
            None => self.spool.insert(BufWriter::with_capacity(
                1 << 20,
                create_unlinked_file(&self.dir)?,
            )),
        };

        let start = self.written.last().map_or(0, |run| run.end);
        let mut end = start;
        for i in 0..self.run.starts.len() {
            if self.run.is_last_of_key(i) {
                let row = self.run.row(i);
                spool.write_all(row)?;
                end += row.len() as u64;
            }
        }

        self.written.push(start..end);
        self.run.rows.clear();
        self.run.starts.clear();
        Ok(())
    }
}

/// Creates an unlinked temporary file, which the operating system removes even if the process
/// crashes.
pub fn create_unlinked_file(dir: &Path) -> io::Result<File> {
    let path = dir.join(format!("sort-{:016x}", rand::random::<u64>()));

    let file = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .open(&path)?;
    std::fs::remove_file(&path)?;
    Ok(file)
}

impl Run {
    fn push(&mut self, key: &[u8], value: &[u8]) {
        // The offset fits in a `u32`: a run exceeds its size limit only if it has a single row,
        // which starts at 0.
        self.starts
            .push(u32::try_from(self.rows.len()).unwrap_or(u32::MAX));
        self.rows
            .extend_from_slice(&u32::try_from(key.len()).unwrap_or(u32::MAX).to_le_bytes());
        self.rows
            .extend_from_slice(&u32::try_from(value.len()).unwrap_or(u32::MAX).to_le_bytes());
        self.rows.extend_from_slice(key);
        self.rows.extend_from_slice(value);
    }

    fn sort(&mut self) {
        let Self { rows, starts } = self;

        // The rows of an index arrive mixed, but those with one tag are often partly in order. Both
        // sorts are stable, so they exploit that, and keep equal keys in the order of insertion.
        starts.sort_by_key(|start| key_at(rows, *start).first().copied());
        starts.sort_by(|a, b| key_at(rows, *a).cmp(key_at(rows, *b)));
    }

    fn row(&self, i: usize) -> &[u8] {
        let rest = &self.rows[self.starts[i] as usize..];
        let (key_bytes, value_bytes) = lengths(rest);
        &rest[..HEADER_BYTES + key_bytes + value_bytes]
    }

    fn is_last_of_key(&self, i: usize) -> bool {
        let key = |i: usize| key_at(&self.rows, self.starts[i]);
        i + 1 == self.starts.len() || key(i) != key(i + 1)
    }
}

/// Returns the key length and the value length of the first row in `rows`.
#[inline]
fn lengths(rows: &[u8]) -> (usize, usize) {
    let (numbers, _) = rows[..HEADER_BYTES].as_chunks();
    let number = |at: usize| u32::from_le_bytes(numbers[at]) as usize;
    (number(0), number(1))
}

fn key_at(rows: &[u8], start: u32) -> &[u8] {
    let row = &rows[start as usize..];
    &row[HEADER_BYTES..HEADER_BYTES + lengths(row).0]
}

/// The output of a [`Sorter`]: rows in key order, without duplicate keys.
pub struct Sorted {
    dir: PathBuf,
    source: Source,
}

enum Source {
    Memory { run: Run, at: usize },
    Runs(Merge),
}

/// A key and its value.
pub type Entry<'a> = (&'a [u8], &'a [u8]);

impl Sorted {
    /// Returns the next row, or `None` at the end.
    #[allow(
        clippy::should_implement_trait,
        reason = "the returned row borrows from the iterator"
    )]
    pub fn next(&mut self) -> Result<Option<Entry<'_>>, Error> {
        let row = match &mut self.source {
            Source::Memory { run, at } => loop {
                if *at == run.starts.len() {
                    break None;
                }
                *at += 1;
                if run.is_last_of_key(*at - 1) {
                    break Some(run.row(*at - 1));
                }
            },
            Source::Runs(merge) => merge.next().map_err(|cause| Error {
                dir: self.dir.clone(),
                cause,
            })?,
        };

        Ok(row.map(|row| row[HEADER_BYTES..].split_at(lengths(row).0)))
    }
}

/// A k-way merge of the runs in the temporary file. The heap yields the smallest key, and on a tie
/// the earliest run.
struct Merge {
    file: File,
    runs: Vec<RunReader>,
    next: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
    row: Vec<u8>,
}

impl Merge {
    fn new(file: File, written: Vec<Range<u64>>, buffer_bytes: usize) -> io::Result<Self> {
        let ahead = (buffer_bytes / written.len().max(1)).max(MIN_READ_AHEAD_BYTES);
        let cursor = |left| RunReader {
            left,
            ahead,
            buffer: Vec::new(),
            start: 0,
        };
        let runs = written.into_iter().map(cursor).collect();
        let mut merge = Self {
            file,
            runs,
            next: BinaryHeap::new(),
            row: Vec::new(),
        };

        for i in 0..merge.runs.len() {
            let mut key = Vec::new();
            if merge.runs[i].peek_key(&merge.file, &mut key)? {
                merge.next.push(Reverse((key, i)));
            }
        }
        Ok(merge)
    }

    fn next(&mut self) -> io::Result<Option<&[u8]>> {
        loop {
            let Some(mut top) = self.next.peek_mut() else {
                return Ok(None);
            };

            let Reverse((key, i)) = &mut *top;
            let run = &mut self.runs[*i];
            run.take(&mut self.row);
            if run.peek_key(&self.file, key)? {
                drop(top);
            } else {
                PeekMut::pop(top);
            }

            let key = &self.row[HEADER_BYTES..HEADER_BYTES + lengths(&self.row).0];
            let is_last_of_key = self
                .next
                .peek()
                .is_none_or(|Reverse((next, _))| next != key);
            if is_last_of_key {
                return Ok(Some(&self.row));
            }
        }
    }
}

/// A buffered reader of one sorted run in the temporary file.
struct RunReader {
    left: Range<u64>,
    ahead: usize,
    buffer: Vec<u8>,
    start: usize,
}

impl RunReader {
    /// Buffers the run's next row and copies its key into `key`. Returns false at the end of the
    /// run.
    fn peek_key(&mut self, file: &File, key: &mut Vec<u8>) -> io::Result<bool> {
        if !self.fill(file, HEADER_BYTES)? {
            return Ok(false);
        }

        let (key_bytes, value_bytes) = lengths(&self.buffer[self.start..]);
        if !self.fill(file, HEADER_BYTES + key_bytes + value_bytes)? {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "a run is cut short",
            ));
        }

        key.clear();
        key.extend_from_slice(&self.buffer[self.start + HEADER_BYTES..][..key_bytes]);
        Ok(true)
    }

    /// Copies the buffered row into `row` and advances to the next one.
    fn take(&mut self, row: &mut Vec<u8>) {
        let rest = &self.buffer[self.start..];
        let (key_bytes, value_bytes) = lengths(rest);
        row.clear();
        row.extend_from_slice(&rest[..HEADER_BYTES + key_bytes + value_bytes]);
        self.start += row.len();
    }

    /// Reads until at least `n_bytes` are buffered. Returns false if the run ends first.
    fn fill(&mut self, file: &File, n_bytes: usize) -> io::Result<bool> {
        let n_buffered = self.buffer.len() - self.start;
        if n_buffered >= n_bytes {
            return Ok(true);
        }

        let n_left = usize::try_from(self.left.end - self.left.start).unwrap_or(usize::MAX);
        let n_more = n_left.min(self.ahead.max(n_bytes - n_buffered));

        self.buffer.drain(..self.start);
        self.start = 0;
        self.buffer.resize(n_buffered + n_more, 0);
        file.read_exact_at(&mut self.buffer[n_buffered..], self.left.start)?;
        self.left.start += n_more as u64;
        Ok(self.buffer.len() >= n_bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn output_is_sorted_and_last_duplicate_wins_for_any_run_size() {
        let dir = tempfile::tempdir().unwrap();
        let mut rng = StdRng::seed_from_u64(1);
        for (n_rows, run_bytes) in [
            (0, 1),
            (1, 1),
            (1, 1000),
            (500, 1),
            (3000, 700),
            (3000, 1 << 20),
        ] {
            let mut sorter = Sorter::with_runs(dir.path(), run_bytes);
            let mut expected = BTreeMap::new();
            for n in 0..n_rows {
                let key = format!("/{}", rng.random_range(0..n_rows)).into_bytes();
                let value = vec![n as u8; rng.random_range(0..200)];
                sorter.push(&key, &value).unwrap();
                expected.insert(key, value);
            }
            assert_eq!(
                std::fs::read_dir(dir.path()).unwrap().count(),
                0,
                "the temporary file is unlinked"
            );
            let mut sorted = sorter.finish().unwrap();
            let mut found = Vec::new();
            while let Some((key, value)) = sorted.next().unwrap() {
                found.push((key.to_vec(), value.to_vec()));
            }
            assert_eq!(
                found,
                expected.into_iter().collect::<Vec<_>>(),
                "{n_rows} rows, runs of {run_bytes}"
            );
        }
    }

    #[test]
    fn unwritable_directory_is_named_in_the_error() {
        let mut sorter = Sorter::with_runs(Path::new("/nowhere"), 1);
        sorter.push(b"a", b"").unwrap();
        let refused = sorter.push(b"b", b"").unwrap_err().to_string();
        assert!(
            refused.starts_with("sorting the pins in /nowhere: "),
            "{refused}"
        );
    }
}

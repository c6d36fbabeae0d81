//! The k-way merge of a log-structured store: several sorted runs become the latest version of each
//! key.

use std::cmp::Reverse;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::bytes::{MAX_BLOCK_BYTES, Reader};
use crate::error::{Decoded, Error, InFile as _, require};
use cluster_types::sort::{Sorted, Sorter};

/// Amount of sorted log entries that is decoded at a time.
const LOG_BLOCK_BYTES: usize = 64 << 10;

/// What a version of a key holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Value,
    Tombstone,
    /// The position of the value in Badger's value log.
    Pointer,
}

/// One version of a key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Row<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) version: u64,
    pub(crate) kind: Kind,
    pub(crate) value: &'a [u8],
}

/// The decoded rows of one block.
#[derive(Default)]
pub(crate) struct Rows {
    bytes: Vec<u8>,
    slots: Vec<Slot>,
}

/// The position of a row in [`Rows`]. The value follows the key.
struct Slot {
    key: Range<usize>,
    end: usize,
    version: u64,
    kind: Kind,
}

impl Rows {
    pub(crate) fn push(&mut self, row: Row<'_>) -> Decoded<()> {
        // Prefix compression lets a small block stand for many long keys.
        require(self.size() < MAX_BLOCK_BYTES, "a block is too large")?;

        let start = self.bytes.len();
        self.bytes.extend_from_slice(row.key);
        self.bytes.extend_from_slice(row.value);
        let key = start..start + row.key.len();
        self.slots.push(Slot {
            key,
            end: self.bytes.len(),
            version: row.version,
            kind: row.kind,
        });
        Ok(())
    }

    fn size(&self) -> usize {
        self.bytes.len() + self.slots.len() * size_of::<Slot>()
    }

    fn get(&self, index: usize) -> Option<Row<'_>> {
        let Slot {
            key,
            end,
            version,
            kind,
        } = self.slots.get(index)?;
        let value = &self.bytes[key.end..*end];
        Some(Row {
            key: &self.bytes[key.clone()],
            version: *version,
            kind: *kind,
            value,
        })
    }
}

/// Rows that are sorted by key, and then by descending version.
pub(crate) trait Run: Send {
    /// Appends the next block's rows, and returns the number of bytes that it has on disk, or
    /// `None` at the end.
    fn read_block(&mut self, rows: &mut Rows) -> Decoded<Option<u64>>;

    /// Returns the file that is being read.
    fn path(&self) -> &Path;
}

/// Collects the entries of write-ahead logs, to sort them into a [`Run`].
pub(crate) struct LogSorter {
    sorter: Sorter,
    directory: PathBuf,
}

impl LogSorter {
    pub(crate) fn new(directory: &Path, scratch: &Path) -> Self {
        Self {
            sorter: Sorter::new(scratch),
            directory: directory.to_owned(),
        }
    }

    /// Adds an entry. It replaces an earlier one with the same key and version.
    pub(crate) fn push(&mut self, row: Row<'_>) -> Decoded<()> {
        // Keys are text, so the zero byte sorts a key before its extensions.
        let key = [row.key, &[0], &(!row.version).to_be_bytes()].concat();
        let value = [&[row.kind as u8], row.value].concat();
        Ok(self.sorter.push(&key, &value)?)
    }

    pub(crate) fn finish(self) -> Result<Box<dyn Run>, Error> {
        let sorted = self.sorter.finish().in_file(&self.directory)?;
        Ok(Box::new(LogRun {
            sorted,
            directory: self.directory,
        }))
    }
}

struct LogRun {
    sorted: Sorted,
    directory: PathBuf,
}

impl Run for LogRun {
    fn read_block(&mut self, rows: &mut Rows) -> Decoded<Option<u64>> {
        while rows.size() < LOG_BLOCK_BYTES
            && let Some((key, value)) = self.sorted.next()?
        {
            let mut key = Reader::new(key);
            let mut value = Reader::new(value);
            let version = !Reader::at(key.take_last(9)?, 1)?.be(8)?;
            let kind = match value.byte()? {
                byte if byte == Kind::Value as u8 => Kind::Value,
                byte if byte == Kind::Pointer as u8 => Kind::Pointer,
                _ => Kind::Tombstone,
            };
            rows.push(Row {
                key: key.rest,
                version,
                kind,
                value: value.rest,
            })?;
        }
        Ok((!rows.slots.is_empty()).then_some(0))
    }

    fn path(&self) -> &Path {
        &self.directory
    }
}

/// A position in a run.
struct Cursor {
    run: Box<dyn Run>,
    rows: Rows,
    index: usize,
    /// The position of the run among all runs. If two runs have the same version of a key, the
    /// first one wins.
    rank: usize,
}

impl Cursor {
    fn order(&self) -> Option<(&[u8], Reverse<u64>, usize)> {
        self.rows
            .get(self.index)
            .map(|row| (row.key, Reverse(row.version), self.rank))
    }

    /// Moves to the next row, and returns whether there is one.
    fn advance(&mut self, n_bytes_read: &mut u64) -> Result<bool, Error> {
        self.index += 1;
        while self.index >= self.rows.slots.len() {
            self.rows.bytes.clear();
            self.rows.slots.clear();
            self.index = 0;

            let read = self.run.read_block(&mut self.rows);
            let Some(n_bytes) = read.in_file(self.run.path())? else {
                return Ok(false);
            };
            *n_bytes_read += n_bytes;
        }
        Ok(true)
    }
}

/// Yields the latest version of each key in key order, unless that version is a tombstone.
pub(crate) struct Merge {
    /// The runs that have rows left, sorted by their next row.
    cursors: Vec<Cursor>,
    /// The last key that was taken from a run.
    last_key: Option<Vec<u8>>,
    /// The size of the table blocks that have been read.
    pub(crate) n_bytes_read: u64,
}

impl Merge {
    /// Starts a merge of `runs`, which are listed newest first.
    pub(crate) fn new(runs: Vec<Box<dyn Run>>) -> Result<Self, Error> {
        let mut cursors = Vec::new();
        let mut n_bytes_read = 0;
        for (rank, run) in runs.into_iter().enumerate() {
            let mut cursor = Cursor {
                run,
                rows: Rows::default(),
                index: 0,
                rank,
            };
            if cursor.advance(&mut n_bytes_read)? {
                cursors.push(cursor);
            }
        }

        cursors.sort_by(|a, b| a.order().cmp(&b.order()));
        Ok(Self {
            cursors,
            last_key: None,
            n_bytes_read,
        })
    }

    /// Moves to the next live key, and returns it.
    pub(crate) fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        while let Some(first) = self.cursors.first()
            && let Some(row) = first.rows.get(first.index)
        {
            let order = Some(row.key).cmp(&self.last_key.as_deref());
            require(order.is_ge(), "its keys are out of order").in_file(first.run.path())?;

            if order.is_gt() {
                row.key.clone_into(self.last_key.get_or_insert_default());
                if row.kind != Kind::Tombstone {
                    break;
                }
            }
            self.advance_first()?;
        }
        Ok(self.current())
    }

    /// Returns the row that [`Merge::next`] returned last.
    pub(crate) fn current(&self) -> Option<Row<'_>> {
        self.cursors
            .first()
            .and_then(|first| first.rows.get(first.index))
    }

    /// Moves to the first live key that is not below `key`, and returns it.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<Option<Row<'_>>, Error> {
        while self.last_key.is_none() || self.current().is_some_and(|row| row.key < key) {
            if self.next()?.is_none() {
                break;
            }
        }
        Ok(self.current())
    }

    fn advance_first(&mut self) -> Result<(), Error> {
        if !self.cursors[0].advance(&mut self.n_bytes_read)? {
            self.cursors.remove(0);
            return Ok(());
        }

        let order = self.cursors[0].order();
        let n_before = self.cursors[1..]
            .iter()
            .take_while(|other| other.order() < order)
            .count();
        self.cursors[..=n_before].rotate_left(1);
        Ok(())
    }
}

/// A table file, as a store's manifest lists it.
pub(crate) struct TableFile<T> {
    pub(crate) number: u64,
    pub(crate) level: u64,
    /// The first key and its version. They order the tables of one level.
    pub(crate) first: (Vec<u8>, Reverse<u64>),
    pub(crate) path: PathBuf,
    /// What else is needed to open the table.
    pub(crate) details: T,
}

/// An open table file.
pub(crate) trait Table: Sized + Send + 'static {
    /// What the manifest says about the table.
    type Details: Send + Clone + 'static;

    fn open(path: &Path, details: &Self::Details) -> Decoded<Self>;

    /// Like [`Run::read_block`].
    fn read_block(&mut self, rows: &mut Rows) -> Decoded<Option<u64>>;
}

/// Groups tables into runs, newest first. Each table of level 0 is a run. The tables of a higher
/// level do not overlap, so they form one run, which has only one file open at a time.
pub(crate) fn runs_of<T: Table>(tables: &[TableFile<T::Details>]) -> Vec<Box<dyn Run>> {
    let run_of = |table: &TableFile<T::Details>| {
        (
            table.level,
            Reverse(table.number * u64::from(table.level == 0)),
        )
    };
    let mut tables: Vec<&TableFile<T::Details>> = tables.iter().collect();
    tables.sort_by_key(|table| (run_of(table), &table.first));

    let runs = tables
        .chunk_by(|a, b| run_of(a) == run_of(b))
        .map(|tables| {
            let unread = tables
                .iter()
                .rev()
                .map(|table| (table.path.clone(), table.details.clone()))
                .collect();
            Box::new(Level::<T> {
                unread,
                path: PathBuf::new(),
                table: None,
            }) as Box<dyn Run>
        });
    runs.collect()
}

/// Returns the first key of a table and its version, for a store whose manifest lacks them.
pub(crate) fn first_key<T: Table>(
    path: &Path,
    details: &T::Details,
) -> Decoded<(Vec<u8>, Reverse<u64>)> {
    let mut rows = Rows::default();
    T::open(path, details)?.read_block(&mut rows)?;
    Ok(rows
        .get(0)
        .map(|row| (row.key.to_vec(), Reverse(row.version)))
        .unwrap_or_default())
}

struct Level<T: Table> {
    /// The tables that have not been opened, the next one last.
    unread: Vec<(PathBuf, T::Details)>,
    path: PathBuf,
    table: Option<T>,
}

impl<T: Table> Run for Level<T> {
    fn read_block(&mut self, rows: &mut Rows) -> Decoded<Option<u64>> {
        loop {
            if let Some(table) = &mut self.table
                && let Some(n_bytes) = table.read_block(rows)?
            {
                return Ok(Some(n_bytes));
            }

            let Some((path, details)) = self.unread.pop() else {
                return Ok(None);
            };
            self.path = path;
            self.table = Some(T::open(&self.path, &details)?);
        }
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

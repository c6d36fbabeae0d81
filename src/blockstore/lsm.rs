//! A log-structured merge tree: a sorted map whose recent changes are in memory and whose older
//! rows are in runs.
//!
//! It serves as the block index, and as a temporary map that may outgrow memory. It has no log of
//! its own, because its users can recompute its content. Every page is read with a positioned read
//! and verified, so damage is an error.
//!
//! Changes and flushes must come from one thread at a time. Reads and one merge may run beside
//! them. Keys are not empty.

mod run;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::iter::Peekable;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;

pub(crate) use self::run::Change;
use self::run::Run;
use super::files;

/// Number of changes in memory at which they are written to a run. They take about 5 MB.
const MAX_UNFLUSHED: usize = if cfg!(test) { 64 } else { 32_768 };
/// Minimum number of runs in a merge. A higher number rewrites rows less often, but a lookup reads
/// more runs.
const MIN_MERGED: usize = 4;
/// Number of rows per page of a scan.
const PAGE: usize = if cfg!(test) { 50 } else { 1024 };

/// A key and its value.
pub(crate) type Row = (Vec<u8>, Vec<u8>);

pub struct Lsm {
    dir: PathBuf,
    /// Whether the runs are files without names, which disappear with the map.
    is_temporary: bool,
    state: RwLock<State>,
}

#[derive(Default)]
struct State {
    memtable: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The runs, oldest first.
    runs: Arc<[Arc<Run>]>,
}

/// Returns the path of a run.
pub(crate) fn run_path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{id:016x}.run"))
}

impl Lsm {
    /// Creates an empty map that spills into nameless files in `dir`.
    pub fn temporary(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
            is_temporary: true,
            state: RwLock::default(),
        }
    }

    /// Opens the map that consists of the given runs, oldest first.
    pub(crate) fn open(dir: &Path, ids: &[u64]) -> io::Result<Self> {
        let open = |id: &u64| Run::open(File::open(run_path(dir, *id))?, *id).map(Arc::new);
        let state = State {
            memtable: BTreeMap::new(),
            runs: ids.iter().map(open).collect::<io::Result<_>>()?,
        };
        Ok(Self {
            dir: dir.to_owned(),
            is_temporary: false,
            state: RwLock::new(state),
        })
    }

    pub(crate) fn run_ids(&self) -> Vec<u64> {
        self.state.read().runs.iter().map(|run| run.id).collect()
    }

    pub(crate) fn clear(&self) {
        *self.state.write() = State::default();
    }

    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let runs = {
            let state = self.state.read();
            if let Some(value) = state.memtable.get(key) {
                return Ok(value.clone());
            }
            Arc::clone(&state.runs)
        };

        for run in runs.iter().rev() {
            if let Some(value) = run.get(key)? {
                return Ok(value);
            }
        }
        Ok(None)
    }

    /// Sets or deletes a row in memory, and returns whether a flush is due.
    pub(crate) fn set(&self, key: Vec<u8>, value: Option<Vec<u8>>) -> bool {
        let memtable = &mut self.state.write().memtable;
        let is_new = memtable.insert(key, value).is_none();
        is_new && memtable.len().is_multiple_of(MAX_UNFLUSHED)
    }

    /// Sets or deletes a row of a temporary map. If the disk is full, the rows stay in memory,
    /// because the map may be needed to free space.
    pub fn set_and_spill(&self, key: Vec<u8>, value: Option<Vec<u8>>) {
        assert!(
            self.is_temporary,
            "the runs of the index change only in a checkpoint"
        );

        if self.set(key, value)
            && let Err(cause) = self.flush().and_then(|()| self.merge(&|| false))
        {
            tracing::debug!(target: "node", "a temporary table stays in memory: {cause}");
        }
    }

    /// Returns the first rows whose keys are greater than `after`. An empty page is the end.
    pub(crate) fn page(&self, after: &[u8]) -> io::Result<Vec<Row>> {
        let mut after = after.to_vec();
        loop {
            let (recent, runs) = {
                let state = self.state.read();
                let range = state
                    .memtable
                    .range::<[u8], _>((Bound::Excluded(&after[..]), Bound::Unbounded));
                let recent: Vec<Change> = range
                    .take(PAGE)
                    .map(|(key, value)| (key.clone(), value.clone()))
                    .collect();
                (recent, Arc::clone(&state.runs))
            };

            // The page must end before the first change in memory that was not copied.
            let last = recent.get(PAGE - 1).map(|(key, _)| key.clone());
            let mut page = Vec::new();
            for row in merged(&runs, recent, &after) {
                let (key, value) = row?;
                if page.len() == PAGE || last.as_ref().is_some_and(|last| key > *last) {
                    break;
                }
                if let Some(value) = value {
                    page.push((key, value));
                }
            }

            match last {
                Some(last) if page.is_empty() => after = last,
                _ => return Ok(page),
            }
        }
    }

    /// Writes the changes in memory to a new run.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let run = {
            let state = self.state.read();
            if state.memtable.is_empty() {
                return Ok(());
            }
            let rows = state
                .memtable
                .iter()
                .map(|(key, value)| Ok((key.clone(), value.clone())));
            self.write_run(rows, state.runs.is_empty())?
        };

        let mut state = self.state.write();
        state.runs = state.runs.iter().cloned().chain([run]).collect();
        state.memtable.clear();
        Ok(())
    }

    /// Merges the newest runs if they have together grown as large as an older one, and returns the
    /// IDs of the runs that were replaced. The merge fails with `Interrupted` once `is_stopped`
    /// returns true.
    pub(crate) fn merge(&self, is_stopped: &dyn Fn() -> bool) -> io::Result<Vec<u64>> {
        let runs = Arc::clone(&self.state.read().runs);
        let bytes_from = |i: usize| runs[i..].iter().map(|run| run.n_bytes).sum::<u64>();
        let Some(first) = (0..runs.len()).find(|i| runs[*i].n_bytes <= bytes_from(i + 1)) else {
            return Ok(Vec::new());
        };
        // The merged run must not take the space that other writes need.
        let is_due = runs.len() - first >= MIN_MERGED
            && bytes_from(first) < files::free_bytes(&self.dir) / 2;
        if !is_due {
            return Ok(Vec::new());
        }

        let rows = merged(&runs[first..], Vec::new(), &[]);
        let rows = rows.map(|row| {
            if is_stopped() {
                Err(ErrorKind::Interrupted.into())
            } else {
                row
            }
        });
        let run = self.write_run(rows, first == 0)?;

        let mut state = self.state.write();
        let newer = state.runs.iter().skip(runs.len()).cloned();
        state.runs = runs[..first]
            .iter()
            .cloned()
            .chain([run])
            .chain(newer)
            .collect();
        Ok(runs[first..].iter().map(|run| run.id).collect())
    }

    fn write_run(
        &self,
        rows: impl Iterator<Item = io::Result<Change>>,
        is_oldest: bool,
    ) -> io::Result<Arc<Run>> {
        let id = rand::random();
        let path = run_path(&self.dir, id);
        let file = files::create(&path)?;
        if self.is_temporary {
            fs::remove_file(&path)?;
        }

        // A tombstone in the oldest run hides nothing.
        let rows = rows.filter(|row| !(is_oldest && matches!(row, Ok((_, None)))));
        let written = Run::write(file, id, rows).and_then(|run| {
            if !self.is_temporary {
                files::sync(run.file())?;
                files::sync_parent(&path)?;
            }
            Ok(run)
        });
        written
            .map(Arc::new)
            .inspect_err(|_| drop(fs::remove_file(&path)))
    }
}

/// Iterates over the rows after a key, given a function that reads a page of them. It ends after an
/// error.
pub(crate) fn paged<T, E>(
    mut after: Vec<u8>,
    mut page: impl FnMut(&[u8]) -> Result<Vec<(Vec<u8>, T)>, E>,
) -> impl Iterator<Item = Result<(Vec<u8>, T), E>> {
    let mut has_failed = false;
    let pages = std::iter::from_fn(move || {
        if has_failed {
            return None;
        }

        match page(&after) {
            Ok(rows) => {
                after.clone_from(&rows.last()?.0);
                Some(rows.into_iter().map(Ok).collect())
            }
            Err(cause) => {
                has_failed = true;
                Some(vec![Err(cause)])
            }
        }
    });
    pages.flatten()
}

/// Merges runs and newer changes into one sorted sequence, in which the newest row of each key
/// wins.
fn merged<'a>(
    runs: &'a [Arc<Run>],
    recent: Vec<Change>,
    after: &'a [u8],
) -> impl Iterator<Item = io::Result<Change>> {
    type Rows<'a> = Box<dyn Iterator<Item = io::Result<Change>> + 'a>;
    let newest: Rows<'a> = Box::new(recent.into_iter().map(Ok));
    let older = runs
        .iter()
        .rev()
        .map(|run| Box::new(run.rows_after(after)) as Rows<'a>);
    let mut sources: Vec<Peekable<Rows<'a>>> = [newest]
        .into_iter()
        .chain(older)
        .map(Iterator::peekable)
        .collect();

    std::iter::from_fn(move || {
        // An error has no key, so it sorts first.
        let heads = sources.iter_mut().enumerate().filter_map(|(i, source)| {
            source
                .peek()
                .map(|row| (row.as_ref().ok().map(|(key, _)| key), i))
        });
        let (_, first) = heads.min()?;
        let row = sources[first].next()?;

        if let Ok((key, _)) = &row {
            for source in &mut sources[first + 1..] {
                source.next_if(|other| other.as_ref().is_ok_and(|other| other.0 == *key));
            }
        }
        Some(row)
    })
}

#[cfg(test)]
mod tests {
    use cluster_types::testing::chance::{Chance, histories};

    use super::*;

    #[test]
    fn behaves_like_a_sorted_map() {
        histories("LSM", 12, |seed| {
            let dir = tempfile::tempdir().unwrap();
            let mut chance = Chance::new(seed);
            let lsm = Lsm::temporary(dir.path());
            let mut model = BTreeMap::new();
            for round in 0..3000 {
                let key = (1 + chance.below(900)).to_string().into_bytes();
                assert_eq!(lsm.get(&key).unwrap().as_ref(), model.get(&key));
                let value = chance
                    .one_in(if round / 700 == 2 { 20 } else { 1 })
                    .then(|| vec![7; chance.below(200)]);
                match value.clone() {
                    Some(value) => model.insert(key.clone(), value),
                    None => model.remove(&key),
                };
                lsm.set_and_spill(key, value);
                if round % 300 == 0 {
                    let rows = paged(Vec::new(), |after| lsm.page(after)).map(Result::unwrap);
                    assert!(rows.eq(model.clone()));
                }
            }
            assert!(
                (1..12).contains(&lsm.run_ids().len()),
                "runs are written and merged"
            );
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        });
    }
}

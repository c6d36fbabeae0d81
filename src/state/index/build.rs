//! Builds the index online, while the peer continues to serve reads and writes.
//!
//! The build reads one snapshot of the pinset, sorts the index rows externally and inserts them in
//! key order, so that each database page is written once. When a pin changes during the build, its
//! value in the snapshot is saved in a change log. A final catch-up phase applies the differences.
//!
//! An interrupted build leaves a partial index, which queries ignore, and [`WRITTEN`] holds its
//! last row. Changes are still logged, so the next build can reconstruct the same snapshot from the
//! pinset and the change log. It sorts again and resumes after that row.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use cluster_types::sort::{Sorted, Sorter};
use store::{Kv, KvRead, KvWrite, Table, kv};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::super::Error;
use super::{
    LOGGED, PHASE, Phase, apply, clear, decode_logged, phase, put_count, schema, set_phase,
};

/// Key in [`Table::IndexState`] that stores the build's progress: the last index row written, or
/// [`ALL`] once all rows are written.
const WRITTEN: &[u8] = b"written";

/// A sentinel that sorts after every index row.
const ALL: &[u8] = &[u8::MAX];

/// Number of index rows that the build writes per transaction, which takes about 30 ms.
const ROWS_PER_WRITE: usize = 20_000;

/// Number of pin changes, logged during the build, that are applied to the index per transaction.
const KEYS_PER_WRITE: usize = 1000;

/// Number of pins that the build reads between checks for cancellation and progress logging.
const PINS_PER_CHECK: u64 = 8192;

/// Interval between progress messages of the index build.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Extracts the encoded pin from a value of [`Table::Values`], whose layout depends on the
/// consensus mode.
pub type ValueOf = for<'a> fn(&'a [u8]) -> Result<&'a [u8], store::Error>;

/// The inputs of an index build.
pub struct Build {
    /// The database. It must allow a read transaction to start while a write transaction is open.
    pub kv: Arc<dyn Kv>,
    /// Extracts the encoded pin from a stored value.
    pub value_of: ValueOf,
    /// Directory for the temporary file of the external sort.
    pub scratch: PathBuf,
    /// Cancels the build.
    pub stop: CancellationToken,
}

/// Length of the pin's serial number, which is appended to each index row for sorting. Without it,
/// the sorter would drop identical rows of different pins as duplicates.
const SERIAL_BYTES: usize = size_of::<u64>();

impl Build {
    /// Builds the index unless it is ready. Returns false if the build was cancelled. Performs
    /// blocking I/O.
    pub fn run(&self) -> Result<bool, Error> {
        if kv::read(&*self.kv, phase)? == Phase::Ready {
            return Ok(true);
        }

        let began = Instant::now();
        let Some(mut writer) = self.begin()? else {
            return Ok(false);
        };
        let n_pins = writer.n_pins;

        while !self.stop.is_cancelled() {
            let worked = Instant::now();
            if kv::write(&*self.kv, |t| writer.write_batch(ROWS_PER_WRITE, t))? {
                break;
            }
            // Pause so that other writers get the write lock.
            std::thread::sleep(worked.elapsed() / 2);
        }

        while !self.stop.is_cancelled() {
            if kv::write(&*self.kv, |t| self.catch_up(t))? {
                if n_pins > 0 {
                    info!(
                        target: "dsstate",
                        routine = true,
                        "index of {n_pins} pins built in {:.1?}",
                        began.elapsed()
                    );
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Starts a build or resumes an interrupted one. Returns `None` if cancelled.
    pub(super) fn begin(&self) -> Result<Option<RowWriter>, Error> {
        let written = kv::read(&*self.kv, |view| match phase(view)? {
            Phase::Building => {
                Ok::<_, Error>(view.get(Table::IndexState, WRITTEN)?.map(<[u8]>::to_vec))
            }
            Phase::Absent | Phase::Ready => Ok(None),
        })?;
        let Some(written) = written else {
            let sorted = self.sort()?;
            return Ok(sorted.map(|(n_pins, rows)| RowWriter {
                n_pins,
                rows: Some(rows),
                pending: None,
            }));
        };

        info!(target: "dsstate", "index of the pinset: going on where the last build ended");
        if written == ALL {
            let n_pins = kv::read(&*self.kv, |view| view.len(Table::Values))?;
            return Ok(Some(RowWriter {
                n_pins,
                rows: None,
                pending: None,
            }));
        }

        let Some((n_pins, mut rows)) = kv::read(&*self.kv, |view| self.read(view, true))? else {
            return Ok(None);
        };
        let pending = first_row_after(&mut rows, &written)?.map(|row| (row, 1));

        Ok(Some(RowWriter {
            n_pins,
            rows: Some(rows),
            pending,
        }))
    }

    /// Starts to log pin changes and opens a snapshot of the pinset at the same moment. Returns the
    /// snapshot's pin count and sorted index rows, or `None` if the build was cancelled.
    fn sort(&self) -> Result<Option<(u64, Sorted)>, Error> {
        let (begin, may_begin) = mpsc::channel();
        let (opened, is_open) = mpsc::channel();

        std::thread::scope(|scope| {
            let reader = std::thread::Builder::new().name("pinset index".to_owned());
            let reader = reader.spawn_scoped(scope, move || {
                // The channel closes if the write transaction failed before it could signal this
                // thread.
                let Ok(()) = may_begin.recv() else {
                    return Ok(None);
                };
                kv::read(&*self.kv, |view| {
                    let _ = opened.send(());
                    self.read(view, false)
                })
            });
            let reader = reader.map_err(|cause| Error::Aborted(cause.to_string()))?;

            let writer = kv::write(&*self.kv, |t| {
                clear(t)?;
                set_phase(t, Phase::Building)?;
                // Hold the write lock until the snapshot is open, so that no change falls between
                // the snapshot and the change log.
                let reader_failed =
                    || store::Error::Database("the pinset could not be read".into());
                begin.send(()).map_err(|_| reader_failed())?;
                is_open.recv().map_err(|_| reader_failed())
            });
            drop(begin);

            let read = reader
                .join()
                .map_err(|_| Error::Aborted("reading the pins panicked".into()))?;
            writer?;
            read
        })
    }

    /// Returns the pin count and the sorted index rows of the pinset. With `undo_logged_changes`,
    /// the result describes the pinset as it was when the build first started.
    fn read(
        &self,
        view: &dyn KvRead,
        undo_logged_changes: bool,
    ) -> Result<Option<(u64, Sorted)>, Error> {
        let mut collector = RowCollector {
            build: self,
            sorter: Sorter::new(&self.scratch),
            n_all: view.len(Table::Values)?,
            n_pins: 0,
            logged_at: Instant::now(),
            row: Vec::new(),
            failure: None,
        };

        let mut has_logged = false;
        if undo_logged_changes {
            view.scan(Table::IndexState, LOGGED, None, &mut |log_key, row| {
                has_logged = true;
                match decode_logged(row) {
                    Some(pin) => collector.add(&log_key[LOGGED.len()..], pin),
                    None => ControlFlow::Continue(()),
                }
            })?;
        }

        view.scan(Table::Values, b"", None, &mut |key, value| {
            if has_logged {
                match view.has(Table::IndexState, &[LOGGED, key].concat()) {
                    Ok(false) => {}
                    Ok(true) => return ControlFlow::Continue(()),
                    Err(cause) => return collector.fail(cause.into()),
                }
            }
            match (self.value_of)(value) {
                Ok(pin) => collector.add(key, pin),
                Err(cause) => collector.fail(cause.into()),
            }
        })?;

        match collector.failure {
            Some(cause) => Err(cause),
            None if self.stop.is_cancelled() => Ok(None),
            None => Ok(Some((collector.n_pins, collector.sorter.finish()?))),
        }
    }

    /// Updates the index for one batch of the pins that changed during the build. Returns true if
    /// none are left and the index is now ready.
    pub(super) fn catch_up(&self, t: &mut dyn KvWrite) -> Result<bool, Error> {
        if t.get(Table::IndexState, PHASE)?.is_none() {
            // The index state was cleared during the build, for example because the pinset was
            // removed.
            return Err(Error::Aborted(
                "the index was removed while it was built".into(),
            ));
        }

        let mut logged = Vec::new();
        t.scan(Table::IndexState, LOGGED, None, &mut |key, row| {
            logged.push((key.to_vec(), row.to_vec()));
            kv::continue_if(logged.len() < KEYS_PER_WRITE)
        })?;

        for (log_key, row) in &logged {
            let key = &log_key[LOGGED.len()..];
            let now = match t.get(Table::Values, key)? {
                Some(row) => Some((self.value_of)(row)?.to_vec()),
                None => None,
            };
            apply(t, key, decode_logged(row), now.as_deref())?;
            t.delete(Table::IndexState, log_key)?;
        }

        let is_done = logged.len() < KEYS_PER_WRITE;
        if is_done {
            t.delete(Table::IndexState, WRITTEN)?;
            set_phase(t, Phase::Ready)?;
        }
        Ok(is_done)
    }
}

/// Feeds the index rows of a snapshot's pins into the sorter.
struct RowCollector<'b> {
    build: &'b Build,
    sorter: Sorter,
    n_all: u64,
    n_pins: u64,
    logged_at: Instant,
    row: Vec<u8>,
    failure: Option<Error>,
}

impl RowCollector<'_> {
    /// Adds the index rows of one pin to the sorter. Breaks on an error or on cancellation.
    fn add(&mut self, key: &[u8], pin: &[u8]) -> ControlFlow<()> {
        let serial = self.n_pins.to_be_bytes();
        for found in schema::of(key, pin) {
            self.row.clear();
            self.row.extend_from_slice(&found);
            self.row.extend_from_slice(&serial);
            if let Err(cause) = self.sorter.push(&self.row, b"") {
                return self.fail(cause.into());
            }
        }

        self.n_pins += 1;
        if !self.n_pins.is_multiple_of(PINS_PER_CHECK) {
            return ControlFlow::Continue(());
        }

        if self.logged_at.elapsed() > LOG_EVERY {
            self.logged_at = Instant::now();
            info!(
                target: "dsstate",
                "index of the pinset: {} of {} pins read",
                self.n_pins,
                self.n_all
            );
        }

        if self.build.stop.is_cancelled() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    fn fail(&mut self, cause: Error) -> ControlFlow<()> {
        self.failure = Some(cause);
        ControlFlow::Break(())
    }
}

/// The phase of an index build that inserts the sorted rows into the database.
pub(super) struct RowWriter {
    /// Number of pins in the pinset snapshot from which the index is built.
    n_pins: u64,
    /// The remaining sorted rows; `None` if an earlier build already wrote all of them.
    rows: Option<Sorted>,
    /// The last row read from the sorter, not yet written, and the number of pins that share it.
    pending: Option<(Vec<u8>, u32)>,
}

impl RowWriter {
    /// Writes up to `n_rows` index rows in one transaction. Returns true once all rows are written.
    pub(super) fn write_batch(
        &mut self,
        n_rows: usize,
        t: &mut dyn KvWrite,
    ) -> Result<bool, Error> {
        let Some(rows) = &mut self.rows else {
            return Ok(true);
        };

        let mut written = None;
        for _ in 0..n_rows {
            let next = rows.next()?.map(|(row, _)| without_serial(row));
            if let Some((row, n_pins)) = &mut self.pending
                && next == Some(row.as_slice())
            {
                *n_pins += 1;
                continue;
            }

            let next = next.map(|row| (row.to_vec(), 1));
            let is_over = next.is_none();
            if let Some((row, n_pins)) = std::mem::replace(&mut self.pending, next) {
                put_count(t, &row, n_pins)?;
                written = Some(row);
            }

            if is_over {
                t.put(Table::IndexState, WRITTEN, ALL)?;
                return Ok(true);
            }
        }

        if let Some(row) = written {
            t.put(Table::IndexState, WRITTEN, &row)?;
        }
        Ok(false)
    }
}

/// Skips the sorted rows up to and including `written`, and takes the next one.
fn first_row_after(rows: &mut Sorted, written: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    while let Some((row, _)) = rows.next()? {
        let row = without_serial(row);
        if row > written {
            return Ok(Some(row.to_vec()));
        }
    }
    Ok(None)
}

fn without_serial(row: &[u8]) -> &[u8] {
    &row[..row.len().saturating_sub(SERIAL_BYTES)]
}

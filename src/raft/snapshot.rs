//! Raft snapshots: export of the pinset for a follower that is too far behind, and installation on
//! that follower.
//!
//! The pinset is already on disk, so no snapshot is written until a follower needs one. The leader
//! then copies one read transaction into a file, so that a slow follower does not keep the
//! transaction open, and sends the file. The follower merge-joins the sorted file with its sorted
//! pinset. Identical rows are not rewritten, and differences are reported to the pin tracker. A
//! follower that crashes during installation resumes from the file at its next start.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use state::consensus::bulk::Bulk;
use state::consensus::{Error, PinsetEvent};
use state::index::Indexer;
use store::{KvRead, KvWrite, Table, kv, outbox};
use tokio::sync::oneshot;
use wire::msgpack::Scanner;
use wire::{key, pin_pb};

use super::disk::Disk;
use super::{rng, schema};
use crate::protocol::{BatchId, LogId, StoredMembership, TermHistory, decode_row, encode_row};

/// File name of the snapshot that is being installed.
const INSTALLING: &str = "installing";

/// File name prefix of temporary snapshot files.
const TEMP_PREFIX: &str = "snapshot-";

/// Maximum bytes that one installation transaction processes, because LMDB keeps dirty pages in
/// memory.
const MAX_WRITE_BYTES: usize = 1 << 20;

/// Maximum number of pinset events from one installation transaction. They stay in memory until the
/// tracker takes them.
const MAX_CHANGES: usize = 4096;

/// Number of rows of the local pinset that are read at a time during installation.
const PAGE_ROWS: usize = 512;

/// Buffer size for reading and writing snapshot files.
const CHUNK_BYTES: usize = 256 << 10;

/// Maximum size of one row in a snapshot file. A pin may be up to 4 MiB.
const MAX_ROW_BYTES: usize = 8 << 20;

/// The state machine's state apart from the pins: last applied entry, membership, recent batch ids
/// and cluster id.
#[derive(Debug, Clone, Default)]
pub(super) struct Metadata {
    pub(super) applied: Option<LogId>,
    pub(super) members: StoredMembership,
    pub(super) recent: Vec<(u64, BatchId)>,
    pub(super) first: Option<BatchId>,
}

/// The data of a snapshot: its pins, the recently applied batch ids and the cluster id.
pub(super) struct SnapshotBody {
    pub(super) recent: Vec<(u64, BatchId)>,
    pub(super) first: Option<BatchId>,
    /// The leader's term history, if the snapshot was received.
    pub(super) term_history: TermHistory,
    source: Source,
}

enum Source {
    /// The snapshot has no pins, because openraft needs only its metadata.
    Nothing,
    /// A background job holds a read transaction open, and writes the pins to a file on request.
    DeferredExport(DeferredExport),
    /// The pins are in a file, sorted by key.
    File(TempFile),
}

/// A temporary file that is deleted when this value is dropped.
pub(super) struct TempFile(PathBuf);

impl Drop for TempFile {
    fn drop(&mut self) {
        // Removal fails harmlessly if the file was renamed or never created.
        let _ = std::fs::remove_file(&self.0);
    }
}

impl TempFile {
    /// Chooses a random file name in the directory. Does not create the file.
    pub(super) fn new(directory: &Path) -> Self {
        Self(directory.join(format!(
            "{TEMP_PREFIX}{:016x}",
            u64::from_be_bytes(rng::bytes())
        )))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

struct DeferredExport {
    start: mpsc::Sender<()>,
    written: oneshot::Receiver<Result<TempFile, Error>>,
}

impl SnapshotBody {
    /// Returns a snapshot body without pins.
    pub(super) fn empty() -> Self {
        Self {
            recent: Vec::new(),
            first: None,
            term_history: TermHistory::default(),
            source: Source::Nothing,
        }
    }

    /// Wraps a snapshot file that was received from the leader.
    pub(super) const fn received(
        recent: Vec<(u64, BatchId)>,
        first: Option<BatchId>,
        term_history: TermHistory,
        file: TempFile,
    ) -> Self {
        Self {
            recent,
            first,
            term_history,
            source: Source::File(file),
        }
    }

    /// Returns the file with the snapshot's pins, and writes the file first if necessary.
    pub(super) async fn into_file(self) -> Result<TempFile, Error> {
        match self.source {
            Source::File(file) => Ok(file),
            Source::Nothing => Err(Error::Message("a snapshot without pins".into())),
            Source::DeferredExport(export) => {
                let export_stopped =
                    || Error::Message("the reader of the snapshot has gone".into());
                // Sending fails if the export job ran inline and has already finished.
                let _ = export.start.send(());
                export.written.await.map_err(|_| export_stopped())?
            }
        }
    }
}

/// Reads the state machine's metadata from the database.
pub(super) fn read_metadata(view: &dyn KvRead) -> Result<Metadata, store::Error> {
    let mut recent = Vec::new();
    view.scan(Table::RaftRecent, b"", None, &mut |key, id| {
        recent.extend(id.try_into().ok().map(|id| (schema::index(key), id)));
        ControlFlow::Continue(())
    })?;
    Ok(Metadata {
        applied: schema::applied(view)?,
        members: schema::members(view)?,
        recent,
        first: schema::cluster_id(view)?,
    })
}

/// Takes a snapshot of the current pinset. The metadata is returned at once; the pins are copied
/// only on request.
pub(super) async fn capture(disk: &Arc<dyn Disk>) -> Result<(Metadata, SnapshotBody), Error> {
    let (start, started) = mpsc::channel();
    let (send_metadata, metadata) = oneshot::channel();
    let (respond_to, written) = oneshot::channel();
    if disk.is_inline() {
        // If the export job runs synchronously, the caller has no chance to request the pins while
        // it runs. So request them in advance.
        let _ = start.send(());
    }

    let directory = disk.directory();
    Arc::clone(disk).background(Box::new(move |kv| {
        let mut send_metadata = Some(send_metadata);
        let copied = kv::read(kv, |view| {
            let metadata = read_metadata(view)?;
            if let Some(send_metadata) = send_metadata.take() {
                let _ = send_metadata.send(Ok(metadata));
            }

            // If the snapshot is dropped without being sent, the pins are never copied.
            match started.recv() {
                Ok(()) => export_pins(view, &directory).map(Some),
                Err(_) => Ok(None),
            }
        });

        match (copied, send_metadata) {
            (Err(cause), Some(send_metadata)) => drop(send_metadata.send(Err(cause))),
            (Ok(None), _) => {}
            (Ok(Some(file)), _) => drop(respond_to.send(Ok(file))),
            (Err(cause), None) => drop(respond_to.send(Err(cause))),
        }
    }));

    let metadata = metadata
        .await
        .map_err(|_| Error::Message("the pinset was not read".into()))??;
    let body = SnapshotBody {
        recent: metadata.recent.clone(),
        first: metadata.first,
        term_history: TermHistory::default(),
        source: Source::DeferredExport(DeferredExport { start, written }),
    };
    Ok((metadata, body))
}

/// Copies all pins into a temporary file, in key order.
fn export_pins(view: &dyn KvRead, directory: &Path) -> Result<TempFile, Error> {
    let file = TempFile::new(directory);
    let failed = |cause: std::io::Error| {
        Error::Message(format!("writing {}: {cause}", file.path().display()))
    };
    let mut out = BufWriter::with_capacity(
        CHUNK_BYTES,
        cluster_types::file::open_private(File::options().write(true).truncate(true), file.path())
            .map_err(failed)?,
    );

    let mut outcome = Ok(());
    let mut n_rows = 0;
    view.scan(Table::Values, b"", None, &mut |key, value| {
        n_rows += 1;
        outcome = out.write_all(&encode_row(key, value));
        kv::continue_if(outcome.is_ok())
    })?;
    outcome.and_then(|()| out.flush()).map_err(failed)?;

    // A damaged page can hide rows from the scan, and the follower would unpin every pin that is
    // missing.
    let n_pins = view.len(Table::Values)?;
    if n_rows != n_pins {
        let message = format!("{n_rows} rows were read where there are {n_pins}");
        return Err(store::Error::Damaged {
            table: Table::Values.name(),
            message,
        }
        .into());
    }
    Ok(file)
}

/// Syncs a completely received snapshot file and renames it to [`INSTALLING`], so that it survives
/// a crash.
pub(super) fn persist(file: &TempFile, directory: &Path) -> Result<(), Error> {
    let target = directory.join(INSTALLING);
    let persisted = File::open(file.path())
        .and_then(|file| file.sync_all())
        .and_then(|()| std::fs::rename(file.path(), &target))
        .and_then(|()| File::open(directory)?.sync_all());
    persisted.map_err(|cause| Error::Message(format!("keeping {}: {cause}", target.display())))
}

/// Deletes leftover snapshot files. The [`INSTALLING`] file is kept if `is_installing` is set.
pub(super) fn remove_leftovers(directory: &Path, is_installing: bool) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_leftover = name.to_str().is_some_and(|name| {
            name.starts_with(TEMP_PREFIX) || (name == INSTALLING && !is_installing)
        });
        if is_leftover {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// A merge join that makes the local pinset equal to a snapshot file, in as many transactions as
/// necessary.
pub(super) struct Merge {
    new: RowReader,
    /// Rows of the local pinset that have been read but not yet compared with the snapshot.
    old: std::collections::VecDeque<Row>,
    /// The key of the last row that was read from the local pinset.
    cursor: Option<Vec<u8>>,
    is_old_exhausted: bool,
    /// Pinset events since the last call of [`Merge::take_events`].
    events: Vec<PinsetEvent>,
    pub(super) bulk: Bulk,
    pub(super) is_done: bool,
}

impl Merge {
    /// Opens the snapshot file that [`persist`] has stored.
    pub(super) fn open(directory: &Path, indexer: Indexer) -> Result<Self, Error> {
        Ok(Self {
            new: RowReader::open(directory.join(INSTALLING))?,
            old: Default::default(),
            cursor: None,
            is_old_exhausted: false,
            events: Vec::new(),
            bulk: Bulk::new(indexer),
            is_done: false,
        })
    }

    /// Removes and returns the pinset events of the last step.
    pub(super) fn take_events(&mut self) -> Vec<PinsetEvent> {
        self.events.extend(self.bulk.progress());
        std::mem::take(&mut self.events)
    }

    /// Merges as many rows as fit into one transaction.
    pub(super) fn step(&mut self, t: &mut dyn KvWrite) -> Result<(), store::Error> {
        self.bulk.prepare(t)?;
        let mut n_bytes = 0;
        while n_bytes < MAX_WRITE_BYTES && self.events.len() < MAX_CHANGES {
            if self.old.is_empty() && !self.is_old_exhausted {
                self.read_old(t.as_read())?;
            }

            let new = self.new.peek()?;
            let order = match (self.old.front(), new) {
                (None, None) => {
                    self.is_done = true;
                    break;
                }
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some((old, _)), Some((new, _))) => old.cmp(new),
            };

            if order.is_gt() {
                n_bytes += self.put(t, None)?;
                continue;
            }

            let Some((old, value)) = self.old.pop_front() else {
                continue;
            };
            if order.is_lt() {
                self.delete(t, &old, &value)?;
                n_bytes += old.len();
            } else if new.is_some_and(|(_, new)| *new == value) {
                self.new.next = None;
                n_bytes += old.len();
            } else {
                n_bytes += self.put(t, Some(&value))?;
            }
        }
        Ok(())
    }

    /// Deletes a pin that the snapshot does not have. `before` is the stored pin.
    fn delete(
        &mut self,
        t: &mut dyn KvWrite,
        key: &[u8],
        before: &[u8],
    ) -> Result<(), store::Error> {
        state::changed(t, key, Some(before), None)?;
        t.delete(Table::Values, key)?;
        outbox::enqueue(t, key)?;

        self.bulk.count(false);
        self.events
            .extend(key::to_cid(key).map(PinsetEvent::Unpinned));
        Ok(())
    }

    /// Writes the next row of the snapshot file to the pinset. `before` is the stored pin that the
    /// row replaces.
    fn put(&mut self, t: &mut dyn KvWrite, before: Option<&[u8]>) -> Result<usize, store::Error> {
        let Some((key, value)) = self.new.next.take() else {
            return Ok(0);
        };

        state::changed(t, &key, before, Some(&value))?;
        t.put(Table::Values, &key, &value)?;
        outbox::enqueue(t, &key)?;

        let read =
            |value: &[u8]| key::to_cid(&key).and_then(|cid| pin_pb::decode_as(cid, value).ok());
        if self.bulk.count(before.is_none())
            && let Some(pin) = read(&value)
        {
            let before = before.and_then(read);
            let reallocated = before.and_then(|before| PinsetEvent::of_peers(&before, &pin));
            self.events.push(PinsetEvent::Pinned(Box::new(pin)));
            self.events.extend(reallocated);
        }

        Ok(key.len() + value.len())
    }

    fn read_old(&mut self, view: &dyn KvRead) -> Result<(), store::Error> {
        let old = &mut self.old;
        view.scan(
            Table::Values,
            b"",
            self.cursor.as_deref(),
            &mut |key, value| {
                old.push_back((key.to_vec(), value.to_vec()));
                kv::continue_if(old.len() < PAGE_ROWS)
            },
        )?;

        self.is_old_exhausted = self.old.len() < PAGE_ROWS;
        self.cursor = self.old.back().map(|(key, _)| key.clone());
        Ok(())
    }
}

/// The key and the encoded pin of one pinset row.
type Row = (Vec<u8>, Vec<u8>);

/// Why the next row of a snapshot file cannot be read.
#[derive(Debug, thiserror::Error)]
enum RowError {
    #[error(transparent)]
    File(#[from] std::io::Error),
    #[error(transparent)]
    Malformed(#[from] wire::Error),
    #[error("its rows are not in order")]
    OutOfOrder,
    #[error("it ends inside a row")]
    Truncated,
    #[error("it has a row of more than {MAX_ROW_BYTES} bytes")]
    TooLarge,
}

/// A sequential reader of the rows in a snapshot file.
struct RowReader {
    file: BufReader<File>,
    path: PathBuf,
    buffer: Vec<u8>,
    start: usize,
    is_at_end: bool,
    next: Option<Row>,
    last: Vec<u8>,
}

impl RowReader {
    fn open(path: PathBuf) -> Result<Self, Error> {
        let file = File::open(&path);
        let file =
            file.map_err(|cause| Error::Message(format!("opening {}: {cause}", path.display())))?;
        let file = BufReader::with_capacity(CHUNK_BYTES, file);
        Ok(Self {
            file,
            path,
            buffer: Vec::new(),
            start: 0,
            is_at_end: false,
            next: None,
            last: Vec::new(),
        })
    }

    /// Returns the next row of the snapshot file without consuming it.
    fn peek(&mut self) -> Result<Option<&Row>, store::Error> {
        if self.next.is_none() {
            self.next = self.read().map_err(|cause| {
                store::Error::Database(format!("the snapshot in {}: {cause}", self.path.display()))
            })?;
        }
        Ok(self.next.as_ref())
    }

    fn read(&mut self) -> Result<Option<Row>, RowError> {
        let mut scanner = Scanner::new();
        loop {
            let rest = &self.buffer[self.start..];
            let length = if rest.is_empty() {
                None
            } else {
                scanner.scan(rest)?
            };

            if let Some(length) = length {
                let (key, value) = decode_row(&rest[..length])?;
                self.start += length;
                if key <= self.last {
                    return Err(RowError::OutOfOrder);
                }
                self.last.clone_from(&key);
                return Ok(Some((key, value)));
            }

            if self.is_at_end {
                return if rest.is_empty() {
                    Ok(None)
                } else {
                    Err(RowError::Truncated)
                };
            }
            if rest.len() > MAX_ROW_BYTES {
                return Err(RowError::TooLarge);
            }

            self.buffer.drain(..self.start);
            self.start = 0;
            let mut chunk = self.file.by_ref().take(CHUNK_BYTES as u64);
            let n_read = chunk.read_to_end(&mut self.buffer)?;
            self.is_at_end = n_read == 0;
        }
    }
}

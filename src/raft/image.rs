//! Whole pinsets: written for a member that has missed too much of the log, and put in place there.
//!
//! The pinset is on disk anyway, so a snapshot costs nothing until one is needed. Then one read transaction is copied
//! into a file, as quickly as the disk takes it, and the file is sent at the speed of the other side. There it is merged
//! into the pinset, both being sorted: rows that are the same are not touched, and what differs is reported to the tracker.
//! A member that is killed meanwhile goes on with the file at its next start.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use state::consensus::bulk::Bulk;
use state::consensus::{Error, PinsetEvent};
use state::index;
use state::index::Indexer;
use store::{KvRead, KvWrite, Table, kv, outbox};
use tokio::sync::oneshot;
use wire::msgpack::Scanner;
use wire::{key, pin_pb};

use super::disk::Disk;
use super::{chance, rows};
use crate::protocol::{BatchId, LogId, StoredMembership, decode_row, encode_row};

/// The file of a snapshot that is being put in place.
const INSTALLING: &str = "installing";

/// What other files of snapshots begin with.
const PASSING: &str = "snapshot-";

/// Bytes of rows changed in one transaction: LMDB keeps them in memory.
const MAX_WRITE_BYTES: usize = 1 << 20;

/// Pins changed in one transaction: they are in memory until the tracker has their events.
const MAX_CHANGES: usize = 4096;

/// Rows of the pinset read at once.
const PAGE_ROWS: usize = 512;

/// What is read from a file at once.
const CHUNK_BYTES: usize = 256 << 10;

/// The longest row: a pin may have 4 MiB.
const MAX_ROW_BYTES: usize = 8 << 20;

/// Up to where a snapshot goes, and what belongs to it beside the pins.
#[derive(Debug, Clone, Default)]
pub(super) struct Extent {
    pub(super) applied: Option<LogId>,
    pub(super) members: StoredMembership,
    pub(super) recent: Vec<(u64, BatchId)>,
    pub(super) first: Option<BatchId>,
}

/// A snapshot's pins.
pub(super) struct Image {
    pub(super) recent: Vec<(u64, BatchId)>,
    pub(super) first: Option<BatchId>,
    source: Source,
}

enum Source {
    /// Only the extent is of interest.
    Nothing,
    /// A reader holds a transaction open and waits for a signal.
    Held(Held),
    /// Sorted rows.
    File(PassingFile),
}

/// A file that is removed when it is dropped.
pub(super) struct PassingFile(PathBuf);

impl Drop for PassingFile {
    fn drop(&mut self) {
        // one that was moved is not there
        let _ = std::fs::remove_file(&self.0);
    }
}

impl PassingFile {
    /// An unused name.
    pub(super) fn new(folder: &Path) -> Self {
        Self(folder.join(format!("{PASSING}{:016x}", u64::from_be_bytes(chance::bytes()))))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

struct Held {
    go: mpsc::Sender<()>,
    written: oneshot::Receiver<Result<PassingFile, String>>,
}

impl Image {
    /// Without pins.
    pub(super) const fn empty() -> Self {
        Self { recent: Vec::new(), first: None, source: Source::Nothing }
    }

    /// Of a file of rows that has come.
    pub(super) const fn received(
        recent: Vec<(u64, BatchId)>,
        first: Option<BatchId>,
        file: PassingFile,
    ) -> Self {
        Self { recent, first, source: Source::File(file) }
    }

    /// The file of rows; written now, if it is not there yet.
    pub(super) async fn into_file(self) -> Result<PassingFile, Error> {
        match self.source {
            Source::File(file) => Ok(file),
            Source::Nothing => Err(Error::Message("a snapshot without pins".into())),
            Source::Held(held) => {
                let gone = || Error::Message("the reader of the snapshot has gone".into());
                // one that has not waited for it is done already
                let _ = held.go.send(());
                held.written.await.map_err(|_| gone())?.map_err(Error::Message)
            }
        }
    }
}

/// How far the pinset is.
pub(super) fn extent(view: &dyn KvRead) -> Result<Extent, store::Error> {
    let mut recent = Vec::new();
    view.scan(Table::RaftRecent, b"", None, &mut |key, id| {
        recent.extend(id.try_into().ok().map(|id| (rows::index(key), id)));
        ControlFlow::Continue(())
    })?;
    Ok(Extent {
        applied: rows::applied(view)?,
        members: rows::members(view)?,
        recent,
        first: rows::first(view)?,
    })
}

/// The pinset as it stands now: its extent at once, its rows when they are asked for.
pub(super) async fn take(disk: &Arc<dyn Disk>) -> Result<(Extent, Image), Error> {
    let (go, may_go) = mpsc::channel();
    let (send_extent, extent) = oneshot::channel();
    let (respond_to, written) = oneshot::channel();
    if disk.is_inline() {
        // the job runs before the receiver could ask for it
        let _ = go.send(());
    }
    let folder = disk.folder();
    Arc::clone(disk).background(Box::new(move |kv| {
        let mut send_extent = Some(send_extent);
        let copied = kv::read(kv, |view| {
            let extent = self::extent(view)?;
            if let Some(send_extent) = send_extent.take() {
                let _ = send_extent.send(Ok(extent));
            }
            // a dropped image needs no rows
            match may_go.recv() {
                Ok(()) => copy(view, &folder).map(Some),
                Err(_) => Ok(None),
            }
        });
        match (copied, send_extent) {
            (Err(cause), Some(send_extent)) => drop(send_extent.send(Err(cause))),
            (Ok(None), _) => {}
            (Ok(Some(file)), _) => drop(respond_to.send(Ok(file))),
            (Err(cause), None) => drop(respond_to.send(Err(cause.to_string()))),
        }
    }));
    let extent = extent.await.map_err(|_| Error::Message("the pinset was not read".into()))??;
    let (recent, first) = (extent.recent.clone(), extent.first);
    Ok((extent, Image { recent, first, source: Source::Held(Held { go, written }) }))
}

/// Copies all pins into a file, in the order of their keys.
fn copy(view: &dyn KvRead, folder: &Path) -> Result<PassingFile, Error> {
    let file = PassingFile::new(folder);
    let failed =
        |cause: std::io::Error| Error::Message(format!("writing {}: {cause}", file.path().display()));
    let mut out = BufWriter::with_capacity(CHUNK_BYTES, File::create(file.path()).map_err(failed)?);
    let (mut outcome, mut n_rows) = (Ok(()), 0);
    view.scan(Table::Values, b"", None, &mut |key, value| {
        n_rows += 1;
        outcome = out.write_all(&encode_row(key, value));
        if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    outcome.and_then(|()| out.flush()).map_err(failed)?;
    // or the receiver would unpin what a damaged page hides
    let n_pins = view.len(Table::Values)?;
    if n_rows != n_pins {
        let message = format!("{n_rows} rows were read where there are {n_pins}");
        return Err(store::Error::Damaged { table: Table::Values.name(), message }.into());
    }
    Ok(file)
}

/// Gives a file that has come whole its name, so that it is found after a crash.
pub(super) fn settle(file: &PassingFile, folder: &Path) -> Result<(), Error> {
    let target = folder.join(INSTALLING);
    let settled = File::open(file.path())
        .and_then(|file| file.sync_all())
        .and_then(|()| std::fs::rename(file.path(), &target))
        .and_then(|()| File::open(folder)?.sync_all());
    settled.map_err(|cause| Error::Message(format!("keeping {}: {cause}", target.display())))
}

/// Removes what is left of snapshots that are no longer needed.
pub(super) fn sweep(folder: &Path, is_installing: bool) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_ours = name
            .to_str()
            .is_some_and(|name| name.starts_with(PASSING) || (name == INSTALLING && !is_installing));
        if is_ours {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// Turns the pinset into that of a file, in as many transactions as it takes.
pub(super) struct Merge {
    new: Rows,
    /// Rows of the pinset that have been read and not been compared.
    old: std::collections::VecDeque<Row>,
    /// The last of them.
    cursor: Option<Vec<u8>>,
    is_old_over: bool,
    /// What has changed since they were taken.
    events: Vec<PinsetEvent>,
    pub(super) bulk: Bulk,
    pub(super) is_done: bool,
}

impl Merge {
    /// Of the file that [`settle`] named.
    pub(super) fn open(folder: &Path, indexer: Indexer) -> Result<Self, Error> {
        Ok(Self {
            new: Rows::open(folder.join(INSTALLING))?,
            old: Default::default(),
            cursor: None,
            is_old_over: false,
            events: Vec::new(),
            bulk: Bulk::new(indexer),
            is_done: false,
        })
    }

    /// The events of the last step.
    pub(super) fn take_events(&mut self) -> Vec<PinsetEvent> {
        self.events.extend(self.bulk.progress());
        std::mem::take(&mut self.events)
    }

    /// Changes what fits into a transaction.
    pub(super) fn step(&mut self, t: &mut dyn KvWrite) -> Result<(), store::Error> {
        self.bulk.prepare(t)?;
        let mut n_bytes = 0;
        while n_bytes < MAX_WRITE_BYTES && self.events.len() < MAX_CHANGES {
            if self.old.is_empty() && !self.is_old_over {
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
            let Some((old, value)) = self.old.pop_front() else { continue };
            if order.is_lt() {
                index::changed(t, &old, Some(&value), None)?;
                t.delete(Table::Values, &old)?;
                outbox::enqueue(t, &old)?;
                n_bytes += old.len();
                self.bulk.count(false);
                self.events.extend(key::to_cid(&old).map(PinsetEvent::Unpinned));
            } else if new.is_some_and(|(_, new)| *new == value) {
                self.new.next = None;
                n_bytes += old.len();
            } else {
                n_bytes += self.put(t, Some(&value))?;
            }
        }
        Ok(())
    }

    /// Writes the next row of the file, in place of the pin `before`.
    fn put(&mut self, t: &mut dyn KvWrite, before: Option<&[u8]>) -> Result<usize, store::Error> {
        let Some((key, value)) = self.new.next.take() else { return Ok(0) };
        index::changed(t, &key, before, Some(&value))?;
        t.put(Table::Values, &key, &value)?;
        outbox::enqueue(t, &key)?;
        let read = |value: &[u8]| key::to_cid(&key).and_then(|cid| pin_pb::decode_as(cid, value).ok());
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
        view.scan(Table::Values, b"", self.cursor.as_deref(), &mut |key, value| {
            old.push_back((key.to_vec(), value.to_vec()));
            if old.len() < PAGE_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.is_old_over = self.old.len() < PAGE_ROWS;
        self.cursor = self.old.back().map(|(key, _)| key.clone());
        Ok(())
    }
}

/// A key and its value.
type Row = (Vec<u8>, Vec<u8>);

/// The rows of a file, one after another.
struct Rows {
    file: BufReader<File>,
    path: PathBuf,
    buffer: Vec<u8>,
    start: usize,
    is_at_end: bool,
    next: Option<Row>,
    last: Vec<u8>,
}

impl Rows {
    fn open(path: PathBuf) -> Result<Self, Error> {
        let file = File::open(&path);
        let file = file.map_err(|cause| Error::Message(format!("opening {}: {cause}", path.display())))?;
        let file = BufReader::with_capacity(CHUNK_BYTES, file);
        Ok(Self { file, path, buffer: Vec::new(), start: 0, is_at_end: false, next: None, last: Vec::new() })
    }

    /// The next row, which stays the next one until it is taken.
    fn peek(&mut self) -> Result<Option<&Row>, store::Error> {
        if self.next.is_none() {
            self.next = self.read().map_err(|cause| {
                store::Error::Database(format!("the snapshot in {}: {cause}", self.path.display()))
            })?;
        }
        Ok(self.next.as_ref())
    }

    fn read(&mut self) -> Result<Option<Row>, String> {
        let mut scanner = Scanner::new();
        loop {
            let rest = &self.buffer[self.start..];
            let length =
                if rest.is_empty() { None } else { scanner.scan(rest).map_err(|e| e.to_string())? };
            if let Some(length) = length {
                let (key, value) = decode_row(&rest[..length]).map_err(|e| e.to_string())?;
                self.start += length;
                if key <= self.last {
                    return Err("its rows are not in order".into());
                }
                self.last.clone_from(&key);
                return Ok(Some((key, value)));
            }
            if self.is_at_end {
                return if rest.is_empty() { Ok(None) } else { Err("it ends inside a row".into()) };
            }
            if rest.len() > MAX_ROW_BYTES {
                return Err(format!("it has a row of more than {MAX_ROW_BYTES} bytes"));
            }
            self.buffer.drain(..self.start);
            self.start = 0;
            let mut chunk = self.file.by_ref().take(CHUNK_BYTES as u64);
            let n_read = chunk.read_to_end(&mut self.buffer).map_err(|e| e.to_string())?;
            self.is_at_end = n_read == 0;
        }
    }
}

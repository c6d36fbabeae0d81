//! The repository's writer thread, which applies queued changes with group commit.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;

use cluster_compat::types::{Block, Cid};
use store::kv::write;
use store::{Db, KvWrite, Table};

use super::super::Error;
use super::{
    Change, DISK_RESERVE_BYTES, Job, MAX_BATCH, MAX_BATCH_BYTES, N_BYTES, N_OBJECTS, Outcome, Pin, PinKind,
    PinRequest, Row, SEQUENCE, Shared, Stat, key, pin_of, pin_row, sequence_of, size_row, u64_of,
};

/// Main loop of the writer thread: commits the queued changes in batches until the queue is closed.
pub(super) fn run(db: &Db, shared: &Shared, queue: &Receiver<Job>) {
    while let Ok(first) = queue.recv() {
        let mut n_bytes = first.change.n_bytes();
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH
            && n_bytes < MAX_BATCH_BYTES
            && let Ok(job) = queue.try_recv()
        {
            n_bytes += job.change.n_bytes();
            batch.push(job);
        }
        commit(db, shared, batch);
    }
}

impl Change {
    fn n_bytes(&self) -> usize {
        match self {
            Self::Put(blocks) => blocks.iter().map(|block| block.data.len()).sum(),
            _ => 0,
        }
    }
}

/// Commits a batch and reports each result. A rejected change does not affect the others; a database error fails all.
fn commit(db: &Db, shared: &Shared, batch: Vec<Job>) {
    let has_blocks = batch.iter().any(|job| matches!(job.change, Change::Put(_)));
    let has_space = !has_blocks || available_bytes(db, &shared.dir) > DISK_RESERVE_BYTES;
    let mut written = write_all(db, shared, &batch, has_space);
    if has_blocks && matches!(written, Err(store::Error::DiskFull(_))) {
        // The disk filled up despite the reported free space. The transaction is retried without the new blocks, so
        // that the other changes, which may free space, still commit.
        written = write_all(db, shared, &batch, false);
    }
    match written {
        Ok((outcomes, stat)) => {
            shared.n_objects.store(stat.n_objects, Ordering::Relaxed);
            shared.n_bytes.store(stat.n_bytes, Ordering::Relaxed);
            for (job, outcome) in batch.into_iter().zip(outcomes) {
                // The send fails if the caller has stopped waiting, which is not an error.
                let _ = job.done.send(outcome);
            }
        }
        Err(cause) => {
            let message = cause.to_string();
            for job in batch {
                let _ = job.done.send(Err(Error::Write(message.clone())));
            }
        }
    }
}

type Written = Result<(Vec<Result<Outcome, Error>>, Stat), store::Error>;

/// Applies all changes of a batch in one transaction.
fn write_all(db: &Db, shared: &Shared, batch: &[Job], has_space: bool) -> Written {
    // The set of live blocks stays locked until garbage collection's deletions are committed, so that no block is
    // marked as live while it is being removed.
    let mut sweeping =
        batch.iter().any(|job| matches!(job.change, Change::Sweep { .. })).then(|| shared.leases.sweeping());
    write(db, |transaction| {
        let mut batch_state = Batch {
            transaction,
            sequence: shared.leases.next_sequence(),
            stat: Stat {
                n_objects: shared.n_objects.load(Ordering::Relaxed),
                n_bytes: shared.n_bytes.load(Ordering::Relaxed),
            },
            max_bytes: shared.max_bytes,
            has_space,
        };
        let mut outcomes = Vec::with_capacity(batch.len());
        for job in batch {
            let outcome = match &job.change {
                Change::Put(blocks) => batch_state.put(blocks)?,
                Change::Remove(cids) => batch_state.remove(cids)?,
                Change::Sweep { keys, horizon } => {
                    let marks = sweeping.as_mut();
                    batch_state.sweep(keys, *horizon, |key| {
                        marks.as_ref().is_none_or(|marks| marks.is_marked(key))
                    })?
                }
                Change::Pin(request) => batch_state.pin(request)?,
                Change::Unpin { cid, recursive } => batch_state.unpin(*cid, *recursive)?,
                Change::Meta(rows) => batch_state.meta(rows)?,
            };
            outcomes.push(outcome);
        }
        batch_state.finish()?;
        Ok((outcomes, batch_state.stat))
    })
}

/// Returns the space available for blocks: free disk space plus the free pages in the database file.
pub(super) fn available_bytes(db: &Db, dir: &Path) -> u64 {
    match rustix::fs::statvfs(dir) {
        Ok(stat) => {
            let on_disk = stat.f_bavail.saturating_mul(stat.f_frsize);
            on_disk.saturating_add(db.free_bytes().unwrap_or(0))
        }
        // If the file system does not report its free space, a full disk shows up as a failed write.
        Err(_) => u64::MAX,
    }
}

/// An open write transaction. Its methods return nested results: the outer error is a database failure, and the inner
/// error means that one change was rejected.
struct Batch<'t> {
    transaction: &'t mut dyn KvWrite,
    sequence: u64,
    stat: Stat,
    max_bytes: u64,
    has_space: bool,
}

type Changed = Result<Result<Outcome, Error>, store::Error>;

impl Batch<'_> {
    fn put(&mut self, blocks: &[Block]) -> Changed {
        // The storage limit is checked before the first block is written, because a rejected change must not leave any
        // blocks behind.
        let mut new_bytes = 0;
        for block in blocks {
            if !self.transaction.has(Table::Sizes, &key(&block.cid))? {
                new_bytes += block.data.len() as u64;
            }
        }
        if new_bytes > 0 && (!self.has_space || self.stat.n_bytes.saturating_add(new_bytes) > self.max_bytes)
        {
            return Ok(Err(Error::Full));
        }
        for block in blocks {
            let key = key(&block.cid);
            if !self.transaction.has(Table::Sizes, &key)? {
                self.transaction.put(Table::Blocks, &key, &block.data)?;
                self.stat.n_objects += 1;
                self.stat.n_bytes += block.data.len() as u64;
            }
            let row = size_row(block.data.len() as u64, self.sequence);
            self.transaction.put(Table::Sizes, &key, &row)?;
        }
        Ok(Ok(Outcome::Done))
    }

    fn remove_key(&mut self, key: &[u8]) -> Result<bool, store::Error> {
        let Some(size) = self.transaction.get(Table::Sizes, key)?.map(u64_of) else { return Ok(false) };
        self.transaction.delete(Table::Sizes, key)?;
        self.transaction.delete(Table::Blocks, key)?;
        self.stat.n_objects = self.stat.n_objects.saturating_sub(1);
        self.stat.n_bytes = self.stat.n_bytes.saturating_sub(size);
        Ok(true)
    }

    fn remove(&mut self, cids: &[Cid]) -> Changed {
        for cid in cids {
            self.remove_key(&key(cid))?;
        }
        Ok(Ok(Outcome::Done))
    }

    fn sweep(&mut self, keys: &[Vec<u8>], horizon: u64, is_marked: impl Fn(&[u8]) -> bool) -> Changed {
        let mut removed = Vec::new();
        for key in keys {
            let is_old =
                self.transaction.get(Table::Sizes, key)?.is_some_and(|row| sequence_of(row) < horizon);
            if is_old && !is_marked(key) && self.remove_key(key)? {
                removed.push(key.clone());
            }
        }
        Ok(Ok(Outcome::Removed(removed)))
    }

    fn pinned(&self, cid: &Cid) -> Result<Option<Pin>, store::Error> {
        let row = self.transaction.get(Table::Pins, &cid.to_bytes())?;
        row.map(pin_of).transpose().map_err(|cause| store::Error::Database(cause.to_string()))
    }

    fn pin(&mut self, request: &PinRequest) -> Changed {
        let PinRequest { cid, update_from, unpin, .. } = request;
        let mut pin = request.pin.clone();
        let before = self.pinned(cid)?;
        if let Some(update_from) = update_from {
            match self.pinned(update_from)? {
                Some(Pin { kind: PinKind::Recursive, name }) => pin.name = name,
                _ => return Ok(Err(Error::UpdateFrom)),
            }
            if update_from == cid {
                return Ok(Ok(Outcome::Done));
            }
            if before.as_ref().is_some_and(|before| before.kind == PinKind::Recursive) {
                return Ok(Err(Error::UpdateTo));
            }
        }
        if pin.kind == PinKind::Direct && before.is_some_and(|before| before.kind == PinKind::Recursive) {
            return Ok(Err(Error::PinnedRecursively(*cid)));
        }
        self.transaction.put(Table::Pins, &cid.to_bytes(), &pin_row(&pin))?;
        if let Some(unpin) = unpin {
            self.transaction.delete(Table::Pins, &unpin.to_bytes())?;
        }
        Ok(Ok(Outcome::Done))
    }

    fn unpin(&mut self, cid: Cid, recursive: bool) -> Changed {
        match self.pinned(&cid)? {
            None => Ok(Err(Error::NotPinned)),
            Some(Pin { kind: PinKind::Recursive, .. }) if !recursive => {
                Ok(Err(Error::IsPinnedRecursively(cid)))
            }
            Some(_) => {
                self.transaction.delete(Table::Pins, &cid.to_bytes())?;
                Ok(Ok(Outcome::Done))
            }
        }
    }

    fn meta(&mut self, rows: &[Row]) -> Changed {
        for (key, value) in rows {
            self.transaction.put(Table::Meta, key, value)?;
        }
        Ok(Ok(Outcome::Done))
    }

    fn finish(&mut self) -> Result<(), store::Error> {
        for (key, number) in
            [(N_OBJECTS, self.stat.n_objects), (N_BYTES, self.stat.n_bytes), (SEQUENCE, self.sequence)]
        {
            self.transaction.put(Table::Meta, key, &number.to_be_bytes())?;
        }
        Ok(())
    }
}

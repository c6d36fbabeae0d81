//! The catalog: the rows that cannot be recomputed from blocks, such as pins, the MFS root and IPNS
//! records.
//!
//! Changes are appended to a journal of which there are two copies. The first is synced before a
//! change is acknowledged. The second only guards against damage, so it is synced later. Records
//! are numbered consecutively, and loading takes each one from whichever copy has it intact. The
//! rows are then served from a temporary [`Lsm`].

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use tracing::{error, warn};

use super::files::{self, Ballast, WriteFault};
use super::group_commit::GroupCommit;
use super::lsm::{Change, Lsm, Row, paged};
use super::record::{Header, Scanner, checksum};
use crate::Error;

const FILES: [&str; 2] = ["catalog.a", "catalog.b"];
const SALT: u64 = 0;

/// The flags of a record. `START` is followed by all rows, and replaces whatever came before.
const PUT: u8 = 0;
const DELETE: u8 = 1;
const START: u8 = 2;

/// A row that exists if records were lost from both copies.
pub(crate) const LOSS_KEY: &[u8] = b"lost";

/// A row that never exists. Deleting it tests whether the journal accepts writes.
const PROBE_KEY: &[u8] = b"probe";

/// Size below which the journal is not compacted.
const MIN_COMPACTED_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 4 << 20 };

type Job = Box<dyn FnOnce(&mut Transaction<'_>) -> Result<(), Error> + Send>;

pub(crate) struct Catalog {
    dir: PathBuf,
    rows: RwLock<Arc<Lsm>>,
    journal: Mutex<Journal>,
    jobs: GroupCommit<Job, ()>,
    /// Set if the temporary table could not be read.
    needs_reload: AtomicBool,
    /// Whether the row [`LOSS_KEY`] exists.
    has_loss: AtomicBool,
    ballast: Ballast,
    pub(crate) fault: WriteFault,
}

struct Journal {
    paths: [PathBuf; 2],
    /// The length of each copy.
    ends: [u64; 2],
    next_number: u64,
    /// The size at which the journal is compacted.
    compact_at_bytes: u64,
    /// Whether a copy lacks records or has damaged ones.
    needs_rewrite: bool,
    is_mirror_synced: bool,
}

/// The changes of a commit in progress, which later jobs of the same commit can read.
pub(crate) struct Transaction<'a> {
    catalog: &'a Catalog,
    /// The changes in the order in which they are written. A crash may cut this list short.
    changes: Vec<Change>,
    latest: BTreeMap<Vec<u8>, usize>,
}

impl Transaction<'_> {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        match self.latest.get(key) {
            Some(i) => Ok(self.changes[*i].1.clone()),
            None => self.catalog.get(key),
        }
    }

    pub(crate) fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.latest.insert(key.clone(), self.changes.len());
        self.changes.push((key, value));
    }
}

impl Catalog {
    /// Loads or creates the catalog, and also returns whether it was created. That counts as a loss
    /// if `has_blocks`.
    pub(crate) fn open(dir: &Path, has_blocks: bool, ballast: Ballast) -> io::Result<(Self, bool)> {
        let (rows, mut journal, has_loss) = load(dir)?;
        let is_new = journal.next_number == 0;
        if has_loss || (is_new && has_blocks) {
            error!(
                target: "node",
                "both copies of the catalog in {} are damaged, so pins may be lost",
                dir.display()
            );
            rows.set_and_spill(LOSS_KEY.to_vec(), Some(Vec::new()));
        }

        // A node on a full disk must still start. The rewrite is then tried again before the first
        // change.
        let fault = WriteFault::default();
        if journal.needs_rewrite
            && let Err(cause) = ballast.spend(|| journal.rewrite(&rows))
        {
            warn!(target: "node", "the catalog in {} cannot be rewritten: {cause}", dir.display());
            fault.record("catalog", dir, Some(&cause));
        }

        let has_loss = rows.get(LOSS_KEY)?.is_some();
        let catalog = Self {
            dir: dir.to_owned(),
            rows: RwLock::new(Arc::new(rows)),
            journal: Mutex::new(journal),
            jobs: GroupCommit::new(),
            needs_reload: AtomicBool::new(false),
            has_loss: AtomicBool::new(has_loss),
            ballast,
            fault,
        };
        Ok((catalog, is_new))
    }

    /// Returns whether records were lost from both copies. It does not block.
    pub(crate) fn has_loss(&self) -> bool {
        self.has_loss.load(Ordering::SeqCst)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.rows()
            .get(key)
            .map_err(|cause| self.unreadable(&cause))
    }

    /// Returns a page of the rows whose keys start with `prefix` and are greater than `prefix`
    /// followed by `after`. The returned keys lack the prefix.
    pub(crate) fn page(&self, prefix: &[u8], after: &[u8]) -> Result<Vec<Row>, Error> {
        let rows = self
            .rows()
            .page(&[prefix, after].concat())
            .map_err(|cause| self.unreadable(&cause))?;
        Ok(rows
            .into_iter()
            .map_while(|(key, value)| Some((key.strip_prefix(prefix)?.to_vec(), value)))
            .collect())
    }

    /// Runs `job` in a transaction, which is durable when this returns. A job that fails must not
    /// have changed anything.
    pub(crate) fn write(
        &self,
        job: impl FnOnce(&mut Transaction<'_>) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        self.jobs
            .submit(Box::new(job), &self.journal, |journal, jobs| {
                let mut transaction = Transaction {
                    catalog: self,
                    changes: Vec::new(),
                    latest: BTreeMap::new(),
                };
                let results: Vec<Result<(), Error>> =
                    jobs.into_iter().map(|job| job(&mut transaction)).collect();

                let committed = self.commit(journal, transaction.changes);
                results
                    .into_iter()
                    .map(|result| committed.clone().and(result))
                    .collect()
            })
    }

    /// Sets or deletes rows durably.
    pub(crate) fn set(&self, changes: Vec<Change>) -> Result<(), Error> {
        self.write(move |transaction| {
            for (key, value) in changes {
                transaction.set(key, value);
            }
            Ok(())
        })
    }

    fn commit(&self, journal: &mut Journal, changes: Vec<Change>) -> Result<(), Error> {
        if changes.is_empty() {
            return Ok(());
        }

        let rows = self.rows();
        let appended = self.ballast.spend(|| {
            if journal.needs_rewrite || !journal.has_its_length(0) {
                journal.rewrite(&rows)?;
            }
            journal.append(&changes)
        });

        // A failure of the second copy is a fault too, although the changes are durable.
        let cause = match &appended {
            Ok(of_mirror) => of_mirror.as_ref(),
            Err(cause) => Some(cause),
        };
        self.fault.record("catalog", &self.dir, cause);
        appended.map_err(|cause| {
            Error::Write(format!(
                "writing the catalog in {}: {cause}",
                self.dir.display()
            ))
        })?;

        for (key, value) in changes {
            if key == LOSS_KEY {
                self.has_loss.store(value.is_some(), Ordering::SeqCst);
            }
            rows.set_and_spill(key, value);
        }
        Ok(())
    }

    /// Syncs the second copy, and compacts or repairs the journal if that is due.
    pub(crate) fn maintain(&self) -> io::Result<()> {
        let mut journal = self.journal.lock();
        if self.needs_reload.load(Ordering::SeqCst) {
            let (rows, loaded, has_loss) = load(&self.dir)?;
            if has_loss || loaded.next_number < journal.next_number {
                rows.set_and_spill(LOSS_KEY.to_vec(), Some(Vec::new()));
                self.has_loss.store(true, Ordering::SeqCst);
            }
            *self.rows.write() = Arc::new(rows);
            *journal = loaded;
            self.needs_reload.store(false, Ordering::SeqCst);
        }

        let written = self.write_what_is_due(&mut journal);
        self.fault
            .record("catalog", &self.dir, written.as_ref().err());
        written
    }

    /// After a fault, it succeeds only if both copies have been written.
    fn write_what_is_due(&self, journal: &mut Journal) -> io::Result<()> {
        let is_intact =
            !journal.needs_rewrite && journal.has_its_length(0) && journal.has_its_length(1);
        if !is_intact || journal.ends[0] > journal.compact_at_bytes {
            journal.rewrite(&self.rows())?;
        } else if self.fault.get().is_some() {
            let of_mirror = journal.append(&[(PROBE_KEY.to_vec(), None)])?;
            if let Some(cause) = of_mirror {
                return Err(cause);
            }
        }

        if !journal.is_mirror_synced {
            // A second sync would succeed without writing what the first has lost.
            files::sync(&File::open(&journal.paths[1])?)
                .inspect_err(|_| journal.needs_rewrite = true)?;
            journal.is_mirror_synced = true;
        }
        Ok(())
    }

    /// Reads both copies from the disk, and schedules a rewrite if one is damaged.
    pub(crate) fn scrub(&self) -> io::Result<()> {
        let mut journal = self.journal.lock();
        for path in journal.paths.clone() {
            let mut copy = Copy::open(&path)?;
            while copy.next().is_some() {}
            copy.finish()?;
            journal.needs_rewrite |= copy.is_damaged;
        }
        Ok(())
    }

    fn rows(&self) -> Arc<Lsm> {
        Arc::clone(&self.rows.read())
    }

    fn unreadable(&self, cause: &io::Error) -> Error {
        self.needs_reload.store(true, Ordering::SeqCst);
        Error::message(format!(
            "reading the catalog in {}: {cause}",
            self.dir.display()
        ))
    }
}

/// Replays the two copies. Also returns whether records are missing from both.
fn load(dir: &Path) -> io::Result<(Lsm, Journal, bool)> {
    let paths = FILES.map(|name| dir.join(name));
    let mut copies = [Copy::open(&paths[0])?, Copy::open(&paths[1])?];
    let mut heads = [copies[0].next(), copies[1].next()];
    // An empty catalog must not replace a copy that may become readable again.
    if heads.iter().all(Option::is_none)
        && let Some(cause) = copies.iter_mut().find_map(Copy::read_error)
    {
        return Err(cause);
    }

    let mut rows = Lsm::temporary(dir);
    let mut next_number = 0;
    let mut live_bytes = 0;
    let mut has_loss = false;
    let mut copies_differ = false;
    while let Some(number) = heads.iter().flatten().map(|(header, _)| header.stamp).min() {
        let mut record = None;
        for (head, copy) in heads.iter_mut().zip(&mut copies) {
            if head
                .as_ref()
                .is_some_and(|(header, _)| header.stamp == number)
            {
                record = record.or(std::mem::replace(head, copy.next()));
            } else {
                copies_differ = true;
            }
        }
        let Some((header, value)) = record else { break };

        has_loss |= number != next_number || next_number == 0;
        next_number = number + 1;
        let n_bytes = Header::size(&header.key) + u64::from(header.n_bytes);
        match header.flags {
            START => {
                rows = Lsm::temporary(dir);
                has_loss = false;
                live_bytes = 0;
            }
            PUT => {
                live_bytes += n_bytes;
                rows.set_and_spill(header.key, Some(value));
            }
            _ => {
                live_bytes = live_bytes.saturating_sub(n_bytes);
                rows.set_and_spill(header.key, None);
            }
        }
    }
    copies.iter_mut().try_for_each(Copy::finish)?;
    let is_damaged = copies.iter().any(|copy| copy.is_damaged);

    let journal = Journal {
        ends: [copies[0].end, copies[1].end],
        paths,
        next_number,
        compact_at_bytes: MIN_COMPACTED_BYTES.max(2 * live_bytes),
        needs_rewrite: copies_differ || has_loss || next_number == 0 || is_damaged,
        is_mirror_synced: false,
    };
    Ok((rows, journal, has_loss))
}

/// Reads the intact records of one copy of the journal.
struct Copy {
    scanner: Option<Scanner>,
    /// Why a copy that exists has no scanner.
    open_error: Option<io::Error>,
    /// The end of the last intact record.
    end: u64,
    is_damaged: bool,
}

impl Copy {
    fn open(path: &Path) -> io::Result<Self> {
        let opened =
            File::open(path).and_then(|file| Scanner::new(file, SALT, 0, u64::MAX, 256 << 10));
        let (scanner, open_error) = match opened {
            Ok(scanner) => (Some(scanner), None),
            Err(cause) if cause.kind() == ErrorKind::NotFound => (None, None),
            Err(cause) if files::is_disk_error(&cause) => {
                error!(target: "node", "{} cannot be read: {cause}", path.display());
                (None, Some(cause))
            }
            Err(cause) => return Err(cause),
        };

        Ok(Self {
            is_damaged: scanner.is_none(),
            scanner,
            open_error,
            end: 0,
        })
    }

    /// Fails if a shortage has hidden records, which must not count as lost.
    fn finish(&mut self) -> io::Result<()> {
        self.scanner.as_mut().map_or(Ok(()), Scanner::finish)
    }

    /// Returns why the copy, or a part of it, cannot be read.
    fn read_error(&mut self) -> Option<io::Error> {
        let unreadable = self
            .scanner
            .as_ref()
            .and_then(|scanner| scanner.unreadable.as_ref());
        self.open_error
            .take()
            .or_else(|| unreadable.map(|_| io::Error::other("the catalog cannot be read")))
    }

    fn next(&mut self) -> Option<(Header, Vec<u8>)> {
        let scanner = self.scanner.as_mut()?;
        while let Some((header, offset)) = scanner.next_header() {
            let data = scanner.read(offset, header.n_bytes as usize);
            if let Some((value, sum)) = data.split_last_chunk()
                && data.len() == header.n_bytes as usize
                && checksum(SALT, header.stamp, value) == *sum
            {
                self.end = offset + u64::from(header.n_bytes);
                return Some((header, value.to_vec()));
            }
            self.is_damaged = true;
        }
        self.is_damaged |= scanner.has_gaps;
        None
    }
}

/// Appends a record to `out`, whose first byte belongs at the offset `start`.
fn encode(number: u64, flags: u8, key: &[u8], value: &[u8], start: u64, out: &mut Vec<u8>) {
    let header = Header {
        key: key.to_vec(),
        stamp: number,
        flags,
        n_bytes: value.len() as u32 + 4,
    };
    header.encode(SALT, start + out.len() as u64, out);
    out.extend_from_slice(value);
    out.extend(checksum(SALT, number, value));
}

impl Journal {
    fn has_its_length(&self, copy: usize) -> bool {
        self.paths[copy]
            .metadata()
            .is_ok_and(|file| file.len() == self.ends[copy])
    }

    /// Fails if the first copy does. Returns the error of the second, without which the changes are
    /// durable too.
    fn append(&mut self, changes: &[Change]) -> io::Result<Option<io::Error>> {
        assert!(
            !self.needs_rewrite && self.next_number > 0,
            "records follow an intact journal"
        );

        self.append_to(0, changes)?;
        let of_mirror = self.append_to(1, changes).err();
        self.needs_rewrite |= of_mirror.is_some();
        self.next_number += changes.len() as u64;
        self.is_mirror_synced = false;
        Ok(of_mirror)
    }

    fn append_to(&mut self, copy: usize, changes: &[Change]) -> io::Result<()> {
        let start = self.ends[copy];
        let mut bytes = Vec::new();
        for (number, (key, value)) in (self.next_number..).zip(changes) {
            let flags = if value.is_some() { PUT } else { DELETE };
            let value = value.as_deref().unwrap_or_default();
            encode(number, flags, key, value, start, &mut bytes);
        }

        let file = File::options().write(true).open(&self.paths[copy])?;
        let mut written = file.write_all_at(&bytes, start);
        if written.is_ok() && copy == 0 {
            written = files::sync(&file);
        }

        match written {
            Ok(()) => self.ends[copy] += bytes.len() as u64,
            Err(_) => self.needs_rewrite |= file.set_len(start).is_err(),
        }
        written
    }

    /// Replaces both copies, one after the other, with a journal of the current rows.
    fn rewrite(&mut self, rows: &Lsm) -> io::Result<()> {
        // Numbers are not used twice, even if an earlier attempt has replaced one copy.
        let first = self.next_number + 1;
        self.needs_rewrite = true;

        for copy in 0..2 {
            let mut number = first;
            let mut end = 0;
            files::replace(&self.paths[copy], |file| {
                let mut out = BufWriter::new(file);
                let mut bytes = Vec::new();
                let start = std::iter::once(Ok((Vec::new(), Vec::new())));
                for row in start.chain(paged(Vec::new(), |after| rows.page(after))) {
                    let (key, value) = row?;
                    let flags = if number == first { START } else { PUT };

                    bytes.clear();
                    encode(number, flags, &key, &value, end, &mut bytes);
                    out.write_all(&bytes)?;

                    number += 1;
                    end += bytes.len() as u64;
                }
                out.flush()
            })?;
            self.ends[copy] = end;
            self.next_number = number;
        }

        self.compact_at_bytes = MIN_COMPACTED_BYTES.max(2 * self.ends[0]);
        self.needs_rewrite = false;
        self.is_mirror_synced = true;
        Ok(())
    }
}

//! File operations of the repository: syncs, atomic replacement, holes and the space reserved for a
//! full disk.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
pub(crate) use store::probe::is_shortage;

use crate::Fault;

/// Size of the file that is deleted to let unpins and collections write on a full disk.
pub(crate) const BALLAST_BYTES: u64 = 16 << 20;
/// How long opening a repository waits for its lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a directory and its parents, readable only by this user, and makes its name durable.
pub(crate) fn create_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }

    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)?;
    sync_parent(dir)
}

/// Creates or empties a file that only this user can read.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
}

/// Locks a directory until the returned handle is dropped. A repository that is just closing gets a
/// moment to finish.
pub(crate) fn lock(dir: &Path) -> io::Result<File> {
    let handle = File::open(dir)?;
    let until = Instant::now() + LOCK_TIMEOUT;

    loop {
        match handle.try_lock() {
            Err(TryLockError::WouldBlock) if Instant::now() < until => {
                std::thread::sleep(LOCK_TIMEOUT / 200);
            }
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other("another IPFS node is using it"));
            }
            // Some network file systems cannot lock a directory. The lock of the configuration
            // directory remains.
            Ok(()) | Err(TryLockError::Error(_)) => return Ok(handle),
        }
    }
}

/// Makes the content of a file durable.
pub(crate) fn sync(file: &File) -> io::Result<()> {
    #[cfg(test)]
    super::tests::power_cut::on_sync(file);
    #[cfg(test)]
    super::tests::faults::injected(super::tests::faults::Call::Sync)?;
    file.sync_data()
}

/// Checks that the disk under a directory stores what it is given.
pub(crate) fn probe(dir: &Path) -> io::Result<()> {
    #[cfg(test)]
    super::tests::faults::injected(super::tests::faults::Call::Sync)?;
    store::probe::write_and_read(dir)
}

/// Makes the name of a file durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = File::open(parent.unwrap_or(Path::new(".")))?;
    #[cfg(test)]
    super::tests::power_cut::on_sync(&dir);
    dir.sync_all()
}

/// Atomically and durably replaces a file with what `fill` writes.
pub(crate) fn replace(
    path: &Path,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let written =
        create(&temporary).and_then(|mut file| fill(&mut file).and_then(|()| sync(&file)));
    if let Err(cause) = written.and_then(|()| fs::rename(&temporary, path)) {
        let _ = fs::remove_file(&temporary);
        return Err(cause);
    }

    sync_parent(path)
}

/// Returns the free space of the file system. If it is not reported, a full disk shows up as a
/// failed write.
pub(crate) fn free_bytes(dir: &Path) -> u64 {
    rustix::fs::statvfs(dir).map_or(u64::MAX, |stat| stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Returns whether a write failed for lack of space.
pub(crate) fn is_full(cause: &io::Error) -> bool {
    matches!(
        cause.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

/// Returns whether a read failed because the file is missing, has the wrong content or cannot be
/// delivered.
pub(crate) fn is_damage(cause: &io::Error) -> bool {
    matches!(
        cause.kind(),
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::NotFound
    ) || is_disk_error(cause)
}

/// Returns whether the system cannot deliver a file that exists. File systems report this with many
/// error numbers, so every one counts that is not known to mean something else.
pub(crate) fn is_disk_error(cause: &io::Error) -> bool {
    cause.raw_os_error().is_some()
        && !is_shortage(cause)
        && !matches!(
            cause.kind(),
            ErrorKind::NotFound | ErrorKind::ReadOnlyFilesystem
        )
}

/// Returns whether the file system of a directory is mounted read-only.
pub(crate) fn is_read_only(dir: &Path) -> bool {
    rustix::fs::statvfs(dir)
        .is_ok_and(|stat| stat.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
}

/// Returns a range of a file to the file system. The range reads as zeros afterwards.
#[cfg(target_os = "linux")]
pub(crate) fn punch_hole(file: &File, offset: u64, n_bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    Ok(fallocate(
        file,
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        offset,
        n_bytes,
    )?)
}

/// Fails as a file system without holes does.
#[cfg(not(target_os = "linux"))]
pub(crate) fn punch_hole(_file: &File, _offset: u64, _n_bytes: u64) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Drops a range of a file from the page cache, so that the next read comes from the disk.
#[cfg(target_os = "linux")]
pub(crate) fn evict(file: &File, offset: u64, n_bytes: u64) {
    let _ = rustix::fs::fadvise(
        file,
        offset,
        std::num::NonZeroU64::new(n_bytes),
        rustix::fs::Advice::DontNeed,
    );
}

/// Does nothing, because this system has no such call.
#[cfg(not(target_os = "linux"))]
pub(crate) fn evict(_file: &File, _offset: u64, _n_bytes: u64) {}

/// The fault after a failed write of the catalog or the index, until such a write succeeds.
#[derive(Default)]
pub(crate) struct WriteFault(Mutex<Option<Fault>>);

impl WriteFault {
    /// Records the result of a write of `what` in `dir`. `cause` is `None` if it has succeeded.
    pub(crate) fn record(&self, what: &str, dir: &Path, cause: Option<&io::Error>) {
        *self.0.lock() = cause.map(|cause| {
            let dir = dir.display();
            let text = format!(
                "Writing the {what} in {dir} failed: {cause}. The node offers no space. Check \
                its file system."
            );
            Fault::of_failed_write(cause, text)
        });
    }

    pub(crate) fn get(&self) -> Option<Fault> {
        self.0.lock().clone()
    }
}

/// A file that only occupies space. Freeing space needs a few writes, so it is deleted when one of
/// them fails.
#[derive(Clone)]
pub(crate) struct Ballast {
    path: PathBuf,
    n_bytes: u64,
}

impl Ballast {
    pub(crate) fn new(dir: &Path, n_bytes: u64) -> Self {
        Self {
            path: dir.join("reserve"),
            n_bytes,
        }
    }

    /// Creates the file if it is missing and the disk has ample space.
    pub(crate) fn restore(&self) {
        let has_space = self
            .path
            .parent()
            .is_some_and(|dir| free_bytes(dir) > 3 * self.n_bytes);
        if self.path.exists() || !has_space {
            return;
        }

        if self.allocate().is_err() {
            let _ = fs::remove_file(&self.path);
        }
    }

    /// Creates the file. If the file system cannot preallocate, it writes the bytes.
    fn allocate(&self) -> io::Result<()> {
        let mut file = create(&self.path)?;
        let flags = rustix::fs::FallocateFlags::empty();
        if rustix::fs::fallocate(&file, flags, 0, self.n_bytes).is_ok() {
            return Ok(());
        }

        for _ in 0..self.n_bytes / 4096 {
            file.write_all(&[0xff; 4096])?;
        }
        Ok(())
    }

    /// Runs a write. If the disk is full, gives up the reserved space and runs it again.
    pub(crate) fn spend<R>(&self, mut write: impl FnMut() -> io::Result<R>) -> io::Result<R> {
        match write() {
            Err(cause) if is_full(&cause) && fs::remove_file(&self.path).is_ok() => write(),
            result => result,
        }
    }
}

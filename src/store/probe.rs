//! Finds out whether the disk under a directory still stores what it is given.
//!
//! Reads of open files prove nothing, because the page cache outlives a dead disk.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::io::Errno;

/// Size of the file that is written, which is one page.
const PROBE_BYTES: usize = 4096;

/// Writes an unnamed file in `dir`, syncs it, and reads it back from the disk. Performs blocking
/// I/O, which does not end if the disk hangs.
pub fn write_and_read(dir: &Path) -> io::Result<()> {
    let written = rand::random::<u64>().to_be_bytes().repeat(PROBE_BYTES / 8);
    let file = tempfile::tempfile_in(dir)?;
    file.write_all_at(&written, 0)?;
    file.sync_data()?;

    evict(&file);
    let mut read = vec![0; PROBE_BYTES];
    file.read_exact_at(&mut read, 0)?;
    if read != written {
        return Err(io::Error::other("the disk returns other bytes than it got"));
    }
    Ok(())
}

/// Reads the start of a file from the disk. Performs blocking I/O.
pub fn read(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    evict(&file);
    file.read_at(&mut [0; PROBE_BYTES], 0).map(drop)
}

/// Returns whether an error is about a lack of space, of memory or of descriptors. It is no sign of
/// a failing disk.
pub fn is_shortage(cause: &io::Error) -> bool {
    let errors = [
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::NOBUFS,
        Errno::INTR,
        Errno::AGAIN,
    ];
    let is_full = matches!(
        cause.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    );
    is_full || Errno::from_io_error(cause).is_some_and(|errno| errors.contains(&errno))
}

/// Asks for the start of a file to be removed from the page cache, which the system may refuse.
#[cfg(target_os = "linux")]
fn evict(file: &File) {
    let n_bytes = std::num::NonZeroU64::new(PROBE_BYTES as u64);
    let _ = rustix::fs::fadvise(file, 0, n_bytes, rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
const fn evict(_: &File) {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_leaves_no_file_and_fails_without_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        write_and_read(dir.path()).unwrap();
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);

        let cause = write_and_read(&dir.path().join("gone")).unwrap_err();
        assert!(!is_shortage(&cause));
    }
}

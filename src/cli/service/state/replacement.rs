//! Replaces an earlier export in one step, so that a failed export leaves it whole.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use cluster_compat::file::AtomicFile;
use tracing::warn;

/// A new file that will take the place of an earlier one. All methods perform blocking I/O.
pub(super) struct Replacement {
    pub(super) file: AtomicFile,
    path: PathBuf,
    earlier: Metadata,
}

impl Replacement {
    /// Returns `None` if the path has nothing to lose, or can only be written in place.
    pub(super) fn begin(path: &Path) -> io::Result<Option<Self>> {
        // These names lead to a file that the shell has opened.
        let descriptors = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];
        if descriptors.iter().any(|name| path.starts_with(name)) || !path.is_file() {
            return Ok(None);
        }

        let path = path.canonicalize()?;
        let earlier = fs::File::options().write(true).open(&path)?.metadata()?;
        let directory = fs::metadata(path.parent().unwrap_or(&path))?;
        if earlier.len() == 0 {
            return Ok(None);
        }

        let is_mount_point = earlier.dev() != directory.dev();
        if !is_mount_point {
            match AtomicFile::create_private(&path) {
                Ok(file) => {
                    return Ok(Some(Self {
                        file,
                        path,
                        earlier,
                    }));
                }
                Err(cause) if cause.kind() == ErrorKind::PermissionDenied => {}
                Err(cause) => return Err(cause),
            }
        }

        warn!(
            target: "service",
            "{} cannot be replaced in one step, so it is overwritten",
            path.display()
        );
        Ok(None)
    }

    /// Puts the new file in place, with the owner of the earlier one.
    pub(super) fn commit(self) -> io::Result<()> {
        self.file.commit()?;

        if let Err(cause) = chown(
            &self.path,
            Some(self.earlier.uid()),
            Some(self.earlier.gid()),
        ) {
            warn!(target: "service", "{} may have a new owner: {cause}", self.path.display());
        }
        Ok(())
    }
}

/// Copies a file to the first free name of `FILE.old.0`, `FILE.old.1` and so on, and returns that.
/// Performs blocking I/O.
pub(super) fn keep_copy(path: &Path) -> io::Result<PathBuf> {
    let mut n = 0_u64;
    while path.with_added_extension(format!("old.{n}")).try_exists()? {
        n += 1;
    }
    let name = path.with_added_extension(format!("old.{n}"));

    let mut copy = AtomicFile::create_private(&name)?;
    io::copy(&mut fs::File::open(path)?, &mut copy)?;
    copy.commit()?;
    Ok(name)
}

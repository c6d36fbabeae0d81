//! Replaces `service.json` without changing who may read it. All functions perform blocking I/O.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use cluster_compat::file::sync_parent;

use crate::cli::service::owner::as_caller;

/// Makes other `config set` commands wait until the result is dropped, so that no change is lost.
/// The lock is on the directory, because the file is replaced.
pub(super) fn lock(folder: &Path) -> io::Result<File> {
    let directory = File::open(folder)?;
    directory.lock()?;
    Ok(directory)
}

/// Atomically replaces the content of a file, and keeps its mode, owner and group. A symbolic link
/// is followed.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    let target = path.canonicalize()?;
    let original = target.metadata()?;

    // The caller holds the lock, so an existing temporary file is left over from a crash.
    let temporary = target.with_added_extension("config-set.tmp");
    let _ = fs::remove_file(&temporary);
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary)?;

    fill(file, text, &original)
        .and_then(|()| fs::rename(&temporary, &target))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    sync_parent(&target)
}

fn fill(mut file: File, text: &str, original: &Metadata) -> io::Result<()> {
    file.write_all(text.as_bytes())?;

    // Under `sudo`, the process acts as the peer's user, but the file may belong to root.
    as_caller(|| {
        fchown(&file, Some(original.uid()), Some(original.gid()))?;
        file.set_permissions(Permissions::from_mode(original.mode() & 0o777))
    })?;
    file.sync_all()
}

//! Reading and writing of configuration files and directories. Errors use Go's wording.

use std::io::ErrorKind;
use std::path::Path;

use cluster_types::file::sync_parent;
use cluster_types::text::{self, read_file};

use super::Error;

/// Reads a configuration file and decodes it from the encoding in which it was saved. Performs
/// blocking I/O.
pub fn read_text(path: &Path) -> Result<String, Error> {
    Ok(text::decode(read_file(path)?, &path.display().to_string()))
}

/// Creates a directory and its missing parents with mode 0700. The error names the directory that
/// could not be created.
pub fn make_folder(dir: &Path) -> Result<(), Error> {
    use std::os::unix::fs::DirBuilderExt as _;

    match std::fs::metadata(dir) {
        Ok(found) if found.is_dir() => return Ok(()),
        Ok(_) => return Err(Error::FileInTheWay(dir.to_owned())),
        Err(_) => {}
    }

    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        make_folder(parent)?;
    }

    match std::fs::DirBuilder::new().mode(0o700).create(dir) {
        // Another process has created the directory in the meantime.
        Err(reason) if reason.kind() == ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        made => made
            .and_then(|()| sync_parent(dir))
            .map_err(|reason| Error::Unwritable("mkdir", dir.to_owned(), reason)),
    }
}

/// Atomically and durably replaces a file by one with mode 0600. A crash or a failed write leaves
/// the old content.
///
/// If no temporary file can be created next to it, or it cannot be replaced (for example a bind
/// mount), the file is overwritten in place.
pub fn write_private(path: &Path, text: &str) -> Result<(), Error> {
    let failed = |reason| Error::Unwritable("open", path.to_owned(), reason);
    // Renaming onto a symbolic link would replace the link, and leave its target as it was.
    let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let mut temp_path = target.clone().into_os_string();
    temp_path.push(".new");

    let temp_file = create_private(Path::new(&temp_path));
    let was_created = temp_file.is_ok();
    let written = temp_file.and_then(|file| write_and_sync(file, text));
    let has_write_failed = was_created && written.is_err();
    let Err(reason) = written.and_then(|()| std::fs::rename(&temp_path, &target)) else {
        return sync_parent(&target).map_err(failed);
    };

    // Removing the temporary file is best effort, because it may never have been created.
    let _ = std::fs::remove_file(&temp_path);

    // If the disk is full or failing, overwriting in place would destroy the old content.
    let is_full = matches!(
        reason.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    );
    if has_write_failed || is_full {
        return Err(failed(reason));
    }

    create_private(&target)
        .and_then(|file| write_and_sync(file, text))
        .and_then(|()| sync_parent(&target))
        .map_err(failed)
}

/// Creates a file with mode 0600, or truncates the existing one.
fn create_private(path: &Path) -> std::io::Result<std::fs::File> {
    use std::os::unix::fs::OpenOptionsExt as _;

    std::fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
}

fn write_and_sync(mut file: std::fs::File, text: &str) -> std::io::Result<()> {
    use std::io::Write as _;

    file.write_all(text.as_bytes())?;
    file.sync_all()
}

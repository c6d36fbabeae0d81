//! Files and folders of a configuration. Errors are Go's texts.

use std::io::ErrorKind;
use std::path::Path;

use crate::go::system::go_error;
use crate::text::{self, read_file};

/// Reads the text of a configuration file, in whatever encoding it was saved.
pub fn read_text(path: &Path) -> Result<String, String> {
    read_file(path).map(|bytes| text::decode(bytes, &path.display().to_string()))
}

/// Makes a folder that only its owner may enter, and those above it. The error names the one that cannot be made.
pub fn make_folder(folder: &Path) -> Result<(), String> {
    use std::os::unix::fs::DirBuilderExt as _;
    match std::fs::metadata(folder) {
        Ok(found) if found.is_dir() => return Ok(()),
        Ok(_) => return Err(format!("mkdir {}: a file is in the way", folder.display())),
        Err(_) => {}
    }
    if let Some(parent) = folder.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        make_folder(parent)?;
    }
    match std::fs::DirBuilder::new().mode(0o700).create(folder) {
        // another process made it meanwhile
        Err(reason) if reason.kind() == ErrorKind::AlreadyExists && folder.is_dir() => Ok(()),
        made => made.map_err(|reason| go_error("mkdir", folder, &reason)),
    }
}

/// Writes a file only its owner may read, through one beside it: a crash or a full disk leaves the old or the new text.
/// Where nothing may be put beside it, or it cannot be replaced (a mount of its own), it is written in place.
pub fn write_private(path: &Path, text: &str) -> Result<(), String> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let target = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let mut beside = target.clone().into_os_string();
    beside.push(".new");
    let write = |path: &Path| {
        let mut options = std::fs::OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    let replaced = write(Path::new(&beside)).and_then(|()| std::fs::rename(&beside, &target));
    let Err(reason) = replaced else { return Ok(()) };
    // Best effort: it may not even exist.
    let _ = std::fs::remove_file(&beside);
    let written = match reason.kind() {
        // no room for the new text: the old one must not go
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Err(reason),
        _ => write(&target),
    };
    written.map_err(|reason| go_error("open", path, &reason))
}

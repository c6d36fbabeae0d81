//! Detects file systems that are unsuitable for LMDB.
//!
//! LMDB relies on memory maps and file locks. Neither is reliable on a network file system, and
//! FUSE may not support memory maps at all.

use std::path::Path;

use rustix::io::Errno;
use tracing::warn;

use super::Error;

/// Network and cluster file systems, by their `statfs` magic numbers. Linux: `magic.h`,
/// `statfs(2)`.
#[cfg(target_os = "linux")]
const NETWORK_FILE_SYSTEMS: [(u32, &str); 12] = [
    (0x6969, "NFS"),
    (0x517b, "SMB"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB"),
    (0x00c3_6400, "Ceph"),
    (0x0102_1997, "9P"),
    (0x5346_414f, "AFS"),
    (0x6b41_4653, "AFS"),
    (0x0bd0_0bd0, "Lustre"),
    (0x4750_4653, "GPFS"),
    (0x0116_1970, "GFS2"),
    (0x7461_636f, "OCFS2"),
];
#[cfg(target_os = "linux")]
const FUSE: u32 = 0x6573_5546;

/// Returns the name of a directory's file system if it is FUSE or a network file system.
#[cfg(target_os = "linux")]
fn non_local_file_system(dir: &Path) -> Option<&'static str> {
    let number = rustix::fs::statfs(dir).ok()?.f_type as u32;
    if number == FUSE {
        return Some("FUSE");
    }

    NETWORK_FILE_SYSTEMS
        .iter()
        .find(|(other, _)| *other == number)
        .map(|(_, name)| *name)
}

/// Returns the name of a directory's file system if it is FUSE or a network file system. macOS and
/// the BSDs identify file systems by name, because their type numbers are not fixed.
#[cfg(not(target_os = "linux"))]
fn non_local_file_system(dir: &Path) -> Option<&'static str> {
    let name = rustix::fs::statfs(dir)
        .ok()?
        .f_fstypename
        .map(|character| character as u8);

    // FreeBSD appends the name of the FUSE driver, as in `fusefs.sshfs`.
    match name.split(|byte| matches!(byte, 0 | b'.')).next()? {
        b"nfs" => Some("NFS"),
        b"smbfs" => Some("SMB"),
        b"afpfs" => Some("AFP"),
        b"webdav" => Some("WebDAV"),
        b"p9fs" => Some("9P"),
        b"fusefs" | b"macfuse" | b"osxfuse" => Some("FUSE"),
        _ => None,
    }
}

/// Logs a warning if the database is on a network file system, where a second machine could open it
/// too.
pub(super) fn warn_if_networked(dir: &Path) {
    if let Some(name) = non_local_file_system(dir).filter(|name| *name != "FUSE") {
        warn!(
            target: "service",
            "the database in {} lies on {name}: LMDB needs a local disk; a lost connection, or a \
             second machine that opens it, can damage it",
            dir.display()
        );
    }
}

/// Converts an LMDB error into a damage error if it indicates corruption.
pub(super) fn damage(dir: &Path, cause: &heed::Error) -> Option<Error> {
    use heed::MdbError::{Corrupted, Incompatible, PageNotFound};
    matches!(
        cause,
        heed::Error::Mdb(Corrupted | PageNotFound | Incompatible)
    )
    .then(|| Error::damaged_row(dir, "unknown", cause))
}

/// Classifies an error from opening a database as damage, an unsuitable file system or another
/// failure.
pub(super) fn failed(dir: &Path, cause: &heed::Error) -> Error {
    if let Some(damage) = damage(dir, cause) {
        return damage;
    }

    let errno = match cause {
        heed::Error::Io(cause) => Errno::from_io_error(cause),
        _ => None,
    };
    let file_system = non_local_file_system(dir);
    let is_unsuitable = match errno {
        // These errors mean that the file system lacks memory maps or locks.
        Some(Errno::NODEV | Errno::NOLCK | Errno::NOSYS | Errno::OPNOTSUPP) => true,
        Some(Errno::INVAL | Errno::IO | Errno::STALE) => file_system.is_some(),
        _ => false,
    };

    let folder = dir.to_owned();
    let message = cause.to_string();
    if !is_unsuitable {
        return Error::Open { folder, message };
    }

    Error::Unsuitable {
        folder,
        message,
        file_system: file_system.map_or(String::new(), |name| format!(" ({name})")),
        setting: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_system_without_mmap_is_reported_with_the_setting() {
        let dir = tempfile::tempdir().unwrap();
        let failed = |errno: Errno| failed(dir.path(), &heed::Error::Io(errno.into()));
        let refused = failed(Errno::NODEV)
            .set_by("datastore.lmdb.folder", "CLUSTER_LMDB_FOLDER")
            .to_string();
        let end = "set datastore.lmdb.folder, or CLUSTER_LMDB_FOLDER, to a folder on a local disk";
        assert!(
            refused.contains("cannot hold an LMDB database") && refused.ends_with(end),
            "{refused}"
        );
        let other = failed(Errno::NOSPC)
            .set_by("datastore.lmdb.folder", "CLUSTER_LMDB_FOLDER")
            .to_string();
        assert!(!other.contains("LMDB"), "{other}");
    }
}

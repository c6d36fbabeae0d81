//! Checks that the peer's user can open its files, and that the database of a stopped peer opens.

use std::collections::VecDeque;
use std::path::PathBuf;

use cluster_compat::config::Config;
use rustix::fs::Access;
use rustix::io::Errno;

use super::Finding;
use crate::daemon::lock::Lock;
use crate::daemon::{database_marker, database_path, offline};

const SUBJECT: &str = "database";

/// Maximum number of files whose permissions are checked. A blockstore can have millions.
const MAX_FILES: usize = 10_000;

/// Performs blocking I/O. The database of a running peer is open already, so only the permissions
/// are checked.
pub(super) fn check(config: &Config, is_running: bool) -> Option<Finding> {
    if let Some(path) = first_inaccessible(config) {
        let uid = rustix::process::getuid().as_raw();
        let gid = rustix::process::getgid().as_raw();
        let parent = if path.starts_with(&config.folder) {
            &config.folder
        } else {
            &path
        };

        return Some(Finding::failure(
            SUBJECT,
            format!("user {uid} cannot open {}", path.display()),
            format!(
                "If the peer runs as this user, run `sudo chown -R {uid}:{gid} {}`.",
                parent.display()
            ),
        ));
    }

    if let Err(cause) = database_marker::require_database(config) {
        let advice = "If it is lost for good, start the peer and restore its pins.";
        return Some(Finding::warning(SUBJECT, cause, advice));
    }
    if is_running || !offline::has_database(config) {
        return None;
    }

    // Opening replays the write-ahead log, so the peer must not start meanwhile.
    let _lock = match Lock::take(&config.folder) {
        Ok(lock) => lock,
        Err(cause) => {
            return Some(Finding::warning(
                SUBJECT,
                format!("not checked: {cause}"),
                "Run doctor again.",
            ));
        }
    };

    Some(match offline::check_start(config) {
        Ok(()) => Finding::ok(
            SUBJECT,
            format!("{} opens", database_path(config).display()),
        ),
        Err(cause) => Finding::failure(SUBJECT, cause.to_string(), ""),
    })
}

/// Searches the peer's data, breadth first, for a file that this user cannot read or a directory
/// that it cannot write. The files of the database must be writable too.
fn first_inaccessible(config: &Config) -> Option<PathBuf> {
    let database = database_path(config);
    let mut queue = VecDeque::from([database.clone(), config.peerstore_path()]);
    if config.embedded.present {
        queue.push_back(config.embedded.path(&config.folder));
    }

    let mut n_left = MAX_FILES;
    while let Some(path) = queue.pop_front() {
        let is_written = path.is_dir() || path.starts_with(&database);
        let access = if is_written {
            Access::READ_OK | Access::WRITE_OK
        } else {
            Access::READ_OK
        };
        if rustix::fs::access(&path, access) == Err(Errno::ACCESS) {
            return Some(path);
        }

        let entries = path.read_dir().into_iter().flatten().flatten();
        for entry in entries
            .filter(|entry| entry.file_name() != "lost+found")
            .take(n_left)
        {
            n_left -= 1;
            queue.push_back(entry.path());
        }
    }
    None
}

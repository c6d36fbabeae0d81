//! Finds the files of the denylists, and notices when they change.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::Denylist;
use super::lists::Lists;
use crate::blocking;

/// Interval at which the files are checked for changes.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of polls for which a reload waits until the files stop changing.
const MAX_UNSTABLE_POLLS: u32 = 5;
/// Number of polls after which unchanged files that failed to load are tried again.
const POLLS_PER_RETRY: u32 = 60;

/// The lists in order, and the paths that hide lists because they cannot be read.
pub(super) type Snapshot = Vec<(PathBuf, Found)>;

/// What is at a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Found {
    /// A list, with the metadata that shows a change.
    File(Stamp),
    /// A file that is not read, although its name suggests a list.
    Misnamed,
    /// A configured directory without any list.
    EmptyDirectory(DirectoryId),
    /// A configured directory, whose lists follow.
    Directory(DirectoryId),
    /// A configured path is not in its directory.
    Deleted(String),
    /// A file or a directory cannot be read, for this reason.
    Unreadable(String),
}

/// The device and inode of a directory. They change when its file system is unmounted.
pub(super) type DirectoryId = Option<(u64, u64)>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: u64,
    len: u64,
    /// The time of the last change of the content or the permissions, which programs cannot set.
    changed_at: (i64, i64),
}

pub(super) fn unreadable(path: &Path, cause: &dyn std::fmt::Display) -> String {
    format!("cannot read the denylist {}: {cause}", path.display())
}

/// Lists the files that `paths` name. A directory stands for the `*.deny` files in and below it, in
/// name order. Performs blocking I/O.
pub(super) fn scan(paths: &[PathBuf]) -> Snapshot {
    let mut snapshot = Vec::new();
    for path in paths {
        match fs::symlink_metadata(path) {
            Err(cause) if is_deleted(path, &cause) => {
                snapshot.push((path.clone(), Found::Deleted(unreadable(path, &cause))));
            }
            _ if path.is_dir() => {
                let id = fs::metadata(path).ok().map(|dir| (dir.dev(), dir.ino()));
                let mut lists = scan_directory(path);
                // A file that is configured by itself is read whatever its name is.
                lists.retain(|(file, found)| *found != Found::Misnamed || !paths.contains(file));
                let found = if lists.is_empty() {
                    Found::EmptyDirectory(id)
                } else {
                    Found::Directory(id)
                };
                snapshot.push((path.clone(), found));
                snapshot.extend(lists);
            }
            _ => snapshot.push((path.clone(), examine(path))),
        }
    }
    snapshot
}

/// A file whose directory is gone too has not been deleted by itself. Its disk may be missing.
fn is_deleted(path: &Path, cause: &io::Error) -> bool {
    cause.kind() == io::ErrorKind::NotFound && path.parent().is_some_and(Path::is_dir)
}

fn examine(file: &Path) -> Found {
    match fs::metadata(file) {
        Ok(meta) if meta.is_file() => Found::File(Stamp {
            inode: meta.ino(),
            len: meta.len(),
            changed_at: (meta.ctime(), meta.ctime_nsec()),
        }),
        Ok(_) => Found::Unreadable(unreadable(file, &"it is not a regular file")),
        Err(cause) => Found::Unreadable(unreadable(file, &cause)),
    }
}

fn scan_directory(top: &Path) -> Snapshot {
    let mut snapshot = Vec::new();
    // Links can lead to a directory twice.
    let mut visited = HashSet::new();
    let mut pending = vec![top.to_owned()];

    while let Some(path) = pending.pop() {
        if !path.is_dir() {
            if path.as_os_str().as_bytes().ends_with(b".deny") {
                let found = examine(&path);
                snapshot.push((path, found));
            } else if is_misnamed(&path) {
                snapshot.push((path, Found::Misnamed));
            }
            continue;
        }

        match entries_of(&path, &mut visited) {
            Ok(entries) => pending.extend(entries.into_iter().rev()),
            Err(cause) => {
                let found = Found::Unreadable(unreadable(&path, &cause));
                snapshot.push((path, found));
            }
        }
    }
    snapshot
}

/// Recognises the endings that editors and browsers give a list. Those of backups and temporary
/// files are deliberate.
fn is_misnamed(file: &Path) -> bool {
    let name = file.as_os_str().as_bytes().to_ascii_lowercase();
    [".deny", ".deny.txt", ".denylist"]
        .iter()
        .any(|ending| name.ends_with(ending.as_bytes()))
}

/// Returns the entries of a directory in name order, or none if it has been visited.
fn entries_of(dir: &Path, visited: &mut HashSet<PathBuf>) -> io::Result<Vec<PathBuf>> {
    if !visited.insert(dir.canonicalize()?) {
        return Ok(Vec::new());
    }

    let mut entries = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if !belongs_to_a_tool(name.as_bytes()) {
            entries.push(dir.join(name));
        }
    }

    entries.sort();
    Ok(entries)
}

/// Recognises the locks of Emacs, the attributes of macOS, the versions of a Kubernetes volume, and
/// the directories of Git and fsck.
fn belongs_to_a_tool(name: &[u8]) -> bool {
    matches!(
        name,
        [b'.', b'#' | b'_' | b'.', ..] | b".git" | b"lost+found"
    )
}

/// Replaces the rules whenever the files change. `loaded` describes the files from which the
/// current rules came.
pub(super) async fn watch(denylist: Arc<Denylist>, paths: Arc<[PathBuf]>, loaded: Snapshot) {
    denylist.install(denylist.lists()).await;

    let mut tried = loaded.clone();
    let mut previous = loaded;
    let mut n_unstable = 0;
    let mut n_polls_since_load = 0_u32;

    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let paths = Arc::clone(&paths);
        let Ok(current) = blocking(move || Ok(scan(&paths))).await else {
            return;
        };
        let is_stable = current == previous;
        previous.clone_from(&current);

        let lists = denylist.lists();
        n_polls_since_load = n_polls_since_load.saturating_add(1);
        let is_retry_due = lists.first_failure().is_some() && n_polls_since_load >= POLLS_PER_RETRY;
        if current == tried && !is_retry_due {
            continue;
        }

        // A file that is being rewritten lacks some of its rules.
        if !is_stable && n_unstable < MAX_UNSTABLE_POLLS {
            n_unstable += 1;
            continue;
        }

        tried.clone_from(&current);
        n_unstable = 0;
        n_polls_since_load = 0;

        let Ok(reloaded) = blocking(move || Ok(Lists::load(&current, &lists))).await else {
            return;
        };
        denylist.install(Arc::new(reloaded)).await;
    }
}

//! Finds the files of the denylists, loads them, and loads them again when they change.

use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};

use super::rules::{Builder, Rules};
use super::{Denylist, format};
use crate::blocking;
use crate::error::Error;

/// Interval at which the files are checked for changes.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of polls for which a reload waits until the files stop changing.
const MAX_UNSTABLE_POLLS: u32 = 5;
/// Number of polls after which unchanged files that failed to load are tried again.
const POLLS_PER_RETRY: u32 = 60;

/// The files of the lists in order, each with the metadata that shows a change.
pub(super) type Snapshot = Vec<(PathBuf, Stamp)>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    inode: u64,
    len: u64,
    /// The time of the last change of the content or the permissions, which programs cannot set.
    changed_at: (i64, i64),
}

fn unreadable(path: &Path, cause: &io::Error) -> Error {
    Error::message(format!(
        "cannot read the denylist {}: {cause}",
        path.display()
    ))
}

/// Lists the files that `paths` name. A directory stands for its `*.deny` files in name order.
/// Performs blocking I/O.
pub(super) fn scan(paths: &[PathBuf]) -> Result<Snapshot, Error> {
    let mut snapshot = Vec::new();
    for path in paths {
        let files = if path.is_dir() {
            lists_in(path)
        } else {
            Ok(vec![path.clone()])
        };

        for file in files.map_err(|cause| unreadable(path, &cause))? {
            let meta = fs::metadata(&file).map_err(|cause| unreadable(&file, &cause))?;
            if !meta.is_file() {
                return Err(unreadable(
                    &file,
                    &io::Error::other("it is not a regular file"),
                ));
            }

            let stamp = Stamp {
                inode: meta.ino(),
                len: meta.len(),
                changed_at: (meta.ctime(), meta.ctime_nsec()),
            };
            snapshot.push((file, stamp));
        }
    }

    Ok(snapshot)
}

/// Hidden files are skipped, because editors keep their locks in them.
pub(super) fn lists_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if name.as_bytes().ends_with(b".deny") && !name.as_bytes().starts_with(b".") {
            files.push(dir.join(name));
        }
    }

    files.sort();
    Ok(files)
}

/// Reads the rules of all files. Returns them with a description of the invalid lines, which is
/// empty if there are none. Performs blocking I/O.
pub(super) fn load(snapshot: &Snapshot) -> Result<(Rules, String), Error> {
    let mut builder = Builder::default();
    let mut first_invalid = None;
    let mut n_invalid = 0_u64;
    for (path, _) in snapshot {
        let report = |(line, why): format::LineError| {
            n_invalid += 1;
            first_invalid.get_or_insert_with(|| format!("{}:{line}: {why}", path.display()));
        };
        let file = File::open(path).map_err(|cause| unreadable(path, &cause))?;
        format::parse(file, |rule| builder.add(rule), report)
            .map_err(|cause| unreadable(path, &cause))?;
    }

    let rules = builder.finish();
    info!(target: "node", "Denylist: {} rules from {} files", rules.n_rules(), snapshot.len());

    let Some(first) = first_invalid else {
        return Ok((rules, String::new()));
    };
    let fault =
        format!("invalid denylist line {first} ({n_invalid} in all); the other rules are in force");
    warn!(target: "node", "{fault}");
    Ok((rules, fault))
}

/// Replaces the rules whenever the files change. `loaded` describes the files from which the
/// current rules came.
pub(super) async fn watch(denylist: Arc<Denylist>, paths: Arc<[PathBuf]>, loaded: Snapshot) {
    let mut tried = Ok(loaded.clone());
    let mut previous = Ok(loaded);
    let mut n_unstable = 0;
    let mut polls_until_retry = None::<u32>;

    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let paths = Arc::clone(&paths);
        let current = blocking(move || scan(&paths))
            .await
            .map_err(|cause| cause.to_string());
        let is_stable = current == previous;
        previous = current.clone();

        polls_until_retry = polls_until_retry.map(|n_polls| n_polls.saturating_sub(1));
        if current == tried && polls_until_retry != Some(0) {
            continue;
        }

        // A file that is being rewritten lacks some of its rules.
        if !is_stable && n_unstable < MAX_UNSTABLE_POLLS {
            n_unstable += 1;
            continue;
        }

        tried = current.clone();
        n_unstable = 0;
        polls_until_retry = None;

        match blocking(move || load(&current.map_err(Error::Message)?)).await {
            Ok((rules, fault)) => {
                *denylist.rules.write() = Arc::new(rules);
                *denylist.fault.write() = fault;
            }
            Err(cause) => {
                let fault = format!("{cause}; the previous rules stay in force");
                warn!(target: "node", "{fault}");
                *denylist.fault.write() = fault;
                polls_until_retry = Some(POLLS_PER_RETRY);
            }
        }
    }
}

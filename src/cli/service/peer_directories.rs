//! Records which directories have had a peer, so that `up` does not mistake a disk that is not
//! mounted for a first start.
//!
//! A record is a file in the user's state directory, named by the hash of a path, so peers that
//! start together need no lock. Its lines are that path and the mount point of its file system.

use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use cluster_compat::config::{make_folder, write_private};
use ipld::names::SHA2_256;

use super::{Context, NAME};
use crate::cli::paths;

/// Beyond this number, the records of the peers that started longest ago are removed.
const MAX_RECORDS: usize = 1000;

/// Fails if a peer has run in the directory, and its configuration and identity are both gone.
pub(super) fn check_unused(context: &Context) -> Result<(), String> {
    if records_of_vanished_peer(context).is_empty() {
        return Ok(());
    }
    Err(format!(
        "a peer has run in {}, but its files are gone. If its disk is not mounted, mount it. If the \
         files are lost, run `{NAME} up --join` with a new invitation. To start a new cluster here, \
         add --new-cluster",
        context.folder.display()
    ))
}

/// Like [`check_unused`], but only if the directory is now on another file system. A peer whose disk
/// was wiped or replaced may join again, but one whose disk is absent would become a second member.
pub(super) fn check_mounted(context: &Context) -> Result<(), String> {
    let records = records_of_vanished_peer(context);
    let mount_point = mount_point(&context.folder);

    for record in &records {
        let recorded = fs::read_to_string(record).unwrap_or_default();
        if let Some(former) = recorded.lines().nth(1)
            && former != mount_point.to_string_lossy()
        {
            let files: Vec<String> = records
                .iter()
                .map(|file| format!("'{}'", file.display()))
                .collect();
            return Err(format!(
                "a peer has run in {} on the file system at {former}, but its files are gone. Mount \
                 its disk. To join as a new peer instead, first run: rm {}",
                context.folder.display(),
                files.join(" ")
            ));
        }
    }
    Ok(())
}

/// Returns the records of the directory, if its configuration and identity are both gone.
fn records_of_vanished_peer(context: &Context) -> Vec<PathBuf> {
    if context.service_json().exists() || context.identity_json().exists() {
        return Vec::new();
    }
    let Some(records) = records_directory(&context.folder) else {
        return Vec::new();
    };

    let paths = spellings(&context.folder).into_iter();
    let files = paths.map(|path| records.join(record_name(&path)));
    files.filter(|file| file.exists()).collect()
}

/// Records that `folder` has a peer. A failure must not keep the peer from starting.
pub(super) fn record(folder: &Path) -> Result<(), String> {
    let Some(records) = records_directory(folder) else {
        return Ok(());
    };

    write_records(&records, folder).map_err(|cause| {
        format!(
            "cannot record that {} has a peer, so `up` may start a new cluster if its disk is not \
             mounted: {cause}. Set XDG_STATE_HOME to a writable directory",
            folder.display()
        )
    })
}

/// Returns where the records of `folder` belong, or `None` if a record would be of no use.
fn records_directory(folder: &Path) -> Option<PathBuf> {
    let state = match std::env::var_os("XDG_STATE_HOME").map(PathBuf::from) {
        Some(path) if path.is_absolute() => path,
        _ => paths::home(".local/state"),
    };
    if !state.is_absolute() {
        return None;
    }

    let records = resolve(&state).join("ipfs-cluster/peer-directories");
    let folder = resolve(folder);
    // This is so in a container, whose user has the peer's directory as its home.
    let is_lost_with_folder = records.starts_with(&folder);

    // Temporary files are expected to vanish, so only a temporary record may name them.
    let temporary = resolve(&std::env::temp_dir());
    let outlives_temporary = folder.starts_with(&temporary) && !records.starts_with(&temporary);

    if is_lost_with_folder || outlives_temporary {
        return None;
    }
    Some(records)
}

fn write_records(records: &Path, folder: &Path) -> Result<(), Box<dyn Error>> {
    make_folder(records)?;

    for path in spellings(folder) {
        let record = records.join(record_name(&path));
        let content = format!("{}\n{}\n", path.display(), mount_point(folder).display());
        let is_current = fs::read_to_string(&record).is_ok_and(|recorded| recorded == content);

        let renewed = File::open(&record).and_then(|file| file.set_modified(SystemTime::now()));
        if renewed.is_err() {
            // Making space first keeps the new record, even if the clock is behind.
            remove_oldest(records, MAX_RECORDS - 1)
                .map_err(|cause| format!("{}: {cause}", records.display()))?;
        }
        if !is_current {
            write_private(&record, &content)?;
        }
    }
    Ok(())
}

fn remove_oldest(records: &Path, n_kept: usize) -> io::Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(records)? {
        let path = entry?.path();
        // Another peer may be removing the same files, here and below.
        if let Ok(modified_at) = path.metadata().and_then(|file| file.modified()) {
            files.push((modified_at, path));
        }
    }

    files.sort();
    for (_, path) in files.iter().rev().skip(n_kept) {
        let _ = fs::remove_file(path);
    }
    Ok(())
}

/// Returns the absolute path as it was given, and without symbolic links. A link may be on the
/// missing disk, or may lead to it.
fn spellings(folder: &Path) -> Vec<PathBuf> {
    let mut paths = vec![folder.to_owned(), resolve(folder)];
    paths.dedup();
    paths
}

/// Returns the top directory of the file system on which a directory is, or would be created.
fn mount_point(folder: &Path) -> PathBuf {
    let folder = resolve(folder);
    let device_of = |path: &Path| path.metadata().ok().map(|file| file.dev());
    let device = folder.ancestors().find_map(device_of);

    let below = folder.ancestors().skip_while(|path| !path.exists());
    let top = below.take_while(|path| device_of(path) == device).last();
    top.unwrap_or(&folder).to_owned()
}

/// Resolves the symbolic links in the part of a path that exists.
fn resolve(path: &Path) -> PathBuf {
    if let Ok(resolved) = path.canonicalize() {
        return resolved;
    }

    match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) => resolve(parent).join(name),
        _ => path.to_owned(),
    }
}

#[allow(clippy::expect_used, reason = "the hash function is a constant")]
fn record_name(path: &Path) -> String {
    let hash = ipld::hash::digest(SHA2_256, 32, path.as_os_str().as_bytes());
    hex::encode(hash.expect("SHA-256 is supported").digest())
}

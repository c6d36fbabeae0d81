//! Makes root act as the user who owns the peer, so that `sudo` leaves no files that the peer
//! cannot open.
//!
//! The process changes its user before it starts other threads, which inherit the change. It keeps
//! root as its saved user ID, and uses that only to open the files that the command line names.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::Access;
use rustix::process::{Gid, Uid, getegid, geteuid, getuid};

use crate::cli::exit::{Failure, print_error};

const OPERATION: &str = "acting as the owner of the configuration folder";

/// Whether root started the process, which now runs as another user.
static HAS_SWITCHED: AtomicBool = AtomicBool::new(false);

/// If the process runs as root and another user owns the peer in `folder`, continues as that user.
/// `is_service` says that the directory is that of the systemd unit. Must be called before the
/// process starts threads.
pub(super) fn assume(folder: &Path, is_service: bool, command: &[&str]) -> Result<(), Failure> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let owner = ownership(folder, is_service).filter(is_not_roots);
    let Some(owner) = owner.or_else(|| database_ownership(folder, command)) else {
        return Ok(());
    };

    let uid = owner.uid();
    let gid = owner.gid();
    let directory = folder.display();
    let failed = |cause: io::Error| {
        Failure::new(
            OPERATION,
            format!("{cause}; run the command as user {uid}, who owns {directory}"),
        )
    };

    let root_gid = getegid();
    let root_groups = rustix::process::getgroups().unwrap_or_default();
    set_groups(Gid::from_raw(gid), &[])
        .and_then(|()| set_user(Uid::from_raw(uid)))
        .map_err(failed)?;

    // `doctor` reports the other files itself, once it has read the configuration.
    let is_config = |path: &PathBuf| path.extension().is_some_and(|suffix| suffix == "json");
    let inaccessible =
        first_inaccessible(folder).filter(|path| command != ["doctor"] || is_config(path));
    let Some(path) = inaccessible else {
        HAS_SWITCHED.store(true, Ordering::Relaxed);
        return Ok(());
    };

    let problem = format!(
        "user {uid} owns the peer, but cannot use {}. Run `chown -R USER: {directory}` with the \
         user that runs the peer",
        path.display()
    );
    let needs_owner = match command {
        ["state", "import" | "cleanup"] | ["doctor"] => true,
        ["state", "export"] => false,
        _ => is_service,
    };
    if needs_owner {
        return Err(Failure::new(OPERATION, problem));
    }

    // Root may always have run this peer, which must continue to work.
    print_error(&format!(
        "Warning: continuing as root, because {problem}.\n"
    ));
    set_user(Uid::ROOT)
        .and_then(|()| set_groups(root_gid, &root_groups))
        .map_err(failed)
}

/// Returns the metadata of the file whose owner counts as the owner of the peer.
fn ownership(folder: &Path, is_service: bool) -> Option<Metadata> {
    // The identity shows who created the peer. Root may run its own peer in a volume that another
    // user owns.
    if !is_service && let Ok(identity) = folder.join("identity.json").metadata() {
        return Some(identity);
    }
    folder.metadata().ok()
}

/// Returns the metadata of a database that another user owns, if `command` replaces or checks it.
/// Root may have restored the identity of that user's peer.
fn database_ownership(folder: &Path, command: &[&str]) -> Option<Metadata> {
    if !matches!(command, ["state", "import" | "cleanup"] | ["doctor"]) {
        return None;
    }

    ["lmdb", "raft"]
        .iter()
        .filter_map(|name| folder.join(name).metadata().ok())
        .find(is_not_roots)
}

fn is_not_roots(file: &Metadata) -> bool {
    file.uid() != 0
}

/// Runs `open` with the rights of the user who started the process. It is for files that the
/// command line names.
pub(super) fn as_caller<T>(open: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    if !HAS_SWITCHED.load(Ordering::Relaxed) {
        return open();
    }

    let owner = getuid();
    set_user(Uid::ROOT)?;
    let result = open();
    set_user(owner)?;
    result
}

/// Returns the first of a peer's main files and directories that exists, and that the current user
/// cannot use.
fn first_inaccessible(folder: &Path) -> Option<PathBuf> {
    let read = Access::READ_OK;
    let write = Access::READ_OK | Access::WRITE_OK;
    let needs = [
        ("", write),
        ("service.json", read),
        ("identity.json", read),
        ("lmdb", write),
        ("raft", write),
    ];

    for (name, access) in needs {
        let path = folder.join(name);
        if rustix::fs::access(&path, access) == Err(rustix::io::Errno::ACCESS) {
            return Some(path);
        }
    }
    None
}

/// Sets the real and effective user of this thread and of those that it starts.
#[cfg(target_os = "linux")]
fn set_user(uid: Uid) -> io::Result<()> {
    Ok(rustix::thread::set_thread_res_uid(uid, uid, Uid::ROOT)?)
}

#[cfg(target_os = "linux")]
fn set_groups(gid: Gid, supplementary: &[Gid]) -> io::Result<()> {
    rustix::thread::set_thread_groups(supplementary)?;
    Ok(rustix::thread::set_thread_res_gid(gid, gid, gid)?)
}

#[cfg(not(target_os = "linux"))]
fn set_user(_: Uid) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
fn set_groups(_: Gid, _: &[Gid]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

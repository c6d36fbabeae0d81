//! Finds out whether the daemon syncs its blocks, and how this process can reach their disk.
//!
//! `repo/stat` names the repository, but lists every block first. So the repository is looked for
//! where the daemon's environment and ours say that it is, and is recognised by the daemon's ID.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use cluster_types::PeerId;
use serde_json::Value;

use super::{Client, Error};

/// The directory of blocks in a repository with Kubo's defaults.
const DEFAULT_MOUNT: &str = "blocks";

/// How much the free space of a file system may change between the daemon's look and ours. A wrong
/// match costs only a needless sync.
const FREE_SPACE_TOLERANCE_BYTES: u64 = 1 << 30;

/// Where the daemon keeps blocks that it does not sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BlockStorage {
    /// The daemon syncs all its blocks.
    Synced,
    /// The daemon has no datastore settings, so it is not Kubo.
    Foreign,
    /// In these directories of its repository.
    Directories(Vec<PathBuf>),
    /// Somewhere on this machine, unless the daemon's address is a tunnel.
    Machine,
    /// On a file system with as much free space as that of this directory. It is the same one if
    /// the peer and the daemon are containers of one host.
    Beside(PathBuf),
    OutOfReach,
}

impl BlockStorage {
    /// Writes the daemon's blocks to disk. Performs blocking I/O.
    pub(super) fn sync(&self) -> io::Result<()> {
        match self {
            Self::Directories(paths) => paths.iter().try_for_each(|path| sync_file_system(path)),
            Self::Beside(path) => sync_file_system(path),
            Self::Machine => {
                rustix::fs::sync();
                Ok(())
            }
            Self::Synced | Self::Foreign | Self::OutOfReach => Ok(()),
        }
    }
}

/// What the daemon has said about itself.
struct Clues {
    id: Option<PeerId>,
    /// The directories of its unsynced datastores, relative to its repository.
    mounts: Vec<PathBuf>,
    /// Its `IPFS_PATH`.
    repository: Option<PathBuf>,
    /// The free space of the file system of its repository. Kubo does not report the size: its
    /// `total_space` is the space that is available to users.
    free_bytes: Option<u64>,
    /// Whether its address is one of this machine.
    is_local: bool,
}

impl Client {
    /// Asks the daemon about its datastore, and looks for that on this machine.
    pub(super) async fn find_storage(&self, own_directory: &Path) -> Result<BlockStorage, Error> {
        let mut mounts = Vec::new();
        match self.call("config?arg=Datastore.Spec").await {
            Ok(spec) => collect_unsynced(&spec, &mut mounts),
            Err(Error::Refused {
                status: 401 | 403, ..
            }) => mounts.push(DEFAULT_MOUNT.into()),
            Err(cause) if is_transient(&cause) => return Err(cause),
            Err(_) => return Ok(BlockStorage::Foreign),
        }
        if mounts.is_empty() {
            return Ok(BlockStorage::Synced);
        }

        let system = match self.call("diag/sys").await {
            Ok(system) => system,
            Err(cause) if is_transient(&cause) => return Err(cause),
            Err(_) => Value::Null,
        };
        let repository = system["environment"]["IPFS_PATH"].as_str().map(Path::new);
        let clues = Clues {
            id: self.id().await?.id,
            mounts,
            repository: repository
                .filter(|path| path.is_absolute())
                .map(Path::to_owned),
            free_bytes: system["diskinfo"]["free_space"].as_u64(),
            is_local: self.inner.durability.is_daemon_local(),
        };

        let own_directory = own_directory.to_owned();
        let found = tokio::task::spawn_blocking(move || clues.locate(own_directory));
        found.await.map_err(Error::reply)
    }
}

impl Clues {
    /// Performs blocking I/O.
    fn locate(&self, own_directory: PathBuf) -> BlockStorage {
        let candidates = [
            self.repository.clone(),
            std::env::var_os("IPFS_PATH").map(PathBuf::from),
            std::env::home_dir().map(|home| home.join(".ipfs")),
        ];
        for repository in candidates.into_iter().flatten() {
            let mounts = self.mounts.iter().map(|mount| repository.join(mount));
            let paths: Vec<PathBuf> = mounts.collect();
            if self.is_repository(&repository) && paths.iter().all(|path| File::open(path).is_ok())
            {
                return BlockStorage::Directories(paths);
            }
        }

        if self.is_local {
            BlockStorage::Machine
        } else if self.is_on_same_file_system(&own_directory) {
            BlockStorage::Beside(own_directory)
        } else {
            BlockStorage::OutOfReach
        }
    }

    fn is_repository(&self, path: &Path) -> bool {
        match std::fs::read(path.join("config")) {
            Ok(text) => {
                let config: Value = serde_json::from_slice(&text).unwrap_or_default();
                let id = config["Identity"]["PeerID"].as_str();
                self.id.is_some() && id.and_then(|id| id.parse().ok()) == self.id
            }
            // Only the daemon's own user may read that file.
            Err(cause) if cause.kind() == io::ErrorKind::PermissionDenied => {
                let is_named = self.is_local && self.repository.as_deref() == Some(path);
                is_named && self.is_on_same_file_system(path)
            }
            Err(_) => false,
        }
    }

    fn is_on_same_file_system(&self, path: &Path) -> bool {
        let Ok(stat) = rustix::fs::statvfs(path) else {
            return false;
        };
        let own = stat.f_bfree.saturating_mul(stat.f_frsize);
        self.free_bytes
            .is_some_and(|reported| reported.abs_diff(own) <= FREE_SPACE_TOLERANCE_BYTES)
    }
}

/// Returns whether the daemon may answer the same request later.
const fn is_transient(cause: &Error) -> bool {
    matches!(
        cause,
        Error::Unreachable { .. }
            | Error::Limit(_)
            | Error::Refused {
                status: 502..=504,
                ..
            }
    )
}

/// Adds the path of each datastore in `spec` that has been told not to sync.
fn collect_unsynced(spec: &Value, paths: &mut Vec<PathBuf>) {
    match spec {
        Value::Array(mounts) => {
            for mount in mounts {
                collect_unsynced(mount, paths);
            }
        }
        Value::Object(fields) => {
            // The keys are those of flatfs and of Badger.
            if spec["sync"] == false || spec["syncWrites"] == false {
                paths.extend(spec["path"].as_str().map(PathBuf::from));
            }
            for field in fields.values() {
                collect_unsynced(field, paths);
            }
        }
        _ => {}
    }
}

/// The directory is opened each time, because an open one would keep its disk from being unmounted.
#[cfg(target_os = "linux")]
fn sync_file_system(directory: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(directory)?)?)
}

#[cfg(not(target_os = "linux"))]
fn sync_file_system(directory: &Path) -> io::Result<()> {
    rustix::fs::sync();
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unsynced_datastore_is_found_below_any_wrapper() {
        for sync in [false, true] {
            let flatfs = json!({ "type": "flatfs", "path": "blocks", "sync": sync });
            let measured = json!({ "type": "measure", "child": flatfs });
            for mount in [&flatfs, &measured] {
                let pins = json!({ "type": "levelds", "path": "datastore" });
                let mut paths = Vec::new();
                collect_unsynced(&json!({ "Value": { "mounts": [mount, pins] } }), &mut paths);

                let expected: &[&Path] = if sync { &[] } else { &[Path::new("blocks")] };
                assert_eq!(paths, expected);
            }
        }
    }

    #[test]
    fn repository_of_another_daemon_is_not_taken_for_this_ones() {
        let (own_id, other_id) = (PeerId::random(), PeerId::random());
        let repository = tempfile::tempdir().unwrap();
        let path = repository.path().to_owned();
        let config = json!({ "Identity": { "PeerID": own_id.to_string() } });
        std::fs::write(path.join("config"), config.to_string()).unwrap();
        std::fs::create_dir(path.join("blocks")).unwrap();

        let locate = |id, is_local, free_bytes| {
            let clues = Clues {
                id: Some(id),
                mounts: vec!["blocks".into()],
                repository: Some(path.clone()),
                free_bytes,
                is_local,
            };
            clues.locate(path.clone())
        };
        let stat = rustix::fs::statvfs(&path).unwrap();
        let same_space = Some(stat.f_bfree * stat.f_frsize);

        let blocks = BlockStorage::Directories(vec![path.join("blocks")]);
        assert_eq!(locate(own_id, false, None), blocks);
        assert_eq!(locate(other_id, true, None), BlockStorage::Machine);
        let elsewhere = locate(other_id, false, Some(u64::MAX));
        assert_eq!(elsewhere, BlockStorage::OutOfReach);
        let beside = BlockStorage::Beside(path.clone());
        assert_eq!(locate(other_id, false, same_space), beside);
    }
}

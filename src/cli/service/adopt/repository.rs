//! A stopped Kubo's repository: its lock, layout, configuration and keys.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ::node::keystore::{Keystore, PrivateKey};
use ::node::swarm_key;
use cluster_compat::config::{Embedded, Identity};
use rustix::fs::Access;
use serde_json::{Value, json};

use super::datastore::Datastore;
use super::kubo_config::KuboConfig;
use super::{Error, Leftovers, advise, as_caller, in_file};
use crate::daemon::lock::Lock;

/// The repository versions from Kubo 0.12, which first stored blocks by their multihash, to Kubo
/// 0.42.
pub(super) const VERSIONS: std::ops::RangeInclusive<u32> = 12..=18;

const LOCK: &str = "repo.lock";

pub(super) struct Repository {
    pub(super) dir: PathBuf,
    /// The directory of the flatfs datastore.
    pub(super) blocks_dir: PathBuf,
    pub(super) config: KuboConfig,
    pub(super) identity: Identity,
    pub(super) keys: Vec<(String, PrivateKey)>,
    pub(super) swarm_key: Option<[u8; 32]>,
    pub(super) data: Datastore,
    /// It holds LevelDB's lock, which keeps Kubo out of a read-only repository too.
    _store: gostore::Store,
    _lock: RepoLock,
}

/// Kubo's lock, if its directory is writable.
struct RepoLock(Option<Lock>);

impl RepoLock {
    fn take(dir: &Path) -> Result<Self, Error> {
        if rustix::fs::access(dir, Access::WRITE_OK).is_err() {
            return Ok(Self(None));
        }

        let lock = Lock::take_file(dir, LOCK).map_err(advise("stop Kubo first"))?;
        // A kill leaves the file behind, and Kubo's user must be able to open it. Only root needs
        // this and can do it.
        if let Ok(owner) = dir.metadata() {
            let _ = std::os::unix::fs::lchown(dir.join(LOCK), Some(owner.uid()), Some(owner.gid()));
        }
        Ok(Self(Some(lock)))
    }
}

impl Drop for RepoLock {
    fn drop(&mut self) {
        // A lock file that stays behind is harmless.
        let _ = as_caller(|| Ok(self.0.take().map(Lock::release)));
    }
}

impl Repository {
    /// Locks the repository, and reads everything but its blocks. `scratch` is a directory for
    /// temporary files.
    pub(super) fn open(dir: &Path, scratch: &Path, left: &mut Leftovers) -> Result<Self, Error> {
        check_version(dir)?;
        let (blocks, datastore) = layout(&read_json(&dir.join("datastore_spec"))?)?;

        let config_path = dir.join("config");
        let config = read_json(&config_path)?;
        let identity = json!({
            "id": config["Identity"]["PeerID"],
            "private_key": config["Identity"]["PrivKey"],
        });
        let identity = Identity::parse(&identity.to_string()).map_err(in_file(&config_path))?;

        let keys = read_keys(dir, left)?;
        let as_node = Embedded {
            folder: dir.to_owned(),
            ..Embedded::default()
        };
        let swarm_key = swarm_key::find(&as_node, dir)?;

        let _lock = RepoLock::take(dir)?;
        let opened = gostore::Store::open(&dir.join(datastore), scratch);
        let mut _store = opened.map_err(|error| match error.fault {
            gostore::Fault::Locked => Error::Locked(error.path),
            _ => error.into(),
        })?;

        let names: Vec<_> = keys
            .iter()
            .map(|(_, key)| key.peer())
            .chain([identity.id])
            .collect();
        let data = Datastore::read(&mut _store, &names, left)?;

        Ok(Self {
            dir: dir.to_owned(),
            blocks_dir: dir.join(blocks),
            config: KuboConfig(config),
            identity,
            keys,
            swarm_key,
            data,
            _store,
            _lock,
        })
    }
}

/// Returns the IPNS keys that the node can use. The others are left over.
fn read_keys(dir: &Path, left: &mut Leftovers) -> Result<Vec<(String, PrivateKey)>, Error> {
    let keystore = Keystore::new(dir);
    let mut keys = Vec::new();
    for name in keystore.names()? {
        match keystore.get(&name) {
            Ok(key) => keys.extend(key.map(|key| (name, key))),
            Err(cause) => left.lose(format!("the IPNS key {name:?}: {cause}")),
        }
    }
    Ok(keys)
}

/// Fails unless `dir` is a repository of one of the supported versions.
fn check_version(dir: &Path) -> Result<(), Error> {
    let text =
        read(&dir.join("version")).map_err(advise("give the directory of Kubo's repository"))?;
    let version = text.trim();
    if version
        .parse::<u32>()
        .is_ok_and(|version| VERSIONS.contains(&version))
    {
        return Ok(());
    }

    Err(Error::Version(version.to_owned()))
}

fn read(path: &Path) -> Result<String, Error> {
    fs::read_to_string(path).map_err(in_file(path))
}

fn read_json(path: &Path) -> Result<Value, Error> {
    serde_json::from_str(&read(path)?).map_err(in_file(path))
}

/// Returns the paths of the blocks and of the other data, if `datastore_spec` describes flatfs with
/// LevelDB.
fn layout(spec: &Value) -> Result<(String, String), Error> {
    let mounts = spec["mounts"]
        .as_array()
        .map_or(std::slice::from_ref(spec), Vec::as_slice);
    let path = |point: &str, kind: &str| {
        let mount = mounts
            .iter()
            .find(|mount| mount["mountpoint"] == point && mount["type"] == kind)?;
        mount["path"].as_str().map(str::to_owned)
    };

    if mounts.len() == 2
        && let Some(blocks) = path("/blocks", "flatfs")
        && let Some(datastore) = path("/", "levelds")
    {
        return Ok((blocks, datastore));
    }

    let kind_of = |mount: &Value| mount["type"].as_str().unwrap_or("unknown").to_owned();
    Err(Error::Layout(mounts.iter().map(kind_of).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_layouts_are_refused_by_name() {
        let mounts = |kind| {
            let blocks = json!({"mountpoint": "/blocks", "path": "b", "type": kind});
            json!({"mounts": [blocks, {"mountpoint": "/", "path": "d", "type": "levelds"}], "type": "mount"})
        };
        assert_eq!(
            layout(&mounts("flatfs")).unwrap(),
            ("b".to_owned(), "d".to_owned())
        );
        assert!(
            layout(&mounts("s3ds"))
                .unwrap_err()
                .to_string()
                .contains("is s3ds with levelds")
        );
        assert!(
            layout(&json!({"path": "p", "type": "pebbleds"}))
                .unwrap_err()
                .to_string()
                .contains("is pebbleds")
        );
    }
}

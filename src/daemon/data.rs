//! What else lies in a peer's folder: the data of an original peer.
//!
//! The pinset is kept in LMDB whichever datastore section the configuration has. A folder that holds a Go
//! datastore is never touched; a peer that could not get those pins back from its cluster does not begin with an
//! empty set beside them.

use std::path::{Path, PathBuf};

use cluster_compat::config::{Config, Consensus};
use raft::offline::RaftDirectory;
use store::pages::Scope;
use store::{Db, backups, pages};

/// The directory of a peer's database.
pub(super) fn path(config: &Config) -> PathBuf {
    match config.consensus() {
        Some(Consensus::Raft) => config.raft.data_path(&config.folder),
        _ => config.datastore.lmdb.path(&config.folder),
    }
}

/// Checks a peer's database for damage. The caller holds the lock of the peer's folder.
pub(super) fn check(config: &Config, scope: Scope) -> Result<(), store::Error> {
    match config.consensus() {
        // The pins can be rescued from a state whose log is damaged.
        Some(Consensus::Raft) if scope != Scope::Pins => super::offline::raft_folder(config).check(scope),
        _ => pages::check(&path(config), scope),
    }
}

/// Opens the database of a peer: under raft it is the data folder of the log. One of an original peer stays as it is.
pub(super) fn open(config: &Config) -> Result<Db, store::Error> {
    let map_size_bytes = config.datastore.lmdb.map_size_bytes;
    if config.consensus() != Some(Consensus::Raft) {
        let opened = Db::open(&config.datastore.lmdb.path(&config.folder), map_size_bytes);
        return opened.map_err(|cause| cause.set_by("datastore.lmdb.folder", "CLUSTER_LMDB_FOLDER"));
    }
    let folder = config.raft.data_path(&config.folder);
    if backups::is_go_state(&folder) {
        return Err(store::Error::Original { folder });
    }
    RaftDirectory::open(&folder, map_size_bytes)
}

/// The folder of an original peer's pinset, if there is one that holds anything.
pub(super) fn go_data(config: &Config, folder: &Path) -> Option<PathBuf> {
    let mut places = config.datastore.reference_folders(folder).into_iter().map(|(_, place)| place);
    places.find(|place| holds_something(place))
}

fn holds_something(folder: &Path) -> bool {
    std::fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some())
}

/// What the data is, why it is not read, and what to do.
pub(super) fn advice(found: &Path) -> String {
    format!(
        "{} holds the pins of an original ipfs-cluster peer, which are not read: carry them over with \
         `state export` of the original program and `state import` of this one",
        found.display()
    )
}

//! Locates and opens a peer's database. It is always LMDB, regardless of the datastore section in
//! the configuration.

use std::path::PathBuf;

use cluster_compat::config::{Config, Consensus};
use raft::offline::RaftDirectory;
use store::pages::Scope;
use store::{Db, backups, pages};

/// Returns the directory of a peer's database.
pub(crate) fn path(config: &Config) -> PathBuf {
    match config.consensus() {
        Some(Consensus::Raft) => config.raft.data_path(&config.folder),
        _ => config.datastore.lmdb.path(&config.folder),
    }
}

/// Checks a peer's database for corruption, and opens it. The caller holds the lock of the
/// configuration directory.
pub(super) fn open_checked(config: &Config, scope: Scope) -> Result<Db, store::Error> {
    // Pins can be rescued even if the Raft log or some of their own rows are corrupt.
    let checks_rows = scope != Scope::Pins;
    if checks_rows && config.consensus() == Some(Consensus::Raft) {
        super::offline::raft_folder(config).check(scope)?;
        return open(config);
    }

    pages::check(&path(config), scope)?;
    let db = open(config)?;
    if checks_rows {
        db.verify(scope)?;
    }
    Ok(db)
}

/// Opens a peer's database. In Raft mode it is in the Raft data directory; if that holds a Go
/// peer's state, this function fails and leaves it unchanged.
pub(super) fn open(config: &Config) -> Result<Db, store::Error> {
    let map_size_bytes = config.datastore.lmdb.map_size_bytes;
    if config.consensus() != Some(Consensus::Raft) {
        let opened = Db::open(&config.datastore.lmdb.path(&config.folder), map_size_bytes);
        return opened
            .map_err(|cause| cause.set_by("datastore.lmdb.folder", "CLUSTER_LMDB_FOLDER"));
    }

    let folder = config.raft.data_path(&config.folder);
    if backups::is_go_state(&folder) {
        return Err(store::Error::Original { folder });
    }
    RaftDirectory::open(&folder, map_size_bytes)
}

//! Tells a lost database from a first start, by an empty file in the configuration directory.
//!
//! All functions perform blocking I/O.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use cluster_compat::config::Config;
use cluster_compat::file::open_private;
use store::{Db, backups, kv, sync_state};
use tracing::warn;

use super::data;

const FILE: &str = "database.expected";

/// Returns whether the database is missing, although the peer has run since its last cleanup.
pub(crate) fn is_database_lost(config: &Config) -> bool {
    let path = data::path(config);
    let has_state = store::exists(&path) || backups::is_go_state(&path);
    !has_state && config.folder.join(FILE).exists()
}

/// Fails if the database is lost, which must not pass for an empty pinset.
pub(crate) fn require_database(config: &Config) -> Result<(), String> {
    if !is_database_lost(config) {
        return Ok(());
    }
    Err(format!(
        "this peer has run before, but {} has no database; check the path, and that its disk is \
         mounted",
        data::path(config).display()
    ))
}

/// Records in a new database that it replaces a lost one.
pub(super) fn record_loss(config: &Config, db: &Db) -> Result<(), store::Error> {
    warn!(
        target: "service",
        "this peer has run before, but {} had no database, so it starts without its pins",
        data::path(config).display()
    );
    kv::write(db, sync_state::record_loss)
}

/// Makes the next start expect a database. A full or read-only directory must not stop the peer.
pub(super) fn create(config: &Config) {
    let path = config.folder.join(FILE);
    if path.exists() {
        return;
    }

    if let Err(cause) = open_private(File::options().write(true), &path) {
        warn!(
            target: "service",
            "cannot create {}, so a lost database would be taken for a new one: {cause}",
            path.display()
        );
    }
}

/// Lets the next start begin without a database.
pub(crate) fn remove(config_dir: &Path) {
    let path = config_dir.join(FILE);
    if let Err(cause) = fs::remove_file(&path)
        && cause.kind() != ErrorKind::NotFound
    {
        warn!(
            target: "service",
            "cannot remove {}, so the next start reports a lost database: {cause}",
            path.display()
        );
    }
}

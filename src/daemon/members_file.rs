//! The file that keeps the list of members beside the peer's identity.
//!
//! All functions perform blocking I/O.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use cluster_compat::config::Config;
use cluster_compat::file::AtomicFile;
use members::SavedMember;
use tracing::warn;

pub(super) fn path(config: &Config) -> PathBuf {
    config.folder.join("members.json")
}

/// Reads the list. A damaged file does not stop the peer, because the database has a copy.
pub(super) fn read(path: &Path) -> Vec<SavedMember> {
    let members = std::fs::read(path).and_then(|json| Ok(serde_json::from_slice(&json)?));
    members.unwrap_or_else(|cause| {
        if cause.kind() != io::ErrorKind::NotFound {
            warn!(target: "service", "{} is written anew: {cause}", path.display());
        }
        Vec::new()
    })
}

/// Replaces the list atomically and durably.
pub(super) fn write(path: &Path, members: &[SavedMember]) -> io::Result<()> {
    let json = serde_json::to_string_pretty(members)?;
    let mut file = AtomicFile::create(path)?;
    writeln!(file, "{json}")?;
    file.commit()
}

//! `go-datastore.json`: what a peer last saw of the Go datastore beside its database.
//!
//! The file outlives the database, so that a peer which has lost its database knows that the Go
//! datastore is stale. It is written after the database has changed. After a crash in between, the
//! next start compares the two again.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use cluster_compat::file::AtomicFile;
use cluster_compat::types::Cid;
use gostore::Fingerprint;
use serde::{Deserialize, Serialize};

use super::Error;

const NAME: &str = "go-datastore.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The digest of the datastore's file list in hexadecimal. While it stays the same, the
    /// datastore is not opened.
    fingerprint: String,
    /// The Go peer's heads, or `None` if the datastore could not be read.
    heads: Option<Vec<String>>,
    /// Whether the database has the Go peer's history. If not, the operator has chosen another
    /// pinset.
    pub(super) is_taken_over: bool,
}

impl Record {
    pub(super) fn new(
        fingerprint: &Fingerprint,
        heads: Option<&[Cid]>,
        is_taken_over: bool,
    ) -> Self {
        Self {
            fingerprint: hex::encode(fingerprint.digest),
            heads: heads.map(texts),
            is_taken_over,
        }
    }

    pub(super) fn path(config_directory: &Path) -> PathBuf {
        config_directory.join(NAME)
    }

    pub(super) fn has_fingerprint(&self, fingerprint: &Fingerprint) -> bool {
        self.fingerprint == hex::encode(fingerprint.digest)
    }

    /// Returns whether the Go peer had these heads, or `None` if that is unknown.
    pub(super) fn has_heads(&self, heads: &[Cid]) -> Option<bool> {
        self.heads
            .as_ref()
            .map(|recorded| *recorded == texts(heads))
    }

    /// Reads the record, if there is one. Performs blocking I/O.
    pub(super) fn read(config_directory: &Path) -> Result<Option<Self>, Error> {
        let path = Self::path(config_directory);
        let record = match std::fs::read(&path) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.and_then(|json| Ok(serde_json::from_slice(&json)?)),
        };
        record.map_err(|cause| {
            Error::Other(format!(
                "cannot read {}: {cause}. Delete the file",
                path.display()
            ))
        })
    }

    /// Replaces the file atomically and durably. Performs blocking I/O.
    pub(super) fn write(&self, config_directory: &Path) -> Result<(), Error> {
        let path = Self::path(config_directory);
        let written = AtomicFile::create(&path).and_then(|mut file| {
            writeln!(file, "{}", serde_json::to_string_pretty(self)?)?;
            file.commit()
        });
        written.map_err(|cause| Error::Other(format!("cannot write {}: {cause}", path.display())))
    }
}

fn texts(heads: &[Cid]) -> Vec<String> {
    heads.iter().map(Cid::to_string).collect()
}

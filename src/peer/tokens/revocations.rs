//! Keeps the ids of revoked tokens in a file outside the database.
//!
//! A peer's database can be cleaned, lost or replaced by an older copy. If no other member had
//! heard of a revocation by then, the token would become valid again. The file grants nothing, so
//! it does no harm if the peer joins another cluster.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cluster_types::file::AtomicFile;
use cluster_types::go::time::Time;
use tracing::warn;
use wire::tokens::Record;

use super::OpenError;
use super::set::{MAX_MERGED, TokenSet};

const FILE: &str = "revoked-tokens.json";

/// The revocations that this peer has known.
pub(super) struct Revocations {
    path: PathBuf,
    /// The time of each revocation, by token id.
    times: BTreeMap<String, Time>,
    is_saved: bool,
}

impl Revocations {
    /// Reads the file in the configuration directory, if there is one. Performs blocking I/O.
    pub(super) fn load(directory: &Path) -> Result<Self, OpenError> {
        let path = directory.join(FILE);
        let times = read(&path).map_err(|cause| OpenError::Revocations {
            path: path.clone(),
            cause,
        })?;

        Ok(Self {
            path,
            times,
            is_saved: true,
        })
    }

    /// Marks those of `records` as revoked whose revocation is known.
    pub(super) fn apply(&self, records: &mut [Record]) {
        for Record { token, .. } in records {
            token.revoked_at = token.revoked_at.or(self.times.get(&token.id).copied());
        }
    }

    /// Adds the revocations of a token set. A file that cannot be written must not prevent a
    /// revocation, so the next call tries again. Performs blocking I/O.
    pub(super) fn record(&mut self, set: &TokenSet) {
        for Record { token, .. } in set.records() {
            if let Some(at) = token.revoked_at {
                let is_new = self.times.insert(token.id.clone(), at).is_none();
                self.is_saved &= !is_new;
            }
        }
        if self.is_saved {
            return;
        }

        self.forget_surplus(set);
        match self.save() {
            Ok(()) => self.is_saved = true,
            Err(cause) => warn!(
                target: "cluster",
                "cannot write {}, so only the database has the latest revocations: {cause}",
                self.path.display()
            ),
        }
    }

    /// Keeps at most [`MAX_MERGED`] revocations. The oldest ones that `set` lacks go first.
    fn forget_surplus(&mut self, set: &TokenSet) {
        if self.times.len() <= MAX_MERGED {
            return;
        }

        let mut all = Vec::from_iter(std::mem::take(&mut self.times));
        all.sort_by_key(|(id, at)| (set.get(id).is_some(), *at));
        self.times = all.into_iter().rev().take(MAX_MERGED).collect();
    }

    fn save(&self) -> io::Result<()> {
        let mut file = AtomicFile::create_private(&self.path)?;
        serde_json::to_writer_pretty(&mut file, &self.times)?;
        file.commit()
    }
}

fn read(path: &Path) -> io::Result<BTreeMap<String, Time>> {
    match std::fs::read(path) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
        json => Ok(serde_json::from_slice(&json?)?),
    }
}

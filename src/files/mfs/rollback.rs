//! Finds and brings back the files that MFS has lost in a return to an older disk image.
//!
//! They are in the *rival*: the newest pinned root of this MFS from which the current root is not
//! known to descend. A rival is not restored by itself, because the return may have been
//! deliberate.

use std::collections::HashMap;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::go::query::escape;
use cluster_types::{Cid, parse_cid};
use peer::ipfs::daemons::daemon_error;
use placement::read_mfs_root;
use serde::de::IgnoredAny;
use tokio::time::timeout;
use tracing::warn;

use super::MfsReplicator;
use super::directories::{is_directory, list};

/// How long the comparison with a rival may take before the rival is reported anyway.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(3);

/// The end of the new name of a file that is in the way of a restored one.
const DISPLACED_SUFFIX: &str = ".before-restore";

/// A rival, and its ordinal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rival {
    pub(super) root: Cid,
    pub(super) ordinal: i64,
}

/// An entry of a rival that MFS lacks.
struct MissingEntry {
    path: String,
    hash: String,
    /// The path to which MFS's own entry must move, if it has one of that name.
    displaced_to: Option<String>,
}

impl MfsReplicator {
    /// Returns a pinned root with files that this MFS may have lost.
    pub(crate) fn lost_root(&self) -> Option<Cid> {
        let progress = self.progress.lock();
        progress
            .reported
            .filter(|it| progress.rival == Some(*it))
            .map(|it| it.root)
    }

    /// Reports the rival, unless MFS has all its files. That is usual after a crash during a write.
    pub(super) async fn check_rival(&self) -> Result<()> {
        let Some(rival) = self.progress.lock().rival else {
            return Ok(());
        };
        let history = self.history()?.unwrap_or_default();
        if history.is_settled(rival.ordinal) {
            return Ok(());
        }

        let missing = timeout(COMPARISON_TIMEOUT, self.missing_entries(rival.root)).await;
        if matches!(missing, Ok(Ok(entries)) if entries.is_empty()) {
            return self.settle(rival.ordinal).await;
        }

        // Its predecessors must not take its place if the operator removes it.
        self.settle(rival.ordinal.saturating_sub(1)).await?;
        if self.progress.lock().reported.replace(rival) != Some(rival) {
            let root = rival.root;
            warn!(
                target: "cluster",
                "the daemon's MFS has become empty or may be older than its replicated root \
                 {root}, which stays pinned; get the files back with `ipfs-cluster-ctl ipfs \
                 restore-mfs {root}`, and then remove that pin"
            );
        }
        Ok(())
    }

    /// Records that the rivals up to an ordinal need no report.
    pub(super) async fn settle(&self, ordinal: i64) -> Result<()> {
        let _turn = self.turn.acquire().await;
        let mut history = self.history()?.unwrap_or_default();
        if !history.is_settled(ordinal) {
            history.settle(ordinal);
            self.save(&history).await?;
        }

        let reported = &mut self.progress.lock().reported;
        reported.take_if(|rival| rival.ordinal <= ordinal);
        Ok(())
    }

    /// Adds the files of an earlier root of this MFS to the current one. Nothing is overwritten: a
    /// file with other content gets a new name.
    pub(super) async fn merge(&self, root: Cid) -> Result<()> {
        for entry in self.missing_entries(root).await? {
            let path = escape(&entry.path);
            let mut commands = Vec::new();
            if let Some(new_path) = &entry.displaced_to {
                commands.push(format!("files/mv?arg={path}&arg={}", escape(new_path)));
            }
            commands.push(format!("files/cp?arg=/ipfs/{}&arg={path}", entry.hash));

            for command in commands {
                let result = self.ipfs.call::<IgnoredAny>(&command).await;
                result.map_err(|cause| {
                    let cause = daemon_error(cause);
                    Error::internal(format!("cannot restore {}: {cause}", entry.path))
                })?;
            }
        }
        Ok(())
    }

    /// Compares a root with the current one. Only the directories that differ are read.
    async fn missing_entries(&self, root: Cid) -> Result<Vec<MissingEntry>> {
        let mut missing = Vec::new();
        let current = read_mfs_root(&self.ipfs).await?;
        let mut directories = vec![(String::new(), root, current)];

        while let Some((parent, wanted, present)) = directories.pop() {
            let present = self.hashes_by_name(present).await?;
            for entry in list(&self.ipfs, wanted, false)
                .await
                .map_err(daemon_error)?
            {
                let path = format!("{parent}/{}", entry.name);
                let mut displaced_to = None;

                if let Some(own) = present.get(&entry.name) {
                    if *own == entry.hash {
                        continue;
                    }
                    if let Some((wanted, own)) = self.as_directories(&entry.hash, own).await? {
                        directories.push((path, wanted, Some(own)));
                        continue;
                    }
                    displaced_to = Some(format!("{parent}/{}", free_name(&entry.name, &present)));
                }

                missing.push(MissingEntry {
                    path,
                    hash: entry.hash,
                    displaced_to,
                });
            }
        }
        Ok(missing)
    }

    async fn hashes_by_name(&self, directory: Option<Cid>) -> Result<HashMap<String, String>> {
        let Some(directory) = directory else {
            return Ok(HashMap::new());
        };

        let entries = list(&self.ipfs, directory, false).await;
        let entries = entries.map_err(daemon_error)?.into_iter();
        Ok(entries.map(|entry| (entry.name, entry.hash)).collect())
    }

    /// Returns two hashes as CIDs, if both are directories.
    async fn as_directories(&self, first: &str, second: &str) -> Result<Option<(Cid, Cid)>> {
        let first = parse_cid(first).map_err(Error::internal)?;
        let second = parse_cid(second).map_err(Error::internal)?;

        for cid in [first, second] {
            let is_directory = is_directory(&self.ipfs, cid, false).await;
            if !is_directory.map_err(daemon_error)? {
                return Ok(None);
            }
        }
        Ok(Some((first, second)))
    }
}

/// Returns an unused name for a displaced entry.
fn free_name(name: &str, used: &HashMap<String, String>) -> String {
    let mut new_name = format!("{name}{DISPLACED_SUFFIX}");
    while used.contains_key(&new_name) {
        new_name += DISPLACED_SUFFIX;
    }
    new_name
}

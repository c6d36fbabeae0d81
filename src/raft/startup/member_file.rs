//! The member file, `raft-member.json`: what a peer remembers about its cluster outside the Raft
//! directory.
//!
//! The file outlives the directory, so a peer that lost the directory still knows which peers to
//! ask before it founds a cluster. The file and the directory also store the same generation
//! number. A directory with a lower number than the file has been restored from an older copy.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use cluster_types::file::AtomicFile;
use serde::{Deserialize, Serialize};
use state::consensus::Error;
use state::consensus::import::message;
use store::{Table, meta};
use tokio::time::Instant;
use tracing::warn;

use super::super::disk::WriteQueue;
use super::super::node::RaftNode;
use super::super::schema;
use crate::protocol::ClusterIdentity;

/// Name of the member file in the configuration directory.
pub(super) const NAME: &str = "raft-member.json";

/// Interval at which the membership is compared with the member file.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Interval at which a counter in the Raft directory and in the member file is incremented while
/// the log grows. If the directory is restored from a copy older than this interval, its lower
/// counter reveals that.
const GENERATION_EVERY: Duration = Duration::from_secs(10);

/// The content of `raft-member.json`, in which a peer remembers its cluster outside the Raft
/// directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MemberRecord {
    /// The cluster's id in hexadecimal.
    cluster: String,
    generation: u64,
    pub(super) members: Vec<PeerId>,
}

#[derive(Serialize, Deserialize)]
struct Json {
    cluster: String,
    generation: u64,
    members: Vec<String>,
}

impl MemberRecord {
    /// Reads the member file, if it exists. Performs blocking I/O.
    pub(super) fn read(path: &Path) -> Result<Option<Self>, Error> {
        let failed = |cause: String| {
            message(format!(
                "cannot read {}: {cause}. Delete the file; the peer writes a new one",
                path.display()
            ))
        };

        let json: Json = match std::fs::read(path) {
            Ok(bytes) => {
                serde_json::from_slice(&bytes).map_err(|cause| failed(cause.to_string()))?
            }
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(cause) => return Err(failed(cause.to_string())),
        };

        let members = json.members.iter().map(|id| {
            id.parse()
                .map_err(|_| failed(format!("{id:?} is not a peer id")))
        });
        Ok(Some(Self {
            members: members.collect::<Result<_, _>>()?,
            cluster: json.cluster,
            generation: json.generation,
        }))
    }

    /// Whether a Raft directory was restored from an older copy, judging by the cluster and
    /// generation number stored in it.
    pub(super) fn is_newer_than(&self, cluster: &ClusterIdentity, generation: u64) -> bool {
        cluster.id.is_some_and(|id| hex::encode(id) == self.cluster) && generation < self.generation
    }

    /// Replaces the member file atomically and durably. Performs blocking I/O.
    fn write(&self, path: &Path) -> io::Result<()> {
        let members = self.members.iter().map(PeerId::to_string).collect();
        let json = Json {
            cluster: self.cluster.clone(),
            generation: self.generation,
            members,
        };

        let mut file = AtomicFile::create(path)?;
        writeln!(file, "{}", serde_json::to_string_pretty(&json)?)?;
        file.commit()
    }
}

/// Returns the members of the cluster that the peer last belonged to, or `None` if it has no
/// readable member file. Performs blocking I/O.
pub fn recorded_members(config_directory: &Path) -> Option<Vec<PeerId>> {
    MemberRecord::read(&config_directory.join(NAME))
        .ok()
        .flatten()
        .map(|record| record.members)
}

/// Makes a stopped peer forget the cluster that it last belonged to, unless its Raft directory says
/// so too. Performs blocking I/O.
pub fn forget_members(config_directory: &Path) -> io::Result<()> {
    match std::fs::remove_file(config_directory.join(NAME)) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Keeps `raft-member.json`, the peer's record of its cluster, up to date.
pub(crate) struct Recorder {
    path: PathBuf,
    record: MemberRecord,
    writes: WriteQueue,
    has_failed: bool,
}

impl Recorder {
    /// Increments the generation number in the database and the member file. A copy of the Raft
    /// directory from before this start then has a lower number, and is recognised as outdated.
    pub(super) async fn start(
        path: PathBuf,
        record: Option<MemberRecord>,
        writes: WriteQueue,
    ) -> Self {
        let mut recorder = Self {
            path,
            record: record.clone().unwrap_or_default(),
            writes,
            has_failed: false,
        };

        if let Some(record) = record {
            recorder.save(record).await;
        }
        recorder
    }

    /// Rewrites the member file when the membership changes, and periodically while the log grows.
    /// Never returns.
    pub(crate) async fn run(mut self, local: Arc<RaftNode>) {
        let mut saved_at = Instant::now();
        let mut saved_index = None;

        loop {
            tokio::time::sleep(CHECK_EVERY).await;

            let metrics = local.metrics();
            let members: Vec<PeerId> = metrics
                .membership_config
                .nodes()
                .map(|(member, _)| member.0)
                .collect();

            // A new member first replays old memberships from before it joined, which must not be
            // recorded.
            let is_current = members.contains(&local.peer)
                && local.join_fence.is_reached_by(metrics.last_applied);
            if !is_current {
                continue;
            }
            let Some(id) = local.gate.cluster_id() else {
                continue;
            };

            let record = MemberRecord {
                cluster: hex::encode(id),
                generation: self.record.generation,
                members,
            };
            let is_due = saved_at.elapsed() >= GENERATION_EVERY;
            let has_changed = record != self.record && (is_due || !self.has_failed);
            if has_changed || (is_due && saved_index != metrics.last_log_index) {
                self.save(record).await;
                saved_at = Instant::now();
                saved_index = metrics.last_log_index;
            }
        }
    }

    /// Stores the next generation number in the database and then in the file, so that a crash in
    /// between does not make the directory look restored. A failure is only logged, because a peer
    /// must be able to start on a full disk.
    async fn save(&mut self, mut record: MemberRecord) {
        record.generation = record.generation.saturating_add(1);
        let path = self.path.clone();
        let generation = record.generation;
        let written = record.clone();

        let saved = async {
            self.writes
                .commit(move |t| {
                    // The start-up decision has made up for any entries that were lost.
                    t.delete(Table::Meta, meta::WAL_LOST)?;
                    schema::put_generation(t, generation)
                })
                .await?;
            tokio::task::spawn_blocking(move || written.write(&path))
                .await
                .map_err(message)?
                .map_err(message)
        };

        match saved.await {
            Ok(()) => {
                self.record = record;
                self.has_failed = false;
            }
            Err(cause) if !self.has_failed => {
                self.has_failed = true;
                warn!(target: "raft", "cannot update {}: {cause}", self.path.display());
            }
            Err(_) => {}
        }
    }
}

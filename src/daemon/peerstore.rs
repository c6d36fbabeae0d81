//! Saves the addresses of other peers to the peerstore file, for the next start.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::config::{Consensus, peerstore};
use net::Network;
use parking_lot::Mutex;
use peer::Cluster;
use tracing::error;

use super::RunArgs;

/// Interval between saves. The file is saved while the peer runs, so that a killed peer can find
/// the others again.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// Interval between saves in Raft mode, in which one missing address can keep a member from
/// reaching a quorum.
const RAFT_SAVE_EVERY: Duration = Duration::from_millis(500);

/// Delay before a follower first writes the peerstore file. Its remote configuration names the
/// peers that it needs, and a Go follower writes the file only at shutdown.
const FOLLOWER_DELAY: Duration = Duration::from_mins(5);

/// Writes the peerstore file. Clones share their state.
#[derive(Clone)]
pub(super) struct PeerstoreWriter {
    cluster: Cluster,
    network: Network,
    file: PathBuf,
    /// The lines that were last written to the peerstore file. The lock is held while the file is
    /// written.
    written: Arc<Mutex<Vec<String>>>,
}

impl PeerstoreWriter {
    pub(super) fn start(
        cluster: &Cluster,
        network: &Network,
        args: &RunArgs,
        tasks: &Tasks,
    ) -> Self {
        let file = args.config.peerstore_path();
        let follows = args.follows;
        let every = if args.config.consensus() == Some(Consensus::Raft) {
            RAFT_SAVE_EVERY
        } else {
            SAVE_EVERY
        };
        let writer = Self {
            cluster: cluster.clone(),
            network: network.clone(),
            file,
            written: Arc::default(),
        };

        let saving = writer.clone();
        tasks.spawn_until_stopped("peerstore", async move {
            // The first save happens as soon as the peer is ready. If all Raft members are killed
            // right after joining, the file is their only way to find each other.
            saving.cluster.ready().await;
            if follows {
                tokio::time::sleep(FOLLOWER_DELAY).await;
            }

            loop {
                let saving = saving.clone();
                // The join error is ignored. It occurs if the runtime is shutting down and no
                // longer runs the save.
                let _ = tokio::task::spawn_blocking(move || saving.save()).await;
                tokio::time::sleep(every).await;
            }
        });
        writer
    }

    /// Writes the peerstore file if it is missing or outdated, even if there are no addresses. Does
    /// nothing if the peer never became ready, because it has then learned no addresses. Performs
    /// blocking I/O.
    pub(super) fn save(&self) {
        if !self.cluster.is_ready() {
            return;
        }

        let lines = self.network.peerstore_lines();
        let mut written = self.written.lock();
        if lines == *written && self.file.exists() {
            return;
        }

        match peerstore::write(&self.file, &lines) {
            Ok(()) => *written = lines,
            Err(cause) => error!(target: "pstoremgr", "saving {}: {cause}", self.file.display()),
        }
    }
}

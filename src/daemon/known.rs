//! The peerstore file: where other peers are, for the next start.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::config::{Consensus, peerstore};
use net::Network;
use parking_lot::Mutex;
use peer::cluster::Cluster;
use tracing::error;

use super::RunArgs;

/// How often the file is brought up to date: a peer that is killed has to find the others again.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// The same in Raft mode, in which a member that misses one address may miss its quorum.
const RAFT_SAVE_EVERY: Duration = Duration::from_millis(500);

/// How long a follower runs before it first writes the file. Its template names the peers that it needs, and a Go follower
/// writes the file only when it stops.
const FOLLOWER_DELAY: Duration = Duration::from_mins(5);

/// What the file is written from. Clones share it.
#[derive(Clone)]
pub(super) struct KnownPeers {
    cluster: Cluster,
    network: Network,
    file: PathBuf,
    /// What was written last; taken while the file is written.
    written: Arc<Mutex<Vec<String>>>,
}

impl KnownPeers {
    pub(super) fn start(cluster: &Cluster, network: &Network, args: &RunArgs, tasks: &Tasks) -> Self {
        let (file, follows) = (args.config.peerstore_path(), args.follows);
        let every =
            if args.config.consensus() == Some(Consensus::Raft) { RAFT_SAVE_EVERY } else { SAVE_EVERY };
        let known =
            Self { cluster: cluster.clone(), network: network.clone(), file, written: Arc::default() };
        let saving = known.clone();
        tasks.spawn_until_stopped("peerstore", async move {
            // at once then: raft members that are all killed after their join have nothing else to find each other by
            saving.cluster.ready().await;
            if follows {
                tokio::time::sleep(FOLLOWER_DELAY).await;
            }
            loop {
                let saving = saving.clone();
                // a runtime that is shut down writes no more
                let _ = tokio::task::spawn_blocking(move || saving.save()).await;
                tokio::time::sleep(every).await;
            }
        });
        known
    }

    /// Writes the file if it has changed or is missing, even if it is empty. A peer that never was ready knows nothing new.
    /// Performs blocking I/O.
    pub(super) fn save(&self) {
        if !self.cluster.is_ready() {
            return;
        }
        let (lines, mut written) = (self.network.peerstore_lines(), self.written.lock());
        if lines == *written && self.file.exists() {
            return;
        }
        match peerstore::write(&self.file, &lines) {
            Ok(()) => *written = lines,
            Err(cause) => error!(target: "pstoremgr", "saving {}: {cause}", self.file.display()),
        }
    }
}

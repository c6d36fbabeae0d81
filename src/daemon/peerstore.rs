//! Saves the list of members and the addresses of other peers, for the next start.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::config::{Consensus, peerstore};
use members::SavedMember;
use net::Network;
use parking_lot::Mutex;
use requests::Cluster;
use tracing::error;

use super::{RunArgs, members_file};

/// Interval between saves. The file is saved while the peer runs, so that a killed peer can find
/// the others again.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// Interval between saves in Raft mode, in which one missing address can keep a member from
/// reaching a quorum.
const RAFT_SAVE_EVERY: Duration = Duration::from_millis(500);

/// Delay before a follower first writes the peerstore file. Its remote configuration names the
/// peers that it needs, and a Go follower writes the file only at shutdown.
const FOLLOWER_DELAY: Duration = Duration::from_mins(5);

/// Writes the peerstore file and the list of members. Clones share their state.
#[derive(Clone)]
pub(super) struct PeerstoreWriter {
    cluster: Cluster,
    network: Network,
    file: PathBuf,
    /// The lines that were last written to the peerstore file. The lock is held while the file is
    /// written.
    written: Arc<Mutex<Vec<String>>>,
    members_file: PathBuf,
    /// Like `written`, for the list of members.
    written_members: Arc<Mutex<Vec<SavedMember>>>,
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
            members_file: members_file::path(&args.config),
            written_members: Arc::default(),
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

    /// Writes the files that are outdated. Does nothing if the peer never became ready, because it
    /// has then learned no addresses. Performs blocking I/O.
    pub(super) fn save(&self) {
        if self.cluster.is_ready() {
            self.save_addresses();
            self.save_members();
        }
    }

    /// A peer that has always been alone needs no list.
    fn save_members(&self) {
        let members = self.cluster.membership().to_save();
        let mut written = self.written_members.lock();
        if members == *written || members.len() < 2 && !self.members_file.exists() {
            return;
        }

        match members_file::write(&self.members_file, &members) {
            Ok(()) => *written = members,
            Err(cause) => {
                error!(target: "pstoremgr", "saving {}: {cause}", self.members_file.display());
            }
        }
    }

    /// Writes a missing peerstore file too, even if there are no addresses.
    fn save_addresses(&self) {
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

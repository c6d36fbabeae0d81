//! The shutdown sequence of a peer.

use base::task::GRACE;
use peer::End;
use tracing::{error, info, warn};

use super::build::RunningPeer;
use super::consensus;

impl RunningPeer {
    /// Stops all components in order. All acknowledged writes are on disk afterwards.
    pub(super) async fn stop(self) {
        info!(target: "cluster", "shutting down Cluster");
        if let Some(node) = &self.node {
            node.begin_shutdown();
        }

        // The APIs stop first, so that clients cannot start new requests.
        self.apis.stop();
        // Event streams never end by themselves, so they are closed before waiting for the API
        // servers to stop.
        self.cluster.end_feeds();
        self.apis.join(GRACE).await;

        // The peerstore file is saved while the network still knows the addresses of the other
        // peers.
        self.peerstore_writer.save();

        let was_removed = self.cluster.end() == Some(End::Removed);
        let leaves = self.leaves && self.cluster.is_ready() && !was_removed;
        let mut has_left = leaves && consensus::leave(&*self.consensus, self.cluster.peer()).await;
        let is_unconfirmed = !has_left && (leaves || was_removed);
        if is_unconfirmed && let Some(raft) = &self.raft {
            has_left = raft.is_removal_confirmed().await;
            if !has_left {
                warn!(target: "cluster", "the cluster has not confirmed the removal of this peer, \
                    so it keeps its Raft state");
            }
        } else {
            has_left |= was_removed;
        }

        // Stopping the background jobs ends the pinset writes that this peer initiates, its alert
        // handling, and the delivery of pinset changes to the pin tracker.
        self.jobs.stop();
        self.jobs.join(GRACE).await;

        // Stopping the consensus commits the pending CRDT batch.
        if let Err(cause) = self.consensus.stop().await {
            error!(target: "cluster", "error stopping consensus: {cause}");
        }
        self.consensus_tasks.stop();
        self.consensus_tasks.join(GRACE).await;

        self.monitor_tasks.stop();
        self.monitor_tasks.join(GRACE).await;
        // Stopping the tracker also cancels its requests to the IPFS daemon.
        self.tracker_tasks.stop();
        self.tracker_tasks.join(GRACE).await;
        self.network_tasks.stop();
        self.network_tasks.join(GRACE).await;

        // Tracing stops late, so that it exports the spans of the shutdown.
        self.trace_tasks.stop();
        self.trace_tasks.join(GRACE).await;

        // The embedded IPFS node stops last, because the other components use it.
        if let Some(node) = self.node {
            node.stop().await;
        }

        drop((
            self.cluster,
            self.consensus,
            self.raft,
            self.peerstore_writer,
        ));

        // The write-ahead log is checkpointed explicitly, because a task may keep the database open
        // until the process exits. If the runtime is already shutting down, the next start replays
        // the log instead.
        let db = self.db.clone();
        let _ = tokio::task::spawn_blocking(move || db.checkpoint()).await;

        if has_left {
            let config = self.config;
            let db = self.db;
            if let Err(cause) =
                tokio::task::spawn_blocking(move || consensus::wipe(&config, db)).await
            {
                error!(target: "cluster", "cleaning consensus: {cause}");
            }
        }
    }
}

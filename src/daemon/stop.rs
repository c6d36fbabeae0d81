//! Stopping a peer: one function, in order, with the reasons.

use base::task::GRACE;
use peer::cluster::End;
use tracing::{error, info, warn};

use super::agreement;
use super::build::Running;

impl Running {
    /// Stops everything. Data that was acknowledged is on disk afterwards.
    pub(super) async fn stop(self) {
        info!(target: "cluster", "shutting down Cluster");
        // no client may begin more
        self.apis.stop();
        // who follows the events has a request that would never end
        self.cluster.end_feeds();
        self.apis.join(GRACE).await;
        // the addresses of others, while the swarm still knows them
        self.known_peers.save();
        let was_removed = self.cluster.end() == Some(End::Removed);
        let leaves = self.leaves && self.cluster.is_ready() && !was_removed;
        let mut is_out = leaves && agreement::leave(&*self.consensus, self.cluster.peer()).await;
        if let Some(raft) = self.raft.as_ref().filter(|_| !is_out && (leaves || was_removed)) {
            is_out = raft.is_removal_confirmed().await;
            if !is_out {
                warn!(target: "cluster", "the cluster has not confirmed the removal of this peer, so it keeps its Raft state");
            }
        } else {
            is_out |= was_removed;
        }
        // no more writes of our own: jobs, alerts, events to the tracker
        self.jobs.stop();
        self.jobs.join(GRACE).await;
        // what waits in a batch becomes a node
        if let Err(cause) = self.consensus.stop().await {
            error!(target: "cluster", "error stopping consensus: {cause}");
        }
        self.consensus_tasks.stop();
        self.consensus_tasks.join(GRACE).await;
        self.monitor_tasks.stop();
        self.monitor_tasks.join(GRACE).await;
        // requests to the daemon end with the operations that made them
        self.tracker_tasks.stop();
        self.tracker_tasks.join(GRACE).await;
        self.network_tasks.stop();
        self.network_tasks.join(GRACE).await;
        // what is left of the traces of all that
        self.trace_tasks.stop();
        self.trace_tasks.join(GRACE).await;
        // the daemon of all of the above
        if let Some(node) = self.node {
            node.stop().await;
        }
        drop((self.cluster, self.consensus, self.raft, self.known_peers));
        // a task may hold the database until the process ends; a runtime that is shut down leaves it to the next start
        let db = self.db.clone();
        let _ = tokio::task::spawn_blocking(move || db.checkpoint()).await;
        if is_out {
            let (config, db) = (self.config, self.db);
            if let Err(cause) = tokio::task::spawn_blocking(move || agreement::wipe(&config, db)).await {
                error!(target: "cluster", "cleaning consensus: {cause}");
            }
        }
    }
}

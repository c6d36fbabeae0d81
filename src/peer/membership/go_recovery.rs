//! Asks Go members to pin again what their daemons have lost.
//!
//! A Go peer that replays the history unpins everything that was ever removed and pinned again. By
//! itself it notices only after `pin_recover_interval`, and a garbage collection before that
//! deletes the content.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{PeerId, TrackerStatus};
use futures::TryStreamExt as _;
use net::rpc::{self, Call};
use net::{SharedNetwork, rpc::PROTOCOL};
use placement::Placement;
use state::consensus::Consensus;
use tokio::time::{Instant, sleep};
use tracing::{debug, info};
use wire::crdt_pb::SNAPSHOT_PROTOCOL;
use wire::msgpack::Writer;

use super::members::{MemberClient, REQUEST_TIMEOUT};
use crate::handles::Handles;

/// Maximum number of pins that one member is asked to recover in one round.
const MAX_PER_ROUND: usize = 1000;

/// Pause between two requests to recover a pin.
const RECOVER_PAUSE: Duration = Duration::from_millis(10);

/// A Go peer reads its whole pinset for each round, so a round is followed by this multiple of the
/// time that it took.
const IDLE_FACTOR: u32 = 20;

/// Watches the Go members of a CRDT cluster.
pub(crate) struct GoRecovery {
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    placement: Placement,
    members: Arc<MemberClient>,
}

impl GoRecovery {
    pub(crate) fn start(handles: &Handles, members: &Arc<MemberClient>) {
        if handles.config.follower_mode || handles.consensus.kind() != "crdt" {
            return;
        }

        let this = Self {
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
        };

        let every = handles.config.monitor_ping_interval.to_std();
        handles
            .tasks
            .spawn_until_stopped("recovering Go members", async move {
                loop {
                    sleep(every).await;
                    sleep(this.round().await * IDLE_FACTOR).await;
                }
            });
    }

    /// Checks each Go member once. Returns the time that those without lost pins took to say so.
    async fn round(&self) -> Duration {
        let is_go = |peer: &PeerId| {
            self.network.speaks(peer, PROTOCOL) && !self.network.speaks(peer, SNAPSHOT_PROTOCOL)
        };

        let mut spent = Duration::ZERO;
        let members = self.placement.membership().live_members();
        for peer in members.into_iter().filter(is_go) {
            let began = Instant::now();
            match self.recover(peer).await {
                Ok(0) => spent += began.elapsed(),
                Ok(n_pins) => {
                    info!(
                        target: "cluster",
                        "asked the Go peer {peer} to recover {n_pins} lost pins"
                    );
                }
                Err(cause) => {
                    debug!(target: "cluster", "cannot recover the lost pins of {peer}: {cause}");
                }
            }
        }
        spent
    }

    async fn recover(&self, peer: PeerId) -> Result<usize, rpc::Error> {
        let filter = wire::status::encode_filter(TrackerStatus::UNEXPECTEDLY_UNPINNED);
        let mut rows = self
            .members
            .request_list(peer, Call::StatusAll.method(), vec![filter]);

        let mut lost = Vec::new();
        while let Some(row) = rows.try_next().await?
            && lost.len() < MAX_PER_ROUND
        {
            let cid = wire::status::decode(&row, peer)?.cid;
            // A Go peer lists every direct pin as lost. Its own recovery pins those again.
            if matches!(self.consensus.pinset().get(&cid), Ok(Some(pin)) if pin.max_depth != 0) {
                lost.push(cid);
            }
        }
        drop(rows);

        for cid in &lost {
            let argument = Writer::one(|out| out.cid(cid));
            self.members
                .request(peer, Call::Recover, &argument, Some(REQUEST_TIMEOUT))
                .await?;
            sleep(RECOVER_PAUSE).await;
        }
        Ok(lost.len())
    }
}

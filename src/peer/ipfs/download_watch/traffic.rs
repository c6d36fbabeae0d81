//! Measures what has passed between the local daemon and some others since the last round.
//!
//! Bytes are counted rather than blocks, because one block can take a minute on a slow link.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::PeerId;
use futures::future::join_all;
use kubo::Traffic;
use tokio::time::Instant;
use tracing::debug;

/// The lowest rate that counts as a transfer. Pings and wants stay below it. At this rate, a block
/// of the default size takes the two minutes after which Kubo gives up sending it.
const MIN_BYTES_PER_SECOND: f64 = 2048.0;

/// What has passed over one connection during a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    /// This many bytes have arrived, and they are more than pings and wants.
    Receiving(u64),
    /// Blocks are being sent, or the daemon does not count its traffic.
    Busy,
    Quiet,
}

/// The counters at the last round.
#[derive(Default)]
pub(super) struct Meters {
    /// The traffic with each daemon. `None` if the local daemon has not told it.
    traffic: BTreeMap<PeerId, Option<Traffic>>,
    n_blocks_received: u64,
    read_at: Option<Instant>,
}

impl Meters {
    /// Returns the flows of those `daemons` that the last round has measured too.
    pub(super) async fn read(
        &mut self,
        ipfs: &kubo::Client,
        daemons: BTreeSet<PeerId>,
        n_blocks_received: u64,
    ) -> BTreeMap<PeerId, Flow> {
        let readings = daemons.into_iter().map(|daemon| async move {
            let traffic = ipfs.traffic_with(&daemon).await;
            if let Err(cause) = &traffic {
                debug!(target: "ipfshttp", "reading the traffic with {daemon}: {cause}");
            }
            (daemon, traffic.ok())
        });
        let now = Self {
            traffic: join_all(readings).await.into_iter().collect(),
            n_blocks_received,
            read_at: Some(Instant::now()),
        };

        let before = std::mem::replace(self, now);
        let daemons = self.traffic.keys();
        daemons
            .filter_map(|daemon| Some((*daemon, self.flow_since(&before, daemon)?)))
            .collect()
    }

    fn flow_since(&self, before: &Self, daemon: &PeerId) -> Option<Flow> {
        let readings = (before.traffic.get(daemon)?, self.traffic.get(daemon)?);
        let (Some(old), Some(new)) = readings else {
            // Any block may have come from this daemon, and the next one may be on its way.
            if self.n_blocks_received > before.n_blocks_received {
                return Some(Flow::Receiving(0));
            }
            return Some(Flow::Busy);
        };

        let span = self.read_at?.duration_since(before.read_at?);
        let min_bytes = (span.as_secs_f64() * MIN_BYTES_PER_SECOND) as u64;
        let n_received = new.n_bytes_received.saturating_sub(old.n_bytes_received);
        let n_sent = new.n_bytes_sent.saturating_sub(old.n_bytes_sent);

        Some(if n_received > min_bytes {
            Flow::Receiving(n_received)
        } else if n_sent > min_bytes {
            Flow::Busy
        } else {
            Flow::Quiet
        })
    }
}

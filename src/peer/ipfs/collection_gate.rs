//! The gate that every garbage collection of this peer's daemon must pass.
//!
//! A collector keeps only what the daemon has pinned. So the peer must first know the current
//! pinset ([`PinsetSync::missed_pins`]), and the daemon must then pin what that pinset needs
//! ([`Tracker::protect_all`]). No pin may depend on blocks that cannot be pinned yet
//! ([`ScatteredPins`]). Finally, no corrupt block may hide the links to blocks that no other replica
//! has ([`Tracker::corrupt_replicas`]).
//!
//! ```text
//!   REST API, proxy, other peers ─► Repos::gc_local ─┬─► CollectionGate
//!   the embedded node's own collections ─────────────┘
//! ```

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::api::phrases::GC_REFUSED;
use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, Pin};
use custody::Intent;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use members::PinsetSync;
use net::rpc::{self, Call};
use placement::Placement;
use state::consensus::Consensus;
use tokio::time::{Instant, sleep};
use tracker::{ReportedReplicas, Tracker, Unprotected};
use wire::replicas::{Position, encode_position};

use super::daemons::Daemons;
use super::scattered::ScatteredPins;
use crate::handles::Handles;
use crate::internal_error;
use crate::membership::members::MAX_CONCURRENT_REQUESTS;

/// The pauses between two attempts to pass.
const BACKOFF: Policy = Policy::new(Duration::from_millis(100), Duration::from_secs(2));

/// Timeout for a member's report. Without one, each of its pins is looked up in the daemon.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Decides whether this peer's daemon may collect garbage.
pub(crate) struct CollectionGate {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    rpc: rpc::Client,
    sync: Arc<PinsetSync>,
    placement: Placement,
    tracker: Tracker,
    scattered: ScatteredPins,
    n_permits: AtomicUsize,
}

/// Permission for one collection. It is held until the collection ends.
pub(crate) struct CollectionPermit<'a>(&'a CollectionGate);

/// Why an attempt to pass has failed.
enum Obstacle {
    /// The daemon is down, so it could not collect either.
    Unreachable(kubo::Error),
    /// A collection could delete needed content. The text says why, and what to do.
    Unsafe(String),
}

impl From<Unprotected> for Obstacle {
    fn from(cause: Unprotected) -> Self {
        match cause {
            Unprotected::Daemon(cause @ kubo::Error::Unreachable { .. }) => {
                Self::Unreachable(cause)
            }
            cause => Self::Unsafe(cause.to_string()),
        }
    }
}

impl CollectionGate {
    pub(crate) fn new(handles: &Handles, daemons: &Arc<Daemons>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            rpc: handles.rpc.clone(),
            sync: Arc::clone(&handles.sync),
            placement: handles.placement.clone(),
            tracker: handles.tracker.clone(),
            scattered: ScatteredPins::new(daemons, handles.placement.clone()),
            n_permits: AtomicUsize::new(0),
        })
    }

    /// Waits until a collection is safe. No attempt starts after `timeout`, but one that is running
    /// is not interrupted, because restoring many pins takes long.
    pub(crate) async fn pass(&self, timeout: Duration) -> Result<CollectionPermit<'_>> {
        let deadline = Instant::now() + timeout;
        let mut backoff = BACKOFF.start();

        while let Err(obstacle) = self.prepare().await {
            let pause = backoff.next_delay();
            match obstacle {
                Obstacle::Unreachable(cause) => return Err(internal_error(cause)),
                Obstacle::Unsafe(reason) if Instant::now() + pause > deadline => {
                    return Err(Error::internal(format!("{GC_REFUSED}: {reason}")));
                }
                Obstacle::Unsafe(_) => sleep(pause).await,
            }
        }

        self.n_permits.fetch_add(1, Ordering::Relaxed);
        Ok(CollectionPermit(self))
    }

    /// Like [`Self::pass`], for the embedded node. It also asks about a collection that this peer
    /// has requested, which has passed already.
    ///
    /// The future is boxed, or the root crate would compile every check again.
    pub(crate) fn pass_for_node(&self, timeout: Duration) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.n_permits.load(Ordering::Relaxed) > 0 {
                return Ok(());
            }
            self.pass(timeout).await.map(drop)
        })
    }

    async fn prepare(&self) -> Result<(), Obstacle> {
        // This can take long, so it comes before the steps whose results get outdated.
        for pin in Box::pin(self.tracker.corrupt_replicas()).await? {
            self.require_whole_replica(pin).await?;
        }

        let missed = Box::pin(self.sync.missed_pins()).await;
        let missed = missed.map_err(|cause| Obstacle::Unsafe(cause.message))?;

        let reported = self.reported_replicas().await;
        let mut unconfirmed = self.tracker.protect_all(&reported).await?;
        unconfirmed.extend(Box::pin(self.tracker.protect_missed(missed)).await?);

        match Box::pin(self.scattered.find(unconfirmed)).await {
            None => Ok(()),
            Some(cid) => Err(Obstacle::Unsafe(format!(
                "the pin {cid} has no replica yet, and may need unpinned blocks of several IPFS \
                 daemons. Wait for its download, which `ipfs-cluster-ctl status {cid}` shows, or \
                 give the content up with `ipfs-cluster-ctl pin rm {cid}`"
            ))),
        }
    }

    /// Fails unless some daemon has read a whole replica of a pin whose local one is corrupt.
    async fn require_whole_replica(&self, pin: Pin) -> Result<(), Obstacle> {
        let cid = pin.cid;
        let has_whole_replica = self
            .placement
            .replicas_suffice(&[pin], Intent::Supersede, Some(1), &mut HashSet::new())
            .await;
        if has_whole_replica {
            return Ok(());
        }

        Err(Obstacle::Unsafe(format!(
            "the IPFS daemon has a corrupt block of {cid} and may delete the blocks below it, and \
             no other replica has been found whole. Wait for the repair, which `ipfs-cluster-ctl \
             status {cid}` shows, or give the content up with `ipfs-cluster-ctl pin rm {cid}`"
        )))
    }

    /// Asks the other trusted members which of their replicas they confirm.
    async fn reported_replicas(&self) -> ReportedReplicas {
        let membership = self.placement.membership();
        let mut members = membership.live_members();
        members.retain(|peer| {
            *peer != self.peer && self.consensus.is_trusted(peer) && membership.is_online(peer)
        });

        let mut reports = stream::iter(members)
            .map(|peer| async move { (peer, self.unconfirmed_by(peer).await) })
            .buffer_unordered(MAX_CONCURRENT_REQUESTS);
        let mut reported = ReportedReplicas::default();
        while let Some((peer, unconfirmed)) = reports.next().await {
            if let Some(unconfirmed) = unconfirmed {
                reported.insert(peer, unconfirmed);
            }
        }
        reported
    }

    /// Returns the pins that a member does not confirm, or `None` if it has not listed them all.
    async fn unconfirmed_by(&self, peer: PeerId) -> Option<HashSet<Cid>> {
        let position = encode_position(&Position {
            heads: self.consensus.dag_heads().unwrap_or_default(),
            ..Position::default()
        });
        let reply = self
            .rpc
            .call(peer, Call::Health, position, Some(REPORT_TIMEOUT));
        let report = wire::health::decode(&reply.await.ok()?).ok()?;

        if !report.gap.is_empty() || !report.daemon_error.is_empty() {
            return None;
        }
        Some(report.unconfirmed?.iter().map(|pin| pin.cid).collect())
    }
}

impl Drop for CollectionPermit<'_> {
    fn drop(&mut self) {
        self.0.n_permits.fetch_sub(1, Ordering::Relaxed);
    }
}

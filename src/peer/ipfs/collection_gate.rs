//! The gate that every garbage collection of this peer's daemon must pass.
//!
//! A collector keeps only what the daemon has pinned. So the peer must first know the current
//! pinset ([`PinsetSync::missed_pins`]), and the daemon must then pin what that pinset needs
//! ([`Tracker::pin_needed`]). Of a DAG that cannot be pinned or has a corrupt block, the blocks
//! that are present are kept ([`BlockKeeper`]).
//!
//! ```text
//!   REST API, proxy, other peers ─► Repos::gc_local ─┬─► CollectionGate
//!   the embedded node's own collections ─────────────┘
//! ```

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::api::phrases::GC_REFUSED;
use cluster_types::backoff::Policy;
use cluster_types::{Cid, KeptBlocks, PeerId};
use custody::Intent;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use members::PinsetSync;
use net::rpc;
use parking_lot::Mutex;
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};
use tracker::{Possessed, ReportedReplicas, Tracker, UnpinnedDag, Unprotected};

use super::daemons::Daemons;
use super::kept_blocks::{BlockKeeper, Protection};
use crate::handles::Handles;
use crate::health::reports::GetReport;
use crate::membership::members::MAX_CONCURRENT_REQUESTS;

/// The pauses between two attempts to pass.
const BACKOFF: Policy = Policy::new(Duration::from_millis(100), Duration::from_secs(2));

/// Timeout for a member's report. Without one, each of its pins is looked up in the daemon.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Decides whether this peer's daemon may collect garbage.
pub struct CollectionGate {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    rpc: rpc::Client,
    sync: Arc<PinsetSync>,
    placement: Placement,
    tracker: Tracker,
    ipfs: kubo::Client,
    pub(super) keeper: BlockKeeper,
    /// Makes requested collections wait for each other.
    turn: Semaphore,
    /// The protection of the requested collection that is running. The lock is never held across
    /// an await.
    running: Mutex<Option<Protection>>,
}

/// Permission for one collection. It is held until the collection ends.
pub(crate) struct CollectionPermit<'a> {
    gate: &'a CollectionGate,
    pub(crate) kept: KeptBlocks,
    _turn: Result<SemaphorePermit<'a>, AcquireError>,
}

/// Why an attempt to pass has failed.
enum Obstacle {
    /// The daemon is down, so it could not collect either.
    Unreachable(kubo::Error),
    /// The daemon cannot pin, probably because it is collecting by itself.
    Busy(String),
    /// A collection could delete needed content. The text says why, and what to do.
    Unsafe(String),
}

impl From<Unprotected> for Obstacle {
    fn from(cause: Unprotected) -> Self {
        match cause {
            Unprotected::Daemon(cause @ kubo::Error::Unreachable { .. }) => {
                Self::Unreachable(cause)
            }
            Unprotected::Daemon(ref failure) if failure.is_busy() => Self::Busy(cause.to_string()),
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
            ipfs: handles.ipfs.clone(),
            keeper: BlockKeeper::new(handles, daemons),
            turn: Semaphore::new(1),
            running: Mutex::default(),
        })
    }

    /// Waits until earlier collections have ended, and for about `timeout` until this one is safe.
    pub(crate) async fn pass(&self, timeout: Duration) -> Result<CollectionPermit<'_>> {
        let turn = self.turn.acquire().await;
        let protection = self.protect(timeout).await?;

        let kept = protection.kept;
        *self.running.lock() = Some(protection);
        Ok(CollectionPermit {
            gate: self,
            kept,
            _turn: turn,
        })
    }

    /// Like [`Self::pass`], for the embedded node. Returns the DAGs that it must spare. The node
    /// also asks about a collection that this peer has requested, which has passed already.
    ///
    /// The future is boxed, or the root crate would compile every check again.
    pub fn pass_for_node(&self, timeout: Duration) -> BoxFuture<'_, Result<Vec<Cid>>> {
        Box::pin(async move {
            if let Some(protection) = &*self.running.lock() {
                return Ok(protection.roots.clone());
            }
            Ok(self.protect(timeout).await?.roots)
        })
    }

    /// No attempt starts after `timeout`, but one that is running is not interrupted, because
    /// restoring many pins takes long.
    async fn protect(&self, timeout: Duration) -> Result<Protection> {
        let deadline = Instant::now() + timeout;
        let mut backoff = BACKOFF.start();

        loop {
            let reason = match self.prepare().await {
                Ok(protection) => return Ok(protection),
                Err(Obstacle::Unreachable(cause)) => return Err(Error::internal(cause)),
                Err(Obstacle::Unsafe(reason)) => reason,
                Err(Obstacle::Busy(reason)) => {
                    let was_collecting = Box::pin(self.ipfs.outlast_collection()).await;
                    if was_collecting.map_err(Error::internal)? {
                        continue;
                    }
                    reason
                }
            };

            let pause = backoff.next_delay();
            if Instant::now() + pause > deadline {
                return Err(Error::internal(format!("{GC_REFUSED}: {reason}")));
            }
            sleep(pause).await;
        }
    }

    async fn prepare(&self) -> Result<Protection, Obstacle> {
        // This can take long, so it comes before the steps whose results get outdated.
        let mut dags = self.corrupt_last_replicas().await?;

        let missed = Box::pin(self.sync.missed_pins()).await;
        let missed = missed.map_err(|cause| Obstacle::Unsafe(cause.message))?;

        let reported = self.reported_replicas().await;
        dags.extend(Box::pin(self.tracker.pin_needed(&reported)).await?);
        dags.extend(Box::pin(self.tracker.pin_missed(missed)).await?);

        let protection = Box::pin(self.keeper.keep(dags)).await;
        protection.map_err(|cause| Obstacle::Unsafe(cause.to_string()))
    }

    /// Returns the pins whose local replica is corrupt, unless some daemon has read a whole one.
    async fn corrupt_last_replicas(&self) -> Result<Vec<UnpinnedDag>, Obstacle> {
        let mut dags = Vec::new();
        for pin in Box::pin(self.tracker.corrupt_replicas()).await? {
            let pins = std::slice::from_ref(&pin);
            let has_whole_replica = self
                .placement
                .replicas_suffice(pins, Intent::Supersede, Some(1), &mut HashSet::new())
                .await;

            if !has_whole_replica {
                dags.push(UnpinnedDag {
                    pin,
                    possessed: Possessed::LastReplica,
                    lacks_space: false,
                });
            }
        }
        Ok(dags)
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
        let request = GetReport(self.consensus.dag_heads().unwrap_or_default());
        let report = self
            .rpc
            .send(peer, &request, Some(REPORT_TIMEOUT))
            .await
            .ok()?;

        if !report.gap.is_empty() || !report.daemon_error.is_empty() {
            return None;
        }
        Some(report.unconfirmed.iter().map(|pin| pin.cid).collect())
    }
}

impl CollectionPermit<'_> {
    /// Makes the embedded node spare further DAGs.
    pub(super) fn spare(&self, roots: &[Cid]) {
        if let Some(protection) = &mut *self.gate.running.lock() {
            protection.roots.extend(roots);
        }
    }
}

impl Drop for CollectionPermit<'_> {
    fn drop(&mut self) {
        self.gate.running.lock().take();
    }
}

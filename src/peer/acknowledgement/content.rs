//! Waits until enough daemons have the content of a new pin.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{PeerId, Pin, TrackerStatus};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use placement::Placement;
use state::consensus::Consensus;
use tokio::time::{Instant, sleep};

use crate::handles::Handles;
use crate::membership::members::MemberClient;

/// Maximum number of peers that one write watches.
const MAX_WATCHED: usize = 8;

/// The pauses between two questions about a peer's replica.
const POLL: Policy = Policy::new(Duration::from_millis(5), Duration::from_millis(500));

/// Interval at which a peer is asked how far its download has got, and the timeout of that call.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// For this long, a peer may still report the failure of an earlier attempt.
const OLD_FAILURE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct ContentWatch {
    consensus: Arc<dyn Consensus>,
    placement: Placement,
    members: Arc<MemberClient>,
}

impl ContentWatch {
    pub(super) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Self {
        Self {
            consensus: Arc::clone(&handles.consensus),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
        }
    }

    /// Adds the peers that confirm a replica to `holders`, until those have `n_needed` daemons.
    /// Returns `false` once each other peer has failed, or has made no progress for `idle_timeout`.
    pub(super) async fn wait_for_replicas(
        &self,
        pin: &Pin,
        holders: &mut Vec<PeerId>,
        n_needed: usize,
        idle_timeout: Duration,
    ) -> bool {
        if self.n_daemons(holders) >= n_needed {
            return true;
        }

        // Each peer is watched alone, so that a silent one delays nothing.
        let mut watches: FuturesUnordered<_> = self
            .candidates(pin, holders)
            .into_iter()
            .map(|peer| self.watch(peer, pin, idle_timeout))
            .collect();
        while let Some(holder) = watches.next().await {
            holders.extend(holder);
            if self.n_daemons(holders) >= n_needed {
                return true;
            }
        }
        false
    }

    fn n_daemons(&self, peers: &[PeerId]) -> usize {
        peers.len() - self.placement.view().later_twins(peers).len()
    }

    /// Returns the online peers that are to store a pin, the trusted ones first.
    fn candidates(&self, pin: &Pin, holders: &[PeerId]) -> Vec<PeerId> {
        let membership = self.placement.membership();
        let mut peers = if pin.is_pin_everywhere() {
            membership.members()
        } else {
            pin.allocations.clone().unwrap_or_default()
        };

        peers.retain(|peer| !holders.contains(peer) && membership.is_online(peer));
        peers.sort_by_key(|peer| (!self.consensus.is_trusted(peer), *peer));
        peers.dedup();
        peers.truncate(MAX_WATCHED);
        peers
    }

    /// Returns `peer` once it has a replica, or `None` if it fails or stalls.
    async fn watch(&self, peer: PeerId, pin: &Pin, idle_timeout: Duration) -> Option<PeerId> {
        tokio::select! {
            biased;
            has_replica = self.poll_replica(peer, pin) => has_replica.then_some(peer),
            () = self.until_idle(peer, pin, idle_timeout) => None,
        }
    }

    async fn poll_replica(&self, peer: PeerId, pin: &Pin) -> bool {
        let began_at = Instant::now();
        let mut backoff = POLL.start();
        loop {
            let Some((_, evidence)) = self.placement.evidence_of(pin.cid, &[peer]).await.pop()
            else {
                return false;
            };

            // An untrusted peer is believed, as it is when it receives the blocks of an upload.
            let evidence = evidence.about(pin);
            if evidence.replica.counts() || evidence.status == TrackerStatus::PINNED {
                return true;
            }

            let has_failed = evidence.status == TrackerStatus::PIN_ERROR
                || evidence.status == TrackerStatus::CLUSTER_ERROR;
            if has_failed && began_at.elapsed() >= OLD_FAILURE_TIMEOUT {
                return false;
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Resolves when a peer has fetched no further block of a pin for `idle_timeout`.
    async fn until_idle(&self, peer: PeerId, pin: &Pin, idle_timeout: Duration) {
        let mut n_blocks = 0;
        let mut progress_at = Instant::now();
        while progress_at.elapsed() < idle_timeout {
            sleep(PROGRESS_EVERY).await;

            if let Some(n_fetched) = self.n_fetched_blocks(peer, pin).await
                && n_fetched > n_blocks
            {
                n_blocks = n_fetched;
                progress_at = Instant::now();
            }
        }
    }

    async fn n_fetched_blocks(&self, peer: PeerId, pin: &Pin) -> Option<u64> {
        // A Go peer cannot be asked, and would log each question.
        if self.members.is_go_peer(&peer) {
            return None;
        }

        let asked = self.members.progress_on(peer, pin.cid, PROGRESS_EVERY);
        asked.await.map(|(n_blocks, _)| n_blocks)
    }
}

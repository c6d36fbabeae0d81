//! Waits until enough daemons have the content of a new pin.
//!
//! A peer has it once it reports a replica, or has given a receipt for the new blocks. The wait for
//! a peer has no timeout. It ends if that peer goes offline, or tries the pin and fails.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, Pin, PinOptions, TrackerStatus};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use placement::Placement;
use state::consensus::Consensus;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use wire::replicas::{Evidence, Reason};

use super::new_blocks::NewBlocks;
use super::push::BlockPusher;
use super::{Content, LAG_TIMEOUT};
use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;
use crate::membership::members::MemberClient;
use crate::pins::allocate::PinAllocator;

/// Maximum number of peers that one write watches.
const MAX_WATCHED: usize = 8;

/// The pauses between two questions about a peer's replica.
const POLL: Policy = Policy::new(Duration::from_millis(2), Duration::from_millis(500));

/// How long the other peers may take to download the content before its blocks are sent to one.
const PUSH_AFTER: Duration = Duration::from_millis(100);

/// Interval at which a peer with a queued pin is asked to start it, and the timeout of that call.
const EXPEDITE_EVERY: Duration = Duration::from_secs(2);

/// Interval at which the receiver of blocks is checked for an outage.
const ONLINE_CHECK_EVERY: Duration = Duration::from_secs(1);

/// For this long, a peer may still report the failure of an earlier attempt.
const OLD_FAILURE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long the peers may take to learn of an upload that needs its first replica. Its pin may wait
/// in a batch.
const FIRST_REPLICA_LAG_TIMEOUT: Duration = Duration::from_mins(10);

/// What a peer is doing about a pin.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Its pinset does not allocate the pin to it.
    Unaware,
    Queued,
    Fetching,
    /// It has not responded in time.
    Unknown,
    Failed,
    Stored,
}

impl Stage {
    fn of(evidence: &Evidence) -> Self {
        match evidence.status {
            _ if evidence.replica.counts() => Self::Stored,
            _ if evidence.reason == Reason::TimedOut => Self::Unknown,
            // An untrusted peer is believed, as it is when it receives the blocks of an upload.
            TrackerStatus::PINNED => Self::Stored,
            TrackerStatus::PIN_QUEUED => Self::Queued,
            TrackerStatus::PINNING => Self::Fetching,
            TrackerStatus::PIN_ERROR | TrackerStatus::CLUSTER_ERROR => Self::Failed,
            _ => Self::Unaware,
        }
    }
}

pub(super) struct ContentWatch {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    placement: Placement,
    members: Arc<MemberClient>,
    allocator: Arc<PinAllocator>,
    daemons: Arc<Daemons>,
    pusher: BlockPusher,
}

impl ContentWatch {
    pub(super) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        allocator: &Arc<PinAllocator>,
        daemons: &Arc<Daemons>,
    ) -> Self {
        Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            allocator: Arc::clone(allocator),
            daemons: Arc::clone(daemons),
            pusher: BlockPusher::new(handles),
        }
    }

    /// Returns the first peer that confirms a replica, or `None` once each has failed.
    pub(super) async fn first_holder(&self, pin: &Pin) -> Option<PeerId> {
        let candidates = self.candidates(pin, &[]);
        self.first_of(&candidates, pin, FIRST_REPLICA_LAG_TIMEOUT)
            .await
    }

    /// Returns whether two daemons have some content, or `false` once each other peer has failed.
    pub(super) async fn is_on_two_machines(&self, mut content: Content<'_>) -> bool {
        let pin = content.pin;
        if content.holders.is_empty() {
            let candidates = self.candidates(pin, &[]);
            let first = self.first_of(&candidates, pin, LAG_TIMEOUT).await;
            content.holders.extend(first);
        }
        if self.n_daemons(&content.holders) >= 2 {
            return true;
        }
        let Some(&holder) = content.holders.first() else {
            return false;
        };

        let candidates = self.candidates(pin, &content.holders);
        let has_replica = self.first_of(&candidates, pin, LAG_TIMEOUT);
        let mut has_replica = pin!(has_replica.map(|found| found.is_some()));
        let mut has_blocks = pin!(self.push_to_one(&candidates, holder, &content));
        let is_confirmed = tokio::select! {
            biased;
            is_confirmed = &mut has_replica => is_confirmed || has_blocks.await,
            is_confirmed = &mut has_blocks => is_confirmed || has_replica.await,
        };

        // Only now has a peer that downloads the blocks failed.
        let is_stand_in_due = !is_confirmed && self.has_downloader(&candidates);
        is_confirmed || is_stand_in_due && self.push_to_stand_in(holder, &content).await
    }

    /// Returns whether one of `peers` gives no receipt for blocks, and must download them.
    fn has_downloader(&self, peers: &[PeerId]) -> bool {
        let downloads = |peer: &PeerId| *peer == self.peer || self.members.is_go_peer(peer);
        peers.iter().any(downloads)
    }

    fn n_daemons(&self, peers: &[PeerId]) -> usize {
        peers.len() - self.placement.view().later_twins(peers).len()
    }

    /// Returns the online peers that are to store a pin on other daemons than those of `holders`,
    /// the trusted ones first.
    fn candidates(&self, pin: &Pin, holders: &[PeerId]) -> Vec<PeerId> {
        let membership = self.placement.membership();
        let view = self.placement.view();
        let mut peers = if pin.is_pin_everywhere() {
            membership.members()
        } else {
            pin.allocations.clone().unwrap_or_default()
        };

        peers.retain(|peer| !holders.contains(peer) && !view.has_twin_among(peer, holders));
        peers.retain(|peer| membership.is_online(peer));
        peers.sort_by_key(|peer| (!self.consensus.is_trusted(peer), *peer));
        peers.dedup();
        peers.truncate(MAX_WATCHED);
        peers
    }

    /// Returns the first of `peers` that confirms a replica.
    async fn first_of(&self, peers: &[PeerId], pin: &Pin, lag_timeout: Duration) -> Option<PeerId> {
        // Each peer is watched alone, so that a silent one delays nothing.
        let mut watches: FuturesUnordered<_> = peers
            .iter()
            .map(|peer| self.watch(*peer, pin, lag_timeout))
            .collect();

        while let Some(holder) = watches.next().await {
            if holder.is_some() {
                return holder;
            }
        }
        None
    }

    /// Returns `peer` once it has a replica, or `None` if it fails.
    async fn watch(&self, peer: PeerId, pin: &Pin, lag_timeout: Duration) -> Option<PeerId> {
        let mut backoff = POLL.start();
        let mut worked_at = Instant::now();
        let mut expedited_at: Option<Instant> = None;
        loop {
            // A peer that is offline is reported as failed.
            let (_, evidence) = self.placement.evidence_of(pin.cid, &[peer]).await.pop()?;
            let stage = Stage::of(&evidence.about(pin));
            match stage {
                Stage::Stored => return Some(peer),
                Stage::Queued | Stage::Fetching => worked_at = Instant::now(),
                Stage::Failed if worked_at.elapsed() >= OLD_FAILURE_TIMEOUT => return None,
                Stage::Unaware | Stage::Unknown if worked_at.elapsed() >= lag_timeout => {
                    return None;
                }
                Stage::Failed | Stage::Unaware | Stage::Unknown => {}
            }

            let is_due = expedited_at.is_none_or(|at| at.elapsed() >= EXPEDITE_EVERY);
            if stage == Stage::Queued && is_due {
                expedited_at = Some(Instant::now());
                self.expedite(peer, pin.cid).await;
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn expedite(&self, peer: PeerId, cid: Cid) {
        // A Go peer cannot be asked, and would log each question.
        if self.members.is_go_peer(&peer) {
            return;
        }

        let asked = timeout(EXPEDITE_EVERY, Box::pin(self.daemons.expedite(peer, cid)));
        if let Ok(Err(cause)) = asked.await {
            debug!(target: "cluster", "{peer} keeps {cid} in its queue: {cause}");
        }
    }

    /// Sends the new blocks from the daemon of `holder` to one of `peers` after the other, and
    /// then to a stand-in. Returns whether one has confirmed them.
    async fn push_to_one(&self, peers: &[PeerId], holder: PeerId, content: &Content<'_>) -> bool {
        // A new version has few new blocks, but a daemon that pins it may walk the whole DAG.
        if !peers.is_empty() && content.earlier.is_none() {
            sleep(PUSH_AFTER).await;
        }

        for &peer in peers.iter().filter(|peer| **peer != self.peer) {
            if self.push(peer, holder, content).await {
                return true;
            }
        }

        !self.has_downloader(peers) && self.push_to_stand_in(holder, content).await
    }

    async fn push_to_stand_in(&self, holder: PeerId, content: &Content<'_>) -> bool {
        match self.stand_in(content).await {
            Some(peer) => self.push(peer, holder, content).await,
            None => false,
        }
    }

    /// Chooses a peer that keeps the second copy until the pin's own peers have it, or are replaced.
    async fn stand_in(&self, content: &Content<'_>) -> Option<PeerId> {
        let pin = content.pin;
        let allocated = pin.allocations.as_deref().unwrap_or_default();
        if allocated.len() < 2 {
            return None;
        }

        let view = self.placement.view();
        let mut excluded = self.placement.membership().members();
        excluded.retain(|peer| {
            content.holders.contains(peer)
                || allocated.contains(peer)
                || view.has_twin_among(peer, &content.holders)
                || !self.consensus.is_trusted(peer)
                || self.members.is_go_peer(peer)
        });

        let options = PinOptions {
            replication_factor_min: 1,
            replication_factor_max: 1,
            user_allocations: None,
            ..pin.options.clone()
        };
        let chosen = Box::pin(self.allocator.allocate_blocks(&options, &excluded)).await;
        chosen.ok()?.first().copied()
    }

    /// Returns whether `peer` has confirmed the new blocks before it has gone offline.
    async fn push(&self, peer: PeerId, holder: PeerId, content: &Content<'_>) -> bool {
        let pinset = self.consensus.pinset();
        let blocks = NewBlocks::new(&self.daemons, pinset, &self.placement, holder, content);
        let pushed = tokio::select! {
            biased;
            () = self.until_offline(&peer) => return false,
            pushed = Box::pin(self.pusher.push(peer, blocks)) => pushed,
        };

        if let Err(cause) = &pushed {
            debug!(target: "cluster", "sending {} to {peer}: {cause}", content.pin.cid);
        }
        pushed.is_ok()
    }

    async fn until_offline(&self, peer: &PeerId) {
        while self.placement.membership().is_online(peer) {
            sleep(ONLINE_CHECK_EVERY).await;
        }
    }
}

//! Waits until enough daemons have the content of a new pin.
//!
//! A peer has it once it reports a replica, or has given a receipt for the new blocks. The wait for
//! a peer that is downloading has no timeout. It ends if that peer goes offline, or tries the pin
//! and fails. But no write waits long for a peer that may never have the content:
//!
//! | peer | the wait for it |
//! | --- | --- |
//! | public in a private cluster | does not begin |
//! | full | ends when it refuses the blocks |
//! | untrusted | ends after [`UNTRUSTED_TIMEOUT`], because it can report anything |
//! | with a lower cluster | ends soon after it has not taken the blocks |
//! | a Go peer or a follower | does not last until its queue reaches the pin |

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, Pin, PinOptions, TrackerStatus};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use placement::Placement;
use state::consensus::Consensus;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;
use wire::replicas::{Evidence, Reason};

use super::new_blocks::NewBlocks;
use super::push::{BlockPusher, Pushed};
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

/// How long the untrusted peers together may delay a write.
const UNTRUSTED_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a peer that has not taken the blocks may show no sign of a download.
const DOWNLOAD_START_TIMEOUT: Duration = Duration::from_secs(5);

/// A pin that stays this long in the queue of a Go peer waits behind other downloads.
const GO_QUEUE_TIMEOUT: Duration = Duration::from_millis(100);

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

/// The state of the wait for one pin.
struct Wait<'a> {
    pin: &'a Pin,
    lag_timeout: Duration,
    /// When the wait for the untrusted peers ends, if it does.
    untrusted_deadline: Option<Instant>,
    /// How and when the transfer to each peer has ended. The lock is never held across an await.
    pushes: Mutex<BTreeMap<PeerId, (Pushed, Instant)>>,
}

impl Wait<'_> {
    fn on_pushed(&self, peer: PeerId, pushed: Pushed) {
        self.pushes.lock().insert(peer, (pushed, Instant::now()));
    }

    /// Returns how the transfer to a peer has ended, and how long ago.
    fn pushed_to(&self, peer: &PeerId) -> Option<(Pushed, Duration)> {
        let (pushed, at) = self.pushes.lock().get(peer).copied()?;
        Some((pushed, at.elapsed()))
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
        let wait = Wait {
            pin,
            lag_timeout: FIRST_REPLICA_LAG_TIMEOUT,
            untrusted_deadline: None,
            pushes: Mutex::default(),
        };
        self.first_of(&self.candidates(pin, &[]), &wait).await
    }

    /// Returns whether two daemons have some content, or `false` once each other peer has failed.
    pub(super) async fn is_on_two_machines(&self, mut content: Content<'_>) -> bool {
        let pin = content.pin;
        let mut wait = Wait {
            pin,
            lag_timeout: LAG_TIMEOUT,
            untrusted_deadline: Some(Instant::now() + UNTRUSTED_TIMEOUT),
            pushes: Mutex::default(),
        };
        if content.holders.is_empty() {
            let candidates = self.candidates(pin, &[]);
            let first = self.first_of(&candidates, &wait).await;
            content.holders.extend(first);
            wait.untrusted_deadline = Some(Instant::now() + UNTRUSTED_TIMEOUT);
        }
        if self.n_daemons(&content.holders) >= 2 {
            return true;
        }
        let Some(&holder) = content.holders.first() else {
            return false;
        };

        let candidates = self.candidates(pin, &content.holders);
        let has_replica = self.first_of(&candidates, &wait);
        let mut has_replica = pin!(has_replica.map(|found| found.is_some()));
        let mut has_blocks = pin!(self.push_to_one(&candidates, holder, &content, &wait));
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
        peers.retain(|peer| membership.is_online(peer) && !membership.is_too_old(peer));
        peers.retain(|peer| !self.placement.privacy().is_exposed(peer));
        peers.sort_by_key(|peer| (!self.consensus.is_trusted(peer), *peer));
        peers.dedup();
        peers.truncate(MAX_WATCHED);
        peers
    }

    /// Returns the first of `peers` that confirms a replica.
    async fn first_of(&self, peers: &[PeerId], wait: &Wait<'_>) -> Option<PeerId> {
        // Each peer is watched alone, so that a silent one delays nothing.
        let mut watches: FuturesUnordered<_> = peers
            .iter()
            .map(|peer| async move {
                tokio::select! {
                    biased;
                    holder = self.watch(*peer, wait) => holder,
                    () = self.until_out_of_time(peer, wait) => None,
                }
            })
            .collect();

        while let Some(holder) = watches.next().await {
            if holder.is_some() {
                return holder;
            }
        }
        None
    }

    /// Resolves when the time of an untrusted peer is up. Never resolves for a trusted one.
    async fn until_out_of_time(&self, peer: &PeerId, wait: &Wait<'_>) {
        match wait.untrusted_deadline {
            Some(deadline) if !self.consensus.is_trusted(peer) => sleep_until(deadline).await,
            _ => std::future::pending().await,
        }
    }

    /// Returns `peer` once it has the content, or `None` if it fails.
    async fn watch(&self, peer: PeerId, wait: &Wait<'_>) -> Option<PeerId> {
        let pin = wait.pin;
        let mut backoff = POLL.start();
        let mut worked_at = Instant::now();
        let mut queued_at: Option<Instant> = None;
        let mut expedited_at: Option<Instant> = None;
        let mut is_expedited = false;
        loop {
            // Only a response that follows the transfer shows that the peer has outlived it.
            let pushed = wait.pushed_to(&peer);

            // A peer that is offline is reported as failed.
            let (_, evidence) = self.placement.evidence_of(pin.cid, &[peer]).await.pop()?;
            let stage = Stage::of(&evidence.about(pin));
            match stage {
                Stage::Stored => return Some(peer),
                Stage::Queued | Stage::Fetching => worked_at = Instant::now(),
                Stage::Failed if worked_at.elapsed() >= OLD_FAILURE_TIMEOUT => return None,
                Stage::Unaware | Stage::Unknown if worked_at.elapsed() >= wait.lag_timeout => {
                    return None;
                }
                Stage::Failed | Stage::Unaware | Stage::Unknown => {}
            }

            let mut queued_for = Duration::ZERO;
            if stage == Stage::Queued {
                queued_for = queued_at.get_or_insert_with(Instant::now).elapsed();
                if expedited_at.is_none_or(|at| at.elapsed() >= EXPEDITE_EVERY) {
                    expedited_at = Some(Instant::now());
                    is_expedited = self.expedite(peer, pin.cid).await;
                }
            }

            let is_stuck = !is_expedited && queued_for >= DOWNLOAD_START_TIMEOUT;
            match pushed {
                Some((Pushed::Refused, _)) => return None,
                Some((Pushed::Delivered, _)) if queued_for >= GO_QUEUE_TIMEOUT => {
                    return Some(peer);
                }
                Some((Pushed::Failed, _)) if is_stuck => return None,
                // A lower cluster reports a download for as long as any of its peers tries.
                Some((Pushed::Failed, ago))
                    if ago >= DOWNLOAD_START_TIMEOUT && self.has_lower_cluster(&peer) =>
                {
                    return None;
                }
                _ => sleep(backoff.next_delay()).await,
            }
        }
    }

    fn has_lower_cluster(&self, peer: &PeerId) -> bool {
        let ping = self.placement.membership().last_ping(peer);
        ping.is_some_and(|ping| ping.lower_cluster().is_some())
    }

    /// Asks a peer to start a queued pin. Returns `false` if it cannot be asked, or refuses.
    async fn expedite(&self, peer: PeerId, cid: Cid) -> bool {
        // A Go peer would log each question.
        if self.members.is_go_peer(&peer) {
            return false;
        }

        let asked = timeout(EXPEDITE_EVERY, Box::pin(self.daemons.expedite(peer, cid)));
        if let Ok(Err(cause)) = asked.await {
            debug!(target: "cluster", "{peer} keeps {cid} in its queue: {cause}");
            return false;
        }
        true
    }

    /// Sends the new blocks from the daemon of `holder` to one of `peers` after the other, and
    /// then to a stand-in. Returns whether one has confirmed them.
    async fn push_to_one(
        &self,
        peers: &[PeerId],
        holder: PeerId,
        content: &Content<'_>,
        wait: &Wait<'_>,
    ) -> bool {
        // A second transfer would only slow down a Go peer that has the blocks of the upload.
        let mut others = Vec::new();
        let mut supplied = Vec::new();
        for &peer in peers.iter().filter(|peer| **peer != self.peer) {
            if self.members.is_go_peer(&peer) && content.receivers.contains(&peer) {
                wait.on_pushed(peer, Pushed::Delivered);
                supplied.push(peer);
            } else {
                others.push(peer);
            }
        }

        // Rust peers come first, because they give a receipt.
        others.sort_by_key(|peer| {
            (
                !self.consensus.is_trusted(peer),
                self.members.is_go_peer(peer),
            )
        });

        // A new version has few new blocks, but a daemon that pins it may walk the whole DAG.
        if !peers.is_empty() && content.earlier.is_none() {
            sleep(PUSH_AFTER).await;
        }
        if !others.is_empty() && self.first_of(&supplied, wait).await.is_some() {
            return true;
        }

        for peer in others {
            let pushed = tokio::select! {
                biased;
                () = self.until_out_of_time(&peer, wait) => Pushed::Failed,
                pushed = self.push(peer, holder, content) => pushed,
            };
            wait.on_pushed(peer, pushed);

            let is_confirmed = match pushed {
                Pushed::Confirmed => true,
                // A transfer to the next peer would compete with what this one still downloads.
                Pushed::Delivered => self.first_of(&[peer], wait).await.is_some(),
                Pushed::Refused | Pushed::Failed => false,
            };
            if is_confirmed {
                return true;
            }
        }

        !self.has_downloader(peers) && self.push_to_stand_in(holder, content).await
    }

    async fn push_to_stand_in(&self, holder: PeerId, content: &Content<'_>) -> bool {
        match self.stand_in(content).await {
            Some(peer) => self.push(peer, holder, content).await == Pushed::Confirmed,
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

    /// Sends the new blocks to `peer`, unless it goes offline first.
    async fn push(&self, peer: PeerId, holder: PeerId, content: &Content<'_>) -> Pushed {
        let pinset = self.consensus.pinset();
        let blocks = NewBlocks::new(&self.daemons, pinset, &self.placement, holder, content);
        let pushed = tokio::select! {
            biased;
            () = self.until_offline(&peer) => Pushed::Failed,
            pushed = Box::pin(self.pusher.push(peer, blocks)) => pushed,
        };

        // A Rust peer gives no receipt only if it has stopped before it has stored the blocks.
        if pushed == Pushed::Delivered && !self.members.is_go_peer(&peer) {
            return Pushed::Failed;
        }
        pushed
    }

    async fn until_offline(&self, peer: &PeerId) {
        while self.placement.membership().is_online(peer) {
            sleep(ONLINE_CHECK_EVERY).await;
        }
    }
}

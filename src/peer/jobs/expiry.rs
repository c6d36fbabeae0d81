//! Ends expired claims, and unpins the pins that have no other. Go: `cluster.go`, `StateSync`.
//!
//! Expiry deletes content based on one peer's pinset and clock. A peer therefore expires pins only
//! if it is in contact with a quorum of the members, has caught up with them, and its clock is not
//! ahead of theirs.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::ErrorKind;
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Party, PeerId, Pin, PinType, REVIEW_EXPIRY, REVIEW_KEY, REVIEW_SUCCESSOR,
};
use futures::{StreamExt as _, TryStreamExt as _};
use members::PinsetSync;
use net::monitor::Monitor;
use placement::{Placement, n_closer};
use state::consensus::Consensus;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::handles::Handles;
use crate::membership::PING;
use crate::membership::members::REQUEST_TIMEOUT;
use crate::pins::reader::PinReader;
use crate::writes::{Change, PinWriter, Request};

/// A member that has been offline for this long is left out when computing the majority that is
/// needed to expire pins.
const COUNTED_WHILE_OFFLINE: Duration = Duration::from_secs(24 * 3600);

/// Proof that this peer is in contact with a majority of the members and may expire pins.
struct Quorum {
    /// The other members whose clocks agree with this peer's.
    others: Vec<PeerId>,
    /// Pins for which one of the other members has a different version. They are not expired.
    differing: HashSet<Cid>,
}

/// Unpins expired pins.
pub(crate) struct Expiry {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    monitor: Monitor,
    placement: Placement,
    reader: Arc<PinReader>,
    writer: Arc<PinWriter>,
    sync: Arc<PinsetSync>,
    started_at: Instant,
}

impl Expiry {
    pub(crate) fn new(
        handles: &Handles,
        reader: &Arc<PinReader>,
        writer: &Arc<PinWriter>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            reader: Arc::clone(reader),
            writer: Arc::clone(writer),
            sync: Arc::clone(&handles.sync),
            started_at: Instant::now(),
        })
    }

    /// Unpins the expired pins that this peer is responsible for. Does nothing on a follower.
    pub(crate) async fn unpin_expired(&self) {
        if !self.config.follower_mode
            && let Err(cause) = self.try_unpin_expired(Time::now()).await
        {
            warn!(target: "cluster", "expired pins are kept for now: {cause}");
        }
    }

    async fn try_unpin_expired(&self, now: Time) -> Result<(), String> {
        let shared = self.reader.with_metadata(REVIEW_KEY, REVIEW_EXPIRY);
        let waiting = self.reader.with_metadata(REVIEW_KEY, REVIEW_SUCCESSOR);
        let mut pins = self.reader.expired(now).chain(shared).chain(waiting);
        let mut cached_quorum = None;

        while let Some(listed) = pins.try_next().await.map_err(|cause| cause.message)? {
            // The parts of a sharded pin are skipped here, because they are unpinned together with
            // its root (the meta pin).
            if matches!(listed.pin_type, PinType::Shard | PinType::ClusterDag)
                || !has_expired_claim(&listed, now)
            {
                continue;
            }

            let quorum = match &mut cached_quorum {
                Some(quorum) => quorum,
                None => cached_quorum.insert(Quorum::gather(self).await?),
            };
            let Some(due) = quorum.due_at(self, &listed, now) else {
                continue;
            };

            if listed.is_expired_at(due) {
                info!(
                    target: "cluster",
                    "Unpinning {}: pin expired at {}",
                    listed.cid,
                    listed.options.expire_at
                );
            }

            // The write reads the pin again behind a read barrier, because any member may have
            // edited it meanwhile.
            let request = Request::new(listed.cid, Party::users(), Change::Expire(due));
            if let Err(cause) = self.writer.apply(request).await
                && cause.kind != ErrorKind::NotFound
            {
                error!(target: "cluster", "unpinning expired {}: {cause}", listed.cid);
            }
        }
        Ok(())
    }

    /// Counts the expected peers that are not among the `members`. They count as offline since this
    /// peer's start.
    fn n_unmet(&self, members: &[PeerId]) -> usize {
        if self.started_at.elapsed() >= COUNTED_WHILE_OFFLINE {
            return 0;
        }

        let mut unmet = self.sync.expected_members();
        unmet.retain(|peer| {
            !members.contains(peer)
                && !self.placement.membership().is_removed(peer)
                && !self.placement.peers().is_drained(peer)
        });
        unmet.len()
    }

    /// Fails if the pinset may lack a change of an expiry that the quorum knows or has lost.
    async fn require_pinset(&self, others: &[PeerId]) -> cluster_api::Result<()> {
        // The members that no longer count must not delay the last one forever.
        if others.is_empty() {
            self.sync.require()?;
            return self.sync.require_no_loss();
        }

        Box::pin(self.sync.compare_now()).await;
        Box::pin(self.sync.require_current(others)).await
    }

    /// Returns whether a member is online, or has neither been offline for long nor been drained.
    fn counts_for_quorum(&self, peer: &PeerId) -> bool {
        let membership = self.placement.membership();
        let is_retired = membership
            .offline_for(peer)
            .is_some_and(|span| span >= COUNTED_WHILE_OFFLINE);
        !membership.is_missing(peer) || !is_retired && !self.placement.peers().is_drained(peer)
    }

    /// Returns whether a member is online and its latest ping is valid at `now`. A ping's expiry
    /// time comes from the sender's clock, so a peer whose clock is ahead sees all pings as
    /// expired.
    fn has_agreeing_clock(&self, peer: &PeerId, now: Time) -> bool {
        let ping = self.monitor.latest_of(PING, peer);
        !self.placement.membership().is_missing(peer)
            && ping.is_some_and(|ping| !ping.value.is_empty() && !ping.is_discarded_at(now))
    }
}

impl Quorum {
    async fn gather(expiry: &Expiry) -> Result<Self, String> {
        let membership = expiry.placement.membership();
        let now = Time::now();
        membership.refresh().await;

        let mut others = membership.members();
        let n_unmet = expiry.n_unmet(&others);
        others.retain(|peer| *peer != expiry.peer && expiry.counts_for_quorum(peer));
        let n_members = others.len() + n_unmet + 1;
        others.retain(|peer| expiry.has_agreeing_clock(peer, now));
        let n_agreeing = others.len() + 1;
        if n_agreeing * 2 <= n_members {
            return Err(format!(
                "only {n_agreeing} of {n_members} members are online with a clock that agrees with \
                 this one; check the clocks, and remove members that are gone for good with \
                 `ipfs-cluster-ctl peers rm <peer>`, and from `peer_addresses` and the peerstore \
                 file"
            ));
        }

        let required = expiry.require_pinset(&others).await;
        required.map_err(|cause| cause.message)?;
        if !expiry.consensus.is_caught_up().await {
            return Err("this peer has not caught up with the pinset".into());
        }

        let mut differing = HashSet::new();
        for peer in &others {
            let compared = tokio::time::timeout(REQUEST_TIMEOUT, expiry.consensus.differing(*peer))
                .await
                .map_err(|_| format!("{peer} does not respond"))?
                .map_err(|cause| format!("comparing the pinset with {peer}: {cause}"))?;
            // Comparing pinsets yields `None` for a Go peer, which does not support the comparison.
            differing.extend(compared.into_iter().flatten());
        }
        Ok(Self { others, differing })
    }

    /// If this peer should end expired claims now, returns the time by which they must have
    /// expired. The member whose id is closest to the CID acts first. Every other member waits
    /// twice `state_sync_interval` for each closer one.
    fn due_at(&self, expiry: &Expiry, pin: &Pin, now: Time) -> Option<Time> {
        let turn = expiry.config.state_sync_interval.0.saturating_mul(2);
        let delay = turn.saturating_mul(i64::from(n_closer(&pin.cid, &expiry.peer, &self.others)));
        let due = Time::from_unix_nanos(now.unix_nanos().saturating_sub(delay));

        if self.differing.contains(&pin.cid) || !has_expired_claim(pin, due) {
            return None;
        }
        Some(due)
    }
}

fn has_expired_claim(pin: &Pin, now: Time) -> bool {
    pin.claims().iter().any(|claim| claim.is_expired_at(now))
}

//! Whether this peer's pinset is current enough to audit it, or to delete the blocks that it does
//! not list.
//!
//! A peer cannot tell whether its database comes from a backup. So after each start it must compare
//! its pinset with that of one other trusted member, or pass a Raft read barrier. From then on it
//! only has to keep up with the peers that it can reach, so an offline CRDT member delays nothing.
//! A Raft member needs a barrier each time, because a quorum may be writing without it.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::PeerId;
use futures::{StreamExt as _, stream};
use net::rpc;
use tokio::time::{Instant, sleep, timeout};

use super::{
    Evidence, HEADS_TIMEOUT, LISTING_TIMEOUT, MAX_COMPARED_PINS, MAX_CONCURRENT, PAUSE_BOUNDS,
    PinsetSync,
};
use crate::reliance::{Freshness, PinsetUse};

/// Longest pause between two attempts to compare. A waiting collection must outlast it.
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// What one peer's response says about this peer's pinset.
enum Comparison {
    /// This peer has all changes of the other.
    Current,
    /// The other peer cannot be compared with, but it announces its heads.
    Announces,
    Open,
}

impl PinsetSync {
    /// Fails if the daemon of a `leaving` peer may have pins that this peer's pinset lacks. Another
    /// peer is asked for its changes by [`Self::catch_up`].
    pub async fn require_pins_of(&self, leaving: PeerId) -> Result<()> {
        if leaving == self.peer {
            return self.require(PinsetUse::Judge).await;
        }

        self.check(PinsetUse::Vouch)?;
        self.require_no_loss_on(leaving).await
    }

    /// Compares the pinset with that of the connected peers until one comparison succeeds. This
    /// does not wait for a collection to ask, because the others may be offline by then.
    pub async fn compare_after_start(&self) {
        let began = Instant::now();
        let mut announcing_since = BTreeMap::new();

        while self.freshness() == Freshness::Unknown {
            let is_current = if self.is_raft() {
                self.consensus.read_barrier().await.is_ok()
            } else {
                let is_alone =
                    self.membership.other_writers().is_empty() && !self.membership.is_isolated();
                is_alone || self.compare_with_neighbours(&mut announcing_since).await
            };
            if is_current {
                return self.mark_compared();
            }

            sleep((began.elapsed() / 8).clamp(PAUSE_BOUNDS[0], MAX_PAUSE)).await;
        }
    }

    /// Makes one further attempt at the first comparison, for a caller that cannot wait for the
    /// next round of [`Self::compare_after_start`].
    pub(super) async fn compare_now(&self) {
        let mut announcing_since = BTreeMap::new();
        let comparison = self.compare_with_neighbours(&mut announcing_since);
        if timeout(HEADS_TIMEOUT, comparison).await == Ok(true) {
            self.mark_compared();
        }
    }

    pub(super) fn mark_compared(&self) {
        let mut freshness = self.freshness.lock();
        if *freshness == Freshness::Unknown {
            *freshness = Freshness::Compared;
        }
    }

    pub(super) fn freshness(&self) -> Freshness {
        *self.freshness.lock()
    }

    /// Returns whether this is a Raft member without a leader that cannot have missed a write.
    pub(super) async fn needs_no_barrier(&self) -> bool {
        let health = self.consensus.health(false).await;
        let Some(raft) = health.filter(|raft| raft.leader.is_none()) else {
            return false;
        };

        let is_in_every_quorum = {
            let voters = raft.members.iter().filter(|member| member.voter);
            let n_others = voters
                .clone()
                .filter(|member| member.peer != self.peer)
                .count();
            n_others <= voters.count() / 2
        };
        is_in_every_quorum && raft.applied_index == raft.last_index
    }

    /// Asks each connected trusted peer once, and returns whether this peer has all changes of one.
    /// `announcing_since` records since when the peers that only announce their heads have
    /// responded without a break.
    async fn compare_with_neighbours(
        &self,
        announcing_since: &mut BTreeMap<PeerId, Instant>,
    ) -> bool {
        let before = std::mem::take(announcing_since);
        let mut comparisons = stream::iter(self.trusted_neighbours())
            .map(|peer| async move { (peer, self.compare_with(peer).await) })
            .buffer_unordered(MAX_CONCURRENT);

        while let Some((peer, comparison)) = comparisons.next().await {
            match comparison {
                Comparison::Current => return true,
                Comparison::Announces => {
                    let since = before.get(&peer).copied().unwrap_or_else(Instant::now);
                    announcing_since.insert(peer, since);
                }
                Comparison::Open => {}
            }
        }

        let has_heard_heads = announcing_since
            .values()
            .any(|since| since.elapsed() >= self.max_silence);
        has_heard_heads && self.consensus.is_caught_up().await
    }

    async fn compare_with(&self, peer: PeerId) -> Comparison {
        let position = match self.position_of(peer).await {
            Ok(position) if position.is_synced => position,
            // The members of a cluster that was reset have nobody better to compare with.
            Ok(position) if position.has_loss && self.database_loss().is_some() => position,
            Err(rpc::Error::Server(_) | rpc::Error::Authorization(_)) => {
                return self.compare_with_listing(peer).await;
            }
            Ok(_) | Err(_) => return Comparison::Open,
        };
        if !self.merge_in_time(peer, &position.heads).await {
            return Comparison::Open;
        }

        // If the peer still responds, it did not fail halfway, and nobody has the missing history.
        if self.consensus.is_caught_up().await || self.position_of(peer).await.is_ok() {
            Comparison::Current
        } else {
            Comparison::Open
        }
    }

    /// Compares with a peer that lacks `Cluster.Heads`. Only the start of its list is read, which
    /// proves nothing about a large pinset.
    async fn compare_with_listing(&self, peer: PeerId) -> Comparison {
        let n_pins = self.consensus.pinset().len();
        if !n_pins.is_ok_and(|n_pins| n_pins < MAX_COMPARED_PINS as u64) {
            return Comparison::Announces;
        }

        match timeout(LISTING_TIMEOUT, self.check_listed_pins(peer)).await {
            Ok(Ok(Evidence::OldPins | Evidence::NoOldPins)) => Comparison::Current,
            Ok(Ok(Evidence::Incomplete) | Err(_)) | Err(_) => Comparison::Announces,
        }
    }
}

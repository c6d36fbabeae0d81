//! Whether this peer's pinset is current enough to audit it, or to delete the blocks that it does
//! not list.
//!
//! A peer cannot tell whether its database comes from a backup. So after each start it must compare
//! its pinset with that of one other trusted member, or pass a Raft read barrier. From then on it
//! only has to keep up with the peers that it can reach, so an offline CRDT member delays nothing.
//! A Raft member needs a barrier each time, because a quorum may be writing without it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::{PeerId, PinsetState, multiaddr_peer, parse_multiaddr};
use futures::{StreamExt as _, stream};
use net::rpc;
use store::{kv, members};
use tokio::time::{Instant, sleep, timeout};

use super::{
    Evidence, HEADS_TIMEOUT, LISTING_TIMEOUT, MAX_COMPARED_PINS, MAX_CONCURRENT, PAUSE_BOUNDS,
    PinsetSync, name_peers,
};

/// Longest pause between two attempts to compare. A waiting collection must outlast it.
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// The way out for a peer that cannot catch up.
pub(super) const OVERRIDE: &str = "run `ipfs-cluster-ctl health assume-synced` on this peer, which accepts \
     the loss of any content that its pinset does not list";

/// What this peer has learned about its pinset since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// The pinset may be older than the daemon's blocks.
    Unknown,
    /// The pinset has been current, or there was nobody to compare it with.
    Compared,
    /// The operator has declared the pinset complete. That holds until the peer has caught up.
    Assumed,
}

/// What one peer's response says about this peer's pinset.
enum Comparison {
    /// This peer has all changes of the other.
    Current,
    /// The other peer cannot be compared with, but it announces its heads.
    Announces,
    Open,
}

impl PinsetSync {
    /// Fails unless this peer's pinset is current. `members` are the trusted members, including
    /// those that are offline. The error says what to do.
    pub async fn require_current(&self, members: &[PeerId]) -> Result<()> {
        self.require()?;
        self.require_no_loss()?;

        let caught_up = if self.consensus.dag_heads().is_some() {
            self.require_compared(members)?;
            self.catch_up().await.map_err(|cause| cause.message)
        } else if self.freshness() != Freshness::Unknown && self.needs_no_barrier().await {
            return Ok(());
        } else {
            let barrier = self.consensus.read_barrier().await;
            barrier.map_err(|cause| format!("this peer has not caught up with a leader: {cause}"))
        };

        match caught_up {
            Ok(()) => *self.freshness.lock() = Freshness::Compared,
            Err(_) if self.freshness() == Freshness::Assumed => {}
            Err(cause) => {
                return Err(Error::internal(format!(
                    "{cause}. If it can never catch up, {OVERRIDE}"
                )));
            }
        }
        Ok(())
    }

    /// Fails if the daemon of a `leaving` peer may have pins that this peer's pinset lacks. Another
    /// peer is asked for its changes by [`Self::catch_up`].
    pub async fn require_pins_of(&self, leaving: PeerId, members: &[PeerId]) -> Result<()> {
        if leaving != self.peer {
            self.require_no_loss()?;
            return self.require_no_loss_on(leaving).await;
        }

        Box::pin(self.compare_now()).await;
        Box::pin(self.require_current(members)).await
    }

    /// Compares the pinset with that of the connected peers until one comparison succeeds. This
    /// does not wait for a collection to ask, because the others may be offline by then.
    pub async fn compare_after_start(&self, members: impl Fn() -> Vec<PeerId>) {
        let began = Instant::now();
        let mut announcing_since = BTreeMap::new();

        while self.freshness() == Freshness::Unknown {
            let is_current = if self.consensus.dag_heads().is_some() {
                self.require_compared(&members()).is_ok()
                    || self.compare_with_neighbours(&mut announcing_since).await
            } else {
                self.consensus.read_barrier().await.is_ok()
            };
            if is_current {
                return self.mark_compared();
            }

            sleep((began.elapsed() / 8).clamp(PAUSE_BOUNDS[0], MAX_PAUSE)).await;
        }
    }

    /// Makes one further attempt at the first comparison, for a caller that cannot wait for the
    /// next round of [`Self::compare_after_start`].
    pub async fn compare_now(&self) {
        if self.freshness() != Freshness::Unknown || self.consensus.dag_heads().is_none() {
            return;
        }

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

    /// Returns how far this peer's pinset can be relied on, without asking anybody.
    pub async fn state(&self) -> PinsetState {
        if !self.is_synced() {
            return PinsetState::Unknown;
        }
        if self.database_loss().is_some() {
            return PinsetState::Incomplete;
        }

        match self.consensus.health(false).await {
            Some(raft) if raft.leader.is_none() => PinsetState::Outdated,
            _ => PinsetState::Known,
        }
    }

    /// Returns whether this is a Raft member without a leader that cannot have missed a write.
    async fn needs_no_barrier(&self) -> bool {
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

    /// Fails if this peer knows other trusted peers, and has compared its pinset with none of them.
    fn require_compared(&self, members: &[PeerId]) -> Result<()> {
        if self.freshness() != Freshness::Unknown {
            return Ok(());
        }

        // A restored database may be older than the other members, so the peerstore counts too.
        let lines = self.network.peerstore_lines();
        let saved = lines
            .iter()
            .filter_map(|line| multiaddr_peer(&parse_multiaddr(line).ok()?))
            .filter(|peer| !self.is_retired(peer));
        let others: BTreeSet<PeerId> = saved
            .chain(members.iter().copied())
            .chain(self.trusted_neighbours())
            .filter(|peer| *peer != self.peer && self.consensus.is_trusted(peer))
            .collect();
        if others.is_empty() {
            return Ok(());
        }

        Err(Error::internal(format!(
            "this peer has not compared its pinset with another member's since it started, and is \
             waiting for {}. Start one of them, or remove those that will never return with \
             `ipfs-cluster-ctl peers rm`, and from `peer_addresses` and the peerstore file. \
             Otherwise {OVERRIDE}",
            name_peers(&others)
        )))
    }

    /// Returns the trusted peers that a CRDT peer was told of at its start, unless they have been
    /// removed. A database that is new or comes from a Go peer has no record of them.
    pub fn expected_members(&self) -> Vec<PeerId> {
        if self.consensus.dag_heads().is_none() {
            return Vec::new();
        }

        let told_of = self.told_of.iter().copied();
        told_of
            .filter(|peer| self.consensus.is_trusted(peer) && !self.is_retired(peer))
            .collect()
    }

    /// Returns whether the operator has removed a peer, whose address may still be configured.
    fn is_retired(&self, peer: &PeerId) -> bool {
        kv::read(&*self.db, |view| members::is_retired(view, peer)).unwrap_or(false)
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

//! Failback: a peer that returns from an outage takes back a replica that repair has given to a
//! fuller peer, instead of deleting its own copy.
//!
//! The handover offers each copy that has lost its allocation. Only those that it finds as the peer
//! returns are taken back, because a later change of the allocations is somebody's intention. The
//! exchange is an ordinary move, which has nothing to download.

use std::time::Duration;

use cluster_types::go::time::Time;
use cluster_types::{PeerId, Pin};
use parking_lot::Mutex;
use store::move_requests::Move;
use tokio::time::Instant;
use tracing::warn;

use super::context::Context;
use super::plan::Replication;
use super::view::ClusterView;

/// A return ends when the handover has found no further copy for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(15);

/// A return ends after this long at the latest, so that failed moves are not repeated for ever.
const MAX_RETURN_DURATION: Duration = Duration::from_hours(1);

/// A peer is fuller than this one if it has less than this share of its free space. Smaller
/// differences are not worth a move.
const FULLER_PERCENT: u128 = 90;

/// The latest outage of this peer. The lock is never held across an await.
pub(super) struct Failback(Mutex<Outage>);

struct Outage {
    /// When this peer started, or noticed that it was cut off. Later pins are not affected.
    began: Time,
    /// When this peer was last seen to be cut off, or else when it started.
    ended_at: Instant,
    /// The same, or when the handover last found a copy that the outage has left.
    active_at: Instant,
}

impl Outage {
    fn beginning_now() -> Self {
        Self {
            began: Time::now(),
            ended_at: Instant::now(),
            active_at: Instant::now(),
        }
    }

    /// Returns whether the outage or the return from it is still going on.
    fn is_current(&self) -> bool {
        self.active_at.elapsed() < QUIET_PERIOD && self.ended_at.elapsed() < MAX_RETURN_DURATION
    }
}

impl Failback {
    /// Begins with an outage, because the peer has not been running.
    pub(super) fn new() -> Self {
        Self(Mutex::new(Outage::beginning_now()))
    }

    /// Records whether the other members would take this peer for offline.
    pub(super) fn observe(&self, context: &Context) {
        let membership = &context.membership;
        let mut others = membership.members();
        others.retain(|peer| *peer != context.peer);

        let is_cut_off =
            !others.is_empty() && others.iter().all(|peer| membership.is_missing(peer));
        if !is_cut_off && membership.is_online(&context.peer) {
            return;
        }

        let mut outage = self.0.lock();
        let began = if outage.is_current() {
            outage.began
        } else {
            Time::now()
        };
        *outage = Outage {
            began,
            ..Outage::beginning_now()
        };
    }

    /// Returns whether this peer keeps its copy of a pin that is allocated to others, because it is
    /// taking that replica back, or cannot decide that yet.
    pub(super) async fn takes_back(&self, context: &Context, pin: &Pin) -> bool {
        if !context.is_repair_enabled() || context.config.repair.dry_run {
            return false;
        }
        if let Ok(Some(unfinished)) = context.moves.of(&pin.cid) {
            return unfinished.to == context.peer;
        }
        if !self.is_returning(context, pin) {
            return false;
        }

        let Some(from) = replacement_of(&context.peer, pin, &context.view()) else {
            return false;
        };
        match is_fuller(context, from).await {
            Some(true) => {}
            Some(false) => return false,
            // The handover offers the copy again.
            None => return true,
        }

        self.0.lock().active_at = Instant::now();
        request_move(context, pin, from).await
    }

    /// Returns whether the copy of a pin has lost its allocation during an outage.
    fn is_returning(&self, context: &Context, pin: &Pin) -> bool {
        let is_first_offer = context.tracker.retained(&pin.cid).is_none();

        let mut outage = self.0.lock();
        let is_affected = outage.is_current() && pin.timestamp <= outage.began;
        if is_affected && is_first_offer {
            outage.active_at = Instant::now();
        }
        is_affected
    }
}

/// Returns the peer that repair has added to a pin, if `own` can take its place.
fn replacement_of(own: &PeerId, pin: &Pin, view: &ClusterView) -> Option<PeerId> {
    let Replication { max, peers, .. } = Replication::of(pin)?;
    // The view may still show this peer's daemon as offline.
    let may_hold = view.peer(own).is_eligible && !view.peer(own).is_departing();
    // While an operator moves pins, this copy may be the source of a move.
    if !may_hold || peers.len() != max || view.are_others_moving {
        return None;
    }

    let added = peers.last().copied();
    added.filter(|_| !view.has_twin_among(own, peers))
}

/// Asks the daemons, because a full peer publishes no metric of its free space. Returns `None` if
/// one of them does not respond.
async fn is_fuller(context: &Context, peer: PeerId) -> Option<bool> {
    let free_bytes = async |peer| {
        let stat = context.repo_stats.recent(context, peer).await?;
        Some(u128::from(stat.storage_max.saturating_sub(stat.repo_size)))
    };

    let other = free_bytes(peer).await?;
    let own = free_bytes(context.peer).await?;
    Some(other * 100 < own * FULLER_PERCENT)
}

/// Stores the move of a replica to this peer, and returns whether that has worked.
async fn request_move(context: &Context, pin: &Pin, from: PeerId) -> bool {
    let n_peers = pin.allocations.as_ref().map_or(0, Vec::len);
    let request = Move {
        cid: pin.cid,
        from,
        to: context.peer,
        n_peers: u32::try_from(n_peers).unwrap_or(u32::MAX),
        max: Some(pin.options.replication_factor_max),
    };

    context.moves.begin();
    if let Err(cause) = context.moves.add(vec![request]).await {
        warn!(target: "cluster", "cannot take back the replica of {}: {cause}", pin.cid);
        return false;
    }
    context.report_due.notify_one();
    true
}

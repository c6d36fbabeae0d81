//! Releases a replaced pin once the pin that replaces it is replicated, and ends the handover of a
//! shared pin once the peers of its claims have the content.
//!
//! The wait is a claim in the pinset, so it survives restarts, and any member can end it. The peer
//! that made the claim acts first. The others follow in the order of their distance to the CID.
//!
//! Meanwhile, the pinning service and the proxy's `kubo` mode leave the replaced pin out of their
//! lists.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::backoff::Policy;
use cluster_types::{Cid, Claim, Party, PeerId, Pin, REVIEW_KEY, REVIEW_SUCCESSOR, peers_of};
use custody::Intent;
use futures::TryStreamExt as _;
use members::{PinsetSync, PinsetUse};
use parking_lot::Mutex;
use placement::{Placement, n_closer};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::turns::Turns;
use crate::handles::Handles;
use crate::writes::{Change, PinWriter, Request};

/// The pauses between the checks of a successor.
const CHECK_BACKOFF: Policy = Policy::new(Duration::from_millis(50), Duration::from_secs(10));

/// Interval between searches if no pin is waiting and no event says that one is.
const IDLE_EVERY: Duration = Duration::from_secs(3600);

/// Maximum number of pins that are read to find out whether they wait for each other.
const MAX_CIRCLE: usize = 64;

/// Ends the claims of successors.
pub struct Successors {
    peer: PeerId,
    placement: Placement,
    sync: Arc<PinsetSync>,
    writer: Arc<PinWriter>,
    /// The pins that were replaced through this peer since the last search. The lock is never held
    /// across an await.
    own: Mutex<Vec<Cid>>,
    changed: Notify,
}

impl Successors {
    pub(crate) fn start(handles: &Handles, writer: &Arc<PinWriter>) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            placement: handles.placement.clone(),
            sync: Arc::clone(&handles.sync),
            writer: Arc::clone(writer),
            own: Mutex::default(),
            changed: Notify::new(),
        });

        if !handles.config.follower_mode {
            let job = Arc::clone(&this).run();
            handles.tasks.spawn_until_stopped("successors", job);
        }
        this
    }

    /// Records that a pin was replaced through this peer.
    pub fn on_replaced(&self, cid: Cid) {
        self.own.lock().push(cid);
        self.changed.notify_one();
    }

    /// Records that any member has written a pin. `None` means that many pins may have changed.
    pub(crate) fn on_pinned(&self, pin: Option<&Pin>) {
        let is_waiting = |pin: &Pin| {
            let metadata = pin.options.metadata.as_ref();
            let review = metadata.and_then(|all| all.get(REVIEW_KEY));
            review.is_some_and(|value| value == REVIEW_SUCCESSOR)
        };
        if pin.is_none_or(is_waiting) {
            self.changed.notify_one();
        }
    }

    async fn run(self: Arc<Self>) {
        let mut turns = Turns::default();
        // A search at startup would compete with the first requests.
        let mut next_at = Instant::now() + CHECK_BACKOFF.max();

        loop {
            let _ = timeout_at(next_at, self.changed.notified()).await;
            next_at = match self.search(&mut turns).await {
                Ok(()) => turns.next_due_at().unwrap_or(Instant::now() + IDLE_EVERY),
                Err(cause) => {
                    warn!(target: "cluster", "replaced pins are kept for now: {cause}");
                    Instant::now() + CHECK_BACKOFF.max()
                }
            };
            sleep(CHECK_BACKOFF.first()).await;
        }
    }

    /// Checks the replaced pins that are due. A step says whether this peer has replaced its pin.
    async fn search(&self, turns: &mut Turns<Cid, bool>) -> Result<()> {
        let now = Instant::now();
        for cid in self.own.lock().drain(..) {
            turns.remove(&cid);
            turns.insert(cid, true, Some(now));
        }

        let membership = self.placement.membership();
        let members = membership.live_members();
        let reader = &self.writer.reader;
        let mut pins = reader.with_metadata(REVIEW_KEY, REVIEW_SUCCESSOR);
        let mut found = HashSet::new();
        while let Some(Pin { cid, .. }) = pins.try_next().await? {
            // The distance takes a hash for each member, so it is computed once for a pin.
            if !turns.contains(&cid) {
                let wait = membership.turn() * n_closer(&cid, &self.peer, &members);
                turns.insert(cid, false, Some(now + CHECK_BACKOFF.max() + wait));
            }
            found.insert(cid);
        }
        turns.retain(|cid| found.contains(cid));

        while let Some((cid, is_own, _)) = turns.take_due(now) {
            let checked = self.check_claims(cid).await;
            // A pin that was replaced through another peer gets the longest pause at once.
            let pause = |n_earlier| CHECK_BACKOFF.delay(if is_own { n_earlier } else { u32::MAX });
            turns.postpone(&cid, |_, n_earlier| pause(n_earlier));
            checked?;
        }
        Ok(())
    }

    async fn check_claims(&self, cid: Cid) -> Result<()> {
        let pin = self.writer.reader.get_local(&cid)?;
        let claims = pin.iter().flat_map(Pin::claims);
        let (handovers, others): (Vec<Claim>, Vec<Claim>) =
            claims.partition(|claim| claim.party.is_handover());

        // A peer that is offline confirms nothing, so it is not worth a write.
        let membership = self.placement.membership();
        let is_blocked = peers_of(&others)
            .iter()
            .any(|peer| membership.is_missing(peer));
        if !handovers.is_empty() && !is_blocked {
            self.apply(cid, Party::users(), Change::Refill).await?;
        }

        for claim in others {
            self.check(cid, claim.party).await?;
        }
        Ok(())
    }

    /// Ends the claim of a party if it is a successor that is replicated or has been removed.
    async fn check(&self, cid: Cid, party: Party) -> Result<()> {
        let Some(successor) = party.successor_cid() else {
            return Ok(());
        };

        let reader = &self.writer.reader;
        let replicas = &self.writer.replicas;
        let change = if let Some(pin) = reader.get_submitted(&successor).await? {
            let has_only_root = pin.max_depth == 0 && pin.claims().iter().any(Claim::is_pending);
            if has_only_root {
                return Ok(());
            }

            if replicas.suffice(&pin, Intent::Supersede, None).await {
                Change::Succeed
            } else if self.is_abandoned(successor).await? {
                Change::Release
            } else {
                return Ok(());
            }
        } else {
            // The successor was written before the claim, but can arrive after it.
            let is_removed = self.sync.require(PinsetUse::Maintain).await.is_ok()
                && reader.get_fresh(&successor).await?.is_none();
            if !is_removed {
                return Ok(());
            }
            Change::Release
        };

        self.apply(cid, party, change).await
    }

    /// Returns whether a pin only waits for pins that wait in a circle, so that no party needs any
    /// of them.
    async fn is_abandoned(&self, cid: Cid) -> Result<bool> {
        let mut found = vec![cid];
        let mut n_read = 0;

        while let Some(cid) = found.get(n_read) {
            let pin = self.writer.reader.get_submitted(cid).await?;
            let Some(pin) = pin.filter(|_| n_read < MAX_CIRCLE) else {
                return Ok(false);
            };
            n_read += 1;

            for claim in pin.claims() {
                match claim.party.successor_cid() {
                    Some(next) if !found.contains(&next) => found.push(next),
                    None if !claim.party.is_handover() => return Ok(false),
                    _ => {}
                }
            }
        }
        Ok(self.sync.require(PinsetUse::Maintain).await.is_ok())
    }

    async fn apply(&self, cid: Cid, party: Party, change: Change) -> Result<()> {
        match self.writer.apply(Request::new(cid, party, change)).await {
            Err(cause) if !cause.is_not_found() => Err(cause),
            _ => Ok(()),
        }
    }
}

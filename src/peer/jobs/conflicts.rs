//! Resolves conflicts between automatic writes, such as repairs, and concurrent user writes in
//! favour of the user, and merges concurrent claims.
//!
//! The CRDT reports a pin if a repair may have undone its removal or overwritten an edit. The peer
//! whose id is closest to the CID resolves the conflict first. The other peers try after a delay
//! that grows with their rank. Unlike in `turns`, it shrinks if a closer peer goes offline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_api::{Error, Result};
use cluster_types::{Cid, Party, PeerId, Pin};
use parking_lot::Mutex;
use placement::{Placement, n_closer};
use state::consensus::Consensus;
use tracing::warn;

use crate::handles::Handles;
use crate::writes::{Change, PinWriter, Request};

/// Maximum number of conflicts kept in memory. The CRDT reports the dropped ones again at the next
/// start.
const MAX_CONFLICTS: usize = 100_000;

/// Peers take turns to resolve a conflict, starting with the peer whose id is closest to the CID.
/// This is how many times per turn a peer checks whether it must act. Checks are at most
/// [`MAX_PAUSE`] apart.
const CHECKS_PER_TURN: u32 = 8;
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// The unresolved conflicts. Clones share the same set.
#[derive(Clone)]
pub(crate) struct Conflicts {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    placement: Placement,
    writer: Arc<PinWriter>,
    /// This peer's uptime when each conflict was reported. The lock is never held across an await.
    reported_at: Arc<Mutex<BTreeMap<Cid, Duration>>>,
}

impl Conflicts {
    pub(crate) fn new(handles: &Handles, writer: &Arc<PinWriter>) -> Self {
        Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            placement: handles.placement.clone(),
            writer: Arc::clone(writer),
            reported_at: Arc::default(),
        }
    }

    pub(crate) fn start(&self, tasks: &Tasks) {
        let conflicts = self.clone();
        let every = (self.placement.membership().turn() / CHECKS_PER_TURN).min(MAX_PAUSE);
        tasks.every("conflicts", every, true, move || {
            conflicts.clone().resolve_due()
        });
    }

    pub(crate) fn insert(&self, cid: Cid) {
        let mut reported_at = self.reported_at.lock();
        if reported_at.len() < MAX_CONFLICTS {
            reported_at.insert(cid, self.placement.membership().uptime());
        }
    }

    async fn resolve(&self, cid: Cid) -> Result<()> {
        let factors = |pin: &Pin| pin.options.factors();
        let before = self.writer.reader.get_local(&cid)?.as_ref().map(factors);
        self.consensus.settle(&cid).await.map_err(Error::internal)?;

        // A claim that was hidden may ask for more replicas than the visible write had.
        let after = self.writer.reader.get_local(&cid)?;
        if after.is_some_and(|pin| pin.options.has_marks() && Some(factors(&pin)) != before) {
            let refill = Request::new(cid, Party::users(), Change::Refill);
            self.writer.apply(refill).await?;
        }
        Ok(())
    }

    async fn resolve_due(self) {
        let membership = self.placement.membership();
        let now = membership.uptime();
        let live = membership.live_members();
        let mut due = self.reported_at.lock().clone();
        due.retain(|cid, at| *at + membership.turn() * n_closer(cid, &self.peer, &live) <= now);

        for cid in due.into_keys() {
            // Remove the entry first, because resolving the conflict may report a new conflict for
            // the same CID.
            self.reported_at.lock().remove(&cid);
            if let Err(cause) = self.resolve(cid).await {
                self.insert(cid);
                warn!(target: "cluster", "resolving concurrent writes of {cid}: {cause}");
                return;
            }
        }
    }
}

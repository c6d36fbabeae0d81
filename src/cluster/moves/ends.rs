//! The end of a drain: every member that takes part learns of it, and copies that were made for it and are not needed go.

use cluster_compat::api::{Error, Result};
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, PeerId, Pin, TrackerStatus};
use futures::{StreamExt as _, stream};
use tracing::{info, warn};

use super::super::{Cluster, failed};
use super::drain::{Taken, allocated_to, is_on};
use super::plan::without_surplus;
use super::window::{MAX_ASKED_FOR, MAX_TOGETHER};
use super::{Moves, lock};
use crate::consensus::Replacement;
use crate::store::orders::{self, DrainEnd};
use crate::store::{self, kv};
use crate::wire::moves::DrainOrder;

/// Looks at the pins of a peer that is drained no more; what they leave is shown by the audit.
const MAX_LOOKS: u32 = 10;

impl Moves {
    /// Ends a drain whose pins may stay. Those that were on their way have a copy too many.
    async fn call_off(&self, peer: PeerId) -> Result<(), store::Error> {
        let ended = self.write(move |t| {
            orders::remove_drain(t, &peer)?;
            orders::note_surplus(t, &peer, true)
        });
        ended.await?;
        lock(&self.kept).remove(&peer);
        lock(&self.surplus).insert(peer, 0);
        self.drains_changed.notify_one();
        Ok(())
    }

    /// Remembers which members do not know yet that a peer is drained no more; none, where `unaware` is empty.
    async fn note_end(&self, end: DrainEnd) -> Result<(), store::Error> {
        let written = end.clone();
        self.write(move |t| orders::put_drain_end(t, &written)).await?;
        let mut ends = lock(&self.ends);
        ends.retain(|known| known.peer != end.peer);
        if !end.unaware.is_empty() {
            ends.push(end);
        }
        Ok(())
    }

    /// A peer is drained again: what was to become of the end of the last time does not matter any more.
    pub(super) async fn forget_end(&self, peer: PeerId) -> Result<(), store::Error> {
        if lock(&self.ends).iter().any(|end| end.peer == peer) {
            self.note_end(DrainEnd { peer, at: 0, unaware: Vec::new() }).await?;
        }
        Ok(())
    }

    /// A member is back, and may have something to learn.
    pub(in super::super) fn on_came(&self) {
        if !lock(&self.ends).is_empty() {
            self.drains_changed.notify_one();
        }
    }
}

impl Cluster {
    /// Ends what [`Cluster::drain`] began, on every member that takes part. Those that are away learn of it when they are
    /// back.
    pub(in super::super) async fn undrain(&self, peer: &str) -> Result<()> {
        self.refuse_follower()?;
        let (inner, peer) = (&self.inner, self.member_named(peer).await?);
        let known = self.drains();
        let mut keepers: Vec<PeerId> =
            known.iter().filter(|drain| drain.id == peer).map(|drain| drain.moved_by).collect();
        let is_known = !keepers.is_empty();
        if !keepers.contains(&peer) {
            // it may have been drained before it was away
            keepers.push(peer);
        }
        let order = DrainOrder { peer, to: None, is_end: true, since: Time::now().unix_nanos() };
        let (mut has_ended, mut unaware, mut is_certain) = (false, Vec::new(), true);
        for keeper in keepers {
            if keeper == inner.peer {
                has_ended |= self.end_drain_here(peer, order.since).await?;
                continue;
            }
            match self.send_order(keeper, &order).await {
                Taken::Done => has_ended = true,
                // it does not look after the peer
                Taken::Refused(_) => {}
                Taken::Foreign => is_certain = false,
                Taken::Silent => {
                    is_certain = false;
                    unaware.push(keeper);
                }
            }
        }
        if !is_certain {
            // any member that is away may look after it
            let away = inner.repair.members().into_iter().filter(|member| inner.repair.is_missing(member));
            unaware.extend(away.filter(|member| !unaware.contains(member)).collect::<Vec<_>>());
        }
        if !has_ended && !is_known && unaware.is_empty() {
            return Err(Error { message: format!("{peer} is not drained"), ..Error::not_found() });
        }
        if !unaware.is_empty() {
            let names: Vec<String> = unaware.iter().map(ToString::to_string).collect();
            info!(
                target: "cluster",
                "{peer} is drained no more; these learn of it when they are back: {}",
                names.join(" ")
            );
        }
        let end = DrainEnd { peer, at: order.since, unaware };
        inner.moves.note_end(end).await.map_err(failed)?;
        lock(&inner.moves.reports).forget(&peer);
        Ok(())
    }

    /// Whether this peer looked after a drained one; what was requested after `at` stands.
    pub(super) async fn end_drain_here(&self, peer: PeerId, at: i64) -> Result<bool> {
        let moves = &self.inner.moves;
        let since = lock(&moves.kept).get(&peer).map(|kept| kept.order.since);
        if since.is_none_or(|since| since > at) {
            return Ok(false);
        }
        moves.call_off(peer).await.map_err(failed)?;
        lock(&moves.reports).forget(&peer);
        self.on_drains_changed(&peer).await;
        Ok(true)
    }

    /// Lets members that are back learn which peers are drained no more.
    pub(super) async fn announce_ends(&self) {
        let ends: Vec<DrainEnd> = lock(&self.inner.moves.ends).clone();
        for end in ends {
            let order = DrainOrder { peer: end.peer, to: None, is_end: true, since: end.at };
            let mut unaware = Vec::new();
            for member in &end.unaware {
                if matches!(self.send_order(*member, &order).await, Taken::Silent) {
                    unaware.push(*member);
                }
            }
            if unaware.len() < end.unaware.len()
                && let Err(cause) = self.inner.moves.note_end(DrainEnd { unaware, ..end }).await
            {
                warn!(target: "cluster", "noting who knows that a peer is drained no more: {cause}");
            }
        }
    }

    /// Lets pins that were to leave a peer, and stay now, have as many copies again as they should. Returns whether all have.
    pub(super) async fn remove_surplus(&self) -> bool {
        let (moves, mut is_done) = (&self.inner.moves, true);
        let peers: Vec<(PeerId, u32)> = lock(&moves.surplus).iter().map(|(peer, n)| (*peer, *n)).collect();
        for (peer, n_looks) in peers {
            // where it has died meanwhile, the new copies are its replacement
            let n_left = match self.inner.repair.works(&peer) {
                true => self.remove_surplus_of(peer).await,
                false => Ok(0),
            };
            if let Err(cause) = &n_left {
                warn!(target: "cluster", "removing copies that were made to drain {peer}: {cause}");
            }
            if n_left != Ok(0) && n_looks < MAX_LOOKS {
                is_done = false;
                lock(&moves.surplus).entry(peer).and_modify(|n_looks| *n_looks += 1);
                continue;
            }
            match moves.write(move |t| orders::note_surplus(t, &peer, false)).await {
                Ok(()) => drop(lock(&moves.surplus).remove(&peer)),
                Err(cause) => warn!(target: "cluster", "noting that {peer} keeps its pins: {cause}"),
            }
        }
        is_done
    }

    /// How many pins still have a copy too many: they changed meanwhile, or it is not known yet which copies are complete.
    async fn remove_surplus_of(&self, peer: PeerId) -> Result<usize, String> {
        let mut n_left = 0;
        let mut pages = self.inner.consensus.pinset().pages_of(allocated_to(peer));
        while let Some(page) = pages.next().await {
            let page = page.map_err(|cause| cause.to_string())?;
            let is_drained = |peer: &PeerId| self.inner.moves.is_drained(peer);
            let has_surplus =
                |pin: &Pin| is_on(pin, &peer) && without_surplus(pin, peer, &[], &is_drained).is_some();
            let cids: Vec<Cid> = page.iter().filter(|pin| has_surplus(pin)).map(|pin| pin.cid).collect();
            for cids in cids.chunks(MAX_TOGETHER) {
                let replacements = stream::iter(cids.to_vec()).map(|cid| self.trimmed(cid, peer));
                let replacements: Vec<_> = replacements.buffer_unordered(MAX_ASKED_FOR).collect().await;
                let replacements: Vec<Replacement> = replacements.into_iter().flatten().collect();
                n_left += cids.len();
                if !replacements.is_empty() {
                    let written = self.inner.consensus.replace(replacements).await;
                    let written = written.map_err(|cause| cause.to_string())?;
                    n_left -= written.iter().filter(|is_written| **is_written).count();
                }
            }
        }
        Ok(n_left)
    }

    /// A pin without the copies that are too many; `None` where it stays as it is.
    async fn trimmed(&self, cid: Cid, peer: PeerId) -> Option<Replacement> {
        let own_move = kv::read(&self.inner.moves.db, |view| orders::move_of(view, &cid));
        if own_move.is_ok_and(|order| order.is_some()) {
            return None;
        }
        let read = self.inner.consensus.pinset().stored(&cid).ok()??;
        let allocations = read.pin.allocations.clone().unwrap_or_default();
        let complete = self.complete_copies(&cid, &allocations).await;
        // a copy is given up only where it is known that enough others have the content
        let peers = without_surplus(&read.pin, peer, &complete, &|peer| self.inner.moves.is_drained(peer))?;
        if !peers.iter().all(|peer| complete.contains(peer)) && !complete.contains(&peer) {
            return None;
        }
        let pin = Pin { allocations: Some(peers), ..read.pin.clone() };
        Some(Replacement { read, pin })
    }

    /// Those of some peers that report the content of a pin as complete.
    pub(in super::super) async fn complete_copies(&self, cid: &Cid, peers: &[PeerId]) -> Vec<PeerId> {
        let live: Vec<PeerId> = peers.iter().copied().filter(|peer| self.inner.repair.works(peer)).collect();
        let known = self.looks_of(cid, &live).await;
        let is_complete = |status: &Result<(TrackerStatus, u64, String), String>| {
            matches!(status, Ok((TrackerStatus::PINNED, ..)))
        };
        known.into_iter().filter(|(_, status)| is_complete(status)).map(|(peer, _)| peer).collect()
    }
}

//! Plans the next step for one pin, as a pure function of the pin, the cluster view and the health
//! of its replicas.
//!
//! A replica moves in two writes: the first appends the new peer to the allocations, and the second
//! removes the old one. The first `replication_factor_max` entries are therefore the established
//! replicas, and later entries are replacements. A step that removes a peer is only a proposal
//! until the release rule has permitted it.

#[cfg(test)]
mod tests;

use cluster_types::{PeerId, Pin, PinType};
use custody::Need;
use members::Uptime;
use store::move_requests::Move;

use super::space::Demand;
use super::view::{ClusterView, PeerView};

/// With fewer replicas, one more failure loses a pin.
const MIN_SAFE_REPLICAS: usize = 2;

/// The state of a pin's replica on an allocated peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    /// The allocated peer reports that it has pinned the content.
    Pinned,
    /// The peer does not have the content yet, but may still get it.
    Fetching,
    /// The peer is offline or does not respond, so it may have the content.
    Unknown,
    /// The peer has repeatedly failed to get the content.
    Failed,
}

/// Why a pin cannot be changed at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("{0} can take no pins: it is offline, drained, full or in maintenance")]
    Unavailable(PeerId),
    #[error("{0} uses the same IPFS daemon as another peer that has the pin")]
    SharedDaemon(PeerId),
    #[error("no other peer can take a replica: they are offline, drained, full or in maintenance")]
    NoCandidate,
    /// The pin has its minimum, but this peer could later keep it at its maximum.
    #[error(
        "no other peer can take a replica: they are offline, drained, full or in maintenance, \
         like {0}"
    )]
    AwaitedCandidate(PeerId),
    #[error("no other peer can take a replica, and {0} has just failed to fetch it")]
    FailedCandidate(PeerId),
    #[error(
        "a replica on an untrusted peer does not replace a trusted one unless \
         repair.count_untrusted_replicas is set"
    )]
    Untrusted,
    /// The release rule has refused the step.
    #[error("too few of the remaining peers have the content")]
    Refused,
    #[error("other members are moving pins")]
    OthersMoving,
    #[error("no peer has the content")]
    NoSource,
}

impl Obstacle {
    /// Says what the operator can do.
    pub(super) const fn way_out(self) -> &'static str {
        match self {
            Self::Unavailable(_) => "make that peer available, or drain without a successor",
            Self::SharedDaemon(_) => "choose another peer",
            Self::NoCandidate => "add a peer, free space, or lower the pin's replication factors",
            Self::AwaitedCandidate(_) => {
                "make that peer available, remove it with \"peers rm\", or lower the pin's maximum"
            }
            Self::FailedCandidate(_) => {
                "it is tried again after five minutes; check that the IPFS daemons reach each other"
            }
            Self::Untrusted => "add a trusted peer",
            Self::OthersMoving => "wait for \"moves ls\" to be empty",
            Self::Refused | Self::NoSource => "add the content again, or unpin it",
        }
    }
}

/// The controller's next action for a pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// The allocations need no change.
    Done,
    /// Wait, because allocated peers are still fetching the content.
    Wait,
    /// Nothing can be done until the cluster changes.
    Blocked(Obstacle),
    /// Write these allocations, which add new peers to the pin. Peers that were added earlier but
    /// failed to fetch the content are left out.
    Add(Vec<PeerId>),
    /// Write these allocations, which drop the peers whose replicas have been replaced.
    Release(Vec<PeerId>),
    /// Write these allocations, which drop peers that were added as replacements but failed to
    /// fetch the content.
    Abandon(Vec<PeerId>),
}

/// The replication factors and allocations of a pin that is allocated to specific peers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replication<'a> {
    pub(super) min: usize,
    pub(super) max: usize,
    pub(super) peers: &'a [PeerId],
}

impl<'a> Replication<'a> {
    /// Returns `None` for a pin that is on every peer or has no replicas of its own, such as the
    /// root of a sharded pin.
    pub(super) fn of(pin: &'a Pin) -> Option<Self> {
        let peers = pin.allocations.as_deref()?;
        if peers.is_empty() || pin.pin_type == PinType::Meta {
            return None;
        }

        let min = usize::try_from(pin.options.replication_factor_min).ok()?;
        let max = usize::try_from(pin.options.replication_factor_max).ok()?;
        Some(Self {
            min: min.max(1),
            max: max.max(1),
            peers,
        })
    }

    /// Counts the allocated peers that are online.
    pub(super) fn n_online(&self, view: &ClusterView) -> usize {
        self.peers
            .iter()
            .filter(|peer| view.peer(peer).is_online())
            .count()
    }

    /// Counts the online peers among the established replicas, from which a new replica can be
    /// copied.
    pub(super) fn n_sources(&self, view: &ClusterView) -> usize {
        self.peers
            .iter()
            .take(self.max)
            .filter(|peer| view.peer(peer).is_online())
            .count()
    }

    /// Returns the time at which the replica on an offline peer is due for replacement. Peers in
    /// maintenance are never replaced.
    fn lost_at(&self, peer: &PeerId, view: &ClusterView) -> Option<Uptime> {
        let peer = view.peer(peer);
        if peer.in_maintenance {
            return None;
        }
        let (urgent, later) = peer.repair_at?;

        let is_counted =
            |peer: &&PeerId| view.peer(peer).is_online() || view.is_in_maintenance(peer);
        let is_below_min = self.peers.iter().filter(is_counted).count() < self.min;
        Some(if is_below_min { urgent } else { later })
    }

    /// Returns the time at which the pin is due for repair, because a replica is lost or because
    /// the pin is allocated to fewer daemons than its maximum.
    pub(super) fn repair_at(&self, view: &ClusterView) -> Option<Uptime> {
        let lost = self
            .peers
            .iter()
            .filter_map(|peer| self.lost_at(peer, view));
        let is_short = self.peers.len() < self.max || !view.later_twins(self.peers).is_empty();
        lost.chain(is_short.then_some(view.refill_at)).min()
    }
}

/// All inputs that determine the next step for a pin.
pub(super) struct Situation<'a> {
    pub(super) pin: &'a Pin,
    pub(super) view: &'a ClusterView,
    pub(super) health: &'a dyn Fn(&PeerId) -> Health,
    /// Peers that have recently failed to get this content.
    pub(super) failed_targets: &'a [PeerId],
    /// Allocated peers that lack the content, but have had it or cannot tell.
    pub(super) lost: &'a [PeerId],
    /// Whether a peer that the pin is not allocated to still keeps a replica.
    pub(super) is_retained: bool,
    /// What a new replica needs, and what the targets are about to get.
    pub(super) demand: &'a Demand,
    /// Whether automatic repair is enabled.
    pub(super) repairs: bool,
}

impl Situation<'_> {
    /// Returns the next step of a move that an operator has requested.
    pub(super) fn plan_move(&self, move_request: &Move) -> Step {
        let Some(Replication { min, max, peers }) = Replication::of(self.pin) else {
            return Step::Done;
        };
        let Move { from, to, .. } = *move_request;
        let n_wanted = match move_request.max {
            // A user has changed the replication factor since the move was requested.
            Some(then) if then != self.pin.options.replication_factor_max => max,
            _ => usize::try_from(move_request.n_peers)
                .unwrap_or(max)
                .max(min),
        };

        let is_over = !peers.contains(&from) || peers.contains(&to) && peers.len() <= n_wanted;
        if is_over {
            return Step::Done;
        }
        if self.view.is_trusted(&from) && !self.view.is_trusted(&to) {
            return Step::Blocked(Obstacle::Untrusted);
        }

        if !peers.contains(&to) {
            if self.view.has_twin_among(&to, &without(peers, &[from])) {
                return Step::Blocked(Obstacle::SharedDaemon(to));
            }
            let candidates = self.view.candidates(&self.pin.cid, peers, &[]);
            if !candidates.contains(&to) {
                return Step::Blocked(Obstacle::Unavailable(to));
            }
            return Step::Add([peers, &[to]].concat());
        }

        match (self.health)(&to) {
            Health::Pinned => Step::Release(without(peers, &[from])),
            Health::Fetching => Step::Wait,
            Health::Failed => Step::Abandon(without(peers, &[to])),
            Health::Unknown => Step::Blocked(Obstacle::Unavailable(to)),
        }
    }

    /// Returns the next change of allocations that brings the pin towards `replication_factor_max`
    /// replicas, not counting those on drained, lost or failed peers.
    pub(super) fn plan(&self) -> Step {
        let Some(replication) = Replication::of(self.pin) else {
            return Step::Done;
        };
        let Replication { max, peers, .. } = replication;
        let outgoing = self.outgoing(&replication);
        let staying = without(peers, &outgoing);

        let is_refill =
            self.may_repair() && peers.len() < max && self.view.now >= self.view.refill_at;
        if outgoing.is_empty() && peers.len() <= max && !is_refill {
            return Step::Done;
        }
        if staying.len() > max && self.view.are_others_moving {
            return Step::Blocked(Obstacle::OthersMoving);
        }

        let is_failed_replacement =
            |peer: &PeerId| outgoing.contains(peer) && self.is(peer, Health::Failed);
        let abandoned = filtered(peers.get(max..).unwrap_or_default(), is_failed_replacement);
        let remaining = without(peers, &abandoned);
        match self.choose_targets(&replication, &staying, &outgoing) {
            Ok(targets) if !targets.is_empty() => Step::Add([remaining, targets].concat()),
            _ if !abandoned.is_empty() => Step::Abandon(remaining),
            Ok(_) => self.plan_release(&replication, staying, &outgoing),
            Err(obstacle) => Step::Blocked(obstacle),
        }
    }

    /// Returns the replicas that must stay if [`Situation::plan`] has proposed a release. The pin
    /// must not end up with fewer trusted replicas than before.
    pub(super) fn need_for(&self, step: &Step) -> Need {
        let need = Need::minimum(self.pin);
        let (Some(replication), Step::Release(after)) = (Replication::of(self.pin), step) else {
            return need;
        };

        let n_trusted = self.n_trusted_needed(&replication, &without(replication.peers, after));
        let pinned = filtered(after, |peer| self.is(peer, Health::Pinned));
        need.with_trusted(n_trusted.min(self.view.n_daemons(&pinned)))
    }

    fn may_repair(&self) -> bool {
        self.repairs && !self.view.suspects_partition()
    }

    fn is(&self, peer: &PeerId, health: Health) -> bool {
        (self.health)(peer) == health
    }

    fn is_drained(&self, peer: &PeerId) -> bool {
        self.view.peer(peer).is_leaving && !self.view.is_in_maintenance(peer)
    }

    /// Returns the allocated peers whose replicas are to be replaced.
    fn outgoing(&self, replication: &Replication<'_>) -> Vec<PeerId> {
        let view = self.view;
        let peers = replication.peers;
        // A replica move or drain that has begun is completed even if automatic repair is off, so
        // in that case offline and failed peers are replaced too.
        let is_changing =
            peers.len() > replication.max || peers.iter().any(|peer| self.is_drained(peer));
        let has_source = self.is_retained || peers.iter().any(|peer| self.is(peer, Health::Pinned));

        let outgoing = filtered(peers, |peer| {
            let is_lost = || {
                replication
                    .lost_at(peer, view)
                    .is_some_and(|at| at <= view.now)
            };
            let is_replaced = match (self.health)(peer) {
                Health::Pinned | Health::Fetching => false,
                Health::Unknown => {
                    !view.suspects_partition() && (is_changing || self.repairs && is_lost())
                }
                // If no peer has the content, replacing a failed peer would only pass the pin from
                // peer to peer.
                Health::Failed => {
                    (is_changing || self.may_repair()) && (has_source || view.peer(peer).is_full)
                }
            };

            self.is_drained(peer) || is_replaced && !view.is_in_maintenance(peer)
        });
        if !is_changing && !self.may_repair() {
            return outgoing;
        }

        // Peers that use the same daemon have one replica between them.
        let twins = view.later_twins(&without(peers, &outgoing));
        filtered(peers, |peer| {
            outgoing.contains(peer) || twins.contains(peer) && !view.is_in_maintenance(peer)
        })
    }

    /// Returns how many replicas on trusted peers must remain if the `dropped` peers are removed
    /// from the allocations. The pin must not end up with fewer trusted replicas than before.
    fn n_trusted_needed(&self, replication: &Replication<'_>, dropped: &[PeerId]) -> usize {
        let n_established =
            self.n_trusted(&replication.peers[..replication.max.min(replication.peers.len())]);
        match self.n_trusted(dropped) {
            0 => 0,
            n_dropped => n_established.max(n_dropped).min(replication.max),
        }
    }

    fn n_trusted(&self, peers: &[PeerId]) -> usize {
        peers
            .iter()
            .filter(|peer| self.view.is_trusted(peer))
            .count()
    }

    /// Returns the peers to add to the allocations now. Trusted peers are chosen first, as many as
    /// are needed to replace outgoing trusted replicas.
    fn choose_targets(
        &self,
        replication: &Replication<'_>,
        staying: &[PeerId],
        outgoing: &[PeerId],
    ) -> Result<Vec<PeerId>, Obstacle> {
        let view = self.view;
        let peers = replication.peers;
        let n_missing = replication.max.saturating_sub(staying.len());
        let n_trusted_missing = self
            .n_trusted_needed(replication, outgoing)
            .saturating_sub(self.n_trusted(staying));
        if n_missing == 0 && n_trusted_missing == 0 {
            return Ok(Vec::new());
        }

        let candidates = view.candidates(&self.pin.cid, peers, self.failed_targets);
        let mut successors = outgoing.iter().filter_map(|peer| view.peer(peer).successor);
        if let Some(successor) = successors.find(|successor| !peers.contains(successor)) {
            if candidates.contains(&successor) {
                return Ok(vec![successor]);
            }
            // The peer named to take over from a drained peer is unavailable. Wait for it, unless
            // the pin is below its minimum number of replicas and can be repaired.
            if !self.may_repair() || replication.n_online(view) >= replication.min {
                return Err(Obstacle::Unavailable(successor));
            }
        }

        // Only a drain, and the replicas that a pin cannot do without, may use up the headroom.
        let n_needed = if outgoing.iter().any(|peer| self.is_drained(peer)) {
            usize::MAX
        } else {
            replication
                .min
                .max(MIN_SAFE_REPLICAS)
                .saturating_sub(staying.len())
        };
        let leaves_headroom = |peer: &PeerId| self.demand.leaves_headroom(peer, view);

        let mut candidates = self.demand.order(&self.pin.cid, candidates, view);
        if n_needed == 0 {
            candidates.retain(leaves_headroom);
        }
        let twins = view.later_twins(&[staying, &candidates].concat());
        let candidates = without(&candidates, &twins);
        let trusted = filtered(&candidates, |peer| view.is_trusted(peer));
        let mut targets = view.spread(trusted, staying, n_trusted_missing);
        let n_more = n_missing.saturating_sub(targets.len());
        targets.extend(view.spread(
            without(&candidates, &targets),
            &[staying, &targets].concat(),
            n_more,
        ));
        if !targets.iter().all(leaves_headroom) {
            targets.truncate(n_needed);
        }

        debug_assert!(
            targets.iter().all(|peer| !peers.contains(peer)),
            "a target is already allocated"
        );
        Ok(targets)
    }

    /// Proposes the removal of replaced and surplus peers from the allocations, once the remaining
    /// peers have stopped fetching.
    fn plan_release(
        &self,
        replication: &Replication<'_>,
        staying: Vec<PeerId>,
        outgoing: &[PeerId],
    ) -> Step {
        let Replication { min, max, peers } = *replication;
        let selected = self.best(staying, max);

        // An offline or failed peer for which there is no replacement stays allocated, because it
        // may recover. A removed member stays only to show where a missing replica was.
        let has_minimum = filtered(&selected, |peer| self.is(peer, Health::Pinned)).len() >= min;
        let is_given_up = |peer: &PeerId| has_minimum && self.view.removed.contains(peer);
        let placeholders = outgoing
            .iter()
            .filter(|peer| !self.is_drained(peer) && !is_given_up(peer))
            .take(max - selected.len());
        let kept: Vec<PeerId> = selected.iter().chain(placeholders).copied().collect();
        let dropped = without(peers, &kept);
        if dropped.is_empty() {
            return if outgoing.is_empty() {
                self.plan_refill(replication)
            } else {
                Step::Blocked(Obstacle::NoCandidate)
            };
        }

        let is_reduced = selected.len() < max && dropped.iter().any(|peer| self.is_drained(peer));
        let has_failed = |peer: &&PeerId| self.view.peer(peer).is_target() && !peers.contains(peer);
        if is_reduced && let Some(peer) = self.failed_targets.iter().find(has_failed) {
            return Step::Blocked(Obstacle::FailedCandidate(*peer));
        }
        if is_reduced && selected.len() < min {
            return Step::Blocked(Obstacle::NoCandidate);
        }
        if is_reduced && let Some(peer) = self.later_candidate(peers, &selected) {
            return Step::Blocked(Obstacle::AwaitedCandidate(peer));
        }

        let is_lost = |peer: &PeerId| self.is(peer, Health::Failed) && self.lost.contains(peer);
        let has_source = peers
            .iter()
            .any(|peer| matches!((self.health)(peer), Health::Pinned | Health::Unknown));
        let have_all_failed = dropped.iter().all(|peer| self.is(peer, Health::Failed));
        let is_hopeless = have_all_failed && !has_source && !dropped.iter().any(is_lost);
        if !is_hopeless && selected.iter().any(|peer| self.is(peer, Health::Fetching)) {
            return Step::Wait;
        }

        // A peer that has lost the content stays allocated until another has it, or the pin would
        // look like one that nobody ever had.
        let is_stored = selected.iter().any(|peer| self.is(peer, Health::Pinned));
        if selected.is_empty() || !is_stored && dropped.iter().any(|peer| self.lost.contains(peer))
        {
            return Step::Blocked(Obstacle::NoSource);
        }
        Step::Release(without(peers, &dropped))
    }

    /// Keeps a pin below its maximum pending if a peer has failed to fetch it or lacks its metrics,
    /// as just after an undrain. Otherwise it would wait for the hourly scan.
    fn plan_refill(&self, replication: &Replication<'_>) -> Step {
        let Replication { max, peers, .. } = *replication;
        let is_expected = |(peer, other): &(&PeerId, &PeerView)| {
            other.is_target() && !peers.contains(peer) && !self.view.has_twin_among(peer, peers)
        };

        match self.view.peers.iter().find(is_expected) {
            Some((peer, _)) if peers.len() < max => {
                Step::Blocked(Obstacle::AwaitedCandidate(*peer))
            }
            _ => Step::Done,
        }
    }

    /// Returns a trusted peer that could add a replica to those on `staying` later, for example
    /// when it comes back online.
    fn later_candidate(&self, allocations: &[PeerId], staying: &[PeerId]) -> Option<PeerId> {
        let view = self.view;
        view.peers
            .iter()
            .filter(|(peer, _)| !allocations.contains(peer) && !view.has_twin_among(peer, staying))
            .find(|(_, other)| other.is_trusted && other.is_eligible && !other.is_leaving)
            .map(|(peer, _)| *peer)
    }

    /// Chooses the `n` replicas to keep. The preferences, in order: working over failed, trusted
    /// over untrusted, a wider spread over failure domains, and earlier in the allocations.
    fn best(&self, peers: Vec<PeerId>, n: usize) -> Vec<PeerId> {
        let rank = |peer: &PeerId| {
            let health = match (self.health)(peer) {
                Health::Pinned | Health::Fetching => 0,
                Health::Unknown => 1,
                Health::Failed => 2,
            };
            (health, !self.view.is_trusted(peer))
        };

        let mut best = Vec::new();
        let mut rest = peers;
        while best.len() < n
            && let Some(top) = rest.iter().map(rank).min()
        {
            let equals = rest.extract_if(.., |peer| rank(peer) == top).collect();
            best.extend(self.view.spread(equals, &best, n - best.len()));
        }
        best
    }
}

fn filtered(peers: &[PeerId], is_wanted: impl Fn(&PeerId) -> bool) -> Vec<PeerId> {
    peers
        .iter()
        .copied()
        .filter(|peer| is_wanted(peer))
        .collect()
}

/// Returns `peers` without those in `removed`, preserving their order.
pub(super) fn without(peers: &[PeerId], removed: &[PeerId]) -> Vec<PeerId> {
    filtered(peers, |peer| !removed.contains(peer))
}

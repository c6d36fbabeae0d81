//! The start-up decision: resume, join, found, wait or refuse. It is a pure function of the local
//! state, the configuration and the responses of other peers.

use std::collections::{BTreeMap, BTreeSet};

use cluster_types::PeerId;

use super::succession::{self, GoLog, Standing};
use crate::protocol::{ClusterIdentity, ClusterView, LogId, Offer, Origin, Status};

/// The inputs for deciding whether a starting peer resumes, joins or creates a cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts<'a> {
    pub(super) intent: &'a Intent,
    pub(super) state: &'a State,
    /// The cluster members according to `raft-member.json`, which survives the loss of the Raft
    /// directory.
    pub(super) former_members: &'a [PeerId],
    /// The responses of other peers to the status requests sent at start-up. A peer that did not
    /// respond has no entry.
    pub(super) responses: &'a Responses,
}

/// The inputs of the start-up decision that come from the command line and the configuration.
#[derive(Debug, Clone)]
pub(super) struct Intent {
    pub(super) peer: PeerId,
    /// Whether `--bootstrap` has an address of another peer. If so, this peer never founds a
    /// cluster.
    pub(super) has_bootstrap: bool,
    /// The peers of `--bootstrap`, as far as their addresses could be resolved.
    pub(super) bootstrap: Vec<PeerId>,
    /// Whether this peer asks to join an existing cluster even if it is not listed as a member.
    /// This is set if the peer leaves its cluster on every shutdown.
    pub(super) always_joins: bool,
    /// The peers listed in the peerstore file, excluding this peer.
    pub(super) peerstore: Vec<PeerId>,
    /// The peers listed in the `peer_addresses` setting, excluding this peer.
    pub(super) configured: Vec<PeerId>,
    /// The peers listed in the `init_peerset` setting, excluding this peer.
    pub(super) cofounders: Vec<PeerId>,
    /// The initial-state digest (origin) of the cluster that this peer would found.
    pub(super) origin: Origin,
}

/// What the Raft data directory holds.
#[derive(Debug, Clone)]
pub(super) enum State {
    /// The directory has no Raft log.
    Empty,
    /// The state is unusable: a damaged database, or the state of another peer that ran alone.
    Unusable,
    /// The state of another peer that was a member of a larger cluster.
    OfAnotherMember,
    /// The directory has this peer's own Raft log.
    Log(Box<OwnLog>),
    /// The directory has the Raft log of a Go peer.
    GoLog(GoLog),
    /// The directory has the Raft log of a Go peer, which cannot be used for this reason.
    UnreadableGoLog(String),
}

/// A summary of this peer's log.
#[derive(Debug, Clone)]
pub(super) struct OwnLog {
    pub(super) cluster: ClusterIdentity,
    /// The id that distinguishes this Raft data directory from earlier ones of the same peer.
    pub(super) incarnation: Option<Vec<u8>>,
    /// The latest membership, committed or not.
    pub(super) members: Vec<PeerId>,
    pub(super) members_at: LogId,
    pub(super) n_pins: u64,
    /// Whether the log began with `state import` or with the log of a Go peer.
    pub(super) is_imported: bool,
    /// Whether it began with the log of a Go peer.
    pub(super) is_taken_over: bool,
    /// Whether `raft-member.json` shows that the Raft directory was restored from an older copy.
    /// A directory that has lost its write-ahead log counts as such a copy.
    pub(super) is_restored: bool,
}

/// The response of each peer to the status request sent at start-up.
pub(super) type Responses = BTreeMap<PeerId, Response>;

/// One peer's response to the status request sent at start-up.
#[derive(Debug, Clone)]
pub(super) enum Response {
    Status(Status),
    /// The peer runs the Go implementation in Raft mode.
    GoPeer,
    /// The peer runs release 0.1.0, so its state is unknown.
    Unsupported,
}

/// The action that a starting peer takes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// Open the existing state and run. If the state is unusable, opening it reports why.
    Resume {
        /// If set, vote for no candidate whose log ends before this entry.
        min_log_id: Option<LogId>,
        /// If set, ask the given member to add this peer, because the cluster does not list it yet.
        join_via: Option<PeerId>,
    },
    /// Start with an empty log and join the cluster that the peer `via` belongs to.
    Join {
        cluster: ClusterIdentity,
        via: PeerId,
    },
    /// Start without a cluster, and decide again when a bootstrap peer has one.
    AwaitBootstrap,
    /// Create a new cluster.
    Found,
    /// Create a new cluster from the Go peer's log, and decide again.
    TakeOver,
    /// Move the Go peer's log to a backup, and join the cluster that has succeeded the Go cluster.
    Succeed {
        cluster: ClusterIdentity,
        via: PeerId,
    },
    /// Move the state to a backup, and decide again.
    SetAside(Obsolete),
    /// Ask the other peers for their status again. If the responses do not change before the
    /// timeout, exit with this reason.
    Wait(Obstacle),
    /// Exit and leave the state as it is.
    Refuse(Obstacle),
}

/// Why a Raft state is moved to a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obsolete {
    Unusable,
    /// The state's own cluster has committed the removal of this peer.
    Removed,
    /// This peer has since rejoined the same cluster with a newer data directory, so this state is
    /// outdated.
    Superseded,
    /// The state was never replicated to another peer, and this peer is joining a different
    /// cluster.
    NeverShared,
    /// The state is that of a Go peer which was never a member of a cluster.
    NeverJoined,
}

/// Why a peer cannot start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The member `witness` is in contact with another process that has this peer's identity.
    DuplicateIdentity {
        witness: PeerId,
    },
    GoCluster {
        via: PeerId,
    },
    /// A peer that runs release 0.1.0 may belong to a cluster.
    Unsupported {
        via: PeerId,
    },
    /// A known peer belongs to a cluster that does not list this peer.
    NotAMember {
        via: PeerId,
    },
    /// Two different Raft clusters both list this peer as a member.
    TwoClusters {
        via: [PeerId; 2],
    },
    Removed {
        via: PeerId,
    },
    /// This peer holds the state of one cluster, and the peers that it needs belong to another.
    OtherCluster {
        via: PeerId,
    },
    /// Peers that did not respond may belong to a cluster, so this peer must not found one.
    MayHaveCluster {
        silent: Vec<PeerId>,
    },
    /// Another peer is about to found a cluster, alone or from the log of a Go peer.
    OtherFounder {
        peer: PeerId,
    },
    /// No bootstrap peer belongs to a cluster yet. This peer has pins, so it does not discard its
    /// state until there is a cluster to join.
    NoClusterToJoin,
    /// The state is damaged, and no cluster responds that could supply its pins.
    NoReplacement,
    /// The state was restored from an older copy, and the members that did not respond may hold
    /// entries that the copy lacks.
    Restored {
        silent: Vec<PeerId>,
    },
    /// This peer has applied entries that the log of this leader lacks.
    Diverged {
        leader: PeerId,
    },
    /// The local log does not list this peer as a member, and no member responds to confirm the
    /// removal.
    MembershipUnconfirmed,
    /// The members of a Go cluster have not chosen the founder of their new cluster yet. This wait
    /// has no timeout.
    Succession(Standing),
    UnreadableGoLog(String),
}

/// The decision for an ordinary restart: continue with the existing state.
pub(super) const RESUME: Decision = Decision::Resume {
    min_log_id: None,
    join_via: None,
};

/// A peer that responded to the status request, and its view of its cluster.
type Witness<'a> = (PeerId, &'a ClusterView);

/// Decides how a peer starts.
pub(super) fn decide(facts: Facts<'_>) -> Decision {
    if let Some((witness, _)) = facts
        .witnesses()
        .find(|(_, view)| view.is_requester_running)
    {
        return Decision::Refuse(Obstacle::DuplicateIdentity { witness });
    }

    match facts.state {
        State::Empty => decide_without_log(facts),
        State::Unusable if facts.intent.has_bootstrap => decide_to_replace(facts),
        State::Unusable | State::OfAnotherMember => RESUME,
        State::Log(log) => decide_with_log(facts, log),
        State::GoLog(log) => succession::decide(facts, log),
        State::UnreadableGoLog(cause) => succession::decide_unreadable(facts, cause),
    }
}

/// Decides whether an unusable state gives way. That of a former member may have the last pinset.
fn decide_to_replace(facts: Facts<'_>) -> Decision {
    let can_supply_pins = |(_, view): &Witness<'_>| {
        let is_new_import = view.is_imported && view.cluster.id.is_none();
        let is_usable = view.leader.is_some() || is_new_import;
        is_usable && (facts.is_listed_in(view) || view.n_pins > 0)
    };

    let was_member = facts.former_members.contains(&facts.intent.peer);
    if was_member && !facts.clusters().iter().any(can_supply_pins) {
        return Decision::Wait(Obstacle::NoReplacement);
    }
    Decision::SetAside(Obsolete::Unusable)
}

fn decide_without_log(facts: Facts<'_>) -> Decision {
    let intent = facts.intent;
    let join = |(via, view): Witness<'_>| Decision::Join {
        cluster: view.cluster,
        via,
    };

    let clusters = facts.clusters();
    let bootstrap = facts.bootstrap_cluster();
    if let Some(chosen) = bootstrap.filter(|(_, view)| is_established(view)) {
        return join(chosen);
    }

    let accepts = |view: &ClusterView| facts.is_wanted_by(view) || intent.always_joins;
    let mut homes = clusters
        .iter()
        .filter(|(_, view)| is_established(view) && accepts(view));
    match (homes.next(), homes.next()) {
        (Some(home), None) => return join(*home),
        (Some(one), Some(other)) => {
            return Decision::Refuse(Obstacle::TwoClusters {
                via: [one.0, other.0],
            });
        }
        (None, _) => {}
    }

    if let Some(chosen) = bootstrap {
        return join(chosen);
    }

    let is_go_peer = |(peer, response): &(&PeerId, &Response)| {
        matches!(response, Response::GoPeer) && facts.knows(peer)
    };
    if let Some((via, _)) = facts.responses.iter().find(is_go_peer) {
        return Decision::Refuse(Obstacle::GoCluster { via: *via });
    }

    let is_unsupported = |(_, response): &(_, &Response)| matches!(response, Response::Unsupported);
    if let Some((via, _)) = facts.responses.iter().find(is_unsupported) {
        return Decision::Refuse(Obstacle::Unsupported { via: *via });
    }

    if intent.has_bootstrap {
        return Decision::AwaitBootstrap;
    }

    let is_own_cluster = |(peer, offer): &(PeerId, &Offer)| {
        facts.knows(peer) || offer.members.contains(&intent.peer)
    };
    let has_successor = clusters
        .iter()
        .any(|(_, view)| view.is_imported && accepts(view));
    if !has_successor && let Some((peer, _)) = facts.offers().find(is_own_cluster) {
        return Decision::Wait(Obstacle::OtherFounder { peer });
    }

    // Ignore a new cluster with the same initial members as the one this peer would found. That
    // cluster was started by a cofounder, which wrote the same first log entry as this peer will.
    let other_cluster = clusters
        .iter()
        .find(|(_, view)| is_established(view) || view.cluster.origin != intent.origin);
    match other_cluster {
        Some(other) if accepts(other.1) => join(*other),
        Some((via, _)) => Decision::Refuse(Obstacle::NotAMember { via: *via }),
        None => decide_to_found(facts),
    }
}

/// Decides how a peer starts if it has no log and has discovered no existing cluster. Founding a
/// new cluster is safe unless an unreachable peer may belong to one.
fn decide_to_found(facts: Facts<'_>) -> Decision {
    let intent = facts.intent;
    let mut required = BTreeSet::new();
    if facts.former_members.iter().any(|peer| facts.knows(peer)) {
        required.extend(facts.former_members);
    } else if facts.former_members.is_empty() && intent.cofounders.is_empty() {
        // Peers in the peerstore suggest that this peer was in a cluster before, but only if
        // `init_peerset` lists no other peers. Otherwise `init --peers` may have filled the
        // peerstore before the first start.
        required.extend(&intent.peerstore);
    }

    let mut other_founder = None;
    for (peer, response) in facts.responses.iter().filter(|(peer, _)| facts.knows(peer)) {
        let Response::Status(Status::Empty {
            former_members,
            would_found,
        }) = response
        else {
            continue;
        };
        required.extend(former_members);

        // If two peers would found different clusters at the same time, the peer with the lower id
        // goes first.
        if *peer < intent.peer && would_found.is_some_and(|origin| origin != intent.origin) {
            other_founder = other_founder.or(Some(*peer));
        }
    }

    let silent = facts.silent(required);
    if !silent.is_empty() {
        return Decision::Wait(Obstacle::MayHaveCluster { silent });
    }

    match other_founder {
        Some(peer) => Decision::Wait(Obstacle::OtherFounder { peer }),
        None => Decision::Found,
    }
}

fn decide_with_log(facts: Facts<'_>, log: &OwnLog) -> Decision {
    if let Some(decision) =
        check_own_cluster(facts, log).or_else(|| check_other_clusters(facts, log))
    {
        return decision;
    }

    let own_cluster_views = || facts.own_cluster_views(log);
    if !log.members.contains(&facts.intent.peer) && own_cluster_views().next().is_none() {
        return Decision::Wait(Obstacle::MembershipUnconfirmed);
    }

    // A restored member has lost entries that it acknowledged. It must hear from the leader or from
    // all other members, because either source is sure to have every committed entry.
    let silent = facts.silent(facts.former_members);
    let has_heard_leader = own_cluster_views().any(|(peer, view)| view.leader == Some(peer));
    if log.is_restored && !silent.is_empty() && !has_heard_leader {
        return Decision::Wait(Obstacle::Restored { silent });
    }

    let min_log_id = if log.is_restored {
        own_cluster_views().map(|(_, view)| view.last).max()
    } else {
        None
    };

    let newest = own_cluster_views().max_by_key(|(_, view)| view.members_at);
    let is_unlisted =
        |view: &ClusterView| !facts.is_listed_in(view) || !log.members.contains(&facts.intent.peer);
    let join_via = match newest {
        Some((via, view)) if facts.wants_to_join() && is_unlisted(view) => Some(via),
        _ => None,
    };

    Decision::Resume {
        min_log_id,
        join_via,
    }
}

/// Looks for proof that the local log is obsolete in the responses of peers from the same cluster.
fn check_own_cluster(facts: Facts<'_>, log: &OwnLog) -> Option<Decision> {
    if let Some(via) = witness_of_removal(facts, log) {
        return Some(if facts.wants_to_join() {
            Decision::SetAside(Obsolete::Removed)
        } else {
            Decision::Refuse(Obstacle::Removed { via })
        });
    }

    let (via, _) = facts
        .own_cluster_views(log)
        .find(|(_, view)| is_superseded(facts, log, view))?;

    let is_import = log.cluster.id.is_none() && log.n_pins > 0;
    Some(if is_import {
        Decision::Refuse(Obstacle::OtherCluster { via })
    } else {
        Decision::SetAside(Obsolete::Superseded)
    })
}

/// Whether another member's view shows that the cluster has continued with a later data directory
/// of this peer.
fn is_superseded(facts: Facts<'_>, log: &OwnLog, view: &ClusterView) -> bool {
    if view.cluster.id.is_none() {
        return false;
    }

    let knows_other_incarnation =
        view.requester_incarnation.is_some() && view.requester_incarnation != log.incarnation;
    let is_replaced = log.cluster.id.is_none() || view.requester_seen_at > log.members_at;
    if knows_other_incarnation && is_replaced {
        return true;
    }

    // A backup from before any other member joined lists only this peer. If it were resumed, the
    // peer would elect itself leader of a second cluster.
    let is_alone = log.members == [facts.intent.peer];
    is_alone && view.members_at > log.members_at
}

/// Finds a peer in the same cluster whose committed membership is newer than the local one and no
/// longer lists this peer.
pub(super) fn witness_of_removal(facts: Facts<'_>, log: &OwnLog) -> Option<PeerId> {
    let certain = facts
        .own_cluster_views(log)
        .filter(|(_, view)| view.cluster.id.is_some() || log.cluster.id.is_none());
    let (via, newest) = certain.max_by_key(|(_, view)| view.members_at)?;

    let is_later = newest.members_at > log.members_at
        || (newest.members_at == log.members_at && !log.members.contains(&facts.intent.peer));
    (is_later && !facts.is_listed_in(newest)).then_some(via)
}

/// Decides how to start if some responding peers belong to a different cluster. The local state is
/// never discarded for that reason if it has been replicated to other members.
fn check_other_clusters(facts: Facts<'_>, log: &OwnLog) -> Option<Decision> {
    let is_alone = log.members == [facts.intent.peer];
    let was_always_alone = is_alone && log.members_at.index == 0;
    if was_always_alone && facts.intent.has_bootstrap {
        return defer_to_bootstrap(facts, log);
    }

    let is_foreign =
        |(_, view): &Witness<'_>| !view.cluster.matches(&log.cluster) && is_established(view);
    let foreign_peers: Vec<Witness<'_>> = facts.witnesses().filter(is_foreign).collect();
    let mut claimants = foreign_peers
        .iter()
        .filter(|(_, view)| facts.is_listed_in(view));

    let is_unused = log.cluster.id.is_none() && log.n_pins == 0;
    let has_other_bootstrap = foreign_peers
        .iter()
        .any(|(peer, _)| facts.intent.bootstrap.contains(peer));
    if is_unused && (has_other_bootstrap || claimants.clone().next().is_some()) {
        return Some(Decision::SetAside(Obsolete::NeverShared));
    }

    // Two members of a Go cluster that could not reach each other have both founded its successor,
    // and this one lost.
    let is_unelected_successor = log.is_taken_over && log.cluster.id.is_none() && !is_alone;
    if is_unelected_successor && claimants.clone().any(|(_, view)| view.leader.is_some()) {
        return Some(Decision::SetAside(Obsolete::NeverShared));
    }

    // Only a cluster with a leader counts. A leftover member of an abandoned cluster has none, and
    // must not keep a peer of the replacement cluster from starting.
    if is_alone && let Some((via, _)) = claimants.find(|(_, view)| view.leader.is_some()) {
        return Some(if was_always_alone && log.n_pins == 0 {
            Decision::SetAside(Obsolete::NeverShared)
        } else {
            Decision::Refuse(Obstacle::OtherCluster { via: *via })
        });
    }

    let lost: Vec<PeerId> = foreign_peers
        .iter()
        .map(|(peer, _)| *peer)
        .filter(|peer| log.members.contains(peer))
        .collect();
    let has_no_quorum = lost.len() * 2 >= log.members.len();
    match lost.first() {
        Some(via) if has_no_quorum => Some(Decision::Refuse(Obstacle::OtherCluster { via: *via })),
        _ => None,
    }
}

/// Decides how a peer starts if it has only ever run alone and now has `--bootstrap`. Normally it
/// joins the bootstrap peer's cluster. If it has imported a backup, the bootstrap peer may have to
/// join this peer's cluster instead.
fn defer_to_bootstrap(facts: Facts<'_>, log: &OwnLog) -> Option<Decision> {
    let is_empty_founder = |peer: &PeerId| {
        matches!(
            facts.responses.get(peer),
            Some(Response::Status(Status::Empty {
                would_found: Some(_),
                ..
            }))
        )
    };

    match facts.bootstrap_cluster() {
        // The bootstrap peer has just joined this peer's cluster.
        Some((_, view)) if view.cluster.matches(&log.cluster) => None,
        Some((via, view)) if log.is_imported && view.n_pins < log.n_pins => {
            Some(Decision::Refuse(Obstacle::OtherCluster { via }))
        }
        None if log.is_imported && facts.intent.bootstrap.iter().any(is_empty_founder) => None,
        None if log.n_pins > 0 => Some(Decision::Wait(Obstacle::NoClusterToJoin)),
        Some(_) | None => Some(Decision::SetAside(Obsolete::NeverShared)),
    }
}

/// Whether a cluster has anything to lose: it has had a leader, or it holds imported pins.
const fn is_established(view: &ClusterView) -> bool {
    view.cluster.id.is_some() || view.n_pins > 0
}

impl<'a> Facts<'a> {
    /// Returns the responding peers that have a log.
    pub(super) fn witnesses(self) -> impl Iterator<Item = Witness<'a>> {
        self.responses
            .iter()
            .filter_map(|(peer, response)| match response {
                Response::Status(Status::Member(view)) => Some((*peer, &**view)),
                _ => None,
            })
    }

    /// Returns the responding peers that have the log of a Go peer.
    pub(super) fn offers(self) -> impl Iterator<Item = (PeerId, &'a Offer)> {
        self.responses
            .iter()
            .filter_map(|(peer, response)| match response {
                Response::Status(Status::Offer(offer)) => Some((*peer, offer)),
                _ => None,
            })
    }

    /// Returns the responding peers that belong to the same cluster as `log`.
    fn own_cluster_views(self, log: &'a OwnLog) -> impl Iterator<Item = Witness<'a>> {
        self.witnesses()
            .filter(|(_, view)| view.cluster.matches(&log.cluster))
    }

    /// Returns the most recent status report for each cluster. Ignores a peer that was discovered
    /// rather than configured, unless its report lists this peer as a member or invites this peer
    /// to join.
    fn clusters(self) -> Vec<Witness<'a>> {
        let is_relevant = |(peer, view): &Witness<'_>| self.knows(peer) || self.is_wanted_by(view);
        let mut views: Vec<Witness<'_>> = self.witnesses().filter(is_relevant).collect();
        views.sort_by_key(|(_, view)| {
            std::cmp::Reverse((view.cluster.id.is_some(), view.members_at, view.last))
        });

        let mut clusters: Vec<Witness<'_>> = Vec::new();
        for (peer, view) in views {
            if !clusters
                .iter()
                .any(|(_, seen)| seen.cluster.matches(&view.cluster))
            {
                clusters.push((peer, view));
            }
        }
        clusters
    }

    /// Returns the view of the first bootstrap peer that belongs to a cluster.
    fn bootstrap_cluster(self) -> Option<Witness<'a>> {
        self.intent
            .bootstrap
            .iter()
            .find_map(|wanted| self.witnesses().find(|(peer, _)| peer == wanted))
    }

    /// Whether the command line, the configuration or the peerstore names a peer.
    fn knows(self, peer: &PeerId) -> bool {
        let Intent {
            bootstrap,
            peerstore,
            configured,
            cofounders,
            ..
        } = self.intent;
        [bootstrap, peerstore, configured, cofounders]
            .iter()
            .any(|peers| peers.contains(peer))
    }

    fn is_listed_in(self, view: &ClusterView) -> bool {
        view.members.contains(&self.intent.peer)
    }

    fn is_wanted_by(self, view: &ClusterView) -> bool {
        self.is_listed_in(view) || view.invites_requester
    }

    const fn wants_to_join(self) -> bool {
        self.intent.has_bootstrap || self.intent.always_joins
    }

    fn silent<'p>(self, peers: impl IntoIterator<Item = &'p PeerId>) -> Vec<PeerId> {
        let is_silent = |peer: &PeerId| {
            let is_unknown = matches!(self.responses.get(peer), None | Some(Response::Unsupported));
            *peer != self.intent.peer && is_unknown
        };
        peers.into_iter().copied().filter(is_silent).collect()
    }
}

#[cfg(test)]
mod tests;

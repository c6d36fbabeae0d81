//! The start-up decision of a peer that has the Raft log of a Go peer. The old members elect the
//! founder of a new cluster.
//!
//! Each such peer offers the term and index at which its log ends, and supports the latest log that
//! it sees. As in a Raft election, a log that is at least as recent as those of a majority has
//! every committed entry. The members that have made an offer no longer run the Go implementation,
//! so its cluster cannot commit anything more.
//!
//! A peer with a majority first announces that it is founding, and then asks again. So of two peers
//! that reach each other, at most one founds. The new cluster has the old members, so it needs a
//! majority of them in any case.

use cluster_types::PeerId;

use super::decision::{Decision, Facts, Obsolete, Obstacle, Response};
use crate::protocol::{ClusterView, Offer, Status};

/// The Raft directory of a Go peer.
#[derive(Debug, Clone)]
pub(super) struct GoLog {
    /// What this peer tells the others.
    pub(super) offer: Offer,
    pub(super) n_pins: u64,
}

/// Why the old members cannot found their new cluster yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Standing {
    /// The members that have offered their logs, including this peer.
    pub(super) offering: Vec<PeerId>,
    pub(super) running_go: Vec<PeerId>,
    /// The members that are offline, or have no Go log that can be read.
    pub(super) absent: Vec<PeerId>,
}

pub(super) fn decide(facts: Facts<'_>, log: &GoLog) -> Decision {
    let peer = facts.intent.peer;
    let members = &log.offer.members;
    if let Some(decision) = defer_to_successor(facts, members, log.n_pins) {
        return decision;
    }
    if members.is_empty() {
        return Decision::SetAside(Obsolete::NeverJoined);
    }

    let is_supporter = |(member, offer): &(PeerId, &Offer)| {
        members.contains(member) && offer.supports == Some(peer) && offer.end() <= log.offer.end()
    };
    let n_supporters = 1 + facts.offers().filter(is_supporter).count();
    if favourite(facts, log) == Some(peer) && n_supporters * 2 > members.len() {
        return Decision::TakeOver;
    }

    let mut standing = Standing::default();
    for member in members {
        match facts.responses.get(member) {
            _ if *member == peer => standing.offering.push(peer),
            Some(Response::Status(Status::Offer(_))) => standing.offering.push(*member),
            Some(Response::GoPeer) => standing.running_go.push(*member),
            _ => standing.absent.push(*member),
        }
    }
    Decision::Wait(Obstacle::Succession(standing))
}

/// Decides how a peer starts whose Go log cannot be read. It offers nothing, but joins the cluster
/// of the others.
pub(super) fn decide_unreadable(facts: Facts<'_>, cause: &str) -> Decision {
    let obstacle = Obstacle::UnreadableGoLog(cause.to_owned());
    defer_to_successor(facts, &[], 0).unwrap_or(if facts.intent.has_bootstrap {
        Decision::Wait(obstacle)
    } else {
        Decision::Refuse(obstacle)
    })
}

/// Returns the peer that this one supports: another that is founding already, or else the one with
/// the latest log.
pub(super) fn favourite(facts: Facts<'_>, log: &GoLog) -> Option<PeerId> {
    let peer = facts.intent.peer;
    let offers = facts.offers().filter(|(other, offer)| {
        offer.members.contains(&peer) || log.offer.members.contains(other)
    });

    let candidates = offers
        .chain([(peer, &log.offer)])
        .filter(|(other, offer)| offer.members.contains(other));
    let rank = |(other, offer): &(PeerId, &Offer)| {
        (offer.is_founding && *other != peer, offer.end(), *other)
    };

    candidates.max_by_key(rank).map(|(other, _)| other)
}

/// Decides how a peer starts if a cluster of Rust peers has taken the place of its Go cluster, or
/// may have.
fn defer_to_successor(facts: Facts<'_>, members: &[PeerId], n_pins: u64) -> Option<Decision> {
    let peer = facts.intent.peer;
    // A member that has lost its directory may have founded an empty cluster. It joins the real one
    // later.
    let has_pinset = |view: &ClusterView| {
        view.is_imported || view.n_pins > 0 || n_pins == 0 || members == [peer]
    };
    let is_relevant =
        |other: &PeerId| members.contains(other) || facts.intent.bootstrap.contains(other);

    let mut obstacle = None;
    for (via, view) in facts.witnesses().filter(|(_, view)| has_pinset(view)) {
        let is_listed = view.members.contains(&peer);
        let is_chosen = facts.intent.bootstrap.contains(&via);
        // A cluster that has had a leader and has none now may be a leftover from before a rollback
        // to Go.
        let is_live = view.leader.is_some() || view.cluster.id.is_none();
        let is_complete = view.is_imported || view.n_pins >= n_pins || members == [peer];

        if is_live && (is_listed || (is_chosen && is_complete)) {
            return Some(Decision::Succeed {
                cluster: view.cluster,
                via,
            });
        }

        if is_relevant(&via) && !is_listed {
            let other = Obstacle::OtherCluster { via };
            obstacle = Some(if is_live {
                Decision::Refuse(other)
            } else {
                Decision::Wait(other)
            });
        }
    }
    obstacle
}

#[cfg(test)]
mod tests;

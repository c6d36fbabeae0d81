//! Counts the replicas of pins as the release rule does, for reports and for successors.

use std::collections::HashSet;

use cluster_types::{
    Cid, GlobalPinInfo, PeerId, Pin, Purpose, Replica, ReplicaCount, ReplicaReport, TrackerStatus,
};
use custody::{Flaw, Intent, Need};
use futures::future::join_all;
use wire::custody::Verification;
use wire::replicas::Evidence;

use super::context::{Context, OFFLINE};
use super::inquiry::{Inquiry, Question};

/// A successor on every peer needs no more replicas than this, so that one failed daemon holds up
/// nothing.
const MAX_NEEDED_EVERYWHERE: usize = 2;

/// Returns whether the rule is satisfied with each of a few dozen unsharded pins at most. Without
/// `n_replicas`, a pin needs its minimum. The pins in `verified` are not read, and those that are
/// read now are added.
pub(super) async fn suffice(
    context: &Context,
    pins: &[Pin],
    intent: Intent,
    n_replicas: Option<usize>,
    verified: &mut HashSet<Cid>,
) -> bool {
    let view = context.view();
    let questions = pins.iter().map(|pin| {
        let mut question = question(context, pin, intent);
        question.need = match n_replicas {
            Some(n_replicas) => Need::replicas(pin, n_replicas),
            None if pin.is_pin_everywhere() => {
                let mut members = question.staying.clone();
                members.retain(|peer| !view.peer(peer).is_departing());
                let n_replicas = view.n_daemons(&members).min(MAX_NEEDED_EVERYWHERE);
                Need::replicas(pin, n_replicas.max(pin.min_replicas().unwrap_or(0)))
            }
            None => Need::minimum(pin),
        };

        if intent != Intent::Supersede {
            question.need = question.need.with_trusted(1);
        } else if verified.contains(&pin.cid) {
            question.intent = Intent::Advance;
        }
        question
    });

    let inquiries = Inquiry::begin_all(context, questions.collect()).await;
    let mut suffice = true;
    for inquiry in verify_all(context, inquiries, intent).await {
        if inquiry.verdict().is_allowed() {
            verified.insert(inquiry.pin.cid);
        } else {
            suffice = false;
        }
    }
    suffice
}

/// Asks the allocated peers of a few dozen unsharded pins at most. The result has one entry per
/// pin.
pub(super) async fn count(context: &Context, pins: &[Pin], purpose: Purpose) -> Vec<ReplicaCount> {
    let intent = match purpose {
        Purpose::Report => Intent::Observe,
        Purpose::Release => Intent::Supersede,
    };
    let questions = pins.iter().map(|pin| question(context, pin, intent));

    let inquiries = Inquiry::begin_all(context, questions.collect()).await;
    verify_all(context, inquiries, intent)
        .await
        .iter()
        .map(|inquiry| to_count(context, inquiry, purpose))
        .collect()
}

/// Has each confirmed replica of an unsharded pin verified, and waits about two seconds for that.
/// Returns whether there were any, and all have turned out to be damaged.
pub(super) async fn are_all_damaged(context: &Context, pin: &Pin) -> bool {
    let peers = question(context, pin, Intent::Observe).staying;
    let evidence = context.replicas_of(&pin.cid, &peers).await;

    let confirmed: Vec<PeerId> = peers
        .into_iter()
        .zip(evidence)
        .filter(|(_, evidence)| evidence.replica == Replica::Confirmed)
        .map(|(peer, _)| peer)
        .collect();

    let verifications = confirmed.iter().map(|peer| context.verify(*peer, &pin.cid));
    let outcomes = join_all(verifications.collect::<Vec<_>>()).await;
    if outcomes.is_empty()
        || outcomes
            .iter()
            .any(|outcome| *outcome != Verification::NotStored)
    {
        return false;
    }

    // A peer also refuses a verification while it handles a concurrent write of the pin.
    let evidence = context.replicas_of(&pin.cid, &confirmed).await;
    evidence
        .iter()
        .all(|evidence| evidence.replica == Replica::Lost)
}

/// Counts the replicas of an unsharded pin from the statuses of all members.
pub(super) fn count_listed(context: &Context, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
    let view = context.view();
    let listed = |peer: &PeerId| match info.peer_map.get(&peer.to_string()) {
        _ if !context.membership.is_online(peer) => Evidence::unknown(OFFLINE),
        Some(short) => Evidence::from(short.clone()),
        // A peer lists only the pins that it has received.
        None if view.peer(peer).is_online() => {
            Evidence::new(Replica::Unallocated, TrackerStatus::UNPINNED)
        }
        None => Evidence::unknown(OFFLINE),
    };

    let question = question(context, pin, Intent::Observe);
    let evidence: Vec<_> = question
        .staying
        .iter()
        .map(|peer| (*peer, listed(peer)))
        .collect();
    let inquiry = Inquiry::new(context, view, question, &evidence);
    to_count(context, &inquiry, Purpose::Report)
}

/// Returns the question whether a pin has any replica. Anybody can become an untrusted peer, so a
/// pin for every peer needs replicas on the trusted members only.
fn question(context: &Context, pin: &Pin, intent: Intent) -> Question {
    let mut staying = Vec::new();
    let peers = if pin.is_pin_everywhere() {
        [context.membership.members(), vec![context.peer]].concat()
    } else {
        pin.allocations.clone().unwrap_or_default()
    };
    for peer in peers {
        if !staying.contains(&peer) {
            staying.push(peer);
        }
    }

    Question {
        pin: pin.clone(),
        intent,
        need: Need::replicas(pin, 1),
        leaving: Vec::new(),
        staying,
    }
}

async fn verify_all(
    context: &Context,
    mut inquiries: Vec<Inquiry>,
    intent: Intent,
) -> Vec<Inquiry> {
    if intent == Intent::Supersede {
        let verifications = inquiries.iter_mut().map(|inquiry| inquiry.verify(context));
        join_all(verifications.collect::<Vec<_>>()).await;
    }
    inquiries
}

/// Converts the rule's count to the form in which clients get it.
fn to_count(context: &Context, inquiry: &Inquiry, purpose: Purpose) -> ReplicaCount {
    let tally = inquiry.tally();
    let is_unverified = purpose == Purpose::Release && !inquiry.verdict().is_allowed();

    let mut reports = Vec::new();
    for (peer, evidence) in inquiry.evidence() {
        let flaw = tally.flaw_of(peer);
        let is_superfluous = matches!(flaw, Some(Flaw::SharedWith(_) | Flaw::Departing));
        if is_superfluous && inquiry.pin.is_pin_everywhere() {
            continue;
        }

        let error = evidence.error.clone();
        let mut report = ReplicaReport::new(*peer, evidence.replica, evidence.status, error);
        report.is_trusted = context.is_trusted(peer);
        if report.replica.counts() {
            discount(context, &mut report, flaw, is_unverified);
        }

        if !report.is_trusted || !report.replica.counts() {
            report.peer.peername = context.membership.name_of(peer);
        }
        reports.push(report);
    }
    ReplicaCount::of(&inquiry.pin, reports, purpose)
}

/// Withdraws a replica that its peer confirms and the rule does not count.
fn discount(
    context: &Context,
    report: &mut ReplicaReport,
    flaw: Option<Flaw>,
    is_unverified: bool,
) {
    report.peer.error = match flaw {
        Some(Flaw::SharedWith(other)) => {
            let other = context.membership.label_of(&other);
            format!("it uses the same IPFS daemon as {other}")
        }
        Some(Flaw::UnknownDaemon) => "it has not announced its IPFS daemon yet".to_owned(),
        Some(Flaw::Departing) => "it is drained or in maintenance".to_owned(),
        None if !is_unverified || !report.is_trusted => return,
        _ => {
            report.peer.status = TrackerStatus::PINNING;
            "its daemon has not verified the replica yet".to_owned()
        }
    };
    report.replica = Replica::Unknown;
}

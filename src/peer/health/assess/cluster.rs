//! The problems of the cluster as a whole.

use std::collections::BTreeMap;

use cluster_types::api::phrases::OTHER_CLUSTER_NAME;
use cluster_types::{HealthProblem, PeerId, ProblemKind, Severity};
use placement::RepairState;

use super::words::{counted, doctor_problem, enumerate, problem};
use crate::health::facts::Facts;
use crate::health::replicas::Replicas;

/// Returns the problems of consensus, repair and rebalancing.
pub(super) fn cluster_problems(facts: &Facts, replicas: &Replicas) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    if facts.lacks_leader {
        let message = "This peer knows no Raft leader, so pins cannot be changed. A majority of \
                       the members must be online and connected.";
        problems.push(problem(
            ProblemKind::QuorumLost,
            Severity::Critical,
            message.into(),
            "health raft",
        ));
    }

    problems.extend(isolation_problem(facts));
    problems.extend(repair_problem(facts, replicas));
    problems.extend(twin_problems(facts));
    problems.extend(foreign_problem(facts));

    if facts.n_moves > 0 {
        let subject = counted(facts.n_moves, "replica is", "replicas are");
        let message = format!("{subject} moving to other peers.");
        problems.push(HealthProblem {
            pins: Some(facts.n_moves),
            ..problem(
                ProblemKind::RebalanceRunning,
                Severity::Info,
                message,
                "moves ls",
            )
        });
    }
    problems
}

/// Returns a problem if this peer has a pinset and addresses, but has met nobody.
fn isolation_problem(facts: &Facts) -> Option<HealthProblem> {
    let first = *facts.isolated_from.first()?;
    if !facts.has_waited_for_pings || facts.never_synced.is_some() {
        return None;
    }

    let ids: Vec<String> = facts.isolated_from.iter().map(PeerId::to_string).collect();
    let message = format!(
        "This peer has the address of {}, but has met no member. It may be cut off, so it repairs \
         nothing and confirms no backup. Start a member, or check the network. Use \"health \
         assume-synced\" only if this peer runs alone.",
        enumerate(&ids)
    );

    let command = "health assume-synced";
    Some(HealthProblem {
        peer: Some(first),
        ..problem(
            ProblemKind::PeerOffline,
            Severity::Warning,
            message,
            command,
        )
    })
}

/// Returns a problem if peers of another cluster are connected. That can be intended, unless
/// this peer was told to join one of them.
fn foreign_problem(facts: &Facts) -> Option<HealthProblem> {
    let first = *facts.foreign.first()?;
    let ids: Vec<String> = facts.foreign.iter().map(PeerId::to_string).collect();
    let each = if ids.len() > 1 { "Each of" } else { "Peer" };
    let message = format!(
        "{each} {} {OTHER_CLUSTER_NAME}, so it is no member and shares no pins.",
        enumerate(&ids)
    );

    let severity = if facts.has_foreign_bootstrap {
        Severity::Warning
    } else {
        Severity::Info
    };
    Some(HealthProblem {
        peer: Some(first),
        ..doctor_problem(severity, message)
    })
}

/// Returns a problem for each IPFS daemon that several trusted members use. Several members on one
/// lower cluster are no mistake, and matter only if a pin has too few replicas.
fn twin_problems(facts: &Facts) -> Vec<HealthProblem> {
    let mut users = BTreeMap::<PeerId, Vec<String>>::new();
    for member in &facts.members {
        let is_in_use = member.is_trusted && member.is_online && !member.is_drained();
        if is_in_use
            && !member.has_lower_cluster
            && let Some(daemon) = member.daemon
        {
            users.entry(daemon).or_default().push(member.label());
        }
    }

    let shared = users.into_iter().filter(|(_, names)| names.len() > 1);
    let problems = shared.map(|(daemon, mut names)| {
        names.sort();
        let message = format!(
            "The peers {} use the same IPFS daemon, {daemon}, so they have one replica between \
             them. Give each a daemon with its own identity, or drain all but one.",
            enumerate(&names)
        );
        problem(ProblemKind::Other, Severity::Warning, message, "peers ls")
    });
    problems.collect()
}

/// Returns a problem if repair is suspended, or is disabled although pins need it.
fn repair_problem(facts: &Facts, replicas: &Replicas) -> Option<HealthProblem> {
    let needs_repair = replicas.unavailable.n_pins + replicas.under_replicated.n_pins > 0;

    let (severity, message, command) = match facts.repair {
        RepairState::Suspended {
            n_failed: 1,
            n_members,
        } => {
            let message = format!(
                "Repair is paused because 1 of {n_members} members has failed, which leaves no \
                 majority. Start it again, or remove it if it is lost."
            );
            (Severity::Warning, message, "peers ls")
        }
        RepairState::Suspended {
            n_failed,
            n_members,
        } => {
            let message = format!(
                "Repair is paused because {n_failed} of {n_members} members failed at once, \
                 which suggests a network partition. Start them again, or remove those that are \
                 lost."
            );
            (Severity::Warning, message, "peers ls")
        }
        RepairState::Disabled if needs_repair => {
            let message = "This peer does not replace lost replicas. To enable repair, set \
                           disable_repinning (true by default) and repair.dry_run to false in its \
                           configuration.";
            (Severity::Info, message.to_owned(), "audit")
        }
        RepairState::Disabled | RepairState::Active => return None,
    };
    Some(problem(
        ProblemKind::RepairPaused,
        severity,
        message,
        command,
    ))
}

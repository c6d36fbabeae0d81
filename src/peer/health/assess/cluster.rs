//! The problems of the cluster as a whole.

use std::collections::BTreeMap;

use cluster_types::PeerId;
use placement::RepairState;

use crate::health::diagnosis::Diagnosis;
use crate::health::facts::Facts;
use crate::health::problem::Problem;
use crate::health::replicas::Replicas;

/// Returns the problems of consensus, repair and rebalancing.
pub(super) fn cluster_problems(facts: &Facts, replicas: &Replicas) -> Vec<Problem> {
    let mut problems = Vec::new();
    if facts.lacks_leader {
        problems.push(Problem::new(Diagnosis::NoLeader));
    }

    if facts.has_waited_for_pings && facts.never_synced.is_none() {
        problems.extend(about_strangers(
            &facts.isolated_from,
            Diagnosis::NoMemberMet,
        ));
    }
    problems.extend(repair(facts, replicas).map(Problem::new));
    problems.extend(shared_daemons(facts).map(Problem::new));

    // Connections to another cluster can be intended, unless this peer was told to join it.
    let foreign = about_strangers(&facts.foreign, Diagnosis::OtherClusterName);
    problems.extend(foreign.map(|problem| problem.expected_if(!facts.has_foreign_bootstrap)));

    if facts.n_moves > 0 {
        problems.push(Problem::new(Diagnosis::ReplicasMoving).with_pins(Some(facts.n_moves), &[]));
    }
    problems
}

/// Returns a problem about peers that are not known as members, if there are any.
fn about_strangers(peers: &[PeerId], diagnosis: fn(Vec<String>) -> Diagnosis) -> Option<Problem> {
    let first = *peers.first()?;
    let ids = peers.iter().map(PeerId::to_string).collect();
    Some(Problem {
        peer: Some(first),
        label: first.to_string(),
        ..Problem::new(diagnosis(ids))
    })
}

/// Finds the IPFS daemons that several trusted members use. Several members on one lower cluster
/// are no mistake, and matter only if a pin has too few replicas.
fn shared_daemons(facts: &Facts) -> impl Iterator<Item = Diagnosis> {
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

    let shared = users.into_iter().filter(|(_, peers)| peers.len() > 1);
    shared.map(|(daemon, mut peers)| {
        peers.sort();
        Diagnosis::DaemonShared { peers, daemon }
    })
}

/// Finds whether repair is suspended, or is disabled although pins need it.
const fn repair(facts: &Facts, replicas: &Replicas) -> Option<Diagnosis> {
    let needs_repair = replicas.unavailable.n_pins + replicas.under_replicated.n_pins > 0;

    match facts.repair {
        RepairState::Suspended {
            n_failed,
            n_members,
        } => Some(Diagnosis::RepairSuspended {
            n_failed,
            n_members,
        }),
        RepairState::Disabled if needs_repair => Some(Diagnosis::RepairDisabled),
        RepairState::Disabled | RepairState::Active => None,
    }
}

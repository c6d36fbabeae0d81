//! The problems of members whose IPFS daemons cannot reach each other.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cluster_types::PeerId;

use crate::health::diagnosis::{ConnectionFailure, Diagnosis};
use crate::health::facts::Member;
use crate::health::problem::Problem;

/// Returns problems that cover each broken connection once. The member with the most broken
/// connections comes first, so a daemon that nobody reaches is one problem.
pub(super) fn connection_problems(members: &[&Member]) -> Vec<Problem> {
    let mut members = members.to_vec();
    members.retain(|member| needs_connections(member));
    let mut broken = broken_connections(&members);

    let mut problems = Vec::new();
    while let Some((&worst, others)) = broken.iter().rev().max_by_key(|(_, others)| others.len()) {
        let others: Vec<&Member> = others.iter().map(|other| members[*other]).collect();
        problems.push(connection_problem(members[worst], &others));

        broken.retain(|member, others| {
            others.remove(&worst);
            *member != worst && !others.is_empty()
        });
    }
    problems
}

/// Returns whether a member's broken connections are a problem of their own. A lower cluster has
/// more daemons than the one that was tested.
fn needs_connections(member: &Member) -> bool {
    let is_reported_already = !member.works() || member.is_exposed || member.is_isolated;
    member.is_trusted && !is_reported_already && !member.is_drained() && !member.has_lower_cluster
}

/// Maps the index of each member with broken connections to the indexes of their other ends. The
/// report of one end is enough, because Go peers report nothing.
fn broken_connections(members: &[&Member]) -> BTreeMap<usize, BTreeSet<usize>> {
    let indexes: HashMap<PeerId, usize> = members.iter().map(|member| member.id).zip(0..).collect();

    let mut broken = BTreeMap::<usize, BTreeSet<usize>>::new();
    for (from, member) in members.iter().enumerate() {
        let Some(report) = member.report() else {
            continue;
        };

        for daemon in &report.unreachable {
            if let Some(&to) = indexes.get(&daemon.member) {
                broken.entry(from).or_default().insert(to);
                broken.entry(to).or_default().insert(from);
            }
        }
    }
    broken
}

fn connection_problem(member: &Member, others: &[&Member]) -> Problem {
    // Often only one end knows the cause, such as its own address filter.
    let outbound = others.iter().find_map(|other| failure(member, other));
    let inbound = others.iter().find_map(|other| failure(other, member));
    let mut failures: Vec<_> = outbound.into_iter().chain(inbound).collect();
    failures.dedup_by(|a, b| a.cause == b.cause);

    let others = others.iter().map(|other| other.label()).collect();
    member.has(Problem::new(Diagnosis::LinkBroken { others, failures }))
}

/// Returns the failure that the starting end of a connection reports.
fn failure(from: &Member, to: &Member) -> Option<ConnectionFailure> {
    let unreachable = &from.report()?.unreachable;
    let daemon = unreachable.iter().find(|daemon| daemon.member == to.id)?;

    Some(ConnectionFailure {
        from: from.label(),
        to: to.label(),
        cause: daemon.cause.clone(),
        is_connected: daemon.is_connected,
    })
}

//! The problems of members whose IPFS daemons cannot reach each other.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cluster_types::{HealthProblem, PeerId, Severity};

use super::words::{doctor_problem, enumerate};
use crate::health::facts::Member;
use crate::ipfs::daemon_link::REMEDY;
use crate::ipfs::download_watch::{NO_BLOCKS, NO_BLOCKS_REMEDY};

/// Returns problems that cover each broken link once. The member with the most broken links comes
/// first, so a daemon that nobody reaches is one problem.
pub(super) fn link_problems(members: &[&Member]) -> Vec<HealthProblem> {
    let mut members = members.to_vec();
    members.retain(|member| needs_links(member));
    let mut broken = broken_links(&members);

    let mut problems = Vec::new();
    while let Some((&worst, others)) = broken.iter().rev().max_by_key(|(_, others)| others.len()) {
        let others: Vec<&Member> = others.iter().map(|other| members[*other]).collect();
        problems.push(link_problem(members[worst], &others));

        broken.retain(|member, others| {
            others.remove(&worst);
            *member != worst && !others.is_empty()
        });
    }
    problems
}

/// Returns whether a member's broken links are a problem of their own. A lower cluster has more
/// daemons than the one that was tested.
fn needs_links(member: &Member) -> bool {
    let is_reported_already = !member.works() || member.is_exposed || member.is_isolated;
    member.is_trusted && !is_reported_already && !member.is_drained() && !member.has_lower_cluster
}

/// Maps the index of each member with broken links to the indexes of their other ends. The report
/// of one end is enough, because Go peers and older peers report nothing.
fn broken_links(members: &[&Member]) -> BTreeMap<usize, BTreeSet<usize>> {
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

fn link_problem(member: &Member, others: &[&Member]) -> HealthProblem {
    let names: Vec<String> = others.iter().map(|other| other.label()).collect();
    let pronoun = if names.len() == 1 { "that" } else { "those" };
    let mut sentences = vec![format!(
        "The IPFS daemon of {} cannot exchange content with {pronoun} of {}.",
        member.label(),
        enumerate(&names)
    )];

    // Often only one end knows the cause, such as its own address filter.
    let outbound = others.iter().find_map(|other| cause(member, other));
    let inbound = others.iter().find_map(|other| cause(other, member));
    let mut causes: Vec<_> = outbound.into_iter().chain(inbound).collect();
    causes.dedup_by_key(|(_, cause)| *cause);
    for (direction, cause) in &causes {
        sentences.push(format!("{direction}, {cause}."));
    }

    let is_connected = causes.iter().all(|(_, cause)| *cause == NO_BLOCKS);
    let remedy = if is_connected {
        NO_BLOCKS_REMEDY
    } else {
        REMEDY
    };
    sentences.push(remedy.to_owned());

    HealthProblem {
        peer: Some(member.id),
        peer_name: Some(member.name.clone()).filter(|name| !name.is_empty()),
        ..doctor_problem(Severity::Warning, sentences.join(" "))
    }
}

/// Returns the words for one direction of a link, and the cause that its starting end reports.
fn cause<'a>(from: &'a Member, to: &Member) -> Option<(String, &'a str)> {
    let unreachable = &from.report()?.unreachable;
    let daemon = unreachable.iter().find(|daemon| daemon.member == to.id)?;

    let direction = format!("From {} to {}", from.label(), to.label());
    Some((direction, &daemon.cause))
}

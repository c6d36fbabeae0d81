//! Turns the facts about a cluster into its problems and its overall state. This is a pure
//! function.

mod cluster;
mod connections;
mod members;
mod notes;
mod pins;

use cluster_api::SpaceRemedy;
use cluster_types::{HealthPeer, HealthReport, HealthState, HealthSummary, Severity};

use self::cluster::cluster_problems;
use self::connections::connection_problems;
use self::members::member_problems;
use self::notes::notes;
use self::pins::pin_problems;
use super::facts::{Facts, Member};
use super::headlines::headlines;
use super::problem::Problem;
use super::replicas::{CouldSpread, Replicas};

/// Computes the health summary.
pub(super) fn assess(facts: &Facts, could_spread: CouldSpread<'_>) -> HealthReport {
    let replicas = Replicas::of(facts, could_spread);
    let mut members: Vec<&Member> = facts.members.iter().collect();
    members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    let peers: Vec<HealthPeer> = members
        .iter()
        .map(|member| describe_peer(facts, &replicas, member))
        .collect();

    let mut problems = pin_problems(facts, &replicas);
    problems.extend(cluster_problems(facts, &replicas));
    problems.extend(connection_problems(&members));
    for (member, peer) in members.iter().zip(&peers) {
        // An untrusted peer that the cluster does not rely on must not be able to raise problems.
        if member.is_trusted || replicas.n_allocated.get(&member.id).is_some_and(|n| *n > 0) {
            let remedy = SpaceRemedy::of(peer, &peers);
            // A drain leaves the pins for every peer where they are.
            let is_drained = member.is_drained() && peer.pins == Some(replicas.n_everywhere);
            problems.extend(member_problems(member, peer.pins, is_drained, remedy));
        }
    }
    problems.sort_by_key(|problem| (problem.severity, problem.diagnosis.classify().0));

    members.retain(|member| member.is_trusted || replicas.n_allocated.contains_key(&member.id));
    let notes = notes(facts, &members, &replicas);
    let state = overall_state(facts, &replicas, &problems, &notes);

    let mut report = HealthReport::default();
    report.health = HealthSummary {
        state,
        problems: problems.iter().map(Problem::render).collect(),
        peers,
        pins: Some(facts.n_pins),
        used_bytes: members
            .iter()
            .filter_map(|member| member.disk().0)
            .reduce(u64::saturating_add),
        total_bytes: members
            .iter()
            .filter_map(|member| member.disk().1)
            .reduce(u64::saturating_add),
        complete: notes.is_empty(),
        notes,
        checked_at: facts.now,
    };
    let codes = problems.iter().map(|problem| problem.diagnosis.code());
    report.codes = codes.map(str::to_owned).collect();
    report.headlines = headlines(&report.health, &problems);
    report
}

fn describe_peer(facts: &Facts, replicas: &Replicas, member: &Member) -> HealthPeer {
    let n_allocated = replicas.n_allocated.get(&member.id).copied().unwrap_or(0);
    let n_pins = n_allocated + replicas.n_everywhere;
    let (used_bytes, total_bytes) = member.disk();
    let build = member.report().map(|report| report.build.clone());

    HealthPeer {
        id: member.id,
        name: member.name.clone(),
        online: member.is_online,
        daemon_up: member.is_daemon_up(),
        drained: member.drain.is_some(),
        build: build.filter(|build| !build.is_empty()),
        pins: facts.counts.covers_pinset.then_some(n_pins),
        used_bytes,
        total_bytes,
    }
}

fn overall_state(
    facts: &Facts,
    replicas: &Replicas,
    problems: &[Problem],
    notes: &[String],
) -> HealthState {
    let is_data_unavailable = replicas.unavailable.n_pins > 0 || !facts.broken_roots.is_empty();
    let is_degraded = problems
        .iter()
        .any(|problem| problem.severity != Severity::Info);

    if facts.never_synced.is_some() {
        HealthState::Unknown
    } else if is_data_unavailable {
        HealthState::DataUnavailable
    } else if is_degraded {
        HealthState::Degraded
    } else if notes.is_empty() {
        HealthState::Healthy
    } else {
        HealthState::Unknown
    }
}

//! The problems of pins that lack replicas.

use cluster_types::text::enumerate_first;
use cluster_types::{HealthProblem, PeerId, ProblemKind, Replica, Severity};

use super::words::{MAX_NAMED, counted, problem, why_command};
use crate::health::facts::Facts;
use crate::health::replicas::{Affected, Holder, Replicas};

/// Says what is wrong with the peers of the affected pins.
fn cause(facts: &Facts, affected: &Affected) -> String {
    if affected.peers.is_empty() {
        return "too few peers are allocated".to_owned();
    }

    let named = affected.peers.iter().take(MAX_NAMED);
    let causes: Vec<String> = named
        .map(|(peer, holder)| cause_of_peer(facts, peer, holder))
        .collect();
    enumerate_first(&causes, affected.peers.len())
}

/// Says why a peer does not provide a replica.
fn cause_of_peer(facts: &Facts, peer: &PeerId, holder: &Holder) -> String {
    let Some(member) = facts.members.iter().find(|member| member.id == *peer) else {
        return format!("{peer} is not a member");
    };

    let name = member.label();
    if !member.is_online {
        format!("{name} is offline")
    } else if member.has_failed_disk {
        format!("a disk of {name} has failed")
    } else if !member.works() {
        format!("the IPFS daemon of {name} is offline")
    } else if holder.replica == Replica::Lost {
        format!("the IPFS daemon of {name} has lost content")
    } else if holder.has_failed {
        format!("pinning fails on {name}")
    } else if let Some(twin) = member.twin(&facts.members)
        && !holder.replica.is_lacking()
    {
        format!("{name} uses the same IPFS daemon as {}", twin.label())
    } else {
        format!("{name} is still fetching")
    }
}

/// Returns one problem for each way in which pins lack replicas.
pub(super) fn pin_problems(facts: &Facts, replicas: &Replicas) -> Vec<HealthProblem> {
    let Replicas {
        unavailable,
        under_replicated,
        in_one_zone,
        fetching,
        never_stored,
        maybe_lost,
        ..
    } = replicas;
    let mut broken = Affected::default();
    broken.add(facts.broken_roots.len() as u64, &facts.broken_roots, &[]);

    let problems = [
        // An offline peer may never have had the content, so its state is not presented as the
        // cause.
        pin_problem(
            ProblemKind::PinsUnavailable,
            Severity::Critical,
            unavailable,
            &format!("no available replica ({})", cause(facts, unavailable)),
            &why_command(&unavailable.examples, "audit"),
        ),
        pin_problem(
            ProblemKind::PinsUnavailable,
            Severity::Critical,
            &broken,
            "shards that are missing or incomplete; add the content again, or remove the pin",
            "audit",
        ),
        pin_problem(
            ProblemKind::PinsFetching,
            Severity::Warning,
            never_stored,
            "never been stored, because no peer could fetch the content",
            &why_command(&never_stored.examples, "audit"),
        ),
        pin_problem(
            ProblemKind::PinsFetching,
            Severity::Warning,
            maybe_lost,
            "no replica, because the content was lost or has never arrived",
            &why_command(&maybe_lost.examples, "audit"),
        ),
        pin_problem(
            ProblemKind::PinsUnderReplicated,
            Severity::Warning,
            under_replicated,
            &format!(
                "too few replicas because {}",
                cause(facts, under_replicated)
            ),
            "audit",
        ),
        pin_problem(
            ProblemKind::PinsInOneZone,
            Severity::Warning,
            in_one_zone,
            "replicas in the same failure domain, although another domain could hold one",
            "rebalance --dry-run",
        ),
        pin_problem(
            ProblemKind::PinsFetching,
            Severity::Info,
            fetching,
            "no replica yet, because the content is still being fetched",
            "activity",
        ),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the problem of the affected pins, if there are any. `what` completes the sentence "2
/// pins have".
fn pin_problem(
    kind: ProblemKind,
    severity: Severity,
    affected: &Affected,
    what: &str,
    command: &str,
) -> Option<HealthProblem> {
    if affected.n_pins == 0 {
        return None;
    }

    let subject = counted(affected.n_pins, "pin has", "pins have");
    Some(HealthProblem {
        pins: Some(affected.n_pins),
        examples: affected.examples.clone(),
        ..problem(kind, severity, format!("{subject} {what}."), command)
    })
}

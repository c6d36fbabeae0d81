//! The problems of one member, its daemon and its disks.

use cluster_api::SpaceRemedy;
use cluster_types::go::{size, time};
use cluster_types::{Cid, Drain, HealthProblem, MAX_HEALTH_EXAMPLES, ProblemKind, Severity};
use wire::health::{Adopted, Report, StoreReport};

use super::words::{counted, disk_problem, doctor_problem, problem, why_command};
use crate::health::facts::Member;

/// Returns the problems of one member, to which `pins` pins are allocated. It has a `remedy` if it
/// lacks space.
pub(super) fn member_problems(
    member: &Member,
    pins: Option<u64>,
    is_drained: bool,
    remedy: Option<SpaceRemedy>,
) -> Vec<HealthProblem> {
    let name = member.label();
    let mut problems = Vec::from_iter(outage_problem(&name, member, pins, is_drained));
    problems.extend(privacy_problem(&name, member));

    if let Some(report) = member.report() {
        problems.extend(failing_problem(&name, report));
        problems.extend(mfs_problem(&name, report));
        problems.extend(unpinned_mfs_problem(&name, report));
        problems.extend(lost_mfs_problem(&name, report));
        problems.extend(adoption_problem(&name, &report.adopted));
        problems.extend(store_problems(&name, &report.store));
        problems.extend(node_problems(&name, report));
        if let (Some(used), Some(total)) = member.disk()
            && let Some(remedy) = remedy
        {
            problems.push(space_problem(&name, used, total, remedy));
        }
        problems.extend(database_problem(&name, report));
        problems.extend(waiting_problem(&name, report));
        problems.extend(memory_problem(&name, report));
    }

    if member.is_online
        && let Some(skew) = member.clock_skew
    {
        problems.push(clock_problem(&name, skew));
    }
    if let Some(drain) = &member.drain
        && drain.left != Some(0)
    {
        problems.push(drain_problem(&name, drain));
    }

    for problem in &mut problems {
        problem.peer = Some(member.id);
        problem.peer_name = Some(member.name.clone()).filter(|name| !name.is_empty());
    }
    problems
}

/// Returns a problem if a member or its IPFS daemon is offline.
fn outage_problem(
    name: &str,
    member: &Member,
    pins: Option<u64>,
    is_drained: bool,
) -> Option<HealthProblem> {
    if member.works() {
        return None;
    }

    let is_retired = member.is_retired() && !member.is_in_quorum;
    let is_expected = member.is_in_maintenance || is_drained || is_retired;
    let severity = if is_expected {
        Severity::Info
    } else {
        Severity::Warning
    };

    if let Some(since) = member.gone_since {
        let since = since.truncate_to_secs();
        let removal = format!("peers rm {}", member.id);
        let mut message = format!("Peer {name} has been silent since {since}. ");
        let command = if member.is_missed {
            // This peer may be the one that is cut off.
            message += &format!(
                "Check that it runs, and that this machine can reach it. Use \"{removal}\" only if \
                 it will never return."
            );
            "audit".to_owned()
        } else {
            message += "Remove it if it will not return.";
            removal
        };
        return Some(HealthProblem {
            pins,
            ..problem(ProblemKind::PeerOffline, severity, message, &command)
        });
    }

    if member.is_online {
        let error = member
            .report()
            .filter(|report| !report.daemon_error.is_empty())
            .map(|report| format!(" ({})", report.daemon_error))
            .unwrap_or_default();
        let message = if member.has_failed_disk {
            format!(
                "Peer {name} cannot store content, so it counts as offline{error}. Repair the \
                 disk, or use \"peers replace\"."
            )
        } else {
            format!("The IPFS daemon of {name} does not respond{error}.")
        };
        return Some(HealthProblem {
            pins,
            ..problem(ProblemKind::DaemonDown, severity, message, "peers ls")
        });
    }

    let message = if member.is_in_maintenance {
        format!("Peer {name} is offline for maintenance.")
    } else if is_drained {
        format!(
            "Peer {name} is drained and offline. Remove it with \"peers rm\" if it will not return."
        )
    } else {
        format!("Peer {name} is offline. Start it again, or use \"peers replace\" if it is lost.")
    };
    Some(HealthProblem {
        pins,
        ..problem(ProblemKind::PeerOffline, severity, message, "audit")
    })
}

/// Returns a problem if a member is public and its cluster is private, or the reverse.
fn privacy_problem(name: &str, member: &Member) -> Option<HealthProblem> {
    let message = if member.is_exposed {
        format!(
            "The IPFS daemon of {name} is public, but the cluster is private. It gets no content, \
             and anyone can fetch what it has already. Give it the cluster's swarm.key and restart \
             it, or remove the peer. If it has the key, connect it to the other daemons."
        )
    } else if member.is_isolated {
        format!(
            "The IPFS daemon of {name} is private, but most members are public, and anyone can \
             fetch what is added through them. Give all members the same swarm.key, or none."
        )
    } else {
        return None;
    };
    Some(problem(
        ProblemKind::Other,
        Severity::Warning,
        message,
        "peers ls",
    ))
}

/// Returns a problem if pins or unpins are failing on the member `name`.
fn failing_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    if report.n_failing == 0 {
        return None;
    }

    let subject = counted(report.n_failing, "pin is", "pins are");
    let mut message = format!("{subject} failing on {name}.");
    if !report.last_error.is_empty() {
        let error = report.last_error.trim_end_matches(['.', '\n']);
        message.push_str(&format!(" The last error was: {error}."));
    }

    let examples: Vec<Cid> = report
        .failing
        .iter()
        .copied()
        .take(MAX_HEALTH_EXAMPLES)
        .collect();
    let command = why_command(&examples, "activity");
    Some(HealthProblem {
        pins: Some(report.n_failing),
        examples,
        ..problem(
            ProblemKind::PinsFailing,
            Severity::Warning,
            message,
            &command,
        )
    })
}

/// Returns a problem if the member `name` has adopted pins that are not in the pinset.
fn adoption_problem(name: &str, adopted: &Adopted) -> Option<HealthProblem> {
    if adopted.n_pins == 0 {
        return None;
    }

    let subject = counted(adopted.n_pins, "pin", "pins");
    let message = format!(
        "The pinset lacks {subject} that {name} has adopted from Kubo, so no other peer has a \
         replica. Import the list on that machine, or delete it to keep the content only there."
    );
    let command = format!("pin import {}", adopted.list);
    Some(HealthProblem {
        examples: adopted
            .examples
            .iter()
            .take(MAX_HEALTH_EXAMPLES)
            .copied()
            .collect(),
        ..problem(ProblemKind::Other, Severity::Warning, message, &command)
    })
}

/// Returns a problem if parts of the MFS of the member `name` are not replicated.
fn mfs_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    let gaps = &report.mfs_gaps;
    if gaps.is_empty() {
        return None;
    }

    let message = format!(
        "The MFS of {name} is replicated without {gaps}, because no online daemon has all of \
         their blocks. Provide the content, or remove it with \"ipfs files rm\"."
    );
    Some(problem(
        ProblemKind::PinsFetching,
        Severity::Warning,
        message,
        "activity",
    ))
}

/// Returns a problem if the member `name` cannot add the root of its MFS to the pinset.
fn unpinned_mfs_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    let fault = &report.mfs_fault;
    if fault.is_empty() {
        return None;
    }

    let message = format!(
        "The latest files in the MFS of {name} have no replica, because its root cannot be \
         pinned: {fault}"
    );
    Some(problem(
        ProblemKind::Other,
        Severity::Warning,
        message,
        "peers ls",
    ))
}

/// Returns a problem if the MFS of the member `name` lacks files that the cluster still has.
fn lost_mfs_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    let root = report.lost_mfs_root?;
    let message = format!(
        "The MFS of {name} lacks files of its replicated root {root}, as after a return to a disk \
         snapshot. Restore them on {name}, or remove that pin if they are not needed."
    );

    let command = format!("ipfs restore-mfs {root}");
    Some(HealthProblem {
        examples: vec![root],
        ..problem(ProblemKind::Other, Severity::Warning, message, &command)
    })
}

/// Returns the problems of the member `name` with the IPFS network, names and the denylists.
fn node_problems(name: &str, report: &Report) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    if !report.network_fault.is_empty() {
        // The cluster still stores and replicates its pins, so this changes neither its state nor
        // an exit code.
        let fault = &report.network_fault;
        let message = format!("The IPFS node of {name} is cut off from the IPFS network. {fault}");
        problems.push(doctor_problem(Severity::Info, message));
    }

    if !report.ipns_fault.is_empty() {
        let fault = report.ipns_fault.trim_end_matches('.');
        let message = format!("{name} cannot publish the IPNS record of {fault}.");
        problems.push(problem(
            ProblemKind::Other,
            Severity::Warning,
            message,
            "names ls",
        ));
    }

    if !report.follow_fault.is_empty() {
        let fault = report.follow_fault.trim_end_matches('.');
        let message = format!("{name} cannot update {fault}.");
        problems.push(problem(
            ProblemKind::Other,
            Severity::Warning,
            message,
            "names ls",
        ));
    }

    if !report.denylist_fault.is_empty() {
        let fault = &report.denylist_fault;
        let message = format!("The denylists of {name} need attention: {fault}.");
        problems.push(doctor_problem(Severity::Warning, message));
    }
    problems
}

/// Returns a problem if a request to the member `name` has waited long for memory.
fn memory_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    let user = &report.largest_memory_user;
    if user.is_empty() {
        return None;
    }

    let message = format!(
        "Requests to {name} wait for memory, of which {user} uses the most. If that persists, \
         raise cluster.memory_limit."
    );
    Some(problem(
        ProblemKind::Other,
        Severity::Warning,
        message,
        "token ls",
    ))
}

/// Returns a problem if jobs of the member `name` wait. Their cause is a problem of its own.
fn waiting_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    if report.waits.is_empty() {
        return None;
    }

    let message = format!("On {name}, {}.", report.waits);
    Some(problem(
        ProblemKind::Other,
        Severity::Info,
        message,
        "peers ls",
    ))
}

/// Returns a problem if the database of the member `name` is full.
fn database_problem(name: &str, report: &Report) -> Option<HealthProblem> {
    if !report.is_database_full {
        return None;
    }

    let message = format!(
        "The database of {name} is full, so the peer cannot record new pins. Free space on its \
         disk, or raise datastore.lmdb.map_size_bytes."
    );
    Some(disk_problem(Severity::Warning, message))
}

fn clock_problem(name: &str, skew: time::Duration) -> HealthProblem {
    let direction = if skew.0 < 0 { "behind" } else { "ahead of" };
    let seconds = skew.0.unsigned_abs() / 1_000_000_000;
    let message = format!(
        "The clock of {name} is about {seconds} s {direction} this peer's clock. Synchronize both \
         with NTP."
    );
    problem(
        ProblemKind::ClockSkew,
        Severity::Warning,
        message,
        "health metrics ping",
    )
}

fn drain_problem(name: &str, drain: &Drain) -> HealthProblem {
    let mut message = format!("Peer {name} is being drained.");
    let mut severity = Severity::Info;
    if drain.stuck > 0 {
        let stuck = counted(drain.stuck, "pin", "pins");
        let reason = &drain.reason;
        message.push_str(&format!(" {stuck} cannot move at present: {reason}."));
        severity = Severity::Warning;
    }

    HealthProblem {
        pins: drain.left,
        ..problem(ProblemKind::DrainRunning, severity, message, "peers ls")
    }
}

/// Describes the lack of space on the member `name`.
fn space_problem(name: &str, used: u64, total: u64, remedy: SpaceRemedy) -> HealthProblem {
    if total == 0 {
        let message = format!(
            "The IPFS repository of {name} is empty but has no space, so it gets no pins. Free \
             space on its disk, or enlarge the disk."
        );
        return disk_problem(Severity::Warning, message);
    }

    let state = if used < total {
        "nearly full"
    } else {
        "full, so it gets no new pins"
    };
    let used = size::bytes(used);
    let total = size::bytes(total);
    let advice = remedy.advice();
    let message =
        format!("The IPFS repository of {name} is {state}: {used} of {total} are used. {advice}");

    problem(
        ProblemKind::DiskFull,
        Severity::Warning,
        message,
        remedy.command(),
    )
}

/// Returns the problems of the block store of the member `name`.
///
/// [`ProblemKind`] is released and cannot get new variants, so `DiskFull` stands for any problem of
/// a disk. Damaged pins have no `pins` count, because the tracker already reports those of the
/// pinset as failing.
fn store_problems(name: &str, store: &StoreReport) -> Vec<HealthProblem> {
    let mut problems = Vec::new();
    let corrupt = counted(
        store.n_corrupt_blocks,
        "corrupt block was",
        "corrupt blocks were",
    );

    if store.n_damaged_pins > 0 {
        let mut message = format!(
            "{} blocks on {name}, which is fetching them again. If no other IPFS node has them, \
             add the content again.",
            counted(store.n_damaged_pins, "pin lacks", "pins lack")
        );
        if store.n_corrupt_blocks > 0 {
            message.push_str(&format!(
                " {corrupt} found since the peer started, so check its disk."
            ));
        }
        problems.push(problem(
            ProblemKind::PinsFailing,
            Severity::Warning,
            message,
            "status --filter error",
        ));
    } else if store.n_corrupt_blocks > 0 {
        let outcome = match store.n_repaired_pins {
            0 => "no pin lacks blocks now".to_owned(),
            n => format!("{} repaired", counted(n, "pin was", "pins were")),
        };
        let message =
            format!("{corrupt} found on {name} since it started, and {outcome}. Check its disk.");
        problems.push(disk_problem(Severity::Info, message));
    }

    for fault in &store.faults {
        let message = format!("The block store of {name} has a fault. {}", fault.text);
        problems.push(disk_problem(Severity::Warning, message));
    }
    problems
}

//! The problems of one member, its daemon and its disks.

use cluster_api::SpaceRemedy;
use cluster_types::Drain;
use wire::health::{Report, StoreReport};

use crate::health::diagnosis::{Diagnosis, Fault};
use crate::health::facts::Member;
use crate::health::problem::Problem;

/// Returns the problems of one member, to which `n_pins` pins are allocated. It has a `remedy` if
/// it lacks space.
pub(super) fn member_problems(
    member: &Member,
    n_pins: Option<u64>,
    is_drained: bool,
    remedy: Option<SpaceRemedy>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    if !member.works() {
        let is_retired = member.is_retired() && !member.is_in_quorum;
        let outage = Problem::new(outage(member, is_drained)).with_pins(n_pins, &[]);
        problems.push(outage.expected_if(member.is_in_maintenance || is_drained || is_retired));
    }

    if member.is_online && member.is_too_old {
        problems.push(Problem::new(Diagnosis::ReleaseTooOld));
    }

    if member.is_exposed {
        problems.push(Problem::new(Diagnosis::DaemonPublic));
    } else if member.is_isolated {
        problems.push(Problem::new(Diagnosis::DaemonPrivate));
    }

    if let Some(report) = member.report() {
        problems.extend(content_problems(report));

        let mut diagnoses = store_diagnoses(&report.store);
        diagnoses.extend(remedy.and_then(|remedy| lack_of_space(member, remedy)));
        diagnoses.extend(report.is_database_full.then_some(Diagnosis::DatabaseFull));
        for fault in &report.faults {
            let known = fault.code.parse().unwrap_or(Fault::Unknown);
            diagnoses.push(Diagnosis::Reported(known, fault.detail.clone()));
        }
        problems.extend(diagnoses.into_iter().map(Problem::new));
    }

    let skew = member.clock_skew.filter(|_| member.is_online);
    problems.extend(skew.map(Diagnosis::ClockSkew).map(Problem::new));
    problems.extend(member.drain.as_ref().and_then(drain_problem));

    problems.into_iter().map(|one| member.has(one)).collect()
}

/// Says in which way a member does not work.
fn outage(member: &Member, is_drained: bool) -> Diagnosis {
    let error = member.report().map(|report| report.daemon_error.clone());
    let gone_since = member.gone_since.map(|since| since.truncate_to_secs());

    match gone_since {
        Some(since) if member.is_missed => Diagnosis::PeerMissed(since, member.id),
        Some(since) => Diagnosis::PeerLongGone(since),
        None if member.is_online && member.has_failed_disk => {
            Diagnosis::DiskFailed(error.unwrap_or_default())
        }
        None if member.is_online => Diagnosis::DaemonDown(error.unwrap_or_default()),
        None if member.is_in_maintenance => Diagnosis::PeerInMaintenance,
        None if is_drained => Diagnosis::PeerDrainedAndOffline,
        None => Diagnosis::PeerOffline,
    }
}

/// Returns the problems that come with examples of the affected content.
fn content_problems(report: &Report) -> Vec<Problem> {
    let mut problems = Vec::new();
    if report.n_failing > 0 {
        let failing = Problem::new(Diagnosis::PinsFailing(report.last_error.clone()));
        problems.push(failing.with_pins(Some(report.n_failing), &report.failing));
    }

    if let Some(root) = report.lost_mfs_root {
        problems.push(Problem::new(Diagnosis::MfsFilesLost(root)).with_pins(None, &[root]));
    }

    let adopted = &report.adopted;
    if adopted.n_pins > 0 {
        let missing = Problem::new(Diagnosis::AdoptedPinsMissing {
            n_pins: adopted.n_pins,
            list: adopted.list.clone(),
        });
        problems.push(missing.with_pins(None, &adopted.examples));
    }
    problems
}

/// Returns what is wrong with a block store. Damaged pins do not count as affected pins, because
/// the tracker already reports those of the pinset as failing.
fn store_diagnoses(store: &StoreReport) -> Vec<Diagnosis> {
    let mut diagnoses = Vec::new();
    let n_corrupt = store.n_corrupt_blocks;
    if store.n_damaged_pins > 0 {
        let n_pins = store.n_damaged_pins;
        diagnoses.push(Diagnosis::PinsDamaged { n_pins, n_corrupt });
    } else if n_corrupt > 0 {
        diagnoses.push(Diagnosis::BlocksCorrupt {
            n_corrupt,
            n_repaired: store.n_repaired_pins,
        });
    }

    for fault in &store.faults {
        diagnoses.push(Diagnosis::BlockStoreFault(fault.text.clone()));
    }
    diagnoses
}

fn lack_of_space(member: &Member, remedy: SpaceRemedy) -> Option<Diagnosis> {
    match member.disk() {
        (Some(_), Some(0)) => Some(Diagnosis::RepositoryWithoutSpace),
        (Some(used), Some(total)) => Some(Diagnosis::RepositoryFull {
            used,
            total,
            remedy,
        }),
        _ => None,
    }
}

fn drain_problem(drain: &Drain) -> Option<Problem> {
    let diagnosis = match drain.stuck {
        _ if drain.left == Some(0) => return None,
        0 => Diagnosis::DrainRunning,
        n_pins => Diagnosis::DrainStuck {
            n_pins,
            reason: drain.reason.clone(),
        },
    };
    Some(Problem::new(diagnosis).with_pins(drain.left, &[]))
}

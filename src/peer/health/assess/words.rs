//! Builds problems and the parts of their sentences.

use cluster_types::text::enumerate_first;
use cluster_types::{Cid, HealthProblem, ProblemKind, Severity};

/// Maximum number of peers that one sentence names.
pub(super) const MAX_NAMED: usize = 3;

pub(super) fn problem(
    kind: ProblemKind,
    severity: Severity,
    message: String,
    command: &str,
) -> HealthProblem {
    let command = format!("ipfs-cluster-ctl {command}");
    HealthProblem {
        kind,
        severity,
        message,
        command,
        ..HealthProblem::default()
    }
}

/// Creates a problem that the service's `doctor` examines.
pub(super) fn doctor_problem(severity: Severity, message: String) -> HealthProblem {
    HealthProblem {
        kind: ProblemKind::Other,
        severity,
        message,
        command: "ipfs-cluster-service doctor".to_owned(),
        ..HealthProblem::default()
    }
}

/// Creates a problem of a member's disk.
pub(super) fn disk_problem(severity: Severity, message: String) -> HealthProblem {
    problem(ProblemKind::DiskFull, severity, message, "peers ls")
}

/// Returns the command that explains the first of `examples`, or `fallback` if there is none.
pub(super) fn why_command(examples: &[Cid], fallback: &str) -> String {
    match examples.first() {
        Some(cid) => format!("why {cid}"),
        None => fallback.to_owned(),
    }
}

/// Formats a number with the singular or the plural of a phrase, such as `1 pin has` or
/// `2 pins have`.
pub(super) fn counted(n: u64, singular: &str, plural: &str) -> String {
    format!("{n} {}", if n == 1 { singular } else { plural })
}

/// Joins the first few of `items` with commas, and says how many are left out.
pub(super) fn enumerate(items: &[String]) -> String {
    enumerate_first(&items[..items.len().min(MAX_NAMED)], items.len())
}

//! Merges the problems of a summary into headlines: one line for each cause, with all its peers.

use cluster_types::text::{counted, enumerate_first};
use cluster_types::{
    Headline, HealthProblem, HealthState, HealthSummary, MAX_HEALTH_EXAMPLES, ProblemKind, Severity,
};

use super::problem::Problem;

/// Maximum number of peers that one headline names.
const MAX_NAMED: usize = 5;

/// The positions of the problems that share a headline.
struct Group {
    /// The same problem on each of its peers. It is never empty.
    causes: Vec<usize>,
    consequences: Vec<usize>,
}

/// Merges the problems by their cause. The most urgent comes first. `sources` are the problems from
/// which those of `health` were rendered, in the same order.
pub(super) fn headlines(health: &HealthSummary, sources: &[Problem]) -> Vec<Headline> {
    let problems = &health.problems;
    let are_alike = |first: usize, other: usize| {
        let a = &problems[first];
        let b = &problems[other];
        let have_peers = a.peer.is_some() && b.peer.is_some();
        let is_like = sources[first].diagnosis.is_like(&sources[other].diagnosis);
        have_peers && (a.kind, a.severity) == (b.kind, b.severity) && is_like
    };

    let mut groups: Vec<Group> = Vec::new();
    let mut consequences = Vec::new();
    for at in 0..problems.len() {
        if let Some(cause) = root_cause(problems, at) {
            consequences.push((cause, at));
        } else if let Some(group) = groups.iter_mut().find(|one| are_alike(one.causes[0], at)) {
            group.causes.push(at);
        } else {
            groups.push(Group {
                causes: vec![at],
                consequences: Vec::new(),
            });
        }
    }

    for (cause, at) in consequences {
        if let Some(group) = groups.iter_mut().find(|one| one.causes.contains(&cause)) {
            group.consequences.push(at);
        }
    }
    let headlines = groups.iter().map(|group| group.headline(health, sources));
    headlines.collect()
}

fn root_cause(problems: &[HealthProblem], at: usize) -> Option<usize> {
    let mut causes = (0..problems.len()).filter(|cause| explains(&problems[*cause], &problems[at]));
    causes.find(|cause| root_cause(problems, *cause).is_none())
}

/// Returns whether `cause` accounts for `problem`. The rules have no cycle.
fn explains(cause: &HealthProblem, problem: &HealthProblem) -> bool {
    use ProblemKind::{
        DaemonDown, PeerOffline, PinsFailing, PinsFetching, PinsUnavailable, PinsUnderReplicated,
        RepairPaused,
    };

    if cause.severity == Severity::Info {
        return false;
    }

    match (cause.kind, problem.kind) {
        (PeerOffline | DaemonDown, PinsUnderReplicated | RepairPaused) => true,
        (PinsUnavailable | PinsFetching | PinsUnderReplicated, PinsFailing) => {
            let is_shared = |cid| cause.examples.contains(cid);
            // Two samples of many pins need not overlap.
            let is_sample =
                cause.kind == PinsFetching && cause.examples.len() == MAX_HEALTH_EXAMPLES;
            let are_same_pins = is_sample || problem.examples.iter().all(is_shared);
            problem.pins.is_some() && problem.pins <= cause.pins && are_same_pins
        }
        _ => false,
    }
}

/// Says that the files of a problem have `what`.
pub(super) fn files_have(n_files: Option<u64>, what: &str) -> String {
    match n_files {
        Some(n) => format!("{} {what}.", counted(n, "file has", "files have")),
        None => format!("Some files have {what}."),
    }
}

/// Joins the names of the peers of a headline.
pub(super) fn join_names(names: &[String]) -> String {
    match names {
        [others @ .., last] if (2..=MAX_NAMED).contains(&names.len()) => {
            format!("{} and {last}", others.join(", "))
        }
        _ => enumerate_first(&names[..names.len().min(MAX_NAMED)], names.len()),
    }
}

impl Group {
    fn headline(&self, health: &HealthSummary, sources: &[Problem]) -> Headline {
        let problem = |at: &usize| &health.problems[*at];
        let problems = || self.causes.iter().chain(&self.consequences).map(problem);

        let peers = self.causes.iter().filter_map(|at| problem(at).peer);
        let mut headline = Headline::from(problem(&self.causes[0]));
        headline.peers = peers.map(|peer| peer.to_string()).collect();
        headline.examples.clear();
        headline.details = problems().map(|problem| problem.message.clone()).collect();

        let alike: Vec<&Problem> = self.causes.iter().map(|at| &sources[*at]).collect();
        alike[0].describe(&alike, &mut headline);

        for problem in self.consequences.iter().map(problem) {
            match problem.kind {
                ProblemKind::PinsUnderReplicated => {
                    let what = if health.state == HealthState::Degraded {
                        "too few copies, but can still be read"
                    } else {
                        "too few copies"
                    };
                    headline.text += &format!(" {}", files_have(problem.pins, what));
                }
                ProblemKind::RepairPaused if problem.severity == Severity::Warning => {
                    headline.text += " Repair is paused.";
                }
                _ => {}
            }
        }

        let examples = &mut headline.examples;
        for cid in problems().flat_map(|problem| &problem.examples) {
            if examples.len() < MAX_HEALTH_EXAMPLES && !examples.contains(cid) {
                examples.push(*cid);
            }
        }
        headline
    }
}

//! The problems of a cluster as people read them: one line for each cause, with all its peers.

use serde::{Deserialize, Serialize};

use super::health::{read_cids, write_cids};
use super::{
    Cid, HealthProblem, HealthState, HealthSummary, MAX_HEALTH_EXAMPLES, ProblemKind, Severity,
};
use crate::text::{counted, enumerate_first};

/// Maximum number of peers that one headline names.
const MAX_NAMED: usize = 5;

/// One cause of trouble, which stands for one or more [`HealthProblem`]s.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Headline {
    /// The code of the cause, as in [`HealthReport::codes`](super::HealthReport::codes).
    #[serde(skip_serializing_if = "String::is_empty")]
    pub code: String,
    /// The kind of the cause.
    pub kind: ProblemKind,
    /// How urgent the cause is.
    pub severity: Severity,
    /// What is wrong, in a few words.
    pub text: String,
    /// What the operator can do beyond `command`. It may be empty.
    pub advice: String,
    /// The IDs of the peers that have the problem.
    pub peers: Vec<String>,
    /// Up to [`MAX_HEALTH_EXAMPLES`] of the affected pins.
    #[serde(serialize_with = "write_cids", deserialize_with = "read_cids")]
    pub examples: Vec<Cid>,
    /// The command to run next.
    pub command: String,
    /// Names `command` without its arguments, so that a user interface can offer a button.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub step: String,
    /// Whether `advice` quotes the commands that help, so that `command` need not be shown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub advice_has_command: bool,
    /// The messages of the problems.
    pub details: Vec<String>,
}

/// A headline that repeats one problem.
impl From<&HealthProblem> for Headline {
    fn from(problem: &HealthProblem) -> Self {
        Self {
            kind: problem.kind,
            severity: problem.severity,
            text: problem.message.clone(),
            peers: problem.peer.iter().map(ToString::to_string).collect(),
            examples: problem.examples.clone(),
            command: problem.command.clone(),
            ..Self::default()
        }
    }
}

/// Knows the causes of a summary's problems, which it takes by their positions.
pub trait Causes {
    /// Returns whether two problems of different peers, of one kind and severity, share a headline.
    fn are_alike(&self, first: usize, other: usize) -> bool;

    /// Fills in the words of the headline of problems that are alike.
    fn describe(&self, problems: &[usize], headline: &mut Headline);
}

/// The positions of the problems that share a headline.
struct Group {
    /// The same problem on each of its peers. It is never empty.
    causes: Vec<usize>,
    consequences: Vec<usize>,
}

/// Merges the problems by their cause. The most urgent comes first.
pub fn headlines(health: &HealthSummary, causes: &dyn Causes) -> Vec<Headline> {
    let problems = &health.problems;
    let are_alike = |first: usize, other: usize| {
        let a = &problems[first];
        let b = &problems[other];
        let have_peers = a.peer.is_some() && b.peer.is_some();
        have_peers && (a.kind, a.severity) == (b.kind, b.severity) && causes.are_alike(first, other)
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
    let headlines = groups.iter().map(|group| group.headline(health, causes));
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
pub fn files_have(n_files: Option<u64>, what: &str) -> String {
    match n_files {
        Some(n) => format!("{} {what}.", counted(n, "file has", "files have")),
        None => format!("Some files have {what}."),
    }
}

/// Joins the names of the peers of a headline.
pub fn join_names(names: &[String]) -> String {
    match names {
        [others @ .., last] if (2..=MAX_NAMED).contains(&names.len()) => {
            format!("{} and {last}", others.join(", "))
        }
        _ => enumerate_first(&names[..names.len().min(MAX_NAMED)], names.len()),
    }
}

impl Group {
    fn headline(&self, health: &HealthSummary, causes: &dyn Causes) -> Headline {
        let problem = |at: &usize| &health.problems[*at];
        let problems = || self.causes.iter().chain(&self.consequences).map(problem);

        let peers = self.causes.iter().filter_map(|at| problem(at).peer);
        let mut headline = Headline {
            peers: peers.map(|peer| peer.to_string()).collect(),
            examples: Vec::new(),
            details: problems().map(|problem| problem.message.clone()).collect(),
            ..problem(&self.causes[0]).into()
        };
        causes.describe(&self.causes, &mut headline);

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

//! The problems of a cluster as people read them: one line for each cause, with all its peers.

use serde::{Deserialize, Serialize};

use super::health::{read_cids, write_cids};
use super::{
    Cid, HealthProblem, HealthState, HealthSummary, MAX_HEALTH_EXAMPLES, PeerId, ProblemKind,
    Severity,
};
use crate::api::space::{MAKE_ROOM, SpaceRemedy};
use crate::text::enumerate_first;

/// Maximum number of peers that one headline names.
const MAX_NAMED: usize = 5;

/// One cause of trouble, which stands for one or more [`HealthProblem`]s.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Headline {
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
    /// The messages of the problems.
    pub details: Vec<String>,
}

/// The problems that share a headline.
struct Group<'a> {
    /// The same problem on each of its peers. It is never empty.
    causes: Vec<&'a HealthProblem>,
    consequences: Vec<&'a HealthProblem>,
}

impl HealthSummary {
    /// Merges the problems by their cause. The most urgent comes first.
    pub fn headlines(&self) -> Vec<Headline> {
        let mut groups: Vec<Group<'_>> = Vec::new();
        let mut consequences = Vec::new();
        for problem in &self.problems {
            if let Some(cause) = self.root_cause(problem) {
                consequences.push((cause, problem));
            } else if let Some(group) = groups.iter_mut().find(|group| group.takes(problem)) {
                group.causes.push(problem);
            } else {
                groups.push(Group {
                    causes: vec![problem],
                    consequences: Vec::new(),
                });
            }
        }

        for (cause, problem) in consequences {
            if let Some(group) = groups.iter_mut().find(|one| one.causes.contains(&cause)) {
                group.consequences.push(problem);
            }
        }
        groups.iter().map(|group| group.headline(self)).collect()
    }

    fn root_cause(&self, problem: &HealthProblem) -> Option<&HealthProblem> {
        let mut causes = self.problems.iter().filter(|one| explains(one, problem));
        causes.find(|cause| self.root_cause(cause).is_none())
    }

    fn is_full(&self, id: Option<PeerId>) -> bool {
        let peer = self.peers.iter().find(|peer| Some(peer.id) == id);
        peer.is_some_and(|peer| peer.used_bytes >= peer.total_bytes)
    }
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

/// Returns whether the problem is a peer's lack of space, and not another fault of its disk.
fn lacks_space(problem: &HealthProblem) -> bool {
    let frees_space = ["ipfs gc", "rebalance --dry-run"];
    problem.kind == ProblemKind::DiskFull
        && frees_space.iter().any(|end| problem.command.ends_with(end))
}

fn peer_name(problem: &HealthProblem) -> Option<String> {
    let id = problem.peer?;
    Some(problem.peer_name.clone().unwrap_or_else(|| id.to_string()))
}

/// Returns the message of a peer's problem with other words in place of the peer's name.
fn message_about(problem: &HealthProblem, names: &str) -> String {
    let name = peer_name(problem).unwrap_or_default();
    let message = &problem.message;
    let is_word = |(at, _): &(usize, &str)| {
        !message[..*at].ends_with(char::is_alphanumeric)
            && !message[at + name.len()..].starts_with(char::is_alphanumeric)
    };

    match message.match_indices(&name).find(is_word) {
        Some((at, _)) if !name.is_empty() => {
            [&message[..at], names, &message[at + name.len()..]].concat()
        }
        _ => message.clone(),
    }
}

/// Splits a message after its first sentence.
fn split(message: &str) -> (&str, &str) {
    match message.find(". ") {
        Some(at) => (&message[..=at], &message[at + 2..]),
        None => (message, ""),
    }
}

fn files_have(problem: &HealthProblem, what: &str) -> String {
    match problem.pins {
        Some(1) => format!("1 file has {what}."),
        Some(n) => format!("{n} files have {what}."),
        None => format!("Some files have {what}."),
    }
}

impl Group<'_> {
    /// Returns whether `problem` is the same as the group's, on another peer.
    fn takes(&self, problem: &HealthProblem) -> bool {
        let first = self.causes[0];
        let is_alike = first.kind == problem.kind && first.severity == problem.severity;
        if !is_alike || first.peer.is_none() || problem.peer.is_none() {
            return false;
        }

        (lacks_space(first) && first.command == problem.command)
            || (first.kind == ProblemKind::PinsFailing && first.pins.and(problem.pins).is_some())
            || message_about(first, "") == message_about(problem, "")
    }

    fn headline(&self, health: &HealthSummary) -> Headline {
        let first = self.causes[0];
        let problems = || self.causes.iter().chain(&self.consequences);

        let mut text = self.cause_in_words(health);
        for problem in &self.consequences {
            match problem.kind {
                ProblemKind::PinsUnderReplicated => {
                    let what = if health.state == HealthState::Degraded {
                        "too few copies, but can still be read"
                    } else {
                        "too few copies"
                    };
                    text = format!("{text} {}", files_have(problem, what));
                }
                ProblemKind::RepairPaused if problem.severity == Severity::Warning => {
                    text.push_str(" Repair is paused.");
                }
                _ => {}
            }
        }

        let mut examples = Vec::new();
        for cid in problems().flat_map(|problem| &problem.examples) {
            if examples.len() < MAX_HEALTH_EXAMPLES && !examples.contains(cid) {
                examples.push(*cid);
            }
        }

        let advice = match first.kind {
            // The rest of this message is an error of the daemon, which `why` explains.
            ProblemKind::PinsFailing if first.pins.is_some() => "",
            ProblemKind::PeerOffline if first.message.ends_with("if it is lost.") => {
                "Start it again. If it is lost, use \"peers rm\" or \"peers replace OLD NEW\"."
            }
            _ if first.message.ends_with(SpaceRemedy::Grow.advice()) => MAKE_ROOM,
            _ => split(&first.message).1,
        };
        let peers = self.causes.iter().filter_map(|problem| problem.peer);
        Headline {
            kind: first.kind,
            severity: first.severity,
            text,
            advice: advice.to_owned(),
            peers: peers.map(|peer| peer.to_string()).collect(),
            examples,
            command: first.command.clone(),
            details: problems().map(|problem| problem.message.clone()).collect(),
        }
    }

    fn cause_in_words(&self, health: &HealthSummary) -> String {
        let first = self.causes[0];
        let names = self.names();
        let are = if self.causes.len() == 1 { "is" } else { "are" };

        match first.kind {
            ProblemKind::PeerOffline if first.severity == Severity::Warning => {
                format!("{names} {are} offline.")
            }
            ProblemKind::DiskFull if lacks_space(first) => {
                let are_full = self.causes.iter().all(|one| health.is_full(one.peer));
                let state = if are_full { "full" } else { "nearly full" };
                format!("{names} {are} {state}.")
            }
            ProblemKind::PinsFailing if first.pins.is_some() => {
                format!("Some files cannot be stored on {names}.")
            }
            _ => in_plain_words(split(&message_about(first, &names)).0, first),
        }
    }

    fn names(&self) -> String {
        let names: Vec<String> = self.causes.iter().filter_map(|it| peer_name(it)).collect();
        match &names[..] {
            [others @ .., last] if (2..=MAX_NAMED).contains(&names.len()) => {
                format!("{} and {last}", others.join(", "))
            }
            _ => enumerate_first(&names[..names.len().min(MAX_NAMED)], names.len()),
        }
    }
}

/// Words a sentence about pins and replicas as one about files and copies.
fn in_plain_words(sentence: &str, problem: &HealthProblem) -> String {
    let about_pins = sentence.split_once(" pin has ");
    match about_pins.or_else(|| sentence.split_once(" pins have ")) {
        Some((_, what)) if problem.peer.is_none() && problem.pins.is_some() => {
            let what = what.trim_end_matches('.').replacen("replicas", "copies", 1);
            files_have(problem, &what.replacen("replica", "copy", 1))
        }
        _ => sentence.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const PEERS: [(&str, &str); 2] = [
        ("a", "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt"),
        ("b", "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M"),
    ];

    fn of_cluster(kind: &str, message: &str) -> Value {
        json!({ "kind": kind, "message": message, "pins": 1, "examples": ["bafkqaaa"] })
    }

    /// Returns a problem for each peer, whose name replaces `@` in the message.
    fn of_peers(kind: &str, message: &str, command: &str) -> Vec<Value> {
        let problem = |(name, id)| {
            let mut problem = of_cluster(kind, &message.replace('@', name));
            problem["peer"] = json!(id);
            problem["peer_name"] = json!(name);
            problem["command"] = json!(command);
            problem
        };
        PEERS.map(problem).into()
    }

    #[track_caller]
    fn check(problems: &[Vec<Value>], expected: &[&str]) {
        let problems = problems.concat();
        let health: HealthSummary =
            serde_json::from_value(json!({ "problems": problems })).unwrap();
        let headlines = health.headlines();

        let texts: Vec<&str> = headlines.iter().map(|one| one.text.as_str()).collect();
        assert_eq!(texts, expected);
        let n_details: usize = headlines.iter().map(|one| one.details.len()).sum();
        assert_eq!(n_details, problems.len());
    }

    #[test]
    fn outage_is_one_line_with_its_consequences() {
        let lacking = of_cluster("pins_under_replicated", "1 pin has too few replicas.");
        let paused = of_cluster("repair_paused", "Repair is paused because of that.");
        let offline = of_peers("peer_offline", "Peer @ is offline. Start it.", "audit");
        check(
            &[vec![lacking], offline, vec![paused]],
            &["a and b are offline. 1 file has too few copies. Repair is paused."],
        );
    }

    #[test]
    fn stuck_pin_is_one_line_and_another_failure_is_not_hidden() {
        let stuck = of_cluster("pins_fetching", "1 pin has never been stored.");
        let mut failing = of_peers("pins_failing", "1 pin is failing on @.", "why");
        let never_stored = "1 file has never been stored.";
        check(&[failing.clone(), vec![stuck.clone()]], &[never_stored]);

        failing[1]["examples"] = json!(["bafkqabtimvwgy3yk"]);
        check(
            &[failing, vec![stuck]],
            &["Some files cannot be stored on b.", never_stored],
        );
    }

    #[test]
    fn same_problem_of_several_peers_is_one_line() {
        let full = of_peers("disk_full", "The repository of @ is full.", "ctl ipfs gc");
        let lists = of_peers("other", "A list that was at @ has gone. Look.", "doctor");
        check(
            &[full, lists],
            &[
                "a and b are nearly full.",
                "A list that was at a and b has gone.",
            ],
        );
    }
}

//! The headlines of a summary that comes without diagnoses, which earlier releases made public.
//! They are guessed from the messages of those releases.

use super::headline::{Causes, files_have, headlines, join_names};
use super::{Headline, HealthProblem, HealthSummary, ProblemKind, Severity};
use crate::api::space::{MAKE_ROOM, SpaceRemedy};

impl HealthSummary {
    /// Merges the problems by their cause. The most urgent comes first. The headlines in a peer's
    /// [`HealthReport`](super::HealthReport) are more reliable.
    pub fn headlines(&self) -> Vec<Headline> {
        headlines(self, &Messages(self))
    }
}

struct Messages<'a>(&'a HealthSummary);

impl Causes for Messages<'_> {
    fn are_alike(&self, first: usize, other: usize) -> bool {
        let first = &self.0.problems[first];
        let other = &self.0.problems[other];
        (lacks_space(first) && first.command == other.command)
            || (first.kind == ProblemKind::PinsFailing && first.pins.and(other.pins).is_some())
            || message_about(first, "") == message_about(other, "")
    }

    fn describe(&self, problems: &[usize], headline: &mut Headline) {
        let problems: Vec<_> = problems.iter().map(|at| &self.0.problems[*at]).collect();
        let first = problems[0];
        headline.text = self.cause_in_words(&problems);

        let advice = match first.kind {
            ProblemKind::PinsFailing if first.pins.is_some() => "",
            ProblemKind::PeerOffline if first.message.ends_with("if it is lost.") => {
                "Start it again. If it is lost, use \"peers rm\" or \"peers replace OLD NEW\"."
            }
            _ if first.message.ends_with(SpaceRemedy::Grow.advice()) => MAKE_ROOM,
            _ => split(&first.message).1,
        };
        advice.clone_into(&mut headline.advice);
    }
}

impl Messages<'_> {
    fn cause_in_words(&self, problems: &[&HealthProblem]) -> String {
        let first = problems[0];
        let names: Vec<String> = problems.iter().filter_map(|one| peer_name(one)).collect();
        let names = join_names(&names);
        let are = if problems.len() == 1 { "is" } else { "are" };

        match first.kind {
            ProblemKind::PeerOffline if first.severity == Severity::Warning => {
                format!("{names} {are} offline.")
            }
            ProblemKind::DiskFull if lacks_space(first) => {
                let are_full = problems.iter().all(|one| self.is_full(one));
                let state = if are_full { "full" } else { "nearly full" };
                format!("{names} {are} {state}.")
            }
            ProblemKind::PinsFailing if first.pins.is_some() => {
                format!("Some files cannot be stored on {names}.")
            }
            _ => in_plain_words(split(&message_about(first, &names)).0, first),
        }
    }

    fn is_full(&self, problem: &HealthProblem) -> bool {
        let peer = self.0.peers.iter().find(|one| Some(one.id) == problem.peer);
        peer.is_some_and(|peer| peer.used_bytes >= peer.total_bytes)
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

/// Words a sentence about pins and replicas as one about files and copies.
fn in_plain_words(sentence: &str, problem: &HealthProblem) -> String {
    let about_pins = sentence.split_once(" pin has ");
    match about_pins.or_else(|| sentence.split_once(" pins have ")) {
        Some((_, what)) if problem.peer.is_none() && problem.pins.is_some() => {
            let what = what.trim_end_matches('.').replacen("replicas", "copies", 1);
            files_have(problem.pins, &what.replacen("replica", "copy", 1))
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

//! The problems of a cluster as people read them: one line for each cause, with all its peers.

use serde::{Deserialize, Serialize};

use super::{Cid, HealthProblem, ProblemKind, Severity, as_text};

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
    /// Up to [`MAX_HEALTH_EXAMPLES`](super::MAX_HEALTH_EXAMPLES) of the affected pins.
    #[serde(with = "as_text")]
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

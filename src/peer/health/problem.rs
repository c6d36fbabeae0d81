//! A diagnosis with its peer and its pins, and its forms in the API.

use cluster_types::text::enumerate_first;
use cluster_types::{Cid, Headline, HealthProblem, MAX_HEALTH_EXAMPLES, PeerId, Severity};
use strum::IntoStaticStr;

use super::diagnosis::Diagnosis;
use super::headlines::join_names;

/// Maximum number of peers that one sentence names.
pub(super) const MAX_NAMED: usize = 3;

/// One problem of a cluster.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) diagnosis: Diagnosis,
    pub(super) severity: Severity,
    pub(super) peer: Option<PeerId>,
    /// The peer's name, if it is known, and what messages call the peer.
    pub(super) name: String,
    pub(super) label: String,
    pub(super) n_pins: Option<u64>,
    pub(super) examples: Vec<Cid>,
}

/// What the operator does next. The name of a variant appears in [`Headline::step`].
#[derive(Debug, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Step {
    Activity,
    AssumeSynced,
    Audit,
    Doctor,
    Errors,
    Gc,
    Import(String),
    Moves,
    Names,
    Peers,
    Pings,
    Raft,
    Rebalance,
    RemovePeer,
    RestoreMfs(Cid),
    Tokens,
    /// Explain the first example.
    Why,
}

/// Whom the words of a diagnosis are about.
pub(super) struct Subject<'a> {
    pub(super) names: &'a str,
    /// The diagnosis of each of those peers.
    pub(super) diagnoses: &'a [&'a Diagnosis],
    pub(super) severity: Severity,
    pub(super) n_pins: Option<u64>,
}

/// The message of a problem in two parts, and what a headline has in their place.
#[derive(Default)]
pub(super) struct Words {
    statement: String,
    advice: String,
    advice_has_command: bool,
    headline: Option<String>,
    headline_advice: Option<&'static str>,
}

impl Problem {
    pub(super) fn new(diagnosis: Diagnosis) -> Self {
        Self {
            severity: diagnosis.classify().1,
            diagnosis,
            peer: None,
            name: String::new(),
            label: String::new(),
            n_pins: None,
            examples: Vec::new(),
        }
    }

    pub(super) fn with_pins(mut self, n_pins: Option<u64>, examples: &[Cid]) -> Self {
        self.n_pins = n_pins;
        self.examples = examples.iter().take(MAX_HEALTH_EXAMPLES).copied().collect();
        self
    }

    /// Makes the problem a mere note if the operator has intended it.
    pub(super) const fn expected_if(mut self, is_expected: bool) -> Self {
        if is_expected {
            self.severity = Severity::Info;
        }
        self
    }

    /// Returns the problem as the API has it.
    pub(super) fn render(&self) -> HealthProblem {
        let words = self.words(&self.label, &[&self.diagnosis]);
        let mut message = words.statement;
        if !words.advice.is_empty() {
            message = format!("{message} {}", words.advice);
        }

        HealthProblem {
            kind: self.diagnosis.classify().0,
            severity: self.severity,
            message,
            peer: self.peer,
            peer_name: Some(self.name.clone()).filter(|name| !name.is_empty()),
            pins: self.n_pins,
            examples: self.examples.clone(),
            command: self.command(),
        }
    }

    fn words(&self, names: &str, diagnoses: &[&Diagnosis]) -> Words {
        self.diagnosis.words(&Subject {
            names,
            diagnoses,
            severity: self.severity,
            n_pins: self.n_pins,
        })
    }

    fn step(&self) -> Step {
        match self.diagnosis.classify().2 {
            Step::Why if self.examples.is_empty() && self.peer.is_some() => Step::Activity,
            Step::Why if self.examples.is_empty() => Step::Audit,
            step => step,
        }
    }

    fn command(&self) -> String {
        let arguments = match self.step() {
            Step::Doctor => return "ipfs-cluster-service doctor".to_owned(),
            Step::Activity => "activity",
            Step::AssumeSynced => "health assume-synced",
            Step::Audit => "audit",
            Step::Errors => "status --filter error",
            Step::Gc => "ipfs gc",
            Step::Import(list) => &format!("pin import {list}"),
            Step::Moves => "moves ls",
            Step::Names => "names ls",
            Step::Peers => "peers ls",
            Step::Pings => "health metrics ping",
            Step::Raft => "health raft",
            Step::Rebalance => "rebalance --dry-run",
            Step::RemovePeer => &format!("peers rm {}", self.peer_id()),
            Step::RestoreMfs(root) => &format!("ipfs restore-mfs {root}"),
            Step::Tokens => "token ls",
            Step::Why => &format!("why {}", self.examples[0]),
        };
        format!("ipfs-cluster-ctl {arguments}")
    }

    fn peer_id(&self) -> String {
        self.peer.map(|peer| peer.to_string()).unwrap_or_default()
    }

    /// Fills in the words of the headline of problems that are `alike`. This is the first of them.
    pub(super) fn describe(&self, alike: &[&Self], headline: &mut Headline) {
        let labels: Vec<String> = alike.iter().map(|one| one.label.clone()).collect();
        let diagnoses: Vec<&Diagnosis> = alike.iter().map(|one| &one.diagnosis).collect();
        let words = self.words(&join_names(&labels), &diagnoses);

        headline.code = self.diagnosis.code().to_owned();
        headline.step = <&str>::from(self.step()).to_owned();
        headline.text = words.headline.unwrap_or(words.statement);
        headline.advice = words.headline_advice.map_or(words.advice, str::to_owned);
        headline.advice_has_command = words.advice_has_command;
    }
}

impl Subject<'_> {
    /// Returns a headline that says what the peers are. A note keeps its explanation instead.
    pub(super) fn are(&self, state: &str) -> Option<String> {
        let are = if self.diagnoses.len() == 1 {
            "is"
        } else {
            "are"
        };
        (self.severity != Severity::Info).then(|| format!("{} {are} {state}.", self.names))
    }
}

impl Words {
    pub(super) fn only(statement: String) -> Self {
        Self::new(statement, "")
    }

    pub(super) fn new(statement: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            statement: statement.into(),
            advice: advice.into(),
            ..Self::default()
        }
    }

    /// Like [`Self::new`], for advice that quotes the command to run.
    pub(super) fn with_command(statement: String, advice: impl Into<String>) -> Self {
        Self {
            advice_has_command: true,
            ..Self::new(statement, advice)
        }
    }

    pub(super) fn headline(self, headline: Option<String>) -> Self {
        Self { headline, ..self }
    }

    pub(super) const fn headline_advice(mut self, advice: &'static str) -> Self {
        self.headline_advice = Some(advice);
        self
    }
}

/// Joins the first few of `items` with commas, and says how many are left out.
pub(super) fn enumerate(items: &[String]) -> String {
    enumerate_first(&items[..items.len().min(MAX_NAMED)], items.len())
}

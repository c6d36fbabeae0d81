//! Judges each step, and prints what differed.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::Value;

use super::comparison::differences;
use super::kinds::Classifier;
use super::state::{State, is_sharded_file};
use super::steps::{Api, Step};
use super::{Baseline, Layout, Setup, rule};

/// Number of characters of a difference that the report shows.
const N_SHOWN_CHARS: usize = 700;

/// One step. Each pair has the baseline's side first.
pub(super) struct Record<'a> {
    pub(super) number: u64,
    pub(super) step: &'a Step,
    pub(super) before: &'a State,
    pub(super) responses: &'a (Value, Value),
    pub(super) states: &'a (State, State),
}

impl Record<'_> {
    /// Describes the step, followed by the circumstances on which some kinds depend.
    fn situation(&self, setup: Setup) -> String {
        let pins = &self.before.pinset;
        let mut text = format!("{}; {:?}; {:?}", self.step, setup.consensus, setup.layout);

        if setup.has_factors {
            text += "; default factor 1";
        }
        if let Some(pin) = pins.get(&self.step.cid) {
            let (kind, mode) = (pin["type"].as_str().unwrap(), pin["mode"].as_str().unwrap());
            let factor = &pin["replication_factor_max"];
            write!(text, "; was {mode} {kind} with factor {factor}").unwrap();
        }
        if pins.values().any(|pin| pin["mode"] == "direct") {
            text += "; a direct pin exists";
        }
        if pins.values().any(is_sharded_file) {
            text += "; a sharded file exists";
        }
        if self.states.0.is_stuck {
            text += "; the baseline is stuck";
        }
        if !rule::has_succeeded(&self.responses.0) {
            write!(text, "; the baseline failed with {}", self.responses.0).unwrap();
        }
        text
    }
}

#[derive(Default)]
struct Counts {
    n_steps: usize,
    n_differing: usize,
    /// The steps after which the pinsets or the daemons differed.
    n_lasting: usize,
}

pub(super) struct Report {
    setup: Setup,
    seed: u64,
    classifier: Classifier,
    counts: BTreeMap<Api, Counts>,
    n_steps_by_kind: BTreeMap<String, usize>,
    n_unexplained: usize,
    n_restarts: usize,
}

impl Report {
    pub(super) fn new(setup: Setup, seed: u64) -> Self {
        Self {
            setup,
            seed,
            classifier: Classifier::new(setup.baseline),
            counts: BTreeMap::new(),
            n_steps_by_kind: BTreeMap::new(),
            n_unexplained: 0,
            n_restarts: 0,
        }
    }

    pub(super) fn add(&mut self, record: &Record<'_>) {
        let (baseline, tested) = record.states;
        let lasting = differences("state", &baseline.to_value(), &tested.to_value());
        let mut lines = differences("response", &record.responses.0, &record.responses.1);
        lines.extend_from_slice(&lasting);
        // The rows of failed pins and of the retired member differ from run to run.
        if self.setup.layout == Layout::Untidy {
            lines.clear();
        }

        // Go may refuse what we carry out. A release must never remove less than its successor.
        if self.setup.baseline == Baseline::Release || rule::has_succeeded(&record.responses.0) {
            lines.extend(rule::breaches(record));
        }

        let counts = self.counts.entry(record.step.api).or_default();
        counts.n_steps += 1;
        counts.n_differing += usize::from(!lines.is_empty());
        counts.n_lasting += usize::from(!lasting.is_empty());

        let situation = record.situation(self.setup);
        let (kinds, unexplained) = self.classifier.classify(&situation, &lines);
        for kind in kinds {
            *self.n_steps_by_kind.entry(kind).or_default() += 1;
        }

        if !unexplained.is_empty() {
            self.n_unexplained += 1;
            let mut text = format!(
                "=== COMPARE_SEED={}, {:?} step {}: {situation}",
                self.seed, self.setup.baseline, record.number
            );
            for line in unexplained {
                text.push_str("\n    ");
                text.extend(line.chars().take(N_SHOWN_CHARS));
            }
            eprintln!("{text}");
        }
    }

    pub(super) fn count_restart(&mut self) {
        self.n_restarts += 1;
    }

    /// Prints the totals. Fails if a difference has no kind.
    pub(super) fn finish(self) {
        let mut text = format!("{:?}, {} restarts\n", self.setup, self.n_restarts);
        for (api, counts) in &self.counts {
            let Counts {
                n_steps,
                n_differing,
                n_lasting,
            } = counts;
            writeln!(text, "{api:?}: {n_differing} of {n_steps} steps differ, and {n_lasting} leave another state").unwrap();
        }
        for (kind, n_steps) in &self.n_steps_by_kind {
            writeln!(text, "{n_steps:5} {kind}").unwrap();
        }
        eprintln!("{text}");

        assert_eq!(
            self.n_unexplained, 0,
            "steps with a difference that has no kind"
        );
    }
}

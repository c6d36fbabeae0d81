//! Collects the outcomes of the operations, and judges the node's against Kubo's.

use std::fmt;
use std::time::Duration;

use super::operations::{Operation, Outcome};

/// The node's median time may be this many times Kubo's.
const MAX_RATIO: f64 = 1.2;

/// The outcomes of one operation on both sides.
pub(super) struct Timing {
    /// The time and the condition.
    pub(super) label: String,
    pub(super) operation: Operation,
    pub(super) outcomes: [Outcome; 2],
}

impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:33}", self.label, self.operation.description())?;
        for (side, outcome) in ["node", "Kubo"].iter().zip(&self.outcomes) {
            match outcome {
                Ok(duration) => write!(f, "  {side} {:5.2} s", duration.as_secs_f64())?,
                Err(cause) => write!(f, "  {side} FAILED ({cause})")?,
            }
        }
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct Timings(Vec<Timing>);

impl Timings {
    pub(super) fn extend(&mut self, timings: Vec<Timing>) {
        self.0.extend(timings);
    }

    /// Prints a Markdown table with a row for each kind of operation.
    pub(super) fn print_table(&self) {
        println!(
            "\n| operation | runs | completed, node | completed, Kubo | median, node | median, Kubo | ratio |"
        );
        println!("| --- | --- | --- | --- | --- | --- | --- |");

        for operation in Operation::ALL {
            let name = operation.description();
            let n_runs = self.outcomes(operation).count();
            let [n_node, n_kubo] = [0, 1].map(|side| {
                self.outcomes(operation)
                    .filter(|pair| pair[side].is_ok())
                    .count()
            });
            let times = match self.median_seconds(operation) {
                Some([node, kubo]) => format!("{node:.2} s | {kubo:.2} s | {:.2}", node / kubo),
                None => "none | none | none".to_owned(),
            };
            println!("| {name} | {n_runs} | {n_node} | {n_kubo} | {times} |");
        }
    }

    /// Describes each way in which the node has done worse than Kubo.
    pub(super) fn failures(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for timing in &self.0 {
            if matches!(timing.outcomes, [Err(_), Ok(_)]) {
                failures.push(timing.to_string());
            }
        }

        for operation in Operation::ALL {
            let name = operation.description();
            // Without this check, the test would pass in a network in which nothing works.
            if self.outcomes(operation).all(|[node, _]| node.is_err()) {
                failures.push(format!("{name}: the node has never completed it"));
            }
            if let Some([node, kubo]) = self.median_seconds(operation)
                && node > kubo * MAX_RATIO
            {
                failures.push(format!(
                    "{name}: the median is {node:.2} s, and Kubo's is {kubo:.2} s"
                ));
            }
        }
        failures
    }

    fn outcomes(&self, operation: Operation) -> impl Iterator<Item = &[Outcome; 2]> {
        self.0
            .iter()
            .filter(move |timing| timing.operation == operation)
            .map(|timing| &timing.outcomes)
    }

    /// Returns the medians of the runs that both sides have completed, so that a side gains
    /// nothing by failing the difficult ones.
    fn median_seconds(&self, operation: Operation) -> Option<[f64; 2]> {
        let mut of_node = Vec::new();
        let mut of_kubo = Vec::new();
        for outcomes in self.outcomes(operation) {
            if let [Ok(node), Ok(kubo)] = outcomes {
                of_node.push(*node);
                of_kubo.push(*kubo);
            }
        }

        let medians: [Duration; 2] = [median(of_node)?, median(of_kubo)?];
        Some(medians.map(|median| median.as_secs_f64()))
    }
}

fn median<T: Copy + Ord>(mut values: Vec<T>) -> Option<T> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

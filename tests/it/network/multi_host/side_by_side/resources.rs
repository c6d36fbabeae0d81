//! Samples the resources that both sides use, and detects growth in the node's.

use std::collections::BTreeMap;
use std::fs;

use super::conditions::Side;
use crate::network::multi_host::internet::daemon::{Daemon, Program};

/// A mean may rise by this share, plus [`Resource::noise`], without counting as growth.
const TOLERANCE_PERCENT: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    Connections,
    OpenFiles,
    /// Tokio's tasks, or Kubo's goroutines.
    Tasks,
    Threads,
    /// Resident memory without mapped files, which grow with the stored content.
    Memory,
}

impl Resource {
    const ALL: [Self; 5] = [
        Self::Connections,
        Self::OpenFiles,
        Self::Tasks,
        Self::Threads,
        Self::Memory,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Connections => "Connections",
            Self::OpenFiles => "Open files",
            Self::Tasks => "Tasks",
            Self::Threads => "Threads",
            Self::Memory => "Memory (MiB)",
        }
    }

    /// Returns how much a mean varies with the servers that the last lookups have met.
    fn noise(self) -> usize {
        match self {
            Self::Connections | Self::OpenFiles => 10,
            Self::Tasks => 20,
            Self::Threads | Self::Memory => 2,
        }
    }

    async fn measure(self, daemon: &Daemon) -> Option<usize> {
        let process = format!("/proc/{}", daemon.pid());
        let status = fs::read_to_string(format!("{process}/status")).unwrap();
        match self {
            Self::Connections => Some(daemon.n_connections().await),
            Self::OpenFiles => Some(fs::read_dir(format!("{process}/fd")).unwrap().count()),
            Self::Tasks => count_tasks(daemon).await,
            Self::Threads => last_number_after("Threads:", &status),
            Self::Memory => Some(last_number_after("RssAnon:", &status)? / 1024),
        }
    }
}

/// The samples of both sides during a part of the run.
#[derive(Default)]
pub(super) struct Usage(BTreeMap<Resource, [Vec<usize>; 2]>);

impl Usage {
    /// Takes a sample of every resource, and returns the values as a line of text.
    pub(super) async fn sample(&mut self, [node, kubo]: &[Side; 2]) -> String {
        let mut parts = Vec::new();
        for resource in Resource::ALL {
            let of_node = resource.measure(&node.daemon).await;
            let of_kubo = resource.measure(&kubo.daemon).await;
            parts.push(format!(
                "{} {}/{}",
                resource.name(),
                show(of_node),
                show(of_kubo)
            ));

            let samples = self.0.entry(resource).or_default();
            samples[0].extend(of_node);
            samples[1].extend(of_kubo);
        }
        format!("node/Kubo: {}", parts.join(", "))
    }

    /// Connections are trimmed in bursts, so a median would jump between two levels.
    fn means(&self, resource: Resource) -> [Option<usize>; 2] {
        self.0[&resource]
            .each_ref()
            .map(|samples| samples.iter().sum::<usize>().checked_div(samples.len()))
    }
}

/// Prints a Markdown table with the means of the named parts of the run.
pub(super) fn print_table(parts: &[(&str, &Usage)]) {
    print!("\n| mean |");
    for side in ["node", "Kubo"] {
        for (name, _) in parts {
            print!(" {side}, {name} |");
        }
    }
    println!("\n| --- |{}", " --- | --- |".repeat(parts.len()));

    for resource in Resource::ALL {
        print!("| {} |", resource.name());
        for side in [0, 1] {
            for (_, usage) in parts {
                print!(" {} |", show(usage.means(resource)[side]));
            }
        }
        println!();
    }
}

/// Describes each resource of the node that has grown, or that could not be measured.
pub(super) fn failures(earlier: &Usage, later: &Usage) -> Vec<String> {
    let mut failures = Vec::new();
    for resource in Resource::ALL {
        let name = resource.name();
        let [Some(before), Some(after)] = [earlier, later].map(|usage| usage.means(resource)[0])
        else {
            failures.push(format!("{name}: the node reports no value"));
            continue;
        };

        if after > before + before * TOLERANCE_PERCENT / 100 + resource.noise() {
            failures.push(format!(
                "{name}: the mean has grown from {before} to {after}"
            ));
        }
    }
    failures
}

async fn count_tasks(daemon: &Daemon) -> Option<usize> {
    match daemon.program {
        Program::Node => last_number_after("usage: tasks=", &daemon.log()),
        Program::Kubo => {
            let metrics = daemon.debug_page("metrics/prometheus").await;
            last_number_after("\ngo_goroutines ", &metrics)
        }
    }
}

fn last_number_after(label: &str, text: &str) -> Option<usize> {
    let (_, rest) = text.rsplit_once(label)?;
    rest.split_whitespace().next()?.parse().ok()
}

fn show(value: Option<usize>) -> String {
    value.map_or_else(|| "unknown".to_owned(), |value| value.to_string())
}

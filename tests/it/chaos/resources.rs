//! Checks that the memory, files, connections and tasks of a long-running peer level off.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use super::cluster::Cluster;

/// The interval of the peer's `usage` log line.
const SAMPLE_EVERY: Duration = Duration::from_secs(10);

/// In a shorter run, the pinset and the caches are still growing.
const MIN_DURATION: Duration = Duration::from_secs(45 * 60);

/// A level may rise by this share, plus the resource's noise, without counting as growth.
const TOLERANCE_PERCENT: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    /// Without mapped files, which grow with the stored content.
    MemoryMib,
    Threads,
    OpenFiles,
    TcpSockets,
    Tasks,
    Streams,
}

impl Resource {
    fn noise(self) -> usize {
        match self {
            Self::Threads | Self::OpenFiles | Self::TcpSockets => 10,
            Self::MemoryMib | Self::Tasks | Self::Streams => 20,
        }
    }
}

pub(super) async fn watch(cluster: &Cluster) {
    let first = cluster.first();
    let mut period = first.working_period();
    let mut pid = first.peer.pid();
    let mut samples: BTreeMap<Resource, Vec<usize>> = BTreeMap::new();
    while cluster.continues_after(SAMPLE_EVERY).await {
        if first.working_period() != period {
            // The power cut has stopped or restarted the peer.
            period = first.working_period();
            pid = first.peer.pid();
            samples.clear();
        }
        if period.is_none() {
            continue;
        }

        if first.peer.pid() != pid {
            let violation = format!("{} has exited by itself", first.name);
            return cluster.journal.violation(violation);
        }

        let log = fs::read(cluster.journal.log_path(&first.name)).unwrap();
        let sample = measure(pid.unwrap(), &String::from_utf8_lossy(&log));
        for (resource, value) in sample.into_iter().flatten() {
            samples.entry(resource).or_default().push(value);
        }
    }

    if cluster.plan.duration >= MIN_DURATION {
        assert!(!samples.is_empty(), "the peer reports no usage");
        for (resource, values) in samples {
            check_growth(cluster, resource, &values);
        }
    }
}

fn check_growth(cluster: &Cluster, resource: Resource, values: &[usize]) {
    let levels: Vec<usize> = values.chunks_exact(values.len() / 4).map(level).collect();
    let peak = values.iter().max().unwrap();
    let report = format!("{resource:?} in each quarter: {levels:?}, at most {peak}");

    let earlier = levels[1].max(levels[2]);
    if levels[3] > earlier + earlier * TOLERANCE_PERCENT / 100 + resource.noise() {
        cluster.journal.violation(report);
    } else {
        cluster.journal.note(report);
    }
}

/// Returns the lower quartile. Incidents raise the usage for a while, but a leak raises its floor.
fn level(values: &[usize]) -> usize {
    let mut values = values.to_vec();
    values.sort_unstable();
    values[values.len() / 4]
}

fn measure(pid: u32, log: &str) -> Option<[(Resource, usize); 6]> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let sockets = fs::read_to_string(format!("/proc/{pid}/net/sockstat")).ok()?;
    let n_files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count();
    let (_, usage) = log.rsplit_once("usage: ")?;
    let n_streams = number_after("inbound=", usage)? + number_after("outbound=", usage)?;

    Some([
        (
            Resource::MemoryMib,
            number_after("RssAnon:", &status)? / 1024,
        ),
        (Resource::Threads, number_after("Threads:", &status)?),
        (Resource::OpenFiles, n_files),
        (Resource::TcpSockets, number_after("TCP: inuse", &sockets)?),
        (Resource::Tasks, number_after("tasks=", usage)?),
        (Resource::Streams, n_streams),
    ])
}

pub(super) fn number_after(label: &str, text: &str) -> Option<usize> {
    let (_, rest) = text.split_once(label)?;
    rest.split_whitespace().next()?.parse().ok()
}

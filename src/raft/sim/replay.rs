//! Records the event trace of a simulated history, and tests that a seed always produces the same
//! trace.

use std::cell::RefCell;
use std::fmt::Arguments;
use std::process::Command;

use tokio::time::Instant;

use super::{env_number, run_seed};

/// Default number of seeds that are replayed. `RAFT_SEED` and `RAFT_HISTORIES` override the range.
const N_REPLAYED: u64 = 3;

/// Environment variable that makes the replay test act as the child process, which writes its
/// traces to this directory.
const TRACE_DIRECTORY: &str = "RAFT_TRACE_DIRECTORY";

#[derive(Default)]
struct Trace {
    began_at: Option<Instant>,
    lines: Vec<String>,
}

thread_local! {
    /// The trace of the history on this thread, or `None` if tracing is off.
    static TRACE: RefCell<Option<Trace>> = const { RefCell::new(None) };
}

/// Adds an event to the trace, with the simulated time.
pub(super) fn record(event: Arguments<'_>) {
    TRACE.with_borrow_mut(|trace| {
        if let Some(Trace { began_at, lines }) = trace {
            lines.push(format!(
                "{:?} {event}",
                began_at.get_or_insert_with(Instant::now).elapsed()
            ));
        }
    });
}

/// Runs the history of a seed, and returns a trace of every message, disk write, fault and call,
/// and the result.
fn trace_of(seed: u64) -> String {
    TRACE.set(Some(Trace::default()));
    let outcome = run_seed(seed, None);
    format!("{}\n{outcome:?}", TRACE.take().unwrap().lines.join("\n"))
}

fn assert_same(seed: u64, first: &str, second: &str) {
    let difference = first
        .lines()
        .zip(second.lines())
        .enumerate()
        .find(|(_, (one, other))| one != other);
    assert!(
        first == second,
        "two runs differ, first at {difference:#?}\nto try again: RAFT_SEED={seed} RAFT_HISTORIES=1 cargo test \
         -p cluster_raft sim::replay"
    );
}

#[test]
fn seed_replays_exactly_within_and_across_processes() {
    let first = env_number("RAFT_SEED").unwrap_or(1);
    let seeds = first..first + env_number("RAFT_HISTORIES").unwrap_or(N_REPLAYED);
    if let Some(directory) = std::env::var_os(TRACE_DIRECTORY).map(std::path::PathBuf::from) {
        // Running the seeds in reverse order shows that no history depends on the previous one.
        seeds.rev().for_each(|seed| {
            std::fs::write(directory.join(seed.to_string()), trace_of(seed)).unwrap();
        });
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let other = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "sim::replay::seed_replays_exactly_within_and_across_processes",
        ])
        .env(TRACE_DIRECTORY, directory.path())
        .output()
        .unwrap();
    assert!(other.status.success(), "{other:?}");
    let mut previous = String::new();
    let mut has_crash = false;
    for seed in seeds {
        let trace = trace_of(seed);
        assert!(
            trace.contains("Append") && trace != previous,
            "the trace of seed {seed} shows no history"
        );
        assert_same(seed, &trace, &trace_of(seed));
        assert_same(
            seed,
            &trace,
            &std::fs::read_to_string(directory.path().join(seed.to_string())).unwrap(),
        );
        has_crash |= trace.contains("crashes");
        previous = trace;
    }
    assert!(has_crash);
}

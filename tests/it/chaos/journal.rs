//! What has happened in a run: its events, the numbers of its operations, and its violations.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use cluster_compat::go::time::Time;
use tokio::time::Instant;

#[derive(Default)]
struct Tally {
    n_succeeded: usize,
    n_failed: usize,
}

pub(super) struct Journal {
    /// The name of the test, such as `chaos`.
    test: &'static str,
    seed: u64,
    started_at: Instant,
    /// The directory of the logs. It is removed only if the run passes.
    dir: PathBuf,
    tallies: RefCell<BTreeMap<String, Tally>>,
    violations: RefCell<Vec<String>>,
}

impl Journal {
    pub(super) fn new(test: &'static str, seed: u64) -> Self {
        let dir = tempfile::TempDir::with_prefix(format!("{test}-"));
        let dir = dir.unwrap().keep();
        eprintln!("seed {seed}, logs in {}", dir.display());
        Self {
            test,
            seed,
            started_at: Instant::now(),
            dir,
            tallies: RefCell::default(),
            violations: RefCell::default(),
        }
    }

    pub(super) fn log_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    pub(super) fn open_log(&self, name: &str) -> File {
        let mut options = File::options();
        options.create(true).append(true);
        options.open(self.log_path(name)).unwrap()
    }

    pub(super) fn note(&self, event: impl Display) {
        let seconds = self.started_at.elapsed().as_secs();
        eprintln!("{} {seconds:>5} s  {event}", Time::now());
    }

    /// Counts an operation. Faults make operations fail, so a failure is only logged.
    pub(super) fn count<T>(&self, kind: &str, result: &Result<T, String>) {
        let mut tallies = self.tallies.borrow_mut();
        let tally = tallies.entry(kind.to_owned()).or_default();
        let Err(cause) = result else {
            tally.n_succeeded += 1;
            return;
        };

        tally.n_failed += 1;
        let mut log = self.open_log("failed-operations");
        writeln!(log, "{} {kind}: {}", Time::now(), cause.trim()).unwrap();
    }

    pub(super) fn has_succeeded(&self, kind: &str) -> bool {
        let tallies = self.tallies.borrow();
        tallies.get(kind).is_some_and(|tally| tally.n_succeeded > 0)
    }

    /// Records a broken promise. The run continues, so that one hour can find several.
    pub(super) fn violation(&self, violation: String) {
        self.note(format_args!("VIOLATION: {violation}"));
        self.violations.borrow_mut().push(violation);
    }

    /// Prints the numbers of the run, and panics if it has found a violation.
    pub(super) fn conclude(&self) {
        self.report_panics();

        eprintln!("\n| operation or event | succeeded | failed |\n| --- | --- | --- |");
        for (kind, tally) in self.tallies.borrow().iter() {
            eprintln!("| {kind} | {} | {} |", tally.n_succeeded, tally.n_failed);
        }

        let violations = self.violations.borrow();
        if let Some(first) = violations.first() {
            panic!(
                "{}_SEED={} has {} violations, and its logs are in {}. The first is: {first}",
                self.test.to_uppercase(),
                self.seed,
                violations.len(),
                self.dir.display()
            );
        }
        fs::remove_dir_all(&self.dir).unwrap();
    }

    /// A peer that has exited is started again, which would hide its panic.
    fn report_panics(&self) {
        for entry in fs::read_dir(&self.dir).unwrap() {
            let path = entry.unwrap().path();
            let log = fs::read(&path).unwrap();
            let log = String::from_utf8_lossy(&log);
            if let Some(line) = log.lines().find(|line| line.contains("panicked")) {
                self.violation(format!("{}: {line}", path.display()));
            }
        }
    }
}

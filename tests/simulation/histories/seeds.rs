//! Runs a range of seeds to its end, and lists those that have failed.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster_compat::testing::chance::histories;
use parking_lot::Mutex;

/// Like [`histories`], but a failure does not stop the run. `run` describes each violation,
/// with a summary in the first line.
pub(super) fn run_all(name: &str, n: u64, run: impl Fn(u64) -> Vec<String> + Sync) {
    let failures = Mutex::new(BTreeMap::new());
    histories(name, n, |seed| {
        let violations = catch_unwind(AssertUnwindSafe(|| run(seed))).unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            let first_line = text.and_then(|text| text.lines().next());
            vec![format!("panic: {}", first_line.unwrap_or_default())]
        });

        for violation in &violations {
            println!("seed {seed}: {violation}");
        }
        if let Some(first) = violations.into_iter().next() {
            let first_line = first.lines().next().unwrap_or_default();
            failures.lock().insert(seed, first_line.to_owned());
        }
    });

    let lines: Vec<String> = failures
        .into_inner()
        .into_iter()
        .map(|(seed, first)| format!("{name}_SEED={seed} {first}"))
        .collect();
    assert!(
        lines.is_empty(),
        "{} histories have failed:\n{}",
        lines.len(),
        lines.join("\n")
    );
}

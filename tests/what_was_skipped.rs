//! Prints the tests that were skipped during a test run, with the reasons. This target runs last
//! because Cargo runs the root package last and orders its test targets by name. After
//! nextest, `tests/run` starts it.

fn main() -> std::io::Result<()> {
    // nextest asks every target for its tests, and this one has none.
    if std::env::args().any(|argument| argument == "--list") {
        return Ok(());
    }

    let skipped = cluster_compat::testing::take_skipped()?;
    if skipped.is_empty() {
        println!("\nno test was skipped");
        return Ok(());
    }
    let n_tests: usize = skipped.values().map(|tests| tests.len()).sum();
    println!("\n{n_tests} tests were skipped, or a part of them:");
    for (why, tests) in skipped {
        println!("  {why}");
        for test in tests {
            println!("    {test}");
        }
    }
    Ok(())
}

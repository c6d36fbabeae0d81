//! Reporting of tests that are skipped because a program, an environment variable or a permission
//! is missing.
//!
//! Each test process appends its skipped tests to a file, and `what_was_skipped` prints the list.
//! `.cargo/config.toml` names the directory. The file is named after the process that owns the run:
//! the parent of the test programs, or the one in `TEST_RUN_PID` if a run has several commands.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};

/// The environment variable in which Cargo and nextest name the directory of the records.
const DIRECTORY_VARIABLE: &str = "SKIPPED_TESTS_DIR";

/// The names of skipped tests, by the reason.
type Skipped = BTreeMap<String, BTreeSet<String>>;

/// Prints to standard error why the current test is skipped, and records the test for the summary
/// at the end of the run.
pub fn skip(why: impl std::fmt::Display) {
    eprintln!("skipped: {why}");
    if let Err(cause) = record_skip(&why.to_string()) {
        panic!("cannot note that a test was skipped: {cause}");
    }
}

/// Returns the program path in an environment variable. If the variable is not set, records the
/// current test as skipped and returns `None`.
pub fn program_of(variable: &str) -> Option<OsString> {
    let program = std::env::var_os(variable);
    if program.is_none() {
        skip(format_args!("{variable} is not set"));
    }
    program
}

fn record_skip(why: &str) -> io::Result<()> {
    // A test program that is started by hand has no summary.
    let Some(dir) = records_dir() else {
        return Ok(());
    };

    let program = std::env::current_exe()?;
    let target = program
        .file_stem()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let target = target
        .rsplit_once('-')
        .map_or(target.as_str(), |(name, _hash)| name);
    let thread = std::thread::current();
    let line = format!("{why}\t{target}: {}\n", thread.name().unwrap_or("a test"));

    fs::create_dir_all(&dir)?;
    let path = dir.join(run_pid());
    // Each line is appended with a single write, so that lines from different threads do not
    // interleave.
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)?
        .write_all(line.as_bytes())
}

/// Returns the ID of the process that owns this test run.
fn run_pid() -> String {
    std::env::var("TEST_RUN_PID").unwrap_or_else(|_| parent_id().to_string())
}

fn records_dir() -> Option<PathBuf> {
    std::env::var_os(DIRECTORY_VARIABLE).map(PathBuf::from)
}

/// Returns the tests that this run skipped, grouped by reason. Deletes the records of this run and
/// of finished runs.
pub fn take_skipped() -> io::Result<Skipped> {
    let Some(dir) = records_dir() else {
        let cause = format!("{DIRECTORY_VARIABLE} is not set; start the tests with tests/run");
        return Err(io::Error::other(cause));
    };
    fs::create_dir_all(&dir)?;
    let skipped = take_record(&dir.join(run_pid()))?;

    for entry in fs::read_dir(&dir)? {
        let entry = entry?;
        if !Path::new("/proc").join(entry.file_name()).exists() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(skipped)
}

/// Reads and deletes the record of one run. A run that has skipped nothing has none.
fn take_record(path: &Path) -> io::Result<Skipped> {
    let mut skipped = Skipped::new();
    let text = match fs::read_to_string(path) {
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(skipped),
        text => text?,
    };

    for (why, test) in text.lines().filter_map(|line| line.split_once('\t')) {
        let tests = skipped.entry(why.to_owned()).or_default();
        tests.insert(test.to_owned());
    }
    fs::remove_file(path)?;
    Ok(skipped)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn test_of_a_program_in_another_directory_is_reported() {
        const NAME: &str =
            "testing::skip::tests::test_of_a_program_in_another_directory_is_reported";
        if std::env::var_os("IS_SKIPPING_COPY").is_some() {
            return skip("a tool is missing");
        }

        // If this process wrote the copy, a fork of another test could keep it open for writing.
        let elsewhere = tempfile::tempdir().unwrap();
        let copy = elsewhere.path().join("other-0123");
        let mut cp = Command::new("cp");
        cp.arg(std::env::current_exe().unwrap()).arg(&copy);
        assert!(cp.status().unwrap().success());

        let run = std::process::id().to_string();
        let output = Command::new(copy)
            .args(["--exact", NAME])
            .env("IS_SKIPPING_COPY", "1")
            .env("TEST_RUN_PID", &run)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");

        let record = records_dir().expect("Cargo sets it").join(run);
        let skipped = take_record(&record).unwrap();
        let tests = BTreeSet::from([format!("other: {NAME}")]);
        assert_eq!(skipped, [("a tool is missing".to_owned(), tests)].into());
        assert!(take_record(&record).unwrap().is_empty());
    }
}

//! Reporting of tests that are skipped because a program, an environment variable or a permission
//! is missing.
//!
//! Each test process appends its skipped tests to a file in the target directory, and
//! `what_was_skipped` prints the list. The file is named after the process that owns the run: the
//! parent of the test programs, or the one in `TEST_RUN_PID` if a run has several commands.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};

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
    let dir = records_dir(&program);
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

/// Returns the directory in which skipped tests are recorded. It is next to the directory of the
/// test executables.
fn records_dir(program: &Path) -> PathBuf {
    program
        .parent()
        .unwrap_or(program)
        .with_file_name("skipped")
}

/// Returns the tests that this run skipped, grouped by reason. Deletes the records of this run and
/// of finished runs.
pub fn take_skipped() -> io::Result<BTreeMap<String, BTreeSet<String>>> {
    let mut skipped: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let entries = match fs::read_dir(records_dir(&std::env::current_exe()?)) {
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(skipped),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let run = entry.file_name();
        let is_own = run.to_str() == Some(&run_pid());
        if is_own {
            for (why, test) in fs::read_to_string(entry.path())?
                .lines()
                .filter_map(|line| line.split_once('\t'))
            {
                skipped
                    .entry(why.to_owned())
                    .or_default()
                    .insert(test.to_owned());
            }
        }
        if is_own || !Path::new("/proc").join(&run).exists() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(skipped)
}

//! Final messages and exit codes of the command-line programs.

use std::fmt::Display;
use std::io::Write as _;
use std::process::ExitCode;

use cluster_types::text::multiline;

use super::table::Done;

/// A command failure, consisting of an error message and an exit code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The message for standard error, without a trailing newline. An empty message is not printed.
    pub line: String,
    /// The process exit code.
    pub code: u8,
}

impl Failure {
    /// Creates a failure with the message `error <doing>: <cause>` and exit code 1.
    pub fn new(doing: &str, cause: impl Display) -> Self {
        Self {
            line: format!("error {doing}: {cause}"),
            code: 1,
        }
    }

    /// Replaces the exit code.
    #[must_use]
    pub fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }
}

/// Returns a closure for `map_err` that creates the failure `error <doing>: <cause>`.
pub fn failed<E: Display>(doing: &str) -> impl FnOnce(E) -> Failure {
    move |cause| Failure::new(doing, cause)
}

/// Prints to standard output, ignoring write errors such as a broken pipe.
pub fn print(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Prints to standard error, ignoring write errors. Control characters other than line feeds and
/// tabs are escaped.
pub fn print_error(text: &str) {
    let _ = std::io::stderr()
        .lock()
        .write_all(multiline(text).as_bytes());
}

/// Prints the help page, version or usage error that parsing produced, and returns its exit code.
pub fn done(done: &Done) -> ExitCode {
    print(&done.stdout);
    print_error(&done.stderr);
    ExitCode::from(done.code)
}

/// Prints the error message of a failed command, if any, and returns the exit code.
pub fn finish(result: Result<(), Failure>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { line, code }) => {
            if !line.is_empty() {
                print_error(&format!("{line}\n"));
            }
            ExitCode::from(code)
        }
    }
}

//! Final messages and exit codes of the command-line programs.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::OnceLock;

use cluster_types::text::multiline;

use super::table::Done;

/// The first error with which [`print()`] has lost output.
static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();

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

/// Prints to standard output. A write error does not interrupt the command, but fails it at its
/// end. A broken pipe does not, because the reader has chosen to stop.
pub fn print(text: &str) {
    let mut out = io::stdout().lock();
    if let Err(cause) = out.write_all(text.as_bytes()).and_then(|()| out.flush())
        && cause.kind() != io::ErrorKind::BrokenPipe
    {
        OUTPUT_ERROR.get_or_init(|| cause);
    }
}

/// Fails if [`print()`] has lost output.
pub fn check_output() -> Result<(), Failure> {
    match OUTPUT_ERROR.get() {
        Some(cause) => Err(Failure::new("writing to standard output", cause)),
        None => Ok(()),
    }
}

/// Prints to standard error, ignoring write errors. Control characters other than line feeds and
/// tabs are escaped.
pub fn print_error(text: &str) {
    let _ = io::stderr().lock().write_all(multiline(text).as_bytes());
}

/// Prints the help page, version or usage error that parsing produced, and returns its exit code.
pub fn done(done: &Done) -> ExitCode {
    print(&done.stdout);
    print_error(&done.stderr);
    match done.code {
        0 => finish(Ok(())),
        code => ExitCode::from(code),
    }
}

/// Prints the error message of a failed command, if any, and returns the exit code.
pub fn finish(result: Result<(), Failure>) -> ExitCode {
    match result.and_then(|()| check_output()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { line, code }) => {
            if !line.is_empty() {
                print_error(&format!("{line}\n"));
            }
            ExitCode::from(code)
        }
    }
}

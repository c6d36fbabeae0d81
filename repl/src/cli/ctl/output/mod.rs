//! Writes the results of ctl commands as text or JSON, or passes them to the shell, and maps
//! failures to exit codes.
//!
//! `format` has the text of each API response, and `rows` has its table rows for the shell.

mod advice;
pub(crate) mod format;
pub(super) mod rows;

use std::io::{IsTerminal as _, Write};
use std::time::Duration;

use cluster_api::{is_no_space, split_reason};
use cluster_client::TransportFailure;
use cluster_client::{self as client, WaitError};
use cluster_types::go::json;
use cluster_types::go::time::Time;
use cluster_types::text::{multiline, one_line};
use futures::{Stream, StreamExt};
use indicatif::ProgressBar;
use serde::Serialize;

pub use self::advice::advice;
use self::format::{Lines, Text};
use crate::answer::{Answer, Sink, essence};
use crate::cli::exit;

/// The reason why a ctl command failed.
#[derive(Debug)]
pub enum Failure {
    /// A local error, which is printed to standard error.
    Line(exit::Failure),
    /// The peer returned an error or did not respond. The error is printed to standard output.
    Call(client::Error),
    /// The consumer of the output has closed it, as with a broken pipe.
    Gone,
}

impl Failure {
    /// Creates a local error with the message `error <doing>: <cause>`.
    pub fn new(doing: &str, cause: impl std::fmt::Display) -> Self {
        Self::Line(exit::Failure::new(doing, cause))
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        Self::Call(error)
    }
}

impl From<WaitError> for Failure {
    fn from(error: WaitError) -> Self {
        let failure = exit::Failure::new("waiting for pin status", &error);
        Self::Line(match error {
            // Exit code 62 is `ETIME`. Go: `main.go:99`.
            WaitError::DeadlineExceeded => failure.with_code(62),
            WaitError::Failed(_) | WaitError::Call(_) => failure,
        })
    }
}

/// The JSON form of a failed API call.
#[derive(Serialize)]
struct ErrorResponse<'a> {
    code: u16,
    message: &'a str,
}

/// The destination for the results of a ctl command.
pub struct Output<'a> {
    is_json: bool,
    to: Destination<'a>,
    /// Number of items passed to `show` or `stream` so far.
    n_items: usize,
    /// Whether the user has given a pin by its name.
    has_names: bool,
    /// The progress bar that must stay below the printed output.
    bar: Option<ProgressBar>,
}

enum Destination<'a> {
    /// A writer that receives text or JSON, identical to the output of the Go implementation.
    Bytes(&'a mut dyn Write),
    /// The shell's output pipeline.
    Sink(&'a mut dyn Sink),
}

/// The advice after a TLS handshake with a port that speaks plain HTTP.
const PLAIN_PORT_ADVICE: &str = "This port does not use TLS. Credentials imply --https; add \
    --force-http to send them unencrypted. Also remove --https or https:// if you gave them.";

/// The error with which a CRDT peer refuses to remove a peer that is not offline.
const NO_REMOVAL_ERROR: &str = "crdt consensus component cannot remove peers";

/// The advice that follows [`NO_REMOVAL_ERROR`].
const NO_REMOVAL_ADVICE: &str = "Stop the peer, and try again when \"peers ls\" shows it as \
    missing (after 30 seconds by default). If it is not listed at all, nothing is left to \
    remove.";

/// Length at which a line of a stored file is printed although it has not ended.
const MAX_LINE_BYTES: usize = 1 << 20;

/// Time without a new item after which the shell flushes its buffered output.
const IDLE_FLUSH_DELAY: Duration = Duration::from_millis(120);

impl<'a> Output<'a> {
    /// Creates an output that writes text, or JSON if `is_json` is set.
    pub fn new(is_json: bool, writer: &'a mut dyn Write) -> Self {
        Self {
            is_json,
            to: Destination::Bytes(writer),
            n_items: 0,
            has_names: false,
            bar: None,
        }
    }

    /// Creates an output that passes items to a sink, such as the shell's pipeline.
    pub fn to(sink: &'a mut dyn Sink) -> Self {
        Self {
            is_json: false,
            to: Destination::Sink(sink),
            n_items: 0,
            has_names: false,
            bar: None,
        }
    }

    /// Returns whether to show a progress bar by default, which requires an interactive terminal.
    pub(super) fn wants_progress(&self) -> bool {
        match &self.to {
            Destination::Bytes(_) => {
                std::io::stderr().is_terminal()
                    && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
            }
            Destination::Sink(sink) => sink.wants_progress(),
        }
    }

    /// Returns whether results are printed as JSON.
    pub(super) fn is_json(&self) -> bool {
        match &self.to {
            Destination::Bytes(_) => self.is_json,
            Destination::Sink(sink) => sink.wants().json,
        }
    }

    /// Returns whether results are printed as JSON or CSV, which never have a file name in place of
    /// the name of a pin.
    pub(super) fn is_data(&self) -> bool {
        match &self.to {
            Destination::Bytes(_) => self.is_json,
            Destination::Sink(sink) => !sink.shows_labels() && !sink.wants().text,
        }
    }

    /// Returns whether results go to the shell's pipeline.
    pub(super) fn is_shell(&self) -> bool {
        matches!(self.to, Destination::Sink(_))
    }

    /// Returns whether results must be exactly what the Go implementation prints, because a program
    /// may read them.
    pub(super) fn is_verbatim(&self) -> bool {
        self.is_json()
            || match &self.to {
                Destination::Bytes(_) => !self.has_names && !std::io::stdout().is_terminal(),
                Destination::Sink(sink) => !sink.shows_labels(),
            }
    }

    /// Records that the command has a name as an argument, which the Go implementation would
    /// refuse.
    pub(super) fn use_names(&mut self) {
        self.has_names = true;
    }

    /// Prints one line, which is either the JSON of `value` or `text`.
    pub(super) fn record(&mut self, value: &impl Serialize, text: &str) -> Result<(), Failure> {
        let json = json::to_string(value);
        let text = format!("{}\n", one_line(text).trim_end());

        match &mut self.to {
            Destination::Sink(sink) => continue_if(sink.take(Answer {
                rows: None,
                text,
                json,
            })),
            Destination::Bytes(_) if self.is_json => self.raw(&format!("{}\n", json.trim_end())),
            Destination::Bytes(_) => self.raw(&text),
        }
    }

    /// Returns whether `show` or `stream` has output at least one item.
    pub(super) fn has_items(&self) -> bool {
        self.n_items > 0
    }

    /// Prints a remark for the user to standard error.
    pub(super) fn note(&mut self, text: &str) {
        match &mut self.to {
            Destination::Bytes(_) => match &self.bar {
                Some(bar) => bar.suspend(|| print_error_line(text)),
                None => print_error_line(text),
            },
            Destination::Sink(sink) => sink.note(text),
        }
    }

    /// Registers a progress bar, so that later output is printed above it.
    pub(super) fn show_progress(&mut self, bar: &ProgressBar) {
        match &mut self.to {
            Destination::Bytes(_) => self.bar = Some(bar.clone()),
            Destination::Sink(sink) => sink.show_progress(bar),
        }
    }

    /// Converts a response to the representations that the sink needs and sends it to the sink.
    fn send_to_sink<T: Text + Serialize>(
        sink: &mut dyn Sink,
        answer: &T,
        is_alone: bool,
    ) -> Result<(), Failure> {
        let wants = sink.wants();
        let mut item = Answer {
            rows: answer.rows(is_alone && wants.cards),
            ..Answer::default()
        };
        if wants.text || item.rows.is_none() {
            item.text = Lines::of(std::slice::from_ref(answer), Time::now());
        }
        if wants.json {
            item.json = json::to_string(answer);
        }

        continue_if(sink.take(item))
    }

    /// Prints a single response.
    pub fn show<T: Text + Serialize>(&mut self, answer: &T) -> Result<(), Failure> {
        self.n_items += 1;
        match &mut self.to {
            Destination::Sink(sink) => Self::send_to_sink(*sink, answer, true),
            Destination::Bytes(_) if self.is_json => self.document(answer),
            Destination::Bytes(_) => self.lines(std::slice::from_ref(answer)),
        }
    }

    /// Prints a list, either as one JSON document or as the text lines of each item.
    pub fn list<T: Text + Serialize>(&mut self, items: Option<&[T]>) -> Result<(), Failure> {
        match &mut self.to {
            Destination::Sink(sink) => items
                .unwrap_or_default()
                .iter()
                .try_for_each(|item| Self::send_to_sink(*sink, item, false)),
            Destination::Bytes(_) if self.is_json => self.document(&items),
            Destination::Bytes(_) => self.lines(items.unwrap_or_default()),
        }
    }

    /// Prints the items of a stream as they arrive.
    pub async fn stream<T: Text + Serialize>(
        &mut self,
        mut items: impl Stream<Item = client::Result<T>> + Unpin,
    ) -> Result<(), Failure> {
        let Destination::Sink(sink) = &mut self.to else {
            while let Some(item) = items.next().await {
                self.show(&item?)?;
            }
            return Ok(());
        };

        loop {
            match tokio::time::timeout(IDLE_FLUSH_DELAY, items.next()).await {
                Ok(None) => return Ok(()),
                Ok(Some(item)) => {
                    self.n_items += 1;
                    Self::send_to_sink(*sink, &item?, false)?;
                }
                Err(_) if sink.idle() => {}
                Err(_) => return Err(Failure::Gone),
            }
        }
    }

    /// Prints a closing summary line. The line is omitted from JSON output.
    pub(super) fn print_summary(&mut self, line: &str) -> Result<(), Failure> {
        match &mut self.to {
            Destination::Bytes(_) if self.is_json => Ok(()),
            Destination::Bytes(_) => self.raw(&format!("{}\n", one_line(line))),
            Destination::Sink(sink) => {
                sink.note(line);
                Ok(())
            }
        }
    }

    /// Prints text unchanged, regardless of the encoding. The caller must escape untrusted parts.
    pub fn raw(&mut self, text: &str) -> Result<(), Failure> {
        match &mut self.to {
            Destination::Bytes(writer) => {
                let mut write = || {
                    writer
                        .write_all(text.as_bytes())
                        .and_then(|()| writer.flush())
                };
                let written = match &self.bar {
                    Some(bar) => bar.suspend(write),
                    None => write(),
                };
                written.map_err(|error| write_failure(&error))
            }
            Destination::Sink(sink) => text.lines().try_for_each(|line| {
                let answer = Answer {
                    text: format!("{line}\n"),
                    ..Answer::default()
                };
                continue_if(sink.take(answer))
            }),
        }
    }

    /// Prints the next piece of a stored file, or with `None` ends it. A terminal and the shell's
    /// stages get escaped text line by line, so `rest` keeps an unfinished line between calls.
    pub(super) fn content(
        &mut self,
        rest: &mut Vec<u8>,
        piece: Option<&[u8]>,
    ) -> Result<(), Failure> {
        let bytes = piece.unwrap_or_default();
        match &mut self.to {
            Destination::Bytes(_) if std::io::stdout().is_terminal() => {}
            Destination::Bytes(writer) => {
                let written = writer.write_all(bytes).and_then(|()| writer.flush());
                return written.map_err(|error| write_failure(&error));
            }
            Destination::Sink(sink) => {
                if let Some(is_open) = sink.take_bytes(bytes) {
                    return continue_if(is_open);
                }
            }
        }

        rest.extend_from_slice(bytes);
        let end = if piece.is_none() || rest.len() > MAX_LINE_BYTES {
            rest.len()
        } else {
            rest.iter()
                .rposition(|byte| *byte == b'\n')
                .map_or(0, |at| at + 1)
        };
        let text = String::from_utf8_lossy(rest.drain(..end).as_slice()).replace("\r\n", "\n");
        self.raw(&multiline(&text))
    }

    fn document<T: Serialize>(&mut self, answer: &T) -> Result<(), Failure> {
        let mut text = String::from_utf8_lossy(&json::to_vec_indent(answer, "    ")).into_owned();
        text.push('\n');
        self.raw(&text)
    }

    fn lines<T: Text>(&mut self, items: &[T]) -> Result<(), Failure> {
        self.raw(&Lines::of(items, Time::now()))
    }

    /// Prints the error of a failed command, if any, and returns the exit code.
    pub fn finish(&mut self, result: Result<(), Failure>) -> u8 {
        match result {
            Ok(()) => 0,
            Err(Failure::Gone) => 1,
            Err(Failure::Line(failure)) => {
                if !failure.line.is_empty() {
                    print_error_line(&failure.line);
                }
                failure.code
            }
            Err(Failure::Call(mut error)) => {
                // An upload that fails after its response has begun has the status 200.
                if is_no_space(&error.message) {
                    error.code = 500;
                }
                self.print_call_error(&error);
                if error.code == 0 { 1 } else { 2 }
            }
        }
    }

    /// Prints a failed API call on standard output, and its reason and any advice on standard
    /// error.
    fn print_call_error(&mut self, error: &client::Error) {
        // The Go implementation does not print the detailed reason of an error. To keep
        // standard output identical, the reason goes to standard error.
        let (message, reason) = split_reason(&error.message);

        let written = if self.is_json {
            self.document(&ErrorResponse {
                code: error.code,
                message,
            })
        } else {
            // A plain-text error response ends in a line feed. Keep it, because the Go
            // implementation prints it too.
            let message = match message.strip_suffix('\n') {
                Some(text) => one_line(text) + "\n",
                None => one_line(message),
            };
            self.raw(&format!(
                "An error occurred:\n  Code: {}\n  Message: {message}\n",
                error.code
            ))
        };
        if let Err(Failure::Line(failure)) = written {
            print_error_line(&failure.line);
            print_error_line(message);
        }

        if !reason.is_empty() {
            print_error_line(&essence(reason));
        }
        if TransportFailure::of(message) == Some(TransportFailure::PlainPort) {
            print_error_line(PLAIN_PORT_ADVICE);
        }
        if message == NO_REMOVAL_ERROR {
            print_error_line(NO_REMOVAL_ADVICE);
        }
    }
}

/// Ends the command with [`Failure::Gone`] if the sink accepts no more.
fn continue_if(is_open: bool) -> Result<(), Failure> {
    if is_open { Ok(()) } else { Err(Failure::Gone) }
}

/// Converts an error of standard output. A broken pipe is not reported, because the reader has
/// chosen to stop.
fn write_failure(error: &std::io::Error) -> Failure {
    match error.kind() {
        std::io::ErrorKind::BrokenPipe => Failure::Gone,
        _ => Failure::new("writing to standard output", error),
    }
}

/// Prints one line on standard error, whatever characters the text contains.
fn print_error_line(text: &str) {
    exit::print_error(&format!("{}\n", one_line(text)));
}

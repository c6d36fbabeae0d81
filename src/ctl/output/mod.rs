//! Writes the results of ctl commands as text or JSON, or passes them to the shell, and maps
//! failures to exit codes.
//!
//! `format` has the text of each API response, and `rows` has its table rows. The commands that Go
//! lacks show those on a terminal, through `terminal`.

mod advice;
pub mod format;
mod question;
pub(super) mod rows;
mod terminal;

use std::io::{IsTerminal as _, Write};
use std::time::Duration;

use args::exit;
use args::table::Run;
use cluster_api::{is_no_space, split_reason};
use cluster_client::{self as client, ErrorKind, TransportFailure, WaitError};
use cluster_types::api::phrases::NO_REMOVAL;
use cluster_types::go::json;
use cluster_types::go::time::Time;
use cluster_types::text::{multiline, one_line};
use futures::{Stream, StreamExt};
use indicatif::ProgressBar;
use serde::Serialize;

pub use self::advice::advice;
use self::format::{Lines, Text};
use self::terminal::Terminal;
use crate::answer::{Answer, Rows, Sink, essence};
use crate::render::view::{self, Names, View};

/// The reason why a ctl command failed.
#[derive(Debug)]
pub enum Failure {
    /// A local error, which is printed to standard error.
    Line(exit::Failure),
    /// The peer returned an error or did not respond. Only a command of the Go implementation prints
    /// this to standard output.
    Call(client::Error),
    /// A failed call that is printed like a local error. Its kind decides on the advice.
    CallAsLine(exit::Failure, ErrorKind),
    /// The consumer of the output has closed it, as with a broken pipe.
    Gone,
}

impl Failure {
    /// Creates a local error with the message `error <doing>: <cause>`.
    pub fn new(doing: &str, cause: impl std::fmt::Display) -> Self {
        Self::Line(exit::Failure::new(doing, cause))
    }

    /// Like [`Self::new`], if the cause is a failed call.
    pub(crate) fn during(doing: &str, error: client::Error) -> Self {
        Self::CallAsLine(exit::Failure::new(doing, &error), error.kind)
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
        match error {
            // Exit code 62 is `ETIME`. Go: `main.go:99`.
            WaitError::DeadlineExceeded => Self::Line(failure.with_code(62)),
            WaitError::Failed(_) => Self::Line(failure),
            WaitError::Call(error) => Self::CallAsLine(failure, error.kind),
        }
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
    /// Set if a person reads the output, and has asked neither for JSON nor for quiet.
    terminal: Option<Terminal>,
    /// Whether a terminal gets only the result and warnings, because a script may capture it.
    is_silent: bool,
    /// Whether the Go implementation lacks the command.
    is_own: bool,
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

/// The advice that follows [`NO_REMOVAL`].
const NO_REMOVAL_ADVICE: &str = "Stop the peer, and try again when \"peers ls\" shows it as \
    missing (after 30 seconds by default). If it is not listed at all, nothing is left to \
    remove.";

/// Length at which a line of a stored file is printed although it has not ended.
const MAX_LINE_BYTES: usize = 1 << 20;

/// Time without a new item after which a terminal gets the table so far.
const IDLE_TABLE_DELAY: Duration = Duration::from_secs(2);

/// Time without a new item after which the shell flushes its buffered output.
const IDLE_FLUSH_DELAY: Duration = Duration::from_millis(120);

impl<'a> Output<'a> {
    /// Creates an output that writes text, or JSON if `is_json` is set.
    pub fn new(is_json: bool, writer: &'a mut dyn Write) -> Self {
        Self::with_destination(is_json, Destination::Bytes(writer))
    }

    /// Creates an output that passes items to a sink, such as the shell's pipeline.
    pub fn to(sink: &'a mut dyn Sink) -> Self {
        Self::with_destination(false, Destination::Sink(sink))
    }

    fn with_destination(is_json: bool, to: Destination<'a>) -> Self {
        Self {
            is_json,
            to,
            n_items: 0,
            has_names: false,
            bar: None,
            terminal: None,
            is_silent: false,
            is_own: false,
        }
    }

    /// Adapts the output of a command to the terminal, if the process has one.
    pub fn adapt_to(&mut self, run: &Run) {
        let is_quiet = is_quiet(run);
        self.is_silent = is_quiet && std::io::stderr().is_terminal();
        self.is_own = !super::is_from_go(&run.path) || run.flags.bool("long");
        self.terminal = (!is_quiet && std::io::stdout().is_terminal()).then(Terminal::new);
    }

    /// Returns whether a person reads the output on a terminal.
    pub(super) fn is_for_person(&self) -> bool {
        match &self.to {
            Destination::Bytes(_) => self.terminal.is_some(),
            Destination::Sink(sink) => sink.wants().cards,
        }
    }

    /// Returns the display settings if ctl shows tables, because a person reads the output of a
    /// command line that the Go implementation would refuse.
    pub(super) fn view(&self) -> Option<&View> {
        let terminal = self.terminal.as_ref()?;
        (self.is_own || self.has_names).then_some(&terminal.view)
    }

    /// Sets the names under which tables show peers.
    pub(super) fn name_peers(&mut self, names: Names) {
        if let Some(terminal) = &mut self.terminal {
            terminal.view.names = names;
        }
    }

    /// Formats a size for the reader of the output.
    pub(super) fn size(&self, n_bytes: u64) -> String {
        view::size(n_bytes, self.is_for_person())
    }

    /// Returns whether to show a progress bar by default, which requires an interactive terminal.
    pub(super) fn wants_progress(&self) -> bool {
        match &self.to {
            Destination::Bytes(_) => {
                std::io::stderr().is_terminal()
                    && !self.is_silent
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

    /// Like [`Self::record`], but a person gets `rows`.
    pub(super) fn record_rows(
        &mut self,
        value: &impl Serialize,
        text: &str,
        rows: Rows,
    ) -> Result<(), Failure> {
        if !self.is_for_person() {
            return self.record(value, text);
        }

        match &mut self.to {
            Destination::Sink(sink) => continue_if(sink.take(Answer {
                rows: Some(rows),
                ..Answer::default()
            })),
            Destination::Bytes(_) => self.add_to_table(rows),
        }
    }

    fn add_to_table(&mut self, rows: Rows) -> Result<(), Failure> {
        let is_full = self.terminal.as_mut().is_some_and(|one| one.push(rows));
        if is_full { self.print_table() } else { Ok(()) }
    }

    /// Prints the rows that wait for the rest of their table.
    fn print_table(&mut self) -> Result<(), Failure> {
        match self.terminal.as_mut().map(Terminal::take_table) {
            Some(table) if !table.is_empty() => self.raw(&table),
            _ => Ok(()),
        }
    }

    /// Returns whether `show` or `stream` has output at least one item.
    pub(super) fn has_items(&self) -> bool {
        self.n_items > 0
    }

    /// Like [`Self::note`], for information that is no warning. A silent terminal does not get it.
    pub(super) fn inform(&mut self, text: &str) {
        if !self.is_silent {
            self.note(text);
        }
    }

    /// Prints a remark for the user to standard error.
    pub(super) fn note(&mut self, text: &str) {
        // A terminal fails only if it was closed, and then nobody misses the table.
        let _ = self.print_table();

        match &mut self.to {
            Destination::Bytes(_) => match &self.bar {
                Some(bar) => bar.suspend(|| print_error_line(text)),
                None => print_error_line(text),
            },
            Destination::Sink(sink) => sink.note(text),
        }
    }

    /// Tells the shell that the output lacks the response of a member.
    pub(super) fn note_silent_member(&mut self) {
        if let Destination::Sink(sink) = &mut self.to {
            sink.note_silent_member();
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
        if answer.has_silent_member() {
            sink.note_silent_member();
        }

        let wants = sink.wants();
        let table = wants.cards.then(|| answer.table(is_alone)).flatten();
        let mut item = Answer {
            rows: table.or_else(|| answer.rows(is_alone && wants.cards)),
            ..Answer::default()
        };
        if wants.text || item.rows.is_none() {
            item.text = Lines::of(std::slice::from_ref(answer), Time::now(), wants.cards);
        }
        if wants.json {
            item.json = json::to_string(answer);
        }

        continue_if(sink.take(item))
    }

    /// Prints a single response.
    pub fn show<T: Text + Serialize>(&mut self, answer: &T) -> Result<(), Failure> {
        self.item(answer, true)
    }

    fn item<T: Text + Serialize>(&mut self, answer: &T, is_alone: bool) -> Result<(), Failure> {
        self.n_items += 1;
        match &mut self.to {
            Destination::Sink(sink) => Self::send_to_sink(*sink, answer, is_alone),
            Destination::Bytes(_) if self.is_json => self.document(answer),
            Destination::Bytes(_) => self.lines(std::slice::from_ref(answer), is_alone),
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
            Destination::Bytes(_) => self.lines(items.unwrap_or_default(), false),
        }
    }

    /// Prints the items of a stream as they arrive.
    pub async fn stream<T: Text + Serialize>(
        &mut self,
        mut items: impl Stream<Item = client::Result<T>> + Unpin,
    ) -> Result<(), Failure> {
        let delay = if self.is_shell() {
            IDLE_FLUSH_DELAY
        } else {
            IDLE_TABLE_DELAY
        };

        loop {
            match tokio::time::timeout(delay, items.next()).await {
                Ok(None) => return Ok(()),
                Ok(Some(item)) => self.item(&item?, false)?,
                Err(_) => match &mut self.to {
                    Destination::Sink(sink) => continue_if(sink.idle())?,
                    Destination::Bytes(_) => self.print_table()?,
                },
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
        self.print_table()?;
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
        self.raw(&json_document(answer))
    }

    fn lines<T: Text>(&mut self, items: &[T], is_alone: bool) -> Result<(), Failure> {
        if self.view().is_none() {
            return self.raw(&Lines::of(items, Time::now(), false));
        }

        for item in items {
            match item.table(is_alone) {
                Some(rows) => self.add_to_table(rows)?,
                None => self.raw(&Lines::of(std::slice::from_ref(item), Time::now(), true))?,
            }
        }
        Ok(())
    }

    /// Prints the error of a failed command, if any, and returns the exit code.
    pub fn finish(&mut self, result: Result<(), Failure>) -> u8 {
        let printed = self.print_table();
        let Err(mut failure) = result.and(printed) else {
            return 0;
        };
        // An upload that fails after its response has begun has the status 200.
        if let Failure::Call(error) = &mut failure
            && is_no_space(&error.message)
        {
            error.code = 500;
        }

        match &failure {
            _ if self.view().is_some() => {
                if let Some(line) = terminal::error_line(&failure) {
                    print_error_line(&line);
                }
            }
            Failure::Line(failure) if failure.line.is_empty() => {}
            Failure::Line(failure) | Failure::CallAsLine(failure, _) => {
                print_error_line(&failure.line);
            }
            Failure::Call(error) => self.print_call_error(error),
            Failure::Gone => {}
        }

        match failure {
            Failure::Gone => 1,
            Failure::Line(failure) | Failure::CallAsLine(failure, _) => failure.code,
            Failure::Call(error) => {
                print_call_advice(&error);
                if error.code == 0 { 1 } else { 2 }
            }
        }
    }

    /// Prints a failed API call, and then its reason on standard error. Scripts expect the error of
    /// a command of the Go implementation on standard output.
    fn print_call_error(&mut self, error: &client::Error) {
        // The Go implementation does not print the detailed reason of an error. To keep
        // standard output identical, the reason goes to standard error.
        let (message, reason) = split_reason(&error.message);
        let code = error.code;

        let text = if self.is_json {
            json_document(&ErrorResponse { code, message })
        } else {
            // A plain-text error response ends in a line feed. Keep it, because the Go
            // implementation prints it too.
            let message = match message.strip_suffix('\n') {
                Some(text) => one_line(text) + "\n",
                None => one_line(message),
            };
            format!("An error occurred:\n  Code: {code}\n  Message: {message}\n")
        };

        if self.is_own {
            exit::print_error(&text);
        } else if let Err(Failure::Line(failure)) = self.raw(&text) {
            print_error_line(&failure.line);
            print_error_line(message);
        }

        if !reason.is_empty() {
            print_error_line(&essence(reason));
        }
    }
}

fn json_document(answer: &impl Serialize) -> String {
    let mut text = String::from_utf8_lossy(&json::to_vec_indent(answer, "    ")).into_owned();
    text.push('\n');
    text
}

fn print_call_advice(error: &client::Error) {
    if error.kind == ErrorKind::Transport(TransportFailure::PlainPort) {
        print_error_line(PLAIN_PORT_ADVICE);
    }
    if error.message == NO_REMOVAL {
        print_error_line(NO_REMOVAL_ADVICE);
    }
}

/// Returns whether a command line asks for JSON, `-q` or `-Q`.
fn is_quiet(run: &Run) -> bool {
    run.globals.string("encoding") == "json" || run.flags.bool("quiet") || run.flags.bool("quieter")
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

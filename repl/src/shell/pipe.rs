//! The output pipeline between a command and its destination, for example
//! `| sort name | head 5 > file`.
//!
//! Output items are streamed one at a time. Only `sort` and `tail` buffer items, and both have a
//! limit.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use cluster_types::Cid;
use cluster_types::go::time::Time;
use ctl::answer::{Answer, CARD, Cell, Rows, Sink, Wants};
use ctl::escape::clean;
use ctl::render::colour::Tone;
use ctl::render::columns::{Selection, position, select};
use ctl::render::csv::{field, record};
use ctl::render::table::Table;
use ctl::render::view::{View, excerpt};
use indicatif::ProgressBar;
use regex::{Regex, RegexBuilder};

use crate::shell::destination::{Delivery, Destination};
use crate::shell::error::CommandError;
use crate::shell::parse::{Redirect, Word};
use crate::shell::removal;
use crate::shell::screen::Screen;

/// Maximum number of items that `sort`, `tail` and `each` buffer. An item takes about 500 bytes.
const MAX_BUFFERED: usize = 100_000;

/// Number of buffered bytes at which the output is flushed.
const CHUNK_BYTES: usize = 16 * 1024;

/// If an item arrives this long after the last flush, the output is flushed at once.
const FLUSH_INTERVAL: Duration = Duration::from_millis(50);

/// Size limit for a compiled regular expression.
const MAX_REGEX_BYTES: usize = 1 << 20;

/// The output format of the shell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Format {
    /// An aligned, human-readable table.
    #[default]
    Table,
    /// The JSON that the REST API sends, one document per line.
    Json,
    /// Comma-separated values for spreadsheets.
    Csv,
    /// The text format of `ipfs-cluster-ctl`.
    Ctl,
}

impl Format {
    /// Every output format with its name.
    pub(crate) const ALL: [(&'static str, Self); 4] = [
        ("table", Self::Table),
        ("json", Self::Json),
        ("csv", Self::Csv),
        ("ctl", Self::Ctl),
    ];

    /// Looks up an output format by name.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, format)| *format)
    }

    /// Returns the name of the output format.
    pub(crate) fn name(self) -> &'static str {
        Self::ALL
            .iter()
            .find(|(_, format)| *format == self)
            .map_or("", |(name, _)| name)
    }
}

/// The name, argument synopsis and description of each pipeline stage, for help and completion.
pub(crate) const STAGES: [(&str, &str, &str); 12] = [
    ("head", "N", "Keep the first N results"),
    ("tail", "N", "Keep the last N results"),
    (
        "grep",
        "[-v] EXPRESSION",
        "Keep the results that match, or with -v those that do not",
    ),
    ("count", "", "Count the results"),
    ("sort", "FIELD [desc]", "Sort by a column"),
    (
        "columns",
        "NAME,...",
        "Print only these columns, in this order",
    ),
    ("each", "COMMAND", "Run the command once for each CID"),
    ("table", "", "Print a table"),
    ("json", "", "Print the JSON that the REST API sends"),
    ("csv", "", "Print CSV for spreadsheets"),
    ("ctl", "", "Print the text format of ipfs-cluster-ctl"),
    (
        "!PROGRAM",
        "",
        "Send the output to a program on this machine",
    ),
];

enum Stage {
    Head(usize),
    Tail(usize, VecDeque<Answer>),
    Grep(Box<Regex>, bool),
    Count(u64),
    Sort {
        field: String,
        is_descending: bool,
        buffered: Vec<(Cell, Answer)>,
        head_limit: Option<usize>,
    },
}

/// What the stages of a command line ask for.
struct Plan {
    /// The stages that filter, count or order the items.
    stages: Vec<Stage>,
    format: Format,
    columns: Vec<String>,
    has_each: bool,
}

impl Plan {
    /// Parses the stages. `format` applies unless a stage chooses another.
    fn parse(stages: &[Vec<Word>], format: Format) -> Result<Self, String> {
        let mut plan = Self {
            stages: Vec::new(),
            format,
            columns: Vec::new(),
            has_each: false,
        };
        for words in stages {
            let words: Vec<String> = words.iter().map(Word::to_string).collect();
            if words.len() == 1
                && let Some(format) = Format::parse(&words[0])
            {
                plan.format = format;
            } else if words[0] == "each" {
                plan.has_each = true;
            } else if words[0] == "columns" && words.len() > 1 {
                let names = words[1..].iter().flat_map(|list| list.split(','));
                plan.columns = names
                    .filter(|name| !name.is_empty())
                    .map(str::to_owned)
                    .collect();
            } else {
                plan.stages.push(stage(&words)?);
            }
        }

        if !plan.columns.is_empty() && matches!(plan.format, Format::Json | Format::Ctl) {
            return Err(format!(
                "columns cannot change the format {}; add | table or | csv",
                plan.format.name()
            ));
        }

        // A `sort` that is followed by `head` needs to keep only that many items.
        for at in 1..plan.stages.len() {
            if let Stage::Head(n @ 0..=MAX_BUFFERED) = plan.stages[at]
                && let Stage::Sort { head_limit, .. } = &mut plan.stages[at - 1]
            {
                *head_limit = Some(n);
            }
        }
        Ok(plan)
    }
}

/// The output pipeline of one command: it filters, formats and writes the command's output items.
pub(crate) struct Pipe {
    stages: Vec<Stage>,
    format: Format,
    view: View,
    table: Table,
    /// The columns of the most recent CSV header.
    heading: Vec<&'static str>,
    /// The names that `| columns` chose. If it is empty, all columns are printed.
    columns: Vec<String>,
    /// Formatted text that has not been written yet.
    text: String,
    printed_at: Instant,
    clock: fn() -> Time,
    destination: Destination,
    screen: Screen,
    /// Whether the output may reach a terminal, directly or through a program, and must therefore
    /// be escaped.
    needs_escaping: bool,
    /// The most recently printed CID, which becomes the variable `$_`.
    pub(crate) last_cid: Option<String>,
    /// The CIDs collected for `| each`, or `None` if the pipeline has no `each` stage.
    pub(crate) collected: Option<Vec<String>>,
    /// The error that stopped the pipeline.
    failure: Option<String>,
    /// Number of items that passed all stages and were printed.
    pub(crate) n_printed: u64,
    /// Whether the command writes. It then continues when `| head` or a program accepts no more
    /// output.
    pub(crate) is_write: bool,
    /// Whether `each` runs a command that removes the printed pins.
    pub(crate) feeds_removal: bool,
    /// Whether the output lacks the response of a member.
    pub(crate) has_silent_member: bool,
}

/// Arguments for [`Pipe::new`].
pub(crate) struct PipeArgs<'a> {
    pub(crate) stages: &'a [Vec<Word>],
    pub(crate) program: Option<&'a str>,
    pub(crate) redirect: Option<&'a Redirect>,
    pub(crate) delivery: Delivery,
    pub(crate) format: Format,
    pub(crate) view: View,
    pub(crate) screen: &'a Screen,
    /// Returns the current time. Relative times are computed from the first output, not from the
    /// command's start.
    pub(crate) clock: fn() -> Time,
}

impl Pipe {
    /// Parses the stages, and checks that the output file can be written.
    pub(crate) fn new(args: PipeArgs<'_>) -> Result<Self, CommandError> {
        let PipeArgs {
            stages,
            program,
            redirect,
            delivery,
            format,
            mut view,
            screen,
            clock,
        } = args;
        let plan = Plan::parse(stages, format).map_err(CommandError::Usage)?;

        if program.is_some() || redirect.is_some() {
            view = View {
                width: None,
                colour: false,
                ..view
            };
        }
        let destination =
            Destination::new(program, redirect, delivery).map_err(CommandError::Message)?;

        Ok(Self {
            stages: plan.stages,
            format: plan.format,
            view,
            table: Table::default(),
            heading: Vec::new(),
            columns: plan.columns,
            screen: screen.clone(),
            text: String::new(),
            printed_at: Instant::now(),
            clock,
            needs_escaping: screen.is_terminal && redirect.is_none(),
            destination,
            last_cid: None,
            collected: plan.has_each.then(Vec::new),
            failure: None,
            n_printed: 0,
            is_write: false,
            feeds_removal: false,
            has_silent_member: false,
        })
    }

    /// Sends plain text through the pipeline, one item per line. Returns `false` if no more output
    /// is accepted.
    pub(crate) fn print_line(&mut self, text: &str) -> bool {
        text.lines().all(|line| {
            self.take(Answer {
                text: format!("{line}\n"),
                ..Answer::default()
            })
        })
    }

    /// Prints a remark below a table, but only if the table goes directly to a terminal.
    pub(crate) fn note(&mut self, text: &str) {
        if self.is_terminal_table() && self.collected.is_none() {
            self.table.flush(&self.view, &mut self.text);
            self.text
                .push_str(&Tone::Faint.paint(&clean(text), self.view.colour));
            self.text.push('\n');
        }
    }

    /// Prints a warning below a table on a terminal, and otherwise on standard error.
    pub(crate) fn warn(&mut self, text: &str) {
        if self.is_terminal_table() && self.collected.is_none() {
            self.print_line(text);
        } else {
            self.idle();
            self.screen.print_error(text);
        }
    }

    /// Returns the output format.
    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Returns whether the user chose the columns.
    pub(crate) fn has_columns(&self) -> bool {
        !self.columns.is_empty()
    }

    /// Prints a preformatted, possibly coloured report about `cid`. Returns `false` if no more
    /// output is accepted.
    pub(crate) fn page(&mut self, text: &str, cid: Cid) -> bool {
        self.table.flush(&self.view, &mut self.text);
        let is_open = if self.stages.is_empty() {
            self.text.push_str(text);
            self.print()
        } else {
            self.print_line(text)
        };

        self.last_cid = Some(cid.to_string());
        is_open
    }

    /// Returns whether the pipeline has stages such as `sort` or `head`. If so, preformatted text
    /// must not be coloured or wrapped.
    pub(crate) fn has_stages(&self) -> bool {
        !self.stages.is_empty()
    }

    /// Returns the display settings of the pipeline's destination.
    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    /// Returns whether the pipeline accepts a preformatted report, which has lines but no fields.
    pub(crate) fn accepts_reports(&self) -> bool {
        let needs_fields = self
            .stages
            .iter()
            .any(|stage| matches!(stage, Stage::Sort { .. }));
        self.format == Format::Table
            && !needs_fields
            && !self.has_columns()
            && self.collected.is_none()
    }

    /// Returns whether a stage sorts by one of these fields.
    pub(crate) fn sorts_by_any(&self, fields: &[&str]) -> bool {
        self.stages.iter().any(
            |stage| matches!(stage, Stage::Sort { field, .. } if fields.contains(&field.as_str())),
        )
    }

    /// Returns whether tables go directly to a terminal, without any stage, file or program in
    /// between.
    pub(crate) fn is_terminal_table(&self) -> bool {
        self.view.is_terminal() && self.format == Format::Table && self.stages.is_empty()
    }

    /// Ends the output of a command that failed. Partial results are printed, but no file is
    /// changed and no program is started.
    pub(crate) fn abort(mut self) {
        if !self.destination.takes_partial_output() {
            return;
        }

        // The count of an incomplete list would look like a result.
        let has_count = self
            .stages
            .iter()
            .any(|stage| matches!(stage, Stage::Count(_)));
        if has_count {
            self.stages.clear();
        }
        // The command's own error is reported instead of this one.
        let _ = self.finish();
    }

    /// Flushes all stages and closes the destination. Returns the last printed CID and the CIDs
    /// collected for `each`.
    pub(crate) fn finish(mut self) -> Result<(Option<String>, Vec<String>), String> {
        for at in 0..self.stages.len() {
            let buffered: Vec<Answer> = match &mut self.stages[at] {
                Stage::Head(_) | Stage::Grep(..) => continue,
                Stage::Tail(_, buffered) => buffered.drain(..).collect(),
                Stage::Count(n) => {
                    let rows = Rows::one(&CARD, vec![Cell::text("count"), Cell::number(*n)]);
                    let text = format!("{n}\n");
                    let json = n.to_string();
                    // The result of `| count` is printed as a bare number, except in CSV, where it
                    // is a table row.
                    let rows = (self.format == Format::Csv).then_some(rows);
                    vec![Answer { rows, text, json }]
                }
                Stage::Sort {
                    buffered,
                    is_descending,
                    ..
                } => {
                    sort(buffered, *is_descending);
                    buffered.drain(..).map(|(_, answer)| answer).collect()
                }
            };
            if !buffered.into_iter().all(|answer| self.pass(at + 1, answer)) {
                break;
            }
        }

        if self.failure.is_none() {
            self.idle();
        }
        if let Some(failure) = self.failure {
            return Err(failure);
        }

        self.destination.commit(&self.screen)?;
        Ok((self.last_cid, self.collected.unwrap_or_default()))
    }

    /// Sends an item through the stages, starting at index `from`. Returns `false` if no more items
    /// are accepted.
    fn pass(&mut self, from: usize, answer: Answer) -> bool {
        let Some(stage) = self.stages.get_mut(from) else {
            return self.emit(answer);
        };

        match stage {
            Stage::Head(0) => false,
            Stage::Head(left) => {
                *left -= 1;
                let is_last = *left == 0;
                self.pass(from + 1, answer) && !is_last
            }
            Stage::Tail(n, buffered) => {
                buffered.push_back(answer);
                if buffered.len() > *n {
                    buffered.pop_front();
                }
                true
            }
            Stage::Grep(expression, inverted) => {
                let is_found = item_matches(&answer, expression, &self.view);
                if is_found == *inverted {
                    return true;
                }

                if is_found
                    && self.feeds_removal
                    && let Some(rows) = &answer.rows
                    && let Err(refusal) = removal::check_grep(rows, expression, &self.view)
                {
                    return self.fail(refusal);
                }
                self.pass(from + 1, answer)
            }
            Stage::Count(n) => {
                *n += 1;
                true
            }
            Stage::Sort {
                field,
                is_descending,
                buffered,
                head_limit,
            } => {
                let Some(key) = key(&answer, field) else {
                    let failure = no_such_field(field, answer.rows);
                    return self.fail(failure);
                };

                buffered.push((key, answer));
                if buffered.len() > MAX_BUFFERED && head_limit.is_none() {
                    return self.fail(format!(
                        "sort: more than {MAX_BUFFERED} results; add | head N after sort to keep \
                         only the first N"
                    ));
                }

                // Items beyond the limit are dropped in batches, so that sorting is rare.
                let limit = head_limit.unwrap_or(MAX_BUFFERED);
                if buffered.len() > limit.saturating_mul(2).max(1000) {
                    sort(buffered, *is_descending);
                    buffered.truncate(limit);
                }
                true
            }
        }
    }

    /// Stops the pipeline with an error. Returns `false`, because no more items are accepted.
    fn fail(&mut self, failure: String) -> bool {
        self.failure = Some(failure);
        false
    }

    /// Handles an item that has passed all stages: prints it, or collects its CID for `each`.
    fn emit(&mut self, answer: Answer) -> bool {
        let cid = answer.rows.as_ref().and_then(|rows| {
            rows.rows.iter().flatten().find_map(|cell| match cell {
                Cell::Cid(cid) => Some(cid.to_string()),
                _ => None,
            })
        });

        if let Some(collected) = &mut self.collected {
            if collected.len() >= MAX_BUFFERED {
                return self.fail(format!(
                    "each: more than {MAX_BUFFERED} CIDs; add | head N before each to use fewer"
                ));
            }
            collected.extend(cid);
            return true;
        }

        if cid.is_some() {
            self.last_cid = cid;
        }
        if self.n_printed == 0 {
            self.view.now = (self.clock)();
        }
        self.n_printed += 1;

        let rows = match select(answer.rows, &self.columns) {
            Ok(rows) => rows,
            Err(failure) => return self.fail(failure),
        };
        match (self.format, rows) {
            (Format::Table, Some(rows)) => self.table.take(rows, &self.view, &mut self.text),
            (Format::Csv, rows) => self.csv(rows, &answer.text),
            (Format::Json, _) if !answer.json.is_empty() => self.json(&answer.json),
            (Format::Json, _) => self.json(&quoted(answer.text.trim_end_matches('\n'))),
            (Format::Table | Format::Ctl, _) => {
                self.table.flush(&self.view, &mut self.text);
                for line in answer.text.lines() {
                    self.push_line(line, "\n");
                }
            }
        }

        if self.text.len() >= CHUNK_BYTES || self.printed_at.elapsed() >= FLUSH_INTERVAL {
            return self.print();
        }
        true
    }

    /// Appends a line with the given line end, escaped if it may reach a terminal.
    fn push_line(&mut self, line: &str, end: &str) {
        if self.needs_escaping {
            self.text.push_str(&clean(line));
        } else {
            self.text.push_str(line);
        }
        self.text.push_str(end);
    }

    fn json(&mut self, document: &str) {
        if self.needs_escaping && clean(document) != document {
            // Replace unsafe characters with JSON escapes, so that the document keeps its meaning.
            for c in document.chars() {
                let is_unsafe = clean(c.encode_utf8(&mut [0; 4])).len() > c.len_utf8();
                if is_unsafe {
                    for unit in c.encode_utf16(&mut [0; 2]) {
                        self.text.push_str(&format!("\\u{unit:04x}"));
                    }
                } else {
                    self.text.push(c);
                }
            }
        } else {
            self.text.push_str(document);
        }
        self.text.push('\n');
    }

    fn csv(&mut self, rows: Option<Selection>, text: &str) {
        let Some(rows) = rows else {
            for line in text.lines() {
                self.push_line(&field(line), "\r\n");
            }
            return;
        };

        if rows.columns != self.heading {
            self.heading.clone_from(&rows.columns);
            self.text.push_str(&rows.columns.join(","));
            self.text.push_str("\r\n");
        }

        for row in &rows.rows {
            let cells: Vec<String> = row.iter().map(Cell::plain).collect();
            self.push_line(&record(&cells), "\r\n");
        }
    }

    /// Returns whether the command continues although its output is closed.
    fn discards_output(&self) -> bool {
        self.is_write && self.failure.is_none()
    }

    fn print(&mut self) -> bool {
        self.printed_at = Instant::now();
        let text = std::mem::take(&mut self.text);
        if text.is_empty() {
            return true;
        }

        let written = self.destination.write(&self.screen, &text);
        written.unwrap_or_else(|failure| self.fail(failure))
    }
}

impl Sink for Pipe {
    fn wants(&self) -> Wants {
        Wants {
            text: self.format == Format::Ctl,
            json: self.format == Format::Json,
            cards: self.is_terminal_table() && !self.has_columns() && self.collected.is_none(),
        }
    }

    fn shows_labels(&self) -> bool {
        self.format == Format::Table
    }

    fn take_bytes(&mut self, bytes: &[u8]) -> Option<bool> {
        let is_shown =
            self.screen.is_terminal && matches!(self.destination, Destination::Screen(_));
        if is_shown || self.has_stages() || self.collected.is_some() {
            return None;
        }

        let written = self.destination.write_bytes(&self.screen, bytes);
        Some(written.unwrap_or_else(|failure| self.fail(failure)))
    }

    fn take(&mut self, answer: Answer) -> bool {
        let is_one = match &answer.rows {
            Some(rows) => rows.n_shared > 0 || rows.rows.len() < 2 || self.stages.is_empty(),
            None => true,
        };
        if is_one || !matches!(self.format, Format::Table | Format::Csv) {
            return self.pass(0, answer) || self.discards_output();
        }

        // Split an output item with several table rows into one item per row, so that pipeline
        // stages filter and sort each row separately.
        let Some(Rows { columns, rows, .. }) = answer.rows else {
            return true;
        };
        let is_open = rows.into_iter().all(|row| {
            let rows = Some(Rows::one(columns, row));
            self.pass(
                0,
                Answer {
                    rows,
                    ..Answer::default()
                },
            )
        });
        is_open || self.discards_output()
    }

    fn wants_progress(&self) -> bool {
        matches!(self.destination, Destination::Screen(_)) && self.screen.is_full_terminal()
    }

    fn show_progress(&mut self, bar: &ProgressBar) {
        if matches!(self.destination, Destination::Screen(_)) {
            self.screen.show_progress(bar);
        }
    }

    fn note_silent_member(&mut self) {
        self.has_silent_member = true;
    }

    fn note(&mut self, text: &str) {
        self.screen.print_error(text);
    }

    fn idle(&mut self) -> bool {
        self.table.flush(&self.view, &mut self.text);
        self.print() || self.discards_output()
    }
}

fn quoted(text: &str) -> String {
    serde_json::Value::String(text.to_owned()).to_string()
}

fn item_matches(answer: &Answer, expression: &Regex, view: &View) -> bool {
    match &answer.rows {
        None => expression.is_match(&answer.text),
        Some(rows) => rows.rows.iter().flatten().any(|cell| {
            expression.is_match(&cell.plain())
                || (matches!(cell, Cell::Peer(_) | Cell::Peers(_))
                    && expression.is_match(&view.cell(cell)))
        }),
    }
}

/// Returns the error for sorting an item with these `rows` by a `field` that they lack.
fn no_such_field(field: &str, rows: Option<Rows>) -> String {
    let known = rows.map(|rows| rows.columns.join(", ")).unwrap_or_default();
    if known.is_empty() {
        return "sort: these lines have no fields".to_owned();
    }

    format!(
        "sort: there is no field \"{}\"; choose from {known}",
        excerpt(field, 40)
    )
}

fn key(answer: &Answer, field: &str) -> Option<Cell> {
    let rows = answer.rows.as_ref()?;
    let at = position(rows.columns, field)?;
    let cell = rows.rows.first().and_then(|row| row.get(at));
    Some(cell.cloned().unwrap_or(Cell::Empty))
}

fn sort(buffered: &mut [(Cell, Answer)], is_descending: bool) {
    buffered.sort_by(|(a, _), (b, _)| {
        // Empty cells sort last in descending order too.
        let has_values = *a != Cell::Empty && *b != Cell::Empty;
        if is_descending && has_values {
            b.order(a)
        } else {
            a.order(b)
        }
    });
}

/// Parses a pipeline stage.
fn stage(words: &[String]) -> Result<Stage, String> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let number = |name: &str, text: &str| {
        let number = text.trim_start_matches('-').parse::<usize>();
        number.map_err(|_| format!("{name}: \"{}\" is not a number", excerpt(text, 40)))
    };
    let pattern = |text| expression(text).map_err(|error| error.to_string());

    match words[..] {
        ["head"] => Ok(Stage::Head(10)),
        ["head", n] | ["head", "-n", n] => number("head", n).map(Stage::Head),
        ["tail"] => Ok(Stage::Tail(10, VecDeque::new())),
        ["tail", n] | ["tail", "-n", n] => match number("tail", n)? {
            n if n > MAX_BUFFERED => Err(format!("tail: {n} is more than {MAX_BUFFERED}")),
            n => Ok(Stage::Tail(n, VecDeque::new())),
        },
        ["grep", "-v", text] => Ok(Stage::Grep(Box::new(pattern(text)?), true)),
        ["grep", text] => Ok(Stage::Grep(Box::new(pattern(text)?), false)),
        ["count"] => Ok(Stage::Count(0)),
        ["sort", field] => Ok(sorting(field, false)),
        ["sort", field, "desc"] => Ok(sorting(field, true)),
        ["sort", field, "asc"] => Ok(sorting(field, false)),
        [name, ..] => match STAGES.iter().find(|(known, ..)| *known == name) {
            Some((name, usage, _)) => Err(format!("usage: | {name} {usage}")),
            None => Err(format!(
                "there is no | {}; choose from {}",
                excerpt(name, 40),
                STAGES.map(|(name, ..)| name).join(", ")
            )),
        },
        [] => Err("nothing follows |".to_owned()),
    }
}

fn sorting(field: &str, is_descending: bool) -> Stage {
    Stage::Sort {
        field: field.to_owned(),
        is_descending,
        buffered: Vec::new(),
        head_limit: None,
    }
}

/// A text that is no regular expression.
#[derive(Debug, thiserror::Error)]
#[error("\"{}\" is not a valid regular expression: {cause}", excerpt(.text, 60))]
pub(crate) struct InvalidPattern {
    text: String,
    cause: String,
}

/// Compiles a regular expression. It is case-sensitive only if it contains an upper-case letter.
pub(crate) fn expression(text: &str) -> Result<Regex, InvalidPattern> {
    RegexBuilder::new(text)
        .case_insensitive(!text.contains(char::is_uppercase))
        .size_limit(MAX_REGEX_BYTES)
        .build()
        .map_err(|error| {
            // The lines before the last one repeat the pattern, and point into it.
            let report = error.to_string();
            let cause = report.lines().last().unwrap_or_default();
            InvalidPattern {
                text: text.to_owned(),
                cause: cause.trim_start_matches("error: ").to_owned(),
            }
        })
}

//! Command output as rows of typed cells, which the shell can sort, search and render as tables.

use std::cmp::Ordering;

use args::exit;
use cluster_types::go::time::Time;
use cluster_types::{Cid, PeerId, TrackerStatus};
use indicatif::ProgressBar;

use crate::escape::clean;

/// A typed value in a table row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cell {
    /// A table cell whose value is absent or unknown.
    Empty,
    /// A table cell with untrusted text that has not been escaped yet.
    Text(String),
    /// A table cell with a CID.
    Cid(Cid),
    /// A peer, displayed by name if its name is known.
    Peer(PeerId),
    /// A list of peers, each displayed like [`Cell::Peer`].
    Peers(Vec<PeerId>),
    /// A peer ID that is never replaced by the peer's name.
    Id(PeerId),
    /// A table cell with a timestamp.
    Time(Time),
    /// A table cell with a size in bytes.
    Bytes(u64),
    /// A table cell with an integer.
    Number(i64),
    /// A table cell with the status of a pin, such as `pinned` or `pin_error`.
    State(TrackerStatus),
}

impl Cell {
    /// Returns a text cell, or [`Cell::Empty`] if the text is empty.
    pub fn text(text: impl Into<String>) -> Self {
        let text = text.into();
        if text.is_empty() {
            Self::Empty
        } else {
            Self::Text(text)
        }
    }

    /// Returns a cell with an error message, shortened by [`essence`].
    pub fn error(text: &str) -> Self {
        Self::text(essence(text))
    }

    /// Returns a timestamp cell, or [`Cell::Empty`] for Go's zero time.
    pub fn time(time: Time) -> Self {
        if time.is_zero() {
            Self::Empty
        } else {
            Self::Time(time)
        }
    }

    /// Like [`Self::time`], in the local time zone, in which `--at` reads a time without a zone.
    pub(crate) fn local_time(time: Time) -> Self {
        Self::time(time.local())
    }

    /// Returns an integer cell. A number that does not fit becomes `i64::MAX`.
    pub fn number(number: impl TryInto<i64>) -> Self {
        Self::Number(number.try_into().unwrap_or(i64::MAX))
    }

    /// Compares two cells for sorting. Times, sizes and numbers compare by value, other cells as
    /// text, and empty cells sort last.
    pub fn order(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Empty, Self::Empty) => Ordering::Equal,
            (Self::Empty, _) => Ordering::Greater,
            (_, Self::Empty) => Ordering::Less,
            (Self::Time(a), Self::Time(b)) => a.unix_nanos().cmp(&b.unix_nanos()),
            (Self::Bytes(a), Self::Bytes(b)) => a.cmp(b),
            (Self::Number(a), Self::Number(b)) => a.cmp(b),
            (a, b) => a.plain().cmp(&b.plain()),
        }
    }

    /// Returns the full, unescaped value as text, for files, other programs and searches.
    pub fn plain(&self) -> String {
        match self {
            Self::Empty => String::new(),
            Self::Text(text) => text.clone(),
            Self::Cid(cid) => cid.to_string(),
            Self::Peer(peer) | Self::Id(peer) => peer.to_string(),
            Self::Peers(peers) => peers
                .iter()
                .map(PeerId::to_string)
                .collect::<Vec<_>>()
                .join(" "),
            Self::Time(time) => time.to_string(),
            Self::Bytes(bytes) => bytes.to_string(),
            Self::Number(number) => number.to_string(),
            Self::State(status) => status.to_string(),
        }
    }
}

/// Reduces an error message to its cause: joins its lines and removes quoted requests such as
/// `Post "http://…": `.
pub fn essence(error: &str) -> String {
    let mut text = error.split_whitespace().collect::<Vec<_>>().join(" ");
    for method in ["Get", "Post", "Put", "Delete"] {
        while let Some(start) = text.find(&format!("{method} \"")) {
            let Some(end) = text[start..].find("\": ") else {
                break;
            };
            text.replace_range(start..start + end + 3, "");
        }
    }

    text
}

/// The table rows of one output item, with their column names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rows {
    /// The names of the table's columns.
    pub columns: &'static [&'static str],
    /// The rows, each with one cell per column.
    pub rows: Vec<Vec<Cell>>,
    /// Number of leading columns that have the same value in every row. On a terminal, these values
    /// are printed only once.
    pub n_shared: usize,
}

impl Rows {
    /// Creates rows in which every cell is printed, even if it repeats the cell above.
    pub fn new(columns: &'static [&'static str], rows: Vec<Vec<Cell>>) -> Self {
        Self {
            columns,
            rows,
            n_shared: 0,
        }
    }

    /// Creates a table with a single row.
    pub fn one(columns: &'static [&'static str], row: Vec<Cell>) -> Self {
        Self::new(columns, vec![row])
    }

    /// Creates a card, which displays one object as a list of field names and values. Empty fields
    /// are omitted.
    pub fn card(fields: Vec<(&'static str, Cell)>) -> Self {
        let rows = fields
            .into_iter()
            .filter(|(_, value)| *value != Cell::Empty)
            .map(|(name, value)| vec![Cell::Text(name.into()), value])
            .collect();
        Self::new(&CARD, rows)
    }
}

/// The column names of [`Rows::card`]. Tables print no header for them.
pub const CARD: [&str; 2] = ["field", "value"];

/// One item of a command's output, in the representations that the [`Sink`] requested.
#[derive(Debug, Clone, Default)]
pub struct Answer {
    /// The item as table rows, or `None` if the item is plain text.
    pub rows: Option<Rows>,
    /// The output item in the text format of `ipfs-cluster-ctl`.
    pub text: String,
    /// The output item as the JSON that the REST API sends.
    pub json: String,
}

/// The output formats that a [`Sink`] needs for each item in addition to table rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Wants {
    /// Whether [`Answer::text`] is needed.
    pub text: bool,
    /// Whether [`Answer::json`] is needed.
    pub json: bool,
    /// Whether a single object may be displayed as a list of field names and values (see
    /// [`Rows::card`]).
    pub cards: bool,
}

/// A consumer of a command's output items.
pub trait Sink: Send {
    /// Returns the formats, such as text or JSON, in which the sink needs each output item.
    fn wants(&self) -> Wants;
    /// Returns whether a file name stands in for the blank name of a pin, which suits only output
    /// that people read.
    fn shows_labels(&self) -> bool {
        let wants = self.wants();
        !wants.text && !wants.json
    }
    /// Consumes one output item. Returns `false` if the sink accepts no more items.
    fn take(&mut self, answer: Answer) -> bool;
    /// Consumes bytes unchanged, and returns whether the sink accepts more. Returns `None` if the
    /// sink needs text items.
    fn take_bytes(&mut self, _bytes: &[u8]) -> Option<bool> {
        None
    }
    /// Flushes buffered output because no item has arrived for a while. Returns `false` if the sink
    /// is closed.
    fn idle(&mut self) -> bool;
    /// Returns whether the output goes to a terminal that can display a progress bar.
    fn wants_progress(&self) -> bool;
    /// Keeps a progress bar below the printed output.
    fn show_progress(&mut self, bar: &ProgressBar);
    /// Learns that the output lacks the response of a member.
    fn note_silent_member(&mut self) {}
    /// Prints a remark for the user that is not part of the command's output.
    fn note(&mut self, text: &str) {
        exit::print_error(&format!("{}\n", clean(text)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_shown_without_the_request_they_quote() {
        let text = "could not list: Post \"http://127.0.0.1:5001/api/v0/id\": dial tcp 127.0.0.1:5001:\n  refused";
        assert_eq!(
            essence(text),
            "could not list: dial tcp 127.0.0.1:5001: refused"
        );
        assert_eq!(essence("Get \"open"), "Get \"open");
    }
}

//! Answers as the shell handles them: rows of typed cells, which can be sorted, searched and drawn.

use std::cmp::Ordering;

use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, PeerId, TrackerStatus};
use indicatif::ProgressBar;

use crate::cli::exit;
use crate::escape::clean;

/// One value of a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cell {
    /// Nothing, or not known.
    Empty,
    /// Any text, as a peer sent it.
    Text(String),
    /// Content.
    Cid(Cid),
    /// A peer, shown by its name where that is known.
    Peer(PeerId),
    /// Several peers, shown as the first.
    Peers(Vec<PeerId>),
    /// A peer's id, which is never replaced by a name.
    Id(PeerId),
    /// A moment.
    Time(Time),
    /// A size.
    Bytes(u64),
    /// A number.
    Number(i64),
    /// Where a pin stands.
    State(TrackerStatus),
}

impl Cell {
    /// A text, or nothing where it is empty.
    pub fn text(text: impl Into<String>) -> Self {
        let text = text.into();
        if text.is_empty() { Self::Empty } else { Self::Text(text) }
    }

    /// An error for people: see [`essence`].
    pub fn error(text: &str) -> Self {
        Self::text(essence(text))
    }

    /// A moment, or nothing where it is Go's zero.
    pub fn time(time: Time) -> Self {
        if time.is_zero() { Self::Empty } else { Self::Time(time) }
    }

    /// A number of any size.
    pub fn number(number: impl TryInto<i64>) -> Self {
        Self::Number(number.try_into().unwrap_or(i64::MAX))
    }

    /// The order in which rows are sorted: by value where kinds agree, empty ones last.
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

    /// The value in full, for files, programs and searches.
    pub fn plain(&self) -> String {
        match self {
            Self::Empty => String::new(),
            Self::Text(text) => text.clone(),
            Self::Cid(cid) => cid.to_string(),
            Self::Peer(peer) | Self::Id(peer) => peer.to_string(),
            Self::Peers(peers) => peers.iter().map(PeerId::to_string).collect::<Vec<_>>().join(" "),
            Self::Time(time) => time.to_string(),
            Self::Bytes(bytes) => bytes.to_string(),
            Self::Number(number) => number.to_string(),
            Self::State(status) => status.to_string(),
        }
    }
}

/// An error in one line and without the requests that it quotes, `Post "http://…": `: what is left is the reason.
pub fn essence(error: &str) -> String {
    let mut text = error.split_whitespace().collect::<Vec<_>>().join(" ");
    for method in ["Get", "Post", "Put", "Delete"] {
        while let Some(start) = text.find(&format!("{method} \"")) {
            let Some(end) = text[start..].find("\": ") else { break };
            text.replace_range(start..start + end + 3, "");
        }
    }
    text
}

/// One answer as rows under named columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rows {
    /// The names of the columns.
    pub columns: &'static [&'static str],
    /// As many cells a row as there are columns.
    pub rows: Vec<Vec<Cell>>,
    /// Columns at the left with the same value in every row; a table shows them once.
    pub n_shared: usize,
}

impl Rows {
    /// Rows that share nothing.
    pub fn new(columns: &'static [&'static str], rows: Vec<Vec<Cell>>) -> Self {
        Self { columns, rows, n_shared: 0 }
    }

    /// One row.
    pub fn one(columns: &'static [&'static str], row: Vec<Cell>) -> Self {
        Self::new(columns, vec![row])
    }

    /// Names and values of a thing that is shown alone; those without a value are left out.
    pub fn card(fields: Vec<(&'static str, Cell)>) -> Self {
        let given = fields.into_iter().filter(|(_, value)| *value != Cell::Empty);
        Self::new(&CARD, given.map(|(name, value)| vec![Cell::Text(name.into()), value]).collect())
    }
}

/// The columns of [`Rows::card`], which have no heading.
pub const CARD: [&str; 2] = ["field", "value"];

/// One answer in the forms that were requested.
#[derive(Debug, Clone, Default)]
pub struct Answer {
    /// Typed values; `None` is an answer that is text.
    pub rows: Option<Rows>,
    /// As ctl prints it.
    pub text: String,
    /// As the REST API sends it.
    pub json: String,
}

/// Forms besides rows that a reader needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Wants {
    /// [`Answer::text`]
    pub text: bool,
    /// [`Answer::json`]
    pub json: bool,
    /// Whether a thing that comes alone may be shown as a card.
    pub cards: bool,
}

/// Takes answers one by one.
pub trait Sink: Send {
    /// What to bring.
    fn wants(&self) -> Wants;
    /// Takes an answer; `false` is a reader that wants no more.
    fn take(&mut self, answer: Answer) -> bool;
    /// Nothing came for a moment: what is buffered should be shown.
    fn idle(&mut self) -> bool;
    /// Whether a person watches.
    fn wants_progress(&self) -> bool;
    /// A bar that stands below what is printed.
    fn show_progress(&mut self, bar: &ProgressBar);
    /// A line for people that is no answer.
    fn note(&mut self, text: &str) {
        exit::print_error(&format!("{}\n", clean(text)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_shown_without_the_request_they_quote() {
        let text =
            "could not list: Post \"http://127.0.0.1:5001/api/v0/id\": dial tcp 127.0.0.1:5001:\n  refused";
        assert_eq!(essence(text), "could not list: dial tcp 127.0.0.1:5001: refused");
        assert_eq!(essence("Get \"open"), "Get \"open");
    }
}

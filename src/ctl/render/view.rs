//! Formats values for display: relative times, sizes with units, peers by name, and colours for
//! statuses.
//!
//! All untrusted text passes through [`clean`], so control characters, escape sequences and
//! bidirectional overrides never reach a terminal.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::Arc;

use cluster_types::PeerId;
use cluster_types::go::size;
use cluster_types::go::time::Time;
use cluster_types::values::{format_duration, format_size};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

use super::colour::Tone;
use crate::answer::Cell;
use crate::escape::clean;

/// Terminal width to assume if it cannot be detected.
const DEFAULT_COLUMNS: usize = 80;

/// The range to which the terminal width is clamped for table layout.
const COLUMNS: std::ops::RangeInclusive<usize> = 20..=1000;

/// Peer names by peer ID.
pub type Names = Arc<HashMap<PeerId, String>>;

/// Settings that determine how values are displayed.
#[derive(Debug, Clone)]
pub struct View {
    /// The terminal width, or `None` for a file or program, in which case nothing is shortened.
    pub width: Option<usize>,
    /// Whether statuses are coloured.
    pub colour: bool,
    /// Whether times are displayed as dates instead of relative to now.
    pub absolute: bool,
    /// Whether advice may use the shell's variable `$_`.
    pub has_variables: bool,
    /// The names by which peers are displayed.
    pub names: Names,
    /// The time from which relative times are computed.
    pub now: Time,
}

/// Returns the width of the terminal.
pub fn terminal_columns() -> usize {
    match crossterm::terminal::size() {
        Ok((columns @ 1.., _)) => usize::from(columns).clamp(*COLUMNS.start(), *COLUMNS.end()),
        _ => DEFAULT_COLUMNS,
    }
}

/// Formats a size. People get the decimal units in which limits are set, and scripts binary ones.
pub(crate) fn size(n_bytes: u64, is_for_person: bool) -> String {
    if is_for_person {
        size::bytes(n_bytes)
    } else {
        format_size(n_bytes)
    }
}

/// Escapes text and truncates it to `max` columns, for quoting in an error message.
pub fn excerpt(text: &str, max: usize) -> String {
    // Cut the text before escaping it, so that the cost does not depend on the input's length.
    let end = text
        .char_indices()
        .nth(max + 1)
        .map_or(text.len(), |(at, _)| at);
    truncate(&clean(&text[..end]), max)
}

/// Returns the display width of text in terminal columns.
pub fn width(text: &str) -> usize {
    text.width()
}

/// Truncates text to `max` columns, ending it with `…` if anything was removed.
pub fn truncate(text: &str, max: usize) -> String {
    if width(text) <= max {
        return text.to_owned();
    }

    let mut out = String::new();
    let mut used = 1;
    for c in text.chars() {
        used += c.width().unwrap_or(0);
        if used > max {
            break;
        }
        out.push(c);
    }

    if max > 0 {
        out.push('…');
    }
    out
}

/// Shortens an ID by replacing its middle with `…`, because users compare IDs by their ends.
pub fn truncate_middle(text: &str, max: usize) -> String {
    let n = text.chars().count();
    if n <= max || max < 5 {
        return truncate(text, max);
    }

    let n_left = (max - 1).div_ceil(2);
    let n_right = max - 1 - n_left;
    let left: String = text.chars().take(n_left).collect();
    let right: String = text.chars().skip(n - n_right).collect();
    format!("{left}…{right}")
}

/// Formats a time relative to `now`, for example `3 m ago` or `in 2 h`.
pub fn relative(now: Time, then: Time) -> String {
    let seconds = now.unix().saturating_sub(then.unix());
    let text = format_duration(seconds.unsigned_abs());
    match seconds {
        0 => "now".into(),
        1.. => format!("{text} ago"),
        _ => format!("in {text}"),
    }
}

/// Formats a time as `2026-05-11 10:20:30`, in its own time zone.
pub(crate) fn date(time: Time) -> String {
    let text = time.to_string();
    match (text.get(..10), text.get(11..19)) {
        (Some(date), Some(time)) => format!("{date} {time}"),
        _ => text,
    }
}

impl View {
    /// Returns whether the output goes to a terminal.
    pub fn is_terminal(&self) -> bool {
        self.width.is_some()
    }

    /// Formats a time, relative to now on a terminal unless absolute times are enabled.
    pub(crate) fn time(&self, time: Time) -> String {
        if self.absolute || !self.is_terminal() {
            date(time)
        } else {
            relative(self.now, time)
        }
    }

    pub(crate) fn size(&self, n_bytes: u64) -> String {
        size(n_bytes, self.is_terminal())
    }

    /// Formats a peer by its name, or by its ID if the name is unknown.
    pub fn peer(&self, peer: &PeerId) -> String {
        match self.names.get(peer) {
            Some(name) => clean(name).into_owned(),
            None if self.is_terminal() => truncate_middle(&peer.to_string(), 13),
            None => peer.to_string(),
        }
    }

    /// Formats a cell as escaped text, without fitting it to a column.
    pub fn cell(&self, cell: &Cell) -> String {
        match cell {
            Cell::Text(text) => clean(text).into_owned(),
            Cell::Peer(peer) => self.peer(peer),
            Cell::Peers(peers) => {
                let mut text = String::new();
                for (n, peer) in peers.iter().enumerate() {
                    let _ = write!(text, "{}{}", if n == 0 { "" } else { " " }, self.peer(peer));
                }
                text
            }
            Cell::Time(time) => self.time(*time),
            Cell::Bytes(bytes) => self.size(*bytes),
            other => other.plain(),
        }
    }

    /// Returns the colour of a table cell. Only pin statuses are coloured.
    pub(crate) fn tone(cell: &Cell) -> Tone {
        match cell {
            Cell::State(status) => Tone::of(*status),
            _ => Tone::Plain,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;

    #[test]
    fn untrusted_text_cannot_control_the_terminal() {
        let bad = "a\x1b[31mb\u{9b}2Jc\u{202e}d\x07\r\n\te\x7f\u{200b}";
        let shown = clean(bad);
        assert_eq!(
            shown,
            r"a\u{1b}[31mb\u{9b}2Jc\u{202e}d\u{7}\r\n\te\u{7f}\u{200b}"
        );
        assert!(matches!(clean("grün 日本 → ok"), Cow::Borrowed(_)));
        assert_eq!(
            excerpt(&format!("x{}", "\x1b".repeat(1_000_000)), 12),
            r"x\u{1b}\u{1…"
        );
    }

    #[test]
    fn text_is_truncated_by_display_width() {
        assert_eq!(truncate("日本語", 5), "日本…");
        assert_eq!(truncate("abc", 3), "abc");
        assert_eq!(truncate("abc", 0), "");
        assert_eq!(
            truncate_middle("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN", 13),
            "QmZULk…FLiXEN"
        );
    }

    #[test]
    fn relative_times_use_one_unit() {
        let now = Time::from_unix(1_000_000, 0);
        for (seconds, expected) in [
            (0, "now"),
            (-59, "59 s ago"),
            (-180, "3 m ago"),
            (7200, "in 2 h"),
            (-86_400 * 3, "3 d ago"),
            (86_400 * 800, "in 2 y"),
        ] {
            assert_eq!(
                relative(now, Time::from_unix(1_000_000 + seconds, 0)),
                expected
            );
        }
    }
}

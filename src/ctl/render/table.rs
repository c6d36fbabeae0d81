//! Renders streamed rows as a table that fits the terminal.
//!
//! The first rows determine the column widths. They are buffered until there are enough of them or
//! the stream is idle. On a terminal, IDs are shortened in the middle and other text at the end.
//! Output to a file or pipe is never shortened.

use std::fmt::Write as _;

use crate::answer::{CARD, Cell, Rows};
use crate::render::colour::Tone;
use crate::render::columns::Selection;
use crate::render::view::{View, truncate, truncate_middle, width};

/// Number of rows that are buffered to determine the column widths.
const N_MEASURED: usize = 64;

/// Number of spaces between columns.
const GAP: usize = 2;

/// Minimum width to which a column of IDs is shrunk.
const MIN_ID_WIDTH: usize = 13;

/// Minimum width to which a text column is shrunk, unless its header is wider.
const MIN_TEXT_WIDTH: usize = 8;

/// A table that is rendered incrementally.
#[derive(Default)]
pub struct Table {
    columns: Vec<&'static str>,
    /// Rows buffered until the column widths are known. `None` marks a cell that is left blank
    /// because it repeats the cell above.
    buffered: Vec<Vec<Option<Cell>>>,
    widths: Vec<usize>,
}

impl Table {
    /// Adds the rows of one output item, and appends the lines that are ready to `out`.
    pub fn take(&mut self, rows: impl Into<Selection>, view: &View, out: &mut String) {
        self.add(rows.into(), view, out);
        if self.buffered.len() >= N_MEASURED {
            self.flush(view, out);
        }
    }

    /// Renders a table whose columns fit all its rows.
    pub(crate) fn whole(items: impl Iterator<Item = Rows>, view: &View) -> String {
        let mut table = Self::default();
        let mut out = String::new();
        for rows in items {
            table.add(rows.into(), view, &mut out);
        }

        table.flush(view, &mut out);
        out
    }

    fn add(&mut self, rows: Selection, view: &View, out: &mut String) {
        if rows.columns != self.columns {
            self.flush(view, out);
            *self = Self {
                columns: rows.columns,
                ..Self::default()
            };
        }

        let n_shared = if view.is_terminal() { rows.n_shared } else { 0 };
        for (n, row) in rows.rows.into_iter().enumerate() {
            let cells = row.into_iter().enumerate();
            let row = cells
                .map(|(at, cell)| (n == 0 || at >= n_shared).then_some(cell))
                .collect();
            if self.widths.is_empty() {
                self.buffered.push(row);
            } else {
                self.draw(&row, view, out);
            }
        }
    }

    /// Computes the column widths from the buffered rows and renders those rows.
    pub fn flush(&mut self, view: &View, out: &mut String) {
        if self.buffered.is_empty() {
            return;
        }

        let buffered = std::mem::take(&mut self.buffered);
        self.widths = self.measure(&buffered, view);
        if self.columns != CARD {
            self.draw_header(out);
        }

        for row in &buffered {
            self.draw(row, view, out);
        }
    }

    fn draw_header(&self, out: &mut String) {
        let mut line = String::new();
        for (name, &width) in self.columns.iter().zip(&self.widths) {
            if width > 0 {
                let title = truncate(&name.to_uppercase(), width);
                let _ = write!(line, "{title:w$}", w = width + GAP);
            }
        }

        out.push_str(line.trim_end());
        out.push('\n');
    }

    /// Computes the width of each column. A column that is empty in all rows gets width 0 and is
    /// hidden.
    fn measure(&self, rows: &[Vec<Option<Cell>>], view: &View) -> Vec<usize> {
        let mut wanted = vec![0; self.columns.len()];
        let mut min_widths = vec![0; self.columns.len()];
        let mut is_id = vec![false; self.columns.len()];
        for row in rows {
            for (at, cell) in row.iter().enumerate() {
                let Some(cell) = cell.as_ref().filter(|cell| **cell != Cell::Empty) else {
                    continue;
                };

                let n = width(&view.cell(cell));
                let shrunk = match cell {
                    Cell::Cid(_) | Cell::Id(_) => n.min(MIN_ID_WIDTH),
                    // No command takes a part of such an ID.
                    Cell::Text(_) if self.columns[at] == "id" => n,
                    Cell::Text(_) | Cell::Peers(_) => n.min(MIN_TEXT_WIDTH),
                    _ => n,
                };
                wanted[at] = wanted[at].max(n);
                min_widths[at] = min_widths[at].max(shrunk);
                is_id[at] |= matches!(cell, Cell::Cid(_) | Cell::Id(_));
            }
        }

        if self.columns != CARD {
            for (at, name) in self.columns.iter().enumerate() {
                if wanted[at] > 0 {
                    wanted[at] = wanted[at].max(name.len());
                    min_widths[at] = min_widths[at].max(name.len());
                }
            }
        }

        if let Some(max_width) = view.width {
            shrink(&mut wanted, &min_widths, &is_id, max_width);
        }
        wanted
    }

    fn draw(&self, row: &[Option<Cell>], view: &View, out: &mut String) {
        let mut line = String::new();
        let last = self
            .widths
            .iter()
            .rposition(|width| *width > 0)
            .unwrap_or(0);
        for (at, (cell, &max)) in row.iter().zip(&self.widths).enumerate() {
            if max == 0 {
                continue;
            }

            let text = cell
                .as_ref()
                .map(|cell| view.cell(cell))
                .unwrap_or_default();
            if self.columns == CARD && at == last && view.is_terminal() {
                wrap(&text, max, &" ".repeat(self.widths[0] + GAP), &mut line);
                continue;
            }

            let shown = match cell {
                _ if !view.is_terminal() => text,
                Some(Cell::Cid(_) | Cell::Id(_)) => truncate_middle(&text, max),
                _ => truncate(&text, max),
            };

            let tone = cell.as_ref().map_or(Tone::Plain, View::tone);
            line.push_str(&tone.paint(&shown, view.colour));
            if at != last {
                line.extend(std::iter::repeat_n(
                    ' ',
                    max.saturating_sub(width(&shown)) + GAP,
                ));
            }
        }

        out.push_str(line.trim_end());
        out.push('\n');
    }
}

/// Narrows columns until a row fits into `max_width`, or all have their minimum width. ID columns
/// shrink first, and then the column that is furthest above its minimum.
fn shrink(widths: &mut [usize], min_widths: &[usize], is_id: &[bool], max_width: usize) {
    let n_visible = widths.iter().filter(|width| **width > 0).count();
    let gaps = GAP * n_visible.saturating_sub(1);

    while widths.iter().sum::<usize>() + gaps > max_width {
        let shrinkable = (0..widths.len()).filter(|at| widths[*at] > min_widths[*at]);
        let Some(widest) = shrinkable.max_by_key(|at| (is_id[*at], widths[*at] - min_widths[*at]))
        else {
            break;
        };
        widths[widest] -= 1;
    }
}

/// Word-wraps text to `max` columns, putting `indent` before every line except the first.
pub fn wrap(text: &str, max: usize, indent: &str, out: &mut String) {
    let mut used = 0;
    for word in text.split_inclusive(' ') {
        let n = width(word.trim_end());
        if used > 0 && used + n > max {
            out.truncate(out.trim_end_matches(' ').len());
            out.push('\n');
            out.push_str(indent);
            used = 0;
        }

        // A word that is longer than a line is broken at the line's end.
        for c in word.chars() {
            let n = unicode_width::UnicodeWidthChar::width(c).unwrap_or(0);
            if used + n > max && c != ' ' && used > 0 {
                out.push('\n');
                out.push_str(indent);
                used = 0;
            }
            out.push(c);
            used += n;
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::go::time::Time;
    use cluster_types::{TrackerStatus, parse_cid};

    use super::*;

    fn view(width: Option<usize>) -> View {
        View {
            width,
            colour: false,
            absolute: false,
            has_variables: false,
            names: Default::default(),
            now: Time::from_unix(1000, 0),
        }
    }

    fn drawn(width: Option<usize>, answers: Vec<Rows>) -> String {
        let mut table = Table::default();
        let mut out = String::new();
        for rows in answers {
            table.take(rows, &view(width), &mut out);
        }
        table.flush(&view(width), &mut out);
        out
    }

    fn pin(name: &str, peers: &[&str]) -> Rows {
        let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
        let row = |peer: &&str| {
            let state = Cell::State(TrackerStatus::PINNED);
            vec![
                Cell::Cid(cid),
                Cell::text(name),
                Cell::text(*peer),
                state,
                Cell::Empty,
            ]
        };
        Rows {
            columns: &["cid", "name", "peer", "state", "error"],
            rows: peers.iter().map(row).collect(),
            n_shared: 2,
        }
    }

    #[test]
    fn table_fits_the_terminal_and_omits_shared_cells() {
        let pins = || {
            vec![
                pin("photos of a long summer by the sea", &["a", "b"]),
                pin("x", &["a"]),
            ]
        };
        let expected = "\
CID            NAME               PEER  STATE
QmZULk…FLiXEN  photos of a long…  a     pinned
                                  b     pinned
QmZULk…FLiXEN  x                  a     pinned
";
        assert_eq!(drawn(Some(46), pins()), expected);
        let untruncated = drawn(None, pins());
        assert_eq!(
            untruncated
                .lines()
                .nth(2)
                .unwrap()
                .split_whitespace()
                .count(),
            11,
            "{untruncated}"
        );
        assert!(untruncated.lines().all(|line| line.len() < 110));
    }

    #[test]
    fn cards_have_no_heading_and_wrap() {
        let card = Rows::card(vec![
            ("name", Cell::text("one two three four")),
            ("nothing", Cell::Empty),
            ("id", Cell::text("abcdefghijklmnop")),
        ]);
        let expected = "name  one two\n      three\n      four\nid    abcdefghi\n      jklmnop\n";
        assert_eq!(drawn(Some(15), vec![card]), expected);
    }

    #[test]
    fn later_rows_keep_the_measured_column_widths() {
        let mut answers: Vec<Rows> = (0..N_MEASURED).map(|_| pin("ab", &["p"])).collect();
        answers.push(pin("a long name", &["p"]));
        let text = drawn(Some(80), answers);
        assert!(text.lines().last().unwrap().contains("  a l…  p"), "{text}");
    }
}

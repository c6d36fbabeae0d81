//! The tables and errors of ctl's own commands on a terminal.

use cluster_types::go::time::Time;

use super::Failure;
use crate::answer::{Rows, essence};
use crate::render::table::Table;
use crate::render::view::{Names, View, terminal_columns};

/// Maximum number of rows under one header. A longer list continues as a new table, so that no name
/// is cut to the width of earlier ones.
const MAX_TABLE_ROWS: usize = 5000;

/// Collects the rows for a terminal until their table is complete.
pub(super) struct Terminal {
    pub(super) view: View,
    rows: Vec<Rows>,
}

impl Terminal {
    pub(super) fn new() -> Self {
        let view = View {
            width: Some(terminal_columns()),
            colour: false,
            absolute: false,
            has_variables: false,
            names: Names::default(),
            now: Time::now(),
        };
        Self {
            view,
            rows: Vec::new(),
        }
    }

    /// Adds rows, and returns whether the table should be printed now.
    pub(super) fn push(&mut self, rows: Rows) -> bool {
        self.rows.push(rows);
        self.rows.len() >= MAX_TABLE_ROWS
    }

    /// Returns the table of the rows that were added since the last call.
    pub(super) fn take_table(&mut self) -> String {
        self.view.now = Time::now();
        Table::whole(self.rows.drain(..), &self.view)
    }
}

/// Returns the one line that reports a failure, or `None` if the output has already said it.
pub(super) fn error_line(failure: &Failure) -> Option<String> {
    let text = match failure {
        Failure::Gone => return None,
        Failure::Call(error) => essence(&error.message),
        Failure::Line(failure) | Failure::CallAsLine(failure, _) => {
            let line = failure.line.strip_prefix("error ").unwrap_or(&failure.line);
            line.trim_start_matches(": ").to_owned()
        }
    };
    (!text.is_empty()).then(|| format!("Error: {text}"))
}

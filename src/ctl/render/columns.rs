//! Chooses and orders the columns of table rows.

use crate::answer::{Cell, Rows};
use crate::render::view::excerpt;

/// Like [`Rows`], but with columns that are chosen at run time.
#[derive(Debug, PartialEq, Eq)]
pub struct Selection {
    pub columns: Vec<&'static str>,
    pub rows: Vec<Vec<Cell>>,
    pub(crate) n_shared: usize,
}

impl From<Rows> for Selection {
    fn from(rows: Rows) -> Self {
        Self {
            columns: rows.columns.to_vec(),
            rows: rows.rows,
            n_shared: rows.n_shared,
        }
    }
}

/// Returns the index of a column. `created` and `status`, the field names of conditions, are
/// aliases for the columns `added` and `state`.
pub fn position(columns: &[&str], name: &str) -> Option<usize> {
    let name = name.to_ascii_lowercase();
    let alias = match name.as_str() {
        "created" => "added",
        "status" => "state",
        other => other,
    };
    columns
        .iter()
        .position(|column| *column == name || *column == alias)
}

/// Keeps the named columns of an output item, or all of them if `names` is empty.
pub fn select(rows: Option<Rows>, names: &[String]) -> Result<Option<Selection>, String> {
    if names.is_empty() {
        return Ok(rows.map(Selection::from));
    }
    let rows = rows.ok_or("columns: this output is not a table")?;

    let find = |name: &String| {
        position(rows.columns, name).ok_or_else(|| {
            format!(
                "columns: there is no column \"{}\"; choose from {}",
                excerpt(name, 40),
                rows.columns.join(", ")
            )
        })
    };
    let indexes = names
        .iter()
        .map(find)
        .collect::<Result<Vec<usize>, String>>()?;

    let cells = |row: &Vec<Cell>| -> Vec<Cell> {
        indexes
            .iter()
            .map(|at| row.get(*at).cloned().unwrap_or(Cell::Empty))
            .collect()
    };
    Ok(Some(Selection {
        columns: indexes.iter().map(|at| rows.columns[*at]).collect(),
        rows: rows.rows.iter().map(cells).collect(),
        n_shared: indexes.iter().take_while(|at| **at < rows.n_shared).count(),
    }))
}

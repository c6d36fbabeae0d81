//! Counts what an upload has sent, and words what it has skipped.

use std::collections::BTreeSet;
use std::fmt;

/// Maximum number of skipped paths that a note names.
const MAX_NAMED: usize = 10;

/// What an upload has sent and skipped so far.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) n_files: u64,
    pub(super) n_bytes: u64,
    pub(super) n_links: u64,
    pub(super) hidden: Skipped,
    pub(super) excluded: Skipped,
    /// The patterns of `--exclude` that no entry has matched.
    pub(super) unmatched: BTreeSet<String>,
}

/// The paths that were skipped for one reason.
#[derive(Default)]
pub(super) struct Skipped {
    n_paths: usize,
    /// The first [`MAX_NAMED`] paths. Those of `.well-known` come first, because sites need it.
    named: Vec<String>,
}

impl Tally {
    /// Returns the lines that name the skipped files, and the patterns that had no effect.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.hidden.n_paths > 0 {
            notes.push(format!(
                "Skipped hidden files: {}. --hidden includes them.",
                self.hidden
            ));
        }
        if self.excluded.n_paths > 0 {
            notes.push(format!("Excluded: {}.", self.excluded));
        }
        for pattern in &self.unmatched {
            notes.push(format!("Nothing matches --exclude {pattern:?}."));
        }
        notes
    }
}

impl Skipped {
    pub(super) fn push(&mut self, path: &[u8]) {
        self.n_paths += 1;

        let at = if path.ends_with(b"/.well-known") {
            0
        } else {
            self.named.len()
        };
        self.named
            .insert(at, format!("{:?}", String::from_utf8_lossy(path)));
        self.named.truncate(MAX_NAMED);
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.named.join(", "))?;
        match self.n_paths - self.named.len() {
            0 => Ok(()),
            n_more => write!(f, " and {n_more} more"),
        }
    }
}

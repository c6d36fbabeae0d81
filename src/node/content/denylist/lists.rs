//! Loads the rules of all lists. A list that has become empty or unreadable keeps its rules.

use std::fs::File;
use std::io::Read as _;
use std::ops::Range;
use std::path::{Path, PathBuf};

use tracing::{info, warn};

use super::files::{DirectoryId, Found, Snapshot, unreadable};
use super::format;
use super::rules::{Builder, Rules};

/// Maximum number of lists whose faults are described.
pub(super) const MAX_FAULTS: usize = 3;

/// The rules in force, and where they came from.
#[derive(Default)]
pub(super) struct Lists {
    pub(super) rules: Rules,
    /// The positions of each file's rules, if it has any.
    positions: Vec<(PathBuf, Range<u32>)>,
    /// The configured directories that could be read.
    directories: Vec<(PathBuf, DirectoryId)>,
    /// The paths that could not be read, each with the reason.
    failures: Vec<(PathBuf, String)>,
    /// Which parts of the lists are not in force. Empty if all are.
    pub(super) fault: String,
}

/// The state of [`Lists::load`].
struct Loader<'a> {
    earlier: &'a Lists,
    builder: Builder,
    loaded: Lists,
    faults: Vec<String>,
    first_invalid: Option<String>,
    n_invalid: u64,
}

impl Lists {
    /// Reads the files of a snapshot. Performs blocking I/O.
    pub(super) fn load(snapshot: &Snapshot, earlier: &Self) -> Self {
        let mut loader = Loader {
            earlier,
            builder: Builder::default(),
            loaded: Self::default(),
            faults: Vec::new(),
            first_invalid: None,
            n_invalid: 0,
        };

        for (path, found) in snapshot {
            match found {
                Found::File(_) => loader.read(path),
                Found::Misnamed => loader.faults.push(format!(
                    "{} is not read as a denylist; rename it so that it ends in .deny",
                    path.display()
                )),
                Found::EmptyDirectory(id) if earlier.is_replaced(path, *id) => {
                    let cause = "an empty directory has taken its place, as after an unmount";
                    loader.fail(path, &unreadable(path, &cause));
                }
                Found::Directory(id) | Found::EmptyDirectory(id) => {
                    loader.loaded.directories.push((path.clone(), *id));
                }
                Found::Deleted(cause) if !earlier.has_lists_below(path) => {
                    loader
                        .faults
                        .push(format!("{cause}; the peer will not start without it"));
                    loader.loaded.failures.push((path.clone(), cause.clone()));
                }
                Found::Deleted(cause) | Found::Unreadable(cause) => loader.fail(path, cause),
            }
        }

        let lists = loader.finish();
        let n_rules = lists.rules.n_rules();
        let files = snapshot
            .iter()
            .filter(|(_, found)| matches!(found, Found::File(_)));
        info!(target: "node", "Denylist: {n_rules} rules from {} files", files.count());
        if !lists.fault.is_empty() {
            warn!(target: "node", "{}", lists.fault);
        }
        lists
    }

    /// Returns the first path that could not be read, with the reason.
    pub(super) fn first_failure(&self) -> Option<&(PathBuf, String)> {
        self.failures.first()
    }

    /// Returns why a list could not be read. A subdirectory that cannot be listed does not count,
    /// because it need not contain any.
    pub(super) fn unreadable_list(&self, configured: &[PathBuf]) -> Option<&str> {
        let is_list = |path: &PathBuf| configured.contains(path) || !path.is_dir();
        let (_, cause) = self.failures.iter().find(|(path, _)| is_list(path))?;
        Some(cause)
    }

    pub(super) fn files_with_rules(&self) -> impl Iterator<Item = &PathBuf> {
        self.positions.iter().map(|(file, _)| file)
    }

    pub(super) fn has_rules(&self) -> bool {
        !self.positions.is_empty()
    }

    /// Returns whether the lists of a directory are gone because it is another directory now.
    fn is_replaced(&self, dir: &Path, id: DirectoryId) -> bool {
        self.has_lists_below(dir) && !self.directories.contains(&(dir.to_owned(), id))
    }

    fn has_lists_below(&self, dir: &Path) -> bool {
        self.files_with_rules()
            .any(|file| file != dir && file.starts_with(dir))
    }
}

/// Returns whether there is a comment near the start of a list. Performs blocking I/O.
fn has_comment(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(path).and_then(|file| file.take(4096).read_to_end(&mut start));
    read.is_ok() && start.contains(&b'#')
}

impl Loader<'_> {
    fn read(&mut self, path: &Path) {
        let start = self.builder.position();
        let n_invalid_before = self.n_invalid;
        if let Err(cause) = self.parse(path) {
            return self.fail(path, &unreadable(path, &cause));
        }

        // A failed download leaves nothing, or an error page. An edit can leave comments.
        let positions = start..self.builder.position();
        let n_invalid = self.n_invalid - n_invalid_before;
        let state = if n_invalid > positions.len() as u64 {
            Some("has mostly invalid lines")
        } else if positions.is_empty() && !has_comment(path) {
            Some("is empty")
        } else {
            None
        };

        if let Some(state) = state
            && self.keep(path)
        {
            self.faults.push(format!(
                "the denylist {} {state}, so its previous rules stay in force until the peer \
                 restarts; restore the file, or delete it to lift them now",
                path.display()
            ));
        } else if !positions.is_empty() {
            self.loaded.positions.push((path.to_owned(), positions));
        }
    }

    fn parse(&mut self, path: &Path) -> std::io::Result<()> {
        let report = |(line, why): format::LineError| {
            self.n_invalid += 1;
            self.first_invalid
                .get_or_insert_with(|| format!("{}:{line}: {why}", path.display()));
        };
        format::parse(File::open(path)?, |rule| self.builder.add(rule), report)
    }

    fn fail(&mut self, path: &Path, cause: &str) {
        let fault = if self.keep(path) {
            format!("{cause}; the previous rules stay in force")
        } else {
            cause.to_owned()
        };
        self.faults.push(fault);
        self.loaded
            .failures
            .push((path.to_owned(), cause.to_owned()));
    }

    /// Keeps the earlier rules of the files at or below `path`. Returns whether there are any.
    fn keep(&mut self, path: &Path) -> bool {
        let mut has_kept = false;
        for (file, positions) in &self.earlier.positions {
            if file.starts_with(path) {
                let start = self.builder.position();
                self.builder.keep(&self.earlier.rules, positions.clone());
                self.loaded
                    .positions
                    .push((file.clone(), start..self.builder.position()));
                has_kept = true;
            }
        }
        has_kept
    }

    fn finish(mut self) -> Lists {
        let n_unnamed = self.faults.len().saturating_sub(MAX_FAULTS);
        if n_unnamed > 0 {
            self.faults.truncate(MAX_FAULTS);
            self.faults
                .push(format!("{n_unnamed} more lists have such faults"));
        }
        if let Some(first) = self.first_invalid {
            self.faults.push(format!(
                "invalid denylist line {first} ({} in all); the other rules are in force",
                self.n_invalid
            ));
        }

        Lists {
            rules: self.builder.finish(),
            fault: self.faults.join("; "),
            ..self.loaded
        }
    }
}

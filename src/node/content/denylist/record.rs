//! Remembers which lists have rules, so that a restart does not lift them unnoticed.

use std::path::{Path, PathBuf};
use std::{fs, io};

use cluster_types::go::time::Time;
use tracing::warn;

use super::files::{Found, Snapshot};
use super::lists::Lists;

/// The file in the configuration directory. It has one path on each line.
const FILE: &str = "denylists.required";

/// The file that names the lists whose rules a start has lifted. Each line has the time of that
/// start in Unix seconds, and a path.
const LIFTED_FILE: &str = "denylists.lifted";

/// How long a lifted list is reported.
const REPORTED_SECONDS: u64 = 24 * 3600;

/// Why the node must not start with its lists.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(
        "the directory {directory} has lost all its denylists; mount or restore it, or delete \
         {record} to lift their rules"
    )]
    Lost { directory: PathBuf, record: PathBuf },
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, io::Error),
}

/// A list that had rules before a start, and none after it.
pub(super) struct Lifted {
    path: PathBuf,
    at: i64,
}

impl Lifted {
    /// Returns the report, unless the list has rules again or the start is long past.
    pub(super) fn report(&self, lists: &Lists) -> Option<String> {
        let is_recent = Time::now().unix().abs_diff(self.at) < REPORTED_SECONDS;
        let has_rules = lists.files_with_rules().any(|file| *file == self.path);

        (is_recent && !has_rules).then(|| {
            format!(
                "the denylist {} has lost all its rules, and a start has lifted them; restore it \
                 if that was an accident",
                self.path.display()
            )
        })
    }
}

/// The stored names of the lists that have rules. The methods perform blocking I/O.
pub(super) struct Record {
    config_dir: PathBuf,
}

impl Record {
    pub(super) fn new(config_dir: &Path) -> Self {
        Self {
            config_dir: config_dir.to_owned(),
        }
    }

    /// Returns the lists that this start or a recent one lifts. Fails if a directory has lost all
    /// its lists, as after a failed mount.
    pub(super) fn check(&self, snapshot: &Snapshot, lists: &Lists) -> Result<Vec<Lifted>, Error> {
        let recorded = self.read(FILE)?;
        let earlier = self.read(LIFTED_FILE)?;

        let mut lifted = Vec::new();
        for (path, found) in snapshot {
            let is_below = |line: &str| self.config_dir.join(line).starts_with(path);
            if matches!(found, Found::EmptyDirectory(_)) && recorded.lines().any(is_below) {
                return Err(Error::Lost {
                    directory: path.clone(),
                    record: self.config_dir.join(FILE),
                });
            }

            if !matches!(found, Found::File(_)) {
                continue;
            }
            let name = self.name_of(path);
            let at = if recorded.lines().any(|line| line == name) {
                Some(Time::now().unix())
            } else {
                time_of(&name, &earlier)
            };
            let path = path.clone();
            lifted.extend(at.map(|at| Lifted { path, at }));
        }

        lifted.retain(|list| list.report(lists).is_some());
        Ok(lifted)
    }

    /// Replaces the record. A failure is only logged, because the directory may be read-only.
    pub(super) fn save(&self, lists: &Lists, lifted: &[Lifted]) {
        let reported = lifted.iter().filter(|list| list.report(lists).is_some());
        let lines = reported.map(|list| format!("{} {}\n", list.at, self.name_of(&list.path)));
        self.write(LIFTED_FILE, &lines.collect::<Vec<_>>().concat());

        let lines = lists
            .files_with_rules()
            .map(|file| self.name_of(file) + "\n");
        self.write(FILE, &lines.collect::<String>());
    }

    fn write(&self, file: &str, text: &str) {
        if self.read(file).is_ok_and(|recorded| recorded == text) {
            return;
        }

        if let Err(cause) = cluster_config::write_private(&self.config_dir.join(file), text) {
            warn!(target: "node", "cannot record which denylists have rules: {cause}");
        }
    }

    fn read(&self, file: &str) -> Result<String, Error> {
        let path = self.config_dir.join(file);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(text),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            Err(cause) => Err(Error::Unreadable(path, cause)),
        }
    }

    /// The name stays valid if the configuration directory is moved.
    fn name_of(&self, list: &Path) -> String {
        list.strip_prefix(&self.config_dir)
            .unwrap_or(list)
            .display()
            .to_string()
    }
}

/// Finds the time of a list in the text of [`LIFTED_FILE`].
fn time_of(name: &str, text: &str) -> Option<i64> {
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let (time, _) = lines.find(|(_, other)| *other == name)?;
    time.parse().ok()
}

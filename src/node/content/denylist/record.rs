//! Remembers which lists have rules, so that a restart cannot lift those of an emptied list.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tracing::warn;

use super::files::{Found, Snapshot};
use super::lists::Lists;

/// The file in the configuration directory. It has one path on each line.
const FILE: &str = "denylists.required";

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

    /// Fails if a list still exists, but has lost all its rules, or a directory all its lists.
    pub(super) fn check(&self, snapshot: &Snapshot, lists: &Lists) -> Result<(), String> {
        let recorded = self.read()?;
        for (path, found) in snapshot {
            let is_below = |line: &str| self.config_dir.join(line).starts_with(path);
            if matches!(found, Found::EmptyDirectory(_)) && recorded.lines().any(is_below) {
                return Err(format!(
                    "the directory {} has lost all its denylists; mount or restore it, or delete \
                     {} to lift their rules",
                    path.display(),
                    self.path().display()
                ));
            }

            let is_empty = matches!(found, Found::File(_))
                && !lists.files_with_rules().any(|file| file == path);
            if is_empty && recorded.lines().any(|line| line == self.name_of(path)) {
                return Err(format!(
                    "the denylist {} has lost all its rules; restore it, or delete {} to lift them",
                    path.display(),
                    self.path().display()
                ));
            }
        }
        Ok(())
    }

    /// Replaces the record. A failure is only logged, because the directory may be read-only.
    pub(super) fn save(&self, lists: &Lists) {
        let text: String = lists
            .files_with_rules()
            .map(|file| self.name_of(file) + "\n")
            .collect();
        if self.read().is_ok_and(|recorded| recorded == text) {
            return;
        }

        if let Err(cause) = cluster_config::write_private(&self.path(), &text) {
            warn!(target: "node", "cannot record which denylists have rules: {cause}");
        }
    }

    fn read(&self) -> Result<String, String> {
        match fs::read_to_string(self.path()) {
            Ok(text) => Ok(text),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            Err(cause) => Err(format!("cannot read {}: {cause}", self.path().display())),
        }
    }

    fn path(&self) -> PathBuf {
        self.config_dir.join(FILE)
    }

    /// The name stays valid if the configuration directory is moved.
    fn name_of(&self, list: &Path) -> String {
        list.strip_prefix(&self.config_dir)
            .unwrap_or(list)
            .display()
            .to_string()
    }
}

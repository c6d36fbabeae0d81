//! The steps of a request to the coordinator of one folder.

use cluster_types::internal::as_text;
use cluster_types::{Cid, FolderChange, MAX_FOLDER_CHANGES, byte_text};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::path::{FolderPath, check_name};

/// One step. Paths and targets are read as in a [`FolderChange`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Step {
    /// Moves or renames, and replaces nothing.
    Move { from: String, to: String },
    /// Copies from a version of some folder, whose names and depth need no check. `name` is that of
    /// a [`FolderChange::Link`].
    Import {
        #[serde(with = "as_text")]
        cid: Cid,
        name: String,
        to: String,
    },
    /// Ends a move from another folder, or without `from` from a pin. With the name `.`, a directory
    /// becomes the top of a new folder.
    Arrive {
        #[serde(with = "as_text")]
        cid: Cid,
        name: String,
        to: String,
        replace: bool,
        from: Option<Departure>,
    },
    /// Takes away what has arrived in another folder, if it is still `expect`.
    Leave {
        path: String,
        #[serde(with = "as_text")]
        expect: Cid,
        key: String,
    },
    /// Brings back the removal with this key, under a free name.
    Restore { key: String },
    /// Gives the folder another name.
    Rename { name: String },
    /// Fails unless the path has one of the CIDs, or any with `*`. Without one it must not exist.
    Require { path: String, cids: Vec<String> },
    #[serde(untagged)]
    Change(FolderChange),
}

/// The other half of a move between folders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// The ID of the folder that is left.
    pub folder: String,
    /// The key of its [`Step::Leave`]: random letters and digits.
    pub key: String,
}

impl Step {
    /// Returns the content that must be stored before the step, besides an upload.
    pub const fn linked(&self) -> Option<Cid> {
        match self {
            Self::Import { cid, .. }
            | Self::Arrive { cid, .. }
            | Self::Change(FolderChange::Link { cid, .. }) => Some(*cid),
            _ => None,
        }
    }

    /// Returns whether the step can be the first of a new folder.
    pub const fn may_create(&self) -> bool {
        let needs_nothing = matches!(
            self,
            Self::Require { .. }
                | Self::Change(FolderChange::Put { .. } | FolderChange::Mkdir { .. })
        );
        needs_nothing || self.linked().is_some()
    }
}

/// Refuses steps that could not be applied to any folder.
pub fn check(steps: &[Step], has_upload: bool) -> Result<()> {
    if !(1..=MAX_FOLDER_CHANGES).contains(&steps.len()) {
        return Err(Error::refusal(format!(
            "a request must have 1 to {MAX_FOLDER_CHANGES} changes, not {}",
            steps.len()
        )));
    }

    let is_put = |step: &Step| matches!(step, Step::Change(FolderChange::Put { .. }));
    match (steps.iter().any(is_put), has_upload) {
        (true, false) => Err(Error::refusal("a put needs an upload of files")),
        (false, true) => Err(Error::refusal("no change puts the uploaded files")),
        _ => steps.iter().try_for_each(check_one),
    }
}

fn check_one(step: &Step) -> Result<()> {
    match step {
        Step::Move { from, to }
        | Step::Change(
            FolderChange::Put { from, to }
            | FolderChange::Move { from, to }
            | FolderChange::Copy { from, to },
        ) => {
            FolderPath::parse(from)?;
            FolderPath::parse(to)?.check_new()
        }
        Step::Import { name, to, .. }
        | Step::Arrive { name, to, .. }
        | Step::Change(FolderChange::Link { name, to, .. }) => {
            if !matches!(name.as_str(), "" | ".") {
                check_name(&byte_text::to_bytes(name))?;
            }
            FolderPath::parse(to)?.check_new()
        }
        Step::Change(FolderChange::Mkdir { path, .. }) => FolderPath::parse(path)?.check_new(),
        Step::Leave { path, .. }
        | Step::Require { path, .. }
        | Step::Change(FolderChange::Remove { path, .. }) => FolderPath::parse(path).map(drop),
        Step::Rename { name } => check_name(name.as_bytes()),
        Step::Restore { .. } => Ok(()),
        Step::Change(_) => Err(unknown()),
    }
}

pub(crate) fn unknown() -> Error {
    Error::refusal("this peer does not know that kind of change")
}

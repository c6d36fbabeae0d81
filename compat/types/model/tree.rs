//! The API types of the tree of files, whose top has only folders.
//!
//! A path starts with the name of a folder, and has slashes between its names. The empty path is the
//! top. Bytes that are not UTF-8 are written as in [`crate::byte_text`].

use serde::{Deserialize, Serialize};

use super::{ChangedFolder, Cid, ContentEntry, Deletion, FolderMoment, PinOptions, as_text};
use crate::go::time::Time;

/// Maximum length of a new name. It is that of most file systems, to which it may be downloaded.
pub const MAX_NAME_BYTES: usize = 255;

/// Maximum length of a new path inside its folder.
pub const MAX_PATH_BYTES: usize = 4096;

/// Maximum number of names in a new path inside its folder.
pub const MAX_PATH_DEPTH: usize = 64;

/// A folder, or a file or directory in one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TreeItem {
    /// The path, as it is stored. That of a folder has no slash.
    pub path: String,
    /// The name, the CID, the kind and the size.
    #[serde(flatten)]
    pub entry: ContentEntry,
    /// A CID and a percent-encoded path, at which the content can be read.
    pub source: String,
    /// The number of the folder's version that has the item.
    pub version: u64,
    /// When the item last changed, if that was asked for and is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<Time>,
    /// What the caller may do with the item, besides reading it.
    #[serde(default)]
    pub may: Vec<Permission>,
    /// See [`PathVersion::includes_until`](super::PathVersion::includes_until).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub includes_until: Option<Time>,
}

impl TreeItem {
    /// Creates an item without a date, which the caller may only read.
    pub const fn new(path: String, entry: ContentEntry, source: String, version: u64) -> Self {
        Self {
            path,
            entry,
            source,
            version,
            changed_at: None,
            may: Vec::new(),
            includes_until: None,
        }
    }
}

/// Something that a caller may do with a [`TreeItem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Permission {
    /// Replace it, or add to it.
    Write,
    /// Move or rename it, or move it to the trash.
    Remove,
    /// Delete it for good.
    Delete,
}

/// What to list below a path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TreeQuery {
    /// The moment to read. By default the latest version.
    pub at: Option<FolderMoment>,
    /// Whether each directory is followed by what is in it.
    pub is_recursive: bool,
    /// If not empty, only names that contain this text are listed, or that match it if it has `*`,
    /// `?` or `[`. Case and Unicode form do not count.
    pub pattern: String,
    /// Whether the items get their dates. Those of folders always do.
    pub has_dates: bool,
}

/// One step of a request that changes the tree.
///
/// If `to` ends with a slash or is a directory, the source goes into it. Otherwise it gets that
/// name. A source that ends with `/.` stands for the entries of a directory. Missing folders and
/// directories are created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum TreeChange {
    /// Copies from the files of the request.
    Put {
        /// A path in the upload. By default all of its entries.
        #[serde(default)]
        from: String,
        /// The target.
        to: String,
    },
    /// Creates a folder or a directory.
    Mkdir {
        /// What to create.
        path: String,
        /// Whether it may exist already.
        #[serde(default)]
        may_exist: bool,
    },
    /// Moves or renames, also between folders. A folder can only be renamed.
    Move {
        /// The source.
        from: String,
        /// The target.
        to: String,
        /// Whether it may replace a file, which then goes to the trash.
        #[serde(default)]
        replace: bool,
    },
    /// Copies, also between folders.
    Copy {
        /// The source.
        from: String,
        /// The target.
        to: String,
        /// The moment of the source, as [`FolderMoment`] writes it. By default the latest version.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        at: String,
    },
    /// Copies content that the cluster has or can fetch.
    Link {
        /// The source.
        #[serde(with = "as_text")]
        cid: Cid,
        /// Its name inside a directory, or `.` for its entries. By default the CID.
        #[serde(default)]
        name: String,
        /// The target.
        to: String,
    },
    /// Moves a pin into a folder. The pin loses that name, or is removed, once the folder has it.
    MovePin {
        /// The pin.
        #[serde(with = "as_text")]
        cid: Cid,
        /// The name of the pin that is moved. Without one, the whole pin is.
        #[serde(default)]
        name: String,
        /// The target.
        to: String,
        /// Whether it may replace a file, which then goes to the trash.
        #[serde(default)]
        replace: bool,
    },
    /// Moves a file, a directory or a folder to the trash.
    Remove {
        /// What to remove.
        path: String,
        /// Whether it may be a folder, or a directory with entries.
        #[serde(default)]
        recursive: bool,
        /// Whether it is deleted for good instead, with all its versions.
        #[serde(default)]
        all_versions: bool,
    },
    /// Fails the request unless a path has one of some contents.
    Require {
        /// The path.
        path: String,
        /// The CIDs that it may have, or `*` for any. Without one, it must not exist.
        #[serde(default)]
        cids: Vec<String>,
    },
}

/// A batch of changes. Those of one folder make one version, or change nothing.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TreeRequest {
    /// The changes, in order.
    pub changes: Vec<TreeChange>,
    /// See [`FolderRequest::expect`](super::FolderRequest::expect). It needs a single folder.
    pub expect: Option<String>,
    /// How many versions the target folders keep from now on. By default as before, or by age.
    pub keep: Option<u32>,
    /// The replication factors and peers of the target folders from now on. By default as before.
    pub options: PinOptions,
    /// Whether a folder may get or lose a name that is published through a host, a key or a token.
    pub force: bool,
}

impl TreeRequest {
    /// Creates a request that keeps the settings of the folders.
    pub fn new(changes: Vec<TreeChange>) -> Self {
        Self {
            changes,
            ..Self::default()
        }
    }
}

/// The result of a [`TreeRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ChangedTree {
    /// The new version of each folder that has changed and still exists.
    pub folders: Vec<ChangedFolder>,
    /// The IDs in the trash of what was removed, in the order of the changes.
    pub removed: Vec<String>,
    /// The IDs in the trash of the files that moves have replaced.
    pub replaced: Vec<String>,
    /// The names of the shares that have ended with a removed folder.
    pub ended_links: Vec<String>,
    /// Present if something was deleted for good.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Deletion>,
}

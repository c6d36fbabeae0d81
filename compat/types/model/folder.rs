//! The API types for changing a folder, and for reading its history.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Cid, ContentPath, FileKind, NameVersion, PinOptions, as_text};
use crate::go::query::path_escape_raw;
use crate::go::time::Time;
use crate::values::{ValueError, parse_duration};

/// Maximum number of changes in one request.
pub const MAX_FOLDER_CHANGES: usize = 100_000;

/// One step of a request that changes a folder. Paths have slashes between their names, and start
/// at the top of the folder. Bytes that are not UTF-8 are written as in [`crate::byte_text`].
///
/// If `to` ends with a slash or is a directory, the source goes into it. Otherwise it gets that
/// name. A source that ends with `/.` stands for the entries of a directory. Missing directories are
/// created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum FolderChange {
    /// Copies from the files of the request.
    Put {
        /// A path in the upload. By default all of its entries.
        #[serde(default)]
        from: String,
        /// The target.
        to: String,
    },
    /// Creates a directory.
    Mkdir {
        /// The new directory.
        path: String,
        /// Whether it may exist already.
        #[serde(default)]
        may_exist: bool,
    },
    /// Moves or renames. A file that it replaces goes to the trash.
    Move {
        /// The source.
        from: String,
        /// The target.
        to: String,
    },
    /// Copies within the folder.
    Copy {
        /// The source.
        from: String,
        /// The target.
        to: String,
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
    /// Removes a file or directory.
    Remove {
        /// What to remove.
        path: String,
        /// Whether it may be a directory with entries.
        #[serde(default)]
        recursive: bool,
        /// The CID that it must still have, or empty.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        expect: String,
    },
}

/// A batch of changes that makes one version of a folder, or changes nothing.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct FolderRequest {
    /// The changes, in order.
    pub changes: Vec<FolderChange>,
    /// The number, ID or CID of the version that must be the latest. With `0`, the name must not
    /// exist yet.
    pub expect: Option<String>,
    /// How many versions to keep from now on. By default as before, or by age.
    pub keep: Option<u32>,
    /// The replication factors and peers from now on. By default as before.
    pub options: PinOptions,
}

impl FolderRequest {
    /// Creates a request that keeps the folder's settings.
    pub fn new(changes: Vec<FolderChange>) -> Self {
        Self {
            changes,
            ..Self::default()
        }
    }
}

/// The result of a [`FolderRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangedFolder {
    /// The version that has the changes.
    #[serde(flatten)]
    pub version: NameVersion,
    /// The names of the shares that a removal, or a move out of the folder, has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_links: Vec<String>,
    /// The names of the shares of enclosing directories that still show something removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remaining_links: Vec<String>,
}

impl From<NameVersion> for ChangedFolder {
    fn from(version: NameVersion) -> Self {
        Self {
            version,
            ended_links: Vec::new(),
            remaining_links: Vec::new(),
        }
    }
}

/// What a path in a folder has had at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PathVersion {
    /// The number of a version of the folder that has had this content.
    pub version: u64,
    /// The path from the top that the file had in that version, if it has moved since.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub moved_from: String,
    /// The time of the first kept version with this content.
    pub time: Time,
    /// What has become of the content.
    pub state: PathState,
    /// The CID of the content.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// What the content is.
    pub kind: FileKind,
    /// The length of a file, or the size of all blocks of a directory.
    pub size: u64,
    /// A CID and a percent-encoded path, at which the content can be read.
    pub source: String,
    /// Present if a directory was rebuilt from the history of release 0.4.0. It has every file of
    /// the requested moment, and may have those that were added until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub includes_until: Option<Time>,
}

impl PathVersion {
    /// Describes the `entry` at `source`.
    pub fn new(
        version: u64,
        time: Time,
        state: PathState,
        source: &ContentPath,
        entry: &super::ContentEntry,
    ) -> Self {
        Self {
            version,
            moved_from: String::new(),
            time,
            state,
            cid: entry.cid,
            kind: entry.kind,
            size: entry.size,
            source: source.to_string(),
            includes_until: None,
        }
    }
}

/// A file or directory that was removed from a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RemovedPath {
    /// The path in the folder, percent-encoded.
    pub path: String,
    /// The time of the first version without it.
    pub removed_at: Time,
    /// What the path had last.
    #[serde(flatten)]
    pub content: PathVersion,
}

impl RemovedPath {
    /// Describes the removal of the path with these names.
    pub fn new(names: &[Vec<u8>], removed_at: Time, content: PathVersion) -> Self {
        let segments: Vec<String> = names.iter().map(|name| path_escape_raw(name)).collect();
        Self {
            path: segments.join("/"),
            removed_at,
            content,
        }
    }
}

/// What has become of a [`PathVersion`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PathState {
    /// The latest version of the folder has it.
    Current,
    /// The file has got other content.
    Replaced,
    /// The file was removed, or has left the path.
    Removed,
}

impl PathState {
    /// Returns the name used in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Replaced => "replaced",
            Self::Removed => "removed",
        }
    }
}

/// A point in the history of a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FolderMoment {
    /// The version with this number.
    Version(u64),
    /// The version that was the latest at this time.
    Time(Time),
}

impl FolderMoment {
    /// Parses the number of a version, an age such as `2d`, a time or a date. These are in UTC by
    /// default, and a date stands for the end of its day.
    pub fn parse(text: &str, now: Time) -> Result<Self, ValueError> {
        if let Ok(number) = text.parse() {
            return Ok(Self::Version(number));
        }

        let start = text.replacen(' ', "T", 1);
        for end in ["", "Z", ":59Z", "T23:59:59Z"] {
            if let Ok(time) = Time::parse_rfc3339(&format!("{start}{end}")) {
                return Ok(Self::Time(time));
            }
        }

        match parse_duration(text) {
            Ok(age) if age.0 >= 0 => {
                let nanos = now.unix_nanos().saturating_sub(age.0);
                Ok(Self::Time(Time::from_unix_nanos(nanos)))
            }
            _ => Err(ValueError::Moment(text.to_owned())),
        }
    }
}

/// Writes the text that [`FolderMoment::parse`] reads.
impl fmt::Display for FolderMoment {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(number) => number.fmt(out),
            Self::Time(time) => time.fmt(out),
        }
    }
}

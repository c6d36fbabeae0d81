//! The API types of the trash, which has removed files, directories, folders and pins.

use serde::{Deserialize, Serialize};

use super::{Cid, ContentState, as_text};
use crate::go::time::Time;

/// Something that was removed, and can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TrashItem {
    /// Stands for this removal and no other. It needs no quoting in a command or a URL.
    pub id: String,
    /// What was removed.
    pub kind: TrashKind,
    /// The path from the top that it had, or the name of a pin, which may be empty.
    pub path: String,
    /// Its last content.
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// The length of a file, or the size of all blocks of anything else, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// When it was removed.
    pub removed_at: Time,
}

impl TrashItem {
    /// Creates an item of an unknown size.
    pub const fn new(
        id: String,
        kind: TrashKind,
        path: String,
        cid: Cid,
        removed_at: Time,
    ) -> Self {
        Self {
            id,
            kind,
            path,
            cid,
            size: None,
            removed_at,
        }
    }
}

/// What a [`TrashItem`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TrashKind {
    /// A file in a folder.
    File,
    /// A directory in a folder.
    Directory,
    /// A whole folder or site, with its history.
    Folder,
    /// A pin.
    Pin,
}

impl TrashKind {
    /// Returns the name used in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Directory => "directory",
            Self::Folder => "folder",
            Self::Pin => "pin",
        }
    }
}

/// The result of restoring one [`TrashItem`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RestoredItem {
    /// The ID that it had in the trash.
    pub id: String,
    /// Where it is now, or the name of a pin. It has another name if its own was taken.
    pub path: String,
    /// For a pin or a folder, whether the daemons still have the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<ContentState>,
    /// Why it was not restored, or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// The result of deleting something for good.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Deletion {
    /// The number of items or versions that were deleted.
    pub n_deleted: u64,
    /// The names of the shares that have ended.
    pub ended_links: Vec<String>,
    /// What else has some of the deleted content, in words. Those blocks stay.
    pub still_needed_by: Vec<String>,
    /// The members whose daemons may still have the blocks, each with the reason.
    pub unreached: Vec<String>,
    /// Why some items were not deleted. Each text names its item.
    pub errors: Vec<String>,
}

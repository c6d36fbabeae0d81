//! The API types for reading stored content: paths, directory entries and download formats.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Cid, Document, FileKind, parse_cid};
use crate::api;
use crate::go::query::path_escape_raw;

/// Maximum number of CIDs in [`ContentFormat::Blocks`].
pub const MAX_BLOCKS_PER_REQUEST: usize = 100;

/// A CID and the names that lead from it to a file or directory. Names are bytes, because they need
/// not be UTF-8.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentPath {
    /// A pinned CID, or the CID of any block that a daemon has.
    pub root: Cid,
    /// The name of an entry for each level below the root.
    pub segments: Vec<Vec<u8>>,
}

impl ContentPath {
    /// Creates the path of `relative`, which has slashes between its names, below `root`.
    pub fn below(root: Cid, relative: &[u8]) -> Self {
        let names = relative
            .split(|byte| *byte == b'/')
            .filter(|name| !matches!(*name, b"" | b"."));
        Self {
            root,
            segments: names.map(<[u8]>::to_vec).collect(),
        }
    }

    /// Returns the path of the entry `name` of this directory.
    #[must_use]
    pub fn join(&self, name: &[u8]) -> Self {
        Self {
            root: self.root,
            segments: [&self.segments[..], &[name.to_vec()]].concat(),
        }
    }

    /// Returns the last name, or the CID if there is none.
    pub fn name(&self) -> Vec<u8> {
        self.segments
            .last()
            .cloned()
            .unwrap_or_else(|| self.root.to_string().into_bytes())
    }
}

impl From<Cid> for ContentPath {
    fn from(root: Cid) -> Self {
        Self {
            root,
            segments: Vec::new(),
        }
    }
}

/// Writes the path as it appears in a URL.
impl fmt::Display for ContentPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.root)?;
        for name in &self.segments {
            write!(f, "/{}", path_escape_raw(name))?;
        }
        Ok(())
    }
}

/// The description of a file, a directory or another entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentEntry {
    /// The name for display, with invalid UTF-8 replaced.
    pub name: String,
    /// The exact bytes of the name, percent-encoded.
    pub segment: String,
    /// The entry's own CID.
    #[serde(serialize_with = "write_cid", deserialize_with = "read_cid")]
    pub cid: Cid,
    /// What the entry is.
    pub kind: FileKind,
    /// The length of a file, or the size of all blocks of a directory, as the DAG declares it.
    pub size: u64,
    /// The target of a symbolic link, percent-encoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The Unix permission bits, if they were stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<u32>,
    /// The modification time in Unix seconds, if it was stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtime: Option<i64>,
}

impl ContentEntry {
    /// Creates an entry without a target, a mode or a modification time.
    pub fn new(name: &[u8], cid: Cid, kind: FileKind, size: u64) -> Self {
        Self {
            name: String::from_utf8_lossy(name).into_owned(),
            segment: path_escape_raw(name),
            cid,
            kind,
            size,
            target: None,
            mode: None,
            mtime: None,
        }
    }

    /// Returns the exact bytes of the name.
    pub fn name_bytes(&self) -> Vec<u8> {
        percent_encoding::percent_decode_str(&self.segment).collect()
    }

    /// Returns the exact bytes of a symbolic link's target.
    pub fn target_bytes(&self) -> Option<Vec<u8>> {
        self.target
            .as_deref()
            .map(|target| percent_encoding::percent_decode_str(target).collect())
    }

    /// Fails with advice for the user unless the entry is a file.
    pub fn require_file(&self) -> Result<(), api::Error> {
        let advice = match self.kind {
            FileKind::File => return Ok(()),
            FileKind::Directory => "a directory; list it, or download it as a whole",
            FileKind::Symlink => "a symbolic link; list it to see its target",
            FileKind::Other | FileKind::Unknown => {
                "not UnixFS; the REST API sends it with format=car"
            }
        };
        Err(api::Error::bad_request(format!(
            "{:?} is {advice}",
            self.name
        )))
    }
}

impl Document for ContentEntry {}

fn write_cid<S: Serializer>(cid: &Cid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(cid)
}

fn read_cid<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cid, D::Error> {
    parse_cid(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// The form in which content is downloaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContentFormat {
    /// The bytes of a file.
    File {
        /// The position of the first byte.
        offset: u64,
        /// The number of bytes, or `None` for all up to the end.
        length: Option<u64>,
    },
    /// A tar archive of a file or directory.
    Tar {
        /// The name of the archive's root.
        name: Vec<u8>,
    },
    /// A CARv1 file with the whole DAG, depth-first and without duplicates. Of a direct pin it has
    /// only the root block.
    Car,
    /// A CARv1 file with exactly these blocks.
    Blocks(Vec<Cid>),
    /// The one block at the path.
    Raw,
}

//! The size, kind and file name of a pin's content (`GET /files`). They are stored beside the
//! pinset, not in it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Document, PeerId, Pin, QueryError, as_text};

/// Maximum length of a file name in bytes.
pub const MAX_FILE_NAME_BYTES: usize = 255;

/// Maximum number of file names of one CID.
pub const MAX_FILE_NAMES: usize = 8;

/// What the root of a pin or an entry of a directory is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileKind {
    /// A UnixFS file or a raw block.
    File,
    /// A UnixFS directory.
    Directory,
    /// A symbolic link.
    Symlink,
    /// An entry whose block no daemon has, or that is on a denylist. No pin has this kind.
    Unknown,
    /// Any other DAG, such as dag-cbor.
    #[serde(other)]
    Other,
}

impl FileKind {
    /// The kinds that a pin can have.
    pub const ALL: [Self; 4] = [Self::File, Self::Directory, Self::Symlink, Self::Other];

    /// Returns the kind's name in JSON and in queries.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Directory => "directory",
            Self::Symlink => "symlink",
            Self::Unknown => "unknown",
            Self::Other => "other",
        }
    }

    /// Parses the name of a kind.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let kind = Self::ALL.into_iter().find(|kind| kind.as_str() == text);
        kind.ok_or_else(|| {
            let known = Self::ALL.map(Self::as_str).join(", ");
            QueryError::invalid("kind", text, format!("be one of {known}"))
        })
    }
}

impl fmt::Display for FileKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// What a peer knows about the content of a pin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileInfo {
    /// The name under which the content was first added. Empty if unknown.
    pub name: String,
    /// The names under which the same content was added later.
    pub other_names: Vec<String>,
    /// The kind of the content, if it is known.
    pub kind: Option<FileKind>,
    /// The length of a file in bytes. For other kinds it equals `dag_size`.
    pub size: Option<u64>,
    /// The total size of the blocks, as the root block states it.
    pub dag_size: Option<u64>,
}

impl FileInfo {
    /// Returns all file names, the oldest first.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let names = std::iter::once(&self.name).chain(&self.other_names);
        names.map(String::as_str).filter(|name| !name.is_empty())
    }
}

/// A pin with the facts about its content. Its JSON is that of the pin, with the additional key
/// `file`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FilePin {
    /// The pinset entry.
    #[serde(flatten)]
    pub pin: Pin,
    /// The size, kind and file name.
    #[serde(default)]
    pub file: FileInfo,
}

impl FilePin {
    /// Returns the pin's name, or the file name if the pin has none.
    pub fn label(&self) -> &str {
        if self.pin.options.name.is_empty() {
            &self.file.name
        } else {
            &self.pin.options.name
        }
    }
}

impl Document for FilePin {}

/// The download progress of a pin on one peer's IPFS daemon, relative to the size of the content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchPercentage {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub peer: PeerId,
    /// Number of blocks that the daemon has fetched so far.
    pub blocks: u64,
    /// The size of those blocks, if the daemon reports it.
    #[serde(default)]
    pub bytes: Option<u64>,
    /// The size of all blocks, if it is known.
    #[serde(default)]
    pub total_bytes: Option<u64>,
    /// The share that has been fetched, if both sizes are known. It stays below 100 while the
    /// daemon is working.
    #[serde(default)]
    pub percent: Option<u8>,
}

impl FetchPercentage {
    /// Computes the percentage from the sizes.
    pub fn new(peer: PeerId, blocks: u64, bytes: Option<u64>, total_bytes: Option<u64>) -> Self {
        let share = bytes
            .zip(total_bytes)
            .and_then(|(n, of)| (u128::from(n) * 100).checked_div(of.into()));
        let percent = share.and_then(|share| u8::try_from(share.min(99)).ok());

        Self {
            peer,
            blocks,
            bytes,
            total_bytes,
            percent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;
    use crate::model::parse_cid;

    #[test]
    fn a_file_pin_is_the_json_of_its_pin_with_one_more_key() {
        let pin = Pin::new(parse_cid("QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq").unwrap());
        let file = FileInfo {
            name: "a".into(),
            kind: Some(FileKind::File),
            ..FileInfo::default()
        };
        let plain = json::to_string(&pin);
        let text = json::to_string(&FilePin {
            pin: pin.clone(),
            file: file.clone(),
        });
        let added =
            r#","file":{"name":"a","other_names":[],"kind":"file","size":null,"dag_size":null}}"#;
        assert_eq!(text, format!("{}{added}", plain.strip_suffix('}').unwrap()));
        let read: FilePin = serde_json::from_str(&text).unwrap();
        assert_eq!((json::to_string(&read.pin), read.file), (plain, file));
    }

    #[test]
    fn a_percentage_needs_both_sizes_and_stays_below_100() {
        let percent =
            |bytes, total| FetchPercentage::new(PeerId::random(), 1, bytes, total).percent;
        assert_eq!(percent(Some(250), Some(1000)), Some(25));
        assert_eq!(percent(Some(u64::MAX), Some(1)), Some(99));
        assert_eq!(
            [
                percent(None, Some(1)),
                percent(Some(1), None),
                percent(Some(1), Some(0))
            ],
            [None; 3]
        );
    }
}

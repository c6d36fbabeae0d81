//! The options and events of an import that go beyond [`AddParams`](super::AddParams) and
//! [`AddedOutput`].

use super::AddedOutput;
use crate::values::ValueError;

/// The options of Kubo's `add` that the Go implementation lacks. The default gives the same DAGs as
/// that implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportOptions {
    /// Blocks of up to this many bytes are inlined into identity CIDs. No block of more than 64
    /// bytes is inlined.
    pub inline_limit: Option<usize>,
    /// Maximum number of links in a file node. Values below 2 are treated as 2.
    pub max_file_links: usize,
    /// When and how a directory is split into a HAMT.
    pub directories: DirectoryLimits,
    /// Other limits for a root directory that has neither a mode nor a modification time.
    pub root_directory: Option<DirectoryLimits>,
    /// Whether empty directories are imported. A root is imported in any case.
    pub empty_dirs: bool,
    /// Whether each entry keeps the mode that the upload gives it, unless `metadata` has one.
    pub preserve_mode: bool,
    /// Whether each entry keeps the modification time that the upload gives it, unless `metadata`
    /// has one.
    pub preserve_mtime: bool,
    /// The mode and modification time of all entries. A file that is one raw block cannot store
    /// them.
    pub metadata: FileMetadata,
    /// Whether only the CIDs are computed. Nothing is then allocated, stored or pinned.
    pub only_hash: bool,
    /// Whether progress events have the full path, as in Kubo. The Go implementation omits the
    /// first component.
    pub full_progress_paths: bool,
    /// Whether a second file with the same path is refused, as in Kubo. In the Go implementation it
    /// replaces the first.
    pub unique_names: bool,
}

impl Default for ImportOptions {
    fn default() -> Self {
        Self {
            inline_limit: None,
            max_file_links: 174,
            directories: DirectoryLimits::default(),
            root_directory: None,
            empty_dirs: true,
            preserve_mode: false,
            preserve_mtime: false,
            metadata: FileMetadata::default(),
            only_hash: false,
            full_progress_paths: false,
            unique_names: false,
        }
    }
}

impl ImportOptions {
    /// Returns the metadata to store for an entry that was uploaded with the metadata `sent`.
    pub fn stored_metadata(&self, sent: FileMetadata) -> FileMetadata {
        let mut stored = self.metadata;
        if self.preserve_mode && stored.mode == 0 {
            stored.mode = sent.mode;
        }
        if self.preserve_mtime && stored.mtime.is_none() {
            stored.mtime = sent.mtime;
        }
        stored
    }
}

/// The limits above which a directory becomes a hash array mapped trie (HAMT), and the shape of
/// that trie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DirectoryLimits {
    /// Maximum number of entries in a single-node directory.
    pub max_links: Option<usize>,
    /// Number of slots in a HAMT node: a power of two from 8 to 1024.
    pub hamt_fanout: usize,
    /// Maximum size of a single-node directory in bytes. With 0, no directory becomes a HAMT.
    pub hamt_threshold: u64,
    /// How the size of a directory is measured.
    pub size_estimation: SizeEstimation,
}

impl Default for DirectoryLimits {
    fn default() -> Self {
        Self {
            max_links: None,
            hamt_fanout: 256,
            hamt_threshold: 256 << 10,
            size_estimation: SizeEstimation::Links,
        }
    }
}

impl DirectoryLimits {
    /// Checks a HAMT fanout.
    pub fn check_fanout(fanout: i64) -> Result<usize, ValueError> {
        let valid = usize::try_from(fanout)
            .ok()
            .filter(|n| n.is_power_of_two() && (8..=1024).contains(n));
        valid.ok_or(ValueError::Fanout(fanout))
    }
}

/// How a directory is measured against [`DirectoryLimits::hamt_threshold`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SizeEstimation {
    /// The total length of the names and CIDs of its entries.
    Links,
    /// The length of its encoded block.
    Block,
    /// It is not measured, so only its number of entries counts.
    Disabled,
}

/// The mode and modification time of a file, directory or symbolic link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FileMetadata {
    /// The mode in the bit layout of Go's `fs.FileMode`, which Kubo's API uses, or 0 if there is
    /// none.
    pub mode: u32,
    /// The modification time in seconds since the Unix epoch, and its nanoseconds.
    pub mtime: Option<(i64, u32)>,
}

impl FileMetadata {
    /// Whether there is neither a mode nor a modification time.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns the twelve POSIX permission bits of the mode. Go keeps setuid, setgid and sticky in
    /// higher bits.
    pub fn permissions(self) -> u32 {
        (self.mode & 0o777) | ((self.mode >> 12) & 0o6000) | ((self.mode >> 11) & 0o1000)
    }
}

/// What an [`ImportEvent`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Imported {
    /// A finished file or symbolic link.
    File,
    /// A finished directory.
    Directory,
    /// Anything else, such as progress, a shard or the root of a CAR file, or an entry of unknown
    /// type.
    #[default]
    Other,
}

/// An event of an import.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ImportEvent {
    /// The event as the REST API reports it.
    pub output: AddedOutput,
    /// What the event is about.
    pub subject: Imported,
    /// Whether the event reports a root, which is pinned at the end of the import.
    pub is_root: bool,
    /// The metadata that was uploaded with the root above this entry, whether or not it is stored.
    pub root_metadata: FileMetadata,
    /// Why the upload may not be enough to keep its content.
    pub warning: Option<&'static str>,
}

impl ImportEvent {
    /// Creates an event that has no metadata.
    pub fn new(output: AddedOutput, subject: Imported, is_root: bool) -> Self {
        Self {
            output,
            subject,
            is_root,
            root_metadata: FileMetadata::default(),
            warning: None,
        }
    }

    /// Converts an event of a plain add. Roots are recognised by their name, which depends on
    /// whether the upload is wrapped in a directory.
    pub fn of_add(output: AddedOutput, wraps: bool) -> Self {
        let is_top = if wraps {
            output.name.is_empty()
        } else {
            !output.name.contains('/')
        };
        let is_root = is_top && output.cid.is_some();
        Self::new(output, Imported::Other, is_root)
    }
}

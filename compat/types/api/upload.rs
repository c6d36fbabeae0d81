//! A streamed file tree, as a client uploads it.

use async_trait::async_trait;
use bytes::Bytes;

use super::{LocalBlocks, Result};
use crate::model::{AddParams, FileMetadata, ImportOptions};

/// The type of an entry in an uploaded file tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    /// A file; its content is read with [`Upload::read`].
    File,
    /// A directory, which is sent as a separate part of the upload.
    Directory,
    /// A symbolic link and its target.
    Symlink(Vec<u8>),
}

/// A file, directory or symbolic link in an [`Upload`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The path as sent, without a leading slash: `dir/sub/file`. It need not be valid UTF-8.
    pub path: Vec<u8>,
    /// Whether the entry is a file, a directory or a symbolic link.
    pub kind: EntryKind,
    /// The file's absolute path on the client (the `abspath` header), used by the `nocopy` option.
    pub abspath: Option<String>,
}

/// A streamed file tree, the input of `ClusterApi::add`.
///
/// Read a file's content before requesting the next entry; unread content is skipped.
#[async_trait]
pub trait Upload: Send {
    /// Returns the next entry, or `None` at the end of the upload.
    async fn next_entry(&mut self) -> Result<Option<Entry>>;
    /// Returns the next chunk of the current file, or `None` at the end of the file. Chunks may
    /// have any length.
    async fn read(&mut self) -> Result<Option<Bytes>>;
    /// Returns the mode and modification time that the client sent with the current entry.
    fn metadata(&self) -> FileMetadata {
        FileMetadata::default()
    }
    /// Returns about how many bytes the whole upload has, if that is known before it is read. A
    /// peer with a full disk gives up its trash only for an upload that will fit.
    fn size_hint(&self) -> Option<u64> {
        None
    }
}

/// How the files of an upload are imported and pinned.
#[derive(Debug, Clone)]
pub struct Import {
    /// The parameters of the Go implementation's `add`.
    pub params: AddParams,
    /// The options of Kubo's `add` that [`AddParams`] lacks.
    pub options: ImportOptions,
    /// What happens to the options of a root that is pinned already.
    pub existing: Existing,
    /// Whether this peer's daemon receives the blocks.
    pub local: LocalBlocks,
}

impl Import {
    /// Returns the import that the Go implementation makes of these parameters.
    pub fn new(params: AddParams) -> Self {
        Self {
            params,
            options: ImportOptions::default(),
            existing: Existing::Replace,
            local: LocalBlocks::IfAllocated,
        }
    }
}

/// How the options of a request combine with those of the party's existing claim. With none of them
/// does an upload weaken that claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// The request's options replace them, as in the Go implementation.
    Replace,
    /// Options that the request does not set are kept, as in Kubo. The expiry is not.
    Merge,
    /// The existing options take precedence, apart from the expiry.
    Keep,
}

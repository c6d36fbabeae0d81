//! Walks a UnixFS tree in the order of an archive, for the writers of [tar](super::tar) and
//! [ZIP](super::zip) files. It refuses a tree that would be extracted outside its root.

mod paths;

use bytes::Bytes;
use cluster_types::Cid;
use futures::stream::{BoxStream, Stream};
use futures::{StreamExt as _, stream};

use self::paths::{MAX_SYMLINKS, Symlinks};
use super::directory::Entries;
use super::unixfs::{self, Entry, EntryKind};
use super::walk::MAX_LINK_BYTES;
use super::{Error, Source};

/// Maximum directory nesting depth of an archive.
const MAX_DEPTH: usize = 1024;
/// Maximum length of an entry's path and of a symbolic link's target.
const MAX_PATH_BYTES: usize = 64 << 10;
/// Maximum number of bytes of a file name quoted in an error message.
const MAX_SHOWN_BYTES: usize = 255;

/// Why an entry cannot be packed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("its {0} has {1} bytes, the limit is {MAX_PATH_BYTES}")]
    TooLong(&'static str, usize),
    #[error("its target has a NUL byte")]
    NulInTarget,
    #[error("the tree is nested too deep, the limit is {MAX_DEPTH} levels")]
    TooDeep,
    #[error("paths through a symbolic link are not allowed, use CAR instead")]
    ThroughSymlink,
    #[error("the tree exceeds the limit of {MAX_SYMLINKS} symbolic links, use CAR instead")]
    TooManySymlinks,
}

/// What an entry that the source's filter denies does to an archive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnDenied {
    Fail,
    Skip,
}

/// A part of an archive.
pub enum Piece {
    /// An entry with its path. If it is a file, its data follow.
    Entry(Box<Entry>, Vec<u8>),
    Data(Bytes),
    EndOfFile,
}

/// Streams the tree at `cid`. Its root is called `name`, or by its CID if `name` is not a valid file
/// name.
pub fn walk(
    source: Source,
    cid: Cid,
    name: Vec<u8>,
    on_denied: OnDenied,
) -> impl Stream<Item = Result<Piece, Error>> + Send + 'static {
    let is_valid = paths::check_name(&name, 0).is_ok() && paths::depth(&name) == 0;
    let name = if is_valid {
        name
    } else {
        cid.to_string().into_bytes()
    };

    let state = State {
        source,
        root: Some((cid, name)),
        open: Vec::new(),
        path: Vec::new(),
        symlinks: Symlinks::default(),
        body: None,
        on_denied,
    };
    stream::try_unfold(state, |mut state| async move {
        let piece = state.next().await?;
        Ok(piece.map(|piece| (piece, state)))
    })
}

/// A directory whose entries are being written to the archive.
struct OpenDirectory {
    cid: Cid,
    entries: Entries,
    /// The parent directory's path, prefix-compressed against this directory's path: the length of
    /// the common prefix, and the remaining bytes. Storing a full path for each level would take
    /// quadratic memory.
    parent_path: (usize, Vec<u8>),
}

struct State {
    source: Source,
    /// CID and name of the root entry, until it has been written.
    root: Option<(Cid, Vec<u8>)>,
    /// Stack of the directories being written, with the innermost last.
    open: Vec<OpenDirectory>,
    /// Path of the innermost open directory.
    path: Vec<u8>,
    symlinks: Symlinks,
    /// Content stream of the file that is being written.
    body: Option<BoxStream<'static, Result<Bytes, Error>>>,
    on_denied: OnDenied,
}

impl State {
    async fn next(&mut self) -> Result<Option<Piece>, Error> {
        if let Some(body) = &mut self.body {
            if let Some(data) = body.next().await {
                return Ok(Some(Piece::Data(data?)));
            }
            self.body = None;
            return Ok(Some(Piece::EndOfFile));
        }

        let Some((cid, path)) = self.next_allowed().await? else {
            return Ok(None);
        };

        let entry = unixfs::stat(&self.source, cid).await?;
        self.check(&entry, &path).map_err(|why| {
            Error::message(format!(
                "the entry {:?} cannot be packed: {why}",
                shown(&path)
            ))
        })?;

        match &entry.kind {
            EntryKind::Directory => self.enter(cid, path.clone()).await?,
            EntryKind::File => {
                self.body = Some(unixfs::bytes(self.source.clone(), cid, 0..entry.size).boxed());
            }
            EntryKind::Symlink(_) => {}
        }
        Ok(Some(Piece::Entry(Box::new(entry), path)))
    }

    /// Like [`Self::next_entry`], after applying the filter.
    async fn next_allowed(&mut self) -> Result<Option<(Cid, Vec<u8>)>, Error> {
        while let Some((cid, path)) = self.next_entry().await? {
            match self.check_filter(&cid, &path) {
                Err(Error::Denied) if self.on_denied == OnDenied::Skip => {
                    tokio::task::coop::consume_budget().await;
                }
                checked => return checked.map(|()| Some((cid, path))),
            }
        }
        Ok(None)
    }

    fn check_filter(&self, cid: &Cid, path: &[u8]) -> Result<(), Error> {
        // The first segment is the name of the archive's root.
        if let Some(filter) = self.source.filter()
            && let Some(at) = path.iter().position(|byte| *byte == b'/')
        {
            filter.check_entry(&path[at + 1..], cid)?;
        }
        self.source.check_block(cid)
    }

    /// Returns the CID and path of the next archive entry in depth-first order.
    async fn next_entry(&mut self) -> Result<Option<(Cid, Vec<u8>)>, Error> {
        while let Some(directory) = self.open.last_mut() {
            if let Some(link) = directory.entries.next().await? {
                let path = paths::join(&self.path, &link.name)
                    .map_err(|why| bad_name(&directory.cid, &link.name, why))?;
                return Ok(Some((link.cid, path)));
            }

            let (n_shared, rest) = &directory.parent_path;
            self.path.truncate(*n_shared);
            self.path.extend_from_slice(rest);
            self.open.pop();
        }
        Ok(self.root.take())
    }

    /// Checks an entry against the length and depth limits, and against earlier symbolic links.
    fn check(&mut self, entry: &Entry, path: &[u8]) -> Result<(), Refusal> {
        let target = match &entry.kind {
            EntryKind::Symlink(target) => Some(&target[..]),
            _ => None,
        };

        for (what, text) in [("path", path), ("target", target.unwrap_or_default())] {
            if text.len() > MAX_PATH_BYTES {
                return Err(Refusal::TooLong(what, text.len()));
            }
        }

        if target.is_some_and(|target| target.contains(&0)) {
            return Err(Refusal::NulInTarget);
        }

        // The limit applies to both the number of open directories and the depth of the path. They
        // can differ, because entry names may contain `..` or `/`.
        if entry.kind == EntryKind::Directory
            && self.open.len().max(paths::depth(path)) >= MAX_DEPTH
        {
            return Err(Refusal::TooDeep);
        }

        self.symlinks.admit(path, target)
    }

    /// Opens a directory and pushes it onto the stack of open directories.
    async fn enter(&mut self, cid: Cid, path: Vec<u8>) -> Result<(), Error> {
        let max_bytes = self
            .open
            .last()
            .map_or(MAX_LINK_BYTES, |parent| parent.entries.unused_bytes());
        let entries = Entries::open_within(&self.source, cid, max_bytes).await?;
        let entries = entries.ok_or_else(|| Error::message(format!("{cid} is no directory")))?;

        // Checking the names now lets an invalid name in the root directory fail the request before
        // the response starts.
        let depth = paths::depth(&path);
        for name in entries.known_names() {
            paths::check_name(name, depth).map_err(|why| bad_name(&cid, name, why))?;
        }

        let n_shared = self
            .path
            .iter()
            .zip(&path)
            .take_while(|(one, other)| one == other)
            .count();
        let parent_path = (n_shared, self.path[n_shared..].to_vec());
        self.path = path;
        self.open.push(OpenDirectory {
            cid,
            entries,
            parent_path,
        });
        Ok(())
    }
}

fn bad_name(directory: &Cid, name: &[u8], why: &str) -> Error {
    Error::message(format!(
        "the entry {:?} of {directory} cannot be packed: {why}",
        shown(name)
    ))
}

/// Returns the last [`MAX_SHOWN_BYTES`] bytes of a name for use in an error message.
fn shown(name: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(&name[name.len().saturating_sub(MAX_SHOWN_BYTES)..])
}

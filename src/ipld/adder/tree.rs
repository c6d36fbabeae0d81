//! A compact in-memory tree of an upload's entries, from which its directory nodes are built.
//!
//! The tree is designed for a million entries. Each entry is a record in an arena, an offset and a
//! hash table slot, which take about 90 bytes plus the name. Records are immutable, so replacing an
//! entry leaves its old record unused.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use cluster_types::{Cid, FileMetadata};
use hashbrown::HashTable;

use super::{Error, paths};

/// Size of the first arena segment in bytes. Each further segment doubles in size, up to
/// [`MAX_SEGMENT_BYTES`].
const MIN_SEGMENT_BYTES: usize = 1024;
const MAX_SEGMENT_BYTES: usize = 1024 * 1024;

/// Size of an entry record's header: the parent ID (4 bytes), the length of a file's size and CID
/// (1), and the name length (4).
const HEAD_BYTES: usize = 9;

/// Maximum number of entries in an upload. Reaching it would take hundreds of gigabytes of memory.
const MAX_ENTRIES: usize = u32::MAX as usize - 1;

/// The ID of a directory in a [`Tree`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Dir(u32);

impl Dir {
    /// The virtual directory that contains the upload's top-level entries.
    pub(super) const ROOT: Self = Self(u32::MAX);
}

/// The type of a directory entry.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Directory(Dir),
    /// A file or symlink, with its CID and cumulative size.
    Leaf(Cid, u64),
}

/// An entry of a directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) parent: Dir,
    pub(super) name: &'a [u8],
    pub(super) kind: Kind,
}

/// The entries of an upload, indexed by parent directory and name.
#[derive(Debug, Default)]
pub(super) struct Tree {
    segments: Vec<Vec<u8>>,
    /// The segment number and byte offset of each entry's record, indexed by entry ID.
    offsets: Vec<(u32, u32)>,
    /// Entry IDs, hashed by parent directory and name.
    table: HashTable<u32>,
    hasher: RandomState,
    /// The metadata of the directories that have any.
    metadata: HashMap<Dir, FileMetadata>,
}

impl Tree {
    /// Finds or creates the subdirectory `name` of `dir`, and returns it with whether it was
    /// created. An empty name refers to `dir` itself.
    pub(super) fn child(&mut self, dir: Dir, name: &[u8]) -> Result<(Dir, bool), Error> {
        if name.is_empty() {
            return Ok((dir, false));
        }

        match self.find(dir, name) {
            None => Ok((Dir(self.add(dir, name, None)?), true)),
            Some(id) => match self.entry(id).kind {
                Kind::Directory(found) => Ok((found, false)),
                Kind::Leaf(..) => Err(Error::NotADirectory(paths::text(name))),
            },
        }
    }

    /// Adds a file or symlink to `dir`. It replaces an existing file of the same name, as in the Go
    /// implementation.
    pub(super) fn insert(
        &mut self,
        dir: Dir,
        name: &[u8],
        cid: Cid,
        tsize: u64,
    ) -> Result<(), Error> {
        match self.find(dir, name) {
            None => self.add(dir, name, Some((cid, tsize))).map(|_| ()),
            Some(id) => match self.entry(id).kind {
                Kind::Directory(_) => Err(Error::EntryExists),
                Kind::Leaf(..) => {
                    self.offsets[id as usize] = self.record(dir, name, Some((cid, tsize)))?;
                    Ok(())
                }
            },
        }
    }

    /// Returns whether a file with this name and CID would replace one with other content.
    pub(super) fn has_other_file(&self, dir: Dir, name: &[u8], cid: &Cid) -> bool {
        let kind = self.find(dir, name).map(|id| self.entry(id).kind);
        matches!(kind, Some(Kind::Leaf(existing, _)) if existing != *cid)
    }

    /// Sets the mode and modification time of a directory.
    pub(super) fn set_metadata(&mut self, dir: Dir, metadata: FileMetadata) {
        if !metadata.is_empty() {
            self.metadata.insert(dir, metadata);
        }
    }

    pub(super) fn metadata(&self, dir: Dir) -> FileMetadata {
        self.metadata.get(&dir).copied().unwrap_or_default()
    }

    /// Removes `dir` if it is the entry that was added last, which implies that it is empty.
    pub(super) fn remove_if_last(&mut self, dir: Dir) {
        if dir == Dir::ROOT || dir.0 as usize + 1 != self.offsets.len() {
            return;
        }

        let hash = self.hasher.hash_one((self.parent(dir.0), self.name(dir.0)));
        if let Ok(slot) = self.table.find_entry(hash, |id| *id == dir.0) {
            slot.remove();
        }
        self.offsets.pop();
        self.metadata.remove(&dir);
    }

    /// Returns the IDs of all descendants of `dir`, sorted by their parent's creation order and
    /// then by name.
    pub(super) fn descendants(&self, dir: Dir) -> Vec<u32> {
        let first = if dir == Dir::ROOT {
            0
        } else {
            dir.0 as usize + 1
        };

        // A directory has a lower ID than its entries, so one forward pass finds all descendants.
        let mut is_descendant = vec![false; self.offsets.len() - first];
        let mut found = Vec::new();
        for id in first..self.offsets.len() {
            let parent = self.parent(id as u32);
            let is_parent_descendant = parent != Dir::ROOT
                && parent.0 as usize >= first
                && is_descendant[parent.0 as usize - first];
            if parent == dir || is_parent_descendant {
                is_descendant[id - first] = true;
                found.push(id as u32);
            }
        }
        drop(is_descendant);

        found.sort_unstable_by(|a, b| {
            (self.parent(*a), self.name(*a)).cmp(&(self.parent(*b), self.name(*b)))
        });
        found
    }

    /// Returns the entry with the given ID.
    pub(super) fn entry(&self, id: u32) -> Entry<'_> {
        let (name, rest) = self.name_and_rest(id);
        let kind = match rest.split_first_chunk::<8>() {
            None => Kind::Directory(Dir(id)),
            // Decoding cannot fail, because `record` wrote this CID.
            Some((tsize, cid)) => Kind::Leaf(
                Cid::read_bytes(cid).unwrap_or_default(),
                u64::from_le_bytes(*tsize),
            ),
        };
        Entry {
            parent: self.parent(id),
            name,
            kind,
        }
    }

    pub(super) fn name(&self, id: u32) -> &[u8] {
        self.name_and_rest(id).0
    }

    /// Returns the directory that contains an entry.
    pub(super) fn parent(&self, id: u32) -> Dir {
        let bytes = self.bytes(id);
        Dir(u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    fn find(&self, dir: Dir, name: &[u8]) -> Option<u32> {
        let hash = self.hasher.hash_one((dir, name));
        self.table
            .find(hash, |id| self.parent(*id) == dir && self.name(*id) == name)
            .copied()
    }

    fn add(&mut self, dir: Dir, name: &[u8], leaf: Option<(Cid, u64)>) -> Result<u32, Error> {
        if self.offsets.len() == MAX_ENTRIES {
            return Err(Error::TooManyEntries);
        }

        let offset = self.record(dir, name, leaf)?;
        let id = self.offsets.len() as u32;
        self.offsets.push(offset);

        let hash = self.hasher.hash_one((dir, name));
        // The table is moved out of `self` because resizing it rehashes the other entries, which
        // borrows `self`.
        let mut table = std::mem::take(&mut self.table);
        table.insert_unique(hash, id, |id| {
            self.hasher.hash_one((self.parent(*id), self.name(*id)))
        });
        self.table = table;
        Ok(id)
    }

    /// Appends a record to the arena and returns its segment number and offset.
    fn record(
        &mut self,
        dir: Dir,
        name: &[u8],
        leaf: Option<(Cid, u64)>,
    ) -> Result<(u32, u32), Error> {
        let name_len = u32::try_from(name.len()).map_err(|_| Error::TooManyEntries)?;
        let mut cid = [0; 96];
        // An encoded CID has at most 1 + 10 + 10 + 1 + 64 bytes.
        let cid_len = leaf.map_or(0, |(leaf, _)| leaf.write_bytes(&mut cid[..]).unwrap_or(0));
        // The size and the CID follow the name of a file. A directory has neither.
        let rest_len = if leaf.is_some() { 8 + cid_len } else { 0 };
        let len = HEAD_BYTES + name.len() + rest_len;

        let fits = self
            .segments
            .last()
            .is_some_and(|last| last.capacity() - last.len() >= len);
        if !fits {
            let size = MIN_SEGMENT_BYTES << self.segments.len().min(20);
            self.segments
                .push(Vec::with_capacity(size.min(MAX_SEGMENT_BYTES).max(len)));
        }

        let segment = self.segments.len() - 1;
        let bytes = &mut self.segments[segment];
        let offset = (segment as u32, bytes.len() as u32);

        bytes.extend_from_slice(&dir.0.to_le_bytes());
        bytes.push(rest_len as u8);
        bytes.extend_from_slice(&name_len.to_le_bytes());
        bytes.extend_from_slice(name);
        if let Some((_, tsize)) = leaf {
            bytes.extend_from_slice(&tsize.to_le_bytes());
            bytes.extend_from_slice(&cid[..cid_len]);
        }
        Ok(offset)
    }

    fn bytes(&self, id: u32) -> &[u8] {
        let (segment, offset) = self.offsets[id as usize];
        &self.segments[segment as usize][offset as usize..]
    }

    /// Returns an entry's name and its encoded cumulative size and CID. The latter two are empty
    /// for a directory.
    fn name_and_rest(&self, id: u32) -> (&[u8], &[u8]) {
        let bytes = self.bytes(id);
        let name_len = u32::from_le_bytes([bytes[5], bytes[6], bytes[7], bytes[8]]) as usize;
        let rest_len = usize::from(bytes[4]);
        bytes[HEAD_BYTES..HEAD_BYTES + name_len + rest_len].split_at(name_len)
    }

    /// Returns the number of bytes that the tree has allocated.
    pub(super) fn n_bytes(&self) -> usize {
        self.segments.iter().map(Vec::capacity).sum::<usize>()
            + self.offsets.capacity() * size_of::<(u32, u32)>()
            + self.table.allocation_size()
            + self.metadata.capacity() * size_of::<(Dir, FileMetadata)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cids::CidBuilder;

    fn leaf(data: &str) -> Cid {
        CidBuilder::new(1, "sha2-256").unwrap().raw(data.as_bytes())
    }

    fn make(tree: &mut Tree, path: &str) -> Result<(Dir, bool), Error> {
        path.split('/')
            .try_fold((Dir::ROOT, false), |(dir, _), name| {
                tree.child(dir, name.as_bytes())
            })
    }

    #[test]
    fn entries_are_sorted_by_directory_and_name() {
        let mut tree = Tree::default();
        let (b, is_new) = make(&mut tree, "b").unwrap();
        assert!(is_new);
        tree.insert(b, b"y", leaf("1"), 1).unwrap();
        let (deep, is_new) = make(&mut tree, "b/c/d").unwrap();
        assert!(is_new && !make(&mut tree, "b/c").unwrap().1);
        tree.insert(deep, b"f", leaf("2"), 2).unwrap();
        let (a, _) = make(&mut tree, "a").unwrap();
        tree.insert(a, b"z", leaf("3"), 3).unwrap();
        tree.insert(b, b"x", leaf("4"), 4).unwrap();
        // A second file with the same name replaces the first.
        tree.insert(b, b"y", leaf("5"), 5).unwrap();
        let names = |dir| {
            let of = |id| String::from_utf8(tree.name(id).to_vec()).unwrap();
            tree.descendants(dir)
                .into_iter()
                .map(of)
                .collect::<String>()
        };
        assert_eq!(names(b), "cxydf");
        assert_eq!(names(a), "z");
        assert_eq!(names(Dir::ROOT), "cxydfzab", "the top level comes last");
        let y = tree.descendants(b)[2];
        assert!(matches!(tree.entry(y).kind, Kind::Leaf(cid, 5) if cid == leaf("5")));
    }

    #[test]
    fn name_cannot_be_both_file_and_directory() {
        let mut tree = Tree::default();
        let (dir, _) = make(&mut tree, "d").unwrap();
        tree.insert(Dir::ROOT, b"f", leaf(""), 0).unwrap();
        assert_eq!(
            tree.insert(Dir::ROOT, b"d", leaf(""), 0),
            Err(Error::EntryExists)
        );
        assert_eq!(
            make(&mut tree, "f/x"),
            Err(Error::NotADirectory("f".into()))
        );
        assert_eq!(make(&mut tree, "/d//"), Ok((dir, false)));
        assert_eq!(make(&mut tree, ""), Ok((Dir::ROOT, false)));
    }

    #[test]
    fn names_of_any_length_fit() {
        let mut tree = Tree::default();
        let names: Vec<Vec<u8>> = [1, 1000, 70_000, 3_000_000, 5]
            .map(|n| vec![b'n'; n])
            .to_vec();
        for name in &names {
            tree.insert(Dir::ROOT, name, leaf("x"), 1).unwrap();
        }
        let found: Vec<_> = tree
            .descendants(Dir::ROOT)
            .into_iter()
            .map(|id| tree.name(id).len())
            .collect();
        assert_eq!(found, [1, 5, 1000, 70_000, 3_000_000]);
    }

    /// Checks the memory bound in the module documentation, using names of 12 bytes.
    #[test]
    fn memory_per_entry_is_bounded() {
        const N: usize = 100_000;
        let mut tree = Tree::default();
        let cid = leaf("x");
        let (dir, _) = make(&mut tree, "d").unwrap();
        for i in 0..N {
            tree.insert(dir, format!("file{i:08}").as_bytes(), cid, 7)
                .unwrap();
        }
        assert!(
            tree.n_bytes() <= N * (90 + 12),
            "{} bytes an entry",
            tree.n_bytes() / N
        );
        let mut tree = Tree::default();
        for i in 0..N {
            make(&mut tree, &format!("{i:012}")).unwrap();
        }
        assert!(
            tree.n_bytes() <= N * (90 + 12),
            "{} bytes a directory",
            tree.n_bytes() / N
        );
    }
}

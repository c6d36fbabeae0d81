//! A tree with changes that are written only when a changed directory is needed.

use ipld::edit::{Entries, Item};

use super::not_a_directory;
use crate::Job;
use crate::directories::spellings_of;
use crate::error::{Error, Result};
use crate::patch::{Change, Patch};
use crate::path::{FolderPath, Names};

pub(crate) struct Draft<'a> {
    pub(super) job: &'a Job<'a>,
    root: Item,
    patch: Patch,
}

/// What a draft has at a path.
struct Sight {
    /// The path as it is stored, as far as it exists.
    stored: Names,
    /// The content, without the changes below it.
    item: Option<Item>,
    has_changes: bool,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(job: &'a Job<'a>, root: Item) -> Self {
        Self {
            job,
            root,
            patch: Patch::default(),
        }
    }

    /// Writes the changes, and returns the root.
    pub(crate) async fn flush(&mut self) -> Result<Item> {
        let patch = std::mem::take(&mut self.patch);
        let root = self
            .job
            .patched(Some(self.root), &patch, Some(self.root.cid));
        self.root = root.await?.unwrap_or(self.root);
        Ok(self.root)
    }

    pub(super) fn set(&mut self, path: &FolderPath, item: Option<Item>) {
        self.patch.set(&path.names, item);
    }

    pub(super) fn directory(&self, entries: Entries) -> Result<Item> {
        Ok(self.job.editor.directory(entries, Some(self.root.cid))?)
    }

    /// Parses a path, and spells the part that exists as it is stored.
    pub(super) async fn parse(&self, text: &str) -> Result<FolderPath> {
        let mut path = FolderPath::parse(text)?;
        if !text.is_ascii() {
            path.names = self.look(&path.names).await?.stored;
        }
        Ok(path)
    }

    /// Returns the path of an entry of a directory, spelled as it is stored.
    pub(super) async fn entry(&self, directory: &FolderPath, name: &[u8]) -> Result<FolderPath> {
        let path = directory.join(name);
        if name.is_ascii() {
            return Ok(path);
        }
        Ok(FolderPath::of(self.look(&path.names).await?.stored))
    }

    /// Returns whether a path is a directory, or `None` if it does not exist.
    pub(super) async fn is_directory(&self, path: &FolderPath) -> Result<Option<bool>> {
        match self.look(&path.names).await?.item {
            Some(item) => Ok(Some(self.job.is_directory(item.cid).await?)),
            None => Ok(None),
        }
    }

    /// Returns what is at a path.
    pub(super) async fn find(&mut self, path: &FolderPath) -> Result<Option<Item>> {
        let sight = self.look(&path.names).await?;
        if !sight.has_changes {
            return Ok(sight.item);
        }

        self.flush().await?;
        Ok(self.look(&path.names).await?.item)
    }

    pub(super) async fn existing(&mut self, path: &FolderPath) -> Result<Item> {
        let item = self.find(path).await?;
        let item = item.ok_or_else(|| Error::absent(format!("{path} does not exist")))?;
        if path.has_slash && !self.job.is_directory(item.cid).await? {
            return Err(not_a_directory(path));
        }
        Ok(item)
    }

    /// Follows a path. Fails if a file is on the way.
    async fn look(&self, path: &[Vec<u8>]) -> Result<Sight> {
        let mut stored = Names::new();
        let mut patch = Some(&self.patch);
        let mut item = self.changed(Some(self.root), patch)?;

        for name in path {
            let child = match item {
                Some(parent) if !self.job.is_directory(parent.cid).await? => {
                    return Err(not_a_directory(&FolderPath::of(stored)));
                }
                Some(parent) => self.job.spelled_child(parent.cid, name).await?,
                None => None,
            };

            let is_changed =
                |name: &Vec<u8>| patch.is_some_and(|it| it.children.contains_key(name));
            let (name, child) = match child {
                Some((name, child)) => (name, Some(child)),
                None => {
                    let changed = spellings_of(name).into_iter().find(is_changed);
                    (changed.unwrap_or_else(|| name.clone()), None)
                }
            };

            patch = patch.and_then(|patch| patch.children.get(&name));
            item = self.changed(child, patch)?;
            stored.push(name);
        }

        Ok(Sight {
            stored,
            item,
            has_changes: patch.is_some_and(|patch| !patch.children.is_empty()),
        })
    }

    /// Applies the change of one path. A directory that only later changes create is empty here.
    fn changed(&self, item: Option<Item>, patch: Option<&Patch>) -> Result<Option<Item>> {
        let Some(patch) = patch else {
            return Ok(item);
        };

        let item = match patch.change {
            Change::Keep => item,
            Change::Remove => None,
            Change::Set(item) => Some(item),
        };
        if item.is_none() && !patch.children.is_empty() {
            return self.directory(Entries::new()).map(Some);
        }
        Ok(item)
    }
}

//! Collects changes of paths, so that each directory is written once.

use std::collections::BTreeMap;

use cluster_types::Cid;
use ipld::edit::{Entries, Item};

use crate::Job;
use crate::error::Result;

/// What becomes of a path, and of those below it.
#[derive(Default)]
pub(crate) struct Patch {
    pub(crate) change: Change,
    /// They apply after `change`.
    pub(crate) children: BTreeMap<Vec<u8>, Patch>,
}

#[derive(Default, Clone, Copy)]
pub(crate) enum Change {
    #[default]
    Keep,
    Remove,
    Set(Item),
}

impl Patch {
    /// Sets or removes what is at a path. That undoes the earlier changes below it.
    pub(crate) fn set(&mut self, path: &[Vec<u8>], item: Option<Item>) {
        let mut patch = self;
        for name in path {
            patch = patch.children.entry(name.clone()).or_default();
        }

        patch.change = item.map_or(Change::Remove, Change::Set);
        patch.children.clear();
    }
}

impl Job<'_> {
    /// Returns what a patch makes of `base`. Missing directories get the CID format of `like`.
    pub(crate) async fn patched(
        &self,
        base: Option<Item>,
        patch: &Patch,
        like: Option<Cid>,
    ) -> Result<Option<Item>> {
        let item = match patch.change {
            Change::Keep => base,
            Change::Remove => None,
            Change::Set(item) => Some(item),
        };
        if patch.children.is_empty() {
            return Ok(item);
        }

        let directory = match item {
            Some(item) if self.is_directory(item.cid).await? => item,
            _ => self.editor.directory(Entries::new(), like)?,
        };
        let mut changes = Vec::new();
        for (name, below) in &patch.children {
            let old = self.child(directory.cid, name).await?;
            let new = Box::pin(self.patched(old, below, like)).await?;
            if new != old {
                changes.push((name.clone(), new));
            }
        }
        Ok(Some(self.editor.set_entries(directory, changes).await?))
    }
}

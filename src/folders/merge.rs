//! Merges two trees by path, against their common ancestor. The result depends on nothing but the
//! three trees.
//!
//! If both sides have changed one path, both files stay. A change wins over a removal.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cluster_types::Cid;
use ipld::edit::{Editor, Entries, EntryChange, Item};
use ipld::read::Error;
use parking_lot::Mutex;

use crate::path::with_suffix;

/// Deeper directories that differ are treated like files.
const MAX_DEPTH: usize = 100;

/// Maximum number of different pairs of directories that one merge combines.
const MAX_PAIRS: usize = 200_000;

/// Number of characters of its CID that the name of a conflicting copy has.
const CID_END_CHARS: usize = 8;

/// Merges two directories. If both have changed a file, that of `first` keeps the name. Without an
/// ancestor, the result is their union.
pub(crate) async fn merge(
    editor: &Editor,
    ancestor: Option<Cid>,
    first: Item,
    second: Item,
) -> Result<Item, Error> {
    let merger = Merger {
        editor,
        depth: 0,
        merged: &Mutex::default(),
    };
    merger.directories(ancestor, first, second).await
}

/// The results so far, by the ancestor and the two sides.
type Merged = HashMap<(Option<Cid>, Cid, Cid), Item>;

struct Merger<'a> {
    editor: &'a Editor,
    depth: usize,
    /// The lock is never held across an await.
    merged: &'a Mutex<Merged>,
}

impl Merger<'_> {
    async fn directories(
        &self,
        ancestor: Option<Cid>,
        first: Item,
        second: Item,
    ) -> Result<Item, Error> {
        let editor = self.editor;
        let in_first = editor.only_in(first.cid, second.cid).await?;
        let in_second = editor.only_in(second.cid, first.cid).await?;
        let mut before = self.dropped(ancestor, first).await?;
        before.extend(self.dropped(ancestor, second).await?);

        let mut changes = BTreeMap::new();
        let mut conflicts = Vec::new();
        let names: BTreeSet<&Vec<u8>> = in_first.keys().chain(in_second.keys()).collect();
        for name in names {
            let own = in_first.get(name).copied();
            let other = in_second.get(name).copied();

            let (winner, loser) = self.entry(before.get(name).copied(), own, other).await?;
            if winner != own {
                changes.insert(name.clone(), winner);
            }
            conflicts.extend(loser.map(|loser| (name, loser)));
        }

        for (name, loser) in conflicts {
            let (name, item) = self.conflict(first, &changes, name, loser).await?;
            changes.insert(name, item);
        }
        editor
            .set_entries(first, changes.into_iter().collect())
            .await
    }

    /// Returns the entries of the ancestor that a side has removed or replaced. They also appear
    /// under the names of conflicts, which an earlier merge of the other side may have given them.
    async fn dropped(
        &self,
        ancestor: Option<Cid>,
        side: Item,
    ) -> Result<BTreeMap<Vec<u8>, Cid>, Error> {
        let Some(ancestor) = ancestor else {
            return Ok(BTreeMap::new());
        };

        let entries = self.editor.only_in(ancestor, side.cid).await?;
        let mut dropped = BTreeMap::new();
        for (name, item) in entries {
            let renamed = conflict_name(&name, &item.cid);
            if self.editor.child(side.cid, &renamed).await?.is_none() {
                dropped.entry(renamed).or_insert(item.cid);
            }
            dropped.insert(name, item.cid);
        }
        Ok(dropped)
    }

    /// Returns what a name has after the merge, and what stays beside it under another name.
    async fn entry(
        &self,
        before: Option<Cid>,
        own: Option<Item>,
        other: Option<Item>,
    ) -> Result<(Option<Item>, Option<Item>), Error> {
        for (unchanged, changed) in [(own, other), (other, own)] {
            if unchanged.map(|item| item.cid) == before {
                return Ok((changed, None));
            }
        }

        let before = match before {
            Some(cid) if self.is_directory(cid).await? => Some(cid),
            _ => None,
        };
        if let Some((own, other)) = own.zip(other)
            && self.is_directory(own.cid).await?
            && self.is_directory(other.cid).await?
        {
            return Ok((Some(self.descend(before, own, other).await?), None));
        }

        let own = self.remainder(before, own).await?;
        let other = self.remainder(before, other).await?;
        Ok(match (own, other) {
            (Some(own), Some(other)) if self.is_directory(other.cid).await? => {
                (Some(other), Some(own))
            }
            (Some(own), other) => (Some(own), other),
            (None, other) => (other, None),
        })
    }

    /// Returns what is left of an item if the other side has removed the directory `before`.
    async fn remainder(
        &self,
        before: Option<Cid>,
        item: Option<Item>,
    ) -> Result<Option<Item>, Error> {
        let Some(directory) = item.filter(|_| before.is_some()) else {
            return Ok(item);
        };
        if !self.is_directory(directory.cid).await? {
            return Ok(item);
        }

        let empty = self.editor.directory(Entries::new(), None)?;
        let rest = self.descend(before, directory, empty).await?;
        let is_empty = self.editor.is_empty(rest.cid).await?;
        Ok((!is_empty).then_some(rest))
    }

    async fn descend(&self, before: Option<Cid>, own: Item, other: Item) -> Result<Item, Error> {
        let key = (before, own.cid, other.cid);
        let known = self.merged.lock().get(&key).copied();
        if let Some(known) = known {
            return Ok(known);
        }
        if self.merged.lock().len() >= MAX_PAIRS {
            return Err(Error::Message(format!(
                "the versions differ in more than {MAX_PAIRS} directories"
            )));
        }

        let below = Merger {
            depth: self.depth + 1,
            ..*self
        };
        let item = Box::pin(below.directories(before, own, other)).await?;
        self.merged.lock().insert(key, item);
        Ok(item)
    }

    async fn is_directory(&self, cid: Cid) -> Result<bool, Error> {
        Ok(self.depth < MAX_DEPTH && self.editor.is_directory(cid).await?)
    }

    /// Finds a name for the loser of a conflict that has no other content.
    async fn conflict(
        &self,
        directory: Item,
        changes: &BTreeMap<Vec<u8>, Option<Item>>,
        name: &[u8],
        loser: Item,
    ) -> Result<EntryChange, Error> {
        let mut name = conflict_name(name, &loser.cid);
        loop {
            let existing = match changes.get(&name) {
                Some(changed) => *changed,
                None => self.editor.child(directory.cid, &name).await?,
            };
            if existing.is_none_or(|existing| existing.cid == loser.cid) {
                return Ok((name, Some(loser)));
            }
            name.push(b'~');
        }
    }
}

/// Returns a name such as `report.conflict-1a2b3c4d.txt`. It needs no quoting, keeps its extension,
/// and fits into a file system.
fn conflict_name(name: &[u8], cid: &Cid) -> Vec<u8> {
    let cid = cid.to_string().into_bytes();
    let end = &cid[cid.len().saturating_sub(CID_END_CHARS)..];
    with_suffix(name, &[b".conflict-", end].concat())
}

//! Finds entries by their names, in any Unicode form, and remembers the directories that it reads.

use std::collections::HashMap;
use std::sync::Arc;

use cluster_types::{Cid, spellings};
use ipld::edit::{self, Entries, Item};
use ipld::unixfs::Kind;
use parking_lot::Mutex;

use crate::Job;
use crate::error::Result;
use crate::path::{FolderPath, Names};

/// Number of entries beyond which everything is forgotten.
const MAX_REMEMBERED: usize = 100_000;

enum Listing {
    /// It is no directory.
    None,
    Sharded,
    Plain {
        entries: Entries,
        /// The names that are not ASCII, by their composed form.
        spellings: HashMap<String, Vec<u8>>,
    },
}

/// The listings with their number of entries. The lock is never held across an await.
#[derive(Default)]
pub(crate) struct Directories(Mutex<(HashMap<Cid, Arc<Listing>>, usize)>);

/// Returns a name as text if it may have other spellings.
fn accented(name: &[u8]) -> Option<&str> {
    str::from_utf8(name).ok().filter(|text| !text.is_ascii())
}

/// Returns a name, and then its other normal forms.
pub(crate) fn spellings_of(name: &[u8]) -> Vec<Vec<u8>> {
    match accented(name) {
        Some(text) => spellings::all_of(text).into_iter().map(Vec::from).collect(),
        None => vec![name.to_vec()],
    }
}

impl Job<'_> {
    async fn listing(&self, cid: Cid) -> Result<Arc<Listing>> {
        let known = self.directories.0.lock().0.get(&cid).cloned();
        if let Some(known) = known {
            return Ok(known);
        }

        let mut n_entries = 1;
        let listing = if !self.editor.is_directory(cid).await? {
            Listing::None
        } else if edit::read(self.editor.source(), cid).await?.kind == Kind::Hamt {
            Listing::Sharded
        } else {
            let entries = self.editor.entries(cid).await?;
            n_entries += entries.len();
            let names = entries.keys().filter_map(|name| accented(name));
            let spellings = names.map(|name| (spellings::composed(name).into_owned(), name.into()));
            Listing::Plain {
                spellings: spellings.collect(),
                entries,
            }
        };

        let listing = Arc::new(listing);
        let mut known = self.directories.0.lock();
        if known.1 > MAX_REMEMBERED {
            *known = Default::default();
        }
        known.0.insert(cid, Arc::clone(&listing));
        known.1 += n_entries;
        Ok(listing)
    }

    pub(crate) async fn is_directory(&self, cid: Cid) -> Result<bool> {
        Ok(!matches!(*self.listing(cid).await?, Listing::None))
    }

    /// Returns the entry with exactly this name. A file has none.
    pub(crate) async fn child(&self, parent: Cid, name: &[u8]) -> Result<Option<Item>> {
        match &*self.listing(parent).await? {
            Listing::None => Ok(None),
            Listing::Sharded => Ok(self.editor.child(parent, name).await?),
            Listing::Plain { entries, .. } => Ok(entries.get(name).copied()),
        }
    }

    /// Returns what is at exactly this path.
    pub(crate) async fn lookup(&self, root: Item, path: &[Vec<u8>]) -> Result<Option<Item>> {
        let mut item = root;
        for name in path {
            match self.child(item.cid, name).await? {
                Some(child) => item = child,
                None => return Ok(None),
            }
        }
        Ok(Some(item))
    }

    /// Returns the entry that has this name in any form, with its stored name. A sharded directory
    /// is searched only for the normal forms.
    pub(crate) async fn spelled_child(
        &self,
        parent: Cid,
        name: &[u8],
    ) -> Result<Option<(Vec<u8>, Item)>> {
        let mut names = spellings_of(name);
        if let Some(text) = accented(name)
            && let Listing::Plain { spellings, .. } = &*self.listing(parent).await?
        {
            names.extend(spellings.get(&*spellings::composed(text)).cloned());
        }

        for name in names {
            if let Some(item) = self.child(parent, &name).await? {
                return Ok(Some((name, item)));
            }
        }
        Ok(None)
    }

    /// Returns the stored names of as much of a path as exists, and what is at their end.
    async fn descend(&self, root: Cid, path: &[Vec<u8>]) -> Result<(Names, Cid)> {
        let mut stored = Names::new();
        let mut cid = root;
        for name in path {
            let Some((name, child)) = self.spelled_child(cid, name).await? else {
                break;
            };
            stored.push(name);
            cid = child.cid;
        }
        Ok((stored, cid))
    }

    /// Returns the stored spelling of a path in the tree `root`, and its content.
    pub async fn resolve(&self, root: Cid, path: &FolderPath) -> Result<Option<(Names, Cid)>> {
        let (stored, cid) = self.descend(root, &path.names).await?;
        Ok((stored.len() == path.names.len()).then_some((stored, cid)))
    }

    /// Returns the ways in which earlier versions may have spelled a path of the tree `root`.
    pub(crate) async fn spellings_in(&self, root: Cid, path: &FolderPath) -> Result<Vec<Names>> {
        let (stored, _) = self.descend(root, &path.names).await?;
        let mut paths = vec![stored.clone()];
        if stored.len() == path.names.len() {
            return Ok(paths);
        }

        paths.clear();
        for rest in spellings_of(&path.names[stored.len()..].join(&b'/')) {
            let rest = rest.split(|byte| *byte == b'/').map(Vec::from);
            paths.push(stored.iter().cloned().chain(rest).collect());
        }
        Ok(paths)
    }
}

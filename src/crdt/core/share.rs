//! What a replica sends to another one that takes its set ([`super::take`]).
//!
//! One snapshot has the extent: heads, what is still looked for, the names of all merged nodes, and deletes of adds that
//! are not here yet. The rows of the keys follow from any number of later snapshots: what they hold beyond the extent comes
//! from nodes that the other one will merge too.

use std::ops::ControlFlow;

use store::{KvRead, Table};

use super::adds::{self, AddRef};
use super::repair::Dirt;
use super::{Error, Heads, Row, context, keys, root, stand_in};
use crate::protocol::set_pb::{Add, Entry, Extent};

/// Nodes that are known and not merged, with which a set is still given away.
const MAX_UNFINISHED: usize = 64 * 1024;

/// The extent of the set. `None` while it is no state to give away: another one is being taken, much is missing, or the
/// DAG was marked dirty.
pub fn extent(view: &dyn KvRead) -> Result<Option<Extent>, Error> {
    if context::taking(view)?.is_some() || Dirt::load(view)? == Dirt::Marked {
        return Ok(None);
    }
    let mut unfinished = Vec::new();
    view.scan(Table::Unfinished, b"", None, &mut |key, row| {
        unfinished.push((key.to_vec(), row.to_vec()));
        if unfinished.len() > MAX_UNFINISHED { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let heads = Heads::load(view)?.heights().collect();
    let mut roots = Vec::new();
    view.scan(Table::Meta, root::ROWS, None, &mut |key, row| {
        roots.push((key.to_vec(), row.to_vec()));
        ControlFlow::Continue(())
    })?;
    let n_keys = view.len(Table::Values)?;
    Ok((unfinished.len() <= MAX_UNFINISHED).then_some(Extent { heads, unfinished, roots, n_keys }))
}

/// Visits the multihashes of all merged nodes.
pub fn nodes(view: &dyn KvRead, visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> Result<(), store::Error> {
    context::scan(view, visit)
}

/// Visits the deletes of adds whose nodes are not merged, as pairs.
pub fn deletes_ahead(
    view: &dyn KvRead,
    visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
) -> Result<(), store::Error> {
    let mut failure = None;
    view.scan(Table::Tombs, b"", None, &mut |pair, _| {
        let node = keys::split_pair(pair).and_then(|(_, id)| keys::node_of_pair(id));
        match node.map_or(Ok(false), |node| context::is_merged(node, view)) {
            Ok(true) => ControlFlow::Continue(()),
            Ok(false) => visit(pair),
            Err(cause) => {
                failure = Some(cause);
                ControlFlow::Break(())
            }
        }
    })?;
    failure.map_or(Ok(()), Err)
}

/// A key and its living adds, whose values stay in the store.
pub struct EntryRef<'a> {
    /// The key.
    pub key: String,
    pub(super) adds: Vec<AddRef<'a>>,
}

impl EntryRef<'_> {
    /// An upper bound of its bytes in a frame.
    pub fn size(&self) -> usize {
        16 + self.key.len() + self.adds.iter().map(AddRef::size).sum::<usize>()
    }

    /// The multihashes of the nodes that added the key.
    pub fn nodes(&self) -> impl Iterator<Item = &[u8]> {
        self.adds.iter().map(|add| add.node.as_slice())
    }

    /// Copies all values.
    pub fn to_entry(&self) -> Entry {
        Entry { key: self.key.clone(), adds: self.adds.iter().map(AddRef::to_add).collect() }
    }

    /// Copies the adds in parts of `max_bytes`, or of one add that is larger. The add whose value counts comes first, so
    /// that the receiver never shows a superseded value.
    pub fn into_parts(self, max_bytes: usize) -> impl Iterator<Item = Entry> {
        let Self { key, mut adds } = self;
        adds.sort_by_key(AddRef::rank);
        std::iter::from_fn(move || {
            let first = adds.pop()?;
            let mut n_bytes = first.size();
            let mut part: Vec<Add> = vec![first.to_add()];
            while let Some(add) = adds.pop_if(|add| n_bytes + add.size() <= max_bytes) {
                n_bytes += add.size();
                part.push(add.to_add());
            }
            Some(Entry { key: key.clone(), adds: part })
        })
    }
}

/// What fits into the next frame.
pub enum Page<'a> {
    /// Whole entries. An empty list is the end of the range.
    Entries(Vec<Entry>),
    /// One entry that is larger than a page.
    Large(EntryRef<'a>),
}

/// The keys of a range (what they begin with) after one, with their adds, up to `max_bytes`.
pub fn page<'a>(view: &'a dyn KvRead, range: &str, after: &str, max_bytes: usize) -> Result<Page<'a>, Error> {
    let (mut found, mut large, mut n_bytes) = (Vec::new(), None, 0);
    each_ref(view, range, after, &mut |entry| {
        n_bytes += entry.size();
        if n_bytes <= max_bytes {
            found.push(entry.to_entry());
            return ControlFlow::Continue(());
        }
        large = found.is_empty().then_some(entry);
        ControlFlow::Break(())
    })?;
    Ok(large.map_or(Page::Entries(found), Page::Large))
}

/// As [`page`], with a large entry copied whole. An empty answer is the end.
pub fn rows(view: &dyn KvRead, range: &str, after: &str, max_bytes: usize) -> Result<Vec<Entry>, Error> {
    Ok(match page(view, range, after, max_bytes)? {
        Page::Entries(entries) => entries,
        Page::Large(entry) => vec![entry.to_entry()],
    })
}

/// As [`each_ref`], with the values copied.
pub fn each(
    view: &dyn KvRead,
    range: &str,
    after: &str,
    visit: &mut dyn FnMut(Entry) -> ControlFlow<()>,
) -> Result<(), Error> {
    each_ref(view, range, after, &mut |entry| visit(entry.to_entry()))
}

/// Visits the keys of a range after one, with their adds.
pub fn each_ref<'a>(
    view: &'a dyn KvRead,
    range: &str,
    after: &str,
    visit: &mut dyn FnMut(EntryRef<'a>) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut failure = None;
    let after = (!after.is_empty()).then_some(after.as_bytes());
    view.scan(Table::Values, range.as_bytes(), after, &mut |key, _| match entry(key, view) {
        Ok(entry) => visit(entry),
        Err(cause) => {
            failure = Some(cause);
            ControlFlow::Break(())
        }
    })?;
    failure.map_or(Ok(()), Err)
}

fn entry<'a>(key: &[u8], view: &'a dyn KvRead) -> Result<EntryRef<'a>, Error> {
    let key = std::str::from_utf8(key)
        .map_err(|_| Error::Damaged(format!("key {} is no text", key.escape_ascii())))?
        .to_owned();
    let mut only = Row::read(&key, view)?.filter(|row| !row.add.is_empty());
    view.scan(Table::Adds, &keys::pair_prefix(&key), None, &mut |_, _| {
        only = None;
        ControlFlow::Break(())
    })?;
    let adds = match only {
        Some(row) if !stand_in::is_winner(&key, view)? => vec![AddRef::of_row(&row)],
        _ => adds::living(&key, view)?,
    };
    Ok(EntryRef { key, adds })
}

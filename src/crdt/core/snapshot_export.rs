//! Reads the data that a replica sends in a snapshot transfer. [`super::snapshot_merge`] is the
//! receiving side.
//!
//! The header, the hashes of all merged nodes and the tombstones for unmerged nodes must come from
//! one read transaction. The entries of the keys may come from any number of later transactions.
//! Any newer data in them belongs to DAG nodes that the receiver will merge later anyway.

use std::ops::ControlFlow;

use store::{KvRead, Table};

use super::adds::{self, AddRef};
use super::damage::DagDamage;
use super::{Error, Heads, Row, causal_context, checkpoint, conditional_add, continue_if, keys};
use crate::protocol::set_pb::{Add, Entry, SnapshotHeader};

/// Maximum number of database rows that record missing DAG nodes. A replica with more is too far
/// behind, and refuses to serve a snapshot.
const MAX_UNFINISHED: usize = 64 * 1024;

/// Reads the snapshot header. Returns `None` if this replica cannot serve a snapshot: it is merging
/// one itself, too many DAG nodes are missing, or the DAG was marked dirty.
pub fn header(view: &dyn KvRead) -> Result<Option<SnapshotHeader>, Error> {
    if causal_context::incoming_snapshot(view)?.is_some()
        || DagDamage::load(view)? == DagDamage::Marked
    {
        return Ok(None);
    }

    let mut unfinished = Vec::new();
    view.scan(Table::Unfinished, b"", None, &mut |key, row| {
        unfinished.push((key.to_vec(), row.to_vec()));
        continue_if(unfinished.len() <= MAX_UNFINISHED)
    })?;

    let heads = Heads::load(view)?.heights().collect();
    let mut roots = Vec::new();
    view.scan(Table::Meta, checkpoint::ROWS, None, &mut |key, row| {
        roots.push((key.to_vec(), row.to_vec()));
        ControlFlow::Continue(())
    })?;
    let n_keys = view.len(Table::Values)?;

    if unfinished.len() > MAX_UNFINISHED {
        return Ok(None);
    }
    Ok(Some(SnapshotHeader {
        heads,
        unfinished,
        roots,
        n_keys,
    }))
}

/// Visits the tombstones that refer to unmerged DAG nodes, each as its database key (set key and
/// add id).
pub fn deletes_ahead(
    view: &dyn KvRead,
    visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
) -> Result<(), store::Error> {
    let mut failure = None;
    view.scan(Table::Tombs, b"", None, &mut |pair, _| {
        let node = keys::split_pair(pair).and_then(|(_, id)| keys::node_of_pair(id));
        match node.map_or(Ok(false), |node| causal_context::is_merged(node, view)) {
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

/// A key and its live adds, with the values borrowed from the database.
pub struct EntryRef<'a> {
    /// The key in the CRDT set.
    pub key: String,
    pub(super) adds: Vec<AddRef<'a>>,
}

impl EntryRef<'_> {
    /// Returns an upper bound on the encoded size of this entry in a snapshot frame.
    fn size(&self) -> usize {
        16 + self.key.len() + self.adds.iter().map(AddRef::size).sum::<usize>()
    }

    /// Returns the multihashes of the DAG nodes that added the key.
    pub fn nodes(&self) -> impl Iterator<Item = &[u8]> {
        self.adds.iter().map(|add| add.node.as_slice())
    }

    /// Converts this borrowed snapshot entry to an owned one by copying its values.
    fn to_entry(&self) -> Entry {
        Entry {
            key: self.key.clone(),
            adds: self.adds.iter().map(AddRef::to_add).collect(),
        }
    }

    /// Splits the key's adds into parts of at most `max_bytes`; a larger add gets a part of its
    /// own. The winning add comes first, so that the receiver never shows a superseded value.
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
            Some(Entry {
                key: key.clone(),
                adds: part,
            })
        })
    }
}

/// The entries for the next snapshot frame.
pub enum Page<'a> {
    /// Complete entries. An empty list marks the end of the key range.
    Entries(Vec<Entry>),
    /// A single entry that exceeds the size limit of a snapshot frame.
    Large(EntryRef<'a>),
}

/// Reads up to `max_bytes` of entries whose keys start with `range` and are greater than `after`.
pub fn page<'a>(
    view: &'a dyn KvRead,
    range: &str,
    after: &str,
    max_bytes: usize,
) -> Result<Page<'a>, Error> {
    let mut found = Vec::new();
    let mut large = None;
    let mut n_bytes = 0;
    each(view, range, after, &mut |entry| {
        n_bytes += entry.size();
        if n_bytes <= max_bytes {
            found.push(entry.to_entry());
            return ControlFlow::Continue(());
        }

        if found.is_empty() {
            large = Some(entry);
        }
        ControlFlow::Break(())
    })?;

    Ok(large.map_or(Page::Entries(found), Page::Large))
}

/// Visits the entries whose keys start with `range` and are greater than `after`.
pub fn each<'a>(
    view: &'a dyn KvRead,
    range: &str,
    after: &str,
    visit: &mut dyn FnMut(EntryRef<'a>) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut failure = None;
    let after = (!after.is_empty()).then_some(after.as_bytes());
    view.scan(
        Table::Values,
        range.as_bytes(),
        after,
        &mut |key, _| match entry(key, view) {
            Ok(entry) => visit(entry),
            Err(cause) => {
                failure = Some(cause);
                ControlFlow::Break(())
            }
        },
    )?;
    failure.map_or(Ok(()), Err)
}

fn entry<'a>(key: &[u8], view: &'a dyn KvRead) -> Result<EntryRef<'a>, Error> {
    let key = std::str::from_utf8(key)
        .map_err(|_| Error::Damaged(format!("key {} is no text", key.escape_ascii())))?
        .to_owned();

    // Most keys have only the add that their value row records, which needs no further lookups.
    let mut only = Row::read(&key, view)?.filter(|row| !row.add.is_empty());
    view.scan(Table::Adds, &keys::pair_prefix(&key), None, &mut |_, _| {
        only = None;
        ControlFlow::Break(())
    })?;

    let adds = match only {
        Some(row) if !conditional_add::is_winner(&key, view)? => vec![AddRef::of_row(&row)],
        _ => adds::live(&key, view)?,
    };
    Ok(EntryRef { key, adds })
}

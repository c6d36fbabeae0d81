//! What a replica sends to another one that takes its set ([`super::take`]).
//!
//! One snapshot has the extent: heads, what is still looked for, the names of all merged nodes, and deletes of adds that
//! are not here yet. The rows of the keys follow from any number of later snapshots: what they hold beyond the extent comes
//! from nodes that the other one will merge too.

use std::ops::ControlFlow;

use super::adds::{self, Add};
use super::repair::Dirt;
use super::{Error, Heads, Row, context, keys, root, stand_in};
use crate::store::{self, KvRead, Table};
use crate::wire::set_pb::{Entry, Extent};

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

/// The keys of a range (what they begin with) after one, with their adds: `max_bytes` of them and one more. An empty
/// answer is the end.
pub fn rows(view: &dyn KvRead, range: &str, after: &str, max_bytes: usize) -> Result<Vec<Entry>, Error> {
    let (mut found, mut n_bytes) = (Vec::new(), 0);
    each(view, range, after, &mut |entry| {
        n_bytes += entry.size();
        found.push(entry);
        if n_bytes < max_bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(found)
}

/// Visits the keys of a range after one, with their adds.
pub fn each(
    view: &dyn KvRead,
    range: &str,
    after: &str,
    visit: &mut dyn FnMut(Entry) -> ControlFlow<()>,
) -> Result<(), Error> {
    let mut failure = None;
    let after = (!after.is_empty()).then_some(after.as_bytes());
    view.scan(Table::Values, range.as_bytes(), after, &mut |key, row| match entry(key, row, view) {
        Ok(entry) => visit(entry),
        Err(cause) => {
            failure = Some(cause);
            ControlFlow::Break(())
        }
    })?;
    failure.map_or(Ok(()), Err)
}

fn entry(key: &[u8], row: &[u8], view: &dyn KvRead) -> Result<Entry, Error> {
    let key = std::str::from_utf8(key)
        .map_err(|_| Error::Damaged(format!("key {} is no text", key.escape_ascii())))?
        .to_owned();
    let row = Row::parse(row)?;
    let mut is_alone = !row.add.is_empty();
    view.scan(Table::Adds, &keys::pair_prefix(&key), None, &mut |_, _| {
        is_alone = false;
        ControlFlow::Break(())
    })?;
    let adds = if is_alone && !stand_in::is_winner(&key, view)? {
        let (node, value) = (row.add.to_vec(), row.value.to_vec());
        vec![Add { node, priority: row.priority, value, stands_for: None }]
    } else {
        adds::living(&key, view)?
    };
    Ok(Entry { key, adds })
}

//! Which nodes have been merged, with or without their blocks.
//!
//! The set needs the blocks of its nodes for one thing alone: the values of adds that are not the current one. Where
//! a set was taken over from another replica, or old blocks were removed, the names of the nodes are left, in
//! [`Table::Merged`]; such values stand with their adds ([`super::adds`]). The names are what makes deletes final: an
//! add whose node is merged, and that is not among the living, is dead.
//!
//! A row has two numbers. The first records with which taken set the node was merged here (0: by itself), the second in
//! which the other replica has named it. A set that is being taken has the number after that of the last one that was
//! taken whole, so one write makes all its nodes merged at once.

use std::ops::ControlFlow;

use store::{KvRead, Table, blocks};

/// Number of the last set that was taken whole, in [`Table::Meta`].
const TAKEN: &[u8] = store::meta::CRDT_LAST_SNAPSHOT;

/// There while a set is being taken or what is left of one is removed, in [`Table::Meta`]. Its number.
const TAKING: &[u8] = store::meta::CRDT_SNAPSHOT_IN_PROGRESS;

/// Bytes of a number.
const NUMBER: usize = size_of::<u32>();

/// The rows of [`Table::Meta`] that belong to this.
pub(super) const ROWS: [&[u8]; 2] = [TAKEN, TAKING];

/// A row of [`Table::Merged`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Name {
    /// With which taken set the node was merged here.
    pub(super) merged: u32,
    /// In which taken set it was named last.
    pub(super) named: u32,
}

impl Name {
    pub(super) fn parse(row: &[u8]) -> Option<Self> {
        let (merged, named) = row.split_first_chunk::<NUMBER>()?;
        let (merged, named) = (u32::from_be_bytes(*merged), u32::from_be_bytes(named.try_into().ok()?));
        Some(Self { merged, named })
    }

    pub(super) fn row(self) -> Vec<u8> {
        [self.merged.to_be_bytes(), self.named.to_be_bytes()].concat()
    }
}

fn number(key: &[u8], view: &dyn KvRead) -> Result<Option<u32>, store::Error> {
    Ok(view.get(Table::Meta, key)?.and_then(|row| row.try_into().ok()).map(u32::from_be_bytes))
}

/// Number of the last set that was taken whole; 0 where none was.
pub(super) fn taken(view: &dyn KvRead) -> Result<u32, store::Error> {
    Ok(number(TAKEN, view)?.unwrap_or(0))
}

/// Number of the set that is being taken, or was and is not whole.
pub(super) fn taking(view: &dyn KvRead) -> Result<Option<u32>, store::Error> {
    number(TAKING, view)
}

/// The row that records which set was taken last.
pub(super) fn taken_row(number: u32) -> (Vec<u8>, Vec<u8>) {
    (TAKEN.to_vec(), number.to_be_bytes().to_vec())
}

/// The row that records which set is being taken.
pub(super) fn taking_row(number: u32) -> (Vec<u8>, Vec<u8>) {
    (TAKING.to_vec(), number.to_be_bytes().to_vec())
}

/// What is known of a node without its block.
pub(super) fn name(node: &[u8], view: &dyn KvRead) -> Result<Option<Name>, store::Error> {
    Ok(view.get(Table::Merged, node)?.and_then(Name::parse))
}

/// Whether the row of a node marks it as merged, given the last set that was taken.
pub(super) fn is_of(row: &[u8], taken: u32) -> bool {
    Name::parse(row).is_some_and(|name| name.merged <= taken)
}

/// Whether a node is merged, given its multihash.
pub fn is_merged(node: &[u8], view: &dyn KvRead) -> Result<bool, store::Error> {
    if blocks::get(view, node)?.is_some_and(|block| block.is_processed) {
        return Ok(true);
    }
    match name(node, view)? {
        Some(name) => Ok(name.merged <= taken(view)?),
        None => Ok(false),
    }
}

/// Whether the replica whose set is being taken has merged a node.
pub(super) fn is_coming(node: &[u8], view: &dyn KvRead) -> Result<bool, store::Error> {
    match name(node, view)? {
        Some(name) => Ok(Some(name.named) == taking(view)?),
        None => Ok(false),
    }
}

/// Visits the merged nodes: those with a block, then the others.
pub(super) fn scan(
    view: &dyn KvRead,
    visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
) -> Result<(), store::Error> {
    let mut flow = ControlFlow::Continue(());
    view.scan(Table::Blocks, b"", None, &mut |node, row| {
        if blocks::is_processed(row) {
            flow = visit(node);
        }
        flow
    })?;
    if flow.is_break() {
        return Ok(());
    }
    let taken = taken(view)?;
    let mut failure = None;
    view.scan(Table::Merged, b"", None, &mut |node, row| {
        let is_here = is_of(row, taken);
        match view.has(Table::Blocks, node) {
            Ok(false) if is_here => visit(node),
            Ok(_) => ControlFlow::Continue(()),
            Err(cause) => {
                failure = Some(cause);
                ControlFlow::Break(())
            }
        }
    })?;
    failure.map_or(Ok(()), Err)
}

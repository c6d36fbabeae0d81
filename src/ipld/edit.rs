//! Changes UnixFS directories by copy-on-write, and gives them the CIDs that Kubo's MFS would.
//!
//! Nothing is stored here. Blocks are read from a [`Source`](crate::read::Source), and the new ones
//! are handed to the caller.

mod compare;
mod directory;
mod editor;
mod sharded;
#[cfg(test)]
mod tests;

pub use self::directory::{
    CidFormat, Directory, EntryChange, Item, MemoryBudget, check_codec, dag_pb, read, set_entries,
    with_meta,
};
pub use self::editor::{Editor, Entries};
pub use self::sharded::SizeCache;

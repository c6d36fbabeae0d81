//! The block table, keyed by multihash. Each value is one byte of flags followed by the block's
//! data.

use cluster_types::Cid;

use super::kv::read;
use super::{Error, KvRead, Reads, Table};

/// Flag: the block's delta has been merged into the CRDT set.
const PROCESSED: u8 = 1;

/// A stored block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block<'a> {
    /// Whether the CRDT has merged the block.
    pub is_processed: bool,
    /// The content of the block.
    pub data: &'a [u8],
}

/// Returns the table key of a block, which is the multihash of its CID.
pub fn key(cid: &Cid) -> Vec<u8> {
    cid.hash().to_bytes()
}

/// Encodes a block and its flags as a table value.
pub fn row(data: &[u8], is_processed: bool) -> Vec<u8> {
    let mut row = Vec::with_capacity(1 + data.len());
    row.push(if is_processed { PROCESSED } else { 0 });
    row.extend_from_slice(data);
    row
}

/// Looks up a block by its table key.
pub fn get<'v>(view: &'v dyn KvRead, key: &[u8]) -> Result<Option<Block<'v>>, Error> {
    match view.get(Table::Blocks, key)? {
        None => Ok(None),
        Some([flags, data @ ..]) => Ok(Some(Block {
            is_processed: flags & PROCESSED != 0,
            data,
        })),
        Some([]) => Err(Error::Damaged {
            table: Table::Blocks.name(),
            message: "a block without its flags".into(),
        }),
    }
}

/// Whether an encoded block is flagged as merged into the CRDT set.
pub fn is_processed(row: &[u8]) -> bool {
    row.first().is_some_and(|flags| flags & PROCESSED != 0)
}

/// Reads a copy of a block's data in a new read transaction.
pub fn load(kv: &(impl Reads + ?Sized), cid: &Cid) -> Result<Option<Vec<u8>>, Error> {
    read(kv, |view| {
        Ok(get(view, &key(cid))?.map(|block| block.data.to_vec()))
    })
}

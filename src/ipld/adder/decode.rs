//! Extracts numbered links and sizes from blocks that the importer did not create.

use cluster_types::{Block, Cid};

use crate::unixfs::{Kind, UnixFs};
use crate::{DAG_PB, Error, Value, cbor, pb};

/// Returns the size of the UnixFS file rooted at `block`, or 0 if the block is not a file root.
pub(super) fn file_size(block: &Block) -> u64 {
    if block.cid.codec() != DAG_PB {
        return 0;
    }
    let Ok(Some(message)) = pb::read(&block.data, |_| Ok(())) else {
        return 0;
    };

    match UnixFs::decode(message) {
        Ok(message) if message.kind != Kind::Directory => message.file_size.unwrap_or_default(),
        _ => 0,
    }
}

/// Decodes a DAG-CBOR map from decimal numbers to links. Trailing bytes are an error.
pub(super) fn numbered_links(node: &[u8]) -> Result<Vec<(u64, Cid)>, Error> {
    let Value::Map(entries) = cbor::decode(node, true)? else {
        return Err(Error::Invalid("not a map"));
    };

    let read = |(key, value): (Vec<u8>, Value)| {
        let key = String::from_utf8_lossy(&key);
        let number = key
            .parse()
            .map_err(|_| Error::IndexKey(key.as_ref().into()))?;
        match value {
            Value::Link(cid) => Ok((number, *cid)),
            _ => Err(Error::IndexEntry(key.into())),
        }
    };
    entries.into_iter().map(read).collect()
}

//! Blocks for the unit tests of this crate.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use cluster_types::{Block, Cid};
use multihash_codetable::{Code, MultihashDigest as _};

use crate::Value;
use crate::read::{BlockSource, Error, Source};

struct InMemory(HashMap<Cid, Bytes>);

#[async_trait::async_trait]
impl BlockSource for InMemory {
    async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        self.0.get(&cid).cloned().ok_or(Error::NotFound(cid))
    }
}

/// Creates a source that has these blocks, and never waits for one.
pub(crate) fn source(blocks: &[Block]) -> Source {
    Source::new(Arc::new(InMemory(
        blocks
            .iter()
            .map(|block| (block.cid, block.data.clone()))
            .collect(),
    )))
}

/// Creates a block with the raw codec.
pub(crate) fn block(data: &[u8]) -> Block {
    block_with_codec(crate::RAW, data)
}

/// Creates a DAG-CBOR block that contains a list of links.
pub(crate) fn node(links: &[Cid]) -> Block {
    let value = Value::List(links.iter().map(|cid| Value::link(*cid, None)).collect());
    block_with_codec(crate::DAG_CBOR, &crate::encode_cbor(&value))
}

/// Creates a block with the given codec and a SHA2-256 CIDv1.
pub(crate) fn block_with_codec(codec: u64, data: &[u8]) -> Block {
    let cid = Cid::new_v1(codec, Code::Sha2_256.digest(data));
    Block {
        cid,
        data: Bytes::copy_from_slice(data),
        is_spare: false,
    }
}

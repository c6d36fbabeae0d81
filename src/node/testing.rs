//! Blocks and repositories for the unit tests of this crate.

use bytes::Bytes;
use cluster_compat::types::{Block, Cid};
use ipld::Value;
use multihash_codetable::{Code, MultihashDigest as _};

use super::repo::Repo;

/// Opens an empty repository in a temporary directory.
pub(super) fn repo() -> (tempfile::TempDir, Repo) {
    let dir = tempfile::tempdir().unwrap();
    let repo = Repo::open(dir.path(), 1 << 30).unwrap();
    (dir, repo)
}

/// Creates a block with the raw codec.
pub(super) fn block(data: &[u8]) -> Block {
    block_with_codec(ipld::RAW, data)
}

/// Creates a DAG-CBOR block that contains a list of links.
pub(super) fn node(links: &[Cid]) -> Block {
    let value = Value::List(links.iter().map(|cid| Value::link(*cid, None)).collect());
    block_with_codec(ipld::DAG_CBOR, &ipld::encode_cbor(&value))
}

/// Creates a block with the given codec and a SHA2-256 CIDv1.
pub(super) fn block_with_codec(codec: u64, data: &[u8]) -> Block {
    let cid = Cid::new_v1(codec, Code::Sha2_256.digest(data));
    Block { cid, data: Bytes::copy_from_slice(data), is_spare: false }
}

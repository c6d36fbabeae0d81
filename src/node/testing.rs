//! Blocks and repositories for the unit tests of this crate.

use std::time::Duration;

use blockstore::blocks::Coverage;
use blockstore::{Repo, RepoArgs};
use bytes::Bytes;
use cluster_config::Blockstore;
use cluster_types::{Block, Cid};
use ipld::Value;
use multihash_codetable::{Code, MultihashDigest as _};

/// Opens an empty repository in a temporary directory.
pub(super) fn repo() -> (tempfile::TempDir, Repo) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    let blockstore = Blockstore::default();
    let args = RepoArgs {
        dir: path.clone(),
        max_bytes: 1 << 30,
        blockstore,
        config_dir: path,
        owner: "test".into(),
    };
    let repo = Repo::open(&args).unwrap();
    assert!(
        repo.blocks()
            .health
            .wait_for_within(Coverage::Complete, Duration::from_secs(120))
    );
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
    Block {
        cid,
        data: Bytes::copy_from_slice(data),
        is_spare: false,
    }
}

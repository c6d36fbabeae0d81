//! Blocks and repositories for the unit tests of this crate.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use cluster_config::Blockstore;
use cluster_types::{Block, Cid};
use ipld::Value;
use multihash_codetable::{Code, MultihashDigest as _};

use crate::blocks::Coverage;
use crate::{Repo, RepoArgs};

/// Opens an empty repository in a temporary directory.
pub(super) fn repo() -> (tempfile::TempDir, Repo) {
    let dir = tempfile::tempdir().unwrap();
    let repo = open(&args(dir.path(), 1 << 30));
    (dir, repo)
}

/// Returns the arguments of a repository with default settings.
pub(super) fn args(dir: &Path, max_bytes: u64) -> RepoArgs {
    let (dir, config_dir) = (dir.to_owned(), dir.to_owned());
    RepoArgs {
        dir,
        max_bytes,
        blockstore: Blockstore::default(),
        config_dir,
        owner: "test".into(),
    }
}

/// Opens a repository and waits for its index.
pub(super) fn open(args: &RepoArgs) -> Repo {
    let repo = Repo::open(args).unwrap();
    assert!(
        repo.blocks()
            .health
            .wait_for_within(Coverage::Complete, Duration::from_secs(120))
    );
    repo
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

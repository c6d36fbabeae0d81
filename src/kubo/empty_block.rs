//! Stores the empty block in the daemon, because Kubo's Bitswap never sends a block of zero bytes.
//!
//! An empty file with raw leaves is such a block. Without it, a daemon waits for ever for any DAG
//! that contains one.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cluster_types::{Block, Cid};
use multihash_codetable::{Code, MultihashDigest as _};
use tracing::debug;

use super::{Client, Progress};

/// How long a pin runs before it is given the empty block. Most pins end sooner, and need no extra
/// request.
const DELAY: Duration = Duration::from_secs(2);

const RAW: u64 = 0x55;

pub(super) fn empty_block(hash: Code) -> Cid {
    Cid::new_v1(RAW, hash.digest(b""))
}

impl Client {
    /// Stores the empty block under the default hash function. A command that is waiting for it
    /// continues.
    pub async fn put_empty_block(&self) {
        self.put_empty(empty_block(Code::Sha2_256)).await;
    }

    async fn put_empty(&self, cid: Cid) {
        let block = Block {
            cid,
            data: Bytes::new(),
            is_spare: false,
        };

        if let Err(cause) = self.put_blocks(vec![block]).await {
            debug!(target: "ipfshttp", "cannot store the empty block: {cause}");
        }
    }

    /// Stores the empty block for a running pin of `root`, under the root's hash function. Waits
    /// until the pin has got its root, because a pin that waits for any other block does not need
    /// it yet.
    pub(super) async fn put_empty_block_for(&self, root: &Cid, progress: &Progress) {
        let empty = empty_block(Code::try_from(root.hash().code()).unwrap_or(Code::Sha2_256));
        while empty.hash() != root.hash() {
            tokio::time::sleep(DELAY).await;
            if progress.has_begun.load(Ordering::Relaxed) {
                break;
            }
        }

        self.put_empty(empty).await;
        // A directory may use another hash function than its files.
        if empty != empty_block(Code::Sha2_256) {
            self.put_empty_block().await;
        }
    }
}

//! The blocks that a depth-first walk of a DAG has yet to read.
//!
//! The links of each block are followed once, so a DAG with shared subtrees takes linear time. Most
//! blocks are leaves, and only the recent ones are remembered.

use std::collections::HashSet;

use multihash_codetable::{Code, MultihashDigest as _};

use super::Error;

/// Number of CIDs that are remembered so that a repeated block is not read again.
const MAX_RECENT: usize = 100_000;

/// Maximum number of blocks that have links, and of links that wait to be followed.
const MAX_TRACKED: usize = 10_000_000;

/// The binary form of a CID.
pub(super) type CidBytes = Box<[u8]>;

/// The blocks that a walk has yet to read, as the bytes of their CIDs.
#[derive(Default)]
pub struct Frontier {
    waiting: Vec<CidBytes>,
    recent: HashSet<u128>,
    expanded: HashSet<u128>,
}

impl Frontier {
    /// Begins a walk.
    pub fn starting_at(root: CidBytes) -> Self {
        Self {
            waiting: vec![root],
            ..Self::default()
        }
    }

    /// Returns the next block to read.
    pub fn pop(&mut self) -> Option<CidBytes> {
        self.waiting.pop()
    }

    /// Adds the links of a block, unless they were added before.
    pub fn expand(&mut self, cid: &[u8], links: Vec<CidBytes>) -> Result<(), Error> {
        if links.is_empty() || !self.expanded.insert(fingerprint(cid)) {
            return Ok(());
        }
        if self.expanded.len() + self.waiting.len() > MAX_TRACKED {
            return Err(Error::Argument(format!(
                "the DAG has more than {MAX_TRACKED} branches; split it into several pins"
            )));
        }

        // Forgetting costs only repeated reads, because `expanded` still cuts off their subtrees.
        if self.recent.len() >= MAX_RECENT {
            self.recent.clear();
        }
        // `waiting` is a stack, so the first link goes on last.
        for link in links.into_iter().rev() {
            if self.recent.insert(fingerprint(&link)) {
                self.waiting.push(link);
            }
        }
        Ok(())
    }
}

/// A cryptographic hash, because a forged collision would keep a block from being read.
fn fingerprint(cid: &[u8]) -> u128 {
    let hash = Code::Sha2_256.digest(cid);
    u128::from_le_bytes(hash.digest().first_chunk().copied().unwrap_or_default())
}

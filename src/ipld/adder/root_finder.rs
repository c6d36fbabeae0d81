//! Finds the roots in a stream of blocks, which are the blocks that no other block links to.

use std::collections::{HashMap, HashSet};

use cluster_types::{Block, Cid};

use super::shard_links;
use crate::DAG_CBOR;

/// Maximum number of root candidates that are tracked. Imports send children first, so there are
/// usually few.
const MAX_CANDIDATES: usize = 1 << 16;

/// Tracks which blocks of a stream have no parent so far.
#[derive(Debug, Default)]
pub struct RootFinder {
    /// Blocks that nothing links to so far, with their positions in the stream.
    candidates: HashMap<Cid, u64>,
    /// Blocks that were linked to but have not arrived yet.
    awaited: HashSet<Cid>,
    n_seen: u64,
    last: Option<Cid>,
    /// Whether there were too many root candidates to track. The root is then assumed to be a
    /// shard's index node or the last block.
    has_overflowed: bool,
}

impl RootFinder {
    /// Records the next block of the stream.
    pub fn see(&mut self, block: &Block) {
        self.n_seen += 1;
        self.last = Some(block.cid);

        let index = if block.cid.codec() == DAG_CBOR {
            shard_links(&block.data).ok()
        } else {
            None
        };
        if self.has_overflowed && index.is_none() {
            return;
        }

        let is_index = index.is_some();
        for link in index.unwrap_or_else(|| crate::readable_links(&block.cid, &block.data)) {
            // The content blocks of a shard arrive before the index node that links to them. So of
            // an index node's links, only those to other index nodes can arrive later.
            let may_arrive_later = !is_index || link.codec() == DAG_CBOR;
            if self.candidates.remove(&link).is_none() && may_arrive_later {
                self.awaited.insert(link);
            }
        }

        if !block.is_spare && !self.awaited.remove(&block.cid) {
            self.candidates.insert(block.cid, self.n_seen);
        }

        if self.candidates.len().max(self.awaited.len()) > MAX_CANDIDATES {
            self.candidates = HashMap::new();
            self.awaited = HashSet::new();
            self.has_overflowed = true;
        }
    }

    /// Returns the roots in arrival order.
    pub fn into_roots(self) -> Vec<Cid> {
        if self.has_overflowed && self.candidates.is_empty() {
            return self.last.into_iter().collect();
        }

        let mut candidates: Vec<(u64, Cid)> = self
            .candidates
            .into_iter()
            .map(|(cid, n)| (n, cid))
            .collect();
        candidates.sort_unstable_by_key(|(n, _)| *n);
        candidates.into_iter().map(|(_, cid)| cid).collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::adder::shard_dag::Index;

    fn node(links: &[&Block]) -> Block {
        let mut data = Vec::new();
        for link in links {
            let cid = link.cid.to_bytes();
            data.extend([0x12, cid.len() as u8 + 2, 0x0a, cid.len() as u8]);
            data.extend(cid);
        }
        block(0x70, &data)
    }

    fn block(codec: u64, data: &[u8]) -> Block {
        let hash = super::super::digest(0x12, 32, data).unwrap();
        Block {
            cid: Cid::new_v1(codec, hash),
            data: Bytes::copy_from_slice(data),
            is_spare: false,
        }
    }

    #[test]
    fn roots_are_found_in_any_block_order() {
        let a = block(0x55, b"a");
        let b = block(0x55, b"b");
        let file = node(&[&a, &b, &a]);
        let root = node(&[&file]);
        let lone = block(0x55, b"lone");
        for order in [
            [&a, &b, &file, &root, &lone],
            [&root, &file, &a, &b, &lone],
            [&b, &root, &a, &file, &lone],
        ] {
            let mut finder = RootFinder::default();
            for block in order {
                finder.see(block);
            }
            assert_eq!(finder.into_roots(), [root.cid, lone.cid]);
        }
    }

    #[test]
    fn links_of_every_codec_are_followed() {
        let leaf = block(0x55, b"leaf");
        for codec in [DAG_CBOR, crate::DAG_JSON] {
            let value = crate::Value::List(vec![crate::Value::link(leaf.cid, None)]);
            let root = block(codec, &crate::encode(codec, &value).unwrap());
            for order in [[&leaf, &root], [&root, &leaf]] {
                let mut finder = RootFinder::default();
                for block in order {
                    finder.see(block);
                }
                assert_eq!(finder.into_roots(), [root.cid]);
            }
        }
    }

    #[test]
    fn shard_index_is_the_root_for_any_number_of_blocks() {
        for n in [3, MAX_CANDIDATES + 2] {
            let mut finder = RootFinder::default();
            let mut index = Index::default();
            for i in 0..n {
                let block = block(0x55, &i.to_be_bytes());
                index.push(&block.cid);
                finder.see(&block);
            }
            let (root, nodes) = index.into_nodes();
            for node in &nodes {
                finder.see(node);
            }
            assert_eq!(finder.into_roots(), [root], "{n}");
        }
    }
}

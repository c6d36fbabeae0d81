//! Keepers: nodes that hold blocks in a daemon whose own pin has yet to come.

use cluster_compat::types::{Block, Cid};
use multihash_codetable::Multihash;
use rand::RngExt as _;

use super::shard_dag::Index;
use crate::RAW;
use crate::names::IDENTITY;

/// Bytes by which keepers of the same blocks differ, so that the end of one upload leaves what another needs.
const SALT_BYTES: usize = 16;

/// Blocks that shall be held.
#[derive(Debug, Default)]
pub struct Keeper {
    index: Index,
}

impl Keeper {
    /// Adds a block without what it links to: the link calls it raw, so that no walk looks for links in it.
    pub fn push(&mut self, cid: &Cid) {
        self.index.push(&Cid::new_v1(RAW, *cid.hash()));
    }

    /// Adds all that an earlier keeper holds.
    pub fn push_keeper(&mut self, root: &Cid) {
        self.index.push(root);
    }

    /// How many blocks and keepers it holds.
    pub fn len(&self) -> usize {
        self.index.len()
    }

    /// Whether it holds nothing.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The nodes, root first. They are to be pinned recursively.
    pub fn into_nodes(mut self) -> Vec<Block> {
        let salt: [u8; SALT_BYTES] = rand::rng().random();
        if let Ok(salt) = Multihash::wrap(IDENTITY, &salt) {
            self.index.push(&Cid::new_v1(RAW, salt));
        }
        self.index.into_nodes().1
    }
}

#[cfg(test)]
mod tests {
    use multihash_codetable::{Code, MultihashDigest as _};

    use super::*;
    use crate::adder::shard_links;

    #[test]
    fn a_keeper_names_blocks_raw_and_keepers_as_they_are() {
        let hash = Code::Sha2_256.digest(b"x");
        let (v0, cbor) = (Cid::new_v0(hash).unwrap(), Cid::new_v1(0x71, hash));
        let nodes = || {
            let mut keeper = Keeper::default();
            keeper.push(&v0);
            keeper.push_keeper(&cbor);
            assert_eq!(keeper.len(), 2);
            keeper.into_nodes()
        };
        let (one, other) = (nodes(), nodes());
        let links = shard_links(&one[0].data).unwrap();
        assert_eq!((links.len(), links[0], links[1]), (3, Cid::new_v1(RAW, hash), cbor));
        assert_ne!(one[0].cid, other[0].cid, "two uploads have two keepers");
    }
}

//! Builds the DAG of a temporary pin, which protects blocks in an IPFS daemon until their cluster
//! pin exists.

use cluster_types::{Block, Cid};
use multihash_codetable::Multihash;
use rand::RngExt as _;

use super::shard_dag::Index;
use crate::RAW;
use crate::names::IDENTITY;

/// Length of the random salt in a temporary pin. The salt gives two uploads of the same blocks
/// different temporary pins, so releasing one does not expose the other's blocks.
const SALT_BYTES: usize = 16;

/// Collects the blocks that one temporary pin will protect.
#[derive(Debug, Default)]
pub struct TempPinBuilder {
    index: Index,
}

impl TempPinBuilder {
    /// Adds a block without its descendants. The link uses the raw codec, so the daemon does not
    /// traverse the block.
    pub fn push(&mut self, cid: &Cid) {
        self.index.push(&Cid::new_v1(RAW, *cid.hash()));
    }

    /// Extends this temporary pin to all blocks that the earlier temporary pin `root` protects.
    pub fn push_keeper(&mut self, root: &Cid) {
        self.index.push(root);
    }

    /// Returns the number of links collected so far, counting both blocks and earlier temporary
    /// pins.
    pub fn len(&self) -> usize {
        self.index.len()
    }

    /// Whether the temporary pin protects no blocks yet.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the nodes of the temporary pin, root first. The root must be pinned recursively.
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
    fn temp_pin_links_blocks_as_raw_and_is_salted() {
        let hash = Code::Sha2_256.digest(b"x");
        let v0 = Cid::new_v0(hash).unwrap();
        let cbor = Cid::new_v1(0x71, hash);
        let nodes = || {
            let mut builder = TempPinBuilder::default();
            builder.push(&v0);
            builder.push_keeper(&cbor);
            assert_eq!(builder.len(), 2);
            builder.into_nodes()
        };
        let one = nodes();
        let other = nodes();
        let links = shard_links(&one[0].data).unwrap();
        assert_eq!(
            (links.len(), links[0], links[1]),
            (3, Cid::new_v1(RAW, hash), cbor)
        );
        assert_ne!(
            one[0].cid, other[0].cid,
            "two uploads must get different temporary pins"
        );
    }
}

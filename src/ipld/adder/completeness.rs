//! Checks that the blocks of a CAR file form a whole DAG, in whatever order they arrive.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};

use cluster_types::Cid;

use super::Error;
use crate::names::IDENTITY;

/// The blocks that have arrived, and those that they link to. Both are kept as 128-bit hashes with
/// random keys.
#[derive(Default)]
pub struct Completeness {
    keys: [RandomState; 2],
    present: HashSet<[u64; 2]>,
    missing: HashSet<[u64; 2]>,
}

impl Completeness {
    /// The codec is a part of the fingerprint, because the same bytes have other links under
    /// another codec.
    fn fingerprint(&self, cid: &Cid) -> [u64; 2] {
        self.keys
            .each_ref()
            .map(|key| key.hash_one((cid.codec(), cid.hash())))
    }

    /// Records a block and its links.
    pub fn add(&mut self, cid: &Cid, block: &[u8]) -> Result<(), Error> {
        let fingerprint = self.fingerprint(cid);
        self.present.insert(fingerprint);
        self.missing.remove(&fingerprint);

        // An inlined block is never missing, and its own links are visited too.
        let linked = crate::each_nested_link(cid, block, &mut |link| {
            if !link.is_inline() {
                let fingerprint = self.fingerprint(&link.cid);
                if !self.present.contains(&fingerprint) {
                    self.missing.insert(fingerprint);
                }
            }
            Ok(())
        });
        linked.map_err(|cause| Error::NotSupported(format!("sharding the block {cid} ({cause})")))
    }

    fn require(&mut self, cid: &Cid) -> Result<(), Error> {
        let fingerprint = self.fingerprint(cid);
        if self.present.contains(&fingerprint) {
            return Ok(());
        }
        if cid.hash().code() == IDENTITY {
            return self.add(cid, cid.hash().digest());
        }

        self.missing.insert(fingerprint);
        Ok(())
    }

    /// Returns the number of blocks that have arrived or are linked to.
    pub(super) fn n_known(&self) -> usize {
        self.present.len() + self.missing.len()
    }

    /// Fails unless the root and all linked blocks have arrived.
    pub fn check(&mut self, root: Cid) -> Result<(), Error> {
        self.require(&root)?;
        match self.missing.len() {
            0 => Ok(()),
            n_missing => Err(Error::Incomplete { root, n_missing }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::shard_dag::Index;
    use super::*;
    use crate::{DAG_CBOR, RAW};

    #[test]
    fn blocks_below_an_inlined_block_are_required() {
        // A DAG-CBOR list of one link, which is padded with nulls.
        let list = |link: &[u8], n_nulls: u8| {
            let head = [0x98, n_nulls + 1, 0xd8, 42, 0x58, link.len() as u8 + 1, 0];
            [&head[..], link, &vec![0xf6; usize::from(n_nulls)][..]].concat()
        };
        let leaf = Index::default().into_nodes().1.remove(0);
        // With 23 nulls the identity CID is too long for `Cid`.
        let padded = list(&leaf.cid.to_bytes(), 23);
        let plain = [&[0x81][..], &padded[2..padded.len() - 23]].concat();
        for inner in [plain, padded] {
            let link = [&[1, 0x71, 0, inner.len() as u8][..], &inner[..]].concat();
            let root = Cid::new_v1(
                DAG_CBOR,
                cid::multihash::Multihash::wrap(0x12, &[1; 32]).unwrap(),
            );
            let mut seen = Completeness::default();
            seen.add(&root, &list(&link, 23)).unwrap();
            assert!(seen.check(root).is_err(), "{} inlined bytes", inner.len());
            seen.add(&leaf.cid, &leaf.data).unwrap();
            assert!(seen.check(root).is_ok(), "{} inlined bytes", inner.len());
        }
    }

    #[test]
    fn dag_is_whole_only_with_its_root_and_every_linked_block() {
        let (_, nodes) = Index::default().into_nodes();
        let mut index = Index::default();
        index.push(&nodes[0].cid);
        let leaf = &nodes[0];
        let root = &index.into_nodes().1[0];
        let is_whole = |blocks: &[(Cid, &[u8])]| {
            let mut seen = Completeness::default();
            for (cid, data) in blocks {
                seen.add(cid, data).unwrap();
            }
            seen.check(root.cid).is_ok()
        };
        let leaf_block = (leaf.cid, &leaf.data[..]);
        let root_block = (root.cid, &root.data[..]);
        assert!(is_whole(&[leaf_block, root_block]) && is_whole(&[root_block, leaf_block]));
        assert!(!is_whole(&[leaf_block]) && !is_whole(&[root_block]));
        assert!(!is_whole(&[(
            Cid::new_v1(RAW, *root.cid.hash()),
            &root.data
        )]));
    }
}

//! Shard indexes: DAG-CBOR nodes that link to the blocks of a shard, or to the shards of a root.
//! Go: `adder/sharding/dag.go`.
//!
//! A node maps the keys `"0"`, `"1"`, … to links in insertion order. If the links do not fit in one
//! node, they are split into leaves under a root node, and each leaf numbers its links from `"0"`.
//!
//! Links are encoded as they are added. Each takes 41 to 83 bytes, and at most 49 with SHA-256.

use bytes::Bytes;
use cluster_types::go::time::Time;
use cluster_types::{Block, Cid, Pin, PinOptions, PinType};
use multihash_codetable::{Code, MultihashDigest};

use super::decode;
use crate::DAG_CBOR;
use crate::cbor::{BYTES, LINK_TAG, MAP, TAG, TEXT, put_head};

/// Maximum number of links in an index node. Go: `adder/sharding/dag.go`.
pub const MAX_INDEX_LINKS: usize = 5984;

/// Builds a shard index incrementally.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// The leaf nodes that are already full.
    leaves: Vec<Block>,
    last: Entries,
}

impl Index {
    /// Appends a link to `cid` to the shard index.
    pub(super) fn push(&mut self, cid: &Cid) {
        if self.last.n == MAX_INDEX_LINKS {
            self.leaves.push(std::mem::take(&mut self.last).into_node());
        }
        self.last.push(cid);
    }

    /// Returns the number of links added so far.
    pub(super) fn len(&self) -> usize {
        self.leaves.len() * MAX_INDEX_LINKS + self.last.n
    }

    /// Finishes the index and returns its root CID and all nodes, root first.
    pub(super) fn into_nodes(mut self) -> (Cid, Vec<Block>) {
        if self.leaves.is_empty() {
            let root = self.last.into_node();
            return (root.cid, vec![root]);
        }

        let is_full = self.last.n == MAX_INDEX_LINKS;
        self.leaves.push(self.last.into_node());
        if is_full {
            // The Go implementation appends an empty leaf after a full last leaf, and the root CID
            // must match.
            self.leaves.push(Entries::default().into_node());
        }

        let mut root = Entries::default();
        for leaf in &self.leaves {
            root.push(&leaf.cid);
        }
        let root = root.into_node();

        let cid = root.cid;
        let mut nodes = vec![root];
        nodes.append(&mut self.leaves);
        (cid, nodes)
    }
}

/// The CBOR-encoded map entries of one index node.
#[derive(Debug, Default)]
struct Entries {
    n: usize,
    bytes: Vec<u8>,
}

impl Entries {
    fn push(&mut self, cid: &Cid) {
        let key = self.n.to_string();
        put_head(&mut self.bytes, TEXT, key.len() as u64);
        self.bytes.extend_from_slice(key.as_bytes());

        put_head(&mut self.bytes, TAG, LINK_TAG);
        put_head(&mut self.bytes, BYTES, 1 + cid.encoded_len() as u64);
        self.bytes.push(0);
        // Writing to a vector cannot fail.
        let _ = cid.write_bytes(&mut self.bytes);

        self.n += 1;
    }

    fn into_node(self) -> Block {
        let mut node = Vec::with_capacity(self.bytes.len() + 5);
        put_head(&mut node, MAP, self.n as u64);
        node.extend_from_slice(&self.bytes);

        let cid = Cid::new_v1(DAG_CBOR, Code::Sha2_256.digest(&node));
        Block {
            cid,
            data: Bytes::from(node),
            is_spare: false,
        }
    }
}

/// Returns the root CID of the index of `links`, and all its nodes, root first.
pub fn index_nodes(links: &[Cid]) -> (Cid, Vec<Block>) {
    let mut index = Index::default();
    for link in links {
        index.push(link);
    }
    index.into_nodes()
}

/// Returns the pin that keeps a leaf of a cluster DAG on every peer.
///
/// It names the block by a raw CID, so that no daemon follows its links.
pub fn leaf_pin(leaf: &Cid) -> Pin {
    let mut options = PinOptions {
        name: "clusterDAG-leaf".into(),
        ..PinOptions::default()
    };
    options.set_factors((-1, -1));

    Pin {
        pin_type: PinType::Shard,
        max_depth: 1,
        timestamp: Time::now(),
        ..Pin::with_options(Cid::new_v1(crate::RAW, *leaf.hash()), options)
    }
}

/// Decodes a shard index node and returns its links in numeric key order.
pub fn shard_links(node: &[u8]) -> Result<Vec<Cid>, crate::Error> {
    let mut links = decode::numbered_links(node)?;
    links.sort_by_key(|(number, _)| *number);
    Ok(links.into_iter().map(|(_, cid)| cid).collect())
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_cid;

    use super::*;
    use crate::adder::buffer::Buffer;
    use crate::builder::{LEAF_HEAD, LeafKind, leaf};
    use crate::cids::CidBuilder;

    /// Returns the CIDs of `n` files with the contents `"0\n"`, `"1\n"` and so on.
    fn files(version: i64, n: usize) -> Vec<Cid> {
        let cids = CidBuilder::new(version, "sha2-256").unwrap();
        let kind = if version == 0 {
            LeafKind::File
        } else {
            LeafKind::Raw
        };
        (0..n)
            .map(|i| {
                let mut chunk = Buffer::default();
                chunk.resize(LEAF_HEAD, 0);
                chunk.extend_from_slice(format!("{i}\n").as_bytes());
                leaf(kind, cids, chunk).block.cid
            })
            .collect()
    }

    fn nodes(links: &[Cid]) -> Vec<Block> {
        let mut index = Index::default();
        for cid in links {
            index.push(cid);
        }
        assert_eq!(index.len(), links.len());
        let (root, nodes) = index.into_nodes();
        assert_eq!(root, nodes[0].cid);
        nodes
    }

    fn sizes(nodes: &[Block]) -> Vec<(String, usize)> {
        nodes
            .iter()
            .map(|node| (node.cid.to_string(), node.data.len()))
            .collect()
    }

    /// An index with few links consists of one node. Covers test vectors E01, E02, F23 and F24.
    #[test]
    fn small_indexes_are_one_node() {
        let hex =
            "a16130d82a58230012209273fd63ec94bed5abb219b2d9cb010cabe4af7b0177292d4335eff50464060a";
        let node = hex::decode(hex).unwrap();
        let [link] = shard_links(&node).unwrap()[..] else {
            panic!("one link")
        };
        let [found] = &nodes(&[link])[..] else {
            panic!("one node")
        };
        assert_eq!(found.data, node);
        assert_eq!(
            found.cid,
            parse_cid("zdpuAoiNm1ntWx6jpgcReTiCWFHJSTpvTw4bAAn9p6yDnznqh").unwrap()
        );
        let empty = (
            "bafyreigbtj4x7ip5legnfznufuopl4sg4knzc2cof6duas4b3q2fy6swua".to_string(),
            1,
        );
        assert_eq!(sizes(&nodes(&[])), [empty]);
        let v0 = (
            "bafyreihwmpgohukcnpi4bboa2m4hhtj5wk2jk7lik3pxpxdabpdfac2hge".to_string(),
            495,
        );
        assert_eq!(sizes(&nodes(&files(0, 12))), [v0]);
        let raw = (
            "bafyreiaavkli7icdkad4e5m5ylojgz4374e6zrrjrstlz4ziiqpymjapbe".to_string(),
            130,
        );
        assert_eq!(sizes(&nodes(&files(1, 3))), [raw]);
    }

    /// A large index is split into leaves under a root, with the empty leaf that Go appends after a
    /// full last leaf. Covers test vectors F25 and F26.
    #[test]
    fn large_indexes_have_leaves_under_a_root() {
        let links = files(0, 2 * MAX_INDEX_LINKS);
        let full = (
            "bafyreifpo3q5bcy5vg3pf7dgoqvbjyyebvxpa2qsyndg2vsl3owg2ee4am".to_string(),
            262_189,
        );
        assert_eq!(
            sizes(&nodes(&links[..MAX_INDEX_LINKS])),
            std::slice::from_ref(&full)
        );
        let root = (
            "bafyreihmj2q34f2nmooasa5obkdpxzyhfbuzxfgbk4ydpxfhm4wgnrhkbi".to_string(),
            87,
        );
        let leaf = (
            "bafyreig5w7eqj7wfgsk7s2zj7wrgx7eyi7l7lm7thkheu5yfvva2gk7fii".to_string(),
            42,
        );
        let found = nodes(&links[..=MAX_INDEX_LINKS]);
        assert_eq!(sizes(&found), [root, full, leaf]);
        assert_eq!(
            shard_links(&found[0].data).unwrap(),
            [found[1].cid, found[2].cid]
        );
        assert_eq!(
            shard_links(&found[1].data).unwrap(),
            links[..MAX_INDEX_LINKS]
        );
        let found = nodes(&links);
        assert_eq!(found.len(), 4);
        assert_eq!(found[3].data[..], [0xa0]);
    }

    #[test]
    fn links_are_sorted_numerically_and_corrupt_indexes_are_rejected() {
        let cid = parse_cid("bafybeichkobqq3enzvdvmf33zehps5gxgvij3nwzhhmpsgsiq7qfdf7uxi").unwrap();
        let other = files(1, 1)[0];
        let mut node = vec![0xa2];
        for (key, cid) in [("10", cid), ("2", other)] {
            node.push(0x60 | key.len() as u8);
            node.extend(key.as_bytes());
            node.extend([0xd8, 42, 0x58, 37, 0]);
            node.extend(cid.to_bytes());
        }
        assert_eq!(shard_links(&node).unwrap(), [other, cid]);
        for end in 0..node.len() {
            assert!(shard_links(&node[..end]).is_err(), "cut at {end}");
        }
        node.push(0);
        assert!(
            shard_links(&node)
                .unwrap_err()
                .to_string()
                .contains("after end")
        );
        assert!(shard_links(&[0xbb, 255, 255, 255, 255, 255, 255, 255, 255]).is_err());
        assert!(
            shard_links(&[0xa1, 0x61, b'x', 1])
                .unwrap_err()
                .to_string()
                .contains("\"x\"")
        );
    }
}

//! Sharded directories: a trie of 256-way nodes over the hash of each name. (Go: boxo `ipld/unixfs/hamt`)

use cluster_compat::types::Cid;

use super::builder::{Link, Node, with_links};
use super::cids::CidBuilder;
use super::pb::{self, PbLink};
use super::unixfs;

/// Two names of one directory have the same 64-bit hash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("sharded directory too deep")]
pub struct TooDeep;

/// Children of the nodes that are written.
const FANOUT: usize = 256;
/// Bytes of a hash, and so levels of a trie.
const LEVELS: usize = 8;

/// The hash of a name; compared as a number it gives the order of the trie.
pub use crate::hash::murmur3 as hash;

/// A sharded directory that is built from entries in the order of their hashes: a node is complete when an entry
/// beside it comes, so only the nodes on the way to the last entry are held.
#[derive(Debug)]
pub(crate) struct Trie {
    cids: CidBuilder,
    /// The open nodes, the root first.
    open: Vec<Shard>,
}

/// A node that takes entries.
#[derive(Debug, Default)]
struct Shard {
    /// Which slots are used: a big-endian number of [`FANOUT`] bits.
    bits: [u8; FANOUT / 8],
    links: Vec<Link>,
}

impl Shard {
    /// Puts an entry, or with an empty name a node, into a slot.
    fn put(&mut self, slot: u8, link: Link) {
        self.bits[FANOUT / 8 - 1 - usize::from(slot) / 8] |= 1 << (slot % 8);
        let mut name = format!("{slot:02X}").into_bytes();
        name.extend_from_slice(&link.name);
        self.links.push(Link { name, ..link });
    }

    fn into_node(self, cids: CidBuilder) -> Node {
        let zeros = self.bits.iter().take_while(|&&byte| byte == 0).count();
        with_links(cids, &self.links, &unixfs::hamt(FANOUT as u64, &self.bits[zeros..]))
    }
}

impl Trie {
    /// Without entries.
    pub(crate) fn new(cids: CidBuilder) -> Self {
        Self { cids, open: vec![Shard::default()] }
    }

    /// Takes the entry of a hash; `next` is the hash of the one after it. Nodes that are complete with it go to `out`.
    pub(crate) fn push(
        &mut self,
        hash: u64,
        next: Option<u64>,
        link: Link,
        mut out: impl FnMut(Node),
    ) -> Result<(), TooDeep> {
        // The open nodes are those that this entry shares with the one before; the next one may need deeper ones.
        let n_shared = next.map_or(0, |next| ((hash ^ next).leading_zeros() / 8) as usize);
        if n_shared == LEVELS {
            return Err(TooDeep);
        }
        while self.open.len() <= n_shared {
            self.open.push(Shard::default());
        }
        let slots = hash.to_be_bytes();
        let level = self.open.len() - 1;
        self.open[level].put(slots[level], link);
        while self.open.len() > n_shared + 1 {
            let Some(shard) = self.open.pop() else { break };
            let node = shard.into_node(self.cids);
            let link = Link { name: Vec::new(), cid: node.block.cid, tsize: node.tsize };
            out(node);
            let level = self.open.len() - 1;
            self.open[level].put(slots[level], link);
        }
        Ok(())
    }

    /// The root; the entry pushed last had no next one.
    pub(crate) fn finish(mut self) -> Node {
        self.open.pop().unwrap_or_default().into_node(self.cids)
    }
}

/// The nodes of a sharded directory, children before parents, the root last.
pub fn build(links: Vec<Link>, cids: CidBuilder) -> Result<Vec<Node>, TooDeep> {
    let mut hashed: Vec<(u64, Link)> = links.into_iter().map(|link| (hash(&link.name), link)).collect();
    hashed.sort_by_key(|entry| entry.0);
    let next: Vec<u64> = hashed.iter().skip(1).map(|entry| entry.0).collect();
    let (mut trie, mut nodes) = (Trie::new(cids), Vec::new());
    for (i, (hash, link)) in hashed.into_iter().enumerate() {
        trie.push(hash, next.get(i).copied(), link, |node| nodes.push(node))?;
    }
    nodes.push(trie.finish());
    Ok(nodes)
}

/// Hexadecimal digits in front of each name.
pub fn prefix_len(fanout: u64) -> usize {
    fanout.saturating_sub(1).checked_ilog(16).map_or(1, |log| log as usize + 1)
}

/// Bits of the hash that one level uses.
fn bits(fanout: u64) -> Option<u32> {
    (fanout.is_power_of_two() && (8..=1 << 16).contains(&fanout)).then(|| fanout.trailing_zeros())
}

/// What one node of a directory has.
pub enum Listed {
    Entry(PbLink),
    /// Another node of the same directory.
    Node(Cid),
}

/// A link of a node: an entry without its prefix, or the node that the prefix alone leads to.
pub fn listed(mut link: PbLink, fanout: u64) -> Result<Listed, &'static str> {
    let width = prefix_len(fanout);
    match link.name.len() {
        len if len < width => Err("invalid link name in a sharded directory"),
        len if len == width => Ok(Listed::Node(link.cid)),
        _ => {
            link.name.drain(..width);
            Ok(Listed::Entry(link))
        }
    }
}

/// The search for one name, from the root down.
pub struct Lookup {
    name: Vec<u8>,
    hash: u64,
    n_bits_used: u32,
}

impl Lookup {
    pub fn new(name: &[u8]) -> Self {
        Self { name: name.to_vec(), hash: hash(name), n_bits_used: 0 }
    }

    /// The entry among the links of the next node, or the node to go on with; `None` if the directory lacks the name.
    pub fn step(&mut self, node: &[u8], fanout: u64) -> Result<Option<Listed>, String> {
        let n_bits = bits(fanout).ok_or("hamt size should be a power of two")?;
        if self.n_bits_used + n_bits > 64 {
            return Ok(None);
        }
        let slot = self.hash << self.n_bits_used >> (64 - n_bits);
        self.n_bits_used += n_bits;
        let prefix = format!("{slot:0width$X}", width = prefix_len(fanout)).into_bytes();
        let Some(link) = pb::find_link(node, |name| name.starts_with(&prefix))? else { return Ok(None) };
        Ok(match listed(link, fanout)? {
            Listed::Entry(other) if other.name != self.name => None,
            found => Some(found),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_one_hash_are_an_error_not_a_loop() {
        let cids = CidBuilder::new(0, "sha2-256").unwrap();
        let link = Link { name: b"a".to_vec(), cid: cids.dag_pb(b""), tsize: 0 };
        assert_eq!(Trie::new(cids).push(7, Some(7), link, |_| ()), Err(TooDeep));
    }

    /// The nodes by their definition: entries that share a slot share a node.
    fn by_recursion(entries: &[(u64, Link)], level: usize, cids: CidBuilder, out: &mut Vec<Node>) -> Node {
        let mut shard = Shard::default();
        let slot = |hash: u64| hash.to_be_bytes()[level];
        for same in entries.chunk_by(|a, b| slot(a.0) == slot(b.0)) {
            let link = match same {
                [(_, link)] => link.clone(),
                _ => {
                    let node = by_recursion(same, level + 1, cids, out);
                    let link = Link { name: Vec::new(), cid: node.block.cid, tsize: node.tsize };
                    out.push(node);
                    link
                }
            };
            shard.put(slot(same[0].0), link);
        }
        shard.into_node(cids)
    }

    #[test]
    fn the_trie_equals_its_recursive_definition() {
        let cids = CidBuilder::new(0, "sha2-256").unwrap();
        let deep: &[u64] = &[0, 1, 255, 256, 65_535, 1 << 40, (1 << 40) + 1, u64::MAX - 1, u64::MAX];
        let wide: Vec<u64> = (0..5000_u32).map(|i| hash(&i.to_be_bytes())).collect();
        for hashes in [deep, &wide, &wide[..1], &wide[..300]] {
            let mut entries: Vec<_> = hashes
                .iter()
                .map(|hash| {
                    let name = hash.to_string().into_bytes();
                    (*hash, Link { cid: cids.dag_pb(&name), name, tsize: *hash % 1000 })
                })
                .collect();
            entries.sort_by_key(|entry| entry.0);
            let mut expected = Vec::new();
            let root = by_recursion(&entries, 0, cids, &mut expected);
            let (mut trie, mut found) = (Trie::new(cids), Vec::new());
            for (i, (hash, link)) in entries.iter().enumerate() {
                let next = entries.get(i + 1).map(|entry| entry.0);
                trie.push(*hash, next, link.clone(), |node| found.push(node)).unwrap();
            }
            assert_eq!(trie.finish().block.cid, root.block.cid);
            let cids = |nodes: &[Node]| nodes.iter().map(|node| node.block.cid).collect::<Vec<_>>();
            assert_eq!(cids(&found), cids(&expected));
        }
    }
}

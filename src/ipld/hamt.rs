//! Sharded UnixFS directories: a hash array mapped trie (HAMT) keyed by the hash of each name. Go:
//! boxo `ipld/unixfs/hamt`.

mod update;

use cluster_types::Cid;

pub use self::update::Update;
use super::builder::{Link, Node, with_links};
use super::cids::CidBuilder;
use super::pb::{self, PbLink};
use super::{Error, unixfs};

/// Two names of one directory have the same 64-bit hash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("sharded directory too deep")]
pub struct TooDeep;

const INVALID_NAME: Error = Error::Invalid("invalid link name in a sharded directory");

/// Default number of slots in a HAMT node.
pub(crate) const FANOUT: usize = 256;

/// Hashes an entry name. The numeric order of the hashes is the order of the entries in the HAMT.
pub use crate::hash::murmur3 as hash;

/// Builds a HAMT from entries sorted by name hash. A node is emitted as soon as no later entry can
/// belong to it, so only the nodes on the path to the current entry stay in memory.
#[derive(Debug)]
pub(crate) struct Trie {
    cids: CidBuilder,
    /// Number of slots in each node, a power of two of at least 8.
    fanout: usize,
    /// The unfinished nodes, starting with the root.
    open: Vec<Shard>,
}

/// An unfinished HAMT node.
#[derive(Debug)]
struct Shard {
    /// Bitmap of the occupied slots, as a big-endian number with one bit per slot.
    bits: Vec<u8>,
    links: Vec<Link>,
}

impl Shard {
    fn new(fanout: usize) -> Self {
        Self {
            bits: vec![0; fanout / 8],
            links: Vec::new(),
        }
    }

    fn fanout(&self) -> u64 {
        self.bits.len() as u64 * 8
    }

    /// Puts a link into a slot. A link with an empty name points to a child node rather than a
    /// directory entry.
    fn put(&mut self, slot: usize, link: Link) {
        let at = self.bits.len() - 1 - slot / 8;
        self.bits[at] |= 1 << (slot % 8);

        let mut name = format!("{slot:0width$X}", width = prefix_len(self.fanout())).into_bytes();
        name.extend_from_slice(&link.name);
        self.links.push(Link { name, ..link });
    }

    fn into_node(self, cids: CidBuilder) -> Node {
        let zeros = self.bits.iter().take_while(|&&byte| byte == 0).count();
        with_links(
            cids,
            &self.links,
            &unixfs::hamt(self.fanout(), &self.bits[zeros..]),
        )
    }
}

impl Trie {
    /// Creates a builder for an empty directory. `fanout` must be a power of two of at least 8.
    pub(crate) fn new(cids: CidBuilder, fanout: usize) -> Self {
        Self {
            cids,
            fanout,
            open: vec![Shard::new(fanout)],
        }
    }

    /// Adds the entry whose name hash is `hash`, and passes finished nodes to `out`. `next` is the
    /// hash of the following entry, or `None` for the last entry.
    pub(crate) fn push(
        &mut self,
        hash: u64,
        next: Option<u64>,
        link: Link,
        mut out: impl FnMut(Node),
    ) -> Result<(), TooDeep> {
        // An entry goes one level deeper for each slot that it shares with a neighbour. The nodes
        // for the slots shared with the previous entry already exist, so only those shared with the
        // next entry are added.
        let n_bits = self.fanout.trailing_zeros() as usize;
        let n_shared = next.map_or(0, |next| (hash ^ next).leading_zeros() as usize / n_bits);
        if n_shared >= 64 / n_bits {
            return Err(TooDeep);
        }
        while self.open.len() <= n_shared {
            self.open.push(Shard::new(self.fanout));
        }

        let slot = |level: usize| ((hash << (level * n_bits)) >> (64 - n_bits)) as usize;
        let level = self.open.len() - 1;
        self.open[level].put(slot(level), link);

        // The nodes that the next entry does not share are complete.
        while self.open.len() > n_shared + 1 {
            let Some(shard) = self.open.pop() else { break };
            let node = shard.into_node(self.cids);
            let link = Link {
                name: Vec::new(),
                cid: node.block.cid,
                tsize: node.tsize,
            };
            out(node);

            let level = self.open.len() - 1;
            self.open[level].put(slot(level), link);
        }
        Ok(())
    }

    /// Returns the root node. The last call to `push` must have had `None` as `next`.
    pub(crate) fn finish(mut self) -> Node {
        self.open
            .pop()
            .unwrap_or_else(|| Shard::new(self.fanout))
            .into_node(self.cids)
    }
}

/// Builds the nodes of a HAMT directory. Children precede their parents, so the root is last.
pub(crate) fn build(
    links: Vec<Link>,
    cids: CidBuilder,
    fanout: usize,
) -> Result<Vec<Node>, TooDeep> {
    let mut hashed: Vec<(u64, Link)> = links
        .into_iter()
        .map(|link| (hash(&link.name), link))
        .collect();
    hashed.sort_by_key(|entry| entry.0);
    let next: Vec<u64> = hashed.iter().skip(1).map(|entry| entry.0).collect();

    let mut trie = Trie::new(cids, fanout);
    let mut nodes = Vec::new();
    for (i, (hash, link)) in hashed.into_iter().enumerate() {
        trie.push(hash, next.get(i).copied(), link, |node| nodes.push(node))?;
    }

    nodes.push(trie.finish());
    Ok(nodes)
}

/// Returns the number of hexadecimal digits of the slot prefix in each link name.
pub fn prefix_len(fanout: u64) -> usize {
    fanout
        .saturating_sub(1)
        .checked_ilog(16)
        .map_or(1, |log| log as usize + 1)
}

/// Returns the number of hash bits that one HAMT level consumes.
fn bits(fanout: u64) -> Result<u32, Error> {
    if !fanout.is_power_of_two() || !(8..=1 << 16).contains(&fanout) {
        return Err(Error::Invalid("hamt size should be a power of two"));
    }
    Ok(fanout.trailing_zeros())
}

/// The target of a link in a HAMT node.
pub enum Listed {
    Entry(PbLink),
    /// A child node of the same HAMT.
    Node(Cid),
}

/// Classifies a HAMT link. A name that is only a slot prefix denotes a child node. Any other link
/// is a directory entry, which is returned without the prefix.
pub fn listed(mut link: PbLink, fanout: u64) -> Result<Listed, Error> {
    let width = prefix_len(fanout);
    match link.name.len() {
        len if len < width => Err(INVALID_NAME),
        len if len == width => Ok(Listed::Node(link.cid)),
        _ => {
            link.name.drain(..width);
            Ok(Listed::Entry(link))
        }
    }
}

/// The state of a search for one name in a HAMT, from the root downwards.
pub struct Lookup {
    name: Vec<u8>,
    hash: u64,
    n_bits_used: u32,
}

impl Lookup {
    pub fn new(name: &[u8]) -> Self {
        Self {
            name: name.to_vec(),
            hash: hash(name),
            n_bits_used: 0,
        }
    }

    /// Searches one HAMT node. Returns the entry, the child node to search next, or `None` if the
    /// name is absent.
    pub fn step(&mut self, node: &[u8], fanout: u64) -> Result<Option<Listed>, Error> {
        let n_bits = bits(fanout)?;
        if self.n_bits_used + n_bits > 64 {
            return Ok(None);
        }

        let slot = (self.hash << self.n_bits_used) >> (64 - n_bits);
        self.n_bits_used += n_bits;
        let prefix = format!("{slot:0width$X}", width = prefix_len(fanout)).into_bytes();

        let Some(link) = pb::find_link(node, |name| name.starts_with(&prefix))? else {
            return Ok(None);
        };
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
    fn name_hash_collision_is_an_error() {
        let cids = CidBuilder::new(0, "sha2-256").unwrap();
        let link = Link {
            name: b"a".to_vec(),
            cid: cids.dag_pb(b""),
            tsize: 0,
        };
        assert_eq!(
            Trie::new(cids, FANOUT).push(7, Some(7), link, |_| ()),
            Err(TooDeep)
        );
    }

    /// Builds a HAMT recursively, as an oracle: entries with the same slot go into one child node.
    fn by_recursion(
        entries: &[(u64, Link)],
        level: usize,
        cids: CidBuilder,
        out: &mut Vec<Node>,
    ) -> Node {
        let mut shard = Shard::new(FANOUT);
        let slot = |hash: u64| usize::from(hash.to_be_bytes()[level]);
        for same in entries.chunk_by(|a, b| slot(a.0) == slot(b.0)) {
            let link = match same {
                [(_, link)] => link.clone(),
                _ => {
                    let node = by_recursion(same, level + 1, cids, out);
                    let link = Link {
                        name: Vec::new(),
                        cid: node.block.cid,
                        tsize: node.tsize,
                    };
                    out.push(node);
                    link
                }
            };
            shard.put(slot(same[0].0), link);
        }
        shard.into_node(cids)
    }

    #[test]
    fn trie_matches_its_recursive_definition() {
        let cids = CidBuilder::new(0, "sha2-256").unwrap();
        let deep: &[u64] = &[
            0,
            1,
            255,
            256,
            65_535,
            1 << 40,
            (1 << 40) + 1,
            u64::MAX - 1,
            u64::MAX,
        ];
        let wide: Vec<u64> = (0..5000_u32).map(|i| hash(&i.to_be_bytes())).collect();
        for hashes in [deep, &wide, &wide[..1], &wide[..300]] {
            let mut entries: Vec<_> = hashes
                .iter()
                .map(|hash| {
                    let name = hash.to_string().into_bytes();
                    (
                        *hash,
                        Link {
                            cid: cids.dag_pb(&name),
                            name,
                            tsize: *hash % 1000,
                        },
                    )
                })
                .collect();
            entries.sort_by_key(|entry| entry.0);
            let mut expected = Vec::new();
            let root = by_recursion(&entries, 0, cids, &mut expected);
            let mut trie = Trie::new(cids, FANOUT);
            let mut found = Vec::new();
            for (i, (hash, link)) in entries.iter().enumerate() {
                let next = entries.get(i + 1).map(|entry| entry.0);
                trie.push(*hash, next, link.clone(), |node| found.push(node))
                    .unwrap();
            }
            assert_eq!(trie.finish().block.cid, root.block.cid);
            let cids = |nodes: &[Node]| nodes.iter().map(|node| node.block.cid).collect::<Vec<_>>();
            assert_eq!(cids(&found), cids(&expected));
        }
    }
}

//! Changes one entry of a HAMT by rewriting only the nodes on the path to it.

use std::collections::BTreeMap;

use cluster_types::Cid;

use super::{INVALID_NAME, Shard, TooDeep, bits, hash, prefix_len};
use crate::builder::{Link, Node};
use crate::cids::CidBuilder;
use crate::unixfs::{Kind, UnixFs};
use crate::{Error, pb};

/// The links of a HAMT node by slot, without the slot prefix in their names. A link to a child node
/// has no name.
type Slots = BTreeMap<usize, Link>;

/// The nodes on the path to one name. The caller loads them with [`Update::descend`], starting with
/// the root.
pub struct Update {
    name: Vec<u8>,
    hash: u64,
    fanout: u64,
    /// Number of hash bits that one level consumes.
    n_bits: usize,
    path: Vec<Slots>,
}

impl Update {
    /// Starts an update of the entry `name` in a HAMT whose root has the given fanout.
    pub fn new(name: &[u8], fanout: u64) -> Result<Self, Error> {
        let n_bits = bits(fanout)? as usize;
        Ok(Self {
            name: name.to_vec(),
            hash: hash(name),
            fanout,
            n_bits,
            path: Vec::new(),
        })
    }

    /// Returns the slot of a hash at a level, or an error if the hash has too few bits.
    fn slot(&self, hash: u64, level: usize) -> Result<usize, TooDeep> {
        if level >= 64 / self.n_bits {
            return Err(TooDeep);
        }
        Ok(((hash << (level * self.n_bits)) >> (64 - self.n_bits)) as usize)
    }

    /// Adds the next node of the path. Returns the CID of the node after it, or `None` if the path
    /// is complete.
    pub fn descend(&mut self, block: &[u8]) -> Result<Option<Cid>, Error> {
        let slot = self.slot(self.hash, self.path.len())?;
        let (slots, data) = decode_slots(block, self.fanout)?;

        let message = UnixFs::decode(data)?;
        if message.kind != Kind::Hamt || message.fanout != self.fanout {
            return Err(Error::NotShard(self.fanout));
        }

        let next = slots
            .get(&slot)
            .filter(|link| link.name.is_empty())
            .map(|link| link.cid);
        self.path.push(slots);
        Ok(next)
    }

    /// Returns the CID that the entry has before the update, if it exists.
    pub fn current(&self) -> Option<Cid> {
        let slot = self.slot(self.hash, self.path.len().checked_sub(1)?).ok()?;
        self.path
            .last()?
            .get(&slot)
            .filter(|link| link.name == self.name)
            .map(|link| link.cid)
    }

    /// Sets the entry to a CID and cumulative size, or removes it. Returns the new nodes, with the
    /// root last.
    pub fn finish(
        mut self,
        target: Option<(Cid, u64)>,
        cids: CidBuilder,
    ) -> Result<Vec<Node>, TooDeep> {
        let mut link = target.map(|(cid, tsize)| Link {
            name: self.name.clone(),
            cid,
            tsize,
        });

        // If another entry has the slot, it moves down until the two hashes differ.
        while let Some(level) = self.path.len().checked_sub(1) {
            let slot = self.slot(self.hash, level)?;
            let Some(other) = self.path[level]
                .remove(&slot)
                .filter(|other| other.name != self.name)
            else {
                break;
            };

            if link.is_none() {
                link = Some(other);
                break;
            }
            let below = Slots::from([(self.slot(hash(&other.name), level + 1)?, other)]);
            self.path.push(below);
        }

        let mut nodes = Vec::new();
        while let Some(mut slots) = self.path.pop() {
            let slot = self.slot(self.hash, self.path.len())?;
            slots.remove(&slot);
            if let Some(link) = link {
                slots.insert(slot, link);
            }

            // A child node with a single entry is replaced by that entry.
            let is_root = self.path.is_empty();
            let has_child_node = slots.values().any(|link| link.name.is_empty());
            if !is_root && slots.len() <= 1 && !has_child_node {
                link = slots.into_values().next();
                continue;
            }

            let mut shard = Shard::new(self.fanout as usize);
            for (slot, link) in slots {
                shard.put(slot, link);
            }
            let node = shard.into_node(cids);
            link = Some(Link {
                name: Vec::new(),
                cid: node.block.cid,
                tsize: node.tsize,
            });
            nodes.push(node);
        }
        Ok(nodes)
    }
}

/// Decodes a HAMT node into its links by slot and its UnixFS message.
fn decode_slots(block: &[u8], fanout: u64) -> Result<(Slots, &[u8]), Error> {
    let width = prefix_len(fanout);

    let mut slots = Slots::new();
    let data = pb::each_link(block, |link| {
        let (prefix, name) = link.name.split_at_checked(width).ok_or(INVALID_NAME)?;
        let slot = parse_slot(prefix, fanout).ok_or(INVALID_NAME)?;
        let link = Link {
            name: name.to_vec(),
            cid: link.cid,
            tsize: link.tsize,
        };
        if slots.insert(slot, link).is_some() {
            return Err(INVALID_NAME);
        }
        Ok(())
    })?;

    Ok((slots, data.unwrap_or_default()))
}

/// Parses the hexadecimal prefix of a link's name.
fn parse_slot(prefix: &[u8], fanout: u64) -> Option<usize> {
    let slot = usize::from_str_radix(str::from_utf8(prefix).ok()?, 16).ok()?;
    ((slot as u64) < fanout).then_some(slot)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::super::build;
    use super::*;

    #[test]
    fn updates_give_the_same_hamt_as_a_rebuild() {
        let cids = CidBuilder::new(0, "sha2-256").unwrap();
        for fanout in [8, 256, 1024] {
            let mut entries = BTreeMap::new();
            let mut nodes = build(Vec::new(), cids, fanout).unwrap();
            let mut blocks = HashMap::new();
            for step in 0..1200_u64 {
                let random = hash(&step.to_be_bytes());
                let name = (random % 150).to_string().into_bytes();
                // The directory first grows, and then shrinks until it is almost empty.
                let is_set = !(random >> 32).is_multiple_of(4) && step < 600;
                let target = is_set.then(|| (cids.raw(&step.to_be_bytes()), step));
                let mut next = nodes.last().map(|root| root.block.cid);
                blocks.extend(
                    nodes
                        .into_iter()
                        .map(|node| (node.block.cid, node.block.data)),
                );
                let mut update = Update::new(&name, fanout as u64).unwrap();
                while let Some(cid) = next {
                    next = update.descend(&blocks[&cid]).unwrap();
                }
                let before = match target {
                    Some((cid, tsize)) => entries.insert(name.clone(), Link { name, cid, tsize }),
                    None => entries.remove(&name),
                };
                assert_eq!(update.current(), before.map(|link| link.cid));
                nodes = update.finish(target, cids).unwrap();
                let rebuilt = build(entries.values().cloned().collect(), cids, fanout).unwrap();
                let root = |nodes: &[Node]| nodes.last().map(|root| (root.block.cid, root.tsize));
                assert_eq!(root(&nodes), root(&rebuilt), "fanout {fanout}, step {step}");
            }
        }
    }
}

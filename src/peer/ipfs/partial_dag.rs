//! Finds the blocks that one daemon has of a DAG that may be incomplete. Nothing is downloaded.
//!
//! A daemon can have blocks below a DAG node that it lacks, so such a node is read from another
//! member. Downloads begin with the first link. The walk begins with the last, and so notices early
//! if the cluster cannot complete the DAG.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use cluster_api::{Error, Result};
use cluster_types::{Cid, PeerId, Pin};
use futures::future::try_join_all;
use ipld::unixfs::UnixFs;
use kubo::Frontier;

use super::block_survey::{BlockSurvey, Reading};
use super::daemons::Daemons;

/// Number of blocks of one DAG that are looked up at a time.
const MAX_CONCURRENT_BLOCKS: usize = 8;

/// Maximum number of DAG nodes that are read from other members once the DAG has a gap. The rest is
/// probably another peer's download, which can be very large.
const MAX_FOREIGN_NODES_AFTER_GAP: usize = 256;

/// A part of a UnixFS file is a leaf if it has fewer bytes than this beside its content, because a
/// link takes more.
const MIN_LINK_BYTES: u64 = 32;

/// A block that the walked daemon has.
pub(crate) struct StoredBlock {
    pub(crate) cid: Cid,
    pub(crate) n_bytes: u64,
    /// Whether it is the root, or the daemon lacks the DAG node that links to it.
    pub(crate) is_top: bool,
}

/// What is known about one block.
enum Visit {
    Stored {
        n_bytes: u64,
        links: Vec<Cid>,
    },
    /// The daemon lacks the block or cannot read it. Its links are known, or are not wanted.
    Foreign(Vec<Cid>),
    /// No daemon has the block.
    Absent,
    /// The daemon has a DAG node that it cannot read, and no other daemon has an intact copy.
    Unreadable,
}

/// The progress through the DAG of one pin.
pub(crate) struct PartialWalk<'a> {
    daemons: &'a Arc<Daemons>,
    holder: PeerId,
    others: &'a BlockSurvey,
    frontier: Frontier,
    is_recursive: bool,
    /// The waiting blocks that will be reported as [tops](StoredBlock::is_top).
    tops: HashSet<Cid>,
    n_foreign_after_gap: usize,
    has_gap: bool,
    unreadable: Option<Cid>,
}

impl<'a> PartialWalk<'a> {
    /// Begins at the root of a pin, on the daemon of `holder`.
    pub(crate) fn new(holder: PeerId, others: &'a BlockSurvey, pin: &Pin) -> Self {
        Self {
            daemons: others.daemons(),
            holder,
            others,
            frontier: Frontier::starting_at(pin.cid.to_bytes().into()),
            is_recursive: pin.max_depth != 0,
            tops: HashSet::from([pin.cid]),
            n_foreign_after_gap: 0,
            has_gap: false,
            unreadable: None,
        }
    }

    /// Returns a DAG node that hides the blocks below it, if the walk has met one.
    pub(crate) const fn unreadable_node(&self) -> Option<Cid> {
        self.unreadable
    }

    /// Returns whether the DAG needs a block that none of the daemons has.
    pub(crate) async fn finds_gap(mut self) -> Result<bool> {
        while !self.has_gap && self.next_blocks().await?.is_some() {}
        Ok(self.has_gap)
    }

    /// Visits a few more blocks, and returns those that the daemon has. Returns `None` at the end.
    pub(crate) async fn next_blocks(&mut self) -> Result<Option<Vec<StoredBlock>>> {
        let mut batch = Vec::new();
        while batch.len() < MAX_CONCURRENT_BLOCKS
            && let Some(bytes) = self.frontier.pop()
        {
            batch.push(Cid::try_from(&*bytes).map_err(Error::internal)?);
        }
        if batch.is_empty() {
            return Ok(None);
        }

        let visits = try_join_all(batch.iter().map(|cid| self.visit(*cid))).await?;
        let mut stored = Vec::new();
        // The links that are added last are visited first.
        for (cid, visit) in batch.into_iter().zip(visits).rev() {
            stored.extend(self.record(cid, visit)?);
        }
        Ok(Some(stored))
    }

    fn record(&mut self, cid: Cid, visit: Visit) -> Result<Option<StoredBlock>> {
        let is_top = self.tops.remove(&cid);
        match visit {
            Visit::Stored { n_bytes, links } => {
                self.expand(&cid, &links)?;
                return Ok(Some(StoredBlock {
                    cid,
                    n_bytes,
                    is_top,
                }));
            }
            Visit::Foreign(links) => {
                if self.has_gap && !links.is_empty() {
                    self.n_foreign_after_gap += 1;
                }
                self.expand(&cid, &links)?;
                self.tops.extend(links);
            }
            Visit::Absent => self.has_gap |= self.others.have_all_responded(),
            Visit::Unreadable => self.unreadable = Some(cid),
        }
        Ok(None)
    }

    fn expand(&mut self, cid: &Cid, links: &[Cid]) -> Result<()> {
        let last_first = links.iter().rev().map(|link| link.to_bytes().into());
        self.frontier
            .expand(&cid.to_bytes(), last_first.collect())
            .map_err(Error::internal)
    }

    async fn visit(&self, cid: Cid) -> Result<Visit> {
        if let Some(block) = ipld::inline_block(&cid) {
            let links = decode_links(&cid, &block).filter(|_| self.is_recursive);
            return Ok(Visit::Foreign(links.unwrap_or_default()));
        }

        if self.is_recursive && cid.codec() != ipld::RAW {
            self.visit_node(cid).await
        } else {
            self.visit_leaf(cid).await
        }
    }

    async fn visit_leaf(&self, cid: Cid) -> Result<Visit> {
        if let Some(n_bytes) = self.daemons.size_of_block(self.holder, &cid).await? {
            let links = Vec::new();
            return Ok(Visit::Stored { n_bytes, links });
        }

        // A peer supplies the empty block to a daemon that needs it.
        let is_empty = ipld::hash::verify(&cid, &[]).is_ok();
        if is_empty || self.has_gap || !self.others.holders_of(&cid).await.is_empty() {
            return Ok(Visit::Foreign(Vec::new()));
        }
        Ok(Visit::Absent)
    }

    async fn visit_node(&self, cid: Cid) -> Result<Visit> {
        let otherwise = match self.daemons.read_intact(self.holder, &cid).await? {
            Reading::Intact(block) => {
                return Ok(Visit::Stored {
                    n_bytes: block.len() as u64,
                    links: self.links_of(self.holder, &cid, &block).await,
                });
            }
            Reading::Absent if self.n_foreign_after_gap >= MAX_FOREIGN_NODES_AFTER_GAP => {
                return Ok(Visit::Absent);
            }
            Reading::Absent => Visit::Absent,
            Reading::Unreadable => Visit::Unreadable,
        };

        match self.others.read(&cid).await {
            Some((peer, block)) => Ok(Visit::Foreign(self.links_of(peer, &cid, &block).await)),
            None => Ok(otherwise),
        }
    }

    /// Returns the links of an intact block that the daemon of `peer` has.
    async fn links_of(&self, peer: PeerId, cid: &Cid, block: &Bytes) -> Vec<Cid> {
        if let Some(links) = decode_links(cid, block) {
            return links;
        }

        // The daemon may have a plugin for the codec. Otherwise it cannot follow the links either.
        let json = self.daemons.decode_as_json(peer, cid).await;
        let as_json = Cid::new_v1(ipld::DAG_JSON, *cid.hash());
        json.and_then(|json| decode_links(&as_json, &json))
            .unwrap_or_default()
    }
}

/// Returns the links of a block, or `None` if this peer cannot decode it. The leaves of a file get
/// the raw codec, so that they need not be read. Long identity CIDs are left out, because no daemon
/// stores their blocks.
fn decode_links(cid: &Cid, block: &[u8]) -> Option<Vec<Cid>> {
    let mut content_sizes = content_sizes(cid, block).unwrap_or_default().into_iter();
    let mut links = Vec::new();

    let decoded = ipld::each_link(cid, block, &mut |link| {
        let overhead = content_sizes
            .next()
            .and_then(|n_bytes| link.tsize.checked_sub(n_bytes));
        if link.long_cid.is_some() {
            return Ok(());
        }

        if overhead.is_some_and(|n_bytes| (1..MIN_LINK_BYTES).contains(&n_bytes)) {
            links.push(Cid::new_v1(ipld::RAW, *link.cid.hash()));
        } else {
            links.push(link.cid);
        }
        Ok(())
    });
    decoded.ok().map(|()| links)
}

/// Returns how much of a UnixFS file is below each link of one of its nodes.
fn content_sizes(cid: &Cid, block: &[u8]) -> Option<Vec<u64>> {
    if cid.codec() != ipld::DAG_PB {
        return None;
    }

    let data = ipld::pb::read(block, |_| Ok(())).ok()??;
    Some(UnixFs::decode(data).ok()?.block_sizes)
}

#[cfg(test)]
mod tests {
    use ipld::pb::{Node, PbLink};
    use wire::crdt_pb::node_cid;

    use super::*;

    #[test]
    fn only_the_leaves_of_a_file_become_raw_links() {
        let [leaf, node, sizeless] = [b"1", b"2", b"3"].map(|seed| node_cid(seed));
        let link = |cid, tsize| PbLink::named(Vec::new(), cid, tsize);
        // A file, with 100 bytes of content below each of three links.
        let data = vec![8, 2, 0x20, 100, 0x20, 100, 0x20, 100];
        let file = Node {
            links: vec![link(leaf, 108), link(node, 160), link(sizeless, 0)],
            data: Some(data),
        };

        let links = decode_links(&node_cid(b""), &file.encode()).unwrap();

        let raw_leaf = Cid::new_v1(ipld::RAW, *leaf.hash());
        assert_eq!(links, [raw_leaf, node, sizeless]);
    }
}

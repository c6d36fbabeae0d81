//! Lists the blocks that a write has brought into the cluster.
//!
//! They are the blocks of its DAG that one daemon has, without those of the version that it
//! replaces and of other pins, unless the request may have brought their first copy. Downloads
//! begin with the first link. This walk begins with the last, so that few blocks are sent twice.

use std::collections::HashMap;
use std::sync::Arc;

use cluster_api::{Error, Result};
use cluster_types::{Block, Cid, PeerId};
use futures::future::try_join_all;
use ipld::pb::PbLink;
use ipld::read::versions::changed_links;
use kubo::Frontier;
use placement::Placement;
use state::Pinset;

use super::{Brought, Content};
use crate::ipfs::block_survey::Reading;
use crate::ipfs::daemons::Daemons;

/// Number of blocks that are read at a time.
const MAX_CONCURRENT_BLOCKS: usize = 4;

/// The progress through the new blocks of one pin.
pub(super) struct NewBlocks {
    daemons: Arc<Daemons>,
    pinset: Pinset,
    placement: Placement,
    brought: Brought,
    holder: PeerId,
    root: Cid,
    is_recursive: bool,
    frontier: Frontier,
    /// For some of the waiting blocks, the block at the same path in the earlier version.
    earlier: HashMap<Cid, Cid>,
}

impl NewBlocks {
    /// Begins at the root of some content, on the daemon of `holder`.
    pub(super) fn new(
        daemons: &Arc<Daemons>,
        pinset: Pinset,
        placement: &Placement,
        holder: PeerId,
        content: &Content<'_>,
    ) -> Self {
        let pin = content.pin;
        Self {
            daemons: Arc::clone(daemons),
            pinset,
            placement: placement.clone(),
            brought: content.brought,
            holder,
            root: pin.cid,
            is_recursive: pin.max_depth != 0,
            frontier: Frontier::starting_at(pin.cid.to_bytes().into()),
            earlier: HashMap::from_iter(content.earlier.map(|earlier| (pin.cid, earlier))),
        }
    }

    /// Returns a few more blocks, each after its parent, or `None` at the end. Fails if the list
    /// cannot be completed.
    pub(super) async fn next_blocks(&mut self) -> Result<Option<Vec<Block>>> {
        let mut batch = Vec::new();
        while batch.len() < MAX_CONCURRENT_BLOCKS
            && let Some(bytes) = self.frontier.pop()
        {
            batch.push(Cid::try_from(&*bytes).map_err(Error::internal)?);
        }
        if batch.is_empty() {
            return Ok(None);
        }

        let stored = try_join_all(batch.into_iter().map(|cid| self.read(cid))).await?;
        let mut blocks = Vec::new();
        for block in stored.into_iter().flatten().rev() {
            if self.is_recursive {
                self.expand(&block).await?;
            }
            if ipld::inline_block(&block.cid).is_none() {
                blocks.push(block);
            }
        }
        Ok(Some(blocks))
    }

    /// Returns `None` for a block that the write only links to.
    async fn read(&self, cid: Cid) -> Result<Option<Block>> {
        let reading = match ipld::inline_block(&cid) {
            Some(data) => Reading::Intact(data),
            None => self.daemons.read_intact(self.holder, &cid).await?,
        };

        match reading {
            Reading::Intact(data) => Ok(Some(Block {
                cid,
                data,
                is_spare: false,
            })),
            Reading::Absent if cid != self.root => Ok(None),
            Reading::Absent | Reading::Unreadable => {
                Err(Error::internal(format!("cannot read the block {cid}")))
            }
        }
    }

    /// Adds the new links of a block to the walk.
    async fn expand(&mut self, block: &Block) -> Result<()> {
        let links = links_of(block)?;
        let earlier = match self.earlier.remove(&block.cid) {
            Some(cid) if !links.is_empty() => self.earlier_links(cid).await,
            _ => Vec::new(),
        };

        let mut last_first = Vec::new();
        for (link, replaced) in changed_links(&links, &earlier).into_iter().rev() {
            if self.is_of_other_pin(&link.cid).await? {
                continue;
            }

            self.earlier.extend(replaced.map(|cid| (link.cid, cid)));
            last_first.push(link.cid.to_bytes().into());
        }

        self.frontier
            .expand(&block.cid.to_bytes(), last_first)
            .map_err(Error::internal)
    }

    /// Returns the links of a block of the earlier version. If it has been collected, all blocks
    /// below its successor count as new.
    async fn earlier_links(&self, cid: Cid) -> Vec<PbLink> {
        match self.read(cid).await {
            Ok(Some(block)) => links_of(&block).unwrap_or_default(),
            Ok(None) | Err(_) => Vec::new(),
        }
    }

    /// Returns whether a DAG is the content of another pin, and has not come with this request.
    async fn is_of_other_pin(&self, cid: &Cid) -> Result<bool> {
        let pin = self.pinset.get(cid).map_err(Error::internal)?;
        let Some(pin) = pin.filter(|pin| pin.max_depth != 0 && !pin.is_internal()) else {
            return Ok(false);
        };
        if self.brought == Brought::NewBlocks {
            return Ok(true);
        }

        // The pin may have been waiting for this very content.
        let mut others = if pin.is_pin_everywhere() {
            self.placement.membership().members()
        } else {
            pin.allocations.clone().unwrap_or_default()
        };
        let view = self.placement.view();
        others.retain(|peer| *peer != self.holder && !view.has_twin_among(peer, &[self.holder]));

        let evidence = self.placement.evidence_of(*cid, &others).await;
        Ok(evidence
            .into_iter()
            .any(|(_, evidence)| evidence.about(&pin).replica.counts()))
    }
}

fn links_of(block: &Block) -> Result<Vec<PbLink>> {
    let mut links = Vec::new();
    let decoded = ipld::each_link(&block.cid, &block.data, &mut |link| {
        match &link.long_cid {
            None => links.push(link),
            Some(_) if link.cid.codec() == ipld::RAW => {}
            Some(_) => {
                return Err(ipld::Error::Invalid(
                    "it has a large inline block, which may have links",
                ));
            }
        }
        Ok(())
    });

    decoded.map_err(|cause| Error::internal(format!("cannot follow {}: {cause}", block.cid)))?;
    Ok(links)
}

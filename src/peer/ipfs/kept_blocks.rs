//! Keeps the blocks of incomplete pins, or those of the trash, during one garbage collection.
//!
//! Kubo gets temporary pins that link to the blocks that it has, as for an upload. The embedded
//! node is told which DAGs to spare, so it needs no free space for that.

use std::collections::HashSet;
use std::sync::Arc;

use cluster_api::Error;
use cluster_types::{Cid, KeptBlocks, PeerId, Pin};
use custody::Intent;
use futures::{StreamExt as _, future, stream};
use ipld::adder::TempPinBuilder;
use kubo::TempPinGuard;
use placement::Placement;
use tracing::warn;
use tracker::{Possessed, UnpinnedDag};

use super::block_survey::BlockSurvey;
use super::daemons::Daemons;
use super::partial_dag::{PartialWalk, StoredBlock};
use crate::handles::Handles;

/// Number of pins whose roots are looked up on the other daemons at a time.
const MAX_CONCURRENT_PINS: usize = 8;

/// Maximum number of links in one temporary pin, at about 50 bytes each.
const MAX_LINKS: usize = 50_000;

/// Why the blocks of a pin cannot be kept.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unkept {
    #[error(
        "the IPFS daemon has a corrupt block of {pin} and may delete the blocks below it, and no \
         other daemon has that block, {node}. Wait for the repair, which `ipfs-cluster-ctl status \
         {pin}` shows, or give the content up with `ipfs-cluster-ctl pin rm {pin}`"
    )]
    CorruptNode { pin: Cid, node: Cid },
    #[error(
        "the IPFS daemon fails to protect its blocks of {pin}, which has no other replica: {}. \
         Correct that, or give the content up with `ipfs-cluster-ctl pin rm {pin}`",
        cause.message
    )]
    Failed { pin: Cid, cause: Error },
}

/// Protects blocks from garbage collection until it is dropped.
#[derive(Default)]
pub(super) struct Protection {
    pub(super) kept: KeptBlocks,
    /// The DAGs that the embedded node must spare.
    pub(super) roots: Vec<Cid>,
    temp_pins: Vec<TempPinGuard>,
    /// The blocks for the next temporary pin, and their size.
    links: TempPinBuilder,
    n_linked_bytes: u64,
}

/// Finds and protects what this peer's daemon has of the pins that it cannot pin.
pub(super) struct BlockKeeper {
    peer: PeerId,
    ipfs: kubo::Client,
    daemons: Arc<Daemons>,
    placement: Placement,
}

/// Why a protection is incomplete.
enum Interruption {
    Refused(Unkept),
    Failed(Error),
}

impl From<Error> for Interruption {
    fn from(cause: Error) -> Self {
        Self::Failed(cause)
    }
}

impl BlockKeeper {
    pub(super) fn new(handles: &Handles, daemons: &Arc<Daemons>) -> Self {
        Self {
            peer: handles.peer,
            ipfs: handles.ipfs.clone(),
            daemons: Arc::clone(daemons),
            placement: handles.placement.clone(),
        }
    }

    pub(super) async fn keep(&self, dags: Vec<UnpinnedDag>) -> Result<Protection, Unkept> {
        let mut peers = self.daemons.peers();
        peers.retain(|peer| *peer != self.peer);
        let others = &BlockSurvey::new(&self.daemons, peers);

        let dags: Vec<UnpinnedDag> = stream::iter(dags)
            .map(|dag| async move { self.is_worth_keeping(&dag, others).await.then_some(dag) })
            .buffered(MAX_CONCURRENT_PINS)
            .filter_map(future::ready)
            .collect()
            .await;

        let cause = match self.protect(&dags, others).await {
            Ok(protection) => return Ok(protection),
            Err(Interruption::Refused(refusal)) => return Err(refusal),
            Err(Interruption::Failed(cause)) => cause,
        };

        // Kubo cannot pin on a full disk, for which a collection is the remedy.
        for dag in &dags {
            if !self.is_expendable(dag, others).await {
                let pin = dag.pin.cid;
                return Err(Unkept::Failed { pin, cause });
            }
        }
        warn!(target: "cluster", "unfinished downloads cannot be kept: {}", cause.message);
        Ok(Protection::default())
    }

    /// Protects what the daemon has of removed pins.
    pub(super) async fn keep_removed(&self, roots: Vec<Cid>) -> Result<Protection, Error> {
        let nobody = BlockSurvey::new(&self.daemons, Vec::new());
        let mut protection = Protection::default();

        for root in roots {
            let mut walk = PartialWalk::new(self.peer, &nobody, &Pin::new(root));
            while let Some(blocks) = walk.next_blocks().await? {
                self.add(&mut protection, blocks).await?;
            }
        }

        if !protection.links.is_empty() {
            self.pin_links(&mut protection).await?;
        }
        Ok(protection)
    }

    /// Returns whether the daemon has a block.
    pub(super) async fn has(&self, cid: &Cid) -> Result<bool, Error> {
        Ok(self.daemons.size_of_block(self.peer, cid).await?.is_some())
    }

    async fn is_worth_keeping(&self, dag: &UnpinnedDag, others: &BlockSurvey) -> bool {
        if dag.possessed == Possessed::NoRoot {
            if others.holders_of(&dag.pin.cid).await.is_empty() {
                return false;
            }

            let pins = std::slice::from_ref(&dag.pin);
            let has_replica = self
                .placement
                .replicas_suffice(pins, Intent::Observe, Some(1), &mut HashSet::new())
                .await;
            if has_replica {
                return false;
            }
        }

        // Otherwise a pin that is too large for the daemon would keep it full.
        !dag.lacks_space || !self.is_expendable(dag, others).await
    }

    /// Returns whether the blocks of a DAG can be fetched again, or belong to a first download from
    /// outside the cluster.
    async fn is_expendable(&self, dag: &UnpinnedDag, others: &BlockSurvey) -> bool {
        match dag.possessed {
            Possessed::Spare => true,
            Possessed::LastReplica => false,
            Possessed::Part | Possessed::NoRoot => {
                let walk = PartialWalk::new(self.peer, others, &dag.pin);
                matches!(walk.finds_gap().await, Ok(true))
            }
        }
    }

    async fn protect(
        &self,
        dags: &[UnpinnedDag],
        others: &BlockSurvey,
    ) -> Result<Protection, Interruption> {
        let nobody = BlockSurvey::new(&self.daemons, Vec::new());
        let mut protection = Protection::default();

        for dag in dags {
            let is_spare = dag.possessed == Possessed::Spare;
            let asked = if is_spare { &nobody } else { others };
            let mut walk = PartialWalk::new(self.peer, asked, &dag.pin);

            let n_before = protection.kept.blocks;
            while let Some(blocks) = walk.next_blocks().await? {
                self.add(&mut protection, blocks).await?;
            }
            if protection.kept.blocks > n_before {
                protection.kept.pins += 1;
            }

            if dag.possessed == Possessed::LastReplica
                && let Some(node) = walk.unreadable_node()
            {
                let pin = dag.pin.cid;
                return Err(Interruption::Refused(Unkept::CorruptNode { pin, node }));
            }
        }

        if !protection.links.is_empty() {
            self.pin_links(&mut protection).await?;
        }
        Ok(protection)
    }

    async fn add(
        &self,
        protection: &mut Protection,
        blocks: Vec<StoredBlock>,
    ) -> Result<(), Error> {
        for block in blocks {
            protection.kept.blocks += 1;
            protection.kept.bytes = protection.kept.bytes.saturating_add(block.n_bytes);

            if !self.ipfs.is_embedded() {
                protection.links.push(&block.cid);
                protection.n_linked_bytes = protection.n_linked_bytes.saturating_add(block.n_bytes);
            } else if block.is_top {
                protection.roots.push(block.cid);
            }
        }

        if protection.links.len() >= MAX_LINKS {
            self.pin_links(protection).await?;
        }
        Ok(())
    }

    /// Creates a temporary pin that waits for no cluster pin, and so ends with its guard.
    async fn pin_links(&self, protection: &mut Protection) -> Result<(), Error> {
        let nodes = std::mem::take(&mut protection.links).into_nodes();
        let n_bytes = std::mem::take(&mut protection.n_linked_bytes);

        let lock = self
            .ipfs
            .wait_for_gc_lock()
            .await
            .map_err(Error::internal)?;
        let guard = Box::pin(lock.pin_temporarily(nodes, &[], n_bytes)).await;
        protection.temp_pins.push(guard.map_err(Error::internal)?);
        Ok(())
    }
}

//! The sharded sink. It spreads the blocks of each root over shards that are allocated separately.
//! Go: `adder/sharding`.
//!
//! ```text
//!   meta pin (the root) ──► cluster DAG ──► shard-0, shard-1, … ──► blocks
//! ```
//!
//! - Each distinct block of a root goes into exactly one shard. Deduplication takes up to 70 bytes
//!   per block, in addition to the [`Index`] of the current shard.
//! - A shard is pinned as soon as it is full, and all other pins are made at the end. An import
//!   that fails or is cancelled rolls back the pins that it created, but not pins that existed
//!   before.
//! - The IPFS daemon protects the blocks of a shard from garbage collection until it has pinned the
//!   shard.
//! - A CAR file must contain its whole DAG, because nothing would fetch the rest.
//! - Each root gets its own shards, as if it had been added alone, so unpinning one root does not
//!   affect the others.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use cluster_types::go::time::Time;
use cluster_types::{AddedOutput, Block, Cid, ImportEvent, Imported, PeerId, Pin, PinType};
use tracing::{debug, info};

use super::completeness::Completeness;
use super::placement::{Allocated, SinkArgs};
use super::shard_dag::{Index, leaf_pin};
use super::transfer::Transfer;
use super::{Error, Guard};

/// Maximum number of blocks in a shard, which is as many links as two levels of shard index nodes
/// can hold.
const MAX_BLOCKS: usize = 5984 * 5984;

/// A sink that splits each root into separately pinned shards.
pub(super) struct Sharded {
    pub(super) args: SinkArgs,
    current: CurrentRoot,
    /// Roots whose shards have all been written.
    complete: Vec<ShardedRoot>,
}

/// The root whose blocks are currently being written.
#[derive(Default)]
struct CurrentRoot {
    cid: Option<Cid>,
    seen: SeenBlocks,
    completeness: Completeness,
    shard: Option<Shard>,
    /// The list of this root's finished shards, which is built as a DAG with one link per shard.
    shards: Index,
    n_bytes: u64,
    last_shard: Option<Cid>,
    /// Number of pins recorded for earlier roots, used as the savepoint for rolling back this root.
    n_pins_before: usize,
}

/// A shard being written.
struct Shard {
    allocations: Vec<PeerId>,
    transfer: Transfer,
    blocks: Index,
    n_bytes: u64,
}

/// A root whose shards have all been written.
struct ShardedRoot {
    root: Cid,
    shards: Index,
    n_bytes: u64,
}

impl Sharded {
    pub(super) fn new(args: SinkArgs) -> Self {
        Self {
            args,
            current: CurrentRoot::default(),
            complete: Vec::new(),
        }
    }

    pub(super) fn allocations(&self) -> Vec<PeerId> {
        self.current
            .shard
            .as_ref()
            .map(|shard| shard.allocations.clone())
            .unwrap_or_default()
    }

    pub(super) async fn put(&mut self, block: Block) -> Result<(), Error> {
        if self.args.omits(&block) {
            Ok(())
        } else {
            self.add(block).await
        }
    }

    /// Adds a block to the current shard unless it is a duplicate. A shard that cannot fit the
    /// block is flushed first.
    async fn add(&mut self, block: Block) -> Result<(), Error> {
        if !self.current.seen.insert(&block.cid) {
            return Ok(());
        }
        if self.args.may_lack && !self.args.no_pin {
            self.current.completeness.add(&block.cid, &block.data)?;
        }

        let link = if self.args.host.isolates_shards() && crate::has_links(&block.cid, &block.data)
        {
            Cid::new_v1(crate::RAW, *block.cid.hash())
        } else {
            block.cid
        };
        let len = block.data.len() as u64;

        loop {
            let shard = match &mut self.current.shard {
                Some(shard) => shard,
                none => none.insert(Shard::new(&self.args).await?),
            };
            let fits = shard.n_bytes.saturating_add(len) < self.args.options.shard_size
                && shard.blocks.len() < MAX_BLOCKS;
            if fits {
                shard.blocks.push(&link);
                shard.n_bytes += len;
                // Even a block that is not part of the imported DAG is sent as a required block,
                // because the shard links to every block and cannot be pinned without it.
                let required = Block {
                    is_spare: false,
                    ..block
                };
                return shard.transfer.put(required).await;
            }

            if shard.n_bytes == 0 {
                return Err(Error::BlockTooLarge);
            }
            self.flush().await?;
        }
    }

    /// Completes and pins the shard being written, if there is one.
    async fn flush(&mut self) -> Result<(), Error> {
        let Some(Shard {
            allocations,
            mut transfer,
            blocks,
            n_bytes,
        }) = self.current.shard.take()
        else {
            return Ok(());
        };
        debug_assert!(
            n_bytes < self.args.options.shard_size,
            "a shard must be smaller than the shard size"
        );
        debug_assert!(
            blocks.len() <= MAX_BLOCKS,
            "a shard must fit in a two-level index"
        );

        let (cid, nodes) = blocks.into_nodes();
        let guard = self.write(&mut transfer, cid, nodes).await?;

        let n = self.current.shards.len();
        let mut options = self.args.options.clone();
        options.name = format!("{}-shard-{n}", options.name);
        options.shard_size = n_bytes;
        let pin = Pin {
            options,
            cid,
            pin_type: PinType::Shard,
            allocations: Some(allocations.clone()),
            max_depth: 1,
            reference: self.current.last_shard,
            timestamp: Time::now(),
        };
        self.pin(pin, guard).await?;

        self.current.shards.push(&cid);
        self.current.last_shard = Some(cid);
        self.current.n_bytes += n_bytes;
        debug!(target: "adder", "shard {n} ({cid}) completed: {n_bytes} bytes");

        let name = format!("shard-{n}");
        self.report(AddedOutput {
            name,
            cid: Some(cid),
            bytes: 0,
            size: n_bytes,
            allocations,
        })
        .await;
        Ok(())
    }

    pub(super) async fn begin_root(&mut self) -> Result<(), Error> {
        let Some(root) = self.current.cid else {
            return Ok(());
        };

        if self.complete.iter().any(|complete| complete.root == root) {
            // The upload already contained this root. Its second set of shards is unpinned now,
            // because no meta pin will refer to them.
            self.args
                .rollback
                .roll_back_from(self.current.n_pins_before)
                .await;
            self.current.shard = None;
        } else {
            self.complete_root(root).await?;
        }

        self.current = CurrentRoot {
            n_pins_before: self.args.rollback.len(),
            ..CurrentRoot::default()
        };
        Ok(())
    }

    /// Flushes the last shard of the current root, and moves the root to the complete ones.
    async fn complete_root(&mut self, root: Cid) -> Result<(), Error> {
        let inlined = Block {
            cid: root,
            data: root.hash().digest().to_vec().into(),
            is_spare: false,
        };
        if self.args.omits(&inlined) {
            // An inlined root is listed in a shard, so that each root has a shard and a cluster DAG
            // of its own.
            self.add(inlined).await?;
        }

        if self.args.may_lack && !self.args.no_pin {
            self.current.completeness.check(root)?;
        }
        self.flush().await?;

        let CurrentRoot {
            shards, n_bytes, ..
        } = std::mem::take(&mut self.current);
        self.complete.push(ShardedRoot {
            root,
            shards,
            n_bytes,
        });
        Ok(())
    }

    pub(super) fn set_root(&mut self, root: Cid) {
        self.current.cid = Some(root);
    }

    /// Finishes the last shard. Then, for each root, writes and pins the cluster DAG (the list of
    /// its shards) and submits the meta pin (the pin of the root itself).
    pub(super) async fn finish(mut self) -> Result<(), Error> {
        self.begin_root().await?;
        for root in std::mem::take(&mut self.complete) {
            self.pin_root(root).await?;
        }

        self.args.rollback.commit();
        Ok(())
    }

    /// Writes and pins the cluster DAG of a root, and submits its meta pin.
    async fn pin_root(&self, sharded: ShardedRoot) -> Result<(), Error> {
        let ShardedRoot {
            root,
            shards,
            n_bytes,
        } = sharded;
        let n_shards = shards.len();
        let (cluster_dag, nodes) = shards.into_nodes();
        for leaf in nodes.iter().skip(1) {
            self.pin_leaf(leaf).await?;
        }

        let mut transfer = self.args.transfer(vec![self.args.host.local_peer()]);
        let guard = self.write(&mut transfer, cluster_dag, nodes).await?;

        let name = format!("{}-clusterDAG", self.args.options.name);
        let output = AddedOutput {
            name: name.clone(),
            cid: Some(cluster_dag),
            size: n_bytes,
            ..AddedOutput::default()
        };
        self.report(output).await;

        let mut options = self.args.options.clone();
        options.name = name;
        options.replication_factor_min = -1;
        options.replication_factor_max = -1;
        let meta = Pin {
            options: self.args.options.clone(),
            cid: root,
            pin_type: PinType::Meta,
            allocations: None,
            max_depth: 0,
            reference: Some(cluster_dag),
            timestamp: Time::now(),
        };
        let pin = Pin {
            options,
            cid: cluster_dag,
            pin_type: PinType::ClusterDag,
            reference: Some(root),
            ..meta.clone()
        };

        self.pin(pin, guard).await?;
        self.pin(meta, None).await?;

        info!(
            target: "adder",
            routine = true,
            "{root} successfully added to cluster: {n_shards} shards, {n_bytes} bytes, \
             cluster DAG {cluster_dag}"
        );
        Ok(())
    }

    /// Writes and pins a leaf of a cluster DAG, whose own pin keeps only its root node.
    async fn pin_leaf(&self, leaf: &Block) -> Result<(), Error> {
        let pin = leaf_pin(&leaf.cid);
        let block = Block {
            cid: pin.cid,
            ..leaf.clone()
        };

        let mut transfer = self.args.transfer(vec![self.args.host.local_peer()]);
        let guard = self.write(&mut transfer, pin.cid, vec![block]).await?;
        self.pin(pin, guard).await
    }

    /// Sends the index nodes of `pin` and waits for the transfer to finish. Protects the sent
    /// blocks from garbage collection until they are pinned.
    async fn write(
        &self,
        transfer: &mut Transfer,
        pin: Cid,
        nodes: Vec<Block>,
    ) -> Result<Option<Box<dyn Guard>>, Error> {
        for node in nodes {
            transfer.put(node).await?;
        }
        transfer.end().await?;

        match transfer.hold() {
            Some(hold) => hold.keep_until(pin).await.map(Some),
            None => Ok(None),
        }
    }

    async fn pin(&self, pin: Pin, guard: Option<Box<dyn Guard>>) -> Result<(), Error> {
        let SinkArgs {
            host,
            no_pin,
            rollback,
            ..
        } = &self.args;
        if *no_pin {
            return Ok(());
        }

        if !host.is_pinned(&pin.cid).await? {
            rollback.add(pin.cid);
        }

        host.pin(pin).await?;
        if let Some(guard) = guard {
            guard.submitted();
        }
        Ok(())
    }

    /// Sends an event to the client. A send error is ignored, because dropping the event stream
    /// also cancels the import.
    async fn report(&self, output: AddedOutput) {
        let _ = self
            .args
            .outputs
            .send(ImportEvent::new(output, Imported::Other, false))
            .await;
    }
}

impl Shard {
    async fn new(args: &SinkArgs) -> Result<Self, Error> {
        let Allocated {
            allocations,
            destinations,
        } = Allocated::new(&*args.host, &args.options, args.is_local).await?;
        let transfer = args.transfer(destinations);
        Ok(Self {
            allocations,
            transfer,
            blocks: Index::default(),
            n_bytes: 0,
        })
    }
}

/// The set of blocks seen so far. It stores 128-bit hashes with random keys, so a client cannot
/// force a collision. An entry takes 17 to 34 bytes, and 50% more while the table is resized.
#[derive(Default)]
struct SeenBlocks {
    first: RandomState,
    second: RandomState,
    fingerprints: HashSet<(u64, u64)>,
}

impl SeenBlocks {
    /// Records `cid` and returns whether it was new.
    fn insert(&mut self, cid: &Cid) -> bool {
        self.fingerprints
            .insert((self.first.hash_one(cid), self.second.hash_one(cid)))
    }
}

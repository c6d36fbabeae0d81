//! Reads the structure of sharded pins. Go: `cluster.go`, `cidsFromMetaPin`.
//!
//! A meta pin references a cluster DAG, which links to the shards. Uploads that start with the same
//! data share shards. A cluster DAG of thousands of shards has a level of leaves in between.
//!
//! A list of shards is either complete or an error, because whatever it omits may be unpinned.

mod chain;

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{DaemonResponse, Error, Result};
use cluster_types::{Cid, PeerId, Pin, PinInfo, PinType, PinTypes};
use futures::future::{self, BoxFuture, Either, FutureExt as _};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::adder::{MAX_INDEX_LINKS, index_nodes, leaf_pin, shard_links};
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::time::{sleep, timeout};
use tracker::Tracker;

use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;

/// Maximum number of index nodes that are read concurrently.
pub(super) const MAX_READING: usize = 8;

/// Timeout for reading one index node.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the local daemon may look for an index node before the other members are asked too.
const LOCAL_HEAD_START: Duration = Duration::from_millis(300);

/// Maximum size of an index node. A full one has about 500 kB.
const MAX_NODE_BYTES: usize = 1 << 20;

/// Maximum number of cluster DAGs, and of roots, whose contents are remembered.
const MAX_REMEMBERED: usize = 16_384;

/// How the name of a shard ends if its pin was derived from its root, and not made by an upload.
pub(super) const DERIVED_SHARD_SUFFIX: &str = "-shard";

/// The contents of a cluster DAG.
#[derive(Clone)]
pub(crate) struct Layout {
    index: Cid,
    shards: Arc<[Cid]>,
    /// The nodes between the root of the cluster DAG and the shards, if there are any.
    pub(crate) leaves: Vec<Cid>,
}

impl Layout {
    /// Returns the CIDs of all pins that a root needs: the shards, the leaves and the cluster DAG.
    pub(crate) fn parts(&self) -> Vec<Cid> {
        let mut parts = self.shards.to_vec();
        parts.extend(self.leaves.iter().map(|leaf| leaf_pin(leaf).cid));
        parts.push(self.index);
        parts
    }
}

/// Returns whether a part is the pin of a leaf of a cluster DAG.
pub(crate) fn is_leaf_pin(part: &Cid) -> bool {
    part.codec() == ipld::RAW
}

/// Finds the parts of sharded pins.
pub struct ShardedPins {
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    tracker: Tracker,
    daemons: Arc<Daemons>,
    /// Recently read cluster DAGs, which never change. No lock is held across an await.
    layouts: Mutex<HashMap<Cid, Layout>>,
    /// Whether the shards of a cluster DAG contain a root block, by both CIDs.
    has_root: Mutex<HashMap<(Cid, Cid), bool>>,
}

impl ShardedPins {
    pub(crate) fn new(handles: &Handles, daemons: &Arc<Daemons>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            daemons: Arc::clone(daemons),
            layouts: Mutex::default(),
            has_root: Mutex::default(),
        })
    }

    /// Recovers every part of a sharded pin, and returns the status of the meta pin.
    pub(crate) async fn recover_meta(&self, meta: &Pin) -> Result<PinInfo> {
        for cid in self.parts_of(meta).await? {
            self.tracker.recover(&cid).await.map_err(Error::internal)?;
        }
        self.tracker
            .recover(&meta.cid)
            .await
            .map_err(Error::internal)
    }

    /// Returns the [parts](Layout::parts) of a sharded pin.
    pub(crate) async fn parts_of(&self, meta: &Pin) -> Result<Vec<Cid>> {
        Ok(self.layout_of(meta).await?.parts())
    }

    /// Returns the CIDs of a sharded pin's shards.
    pub(crate) async fn shards_of(&self, meta: &Pin) -> Result<Arc<[Cid]>> {
        Ok(self.layout_of(meta).await?.shards)
    }

    /// Returns the CIDs of the shards in a cluster DAG.
    pub async fn shards_in(&self, index: Cid) -> Result<Arc<[Cid]>> {
        Ok(self.layout(index).await?.shards)
    }

    /// Returns the contents of a sharded pin's cluster DAG.
    pub(crate) async fn layout_of(&self, meta: &Pin) -> Result<Layout> {
        let index = meta
            .reference
            .ok_or_else(|| Error::internal("metaPin.Reference is unset"))?;
        self.layout(index).await
    }

    /// Returns the contents of a cluster DAG.
    pub(crate) fn layout(&self, index: Cid) -> BoxFuture<'_, Result<Layout>> {
        async move {
            if let Some(layout) = self.layouts.lock().get(&index) {
                return Ok(layout.clone());
            }

            let links = self.links(index).await?;
            let (shards, leaves) = match self.read_leaves(&links).await {
                Ok(None) => (links, Vec::new()),
                Ok(Some(shards)) => (shards, links),
                Err(cause) => (self.rebuild(index, links.len()).await?.ok_or(cause)?, links),
            };

            let layout = Layout {
                index,
                shards: shards.into(),
                leaves,
            };
            remember(&self.layouts, index, layout.clone());
            Ok(layout)
        }
        .boxed()
    }

    /// Returns the shards below the `links` of a cluster DAG, or `None` if those are the shards.
    async fn read_leaves(&self, links: &[Cid]) -> Result<Option<Vec<Cid>>> {
        if links.len() < 2 || links.iter().any(|link| self.is_uploaded_shard(link)) {
            return Ok(None);
        }

        // Any readable node will do, so that one offline peer does not hide all shards.
        let probes = (0..links.len().min(MAX_READING)).map(|n| self.is_leaf(links, n).boxed());
        let (are_leaves, _) = future::select_ok(probes).await?;
        if !are_leaves {
            return Ok(None);
        }

        let leaves = stream::iter(links.to_vec()).map(|leaf| self.links(leaf));
        leaves.buffered(MAX_READING).try_concat().await.map(Some)
    }

    /// Returns whether an upload has pinned a CID as a shard. A derived pin proves nothing, because
    /// earlier releases have derived one for each leaf that they could not read.
    fn is_uploaded_shard(&self, cid: &Cid) -> bool {
        let Ok(Some(pin)) = self.consensus.pinset().get(cid) else {
            return false;
        };
        pin.pin_type == PinType::Shard && !pin.options.name.ends_with(DERIVED_SHARD_SUFFIX)
    }

    /// Returns whether the link `n` of a cluster DAG is a leaf. A leaf links only to shards,
    /// and is full unless it is the last one.
    async fn is_leaf(&self, links: &[Cid], n: usize) -> Result<bool> {
        let may_be_shard = |cid: &Cid| is_index_node(cid) || self.is_uploaded_shard(cid);
        let mut below = self.links(links[n]).await?;
        if n + 1 == links.len() && below.iter().all(may_be_shard) {
            below = self.links(links[0]).await?;
        }
        Ok(below.len() == MAX_INDEX_LINKS && below.iter().all(may_be_shard))
    }

    /// Finds the shards of a cluster DAG with unreadable leaves in the pinset.
    async fn rebuild(&self, index: Cid, n_leaves: usize) -> Result<Option<Vec<Cid>>> {
        let shards = self
            .consensus
            .pinset()
            .of_types(PinTypes(PinType::Shard.bit()));
        let previous: chain::Previous = shards
            .map_ok(|shard| (shard.cid, shard.reference))
            .try_collect()
            .await
            .map_err(Error::internal)?;

        base::task::spawn_blocking(move || chain::find(&previous, index, n_leaves))
            .await
            .map_err(Error::internal)
    }

    /// Gives the local daemon all nodes of a cluster DAG.
    pub(crate) async fn store_nodes(&self, layout: &Layout) -> Result<()> {
        let (_, nodes) = index_nodes(&layout.shards);
        self.ipfs.put_blocks(nodes).await.map_err(Error::internal)
    }

    /// Returns whether a shard of a sharded pin lists its root block. Go peers do not check that
    /// an uploaded CAR file is complete, but their shards are pinned with everything below the
    /// blocks that they list.
    pub(crate) async fn contain_root(&self, meta: &Pin) -> Result<bool> {
        if self.contain(meta, meta.cid).await? {
            return Ok(true);
        }
        let Some(block) = ipld::inline_block(&meta.cid) else {
            return Ok(false);
        };

        // An inlined root needs no shard, but the blocks that it links to do.
        let mut tops = Vec::new();
        ipld::each_nested_link(&meta.cid, &block, &mut |link| {
            if !link.is_inline() {
                tops.push(link.cid);
            }
            Ok(())
        })
        .map_err(Error::internal)?;

        for top in tops {
            if !self.contain(meta, top).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether a shard of a sharded pin lists the block `root`.
    async fn contain(&self, meta: &Pin, root: Cid) -> Result<bool> {
        let shards = self.shards_of(meta).await?;
        let key = (meta.reference.unwrap_or_default(), root);
        if let Some(has_root) = self.has_root.lock().get(&key) {
            return Ok(*has_root);
        }

        // The importer writes the root last, and a CAR file usually has it first.
        let mut order = shards.to_vec();
        order.rotate_right(shards.len().min(1));
        let mut has_root = false;
        for shard in order {
            has_root = self.shard_lists(shard, root).await?;
            if has_root {
                break;
            }
        }

        remember(&self.has_root, key, has_root);
        Ok(has_root)
    }

    /// Returns whether a shard lists a block, directly or through an intermediate node.
    async fn shard_lists(&self, shard: Cid, block: Cid) -> Result<bool> {
        let is_block = |link: &Cid| link.hash() == block.hash();
        let links = self.links(shard).await?;
        if links.iter().any(is_block) {
            return Ok(true);
        }
        if !links.iter().all(is_index_node) {
            return Ok(false);
        }

        // A shard of thousands of blocks links to intermediate nodes, and its first one is full.
        for (n, leaf) in links.into_iter().enumerate() {
            let node = self.read_node(leaf).await?;
            let below = shard_links(&node).unwrap_or_default();
            if below.iter().any(is_block) {
                return Ok(true);
            }
            if n == 0 && below.len() < MAX_INDEX_LINKS {
                break;
            }
        }
        Ok(false)
    }

    /// Returns the pins of all cluster DAGs.
    pub(super) fn indexes(&self) -> BoxStream<'static, Result<Pin>> {
        let types = PinTypes(PinType::ClusterDag.bit());
        self.consensus
            .pinset()
            .of_types(types)
            .map_err(Error::internal)
            .boxed()
    }

    /// Returns the parts of all sharded pins. Fails if one of them cannot be read, because it may
    /// need any shard.
    pub(super) async fn listed_parts(&self, except: Option<Cid>) -> Result<HashSet<Cid>> {
        let roots = self
            .consensus
            .pinset()
            .of_types(PinTypes(PinType::Meta.bit()))
            .map_err(Error::internal);
        let others = roots
            .try_filter(|root| future::ready(Some(root.cid) != except && root.reference.is_some()));

        let parts = others.map_ok(|root| async move {
            let parts = self.parts_of(&root).await;
            parts.map_err(|cause| unknown_shards(&root, &cause))
        });

        let mut used = HashSet::new();
        let mut parts = parts.try_buffered(MAX_READING).boxed();
        while let Some(parts) = parts.try_next().await? {
            used.extend(parts);
        }
        Ok(used)
    }

    async fn links(&self, node: Cid) -> Result<Vec<Cid>> {
        shard_links(&self.read_node(node).await?)
            .map_err(|cause| Error::internal(format!("error parsing clusterDAG block: {cause}")))
    }

    /// Reads an index node through the local daemon, or else from another member's.
    fn read_node(&self, node: Cid) -> BoxFuture<'_, Result<Vec<u8>>> {
        async move {
            let read = timeout(READ_TIMEOUT, self.read_from_any(node)).await;
            read.unwrap_or(Err(ReadError::Nowhere(node)))
                .map_err(|cause| {
                    Error::internal(format!("error reading clusterDAG block from ipfs: {cause}"))
                })
        }
        .boxed()
    }

    /// Returns the block from whichever daemon has it first. The error is the local daemon's.
    async fn read_from_any(&self, node: Cid) -> Result<Vec<u8>, ReadError> {
        let local = async {
            let block = self.ipfs.block_get(&node).await?;
            verified(&node, block.to_vec())
        };
        let remote = self.read_from_others(node);

        match future::select(pin!(local), pin!(remote)).await {
            Either::Left((Ok(block), _)) | Either::Right((Some(block), _)) => Ok(block),
            Either::Left((Err(cause), remote)) => remote.await.ok_or(cause),
            Either::Right((None, local)) => local.await,
        }
    }

    /// Asks the other members' daemons in turn, after [`LOCAL_HEAD_START`].
    async fn read_from_others(&self, node: Cid) -> Option<Vec<u8>> {
        sleep(LOCAL_HEAD_START).await;
        for peer in self.daemons.peers().into_iter().skip(1) {
            if let Some(block) = self.read_from(peer, node).await {
                return Some(block);
            }
        }
        None
    }

    async fn read_from(&self, peer: PeerId, node: Cid) -> Option<Vec<u8>> {
        let response = self
            .daemons
            .query(peer, &format!("block/get?arg={node}&offline=true"))
            .await;
        let Ok(DaemonResponse::Output { mut body, .. }) = response else {
            return None;
        };

        let mut block = Vec::new();
        loop {
            let next = body.try_next().await.ok()?;
            if block.len() > MAX_NODE_BYTES {
                return None;
            }
            match next {
                Some(chunk) => block.extend_from_slice(&chunk),
                None => return verified(&node, block).ok(),
            }
        }
    }
}

pub(super) fn unknown_shards(root: &Pin, cause: &Error) -> Error {
    Error::internal(format!(
        "the shards of {} are unknown: {}",
        root.cid, cause.message
    ))
}

/// Why an index node cannot be read.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("{0}")]
    Daemon(#[from] kubo::Error),
    #[error("no online daemon has {0}")]
    Nowhere(Cid),
    #[error("the block {node} is corrupt: its data has the CID {actual}")]
    Corrupt { node: Cid, actual: Box<Cid> },
}

/// Rejects a corrupt index node, whose links would name the wrong shards. Kubo does not verify what
/// it reads from its disk.
fn verified(node: &Cid, block: Vec<u8>) -> Result<Vec<u8>, ReadError> {
    match ipld::hash::verify(node, &block) {
        Err(Some(actual)) => Err(ReadError::Corrupt {
            node: *node,
            actual: actual.into(),
        }),
        Ok(()) | Err(None) => Ok(block),
    }
}

fn is_index_node(cid: &Cid) -> bool {
    cid.codec() == ipld::DAG_CBOR
}

fn remember<K: std::hash::Hash + Eq, V>(cache: &Mutex<HashMap<K, V>>, key: K, value: V) {
    let mut cache = cache.lock();
    if cache.len() >= MAX_REMEMBERED {
        cache.clear();
    }
    cache.insert(key, value);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_node_with_a_changed_bit_is_rejected() {
        let empty_map = vec![0xa0];
        let hash = *wire::crdt_pb::node_cid(&empty_map).hash();
        let node = Cid::new_v1(ipld::DAG_CBOR, hash);

        assert_eq!(verified(&node, empty_map.clone()).unwrap(), empty_map);
        assert!(verified(&node, vec![0xa1]).is_err());
    }
}

//! Sharded pins. Go: `cluster.go`, `cidsFromMetaPin`.
//!
//! A meta pin references a cluster DAG, which links to the shards. Unpinning the meta pin also unpins the cluster DAG
//! and the shards, except for shards that another sharded pin uses. Uploads that start with the same data share shards.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{Error, PIN_NOT_FOUND, Result};
use cluster_compat::types::{Cid, Pin, PinInfo, PinOptions, PinType, PinTypes};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::adder::shard_links;
use state::consensus::Consensus;
use tracing::{info, warn};
use tracker::Tracker;

use super::reader::PinReader;
use crate::cluster::handles::Handles;
use crate::cluster::internal_error;

/// Maximum number of cluster DAG blocks that are read from the IPFS daemon concurrently.
const MAX_READING: usize = 8;

/// Timeout for checking whether other sharded pins use the same shards. A shard counts as unshared if no other pin is
/// found to use it within this time.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the minimum and maximum replication factors that satisfy two pins which share a shard. -1 means every peer.
pub(crate) fn larger_factors(a: &PinOptions, b: &PinOptions) -> (i64, i64) {
    let larger = |a: i64, b: i64| if a < 0 || b < 0 { -1 } else { a.max(b) };
    (
        larger(a.replication_factor_min, b.replication_factor_min),
        larger(a.replication_factor_max, b.replication_factor_max),
    )
}

/// Operations that span all parts of a sharded pin.
pub(crate) struct ShardedPins {
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    tracker: Tracker,
    reader: Arc<PinReader>,
}

impl ShardedPins {
    pub(crate) fn new(handles: &Handles, reader: &Arc<PinReader>) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            reader: Arc::clone(reader),
        })
    }

    /// Unpins a sharded pin: first its shards, then its cluster DAG, then the meta pin itself.
    pub(crate) async fn remove_meta(&self, meta: &Pin) -> Result<()> {
        self.remove_parts(meta, None).await?;
        self.consensus.log_unpin(meta.clone()).await.map_err(internal_error)
    }

    /// Unpins the old shards and cluster DAG after the same root was added again with different shards.
    pub(crate) async fn replace_meta(&self, old: &Pin, new: &Pin) -> Result<()> {
        if old.pin_type != PinType::Meta || old.reference == new.reference {
            return Ok(());
        }
        info!(target: "cluster", "{} was added again in other shards, unpinning the old ones", old.cid);
        self.remove_parts(old, new.reference).await
    }

    async fn remove_parts(&self, meta: &Pin, replaced_by: Option<Cid>) -> Result<()> {
        let parts = self.sharded_parts(meta).await?;
        let shared = self.shards_of_others(meta, replaced_by).await?;
        for cid in parts {
            let part = match self.reader.get_local(&cid)? {
                // The cluster DAG (the index of the shards) may link to an ordinary pin, which must not be removed.
                Some(pin) if !matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag) => {
                    warn!(target: "cluster", "{cid} in the cluster DAG of {} is not a shard and stays pinned", meta.cid);
                    continue;
                }
                Some(_) if shared.contains(&cid) => {
                    info!(target: "cluster", "{cid} stays: it is a shard of another pin too");
                    continue;
                }
                Some(pin) => pin,
                None => Pin::new(cid),
            };
            self.consensus.log_unpin(part).await.map_err(internal_error)?;
        }
        Ok(())
    }

    /// Recovers every part of a sharded pin, and returns the status of the meta pin.
    pub(crate) async fn recover_meta(&self, meta: &Pin) -> Result<PinInfo> {
        for cid in self.sharded_parts(meta).await? {
            self.tracker.recover(&cid).await.map_err(internal_error)?;
        }
        self.tracker.recover(&meta.cid).await.map_err(internal_error)
    }

    /// Returns the CIDs of a sharded pin's shards, followed by the CID of its cluster DAG (the index of the shards).
    pub(crate) async fn sharded_parts(&self, meta: &Pin) -> Result<Vec<Cid>> {
        let index = meta.reference.ok_or_else(|| Error::internal("metaPin.Reference is unset"))?;
        if self.reader.get_local(&index)?.is_none() {
            return Err(Error::internal(format!(
                "could not get clusterDAG pin from state. Malformed pin?: {PIN_NOT_FOUND}"
            )));
        }
        let mut parts = self.shards_in(&index).await?;
        parts.push(index);
        Ok(parts)
    }

    /// Reads the CIDs of the shards in a cluster DAG from the IPFS daemon, following one level of intermediate nodes if
    /// needed.
    async fn shards_in(&self, index: &Cid) -> Result<Vec<Cid>> {
        let links = self.index_links(index).await?;
        let mut has_shards = links.len() < 2;
        for link in &links {
            has_shards = has_shards || self.reader.get_local(link)?.is_some();
        }
        if has_shards {
            return Ok(links);
        }
        // None of the linked CIDs is in the pinset. Either the shards were unpinned, or the links point to intermediate
        // index nodes, which have no pins of their own.
        let leaves = stream::iter(links.clone()).map(|leaf| async move { self.index_links(&leaf).await });
        let shards = leaves.buffered(MAX_READING).try_concat();
        match tokio::time::timeout(OTHERS_TIMEOUT, shards).await {
            Ok(Ok(shards)) => Ok(shards),
            Ok(Err(_)) | Err(_) => Ok(links),
        }
    }

    async fn index_links(&self, index: &Cid) -> Result<Vec<Cid>> {
        let block = self.ipfs.block_get(index).await;
        let block = block
            .map_err(|cause| internal_error(format!("error reading clusterDAG block from ipfs: {cause}")))?;
        shard_links(&block)
            .map_err(|cause| internal_error(format!("error parsing clusterDAG block: {cause}")))
    }

    /// Returns the shards that sharded pins other than `meta` use. If `meta` is being replaced, `replaced_by` is its
    /// new shard index, and the shards in that index are included too.
    pub(crate) async fn shards_of_others(
        &self,
        meta: &Pin,
        replaced_by: Option<Cid>,
    ) -> Result<HashSet<Cid>> {
        let mut indexes: HashSet<Cid> = replaced_by.into_iter().collect();
        let mut pins = self.consensus.pinset().of_types(PinTypes(PinType::Meta.bit()));
        while let Some(pin) = pins.next().await {
            let pin = pin.map_err(internal_error)?;
            if pin.cid != meta.cid {
                indexes.extend(pin.reference);
            }
        }
        let mut shards = HashSet::new();
        let read = async {
            let mut reads = stream::iter(indexes)
                .map(|index| async move { (index, self.shards_in(&index).await) })
                .buffer_unordered(MAX_READING);
            while let Some((index, links)) = reads.next().await {
                match links {
                    Ok(links) => shards.extend(links),
                    Err(cause) => warn!(target: "cluster", "cluster DAG {index}: {}", cause.message),
                }
            }
        };
        if tokio::time::timeout(OTHERS_TIMEOUT, read).await.is_err() {
            warn!(target: "cluster", "not all cluster DAGs could be read before unpinning {}", meta.cid);
        }
        Ok(shards)
    }
}

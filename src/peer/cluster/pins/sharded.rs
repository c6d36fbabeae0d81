//! Sharded pins. Go: `cluster.go`, `cidsFromMetaPin`.
//!
//! A meta pin references a cluster DAG, which links to the shards. Uploads that start with the same data share shards.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{Error, PIN_NOT_FOUND, Result};
use cluster_compat::types::{Cid, Pin, PinInfo, PinType, PinTypes};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::adder::shard_links;
use state::consensus::Consensus;
use tracing::warn;
use tracker::Tracker;

use super::reader::PinReader;
use crate::cluster::handles::Handles;
use crate::cluster::internal_error;

/// Maximum number of cluster DAG blocks that are read from the IPFS daemon concurrently.
const MAX_READING: usize = 8;

/// Timeout for checking whether other sharded pins use the same shards. A shard counts as unshared if no other pin is
/// found to use it within this time.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(30);

/// Finds and recovers the parts of sharded pins.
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
    pub(crate) async fn shards_in(&self, index: &Cid) -> Result<Vec<Cid>> {
        let links = self.index_links(index).await?;
        let mut has_shards = links.len() < 2;
        for link in &links {
            has_shards = has_shards || self.consensus.pinset().is_known(link).map_err(internal_error)?;
        }
        if has_shards {
            return Ok(links);
        }
        // None of the linked CIDs has been a pin lately. Either the shards were unpinned, or the links point to
        // intermediate index nodes, which have no pins of their own.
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

    /// Returns the shards and cluster DAGs of all sharded pins but one.
    pub(crate) async fn used_parts(&self, except: Option<Cid>) -> Result<HashSet<Cid>> {
        let mut indexes = HashSet::new();
        let mut pins = self.consensus.pinset().of_types(PinTypes(PinType::Meta.bit()));
        while let Some(pin) = pins.next().await {
            let pin = pin.map_err(internal_error)?;
            if Some(pin.cid) != except {
                indexes.extend(pin.reference);
            }
        }
        let mut shards = indexes.clone();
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
            warn!(target: "cluster", "not all cluster DAGs could be read to find the shards that are in use");
        }
        Ok(shards)
    }
}

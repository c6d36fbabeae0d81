//! Counts the replicas of whole and of sharded pins, and asks the release rule whether a pin may
//! take the place of other content.

use std::sync::Arc;

use cluster_api::Result;
use cluster_types::{Cid, GlobalPinInfo, MAX_COUNTED_PINS, Pin, PinType, Purpose, ReplicaCount};
use custody::Intent;
use futures::future::{BoxFuture, FutureExt as _};

use super::reader::PinReader;
use super::sharded::ShardedPins;
use crate::placement::Placement;

/// Counts the replicas of whole and of sharded pins.
pub(crate) struct ReplicaCounter {
    placement: Placement,
    reader: Arc<PinReader>,
    shards: Arc<ShardedPins>,
}

impl ReplicaCounter {
    pub(crate) fn new(
        placement: &Placement,
        reader: &Arc<PinReader>,
        shards: &Arc<ShardedPins>,
    ) -> Arc<Self> {
        Arc::new(Self {
            placement: placement.clone(),
            reader: Arc::clone(reader),
            shards: Arc::clone(shards),
        })
    }

    /// Asks the allocated peers, and returns the replicas of a pin that count.
    pub(crate) fn count<'a>(
        &'a self,
        pin: &'a Pin,
        purpose: Purpose,
    ) -> BoxFuture<'a, ReplicaCount> {
        async move {
            match pin.pin_type {
                PinType::Meta => self.count_shards(pin, purpose).await,
                _ => self
                    .placement
                    .count_replicas(std::slice::from_ref(pin), purpose)
                    .await
                    .remove(0),
            }
        }
        .boxed()
    }

    /// Returns whether a pin has any replica.
    pub(crate) async fn is_stored(&self, pin: &Pin) -> bool {
        self.suffice(pin, Intent::Observe, Some(1)).await
    }

    /// Returns whether the release rule is satisfied with the replicas of a pin, or with those of
    /// each of its shards. Without `n_replicas`, the pin needs its minimum.
    pub(crate) fn suffice<'a>(
        &'a self,
        pin: &'a Pin,
        intent: Intent,
        n_replicas: Option<usize>,
    ) -> BoxFuture<'a, bool> {
        if pin.pin_type == PinType::Meta {
            let judged = self.shards_suffice(pin, intent, n_replicas);
            return judged.map(|suffice| suffice.unwrap_or(false)).boxed();
        }

        let pins = std::slice::from_ref(pin);
        self.placement.replicas_suffice(pins, intent, n_replicas)
    }

    async fn shards_suffice(
        &self,
        root: &Pin,
        intent: Intent,
        n_replicas: Option<usize>,
    ) -> Result<bool> {
        let cids = self.shards.shards_of(root).await?;
        let mut suffice = !cids.is_empty();

        // All shards are asked about, so that their replicas are read at the same time.
        for cids in cids.chunks(MAX_COUNTED_PINS) {
            let shards = cids.iter().map(|cid| self.reader.get_local(cid));
            let Some(shards) = shards.collect::<Result<Option<Vec<Pin>>>>()? else {
                return Ok(false);
            };
            suffice &= self
                .placement
                .replicas_suffice(&shards, intent, n_replicas)
                .await;
        }
        Ok(suffice && self.shards.contain_root(root).await?)
    }

    /// Like [`Self::count`] for a few dozen CIDs at most, with one request to each peer. CIDs
    /// without a pin are left out.
    pub(crate) async fn count_all(
        &self,
        cids: &[Cid],
        purpose: Purpose,
    ) -> Result<Vec<ReplicaCount>> {
        let pins: Result<Vec<Pin>> = cids
            .iter()
            .filter_map(|cid| self.reader.get_local(cid).transpose())
            .collect();
        let (sharded, whole): (Vec<Pin>, Vec<Pin>) = pins?
            .into_iter()
            .partition(|pin| pin.pin_type == PinType::Meta);

        let mut counts = self.placement.count_replicas(&whole, purpose).await;
        for pin in &sharded {
            counts.push(self.count(pin, purpose).await);
        }

        counts.sort_by_key(|count| cids.iter().position(|cid| *cid == count.cid));
        Ok(counts)
    }

    /// Like [`Self::count`] for a report, from statuses that have just been listed. Those do not
    /// tell a lost replica from a first download.
    pub(crate) async fn count_listed(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        match pin.pin_type {
            PinType::Meta => self.count_shards(pin, Purpose::Report).await,
            _ => self.placement.count_listed(pin, info),
        }
    }

    async fn count_shards(&self, root: &Pin, purpose: Purpose) -> ReplicaCount {
        self.try_count_shards(root, purpose)
            .await
            .unwrap_or_else(|cause| ReplicaCount::uncounted(root, cause.message))
    }

    async fn try_count_shards(&self, root: &Pin, purpose: Purpose) -> Result<ReplicaCount> {
        let mut weakest: Option<ReplicaCount> = None;
        for cids in self.shards.shards_of(root).await?.chunks(MAX_COUNTED_PINS) {
            let mut shards = Vec::new();
            for cid in cids {
                let Some(shard) = self.reader.get_local(cid)? else {
                    return Ok(ReplicaCount::uncounted(
                        root,
                        format!("its shard {cid} is not pinned"),
                    ));
                };
                shards.push(shard);
            }

            for count in self.placement.count_replicas(&shards, purpose).await {
                match &mut weakest {
                    Some(weakest) => weakest.include(count),
                    None => weakest = Some(count),
                }
            }
        }

        match weakest {
            Some(mut count) if count.confirmed == 0 || self.shards.contain_root(root).await? => {
                count.cid = root.cid;
                Ok(count)
            }
            _ => {
                let mut count = ReplicaCount::uncounted(
                    root,
                    "its shards do not contain its root block".into(),
                );
                count.lost = true;
                Ok(count)
            }
        }
    }
}

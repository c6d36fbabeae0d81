//! Counts the replicas of whole and of sharded pins, and asks the release rule whether a pin may
//! take the place of other content.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::backoff::Policy;
use cluster_types::{Cid, GlobalPinInfo, MAX_COUNTED_PINS, Pin, PinType, Purpose, ReplicaCount};
use custody::Intent;
use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::Mutex;
use placement::Placement;
use tokio::time::{Instant, sleep, timeout};

use super::reader::PinReader;
use super::sharded::ShardedPins;

/// Maximum number of sharded successors whose verified shards are remembered.
const MAX_ROOTS_BEING_READ: usize = 256;
/// How long they are remembered after the last question about their root.
const VERIFIED_SHARDS_KEPT_FOR: Duration = Duration::from_hours(1);
/// How long a daemon may take to pin blocks that it still has, and the pauses between the checks.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(2);
const LEFTOVER_BACKOFF: Policy = Policy::new(Duration::from_millis(5), Duration::from_millis(200));

/// Counts the replicas of whole and of sharded pins.
pub struct ReplicaCounter {
    placement: Placement,
    reader: Arc<PinReader>,
    shards: Arc<ShardedPins>,
    /// For each sharded successor that is being read, when it was last asked about and the shards
    /// that are done. The lock is never held across an await.
    verified_shards: Mutex<HashMap<Cid, (Instant, HashSet<Cid>)>>,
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
            verified_shards: Mutex::default(),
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
    pub async fn is_stored(&self, pin: &Pin) -> bool {
        self.suffice(pin, Intent::Observe, Some(1)).await
    }

    /// Waits briefly until the blocks that a removed pin has left behind are a replica again, which
    /// can be verified. A replica that takes longer is left to the scrub.
    pub async fn wait_for_leftovers(&self, pin: &Pin) {
        let stored = async {
            let mut backoff = LEFTOVER_BACKOFF.start();
            loop {
                sleep(backoff.next_delay()).await;
                if self.is_stored(pin).await {
                    return;
                }
            }
        };
        let _ = timeout(LEFTOVER_TIMEOUT, stored).await;
    }

    /// Returns whether the release rule is satisfied with the replicas of a pin, or with those of
    /// each of its shards. Without `n_replicas`, the pin needs its minimum.
    pub fn suffice<'a>(
        &'a self,
        pin: &'a Pin,
        intent: Intent,
        n_replicas: Option<usize>,
    ) -> BoxFuture<'a, bool> {
        async move {
            if pin.pin_type != PinType::Meta {
                let pins = std::slice::from_ref(pin);
                let verified = &mut HashSet::new();
                return self
                    .placement
                    .replicas_suffice(pins, intent, n_replicas, verified)
                    .await;
            }

            let is_reading = intent == Intent::Supersede;
            let mut verified = if is_reading {
                self.take_verified_shards(&pin.cid)
            } else {
                HashSet::new()
            };
            let judged = self.shards_suffice(pin, intent, n_replicas, &mut verified);
            let suffice = judged.await.unwrap_or(false);
            if is_reading && !suffice {
                self.keep_verified_shards(pin.cid, verified);
            }
            suffice
        }
        .boxed()
    }

    fn take_verified_shards(&self, root: &Cid) -> HashSet<Cid> {
        let mut roots = self.verified_shards.lock();
        roots.retain(|_, (asked_at, _)| asked_at.elapsed() < VERIFIED_SHARDS_KEPT_FOR);
        roots
            .remove(root)
            .map(|(_, shards)| shards)
            .unwrap_or_default()
    }

    fn keep_verified_shards(&self, root: Cid, shards: HashSet<Cid>) {
        let mut roots = self.verified_shards.lock();
        if !shards.is_empty() && roots.len() < MAX_ROOTS_BEING_READ {
            roots.insert(root, (Instant::now(), shards));
        }
    }

    async fn shards_suffice(
        &self,
        root: &Pin,
        intent: Intent,
        n_replicas: Option<usize>,
        verified: &mut HashSet<Cid>,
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
                .replicas_suffice(&shards, intent, n_replicas, verified)
                .await;
        }
        Ok(suffice && self.shards.contain_root(root).await?)
    }

    /// Like [`Self::count`] for a few dozen CIDs at most, with one request to each peer. CIDs
    /// without a pin are left out.
    pub async fn count_all(&self, cids: &[Cid], purpose: Purpose) -> Result<Vec<ReplicaCount>> {
        let mut pins = Vec::new();
        for cid in cids {
            pins.extend(match self.reader.get_local(cid)? {
                // The write that makes the pin recursive may be waiting in a batch.
                Some(pin) if pin.max_depth == 0 => self.reader.get_submitted(cid).await?,
                pin => pin,
            });
        }
        let (sharded, whole): (Vec<Pin>, Vec<Pin>) = pins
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
    pub async fn count_listed(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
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

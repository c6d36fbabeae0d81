//! Which pins lack copies or have too many: the pinset compared with the status on all members.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use cluster_compat::api::{Error, Items};
use cluster_compat::go::time::Time;
use cluster_compat::types::{
    AuditRow, Cid, GlobalPinInfo, MissingPeer, PeerId, Pin, PinType, TrackerStatus, parse_peer_id,
};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::rpc::Call;
use parking_lot::Mutex;
use wire::orphan::Wanted;

use super::Cluster;
use super::members::{ANSWER_LIMIT, WaitBudget};

/// Pins whose replicas on unallocated peers one audit counts, at about 150 bytes each.
const MAX_STRAYS: usize = 1_000_000;

/// The waiting time that untrusted members earn with each direct pin that they report on.
const TIME_PER_DIRECT_PIN: std::time::Duration = std::time::Duration::from_millis(100);

/// One run of the audit.
struct Audit {
    cluster: Cluster,
    missing: Vec<MissingPeer>,
    /// The peers whose daemons pin a CID that is allocated to others.
    strays: HashMap<Cid, Vec<PeerId>>,
    /// The rows of sharded pins, which are completed from those of their shards at the end. Never held across an await.
    sharded: Mutex<(Vec<Pin>, HashMap<Cid, AuditRow>)>,
}

impl Audit {
    async fn begin(cluster: Cluster) -> Self {
        let missing = match cluster.inner.config.follower_mode {
            true => Vec::new(),
            false => cluster.inner.placement.membership().missing_peers(),
        };
        let mut strays = HashMap::<Cid, Vec<PeerId>>::new();
        // A member that cannot list its pins is shown as such in the rows.
        let mut orphans = cluster.orphans_of_members(Wanted::default(), false);
        while let Some(orphan) = orphans.next().await.filter(|_| strays.len() < MAX_STRAYS) {
            if let Ok(orphan) = orphan
                && let Some(cid) = orphan.cid.filter(|cid| matches!(cluster.stored(cid), Ok(Some(_))))
            {
                strays.entry(cid).or_default().push(orphan.peer);
            }
        }
        Self { cluster, missing, strays, sharded: Mutex::default() }
    }

    /// The row of a pin. `None` for the root of a sharded pin, whose row comes last.
    fn row(&self, mut pin: Pin, mut info: GlobalPinInfo) -> Option<AuditRow> {
        let inner = &self.cluster.inner;
        if pin.pin_type == PinType::Meta {
            self.sharded.lock().0.push(pin);
            return None;
        }
        for peer in self.strays.get(&pin.cid).into_iter().flatten().filter(|peer| pin.is_remote(peer)) {
            if let Some(mut short) =
                info.peer_map.get(&peer.to_string()).filter(|short| short.retained.is_none()).cloned()
            {
                short.status = TrackerStatus::PINNED;
                info.add_view(peer, short);
            }
        }
        if inner.config.follower_mode {
            keep_own_replica(&mut pin, inner.peer);
        }
        let mut row = AuditRow::compose(&pin, &info, &self.missing, Time::now());
        for peer in row.peers.iter_mut().filter(|peer| peer.peername.is_empty()) {
            peer.peername = self.cluster.last_ping(&peer.peer).peer_name;
        }
        let peers =
            pin.allocations.as_deref().filter(|peers| peers.len() > 1 && peers.len() as u64 <= row.max);
        row.shared_zone =
            peers.is_some_and(|peers| inner.placement.view().better_spread(&pin.cid, peers).is_some());
        if pin.pin_type == PinType::Shard {
            self.sharded.lock().1.insert(pin.cid, row.clone());
        }
        Some(row)
    }

    /// The row of a sharded pin, which is as safe as its weakest shard.
    async fn sharded_row(&self, meta: Pin) -> AuditRow {
        let mut row = AuditRow::compose(&meta, &GlobalPinInfo::default(), &[], Time::now());
        let parts = tokio::time::timeout(ANSWER_LIMIT, self.cluster.sharded_parts(&meta)).await;
        let Ok(Ok(mut parts)) = parts else {
            // Without its cluster DAG, no replica of it can be confirmed.
            return AuditRow { min: 1, max: 1, missing: 1, ..row };
        };
        parts.retain(|part| Some(*part) != meta.reference);
        let shards = &self.sharded.lock().1;
        let absent = AuditRow { min: 1, max: 1, missing: 1, ..row.clone() };
        row.combine(parts.iter().map(|part| shards.get(part).unwrap_or(&absent)));
        row
    }
}

impl Cluster {
    /// One row for each pin. Without `is_whole`, only the rows of pins that are not as they should be.
    pub(super) fn audit(&self, is_whole: bool) -> Items<AuditRow> {
        let rows = stream::once(Audit::begin(self.clone())).flat_map(|audit| {
            let audit = Arc::new(audit);
            let (pins, last) = (audit.cluster.pins_with_statuses(), Arc::clone(&audit));
            let sharded = stream::once(async move {
                let metas = std::mem::take(&mut last.sharded.lock().0);
                stream::iter(metas).then(move |meta| {
                    let audit = Arc::clone(&last);
                    async move { Ok(audit.sharded_row(meta).await) }
                })
            });
            pins.try_filter_map(move |(pin, info)| future::ok(audit.row(pin, info))).chain(sharded.flatten())
        });
        rows.try_filter(move |row| future::ready(is_whole || !row.is_sound())).boxed()
    }

    /// Every pin of the pinset, with its status on all members.
    pub(super) fn pins_with_statuses(&self) -> Items<(Pin, GlobalPinInfo)> {
        // a list that this peer cannot finish would look like the list of a smaller pinset
        let failure = Arc::new(OnceLock::new());
        let own = self.inner.tracker.status_of_pinset().inspect({
            let failure = Arc::clone(&failure);
            move |item| {
                if let Err(cause) = item {
                    failure.get_or_init(|| cause.to_string());
                }
            }
        });
        let filter = wire::status::encode_filter(TrackerStatus::UNDEFINED);
        let infos = self.gathered_lists(own.boxed(), Call::StatusAll, vec![filter]);
        let cluster = self.clone();
        let budget = Arc::new(Mutex::new(WaitBudget::new(TIME_PER_DIRECT_PIN)));
        let with_pin = move |mut info: GlobalPinInfo| {
            let (cluster, budget) = (cluster.clone(), Arc::clone(&budget));
            async move {
                let Some(pin) = info.cid.map(|cid| cluster.stored(&cid)).transpose()?.flatten() else {
                    return Ok(None);
                };
                if pin.max_depth == 0 {
                    let mut left = *budget.lock();
                    cluster.correct_direct_pin(&pin.cid, &mut info, &mut left).await;
                    *budget.lock() = left;
                }
                Ok(Some((pin, info)))
            }
        };
        let end = stream::once(async move { failure.get().map(|cause| Err(Error::internal(cause))) });
        infos.try_filter_map(with_pin).chain(end.filter_map(future::ready)).boxed()
    }

    /// Go peers list every direct pin as lost, and report it correctly if they are asked for it alone.
    async fn correct_direct_pin(&self, cid: &Cid, info: &mut GlobalPinInfo, untrusted: &mut WaitBudget) {
        let lost =
            info.peer_map.iter().filter(|(_, short)| short.status == TrackerStatus::UNEXPECTEDLY_UNPINNED);
        let peers: Vec<PeerId> = lost.filter_map(|(id, _)| parse_peer_id(id).ok()).collect();
        for peer in peers.into_iter().filter(|peer| *peer != self.inner.peer) {
            let row = self.row_there(peer, Call::Status, cid);
            let row = if self.inner.consensus.is_trusted(&peer) {
                Some(row.await)
            } else {
                untrusted.wait(row).await
            };
            if let Some(Ok(row)) = row {
                info.add_view(&peer, row.short);
            }
        }
    }
}

/// A follower sees no other member, so only its own replica counts.
fn keep_own_replica(pin: &mut Pin, own: PeerId) {
    if pin.is_pin_everywhere() {
        return;
    }
    let is_own = !pin.is_remote(&own);
    pin.allocations = Some(if is_own { vec![own] } else { Vec::new() });
    pin.options.replication_factor_min = i64::from(is_own);
    pin.options.replication_factor_max = i64::from(is_own);
}

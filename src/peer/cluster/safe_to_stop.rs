//! Which pins would fall below their minimum number of replicas if a peer stopped now.

use cluster_compat::api::{Error, Items};
use cluster_compat::go::time::Time;
use cluster_compat::types::{GlobalPinInfo, PeerId, Pin, PinAtRisk, PinType, TrackerStatus, parse_peer_id};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};

use super::Cluster;
use crate::placement::ClusterView;

/// Statuses of a peer that is known not to have the content.
const WITHOUT_CONTENT: TrackerStatus = TrackerStatus(
    TrackerStatus::PIN_QUEUED.0
        | TrackerStatus::PINNING.0
        | TrackerStatus::PIN_ERROR.0
        | TrackerStatus::UNEXPECTEDLY_UNPINNED.0,
);

impl Cluster {
    /// The pins at risk if the member with this name or id stops.
    pub(super) fn safe_to_stop(&self, peer: String) -> Items<PinAtRisk> {
        let cluster = self.clone();
        let pins = async move {
            cluster.refuse_follower()?;
            Ok::<_, Error>(cluster.pins_at_risk(cluster.inner.placement.peers().known_member(&peer).await?))
        };
        stream::once(pins).try_flatten().boxed()
    }

    pub(super) fn pins_at_risk(&self, peer: PeerId) -> Items<PinAtRisk> {
        let view = self.inner.placement.view();
        self.pins_with_statuses()
            .try_filter_map(move |(pin, info)| future::ok(at_risk(&pin, &info, &peer, &view)))
            .boxed()
    }
}

/// Replicas on peers in maintenance do not count, because those may be stopped at any moment.
fn at_risk(pin: &Pin, info: &GlobalPinInfo, stopping: &PeerId, view: &ClusterView) -> Option<PinAtRisk> {
    let has_expired = pin.pin_type == PinType::Data && pin.is_expired_at(Time::now());
    let may_hold = match info.peer_map.get(&stopping.to_string()) {
        Some(short) if short.retained.is_some() => true,
        Some(short) if short.status.0 & WITHOUT_CONTENT.0 != 0 => false,
        _ => !pin.is_remote(stopping),
    };
    if !may_hold || has_expired || pin.pin_type == PinType::Meta {
        return None;
    }
    let holders = info.peer_map.iter().filter(|(_, short)| short.status == TrackerStatus::PINNED);
    let is_counted = |peer: &PeerId| {
        peer != stopping
            && !view.is_in_maintenance(peer)
            && (view.is_trusted(peer) || !view.is_trusted(stopping))
    };
    let remaining = holders.filter_map(|(id, _)| parse_peer_id(id).ok()).filter(is_counted).count() as u64;
    let min = u64::try_from(pin.options.replication_factor_min).unwrap_or(1).max(1);
    (remaining < min).then(|| PinAtRisk { cid: pin.cid, name: pin.options.name.clone(), min, remaining })
}

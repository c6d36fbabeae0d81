//! Gathers what the allocated peers say about the replicas of some pins, for [`ReplicaCount::of`].

use cluster_types::{
    Cid, GlobalPinInfo, PeerId, Pin, Purpose, Replica, ReplicaCount, ReplicaReport, TrackerStatus,
};
use futures::future::join_all;
use wire::replicas::Evidence;

use super::context::{Context, OFFLINE, counts_untrusted};

/// Asks the allocated peers of a few dozen unsharded pins at most. The result has one entry per
/// pin.
pub(super) async fn count(context: &Context, pins: &[Pin], purpose: Purpose) -> Vec<ReplicaCount> {
    let asked: Vec<(Cid, Vec<PeerId>)> = pins
        .iter()
        .map(|pin| (pin.cid, holders(context, pin)))
        .collect();

    let counts =
        pins.iter()
            .zip(context.replicas_among(&asked).await)
            .map(|(pin, replicas)| async move {
                let reports = replicas.into_iter().map(|(peer, evidence)| async move {
                    let mut report = report(context, peer, evidence);
                    let needs_check =
                        purpose == Purpose::Release && report.is_trusted && report.replica.counts();
                    if needs_check && !context.verifies(peer, &pin.cid).await {
                        report.replica = Replica::Unknown;
                        report.peer.status = TrackerStatus::PINNING;
                        "its daemon has not verified the replica yet"
                            .clone_into(&mut report.peer.error);
                    }
                    report
                });
                ReplicaCount::of(pin, join_all(reports.collect::<Vec<_>>()).await, purpose)
            });

    join_all(counts.collect::<Vec<_>>()).await
}

/// Counts the replicas of an unsharded pin from the statuses of all members.
pub(super) fn count_listed(context: &Context, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
    let listed = |peer: PeerId| match info.peer_map.get(&peer.to_string()) {
        _ if !context.membership.is_online(&peer) => Evidence::unknown(OFFLINE),
        Some(short) => Evidence::from(short.clone()),
        // A peer lists only the pins that it has received.
        None if context.view().peer(&peer).is_online() => {
            Evidence::new(Replica::Unallocated, TrackerStatus::UNPINNED)
        }
        None => Evidence::unknown(OFFLINE),
    };

    let reports = holders(context, pin)
        .into_iter()
        .map(|peer| report(context, peer, listed(peer)));
    ReplicaCount::of(pin, reports.collect(), Purpose::Report)
}

/// Returns the peers that should hold a pin, each once. Anybody can become an untrusted peer, so a
/// pin for every peer needs replicas on the trusted members only.
fn holders(context: &Context, pin: &Pin) -> Vec<PeerId> {
    let mut peers = if pin.is_pin_everywhere() {
        [context.membership.members(), vec![context.peer]].concat()
    } else {
        pin.allocations.clone().unwrap_or_default()
    };
    peers.sort_unstable();
    peers.dedup();
    peers
}

fn report(context: &Context, peer: PeerId, evidence: Evidence) -> ReplicaReport {
    let mut report = ReplicaReport::new(peer, evidence.replica, evidence.status, evidence.error);
    report.is_trusted = peer == context.peer
        || counts_untrusted(&context.config)
        || context.consensus.is_trusted(&peer);

    if !report.is_trusted || !report.replica.counts() {
        report.peer.peername = context.membership.name_of(&peer);
    }
    report
}

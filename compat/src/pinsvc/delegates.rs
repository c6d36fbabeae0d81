//! Chooses the `delegates` of a pin: the addresses of the IPFS daemons to which a client can offer
//! the content.
//!
//! The specification demands 1 to 20 distinct addresses that end in a peer ID. Peers do not
//! announce loopback addresses, so the contacted peer's own daemon stands in if no allocated peer
//! has announced any.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster_api::ClusterApi;
use cluster_types::{Multiaddr, PeerId, Pin, parse_multiaddr, parse_peer_id};
use multiaddr::Protocol;
use parking_lot::Mutex;
use serde::Deserialize;
use tracing::error;

use super::Shared;
use super::types::PinStatus;

/// Maximum number of delegates that the specification allows.
const MAX_DELEGATES: usize = 20;
/// How long the addresses of the local daemon are reused before it is asked again.
const LOCAL_TTL: Duration = Duration::from_secs(10);
/// How long a request waits for the addresses of the local daemon.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The peer ID and the addresses of an IPFS daemon.
type Daemon = (Option<PeerId>, Vec<Multiaddr>);

/// Chooses delegates among the addresses of some daemons. Each daemon gets one address before any
/// gets a second.
pub(super) fn choose(daemons: impl Iterator<Item = Daemon>) -> Vec<Multiaddr> {
    let mut ranked = Vec::new();
    for (id, mut addrs) in daemons {
        addrs.sort_by_key(distance_rank);
        let complete = addrs
            .into_iter()
            .filter_map(|addr| match addr.iter().last()? {
                Protocol::P2p(_) => Some(addr),
                _ => Some(addr.with(Protocol::P2p(id?))),
            });
        ranked.extend(complete.enumerate());
    }
    ranked.sort_by_key(|(turn, addr)| (*turn, distance_rank(addr)));

    let mut chosen = Vec::new();
    for (_, addr) in ranked {
        if chosen.len() < MAX_DELEGATES && !chosen.contains(&addr) {
            chosen.push(addr);
        }
    }
    chosen
}

/// Ranks public addresses before private ones, and those before loopback addresses.
fn distance_rank(addr: &Multiaddr) -> u8 {
    match addr.iter().next() {
        Some(Protocol::Ip4(ip)) if ip.is_loopback() => 2,
        Some(Protocol::Ip6(ip)) if ip.is_loopback() => 2,
        Some(Protocol::Ip4(ip)) if ip.is_private() || ip.is_link_local() => 1,
        Some(Protocol::Ip6(ip)) if ip.is_unique_local() || ip.is_unicast_link_local() => 1,
        _ => 0,
    }
}

/// Chooses delegates among the daemons that a new pin is allocated to, as announced in their peers'
/// ping metrics.
pub(super) async fn of_new_pin(api: &dyn ClusterApi, pin: &Pin) -> Vec<Multiaddr> {
    let pings = api.metrics("ping").await.unwrap_or_else(|failure| {
        error!(
            target: "pinsvcapi",
            "cannot read the addresses of the other peers' daemons: {failure}"
        );
        Vec::new()
    });
    let mut pings: BTreeMap<PeerId, String> = pings
        .into_iter()
        .filter_map(|ping| Some((ping.peer?, ping.value)))
        .collect();

    if pin.is_pin_everywhere() {
        return choose(pings.values().map(|ping| announced(ping)));
    }

    let allocated = pin.allocations.iter().flatten();
    let allocated_pings = allocated.filter_map(|peer| pings.remove(peer));
    choose(allocated_pings.map(|ping| announced(&ping)))
}

/// Extracts the IPFS daemon from a ping metric, skipping invalid addresses.
fn announced(ping: &str) -> Daemon {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Ping {
        ipfs_id: String,
        ipfs_addresses: Option<Vec<String>>,
    }

    let ping: Ping = serde_json::from_str(ping).unwrap_or_default();
    let addrs = ping
        .ipfs_addresses
        .iter()
        .flatten()
        .filter_map(|addr| parse_multiaddr(addr).ok());
    (parse_peer_id(&ping.ipfs_id).ok(), addrs.collect())
}

/// The last known addresses of the local daemon, and when they expire. The lock is never held
/// across an await.
#[derive(Default)]
pub(super) struct LocalDaemon(Mutex<(Vec<Multiaddr>, Option<Instant>)>);

/// Returns the local daemon's addresses as delegates. The list is empty only if the daemon has
/// never reported any.
pub(super) async fn local(shared: &Shared) -> Vec<Multiaddr> {
    let (known, expires_at) = shared.local_daemon.0.lock().clone();
    if expires_at.is_some_and(|at| Instant::now() < at) {
        return known;
    }

    let addrs = match tokio::time::timeout(LOCAL_TIMEOUT, shared.api.id()).await {
        Ok(Ok(id)) if id.ipfs.error.is_empty() => {
            let daemon = (id.ipfs.id, id.ipfs.addresses.unwrap_or_default());
            choose(std::iter::once(daemon))
        }
        // A daemon that is down may be starting, so the next request asks again.
        Ok(_) => return known,
        // A daemon that hangs must not delay every request.
        Err(_) => known,
    };

    *shared.local_daemon.0.lock() = (addrs.clone(), Some(Instant::now() + LOCAL_TTL));
    addrs
}

/// Gives the local daemon's addresses to the statuses that have no delegates.
pub(super) async fn fill(shared: &Shared, statuses: &mut [PinStatus]) {
    if statuses.iter().all(|status| !status.delegates.is_empty()) {
        return;
    }

    let local = local(shared).await;
    for status in statuses {
        status.default_delegates(&local);
    }
}

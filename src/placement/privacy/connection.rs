//! Tests whether another IPFS daemon is in the same network as this peer's.
//!
//! Kubo does not tell whether it has a swarm key, but two daemons can connect only if they have the
//! same key or none.

use std::time::Duration;

use cluster_types::{Multiaddr, PeerId, multiaddr_peer};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

/// Timeout for the dials. A handshake with another key may hang instead of failing.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of addresses that are dialled.
const MAX_DIALS: usize = 16;

/// Returns whether the daemon of `ipfs` is `daemon`, is connected to it, or can reach it at one of
/// `addrs`.
pub(super) async fn can_connect(
    ipfs: &kubo::Client,
    daemon: PeerId,
    addrs: &[Multiaddr],
) -> Result<bool, kubo::Error> {
    if ipfs.swarm_peers().await?.contains(&daemon) || ipfs.id().await?.id == Some(daemon) {
        return Ok(true);
    }

    let mut dials: FuturesUnordered<_> = addrs
        .iter()
        .filter(|addr| multiaddr_peer(addr) == Some(daemon))
        .take(MAX_DIALS)
        .map(|addr| ipfs.swarm_connect(addr))
        .collect();
    let first_success = async { while let Some(Err(_)) = dials.next().await {} };

    // However the dials end, only the list of connections decides.
    let _ = timeout(DIAL_TIMEOUT, first_success).await;
    Ok(ipfs.swarm_peers().await?.contains(&daemon))
}

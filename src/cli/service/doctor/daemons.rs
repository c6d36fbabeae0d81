//! Checks that a running peer's IPFS daemon can connect to the daemons of the online members.

use std::time::Duration;

use cluster_compat::client::RestClient;
use cluster_compat::config::Config;
use cluster_compat::types::{Id, Multiaddr, PeerId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::members::{MAX_ADDRS, MAX_CONCURRENT_MEMBERS};
use super::{Finding, local};

/// Timeout for the list of members, and for each request to the IPFS daemon.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Returns a finding for each other member that responds and has a working daemon.
pub(super) async fn check(config: &Config, own_id: PeerId, client: &RestClient) -> Vec<Finding> {
    // The check of the local daemon reports invalid settings.
    let Ok(ipfs) = kubo::Client::new(&local::daemon_settings(config)) else {
        return Vec::new();
    };

    let listed: Vec<_> = client.peers().take_until(sleep(TIMEOUT)).collect().await;
    let (own, others): (Vec<Id>, Vec<Id>) = listed
        .into_iter()
        .flatten()
        .filter(|member| member.error.is_empty() && member.ipfs.error.is_empty())
        .partition(|member| member.id == Some(own_id));

    if own.is_empty() {
        let text = "the connections between the IPFS nodes are not checked, because the local one \
            is not listed";
        return vec![Finding::warning(
            "network",
            text,
            "Correct the other problems, and run doctor again.",
        )];
    }

    let checks = others.iter().filter_map(|member| {
        let addrs = member.ipfs.addresses.as_deref().unwrap_or_default();
        Some(connection(&ipfs, member.id?, member.ipfs.id?, addrs))
    });
    futures::stream::iter(checks)
        .buffered(MAX_CONCURRENT_MEMBERS)
        .collect()
        .await
}

/// Checks the connection to `daemon`, which belongs to `peer`. Dials it if necessary.
async fn connection(
    ipfs: &kubo::Client,
    peer: PeerId,
    daemon: PeerId,
    addrs: &[Multiaddr],
) -> Finding {
    let is_reached = is_connected(ipfs, daemon).await
        || dial(ipfs, addrs).await
        || is_connected(ipfs, daemon).await;
    if is_reached {
        return Finding::ok(
            "network",
            format!("the IPFS node is connected to that of {peer}"),
        );
    }

    Finding::failure(
        "network",
        format!(
            "the IPFS node cannot connect to that of {peer}\n\
             Either the IPFS port is blocked, or one node is private and the other is public or \
             has another key."
        ),
        "Open the IPFS port (4001 by default) between the machines, and run doctor on both. In a \
         private cluster, give every member the same swarm.key and restart it: a public node \
         serves the content to anyone.",
    )
}

async fn is_connected(ipfs: &kubo::Client, daemon: PeerId) -> bool {
    matches!(timeout(TIMEOUT, ipfs.swarm_peers()).await, Ok(Ok(peers)) if peers.contains(&daemon))
}

/// Dials all addresses at once, and returns whether one of them works.
async fn dial(ipfs: &kubo::Client, addrs: &[Multiaddr]) -> bool {
    let dials: FuturesUnordered<_> = addrs
        .iter()
        .take(MAX_ADDRS)
        .map(|addr| ipfs.swarm_connect(addr))
        .collect();
    let any_succeeds = dials.any(|outcome| std::future::ready(outcome.is_ok()));
    timeout(TIMEOUT, any_succeeds).await.unwrap_or(false)
}

//! Checks that a running peer's IPFS daemon can connect to the daemons of the online members.

use std::time::Duration;

use cluster_compat::client::RestClient;
use cluster_compat::config::Config;
use cluster_compat::types::{Id, Multiaddr, PeerId};
use futures::StreamExt as _;
use kubo::ConnectionState;
use tokio::time::{sleep, timeout};

use super::members::{MAX_ADDRS, MAX_CONCURRENT_MEMBERS};
use super::{Finding, local};

/// Timeout for the list of members.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for the test of one connection. It covers a dial and a ping.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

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

    let has_other_daemon = |member: &&Id| own.iter().all(|own| own.ipfs.id != member.ipfs.id);
    let checks = others.iter().filter(has_other_daemon).filter_map(|member| {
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
    let addrs = &addrs[..addrs.len().min(MAX_ADDRS)];
    match timeout(CONNECTION_TIMEOUT, ipfs.test_connection(&daemon, addrs)).await {
        Ok(ConnectionState::Works) => Finding::ok(
            "network",
            format!("the IPFS node is connected to that of {peer}"),
        ),
        Ok(ConnectionState::Broken(fault)) => Finding::failure(
            "network",
            format!("the IPFS node cannot connect to that of {peer}: {fault}"),
            "Open the IPFS port (4001 by default) between the machines, and run doctor on both. In \
             a private cluster, give every member the same swarm.key and restart it: a public node \
             serves the content to anyone.",
        ),
        Ok(ConnectionState::Stalled) => Finding::warning(
            "network",
            format!("the IPFS node is connected to that of {peer}, but a ping has timed out"),
            "The connection is congested, or has just broken. Run doctor again in a minute.",
        ),
        Ok(ConnectionState::Unknown) | Err(_) => Finding::warning(
            "network",
            format!("the IPFS node has not tested its connection to that of {peer}"),
            "Check that the node responds, and that its API permits swarm/connect and ping.",
        ),
    }
}

//! Removes departed members from the address book.
//!
//! A member's addresses are removed as soon as it leaves the membership. A member that lost its
//! state is removed and then added again, so the addresses are restored if the member returns
//! shortly afterwards.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Multiaddr, PeerId};
use net::Network;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;
use tracing::debug;

use super::node::RaftNode;

/// How long the addresses of a removed member are retained in case the member is added again.
const RETAIN_ADDRS_FOR: Duration = Duration::from_secs(10);

/// Delay before subscribing to openraft's metrics again after the Raft engine has stopped.
const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(100);

/// Updates the address book on every membership change. Never returns.
pub(super) async fn run(local: Arc<RaftNode>, network: Network) {
    let mut members = BTreeSet::new();
    let mut departed: HashMap<PeerId, (Instant, Vec<Multiaddr>)> = HashMap::new();
    loop {
        let mut metrics = local.engine().server_metrics();
        loop {
            let mut current: BTreeSet<PeerId> = {
                let metrics = metrics.borrow_and_update();
                metrics
                    .membership_config
                    .membership()
                    .nodes()
                    .map(|(member, _)| member.0)
                    .collect()
            };

            if current.is_empty() {
                // A Raft engine that has just started has not loaded the membership yet, so keep
                // the previous one.
                current.clone_from(&members);
            }

            departed.retain(|_, (since, _)| since.elapsed() < RETAIN_ADDRS_FOR);
            for peer in members.difference(&current) {
                if *peer != network.local_peer() {
                    departed.insert(*peer, (Instant::now(), network.addrs_of(&[*peer])));
                    network.forget(peer);
                }
            }

            for peer in &current {
                if let Some((_, addrs)) = departed.remove(peer) {
                    restore_addrs(&network, &addrs);
                }
            }

            members = current;
            if metrics.changed().await.is_err() {
                break;
            }
        }

        tokio::time::sleep(RESUBSCRIBE_DELAY).await;
    }
}

fn restore_addrs(network: &Network, addrs: &[Multiaddr]) {
    for addr in addrs {
        if let Err(cause) = network.add_addr(addr) {
            debug!(target: "raft", "{addr} is not remembered: {cause}");
        }
    }
}

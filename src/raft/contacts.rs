//! Addresses of members that leave.
//!
//! Where a member went is forgotten as soon as it is none. One that begins anew is taken out and let in again: it gets its
//! addresses back.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::types::{Multiaddr, PeerId};
use net::Network;
use tokio::time::Instant;
use tracing::debug;

use super::member::Local;

/// How long a member that begins anew may be away.
const RETURNS_WITHIN: Duration = Duration::from_secs(10);

/// Pause before the metrics of a new engine are there, after one that ended.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs for ever.
pub(super) async fn run(local: Arc<Local>, network: Network) {
    let mut members = BTreeSet::new();
    let mut departed: HashMap<PeerId, (Instant, Vec<Multiaddr>)> = HashMap::new();
    loop {
        let mut metrics = local.engine().server_metrics();
        loop {
            let mut now: BTreeSet<PeerId> = {
                let metrics = metrics.borrow_and_update();
                metrics.membership_config.membership().nodes().map(|(member, _)| member.0).collect()
            };
            if now.is_empty() {
                // an engine that begins has not read them yet
                now.clone_from(&members);
            }
            departed.retain(|_, (since, _)| since.elapsed() < RETURNS_WITHIN);
            for peer in members.difference(&now).filter(|peer| **peer != network.local_peer()) {
                departed.insert(*peer, (Instant::now(), network.addrs_of(&[*peer])));
                network.forget(peer);
            }
            for addr in now.iter().filter_map(|peer| departed.remove(peer)).flat_map(|(_, addrs)| addrs) {
                if let Err(cause) = network.add_addr(&addr) {
                    debug!(target: "raft", "{addr} is not remembered: {cause}");
                }
            }
            members = now;
            if metrics.changed().await.is_err() {
                break;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

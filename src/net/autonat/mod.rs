//! Finds out at which public addresses the embedded node can be reached, by asking connected peers
//! to dial them.
//!
//! Each address is tested separately, again and again, so a forwarded port counts for each
//! transport that it carries, and an address that stops working is withdrawn. `addresses` decides
//! what to test, and `protocol` runs one test. libp2p's clients do not fit: version 1 tests all
//! addresses at once, and version 2 never tests one twice.

mod addresses;
mod protocol;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use base::task::Tasks;
use cluster_types::{Multiaddr, PeerId};
use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tracing::debug;

use self::addresses::{Addresses, candidates};
use self::protocol::Client;
use super::{Cmd, Error, Network, addrs};

/// Pause between two rounds of tests.
const ROUND_EVERY: Duration = Duration::from_secs(2);

/// What the tests have shown so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// The addresses that another peer has recently reached.
    pub(super) reachable: BTreeSet<Multiaddr>,
    /// Whether all addresses have been tried without success, so that the node needs a relay.
    pub(super) is_private: bool,
}

/// Starts to test the node's addresses, and to report each new verdict to the swarm.
pub(super) fn start(network: &Network, tasks: &Tasks) -> Result<(), Error> {
    let client = Client::start(network, tasks)?;
    tasks.spawn_until_stopped("autonat", run(network.clone(), client));
    Ok(())
}

async fn run(network: Network, client: Client) {
    let mut addresses = Addresses::default();
    let mut reported = Verdict::default();
    let mut relayed = BTreeSet::new();

    loop {
        tokio::time::sleep(ROUND_EVERY).await;

        let observed = network.shared.contacts.observed();
        addresses.observe(&observed);
        addresses.update(
            candidates(&observed, &network.sockets(), &network.listen_addrs()),
            Instant::now(),
        );

        // A hole punch that works takes less than a round.
        let earlier = std::mem::replace(&mut relayed, network.shared.streams.only_relayed());
        if !relayed.is_disjoint(&earlier) {
            addresses.hasten(Instant::now());
        }

        let tests = assign(addresses.due(Instant::now()), &network)
            .into_iter()
            .map(async |(addr, server)| {
                let outcome = client.test(server, &addr).await;
                debug!(target: "autonat", %addr, %server, ?outcome, "address tested");
                (addr, outcome)
            });
        for (addr, outcome) in join_all(tests).await {
            addresses.record(&addr, outcome, Instant::now());
        }

        let verdict = addresses.verdict(Instant::now());
        if verdict != reported {
            reported = verdict.clone();
            let sent = network.commands.send(Cmd::Reachability(verdict)).await;
            if sent.is_err() {
                return;
            }
        }
    }
}

/// Chooses a random public server of the same IP version for each address. A server gets one test
/// at a time, because concurrent dials to one peer could share a connection.
fn assign(due: Vec<Multiaddr>, network: &Network) -> Vec<(Multiaddr, PeerId)> {
    if due.is_empty() {
        return Vec::new();
    }

    let mut servers: Vec<(PeerId, Multiaddr)> = Vec::new();
    for peer in network.connected_peers() {
        if protocol::REQUESTS
            .iter()
            .any(|protocol| network.speaks(&peer, protocol))
        {
            let ends = network.shared.contacts.remote_ends(&peer);
            servers.extend(ends.into_iter().map(|end| (peer, end.reached)));
        }
    }
    servers.retain(|(_, at)| addrs::is_public(at) && addrs::is_direct(at));
    servers.shuffle(&mut rand::rng());

    let is_v4 = |addr: &Multiaddr| addrs::ip(addr).map(|ip| ip.is_ipv4());
    let mut tests = Vec::new();
    for addr in due {
        let Some(&(peer, _)) = servers.iter().find(|(_, at)| is_v4(at) == is_v4(&addr)) else {
            continue;
        };

        servers.retain(|(server, _)| *server != peer);
        tests.push((addr, peer));
    }
    tests
}

//! Tests that a flood of RPC calls from one peer does not delay the calls of another peer.

use std::time::Duration;

use base::task::Tasks;
use cluster_compat::config::Cluster;
use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use cluster_compat::types::{Multiaddr, PeerId};
use libp2p::identity::Keypair;
use net::rpc::{Call, Client};
use net::{Network, NetworkArgs};
use test_support::Peer;
use tokio::time::Instant;

const SECRET: [u8; 32] = [42; 32];

/// Number of concurrent calls from the flooding peer.
const N_CALLS: usize = 500;

/// Time that the fake daemon takes for each `repo/stat` request.
const SLOW: Duration = Duration::from_millis(300);

/// Maximum extra latency for the second peer's calls. Allows for a busy CPU, but not for queueing behind the flood.
const QUICK: Duration = Duration::from_secs(1);

/// An empty msgpack map, the argument of calls that take no parameters.
const NO_ARGUMENT: &[u8] = b"\x80";

/// Starts a separate swarm and returns an RPC client that is connected to `peer`.
async fn caller(addr: &Multiaddr, peer: PeerId, tasks: &Tasks) -> Client {
    let config =
        Cluster { listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()], ..Cluster::default() };
    let args = NetworkArgs {
        keypair: Keypair::generate_ed25519(),
        secret: Some(SECRET),
        config: &config,
        peerstore: vec![],
        tasks: tasks.clone(),
    };
    let network = Network::start(args).await.unwrap();
    network.add_addr(addr).unwrap();
    network.dial(peer).await.unwrap();
    Client::new(network)
}

async fn timed(client: &Client, peer: PeerId, call: Call) -> Duration {
    let started = Instant::now();
    client.call(peer, call, NO_ARGUMENT.to_vec(), Some(Duration::from_secs(60))).await.unwrap();
    started.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_flood_from_one_peer_does_not_delay_another() {
    let daemon = FakeKubo::start().await.unwrap();
    let mut peer = Peer::init_member(&daemon, &hex::encode(SECRET), |_| {});
    peer.start().await;
    let (id, addr) = peer.id_and_addr().await;
    let (id, addr): (PeerId, Multiaddr) = (id.parse().unwrap(), addr.parse().unwrap());
    let tasks = Tasks::new();
    let (flooder, other) = (caller(&addr, id, &tasks).await, caller(&addr, id, &tasks).await);
    let body = r#"{"RepoSize":1,"StorageMax":2}"#;
    let reply = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    daemon.set_rules(vec![Rule::new("repo/stat", vec![Part::Pause(SLOW), Part::Bytes(reply.into_bytes())])]);

    let started = Instant::now();
    let calls = async {
        let calls = (0..N_CALLS).map(|_| timed(&flooder, id, Call::RepoStat));
        futures::future::join_all(calls).await;
        started.elapsed()
    };
    tokio::pin!(calls);
    let (mut quick, mut slow) = (Vec::new(), Vec::new());
    let took = loop {
        let both = async {
            let (first, second) =
                tokio::join!(timed(&other, id, Call::Version), timed(&other, id, Call::RepoStat));
            quick.push(first);
            slow.push(second);
        };
        tokio::select! {
            biased;
            took = &mut calls => break took,
            () = both => {}
        }
    };
    let (quickest, slowest) = (quick.iter().max(), slow.iter().max());
    eprintln!(
        "{N_CALLS} calls took {took:.2?}; {} of another took at most {quickest:.2?}, slow ones {slowest:.2?}",
        quick.len()
    );
    assert!(quick.len() > 2, "the calls were too few to disturb: {took:?}");
    assert!(quick.iter().all(|took| *took < QUICK), "{quick:?}");
    assert!(slow.iter().all(|took| *took < SLOW + QUICK), "{slow:?}");
    tasks.stop();
}

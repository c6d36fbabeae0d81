//! Tests that a flood of RPC calls from one peer does not delay the calls of another peer.

use base::task::Tasks;
use cluster_compat::config::Cluster;
use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use cluster_compat::testing::wait::within;
use cluster_compat::types::{Multiaddr, PeerId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use libp2p::identity::Keypair;
use net::rpc::{Call, Client};
use net::{Network, NetworkArgs};
use test_support::Peer;

const SECRET: [u8; 32] = [42; 32];

/// Number of concurrent calls from the flooding peer.
const N_CALLS: usize = 500;

/// Number of calls of one trusted peer that the server runs at a time.
const N_RUNNING: usize = 64;

/// An empty msgpack map, the argument of calls that take no parameters.
const NO_ARGUMENT: &[u8] = b"\x80";

/// Starts a separate swarm and returns an RPC client that is connected to `peer`.
async fn caller(addr: &Multiaddr, peer: PeerId, tasks: &Tasks) -> Client {
    let config = Cluster {
        listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
        ..Cluster::default()
    };
    let args = NetworkArgs {
        keypair: Keypair::generate_ed25519(),
        secret: Some(SECRET),
        config: &config,
        peerstore: vec![],
        gate: net::Gate::default(),
        tasks: tasks.clone(),
    };
    let network = Network::start(args).await.unwrap();
    network.add_addr(addr).unwrap();
    network.dial(peer).await.unwrap();
    Client::new(network)
}

async fn call(client: &Client, peer: PeerId, call: Call) {
    client
        .call(peer, call, NO_ARGUMENT.to_vec(), None)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_flood_from_one_peer_does_not_delay_another() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init_member(&daemon, &hex::encode(SECRET), |config| {
        // The peer measures its free space only at its start, so all later `repo/stat` requests
        // belong to RPC calls.
        config["informer"]["disk"]["metric_ttl"] = "1h".into();
    });
    peer.start().await;
    let (id, addr) = peer.id_and_addr().await;
    let id: PeerId = id.parse().unwrap();
    let addr: Multiaddr = addr.parse().unwrap();
    let tasks = Tasks::new();
    let flooder = caller(&addr, id, &tasks).await;
    let other = caller(&addr, id, &tasks).await;
    // The daemon never responds to the first calls of the flood, so they use up the flooding peer's
    // quota and the other calls of the flood wait behind them.
    let n_before = daemon.wait_for("repo/stat", 1).await.len();
    daemon.set_rules(vec![Rule::new("repo/stat", vec![Part::Hang])]);
    let mut flood: FuturesUnordered<_> = (0..N_CALLS)
        .map(|_| call(&flooder, id, Call::RepoStat))
        .collect();
    let other_calls = async {
        daemon.wait_for("repo/stat", n_before + N_RUNNING).await;
        daemon.set_rules(Vec::new());
        for _ in 0..10 {
            tokio::join!(
                call(&other, id, Call::Version),
                call(&other, id, Call::RepoStat)
            );
        }
    };
    tokio::select! {
    () = within("the calls of the other peer", other_calls) => {}
    () = async { while flood.next().await.is_some() {} } => panic!("the flood ended although the daemon hangs"),
    }

    // Once the daemon responds, a flood is served completely.
    drop(flood);
    let flood = (0..N_CALLS).map(|_| call(&other, id, Call::RepoStat));
    within("all calls of a flood", futures::future::join_all(flood)).await;
    tasks.stop();
}

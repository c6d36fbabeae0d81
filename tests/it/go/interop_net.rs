//! Tests the Rust swarm against the scripted Go peer in `tests/interop` on every shared transport.
//! Skipped if the Go peer cannot be built.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::config::Cluster;
use cluster_compat::types::{Cid, PeerId};
use libp2p::identity::Keypair;
use net::{Blocks, Message, Network, NetworkArgs, PeerEvent};
use test_support::SECRET;
use tokio::sync::mpsc;
use wire::crdt_pb::node_cid;

use crate::drivers::scripted_peer::ScriptedPeer;

const TOPIC: &str = "monitor.metrics";

/// Timeout for every wait in this module; generous even for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

struct RustSwarm {
    network: Network,
    messages: mpsc::Receiver<Message>,
    tasks: Tasks,
}

impl Drop for RustSwarm {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn start(listen: &str, has_secret: bool) -> RustSwarm {
    let tasks = Tasks::new();
    let mut config = Cluster {
        listen_multiaddress: vec![listen.parse().unwrap()],
        ..Cluster::default()
    };
    config.pubsub.heartbeat_interval = cluster_compat::go::time::Duration::from_millis(500);
    config.mdns_interval = cluster_compat::go::time::Duration::from_secs(0);
    let secret: [u8; 32] = hex::decode(SECRET).unwrap().try_into().unwrap();
    let network = Network::start(NetworkArgs {
        keypair: Keypair::generate_ed25519(),
        secret: has_secret.then_some(secret),
        config: &config,
        peerstore: vec![],
        gate: net::Gate::default(),
        tasks: tasks.clone(),
    })
    .await
    .unwrap();
    let messages = network
        .subscribe(TOPIC, Arc::new(|_: &PeerId, _: &[u8]| true))
        .unwrap();
    RustSwarm {
        network,
        messages,
        tasks,
    }
}

/// Checks that a Rust and a Go peer connect with the given transport and security protocol,
/// identify each other, and gossip in both directions. Returns `None` if the Go peer is
/// unavailable.
async fn check_connection(
    transport: &str,
    security: &str,
    has_secret: bool,
    rust_dials: bool,
) -> Option<()> {
    let what = format!("{transport:?} {security} secret {has_secret} we dial {rust_dials}");
    let listen = format!("/ip4/127.0.0.1/tcp/0{transport}");
    let secret = if has_secret { SECRET } else { "" };
    let mut rust = start(&listen, has_secret).await;
    let rust_id = rust.network.local_peer().to_string();
    let mut events = rust.network.peer_events();
    let mut go = ScriptedPeer::start_on(&listen, secret, &["--security", security]).await?;
    if rust_dials {
        let peer = rust.network.add_addr(&go.addr).unwrap();
        rust.network
            .dial(peer)
            .await
            .unwrap_or_else(|cause| panic!("{what}: {cause}"));
    } else {
        go.run(&format!(
            "connect {}/p2p/{rust_id}",
            rust.network.listen_addrs()[0]
        ))
        .await;
    }
    let connected = go
        .event(&what, |event| {
            event["event"] == "connected" && event["peer"] == rust_id
        })
        .await;
    assert!(
        connected["security"].as_str().unwrap().contains(security),
        "{what}: {connected}"
    );
    let identified =
        async { while events.recv().await.unwrap() != PeerEvent::Identified(go.id) {} };
    tokio::time::timeout(TIMEOUT, identified)
        .await
        .unwrap_or_else(|_| panic!("{what}: identify"));
    assert!(rust.network.speaks(&go.id, "/ipfs/bitswap/1.2.0"), "{what}");
    let identify =
        |event: &serde_json::Value| event["event"] == "identify" && event["peer"] == rust_id;
    let identified = go.event(&what, identify).await;
    assert!(
        identified["agent"]
            .as_str()
            .unwrap()
            .starts_with("ipfs-cluster-rs/"),
        "{identified}"
    );

    // Wait for the gossipsub graft event, which shows that the two peers have joined the same
    // gossip mesh.
    let grafted = |event: &serde_json::Value| event["event"] == "graft" && event["topic"] == TOPIC;
    go.event(&format!("{what}: graft"), grafted).await;
    // Publish repeatedly: the Go peer can add the Rust peer to its gossip mesh before the Rust peer
    // has seen the Go peer's subscription, and messages published until then are dropped.
    let publish = async {
        loop {
            rust.network.publish(TOPIC, b"from ours".to_vec());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let description = format!("{what}: a message");
    let message = tokio::select! {
        message = go.event(&description, |event| event["event"] == "metric") => message,
        never = publish => never,
    };
    // A metric ends with the trailer for direct delivery, whose last 8 bytes are a digest.
    let data = hex::decode(message["data"].as_str().unwrap()).unwrap();
    assert_eq!(message["from"].as_str(), Some(&*rust_id));
    assert_eq!(&data[..data.len() - 8], b"from ours\xc1dir");
    go.run("gossip metrics 676f").await;
    let received = tokio::time::timeout(TIMEOUT, rust.messages.recv()).await;
    let received = received
        .unwrap_or_else(|_| panic!("{what}: no message arrives"))
        .unwrap();
    assert_eq!(
        (received.source, received.from, &received.data[..]),
        (go.id, go.id, &b"go"[..]),
        "{what}"
    );
    Some(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_transport_and_security_connects_and_gossips_both_ways() {
    for transport in ["", "/ws"] {
        for security in ["noise", "tls"] {
            for has_secret in [true, false] {
                for rust_dials in [true, false] {
                    if check_connection(transport, security, has_secret, rust_dials)
                        .await
                        .is_none()
                    {
                        return;
                    }
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mismatched_secret_is_rejected_in_both_directions() {
    for (has_secret, secret) in [
        (true, "11".repeat(32)),
        (true, String::new()),
        (false, SECRET.to_owned()),
    ] {
        let rust = start("/ip4/127.0.0.1/tcp/0", has_secret).await;
        let Some(mut go) = ScriptedPeer::start_on("/ip4/127.0.0.1/tcp/0", &secret, &[]).await
        else {
            return;
        };
        let peer = rust.network.add_addr(&go.addr).unwrap();
        let refused = tokio::time::timeout(TIMEOUT, rust.network.dial(peer))
            .await
            .expect("a dial that ends");
        assert!(
            refused.is_err(),
            "we reached a peer of the secret {secret:?}"
        );
        let addr = format!(
            "{}/p2p/{}",
            rust.network.listen_addrs()[0],
            rust.network.local_peer()
        );
        assert_ne!(go.try_run(&format!("connect {addr}")).await["error"], "");
        assert!(rust.network.connected_peers().is_empty());
    }
}

struct Served(Vec<Vec<u8>>);

impl Blocks for Served {
    fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
        self.0.iter().find(|block| node_cid(block) == *cid).cloned()
    }
}

/// Returns `length` bytes of deterministic block data that is not a valid DAG node.
fn block(n: usize, length: usize) -> Vec<u8> {
    (0..length).map(|i| (i * 31 + n) as u8).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_of_all_sizes_and_late_blocks_are_exchanged() {
    let rust = start("/ip4/127.0.0.1/tcp/0", true).await;
    let Some(mut go) = ScriptedPeer::start(&[]).await else {
        return;
    };
    // The sizes straddle the 1024-byte limit up to which Bitswap responds to a want-have with the
    // block itself.
    let blocks: Vec<_> = [0, 1, 100, 1023, 1024, 1025, 70_000, 1 << 20, 2 << 20]
        .into_iter()
        .enumerate()
        .map(|(n, length)| block(n, length))
        .collect();
    rust.network.serve_blocks(Arc::new(Served(blocks.clone())));
    let peer = rust.network.add_addr(&go.addr).unwrap();
    rust.network.dial(peer).await.unwrap();
    for block in &blocks {
        let fetched = go.run(&format!("fetch {}", node_cid(block))).await;
        assert_eq!(fetched["block"].as_str().unwrap().len(), 2 * block.len());
        assert_eq!(fetched["block"], hex::encode(block));
    }

    for (n, length) in [(100, 1), (101, 5), (102, 1025), (103, 2 << 20)] {
        let (block, cid) = (block(n, length), node_cid(&block(n, length)));
        go.run(&format!("block {}", hex::encode(&block))).await;
        let fetched = tokio::time::timeout(TIMEOUT, rust.network.fetch_block(cid, &[go.id])).await;
        let fetched = fetched
            .unwrap_or_else(|_| panic!("no block of {length} bytes comes\n{}", go.last_events()));
        assert_eq!(fetched.unwrap(), block, "block of {length} bytes");
    }

    // Request a block that the Go peer does not have yet and receives later.
    let late = block(200, 300);
    let cid = node_cid(&block(200, 300));
    let fetch = rust.network.fetch_block(cid, &[]);
    let serve = async {
        // The Go peer handles requests in order, so after this fetch it has also seen the request
        // for the block that it lacks.
        rust.network
            .fetch_block(node_cid(&block(100, 1)), &[go.id])
            .await
            .unwrap();
        go.run(&format!("block {}", hex::encode(&late))).await;
    };
    let (fetched, ()) = tokio::join!(tokio::time::timeout(TIMEOUT, fetch), serve);
    assert_eq!(fetched.expect("the block comes late").unwrap(), late);
}

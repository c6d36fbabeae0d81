//! Tests several Rust swarms against each other in one process.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::config::Cluster;
use cluster_compat::testing::skip;
use cluster_compat::types::{Multiaddr, PeerId};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use net::{Error, Message, Network, NetworkArgs, Validator};
use test_support::eventually;
use tokio::sync::mpsc;

const SECRET: [u8; 32] = [7; 32];
const TOPIC: &str = "monitor.metrics";

/// Timeout for every wait in this module; generous even for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Peer {
    pub(crate) network: Network,
    tasks: Tasks,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

pub(crate) fn config() -> Cluster {
    let mut config = Cluster {
        listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
        dial_peer_timeout: cluster_compat::go::time::Duration::from_secs(2),
        mdns_interval: cluster_compat::go::time::Duration::from_secs(0),
        ..Cluster::default()
    };
    config.pubsub.heartbeat_interval = cluster_compat::go::time::Duration::from_secs(1);
    config
}

pub(crate) async fn try_start(
    config: &Cluster,
    secret: Option<[u8; 32]>,
    peerstore: Vec<Multiaddr>,
) -> Result<Peer, Error> {
    let tasks = Tasks::new();
    let keypair = Keypair::generate_ed25519();
    let network = Network::start(NetworkArgs {
        keypair,
        secret,
        config,
        peerstore,
        gate: net::Gate::default(),
        tasks: tasks.clone(),
    })
    .await?;
    Ok(Peer { network, tasks })
}

async fn start() -> Peer {
    try_start(&config(), Some(SECRET), vec![]).await.unwrap()
}

fn full_addr(peer: &Peer) -> Multiaddr {
    peer.network.listen_addrs()[0]
        .clone()
        .with(Protocol::P2p(peer.network.local_peer()))
}

fn accept_all() -> Validator {
    Arc::new(|_: &PeerId, _: &[u8]| true)
}

async fn wait_for_subscribers(peer: &Peer, n_peers: usize) {
    let mut subscribers = peer.network.subscribers(TOPIC).unwrap();
    let all_there = subscribers.wait_for(|n| *n == n_peers);
    tokio::time::timeout(TIMEOUT, all_there)
        .await
        .expect("peers subscribe to the topic")
        .unwrap();
}

async fn next(messages: &mut mpsc::Receiver<Message>) -> Message {
    tokio::time::timeout(TIMEOUT, messages.recv())
        .await
        .expect("a message arrives")
        .unwrap()
}

#[tokio::test]
async fn gossip_flows_both_ways_between_peers_with_the_same_secret() {
    let a = start().await;
    let b = start().await;
    let mut to_a = a.network.subscribe(TOPIC, accept_all()).unwrap();
    let mut to_b = b.network.subscribe(TOPIC, accept_all()).unwrap();
    assert!(matches!(
        a.network.subscribe(TOPIC, accept_all()),
        Err(Error::AlreadySubscribed { .. })
    ));
    a.network.publish(TOPIC, b"nobody hears this".to_vec());

    assert_eq!(
        a.network.add_addr(&full_addr(&b)).unwrap(),
        b.network.local_peer()
    );
    a.network.dial(b.network.local_peer()).await.unwrap();
    assert_eq!(a.network.connected_peers(), [b.network.local_peer()]);
    wait_for_subscribers(&a, 1).await;
    wait_for_subscribers(&b, 1).await;

    a.network.publish(TOPIC, b"from a".to_vec());
    let received = next(&mut to_b).await;
    assert_eq!(
        (received.source, &received.data[..]),
        (a.network.local_peer(), &b"from a"[..])
    );
    b.network.publish(TOPIC, b"from b".to_vec());
    assert_eq!(next(&mut to_a).await.data, b"from b");

    // The dialled peer learns the dialler's address through identify, so both can save the other's
    // address.
    assert_eq!(
        a.network
            .addrs_of(&[b.network.local_peer(), a.network.local_peer()]),
        [full_addr(&b)]
    );
    assert_eq!(a.network.peerstore_lines(), [full_addr(&b).to_string()]);
    let knows = async || {
        b.network
            .addrs_of(&[a.network.local_peer()])
            .contains(&full_addr(&a))
    };
    eventually("b learns where a listens", knows).await.unwrap();

    let bandwidth = a.network.bandwidth();
    for protocol in ["/meshsub/1.3.0", "/ipfs/id/1.0.0"] {
        assert!(
            bandwidth[protocol].total_in > 0 && bandwidth[protocol].total_out > 0,
            "{bandwidth:?}"
        );
    }

    drop(a);
    wait_for_subscribers(&b, 0).await;
    eventually("b sees the disconnect", async || {
        b.network.connected_peers().is_empty()
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn message_from_an_untrusted_signer_is_not_delivered() {
    // Peers `a` and `c` are connected only through `b`, and `c` does not trust `a`.
    let a = start().await;
    let b = start().await;
    let c = start().await;
    let _to_a = a.network.subscribe(TOPIC, accept_all()).unwrap();
    let mut to_b = b.network.subscribe(TOPIC, accept_all()).unwrap();
    let untrusted = a.network.local_peer();
    let mut to_c = c
        .network
        .subscribe(
            TOPIC,
            Arc::new(move |signer: &PeerId, _: &[u8]| *signer != untrusted),
        )
        .unwrap();
    for peer in [&a, &c] {
        peer.network.add_addr(&full_addr(&b)).unwrap();
        peer.network.dial(b.network.local_peer()).await.unwrap();
        wait_for_subscribers(peer, 1).await;
    }
    wait_for_subscribers(&b, 2).await;

    a.network.publish(TOPIC, b"from the untrusted one".to_vec());
    assert_eq!(next(&mut to_b).await.source, untrusted);
    b.network.publish(TOPIC, b"from b".to_vec());
    assert_eq!(next(&mut to_c).await.data, b"from b");
    c.network.publish(TOPIC, b"from c".to_vec());
    assert_eq!(next(&mut to_b).await.data, b"from c");
    assert!(to_c.try_recv().is_err());
}

#[tokio::test]
async fn wrong_or_missing_secret_is_rejected() {
    let rust = start().await;
    for secret in [Some([8; 32]), None] {
        let outsider = try_start(&config(), secret, vec![]).await.unwrap();
        outsider.network.add_addr(&full_addr(&rust)).unwrap();
        let error = tokio::time::timeout(TIMEOUT, outsider.network.dial(rust.network.local_peer()))
            .await
            .expect("the dial ends")
            .unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with(&format!("failed to dial {}: ", rust.network.local_peer())),
            "{error}"
        );
        assert!(error.to_string().contains("secret"), "{error}");
        assert!(rust.network.connected_peers().is_empty());
    }
}

#[tokio::test]
async fn known_peers_are_dialled_at_the_start() {
    let a = start().await;
    let b = start().await;
    let offline = full_addr(&start().await);
    let configured = Cluster {
        peer_addresses: vec![full_addr(&a)],
        ..config()
    };
    let c = try_start(&configured, Some(SECRET), vec![offline, full_addr(&b)])
        .await
        .unwrap();
    let mut expected = vec![a.network.local_peer(), b.network.local_peer()];
    expected.sort();
    let has_both = async || c.network.connected_peers() == expected;
    eventually("both living peers are connected", has_both)
        .await
        .unwrap();
    assert!(c.network.peerstore_lines()[0].ends_with(&a.network.local_peer().to_string()));
    assert_eq!(c.network.bootstrap(2).await.unwrap(), []);
}

#[tokio::test]
async fn listen_error_names_the_address_in_use() {
    let first = start().await;
    let in_use = first.network.listen_addrs()[0].clone();
    let config = Cluster {
        listen_multiaddress: vec![in_use.clone()],
        ..config()
    };
    let error = try_start(&config, Some(SECRET), vec![])
        .await
        .err()
        .unwrap();
    assert_eq!(
        error.to_string(),
        format!("listen address {in_use} is already in use")
    );
}

#[tokio::test]
async fn inert_addresses_are_skipped_and_unusable_ones_refused() {
    let listen = |list: &[&str]| Cluster {
        listen_multiaddress: list.iter().map(|text| text.parse().unwrap()).collect(),
        ..config()
    };
    let quic = "/ip4/127.0.0.1/udp/0/quic";
    let peer = try_start(
        &listen(&["/ip4/127.0.0.1/tcp/0", quic]),
        Some(SECRET),
        vec![],
    )
    .await
    .unwrap();
    assert_eq!(peer.network.listen_addrs().len(), 1);
    assert!(matches!(
        try_start(&listen(&[quic]), None, vec![]).await.err(),
        Some(Error::NoListenAddress { .. })
    ));
    let wss = try_start(&listen(&["/ip4/127.0.0.1/tcp/0/wss"]), None, vec![])
        .await
        .err();
    assert!(matches!(wss, Some(Error::UnsupportedListenAddress { .. })));
}

#[tokio::test]
async fn websocket_transport_works_with_and_without_a_secret() {
    let listen = ["/ip4/127.0.0.1/tcp/0", "/ip4/127.0.0.1/tcp/0/ws"];
    let config = Cluster {
        listen_multiaddress: listen.iter().map(|text| text.parse().unwrap()).collect(),
        ..config()
    };
    for secret in [Some(SECRET), None] {
        let listener = try_start(&config, secret, vec![]).await.unwrap();
        let ws = listener
            .network
            .listen_addrs()
            .into_iter()
            .find(|addr| addr.to_string().ends_with("/ws"));
        let named = ws
            .unwrap()
            .to_string()
            .replace("/ip4/127.0.0.1/", "/dns4/localhost/");
        let full: Multiaddr = format!("{named}/p2p/{}", listener.network.local_peer())
            .parse()
            .unwrap();
        let dialer = try_start(&config, secret, vec![]).await.unwrap();
        let peer = dialer.network.add_addr(&full).unwrap();
        dialer.network.dial(peer).await.unwrap();
        assert_eq!(dialer.network.connected_peers(), [peer]);
    }
}

#[tokio::test]
async fn announced_addresses_replace_the_detected_ones() {
    let announced: Multiaddr = "/dns4/cluster.example/tcp/9096".parse().unwrap();
    let config = Cluster {
        announce_multiaddress: vec![announced.clone()],
        ..config()
    };
    let peer = try_start(&config, Some(SECRET), vec![]).await.unwrap();
    assert_eq!(peer.network.listen_addrs(), [announced]);
}

#[tokio::test]
async fn peer_without_known_address_is_found_through_the_dht() {
    // Listen on all interfaces, because loopback addresses are never added to the DHT routing
    // table.
    let listen = ["/ip4/0.0.0.0/tcp/0", "/ip6/::/tcp/0"].map(|text| text.parse().unwrap());
    let config = Cluster {
        listen_multiaddress: listen.to_vec(),
        ..config()
    };
    let start = async || try_start(&config, Some(SECRET), vec![]).await.unwrap();
    let hub = start().await;
    let leaf = start().await;
    let other = start().await;
    let is_private = |addr: &Multiaddr| {
        addr.iter().any(|part| match part {
            Protocol::Ip4(ip) => ip.is_private(),
            Protocol::Ip6(ip) => ip.is_unique_local(),
            _ => false,
        })
    };
    let Some(addr) = hub.network.listen_addrs().into_iter().find(is_private) else {
        skip("no network interface with a private address");
        return;
    };
    let hub_addr = addr.with(Protocol::P2p(hub.network.local_peer()));
    for peer in [&leaf, &other] {
        peer.network.add_addr(&hub_addr).unwrap();
        peer.network.dial(hub.network.local_peer()).await.unwrap();
    }
    // Retry the dial, because the hub peer can supply the target's address only after libp2p
    // identify has completed with both peers.
    let is_dialled = async || leaf.network.dial(other.network.local_peer()).await.is_ok();
    eventually("the hub gives one the address of the other", is_dialled)
        .await
        .unwrap();
    let error = leaf
        .network
        .dial(PeerId::random())
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("no addresses"), "{error}");
    let error = leaf
        .network
        .dial(leaf.network.local_peer())
        .await
        .unwrap_err()
        .to_string();
    assert!(error.ends_with("it is this peer"), "{error}");
}

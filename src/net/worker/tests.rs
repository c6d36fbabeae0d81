//! Tests of relays and connection trimming, which need worker settings that the configuration does
//! not expose.

use std::time::{Duration, Instant};

use base::task::Tasks;
use cluster_config::Cluster;
use cluster_types::testing::wait::{LIMIT, eventually};
use cluster_types::{Cid, Multiaddr, PeerId};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use multihash_codetable::{Code, MultihashDigest as _};
use test_support::kubo;

use super::*;
use crate::bitswap::{Bitswap, Blocks};
use crate::limits::Watermarks;
use crate::streams::Streams;
use crate::testing::TestPeer;
use crate::{MAX_COMMANDS, Network, NetworkArgs, OpenArgs, bitswap};

/// Starts a cluster peer with a secret. `change` can adjust the swarm's state before the event loop
/// runs.
async fn start(change: impl FnOnce(&mut Worker)) -> TestPeer {
    let config = Cluster {
        listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
        mdns_interval: cluster_types::go::time::Duration::from_secs(0),
        ..Cluster::default()
    };
    let args = NetworkArgs {
        gate: crate::Gate::default(),
        keypair: Keypair::generate_ed25519(),
        secret: Some([7; 32]),
        config: &config,
        peerstore: vec![],
        tasks: Tasks::new(),
    };
    start_as(Plan::of_cluster(args), change).await
}

async fn start_as(mut plan: Plan, change: impl FnOnce(&mut Worker)) -> TestPeer {
    let local_peer = plan.keypair.public().to_peer_id();
    let tasks = plan.tasks.clone();
    let (commands, inbox) = mpsc::channel(MAX_COMMANDS);
    let (bitswap, fetches) = Bitswap::new(std::mem::take(&mut plan.bitswap));
    let shared = Arc::new(Shared::new(&plan, Streams::new(local_peer, LIMIT), bitswap));
    let network = Network {
        local_peer,
        commands,
        shared,
    };
    let mut worker = Worker::new(plan, vec![], inbox, network.clone()).unwrap();
    worker.listen().await.unwrap();
    change(&mut worker);
    hole_punch::start(&network, &tasks).unwrap();
    bitswap::start(&network, fetches, &tasks).unwrap();
    tasks.spawn("network", worker.run(tasks.token()));
    TestPeer { network, tasks }
}

fn full_addr(peer: &TestPeer) -> Multiaddr {
    peer.network.listen_addrs()[0]
        .clone()
        .with(Protocol::P2p(peer.network.local_peer()))
}

fn keep_direct_addresses(worker: &mut Worker) {
    worker.config.options.no_announce = worker.listening.iter().cloned().collect();
    worker.announce();
}

fn is_through(relay: PeerId) -> impl Fn(&Multiaddr) -> bool {
    move |addr| addrs::is_relayed(addr) && addr.iter().any(|part| part == Protocol::P2p(relay))
}

#[tokio::test]
async fn an_unreachable_peer_is_reached_through_a_relay_and_then_directly() {
    let relay = start(|worker| worker.set_public(true)).await;
    let relay_peer = relay.network.local_peer();
    let hidden = start(|worker| {
        keep_direct_addresses(worker);
        worker.make_private();
    })
    .await;
    hidden.network.add_addr(&full_addr(&relay)).unwrap();
    hidden.network.dial(relay_peer).await.unwrap();
    // The unreachable peer finds the relay among its connections, makes a reservation and announces
    // it.
    eventually("the peer announces an address at the relay", async || {
        hidden
            .network
            .listen_addrs()
            .iter()
            .any(is_through(relay_peer))
    })
    .await
    .unwrap();

    let caller = start(keep_direct_addresses).await;
    let hidden_peer = hidden.network.local_peer();
    let caller_peer = caller.network.local_peer();
    // Only the relay's address in the middle works.
    let unusable = |port: u16| format!("/ip4/127.0.0.1/udp/{port}/quic-v1/p2p/{relay_peer}");
    for of_relay in [unusable(1), full_addr(&relay).to_string(), unusable(2)] {
        let circuit = format!("{of_relay}/p2p-circuit/p2p/{hidden_peer}");
        caller.network.add_addr(&circuit.parse().unwrap()).unwrap();
    }
    caller.network.dial(hidden_peer).await.unwrap();
    // After hole punching, the dialling side knows a direct address that the other side never
    // announced.
    let knows_direct = |peer: &TestPeer, other: &PeerId| {
        let known = peer.network.shared.peerstore().addrs(other, Instant::now());
        known.iter().any(|addr| !addrs::is_relayed(addr))
    };
    eventually("a direct connection is established", async || {
        knows_direct(&caller, &hidden_peer) || knows_direct(&hidden, &caller_peer)
    })
    .await
    .unwrap();
    drop(relay);
    eventually("the relay is gone", async || {
        !caller.network.connected_peers().contains(&relay_peer)
    })
    .await
    .unwrap();
    assert_eq!(caller.network.connected_peers(), [hidden_peer]);
}

#[tokio::test]
async fn peer_that_was_dialled_during_its_start_is_dialled_again() {
    let other = start(|_| {}).await;
    let peer = other.network.local_peer();
    let addr = full_addr(&other);
    let dialler = start(|worker| {
        let early = ConnectionId::new_unchecked(usize::MAX);
        worker
            .seen
            .insert(early, Remote::new(peer, addr.clone(), addr, true));
        let rpc = [libp2p::StreamProtocol::new(crate::rpc::PROTOCOL)];
        worker.redial_after_start(early, &rpc);
        worker.redial_after_start(early, &[]);
        assert_eq!(
            worker
                .swarm
                .network_info()
                .connection_counters()
                .num_pending_outgoing(),
            0
        );
        worker.redial_after_start(early, &rpc);
    })
    .await;
    eventually("a new connection is open", async || {
        dialler.network.connected_peers().contains(&peer)
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn peer_that_refused_gossip_during_its_start_is_disconnected() {
    let other = start(|_| {}).await;
    let peer = other.network.local_peer();
    let addr = full_addr(&other);
    let dialler = start(|worker| {
        worker.seen.insert(
            ConnectionId::new_unchecked(usize::MAX),
            Remote::new(peer, addr.clone(), addr.clone(), true),
        );
        worker.on_gossip(libp2p::gossipsub::Event::GossipsubNotSupported { peer_id: peer });
    })
    .await;
    dialler.network.connect(&addr).await.unwrap();
    eventually("the connection is closed", async || {
        dialler.network.connected_peers().is_empty()
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn unreachable_peer_does_not_relay() {
    let no_relay = start(|_| {}).await;
    let hidden = start(Worker::make_private).await;
    hidden.network.add_addr(&full_addr(&no_relay)).unwrap();
    hidden
        .network
        .dial(no_relay.network.local_peer())
        .await
        .unwrap();
    let caller = start(|_| {}).await;
    let at_relay = full_addr(&no_relay)
        .with(Protocol::P2pCircuit)
        .with(Protocol::P2p(hidden.network.local_peer()));
    caller.network.add_addr(&at_relay).unwrap();
    let error = caller
        .network
        .dial(hidden.network.local_peer())
        .await
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("failed to dial"), "{error}");
    assert!(!hidden.network.listen_addrs().iter().any(addrs::is_relayed));
}

/// Makes the connection manager close every connection that is not exempt, once there are more than
/// `high`.
fn trim_above(worker: &mut Worker, high: usize) {
    worker.config.marks = Watermarks {
        high,
        low: 0,
        grace: Duration::ZERO,
    };
    worker.config.maintenance_every = Duration::from_millis(50);
}

/// Connects a new peer to `peer`, and waits until the connection manager of `peer` has closed that
/// connection.
async fn provoke_trimming(peer: &TestPeer, addr: &Multiaddr) {
    let idle = start(|_| {}).await;
    idle.network.add_addr(addr).unwrap();
    // The connection may be closed before the dial reports it.
    let _ = idle.network.dial(peer.network.local_peer()).await;
    eventually("the idle connection is closed", async || {
        idle.network.connected_peers().is_empty()
    })
    .await
    .unwrap();
}

#[tokio::test]
async fn neither_side_trims_the_connection_of_a_reservation() {
    let relay = start(|worker| {
        worker.set_public(true);
        trim_above(worker, 1);
    })
    .await;
    let hidden = start(|worker| {
        worker.make_private();
        trim_above(worker, 1);
    })
    .await;
    let relay_addr = full_addr(&relay);
    let hidden_addr = full_addr(&hidden);
    let relay_peer = relay.network.local_peer();
    let mut events = hidden.network.peer_events();
    hidden.network.connect(&relay_addr).await.unwrap();
    let has_reservation = || {
        hidden
            .network
            .listen_addrs()
            .iter()
            .any(is_through(relay_peer))
    };
    eventually("the peer announces an address at the relay", async || {
        has_reservation()
    })
    .await
    .unwrap();
    for _ in 0..2 {
        provoke_trimming(&hidden, &hidden_addr).await;
        provoke_trimming(&relay, &relay_addr).await;
    }
    while let Ok(event) = events.try_recv() {
        assert_ne!(event, PeerEvent::Disconnected(relay_peer));
    }
    assert!(has_reservation());
}

#[test]
fn both_ends_and_the_relay_of_a_circuit_are_exempt_until_it_closes() {
    let relay = PeerId::random();
    let src_peer_id = PeerId::random();
    let dst_peer_id = PeerId::random();
    let direct: Multiaddr = format!("/ip4/10.0.0.7/tcp/1/p2p/{relay}").parse().unwrap();
    let inbound = |local_addr| ConnectedPoint::Listener {
        local_addr,
        send_back_addr: Multiaddr::empty(),
    };
    let mut reach = Reachability::default();
    let connection = ConnectionId::new_unchecked(1);
    reach.opened(ConnectionId::new_unchecked(0), &inbound(direct.clone()));
    reach.opened(connection, &inbound(direct.with(Protocol::P2pCircuit)));
    reach.on_relay_service(&relay::Event::CircuitReqAccepted {
        src_peer_id,
        dst_peer_id,
    });
    assert_eq!(
        reach.relay_peers().collect::<Vec<_>>(),
        [relay, src_peer_id, dst_peer_id]
    );
    reach.closed(PeerId::random(), connection, true);
    reach.on_relay_service(&relay::Event::CircuitClosed {
        src_peer_id,
        dst_peer_id,
        error: None,
    });
    assert_eq!(reach.relay_peers().count(), 0);
}

struct Everything;

impl Blocks for Everything {
    fn block(&self, _: &Cid) -> Option<Vec<u8>> {
        Some(b"a block".to_vec())
    }
}

#[tokio::test]
async fn busy_and_protected_connections_are_not_trimmed() {
    const PROTOCOL: &str = "/test/transfer";
    let hub = start(|worker| {
        worker.config.marks = Watermarks {
            high: 3,
            low: 0,
            grace: Duration::ZERO,
        };
        worker.config.maintenance_every = Duration::from_millis(200);
    })
    .await;
    let mut streams = hub.network.accept(&[PROTOCOL], 1).unwrap();
    hub.network.serve_blocks(Arc::new(Everything));
    let hub_peer = hub.network.local_peer();
    let caller = start(|_| {}).await;
    let reader = start(|_| {}).await;
    let member = start(|_| {}).await;
    let wanted = start(|_| {}).await;
    let member_peer = member.network.local_peer();
    hub.network
        .protect_members(Arc::new(move || vec![member_peer]));
    hub.network.protect([wanted.network.local_peer()]);
    let mut kept = Vec::new();
    for peer in [&caller, &reader] {
        peer.network.add_addr(&full_addr(&hub)).unwrap();
        kept.push(peer.network.local_peer());
    }
    // Start the transfers before the number of connections exceeds the high-water mark.
    let sent = caller.network.open(hub_peer, &[PROTOCOL]).await.unwrap();
    let received = streams.recv().await.unwrap();
    reader.network.dial(hub_peer).await.unwrap();
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(b"a block"));
    let block = tokio::time::timeout(LIMIT, reader.network.fetch_block(cid, &[hub_peer])).await;
    assert_eq!(block.unwrap().unwrap(), "a block");
    for peer in [&member, &wanted] {
        peer.network.add_addr(&full_addr(&hub)).unwrap();
        peer.network.dial(hub_peer).await.unwrap();
        kept.push(peer.network.local_peer());
    }
    let idle = start(|_| {}).await;
    idle.network.add_addr(&full_addr(&hub)).unwrap();
    idle.network.dial(hub_peer).await.unwrap();
    let idle_peer = idle.network.local_peer();
    eventually("the idle connection is closed", async || {
        !idle.network.connected_peers().contains(&hub_peer)
    })
    .await
    .unwrap();
    eventually("the hub sees the disconnect", async || {
        !hub.network.connected_peers().contains(&idle_peer)
    })
    .await
    .unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    kept.sort_unstable();
    assert_eq!(hub.network.connected_peers(), kept);
    // Once its transfer has ended, a connection can be trimmed.
    drop((sent, received));
    let caller_peer = caller.network.local_peer();
    eventually("the caller is closed", async || {
        !hub.network.connected_peers().contains(&caller_peer)
    })
    .await
    .unwrap();
}

/// Starts the swarm of an embedded node without a secret.
async fn start_open(change: impl FnOnce(&mut Worker)) -> TestPeer {
    let args = OpenArgs {
        keypair: Keypair::generate_ed25519(),
        secret: None,
        judge: |_, _, _| false,
        listen: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
        bootstrap: Vec::new(),
        mdns: false,
        blocks: Arc::new(Everything),
        digest: |_, _, _| None,
        options: crate::SwarmOptions::default(),
        tasks: Tasks::new(),
    };
    start_as(Plan::of_node(args), change).await
}

#[tokio::test]
async fn a_server_stores_all_provider_records_of_one_stream() {
    let server = start_open(|_| {}).await;
    let provider = start_open(|_| {}).await;
    let cids: Vec<Cid> = (0..1000_u32)
        .map(|n| Cid::new_v1(0x55, Code::Sha2_256.digest(&n.to_be_bytes())))
        .collect();
    let keys: Vec<Vec<u8>> = cids.iter().map(|cid| cid.hash().to_bytes()).collect();
    assert!(matches!(
        provider.network.provide(&cids[0]).await,
        Err(Error::NoDhtPeers)
    ));
    provider.network.connect(&full_addr(&server)).await.unwrap();
    eventually("the first record is confirmed", async || {
        provider.network.provide(&cids[0]).await.is_ok()
    })
    .await
    .unwrap();
    let servers = provider
        .network
        .closest_servers(Scope::Lan, &keys[0])
        .await
        .unwrap();
    provider
        .network
        .add_provider(Scope::Lan, &servers[0], keys[1..].iter().map(Vec::as_slice))
        .await
        .unwrap();
    // The provider would name itself in a search, so it must be offline.
    let provider_peer = provider.network.local_peer();
    drop(provider);
    eventually("the provider is offline", async || {
        server.network.connected_peers().is_empty()
    })
    .await
    .unwrap();
    let reader = start_open(|_| {}).await;
    reader.network.connect(&full_addr(&server)).await.unwrap();
    for cid in [cids[0], cids[1], cids[999]] {
        eventually("the provider is found", async || {
            let mut found = reader.network.find_providers(&cid).await.unwrap();
            while let Some(contact) = found.recv().await {
                if contact.peer == provider_peer {
                    return true;
                }
            }
            false
        })
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn busy_and_protected_kubo_connections_are_not_trimmed() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let hub = start_open(|worker| {
        worker.config.marks = Watermarks {
            high: 2,
            low: 0,
            grace: Duration::ZERO,
        };
        worker.config.maintenance_every = Duration::from_millis(200);
    })
    .await;
    let addr = full_addr(&hub).to_string();
    let (reader, wanted) = tokio::join!(
        kubo::Kubo::start(&program, "127.0.0.1", |_| {}),
        kubo::Kubo::start(&program, "127.0.0.1", |_| {}),
    );
    hub.network.protect([wanted.peer]);
    for daemon in [&reader, &wanted] {
        daemon.rpc.call("swarm/connect", &[("arg", &addr)]).await;
    }
    let cid = Cid::new_v1(0x55, Code::Sha2_256.digest(b"a block")).to_string();
    assert_eq!(
        reader
            .rpc
            .call_raw("block/get", &[("arg", &cid)])
            .await
            .unwrap(),
        b"a block"
    );
    let mut kept = vec![reader.peer, wanted.peer];
    kept.sort_unstable();
    // Each new idle connection exceeds the high-water mark and is trimmed.
    for _ in 0..3 {
        let idle = start_open(|_| {}).await;
        idle.network.add_addr(&full_addr(&hub)).unwrap();
        idle.network.dial(hub.network.local_peer()).await.unwrap();
        eventually("the idle connection is closed", async || {
            idle.network.connected_peers().is_empty()
        })
        .await
        .unwrap();
        eventually("the hub sees the disconnect", async || {
            hub.network.connected_peers() == kept
        })
        .await
        .unwrap();
    }
}

#[tokio::test]
async fn discovered_peer_with_another_secret_is_not_saved() {
    let own = start(|_| {}).await;
    let member = start(|_| {}).await;
    let neighbour = TestPeer::start().await;
    for found in [&neighbour, &member] {
        let found = Cmd::Found {
            peer: found.id(),
            addrs: found.network.listen_addrs(),
        };
        own.network.command(found).unwrap();
    }
    eventually("the member is connected", async || {
        own.network.connected_peers() == [member.id()]
    })
    .await
    .unwrap();
    assert_eq!(own.network.known_peers().len(), 2);
    assert_eq!(
        own.network.peerstore_lines(),
        [full_addr(&member).to_string()]
    );
}

#[tokio::test]
async fn a_flooding_peer_is_banned_visibly_unless_it_is_a_member() {
    let node = start_open(|_| {}).await;
    let flooder = start_open(|_| {}).await;
    let peer = node.network.connect(&full_addr(&flooder)).await.unwrap();

    node.network.command(Cmd::Flooded { peer }).unwrap();
    let refusal = node.network.dial(peer).await.unwrap_err().to_string();
    assert!(refusal.contains("it is banned"), "{refusal}");

    node.network.never_ban(Arc::new(move || vec![peer]));
    node.network.command(Cmd::Flooded { peer }).unwrap();
    node.network.dial(peer).await.unwrap();
}

#[tokio::test]
async fn a_new_address_is_dialled_while_an_old_one_is_silent() {
    let node = start_open(|_| {}).await;
    let moved = start_open(|_| {}).await;
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = silent.local_addr().unwrap().port();
    let old = format!("/ip4/127.0.0.1/tcp/{port}/p2p/{}", moved.id());
    let old: Multiaddr = old.parse().unwrap();

    let at_new_address = async {
        let _socket = silent.accept().await.unwrap();
        node.network.connect(&full_addr(&moved)).await
    };
    let (first, second) = tokio::join!(node.network.connect(&old), at_new_address);

    assert_eq!([first.unwrap(), second.unwrap()], [moved.id(); 2]);
}

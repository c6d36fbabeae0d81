//! Tests replication between several CRDT peers, each with its own libp2p swarm.

use std::time::Instant as StdInstant;

use base::task::GRACE;
use cluster_types::Multiaddr;
use cluster_types::go::time::Duration as GoDuration;
use consensus_suite::{cid, pin};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use net::NetworkArgs;
use store::kv;
use tempfile::TempDir;

use super::Peer;
use crate::*;

/// Timeout for every wait in the multi-peer tests. It is generous enough for a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_mins(3);

/// A test peer with its network and data directory, which both outlive its CRDT.
pub(super) struct Member {
    pub(super) network: Network,
    network_tasks: Tasks,
    pub(super) dir: TempDir,
    pub(super) peer: Peer,
}

pub(super) fn trusting(trusted: &[PeerId]) -> config::Crdt {
    let trust_all = trusted.is_empty();
    let trusted_peers = trusted.to_vec();
    config::Crdt {
        trust_all,
        trusted_peers,
        ..config::Crdt::default()
    }
}

async fn network(keypair: Keypair, peer_addresses: Vec<Multiaddr>) -> (Network, Tasks) {
    let mut config = config::Cluster {
        listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
        peer_addresses,
        ..config::Cluster::default()
    };
    config.pubsub.heartbeat_interval = GoDuration::from_secs(1);
    let tasks = Tasks::new();
    let args = NetworkArgs {
        gate: net::Gate::default(),
        keypair,
        secret: Some([7; 32]),
        config: &config,
        peerstore: vec![],
        tasks: tasks.clone(),
    };
    (Network::start(args).await.unwrap(), tasks)
}

impl Member {
    /// Starts a peer that dials the `known` ones.
    pub(super) async fn start(config: config::Crdt, known: &[&Self]) -> Self {
        Self::start_in(TempDir::new().unwrap(), config, known).await
    }

    /// Starts a peer on an existing data directory.
    pub(super) async fn start_in(dir: TempDir, config: config::Crdt, known: &[&Self]) -> Self {
        let addrs = known.iter().map(|member| member.addr()).collect();
        Self::start_dialling(dir, config, addrs).await
    }

    /// Starts a peer that dials these addresses.
    pub(super) async fn start_dialling(
        dir: TempDir,
        config: config::Crdt,
        addrs: Vec<Multiaddr>,
    ) -> Self {
        let (network, network_tasks) = network(Keypair::generate_ed25519(), addrs).await;
        let peer = Peer::start_in(dir.path(), config, Some(network.clone()));
        Self {
            network,
            network_tasks,
            dir,
            peer,
        }
    }

    fn addr(&self) -> Multiaddr {
        self.network.listen_addrs()[0]
            .clone()
            .with(Protocol::P2p(self.network.local_peer()))
    }

    pub(super) async fn pin(&self, n: u64) {
        self.peer.crdt.log_pin(pin(n, "")).await.unwrap();
    }

    pub(super) async fn unpin(&self, n: u64) {
        self.peer.crdt.log_unpin(pin(n, "")).await.unwrap();
    }

    /// Waits until this member's heads equal `heads`.
    pub(super) async fn wait_for_heads(&self, heads: &[Cid]) {
        let mut watch = self.peer.crdt.heads.clone();
        let reached = tokio::time::timeout(TIMEOUT, watch.wait_for(|found| found == heads)).await;
        assert!(
            reached.is_ok(),
            "heads are {:?}, not {heads:?}",
            self.peer.crdt.heads()
        );
    }

    pub(super) async fn stop(self) -> TempDir {
        self.peer.stop().await;
        self.network_tasks.stop();
        self.network_tasks.join(GRACE).await;
        self.dir
    }
}

/// Waits until all members have the same heads, and then until they have the same set. Equal heads
/// are not enough, because a new peer adopts its first heads before it has merged their ancestors.
pub(super) async fn wait_for_convergence(members: &[&Member]) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let [first, others @ ..] = members else {
        return;
    };
    let mut watches: Vec<_> = members
        .iter()
        .map(|member| member.peer.crdt.heads.clone())
        .collect();
    loop {
        let heads = first.peer.crdt.heads();
        if others.iter().all(|other| other.peer.crdt.heads() == heads) {
            break;
        }
        let changes = watches.iter_mut().map(|watch| Box::pin(watch.changed()));
        let changed = tokio::time::timeout_at(deadline, futures::future::select_all(changes)).await;
        if changed.is_err() {
            let heads: Vec<_> = members
                .iter()
                .map(|member| member.peer.crdt.heads())
                .collect();
            panic!("the heads did not converge: {heads:?}");
        }
    }
    for other in others {
        while rows(&first.peer) != rows(&other.peer) {
            assert!(
                tokio::time::Instant::now() < deadline,
                "the sets below the same heads differ"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

fn rows(peer: &Peer) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    kv::read(&peer.db, |view| {
        view.scan(store::Table::Values, b"", None, &mut |key, row| {
            rows.push((
                key.to_vec(),
                crate::core::Row::parse(row).unwrap().value.to_vec(),
            ));
            std::ops::ControlFlow::Continue(())
        })
    })
    .unwrap();
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_and_unpins_replicate_to_all_peers() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let second = Member::start(config::Crdt::default(), &[&first]).await;
    let third = Member::start(config::Crdt::default(), &[&first, &second]).await;
    let members = [&first, &second, &third];
    first.pin(1).await;
    wait_for_convergence(&members).await;
    second.pin(2).await;
    third.pin(3).await;
    wait_for_convergence(&members).await;
    assert_eq!(third.peer.pins().await, 3);
    third.unpin(1).await;
    wait_for_convergence(&members).await;
    assert_eq!(first.peer.pins().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_on_all_peers_converge() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let second = Member::start(config::Crdt::default(), &[&first]).await;
    let third = Member::start(config::Crdt::default(), &[&first, &second]).await;
    let members = [&first, &second, &third];
    let writes = (0..150).map(|n| members[n as usize % 3].pin(n));
    futures::future::join_all(writes).await;
    let written = StdInstant::now();
    wait_for_convergence(&members).await;
    eprintln!(
        "150 pins on three peers: agreed {:?} after the last",
        written.elapsed()
    );
    assert_eq!(second.peer.pins().await, 150);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_peer_fetches_long_history_in_streams() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    // Sequential writes create a chain with one DAG node per pin.
    for n in 0..600 {
        first.pin(n).await;
    }
    first.unpin(7).await;
    let started = StdInstant::now();
    let mut second = Member::start(config::Crdt::default(), &[&first]).await;
    second.wait_for_heads(&first.peer.crdt.heads()).await;
    // The new peer adopts the announced head immediately, so the test must wait for the ancestors
    // separately.
    let mut n_events = 0;
    while n_events < 599 {
        let event = tokio::time::timeout(TIMEOUT, second.peer.events.recv()).await;
        n_events += usize::from(matches!(
            event.expect("all pins arrive"),
            Some(PinsetEvent::Pinned(_))
        ));
    }
    eprintln!("a chain of 601 nodes took {:?}", started.elapsed());
    wait_for_convergence(&[&first, &second]).await;
    assert_eq!(second.peer.pins().await, 599);
}

#[tokio::test(flavor = "multi_thread")]
async fn returning_peer_catches_up_and_replicates_its_offline_writes() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let second = Member::start(config::Crdt::default(), &[&first]).await;
    first.pin(1).await;
    wait_for_convergence(&[&first, &second]).await;
    let dir = second.stop().await;
    first.pin(2).await;
    let alone = Peer::start_in(dir.path(), config::Crdt::default(), None);
    alone.crdt.log_pin(pin(3, "")).await.unwrap();
    alone.stop().await;
    let second = Member::start_in(dir, config::Crdt::default(), &[&first]).await;
    wait_for_convergence(&[&first, &second]).await;
    assert_eq!(first.peer.pins().await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_of_untrusted_peer_are_ignored() {
    let first = Member::start(config::Crdt::default(), &[]).await;
    let untrusted = Member::start(config::Crdt::default(), &[&first]).await;
    let selective = Member::start(
        trusting(&[first.network.local_peer()]),
        &[&first, &untrusted],
    )
    .await;
    first.pin(1).await;
    wait_for_convergence(&[&first, &untrusted, &selective]).await;
    let heads = first.peer.crdt.heads();
    untrusted.pin(2).await;
    // The peer that trusts everyone gets the pin. The peer that does not trust the writer ignores
    // it.
    wait_for_convergence(&[&first, &untrusted]).await;
    assert_eq!(selective.peer.crdt.heads(), heads);
    first.pin(3).await;
    // A write of an untrusted peer is accepted once a trusted peer has built on it.
    wait_for_convergence(&[&first, &untrusted, &selective]).await;
    assert!(selective.peer.crdt.pinset().get(&cid(2)).unwrap().is_some());
}

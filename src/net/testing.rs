//! Test peers for this crate: complete networks, and bare swarms that a test scripts.

#![allow(
    unreachable_code,
    reason = "libp2p's derive forwards the events of behaviours that have none"
)]

use std::sync::Arc;

use base::task::Tasks;
use cluster_config::Cluster;
use cluster_types::PeerId;
pub(super) use cluster_types::testing::wait::{LIMIT, within};
use futures::StreamExt as _;
use libp2p::core::upgrade::Version;
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::NetworkBehaviour;
use libp2p::{Swarm, Transport as _, identify, noise, swarm, tcp, yamux};
use tokio::sync::mpsc;

use super::streams::{self, Stream, Streams};
use super::{Network, NetworkArgs};

/// A complete [`Network`] on a loopback port, which stops when dropped.
pub(super) struct TestPeer {
    pub(super) network: Network,
    pub(super) tasks: Tasks,
}

impl Drop for TestPeer {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl TestPeer {
    pub(super) async fn start() -> Self {
        let config = Cluster {
            listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
            dial_peer_timeout: cluster_types::go::time::Duration::from_secs(5),
            mdns_interval: cluster_types::go::time::Duration::from_secs(0),
            ..Cluster::default()
        };
        let tasks = Tasks::new();
        let keypair = Keypair::generate_ed25519();
        let args = NetworkArgs {
            keypair,
            secret: None,
            config: &config,
            peerstore: vec![],
            gate: crate::Gate::default(),
            tasks: tasks.clone(),
        };
        Self {
            network: Network::start(args).await.unwrap(),
            tasks,
        }
    }

    pub(super) fn id(&self) -> PeerId {
        self.network.local_peer()
    }

    pub(super) fn knows(&self, other: &Self) {
        let addr = other.network.listen_addrs()[0]
            .clone()
            .with(Protocol::P2p(other.id()));
        self.network.add_addr(&addr).unwrap();
    }

    /// Connects to `other` and waits until both peers know that the other supports `protocol`.
    pub(super) async fn meets(&self, other: &Self, protocol: &str) {
        self.knows(other);
        self.network.dial(other.id()).await.unwrap();
        self.wait_for_peer(other.id(), protocol).await;
        other.wait_for_peer(self.id(), protocol).await;
    }

    pub(super) async fn wait_for_peer(&self, other: PeerId, protocol: &str) {
        let mut events = self.network.peer_events();
        let identified = async {
            while !self.network.speaks(&other, protocol) {
                events.recv().await.unwrap();
            }
        };
        within("identify", identified).await;
    }
}

/// A bare swarm that runs only identify and raw streams, and does not limit its outbound streams.
pub(super) struct RawPeer {
    id: PeerId,
    streams: Arc<Streams>,
    tasks: Tasks,
}

impl Drop for RawPeer {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

#[derive(NetworkBehaviour)]
struct Behaviour {
    identify: identify::Behaviour,
    streams: streams::Behaviour,
}

impl RawPeer {
    /// Starts a bare swarm and connects it to `target`.
    pub(super) async fn connect(target: &TestPeer) -> Self {
        let (raw, _) = Self::connect_speaking(target, &[]).await;
        raw
    }

    /// Connects to `target` and announces `protocols`. Also returns the inbound streams for those
    /// protocols.
    pub(super) async fn connect_speaking(
        target: &TestPeer,
        protocols: &[&'static str],
    ) -> (Self, mpsc::Receiver<(PeerId, Stream)>) {
        let keypair = Keypair::generate_ed25519();
        let id = keypair.public().to_peer_id();
        let streams = Arc::new(Streams::unbounded(id));
        let accepted = streams.accept(protocols, 1 << 12).unwrap();
        let mut muxer = yamux::Config::default();
        muxer.set_max_num_streams(1 << 12);
        let transport = tcp::tokio::Transport::default()
            .upgrade(Version::V1Lazy)
            .authenticate(noise::Config::new(&keypair).unwrap())
            .multiplex(muxer)
            .boxed();
        let config = swarm::Config::with_tokio_executor().with_idle_connection_timeout(LIMIT);
        let behaviour = Behaviour {
            identify: identify::Behaviour::new(identify::Config::new(
                String::new(),
                keypair.public(),
            )),
            streams: streams::Behaviour::new(Arc::clone(&streams)),
        };
        let mut swarm = Swarm::new(transport, behaviour, id, config);
        swarm
            .dial(target.network.listen_addrs()[0].clone())
            .unwrap();
        let tasks = Tasks::new();
        let stop = tasks.token();
        tasks.spawn("raw swarm", async move {
            loop {
                tokio::select! {
                    () = stop.cancelled() => return,
                    _ = swarm.select_next_some() => {}
                }
            }
        });
        let raw = Self { id, streams, tasks };
        let connected = async {
            while !raw.streams.is_connected(&target.id()) {
                tokio::task::yield_now().await;
            }
        };
        within("the connection", connected).await;
        if let Some(protocol) = protocols.first() {
            target.wait_for_peer(id, protocol).await;
        }
        (raw, accepted)
    }

    pub(super) const fn id(&self) -> PeerId {
        self.id
    }

    pub(super) async fn open(&self, peer: PeerId, protocol: &'static str) -> Option<Stream> {
        self.streams.open_raw(&peer, protocol).await
    }
}

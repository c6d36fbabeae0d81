//! A demo cluster: several peers in one process, each with an embedded IPFS node.
//!
//! All listeners use free loopback ports. All data is stored in one directory, which is deleted
//! when the demo stops.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use cluster_compat::api::ClusterApi as _;
use cluster_compat::config::{Config, Consensus, Engine, Identity};
use cluster_compat::go::time::Duration;
use cluster_compat::types::{Multiaddr, PeerId, TrackerStatus};
use futures::StreamExt as _;
use libp2p::multiaddr::Protocol;

use super::build::{RunningPeer, build};
use super::{Error, RunArgs, signals};

/// Maximum number of peers. Each needs about twenty file descriptors, and every peer connects to
/// all others.
pub const MAX_PEERS: usize = 32;

/// The ping interval of demo peers. A peer that stalls for longer, as on a busy machine, counts as
/// offline.
const PING_INTERVAL: Duration = Duration::from_secs(4);

/// The pubsub heartbeat interval and IPFS swarm connection delay of demo peers. The defaults are
/// needlessly long for a cluster on one machine.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);

/// One peer of a demo.
pub struct DemoPeer {
    /// Name of the peer.
    pub name: String,
    /// Cluster peer id.
    pub id: PeerId,
    /// Address of the REST API.
    pub rest: Multiaddr,
    /// Address of the IPFS proxy.
    pub proxy: Multiaddr,
    /// Address of the Pinning Service API.
    pub pinsvc: Multiaddr,
    /// Address of the embedded node's HTTP gateway.
    pub gateway: Multiaddr,
    running: RunningPeer,
}

/// Current statistics of one demo peer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Doing {
    /// Number of other peers from which this peer receives pings.
    pub n_peers: usize,
    /// Number of pins with the status `pinned`.
    pub n_pinned: usize,
    /// Number of pins that are queued, in progress or failed.
    pub n_others: usize,
    /// Number of blocks in the embedded node.
    pub n_blocks: u64,
    /// Number of bytes stored in the embedded node.
    pub n_bytes: u64,
}

/// A running demo cluster.
pub struct Demo {
    folder: PathBuf,
    peers: Vec<DemoPeer>,
}

impl Demo {
    /// Starts `n_peers` peers in CRDT mode, with their data in `folder`.
    pub async fn start(folder: PathBuf, n_peers: usize) -> Result<Self, Error> {
        Self::start_with(Consensus::Crdt, folder, n_peers).await
    }

    /// Starts `n_peers` peers with the given consensus, with their data in `folder`.
    pub async fn start_with(
        consensus: Consensus,
        folder: PathBuf,
        n_peers: usize,
    ) -> Result<Self, Error> {
        super::allow_open_files();
        let secret = Config::defaults(consensus, Engine::Pebble, &folder)
            .cluster
            .secret;
        let mut demo = Self {
            folder,
            peers: Vec::new(),
        };

        let mut first: Option<Multiaddr> = None;
        for n in 0..n_peers {
            match demo.add(consensus, n, secret, first.clone()).await {
                Ok(addr) => first = first.or(Some(addr)),
                Err(cause) => {
                    demo.stop().await;
                    return Err(cause);
                }
            }
        }
        Ok(demo)
    }

    async fn add(
        &mut self,
        consensus: Consensus,
        n: usize,
        secret: Option<[u8; 32]>,
        first: Option<Multiaddr>,
    ) -> Result<Multiaddr, Error> {
        let name = format!("peer{n}");
        let folder = self.folder.join(&name);
        let identity = Identity::generate().map_err(Error::step("making an identity"))?;
        let config = config(consensus, &folder, &name, secret);

        let id = identity.id;
        let running = build(RunArgs {
            config,
            identity,
            folder,
            bootstrap: first.into_iter().collect(),
            leave: false,
            no_trust: false,
            start_empty: false,
            follows: false,
            embedded: true,
        })
        .await?;

        let gateways = running.node.as_ref().map_or(&[][..], node::Node::gateways);
        let listeners: [&[Multiaddr]; 5] = [
            &running.bound.swarm,
            &running.bound.rest,
            &running.bound.proxy,
            &running.bound.pinsvc,
            gateways,
        ];
        let addrs = listeners.map(|addrs| addrs.first().cloned());
        let [
            Some(swarm),
            Some(rest),
            Some(proxy),
            Some(pinsvc),
            Some(gateway),
        ] = addrs
        else {
            running.stop().await;
            let cause = format!("{name} has not opened all of its ports");
            return Err(Error::step("starting the demo")(cause));
        };

        self.peers.push(DemoPeer {
            name,
            id,
            rest,
            proxy,
            pinsvc,
            gateway,
            running,
        });
        Ok(swarm.with(Protocol::P2p(id)))
    }

    /// Returns the peers in the order in which they were started.
    pub fn peers(&self) -> &[DemoPeer] {
        &self.peers
    }

    /// Returns the current statistics of every peer.
    pub async fn doing(&self) -> Vec<Doing> {
        futures::future::join_all(self.peers.iter().map(DemoPeer::doing)).await
    }

    /// Calls `show` repeatedly with the statistics of the peers until a signal arrives, then stops
    /// the cluster.
    pub async fn run<F: Future<Output = ()>>(
        self,
        mut show: impl FnMut(Vec<Doing>) -> F,
    ) -> Result<(), Error> {
        let mut signals = match signals::Signals::listen() {
            Ok(signals) => signals,
            Err(cause) => {
                self.stop().await;
                return Err(Error::step("listening for signals")(cause));
            }
        };

        let shown = async {
            loop {
                show(self.doing().await).await;
            }
        };
        let panicked = futures::future::select_all(
            self.peers
                .iter()
                .map(|peer| Box::pin(peer.running.panicked()))
                .collect::<Vec<_>>(),
        );

        let outcome = tokio::select! {
            biased;
            () = signals.first() => Ok(()),
            (name, ..) = panicked => Err(Error::Panicked(name)),
            () = shown => Ok(()),
        };

        tokio::select! {
            () = self.stop() => outcome,
            () = signals.escalate() => outcome,
        }
    }

    /// Stops the peers in reverse start order and deletes their data.
    pub async fn stop(mut self) {
        while let Some(peer) = self.peers.pop() {
            peer.running.stop().await;
        }

        if let Err(cause) = std::fs::remove_dir_all(&self.folder)
            && cause.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(target: "service", "{} stays: {cause}", self.folder.display());
        }
    }
}

impl DemoPeer {
    async fn doing(&self) -> Doing {
        let cluster = &self.running.cluster;
        let (n_blocks, n_bytes) = self.running.node.as_ref().map_or((0, 0), node::Node::stat);
        let mut doing = Doing {
            n_blocks,
            n_bytes,
            ..Doing::default()
        };

        let pings = cluster.metrics("ping").await.unwrap_or_default();
        doing.n_peers = pings
            .iter()
            .filter(|ping| ping.peer != Some(self.id))
            .count();

        let me = self.id.to_base58();
        let mut pins = cluster.status_all(TrackerStatus::UNDEFINED, true);
        while let Some(pin) = pins.next().await {
            let Ok(pin) = pin else { continue };
            let status = pin.peer_map.get(&me).map(|info| info.status);
            match status {
                Some(TrackerStatus::PINNED) => doing.n_pinned += 1,
                Some(TrackerStatus::REMOTE) | None => {}
                Some(_) => doing.n_others += 1,
            }
        }
        doing
    }
}

fn config(consensus: Consensus, folder: &Path, name: &str, secret: Option<[u8; 32]>) -> Config {
    // The system chooses each port as the peer binds it, so no other program can take it first.
    let any_port = Multiaddr::from(Ipv4Addr::LOCALHOST).with(Protocol::Tcp(0));
    let mut config = Config::defaults(consensus, Engine::Pebble, folder);

    config.cluster.peername = name.to_owned();
    config.cluster.secret = secret;
    config.cluster.listen_multiaddress = vec![any_port.clone()];
    config.cluster.mdns_interval = Duration::ZERO;
    config.cluster.monitor_ping_interval = PING_INTERVAL;
    config.cluster.pubsub.heartbeat_interval = SHORT_INTERVAL;

    config.restapi.http_listen_multiaddress = vec![any_port.clone()];
    config.ipfsproxy.listen_multiaddress = vec![any_port.clone()];
    config.pinsvcapi.http_listen_multiaddress = vec![any_port.clone()];
    config.ipfshttp.connect_swarms_delay = SHORT_INTERVAL;

    config.embedded.present = true;
    config.embedded.swarm_listen_multiaddress = vec![any_port.clone()];
    config.embedded.bootstrap = Vec::new();
    config.embedded.gateway_listen_multiaddress = vec![any_port];
    config.embedded.mdns = false;
    config
}

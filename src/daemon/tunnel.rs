//! Serves an HTTP API over libp2p, on a dedicated host or on the cluster's host.
//!
//! Each `/libp2p-http` stream is one HTTP/1.1 connection and uses the same handlers as a TCP
//! connection. There is no TLS, because libp2p encrypts the stream. Clients still need the API's
//! credentials.

use base::task::Tasks;
use cluster_compat::config::{Config, Consensus, HttpApi};
use cluster_compat::http::conn::PeerAddr;
use cluster_compat::http::listen;
use cluster_compat::http::server::Server;
use cluster_compat::types::{Multiaddr, PeerId};
use futures::{StreamExt as _, stream};
use libp2p::multiaddr::Protocol;
use net::host::{HTTP, Host, HostArgs};
use net::{Network, Stream};
use tokio::sync::mpsc;
use tokio_util::compat::FuturesAsyncReadCompatExt as _;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Maximum number of HTTP streams served at a time, across all peers. At this limit, a new stream
/// evicts an idle one.
const MAX_STREAMS: usize = 1024;
/// Capacity of the queue of incoming streams. It fills when many clients connect at once.
const MAX_WAITING: usize = 64;

/// A libp2p host and its incoming HTTP streams.
pub(super) struct Tunnel {
    host: TunnelHost,
    streams: mpsc::Receiver<(PeerId, Stream)>,
}

/// The libp2p host that accepts the HTTP streams.
enum TunnelHost {
    /// A host that serves only this API.
    Dedicated(Host),
    /// The host that the peer uses for cluster traffic.
    Cluster(Network),
}

impl Tunnel {
    /// Returns the hosts on which the REST API is served.
    ///
    /// The cluster's host is one of them if the API's configuration names the swarm's port. In Raft
    /// mode it is also the default, because everyone who has the cluster secret may write anyway.
    /// The secret of a CRDT cluster may be public.
    pub(super) async fn for_rest(
        config: &Config,
        network: &Network,
        tasks: &Tasks,
    ) -> Result<Vec<Self>, net::Error> {
        if !config.restapi.present {
            return Ok(Vec::new());
        }

        let swarm = &config.cluster.listen_multiaddress;
        let (shared, own): (Vec<_>, Vec<_>) = config
            .restapi
            .libp2p_listen_multiaddress
            .iter()
            .cloned()
            .partition(|addr| swarm.iter().any(|listener| can_share(addr, listener)));
        let mut tunnels = Vec::from_iter(Self::open(&config.restapi, own, tasks).await?);

        if let Some(addr) = shared.first() {
            warn!(
                target: "restapi",
                "libp2p_listen_multiaddress {addr} is the cluster's own port, so its clients \
                 need the cluster secret and the peer ID {}. To use restapi.id without a secret, \
                 choose another port",
                network.local_peer()
            );
        }

        let is_default = tunnels.is_empty() && config.consensus() == Some(Consensus::Raft);
        if !shared.is_empty() || is_default {
            tunnels.push(Self::on(network)?);
        }
        Ok(tunnels)
    }

    /// Accepts HTTP streams on the cluster's host. Clients need the cluster secret.
    fn on(network: &Network) -> Result<Self, net::Error> {
        let streams = network.accept(&[HTTP], MAX_WAITING)?;
        Ok(Self {
            host: TunnelHost::Cluster(network.clone()),
            streams,
        })
    }

    /// Starts a dedicated host on the addresses `listen`, if there are any and `config` has a
    /// private key. Configuration validation has already checked that the id, the key and the
    /// addresses are consistent.
    pub(super) async fn open(
        config: &HttpApi,
        listen: Vec<Multiaddr>,
        tasks: &Tasks,
    ) -> Result<Option<Self>, net::Error> {
        let Some(keypair) = &config.private_key else {
            return Ok(None);
        };
        if listen.is_empty() {
            return Ok(None);
        }

        let args = HostArgs {
            keypair: keypair.clone(),
            // The dedicated host is not part of the cluster's private network.
            secret: None,
            listen,
            tasks: tasks.clone(),
        };
        let (host, streams) = Host::serve(args, HTTP, MAX_WAITING).await?;
        Ok(Some(Self {
            host: TunnelHost::Dedicated(host),
            streams,
        }))
    }

    /// Serves HTTP on every incoming stream until `stop` is cancelled.
    pub(super) async fn serve(self, server: Server, stop: CancellationToken) {
        let Self { host, mut streams } = self;

        let mut addrs = String::new();
        let listening = match &host {
            TunnelHost::Dedicated(host) => host.listen_addrs(),
            TunnelHost::Cluster(network) => network.listen_addrs(),
        };
        for addr in listening {
            addrs.push_str(&format!("        {addr}\n"));
            // Only an API with its own libp2p host can need the warning that anyone may access it.
            // On the cluster's host, clients need the cluster secret.
            if matches!(host, TunnelHost::Dedicated(_)) && !listen::is_local(&addr) {
                server.warn_of_open_access(&addr);
            }
        }
        server.log_listening(&format!("(libp2p-http): ENABLED. Listening on:\n{addrs}"));

        let streams = stream::poll_fn(|cx| streams.poll_recv(cx));
        let connections =
            streams.map(|(peer, stream)| (stream.compat(), PeerAddr::Libp2p(peer.to_base58())));
        server.serve_streams(connections, MAX_STREAMS, stop).await;
    }
}

/// Whether `addr` has the TCP port of `listener`, and includes its IP address. An API that is
/// restricted to fewer interfaces than the swarm cannot share its listener, because it would be
/// exposed on the others.
fn can_share(addr: &Multiaddr, listener: &Multiaddr) -> bool {
    let is_wildcard = match addr.iter().next() {
        Some(Protocol::Ip4(ip)) => ip.is_unspecified(),
        Some(Protocol::Ip6(ip)) => ip.is_unspecified(),
        _ => false,
    };

    let port = addr
        .iter()
        .nth(1)
        .filter(|part| matches!(part, Protocol::Tcp(1..)));
    port.is_some()
        && port == listener.iter().nth(1)
        && (is_wildcard || addr.iter().next() == listener.iter().next())
}

//! Serves an HTTP API over libp2p, on a dedicated host or, in Raft mode, on the cluster's host.
//!
//! Each `/libp2p-http` stream is one HTTP/1.1 connection and uses the same handlers as a TCP connection. There is no
//! TLS, because libp2p encrypts the stream. Clients still need the API's credentials.

use base::task::Tasks;
use cluster_compat::config::HttpApi;
use cluster_compat::http::conn::PeerAddr;
use cluster_compat::http::listen;
use cluster_compat::http::server::Server;
use cluster_compat::types::PeerId;
use futures::{StreamExt as _, stream};
use net::host::{HTTP, Host, HostArgs};
use net::{Network, Stream};
use tokio::sync::mpsc;
use tokio_util::compat::FuturesAsyncReadCompatExt as _;
use tokio_util::sync::CancellationToken;

/// Maximum number of HTTP streams served at a time, across all peers. At this limit, a new stream evicts an idle one.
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
    /// Accepts HTTP streams on the cluster's host. Clients need the cluster secret.
    pub(super) fn on(network: &Network) -> Result<Self, net::Error> {
        let streams = network.accept(&[HTTP], MAX_WAITING)?;
        Ok(Self { host: TunnelHost::Cluster(network.clone()), streams })
    }

    /// Starts a dedicated host if `config` has a private key and libp2p listen addresses. Configuration validation has
    /// already checked that the id, the key and the addresses are consistent.
    pub(super) async fn open(config: &HttpApi, tasks: &Tasks) -> Result<Option<Self>, net::Error> {
        let (Some(keypair), false) = (&config.private_key, config.libp2p_listen_multiaddress.is_empty())
        else {
            return Ok(None);
        };
        let args = HostArgs {
            keypair: keypair.clone(),
            // The dedicated host is not part of the cluster's private network.
            secret: None,
            listen: config.libp2p_listen_multiaddress.clone(),
            tasks: tasks.clone(),
        };
        let (host, streams) = Host::serve(args, HTTP, MAX_WAITING).await?;
        Ok(Some(Self { host: TunnelHost::Dedicated(host), streams }))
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
            // Only an API with its own libp2p host can need the warning that anyone may access it. On the cluster's
            // host, clients need the cluster secret.
            if matches!(host, TunnelHost::Dedicated(_)) && !listen::is_local(&addr) {
                server.warn_of_open_access(&addr);
            }
        }
        server.log_listening(&format!("(libp2p-http): ENABLED. Listening on:\n{addrs}"));
        let streams = stream::poll_fn(|cx| streams.poll_recv(cx));
        let connections = streams.map(|(peer, stream)| (stream.compat(), PeerAddr::Libp2p(peer.to_base58())));
        server.serve_streams(connections, MAX_STREAMS, stop).await;
    }
}

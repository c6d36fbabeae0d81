//! An API over libp2p: on a host of its own, or on the cluster's in raft mode.
//!
//! Each stream of `/libp2p-http` is a connection that carries HTTP/1.1. It gets to the same handlers as one by TCP;
//! TLS is not in between, as libp2p encrypts, and credentials are needed all the same.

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

/// Streams served at a time, of all peers. One more replaces an idle one, as on other listeners.
const MAX_STREAMS: usize = 1024;
/// Streams that wait to be served; filled by many clients at once.
const MAX_WAITING: usize = 64;

/// A host, and the streams that come to it.
pub(super) struct Tunnel {
    host: Place,
    streams: mpsc::Receiver<(PeerId, Stream)>,
}

/// Where streams come to.
enum Place {
    /// A host of the API's own.
    Own(Host),
    /// The cluster's.
    Cluster(Network),
}

impl Tunnel {
    /// On the cluster's own host, for clients that have the cluster's secret.
    pub(super) fn on(network: &Network) -> Result<Self, net::Error> {
        let streams = network.accept(&[HTTP], MAX_WAITING)?;
        Ok(Self { host: Place::Cluster(network.clone()), streams })
    }

    /// Listens where `config` wants it, if it does; whether the three keys fit together was checked with it.
    pub(super) async fn open(config: &HttpApi, tasks: &Tasks) -> Result<Option<Self>, net::Error> {
        let (Some(keypair), false) = (&config.private_key, config.libp2p_listen_multiaddress.is_empty())
        else {
            return Ok(None);
        };
        let args = HostArgs {
            keypair: keypair.clone(),
            // the cluster's secret is not this host's
            secret: None,
            listen: config.libp2p_listen_multiaddress.clone(),
            tasks: tasks.clone(),
        };
        let (host, streams) = Host::serve(args, HTTP, MAX_WAITING).await?;
        Ok(Some(Self { host: Place::Own(host), streams }))
    }

    /// Serves `server` to every stream until `stop`.
    pub(super) async fn serve(self, server: Server, stop: CancellationToken) {
        let Self { host, mut streams } = self;
        let mut addrs = String::new();
        let listening = match &host {
            Place::Own(host) => host.listen_addrs(),
            Place::Cluster(network) => network.listen_addrs(),
        };
        for addr in listening {
            addrs.push_str(&format!("        {addr}\n"));
            // The cluster's own host is protected by the cluster secret.
            if matches!(host, Place::Own(_)) && !listen::is_local(&addr) {
                server.warn_of_open_access(&addr);
            }
        }
        server.log_listening(&format!("(libp2p-http): ENABLED. Listening on:\n{addrs}"));
        let streams = stream::poll_fn(|cx| streams.poll_recv(cx));
        let connections = streams.map(|(peer, stream)| (stream.compat(), PeerAddr::Libp2p(peer.to_base58())));
        server.serve_streams(connections, MAX_STREAMS, stop).await;
    }
}

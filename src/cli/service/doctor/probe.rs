//! Finds out why a peer cannot be reached at an address.
//!
//! A plain TCP connection shows whether the port is open. A libp2p handshake under a throwaway
//! identity then shows whether the secret and the peer ID are right.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::types::{Multiaddr, PeerId};
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use net::DialFailure;
use net::host::{Host, HostArgs};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// Timeout for a DNS lookup, and for a TCP connection.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The protocol of the stream that is opened to make the host connect. Nothing is sent on it.
const PING: &str = "/ipfs/ping/1.0.0";

/// The reason why a peer cannot be reached at an address.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the host name cannot be resolved")]
    UnknownName,
    #[error("the port is closed (connection refused)")]
    Closed,
    #[error("the port is blocked or the machine is offline ({0})")]
    Blocked(String),
    #[error(
        "the port is open, but the peer has another cluster secret, or another program listens \
         there"
    )]
    WrongSecret,
    #[error("the secret is right, but the peer there has another peer ID")]
    WrongPeer,
    #[error("{0}")]
    Other(String),
}

impl Obstacle {
    pub(super) const fn fix(&self) -> &'static str {
        match self {
            Self::UnknownName => "Correct the name, or the DNS settings of this machine.",
            Self::Closed => {
                "Start that peer. If it runs, check its listen address and its firewall."
            }
            Self::Blocked(_) => {
                "Check that the machine is on, and open the TCP port in all firewalls between."
            }
            Self::WrongSecret => {
                "Give both peers the same cluster.secret, and restart the one that you change."
            }
            Self::WrongPeer => {
                "The address is outdated. Get a new invitation, or correct the peerstore file."
            }
            Self::Other(_) => "Run doctor on that machine.",
        }
    }
}

/// Connects to `peer` at `addr` with the cluster secret.
pub(super) async fn probe(
    peer: PeerId,
    addr: &Multiaddr,
    secret: Option<[u8; 32]>,
) -> Result<(), Obstacle> {
    let endpoint = tcp_endpoint(addr);
    if let Some((host, port)) = &endpoint {
        connect(host, *port).await?;
    }

    let tasks = Tasks::new();
    let args = HostArgs {
        keypair: Keypair::generate_ed25519(),
        secret,
        listen: Vec::new(),
        tasks: tasks.clone(),
    };
    let host = Host::start(args)
        .await
        .map_err(|cause| Obstacle::Other(cause.to_string()))?;
    let opened = host.open(peer, std::slice::from_ref(addr), PING).await;
    tasks.stop();

    match opened {
        Err(cause) if cause.dial_failure() == Some(DialFailure::WrongPeer) => {
            Err(Obstacle::WrongPeer)
        }
        Err(net::Error::Dial { .. }) if endpoint.is_some() => Err(Obstacle::WrongSecret),
        // These errors concern the stream, so the handshake has succeeded.
        Ok(_)
        | Err(
            net::Error::Open { .. }
            | net::Error::OpenTimeout { .. }
            | net::Error::Unsupported { .. },
        ) => Ok(()),
        Err(cause) => Err(Obstacle::Other(cause.to_string())),
    }
}

/// Returns the host and the TCP port of an address that leads directly to a peer.
fn tcp_endpoint(addr: &Multiaddr) -> Option<(String, u16)> {
    let mut parts = addr.iter();
    let host = match parts.next()? {
        Protocol::Ip4(ip) => ip.to_string(),
        Protocol::Ip6(ip) => ip.to_string(),
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => name.into_owned(),
        _ => return None,
    };
    let Protocol::Tcp(port) = parts.next()? else {
        return None;
    };

    parts
        .all(|part| !matches!(part, Protocol::P2pCircuit))
        .then_some((host, port))
}

async fn connect(host: &str, port: u16) -> Result<(), Obstacle> {
    let Ok(Ok(sockets)) = timeout(TIMEOUT, lookup_host((host, port))).await else {
        return Err(Obstacle::UnknownName);
    };

    let sockets: Vec<SocketAddr> = sockets.collect();
    match timeout(TIMEOUT, TcpStream::connect(sockets.as_slice())).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(cause)) if cause.kind() == ErrorKind::ConnectionRefused => Err(Obstacle::Closed),
        Ok(Err(cause)) => Err(Obstacle::Blocked(cause.to_string())),
        Err(_) => Err(Obstacle::Blocked(format!(
            "no response in {} s",
            TIMEOUT.as_secs()
        ))),
    }
}

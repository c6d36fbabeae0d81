//! The requests to a UPnP router, and the choice of an outside port and a lease.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use cluster_types::Multiaddr;
use igd_next::aio::Gateway;
use igd_next::aio::tokio::{Tokio, search_gateway};
use igd_next::{
    AddPortError, GetExternalIpError, PortMappingProtocol, RequestError, SearchError, SearchOptions,
};
use multihash_codetable::{Code, MultihashDigest as _};
use tracing::debug;

use crate::addrs::{self, Reach};
use crate::ports;

/// The leases that are asked for, in seconds. Some routers grant only 0, which is permanent.
const LEASES: [u32; 2] = [3600, 0];

/// The number of other ports that are tried if the listener's own is taken, and the lowest of them.
const N_OTHER_PORTS: usize = 4;
const MIN_OTHER_PORT: u16 = 10_000;

/// The name of a mapping in the router's list.
const DESCRIPTION: &str = "ipfs-cluster";

#[derive(Debug, thiserror::Error)]
pub(super) enum RouterError {
    #[error("no router was found: {0}")]
    Search(#[from] SearchError),
    #[error("the router does not tell its address: {0}")]
    Address(#[from] GetExternalIpError),
    #[error("a request to the router has failed: {0}")]
    Request(RequestError),
    #[error("there is no route to the router: {0}")]
    Route(#[from] io::Error),
    #[error("the router does not respond")]
    Timeout,
}

/// A listening socket with a private IPv4 address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Listener {
    pub(super) socket: SocketAddr,
    is_udp: bool,
}

impl Listener {
    pub(super) fn of(addr: &Multiaddr) -> Option<Self> {
        let ip = addrs::ip(addr).filter(|ip| ip.is_ipv4() && addrs::reach(*ip) == Reach::Site)?;
        Some(Self {
            socket: SocketAddr::new(ip, ports::port(addr)?),
            is_udp: addrs::is_quic(addr),
        })
    }

    const fn protocol(self) -> PortMappingProtocol {
        if self.is_udp {
            PortMappingProtocol::UDP
        } else {
            PortMappingProtocol::TCP
        }
    }

    /// Returns the outside ports to try, its own first. The others follow from its address, so
    /// that a peer finds its mapping again after a crash, and permanent ones do not pile up.
    fn outside_ports(self) -> Vec<u16> {
        let hash = Code::Sha2_256.digest(self.socket.to_string().as_bytes());
        let (pairs, _) = hash.digest().as_chunks();

        let mut ports = vec![self.socket.port()];
        for pair in pairs.iter().take(N_OTHER_PORTS) {
            ports.push(MIN_OTHER_PORT + u16::from_be_bytes(*pair) % (u16::MAX - MIN_OTHER_PORT));
        }
        ports
    }
}

#[derive(Clone)]
pub(super) struct Router(Gateway<Tokio>);

impl Router {
    pub(super) async fn search() -> Result<Self, RouterError> {
        Ok(Self(search_gateway(SearchOptions::default()).await?))
    }

    pub(super) async fn outside_ip(&self) -> Result<IpAddr, RouterError> {
        Ok(self.0.get_external_ip().await?)
    }

    /// Returns the address of this machine in the router's network. No packet is sent.
    pub(super) fn own_ip(&self) -> Result<IpAddr, RouterError> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect(self.0.addr)?;
        Ok(socket.local_addr()?.ip())
    }

    /// Returns the outside port that now leads to a listener, or `None` if the router refuses all.
    pub(super) async fn map(
        &self,
        listener: Listener,
        last_port: Option<u16>,
    ) -> Result<Option<u16>, RouterError> {
        for port in last_port.into_iter().chain(listener.outside_ports()) {
            if self.try_port(listener, port).await? {
                return Ok(Some(port));
            }
        }
        Ok(None)
    }

    /// Routers differ in their error codes, so any unclear refusal leads to the next attempt.
    async fn try_port(&self, listener: Listener, port: u16) -> Result<bool, RouterError> {
        let protocol = listener.protocol();
        for lease in LEASES {
            let request = self
                .0
                .add_port(protocol, port, listener.socket, lease, DESCRIPTION);
            match request.await {
                Ok(()) => return Ok(true),
                Err(AddPortError::PortInUse) => break,
                Err(AddPortError::RequestError(cause))
                    if !matches!(cause, RequestError::ErrorCode(..)) =>
                {
                    return Err(RouterError::Request(cause));
                }
                Err(refusal) => debug!(target: "nat", port, lease, "the router refuses: {refusal}"),
            }
        }
        Ok(false)
    }

    pub(super) async fn release(&self, listener: Listener, port: u16) {
        if let Err(cause) = self.0.remove_port(listener.protocol(), port).await {
            debug!(target: "nat", port, "the router keeps the port open: {cause}");
        }
    }
}

//! The layer between the swarm and its sockets. It resolves DNS names, applies the address filter,
//! and keeps a peer from connecting to itself.

use std::collections::HashSet;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use cluster_types::Multiaddr;
use futures::future::BoxFuture;
use libp2p::core::Transport;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;

use super::lookup::HostNames;
use super::{AddressFilter, addrs, dialled_ip};

/// A transport that resolves DNS names.
///
/// It dials the IP addresses of a name in turn, where Go races them. A silent one therefore costs a
/// timeout. The names of IPFS nodes rarely have more than one address per IP version.
pub(super) struct Dialer<T> {
    /// The lock is held for one call at a time.
    sockets: Arc<Mutex<Sockets<T>>>,
    filter: AddressFilter,
    names: HostNames,
}

struct Sockets<T> {
    inner: T,
    listening: HashSet<Multiaddr>,
}

impl<T> Dialer<T> {
    pub(super) fn new(inner: T, filter: AddressFilter) -> Self {
        let sockets = Sockets {
            inner,
            listening: HashSet::new(),
        };
        Self {
            sockets: Arc::new(Mutex::new(sockets)),
            filter,
            names: HostNames::new(),
        }
    }
}

impl<T> Transport for Dialer<T>
where
    T: Transport<Error = io::Error, Dial: Send> + Send + Unpin + 'static,
{
    type Output = T::Output;
    type Error = io::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<T::Output>>;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.sockets.lock().inner.listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.sockets.lock().inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let filter = self.filter.applies_to(&addr).then(|| self.filter.clone());
        let addr = addrs::resolve_auto_tls(&addr).unwrap_or(addr);
        let names = self.names.clone();
        let sockets = Arc::clone(&self.sockets);

        Ok(Box::pin(async move {
            let mut failure = io::ErrorKind::AddrNotAvailable.into();
            for resolved in names.resolve(addr).await? {
                let started = sockets.lock().dial(resolved, options, filter.as_ref());
                match async move { started?.await }.await {
                    Ok(connection) => return Ok(connection),
                    Err(cause) => failure = cause,
                }
            }
            Err(failure)
        }))
    }

    fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<T::ListenerUpgrade, io::Error>> {
        let mut sockets = self.sockets.lock();
        let event = ready!(Pin::new(&mut sockets.inner).poll(cx));
        match &event {
            TransportEvent::NewAddress { listen_addr, .. } => {
                sockets.listening.insert(listen_addr.clone());
            }
            TransportEvent::AddressExpired { listen_addr, .. } => {
                sockets.listening.remove(listen_addr);
            }
            _ => {}
        }
        Poll::Ready(event)
    }
}

impl<T: Transport<Error = io::Error>> Sockets<T> {
    /// Starts a dial of an address without names.
    fn dial(
        &mut self,
        addr: Multiaddr,
        mut options: DialOpts,
        filter: Option<&AddressFilter>,
    ) -> io::Result<T::Dial> {
        // A transport may use any of the IP addresses in a malformed multiaddress.
        if let Some(filter) = filter {
            for ip in addrs::ips(&addr) {
                filter.check(ip).map_err(io::Error::other)?;
            }
        }

        // Containers on different machines often have the same private address.
        if self.listening.contains(&addrs::without_peer_id(&addr)) {
            return Err(io::Error::other("dial to self attempted"));
        }

        // libp2p dials from its listening port. If the target is that port at another address of
        // this machine, the socket would connect to itself.
        let is_own_port = tcp_port(&addr)
            .is_some_and(|port| self.listening.iter().any(|own| tcp_port(own) == Some(port)));
        if is_own_port && addrs::ip(&addr).is_some_and(|ip| UdpSocket::bind((ip, 0)).is_ok()) {
            options.port_use = PortUse::New;
        }

        dialled_ip::note_attempt(&addr);
        self.inner.dial(addr, options).map_err(|cause| match cause {
            TransportError::Other(cause) => cause,
            TransportError::MultiaddrNotSupported(_) => {
                io::Error::other("no transport for protocol")
            }
        })
    }
}

fn tcp_port(addr: &Multiaddr) -> Option<u16> {
    addr.iter().find_map(|part| match part {
        Protocol::Tcp(port) => Some(port),
        _ => None,
    })
}

//! The layer between the swarm and its sockets. It resolves DNS names, applies the address filter,
//! and keeps a peer from connecting to itself.

use std::collections::HashSet;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use cluster_types::Multiaddr;
use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::system_conf::read_system_conf;
use libp2p::core::Transport;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, TransportError, TransportEvent};
use libp2p::dns;
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use tracing::debug;

use super::{AddressFilter, addrs, dialled_ip};

/// How long a resolver and its cache are used. Containers get new addresses and new name servers at
/// any time.
const RESOLVER_LIFETIME: Duration = Duration::from_secs(2);

/// Returns the system's current resolver configuration. If that names no server, the result uses
/// the hosts file and a server on this machine, as the C library and Go do.
pub(super) fn resolver_config() -> (ResolverConfig, ResolverOpts) {
    read_system_conf().unwrap_or_else(|cause| {
        debug!(target: "swarm2", "no name server is configured: {cause}");
        let local = NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into());
        (
            ResolverConfig::from_parts(None, Vec::new(), vec![local]),
            ResolverOpts::default(),
        )
    })
}

fn with_resolver<T>(inner: T) -> dns::tokio::Transport<T> {
    let (config, options) = resolver_config();
    dns::tokio::Transport::custom(inner, config, options)
}

/// A transport that resolves DNS names, and replaces its resolvers when they are too old.
///
/// libp2p dials the IP addresses of a name in turn, where Go races them. A silent one therefore
/// costs a timeout. The names of IPFS nodes rarely have more than one address per IP version.
pub(super) struct Dialer<T> {
    /// The sockets, with the address filter.
    sockets: Sockets<T>,
    /// Dials without the filter, and listens.
    resolving: dns::tokio::Transport<Sockets<T>>,
    /// Dials with the filter. It is created on first use.
    filtering: Option<dns::tokio::Transport<Sockets<T>>>,
    created_at: Instant,
}

impl<T> Dialer<T> {
    pub(super) fn new(inner: T, filter: AddressFilter) -> Self {
        let state = Arc::new(Mutex::new(SocketState {
            inner,
            listening: HashSet::new(),
        }));
        let sockets = Sockets { state, filter };
        let resolving = with_resolver(sockets.with(AddressFilter::default()));
        Self {
            sockets,
            resolving,
            filtering: None,
            created_at: Instant::now(),
        }
    }
}

impl<T> Transport for Dialer<T>
where
    T: Transport<Error = io::Error, Dial: Send> + Send + Unpin + 'static,
{
    type Output = T::Output;
    type Error = dns::Error<io::Error>;
    type ListenerUpgrade = <dns::tokio::Transport<Sockets<T>> as Transport>::ListenerUpgrade;
    type Dial = <dns::tokio::Transport<Sockets<T>> as Transport>::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<Self::Error>> {
        self.resolving.listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.resolving.remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<Self::Error>> {
        let is_filtered = self.sockets.filter.applies_to(&addr);
        let addr = addrs::resolve_auto_tls(&addr).unwrap_or(addr);

        if addrs::is_dns(&addr) && self.created_at.elapsed() > RESOLVER_LIFETIME {
            self.resolving = with_resolver(self.sockets.with(AddressFilter::default()));
            self.filtering = None;
            self.created_at = Instant::now();
        }

        if !is_filtered {
            return self.resolving.dial(addr, options);
        }

        let filter = &self.sockets.filter;
        let filtering = self
            .filtering
            .get_or_insert_with(|| with_resolver(self.sockets.with(filter.clone())));
        filtering.dial(addr, options)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.resolving).poll(cx)
    }
}

/// The transport below the resolvers, which outlives each of them. The lock is held for one call at
/// a time.
pub(super) struct Sockets<T> {
    state: Arc<Mutex<SocketState<T>>>,
    filter: AddressFilter,
}

struct SocketState<T> {
    inner: T,
    listening: HashSet<Multiaddr>,
}

impl<T> Sockets<T> {
    /// Returns the same sockets with another filter.
    fn with(&self, filter: AddressFilter) -> Self {
        Self {
            state: Arc::clone(&self.state),
            filter,
        }
    }
}

impl<T: Transport<Error = io::Error> + Unpin> Transport for Sockets<T> {
    type Output = T::Output;
    type Error = io::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = T::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<T::Error>> {
        self.state.lock().inner.listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.state.lock().inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        mut options: DialOpts,
    ) -> Result<T::Dial, TransportError<T::Error>> {
        // A transport may use any of the IP addresses in a malformed multiaddress.
        for ip in addrs::ips(&addr) {
            self.filter
                .check(ip)
                .map_err(|cause| TransportError::Other(io::Error::other(cause)))?;
        }

        let mut state = self.state.lock();
        let bare = addrs::without_peer_id(&addr);
        // Containers on different machines often have the same private address.
        if state.listening.contains(&bare) {
            return Err(TransportError::MultiaddrNotSupported(addr));
        }

        // libp2p dials from its listening port. If the target is that port at another address of
        // this machine, the socket would connect to itself.
        let is_own_port = tcp_port(&addr).is_some_and(|port| {
            state
                .listening
                .iter()
                .any(|own| tcp_port(own) == Some(port))
        });
        if is_own_port && addrs::ip(&addr).is_some_and(|ip| UdpSocket::bind((ip, 0)).is_ok()) {
            options.port_use = PortUse::New;
        }

        dialled_ip::note_attempt(&addr);
        state.inner.dial(addr, options)
    }

    fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<T::ListenerUpgrade, T::Error>> {
        let mut state = self.state.lock();
        let event = ready!(Pin::new(&mut state.inner).poll(cx));
        match &event {
            TransportEvent::NewAddress { listen_addr, .. } => {
                state.listening.insert(listen_addr.clone());
            }
            TransportEvent::AddressExpired { listen_addr, .. } => {
                state.listening.remove(listen_addr);
            }
            _ => {}
        }
        Poll::Ready(event)
    }
}

fn tcp_port(addr: &Multiaddr) -> Option<u16> {
    addr.iter().find_map(|part| match part {
        Protocol::Tcp(port) => Some(port),
        _ => None,
    })
}

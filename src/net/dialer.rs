//! The layer between the swarm and its sockets. It resolves DNS names, applies the address filter,
//! and keeps a peer from connecting to itself.

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use cluster_types::Multiaddr;
use hickory_resolver::Hosts;
use libp2p::core::Transport;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, TransportError, TransportEvent};
use libp2p::dns;
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;

use super::name_source::{NameSource, read_hosts};
use super::{AddressFilter, addrs, dialled_ip};

/// How long a resolver and its cache are used. Containers get new addresses and new name servers at
/// any time.
const RESOLVER_LIFETIME: Duration = Duration::from_secs(2);

fn with_resolver<T>(inner: T, source: NameSource) -> dns::tokio::Transport<T> {
    let (config, options) = source.resolver_config();
    dns::tokio::Transport::custom(inner, config, options)
}

/// A transport that resolves DNS names, and replaces its resolvers when they are too old.
///
/// libp2p dials the IP addresses of a name in turn, where Go races them. A silent one therefore
/// costs a timeout. The names of IPFS nodes rarely have more than one address per IP version.
pub(super) struct Dialer<T> {
    /// The sockets, with the address filter.
    sockets: Sockets<T>,
    /// Listens. It resolves nothing.
    listening: dns::tokio::Transport<Sockets<T>>,
    /// The transports that dial, by their source of names and by whether they apply the filter.
    /// Each is created on first use.
    dialling: HashMap<(NameSource, bool), dns::tokio::Transport<Sockets<T>>>,
    hosts: Hosts,
    created_at: Instant,
}

impl<T> Dialer<T> {
    pub(super) fn new(inner: T, filter: AddressFilter) -> Self {
        let state = Arc::new(Mutex::new(SocketState {
            inner,
            listening: HashSet::new(),
        }));
        let sockets = Sockets { state, filter };
        let unfiltered = sockets.with(AddressFilter::default());
        Self {
            sockets,
            listening: with_resolver(unfiltered, NameSource::HostsFile),
            dialling: HashMap::new(),
            hosts: read_hosts(),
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
        self.listening.listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.listening.remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<Self::Error>> {
        let is_filtered = self.sockets.filter.applies_to(&addr);
        let addr = addrs::resolve_auto_tls(&addr).unwrap_or(addr);

        if addrs::is_dns(&addr) && self.created_at.elapsed() > RESOLVER_LIFETIME {
            self.dialling.clear();
            self.hosts = read_hosts();
            self.created_at = Instant::now();
        }

        let source = NameSource::of(&addr, &self.hosts);
        let transport = self
            .dialling
            .entry((source, is_filtered))
            .or_insert_with(|| {
                let filter = if is_filtered {
                    self.sockets.filter.clone()
                } else {
                    AddressFilter::default()
                };
                with_resolver(self.sockets.with(filter), source)
            });
        transport.dial(addr, options)
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut self.listening).poll(cx)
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

//! Resolves `/dnsaddr/<name>` addresses into peer ids and transport addresses.
//!
//! The name's TXT records become a list of addresses, which keep their own host names: a secure
//! WebSocket needs its name for the TLS handshake. [`Expander`] dials that list concurrently, so a
//! dead entry delays no other.

use std::collections::VecDeque;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use hickory_resolver::proto::rr::RData;
use libp2p::core::Transport;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::dialled_ip::ReachedIps;
use super::lookup::{HostNames, txt_resolver};
use super::peerstore::RECENT_TTL;
use super::{Cmd, Error, Network, addrs};

/// Timeout for resolving one address. Go: `pstoremgr`, `DNSTimeout`.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before a failed resolution is retried.
const RETRY_EVERY: Duration = Duration::from_secs(30);

/// Maximum number of addresses that one name may resolve to.
const MAX_ADDRS: usize = 64;

/// Maximum number of TXT lookups for one name, whose records may name further `/dnsaddr` addresses.
const MAX_LOOKUPS: usize = 32;

/// Maximum number of a name's addresses that are dialled at the same time.
const MAX_CONCURRENT_DIALS: usize = 16;

/// Resolves `names` and reports their peers to the swarm. Retries each name until it yields at
/// least one peer.
pub(super) async fn import(mut names: Vec<Multiaddr>, network: Network, stop: CancellationToken) {
    loop {
        let mut unresolved = Vec::new();
        for name in names {
            let resolved = tokio::select! {
                () = stop.cancelled() => return,
                resolved = expand(&name) => resolved,
            };

            let peers: Vec<_> = resolved.iter().filter_map(addrs::split_peer).collect();
            if peers.is_empty() {
                error!(target: "pstoremgr", "could not resolve {name}: no address of a peer");
                unresolved.push(name);
                continue;
            }

            info!(target: "pstoremgr", "{name} stands for {} addresses", peers.len());
            if report(peers, &network).await.is_err() {
                return;
            }
        }

        if unresolved.is_empty() {
            return;
        }
        names = unresolved;
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(RETRY_EVERY) => {}
        }
    }
}

/// Stores the addresses that a configured name stands for, and reports them to the swarm.
async fn report(peers: Vec<(PeerId, Multiaddr)>, network: &Network) -> Result<(), Error> {
    for (peer, addr) in peers {
        // The name was configured, so its peers are saved before their first handshake.
        network.shared.peerstore().import(
            peer,
            addr.clone(),
            Some(RECENT_TTL),
            Some(0),
            Instant::now(),
        );

        let found = Cmd::Found {
            peer,
            addrs: vec![addr],
        };
        network
            .commands
            .send(found)
            .await
            .map_err(|_| Error::Stopped)?;
    }
    Ok(())
}

impl Network {
    /// Like [`Network::add_addr`], but first resolves a `/dnsaddr` address that has no peer id. In
    /// that case, adds all resolved addresses and returns the peer of the last one.
    pub async fn import_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        if !addrs::is_dnsaddr(addr) || addrs::split_peer(addr).is_some() {
            return self.add_addr(addr);
        }

        let mut last = None;
        for resolved in expand(addr).await {
            last = self.add_addr(&resolved).ok().or(last);
        }
        last.ok_or_else(|| Error::Unresolved { addr: addr.clone() })
    }
}

/// Resolves the DNS names in an address, except the host name of a WebSocket. Returns the addresses
/// that were found before the timeout.
pub async fn resolve(name: &Multiaddr) -> Vec<Multiaddr> {
    let names = HostNames::new();

    let expanded = expand(name).await;
    let resolved =
        futures::future::join_all(expanded.into_iter().map(|addr| resolve_host(&names, addr)))
            .await;
    resolved.into_iter().flatten().take(MAX_ADDRS).collect()
}

async fn resolve_host(names: &HostNames, addr: Multiaddr) -> Vec<Multiaddr> {
    if addrs::is_websocket(&addr) {
        return vec![addr];
    }

    let found = tokio::time::timeout(TIMEOUT, names.resolve(addr)).await;
    found.ok().and_then(Result::ok).unwrap_or_default()
}

/// Replaces a `/dnsaddr` address with those that its TXT records list. Any other address is
/// returned as it is.
///
/// The future is boxed, or every crate that awaits it would compile the resolver again.
pub fn expand(name: &Multiaddr) -> BoxFuture<'_, Vec<Multiaddr>> {
    Box::pin(expand_with_system_resolver(name))
}

async fn expand_with_system_resolver(name: &Multiaddr) -> Vec<Multiaddr> {
    if !addrs::is_dnsaddr(name) {
        return vec![name.clone()];
    }

    let Ok(resolver) = txt_resolver() else {
        return Vec::new();
    };

    let look_up = async |host: String| {
        let Ok(response) = resolver.txt_lookup(format!("_dnsaddr.{host}")).await else {
            return Vec::new();
        };
        let texts = response
            .answers()
            .iter()
            .filter_map(|record| match &record.data {
                RData::TXT(text) => String::from_utf8(text.txt_data.concat()).ok(),
                _ => None,
            });
        texts.collect()
    };
    expand_with(name, &look_up).await
}

/// Like [`expand`], with a function that returns the TXT records of a host. Nested names are looked
/// up concurrently.
async fn expand_with<F>(name: &Multiaddr, look_up: &impl Fn(String) -> F) -> Vec<Multiaddr>
where
    F: Future<Output = Vec<String>>,
{
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut found = Vec::new();
    let mut lookups = FuturesUnordered::new();
    let mut n_lookups = 0;
    let mut entries = vec![name.clone()];

    loop {
        for entry in entries {
            match entry.iter().next() {
                Some(Protocol::Dnsaddr(host)) if n_lookups < MAX_LOOKUPS => {
                    n_lookups += 1;
                    let suffix: Multiaddr = entry.iter().skip(1).collect();
                    lookups.push(
                        look_up(host.into_owned()).map(move |texts| matching(&texts, &suffix)),
                    );
                }
                Some(Protocol::Dnsaddr(_)) | None => {}
                Some(_) if found.len() < MAX_ADDRS && !found.contains(&entry) => {
                    found.push(entry.clone());
                }
                Some(_) => {}
            }
        }

        match tokio::time::timeout_at(deadline, lookups.next()).await {
            Ok(Some(listed)) => entries = listed,
            Ok(None) | Err(_) => return found,
        }
    }
}

/// Returns the addresses in TXT records that end in `suffix`, which is usually a peer ID or empty.
fn matching(texts: &[String], suffix: &Multiaddr) -> Vec<Multiaddr> {
    texts
        .iter()
        .filter_map(|text| text.strip_prefix("dnsaddr=")?.parse::<Multiaddr>().ok())
        .filter_map(|addr| with_suffix(addr, suffix))
        .collect()
}

/// Returns `addr` if it ends in `suffix`. If the suffix is only a peer ID and `addr` has none, the
/// ID is appended.
fn with_suffix(addr: Multiaddr, suffix: &Multiaddr) -> Option<Multiaddr> {
    if addr.ends_with(suffix) {
        return Some(addr);
    }

    let (peer, rest) = addrs::split_peer(suffix)?;
    if !rest.is_empty() || addrs::split_peer(&addr).is_some() {
        return None;
    }
    addr.with_p2p(peer).ok()
}

/// A transport that dials a `/dnsaddr` address at all the addresses that it stands for, and takes
/// the first connection. It records the IP address that any dial of a name has reached.
pub(super) struct Expander<T> {
    /// The lock is held for one call at a time.
    inner: Arc<Mutex<Boxed<(PeerId, T)>>>,
    reached: ReachedIps,
}

impl<T: Send + 'static> Expander<T> {
    pub(super) fn new(inner: Boxed<(PeerId, T)>, reached: ReachedIps) -> Self {
        let inner = Arc::new(Mutex::new(inner));
        Self { inner, reached }
    }

    fn start_dial(
        &self,
        addr: Multiaddr,
        options: DialOpts,
    ) -> Result<<Self as Transport>::Dial, TransportError<io::Error>> {
        // The relay client dials its relay through the swarm, and so comes back here with the
        // relay's own address.
        if !addrs::is_dns(&addr) || addrs::is_relayed(&addr) {
            return self.inner.lock().dial(addr, options);
        }

        let reached = self.reached.clone();
        if !addrs::is_dnsaddr(&addr) {
            let dial = self.inner.lock().dial(addr.clone(), options)?;
            return Ok(reached.record(addr, dial).boxed());
        }

        let inner = Arc::clone(&self.inner);
        Ok(Box::pin(async move {
            let mut waiting = VecDeque::from(expand(&addr).await);
            let mut dials = FuturesUnordered::new();
            let mut failure =
                io::Error::other("the name has no dnsaddr record with a usable address");

            loop {
                while dials.len() < MAX_CONCURRENT_DIALS
                    && let Some(listed) = waiting.pop_front()
                {
                    let dial = inner.lock().dial(listed, options);
                    dials.extend(dial.map(|dial| reached.clone().record(addr.clone(), dial)));
                }

                match dials.next().await {
                    Some(Ok(connected)) => return Ok(connected),
                    Some(Err(cause)) => failure = cause,
                    None if waiting.is_empty() => return Err(failure),
                    None => {}
                }
            }
        }))
    }
}

impl<T: Send + 'static> Transport for Expander<T> {
    type Output = (PeerId, T);
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<(PeerId, T)> as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<(PeerId, T)>>;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.inner.lock().listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.lock().remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        // The swarm would wait for ever for a dial that has panicked, and not dial that peer again.
        let dial = AssertUnwindSafe(self.start_dial(addr, options)?).catch_unwind();
        let panicked = |_| Err(io::Error::other("the dial has panicked"));
        Ok(dial
            .map(move |ended| ended.unwrap_or_else(panicked))
            .boxed())
    }

    fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut *self.inner.lock()).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use libp2p::core::Endpoint;
    use libp2p::core::transport::{MemoryTransport, PortUse};

    use super::*;

    #[tokio::test]
    async fn nested_names_expand_to_the_wanted_peer_and_keep_their_host_names() {
        let wanted = PeerId::random();
        let other = PeerId::random();
        let look_up = |host: String| {
            let addrs = match host.as_str() {
                "top.test" => vec![
                    format!("/dnsaddr/inner.test/p2p/{wanted}"),
                    format!("/dnsaddr/top.test/p2p/{wanted}"),
                    format!("/ip4/11.0.0.1/tcp/1/p2p/{other}"),
                    "/ip4/11.0.0.2/tcp/1".to_owned(),
                    "not an address".to_owned(),
                ],
                _ => vec![format!("/dns4/host.test/tcp/443/wss/p2p/{wanted}")],
            };
            std::future::ready(addrs.iter().map(|addr| format!("dnsaddr={addr}")).collect())
        };
        let name = format!("/dnsaddr/top.test/p2p/{wanted}").parse().unwrap();
        let found: Vec<String> = expand_with(&name, &look_up)
            .await
            .iter()
            .map(ToString::to_string)
            .collect();
        let expected = ["/ip4/11.0.0.2/tcp/1", "/dns4/host.test/tcp/443/wss"];
        assert_eq!(found, expected.map(|addr| format!("{addr}/p2p/{wanted}")));
    }

    #[tokio::test]
    async fn panic_in_a_dial_is_its_error() {
        let mut listener = MemoryTransport::default();
        let addr = Multiaddr::from(Protocol::Memory(rand::random::<u64>().max(1)));
        listener
            .listen_on(ListenerId::next(), addr.clone())
            .unwrap();
        let inner =
            MemoryTransport::default().map(|_, _| -> (PeerId, ()) { panic!("a library's bug") });
        let mut expander = Expander::new(inner.boxed(), ReachedIps::default());

        let options = DialOpts {
            role: Endpoint::Dialer,
            port_use: PortUse::New,
        };
        let failure = expander.dial(addr, options).unwrap().await.unwrap_err();
        assert_eq!(failure.to_string(), "the dial has panicked");
    }

    #[tokio::test]
    async fn websocket_keeps_its_host_name() {
        let addr: Multiaddr = "/dns4/localhost/tcp/1/tls/ws".parse().unwrap();
        assert_eq!(resolve(&addr).await, [addr]);
    }

    #[tokio::test]
    async fn ip_address_resolves_to_itself() {
        let addr: Multiaddr = "/ip4/127.0.0.1/tcp/1".parse().unwrap();
        assert_eq!(resolve(&addr).await, [addr]);
    }

    #[tokio::test]
    async fn localhost_resolves_to_loopback() {
        let resolved = resolve(&"/dns4/localhost/tcp/1".parse().unwrap()).await;
        assert_eq!(
            resolved,
            ["/ip4/127.0.0.1/tcp/1".parse::<Multiaddr>().unwrap()]
        );
    }
}

//! Resolves `/dnsaddr/<name>` addresses into peer ids and transport addresses.
//!
//! The swarm resolves such an address by itself when it dials a peer by id. An address without a peer id is resolved
//! here, by running libp2p's DNS transport over a stub transport that records the addresses it is asked to dial.

use std::convert::Infallible;
use std::future::Ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use cluster_compat::types::{Multiaddr, PeerId};
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, TransportError, TransportEvent};
use libp2p::core::{Endpoint, Transport};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::dialer::with_resolver;
use super::peerstore::RECENT_TTL;
use super::{Cmd, Error, Network, addrs};

/// Timeout for resolving one address. Go: `pstoremgr`, `DNSTimeout`.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before a failed resolution is retried.
const RETRY_EVERY: Duration = Duration::from_secs(30);

/// Maximum number of addresses that one name may resolve to.
const MAX_ADDRS: usize = 64;

/// Resolves `names` and reports their peers to the swarm. Retries each name until it yields at least one peer.
pub(super) async fn import(mut names: Vec<Multiaddr>, network: Network, stop: CancellationToken) {
    loop {
        let mut unresolved = Vec::new();
        for name in names {
            let resolved = tokio::select! {
                () = stop.cancelled() => return,
                resolved = resolve(&name) => resolved,
            };
            let peers: Vec<_> = resolved.iter().filter_map(addrs::split_peer).collect();
            if peers.is_empty() {
                error!(target: "pstoremgr", "could not resolve {name}: no address of a peer");
                unresolved.push(name);
                continue;
            }
            info!(target: "pstoremgr", "{name} stands for {} addresses", peers.len());
            for (peer, addr) in peers {
                // The name was configured, so its peers are saved before their first handshake.
                network.shared.peerstore().import(
                    peer,
                    addr.clone(),
                    Some(RECENT_TTL),
                    Some(0),
                    Instant::now(),
                );
                if network.commands.send(Cmd::Found { peer, addrs: vec![addr] }).await.is_err() {
                    return;
                }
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

impl Network {
    /// Like [`Network::add_addr`], but first resolves a `/dnsaddr` address that has no peer id. In that case, adds all
    /// resolved addresses and returns the peer of the last one.
    pub async fn import_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        if !addrs::is_dnsaddr(addr) || addrs::split_peer(addr).is_some() {
            return self.add_addr(addr);
        }
        let mut last = None;
        for resolved in resolve(addr).await {
            last = self.add_addr(&resolved).ok().or(last);
        }
        last.ok_or_else(|| Error::Unresolved { addr: addr.clone() })
    }
}

/// Resolves the DNS names in an address. Returns the addresses that were found before the timeout.
pub async fn resolve(name: &Multiaddr) -> Vec<Multiaddr> {
    let recorder = RecordingTransport::default();
    let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
    if let Ok(dial) = with_resolver(recorder.clone()).dial(name.clone(), options) {
        // The dial always fails or times out, because the stub transport only records addresses.
        let _ = tokio::time::timeout(TIMEOUT, dial).await;
    }
    std::mem::take(&mut *recorder.addrs.lock())
}

/// A stub transport that records the addresses it is asked to dial. Each dial holds the lock briefly.
#[derive(Debug, Clone, Default)]
struct RecordingTransport {
    addrs: Arc<Mutex<Vec<Multiaddr>>>,
}

impl Transport for RecordingTransport {
    type Output = Infallible;
    type Error = std::io::Error;
    type ListenerUpgrade = Ready<Result<Infallible, Self::Error>>;
    type Dial = Ready<Result<Infallible, Self::Error>>;

    fn listen_on(&mut self, _: ListenerId, addr: Multiaddr) -> Result<(), TransportError<Self::Error>> {
        Err(TransportError::MultiaddrNotSupported(addr))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, addr: Multiaddr, _: DialOpts) -> Result<Self::Dial, TransportError<Self::Error>> {
        let mut addrs = self.addrs.lock();
        if addrs.len() < MAX_ADDRS {
            addrs.push(addr.clone());
        }
        Err(TransportError::MultiaddrNotSupported(addr))
    }

    fn poll(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ip_address_resolves_to_itself() {
        let addr: Multiaddr = "/ip4/127.0.0.1/tcp/1".parse().unwrap();
        assert_eq!(resolve(&addr).await, [addr]);
    }

    #[tokio::test]
    async fn localhost_resolves_to_loopback() {
        let resolved = resolve(&"/dns4/localhost/tcp/1".parse().unwrap()).await;
        assert_eq!(resolved, ["/ip4/127.0.0.1/tcp/1".parse::<Multiaddr>().unwrap()]);
    }
}

//! Looks up host names with the C library, as every other program on the machine does.

use std::io;
use std::net::{Ipv4Addr, ToSocketAddrs as _};
use std::sync::Arc;

use cluster_types::Multiaddr;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::system_conf::read_system_conf;
use libp2p::multiaddr::Protocol;
use tokio::sync::{Semaphore, oneshot};
use tracing::debug;

/// Maximum number of lookups that one [`HostNames`] runs at once. Strangers can name any number of
/// hosts whose name servers do not respond.
const MAX_LOOKUPS: usize = 32;

/// Maximum number of addresses that are taken from one name.
const MAX_ADDRS: usize = 16;

/// Resolves the host names of multiaddresses. Nothing is cached, because containers get new
/// addresses at any time.
#[derive(Clone)]
pub(super) struct HostNames {
    slots: Arc<Semaphore>,
}

impl HostNames {
    pub(super) fn new() -> Self {
        let slots = Arc::new(Semaphore::new(MAX_LOOKUPS));
        Self { slots }
    }

    /// Returns `addr` with each IP address of its host in place of the name. The list is never
    /// empty. An address that starts with no name is returned as it is.
    pub(super) async fn resolve(&self, addr: Multiaddr) -> io::Result<Vec<Multiaddr>> {
        let (host, wants_v6) = match addr.iter().next() {
            Some(Protocol::Dns(host)) => (host.into_owned(), None),
            Some(Protocol::Dns4(host)) => (host.into_owned(), Some(false)),
            Some(Protocol::Dns6(host)) => (host.into_owned(), Some(true)),
            _ => return Ok(vec![addr]),
        };

        // A lookup cannot be cancelled. So it keeps its slot after the dial has ended, and takes no
        // thread that the runtime waits for when it stops.
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let (reply, found) = oneshot::channel();
        let name = host.clone();
        std::thread::Builder::new().spawn(move || {
            let _ = reply.send((name, 0).to_socket_addrs());
            drop(slot);
        })?;

        let failed =
            |cause: &dyn std::fmt::Display| io::Error::other(format!("lookup {host}: {cause}"));
        let found = found.await.map_err(|cause| failed(&cause))?;
        let resolved: Vec<Multiaddr> = found
            .map_err(|cause| failed(&cause))?
            .filter(|socket| wants_v6.is_none_or(|wants_v6| socket.is_ipv6() == wants_v6))
            .filter_map(|socket| addr.replace(0, |_| Some(socket.ip().into())))
            .take(MAX_ADDRS)
            .collect();

        if resolved.is_empty() {
            return Err(failed(&"no suitable address found"));
        }
        Ok(resolved)
    }
}

/// Returns a client of the system's name servers for TXT records, which the C library does not look
/// up. It does not load the hosts file, which has none and may be very large.
pub fn txt_resolver() -> Result<TokioResolver, NetError> {
    let (config, mut options) = read_system_conf().unwrap_or_else(|cause| {
        // The C library and Go then ask a server on this machine.
        debug!(target: "swarm2", "no name server is configured: {cause}");
        let local = NameServerConfig::udp_and_tcp(Ipv4Addr::LOCALHOST.into());
        let config = ResolverConfig::from_parts(None, Vec::new(), vec![local]);
        (config, ResolverOpts::default())
    });
    options.use_hosts_file = ResolveHosts::Never;

    TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
        .with_options(options)
        .build()
}

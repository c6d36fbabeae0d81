//! Chooses the node's listen addresses. If another program such as Kubo uses a configured port, the
//! swarm and the gateway move to the next free port and log it. The RPC and the listener for sites
//! fail instead, because their clients have the configured address.

use cluster_http::Error as HttpError;
use cluster_http::listen::Listener;
use cluster_types::Multiaddr;
use net::ports;
use tracing::info;

use crate::error::Error;

/// Maximum number of attempts to bind the gateway to a free port. An attempt can fail if another
/// program takes the chosen port first.
const MAX_BIND_ATTEMPTS: usize = 20;

/// Returns the swarm's listen addresses, with ports that are in use replaced by free ports.
pub(crate) fn swarm(configured: &[Multiaddr]) -> Vec<Multiaddr> {
    let Some(free) = ports::moved(configured) else {
        return configured.to_vec();
    };
    log_moved_ports("swarm", configured, &free);
    free
}

/// Binds the gateway's listeners, falling back to free ports.
pub(crate) async fn gateways(configured: &[Multiaddr]) -> Result<Vec<Listener>, Error> {
    let mut listeners = Vec::new();
    for addr in configured {
        listeners.push(gateway(addr).await?);
    }
    Ok(listeners)
}

async fn gateway(configured: &Multiaddr) -> Result<Listener, Error> {
    let mut addr = configured.clone();
    for _ in 0..MAX_BIND_ATTEMPTS {
        match Listener::bind(&addr).await {
            Err(HttpError::Bind { source, .. })
                if source.kind() == std::io::ErrorKind::AddrInUse =>
            {
                let Some(free) = ports::moved(std::slice::from_ref(&addr)) else {
                    continue;
                };
                addr = free.into_iter().next().unwrap_or(addr);
            }
            bound => {
                let listener = bound.map_err(Error::start)?;
                if addr != *configured {
                    log_moved_ports(
                        "gateway",
                        std::slice::from_ref(configured),
                        &[listener.local_addr()],
                    );
                }
                return Ok(listener);
            }
        }
    }

    Err(Error::Start(format!("{configured}: there is no free port")))
}

/// Binds listeners at exactly the configured addresses.
pub(crate) async fn exactly(configured: &[Multiaddr]) -> Result<Vec<Listener>, Error> {
    let mut listeners = Vec::new();
    for addr in configured {
        let listener = Listener::bind(addr).await;
        listeners.push(listener.map_err(Error::start)?);
    }
    Ok(listeners)
}

fn log_moved_ports(what: &str, configured: &[Multiaddr], bound: &[Multiaddr]) {
    for (old, new) in configured.iter().zip(bound).filter(|(old, new)| old != new) {
        info!(
            target: "node",
            "another program listens on {old}: the {what} of the embedded IPFS node takes {new} \
             (ipfs_connector.embedded.{what}_listen_multiaddress)"
        );
    }
}

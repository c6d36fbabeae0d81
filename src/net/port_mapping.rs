//! Asks the router to forward a port to each listener, by UPnP, and reports the public addresses.
//!
//! Every round repeats all requests. That renews the leases, and notices a router that has
//! restarted or has a new address. libp2p's implementation does not fit: it asks only for the same
//! outside port, and searches for the router once.

mod router;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::Multiaddr;
use cluster_types::backoff::Policy;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::router::{Listener, Router, RouterError};
use crate::addrs::{self, Reach};
use crate::{Cmd, Network, ports};

/// The pauses between two rounds. They start short, because the router may be starting too.
const ROUND_BACKOFF: Policy = Policy::new(Duration::from_secs(5), Duration::from_secs(60));

/// Timeout of the requests of one round.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a peer that stops waits for the router to close its ports.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
struct PortMapper {
    router: Option<Router>,
    /// The outside port of each listener.
    ports: BTreeMap<Listener, u16>,
}

/// Keeps the ports forwarded until `stop`, and then gives them back.
pub(super) async fn run(network: Network, stop: CancellationToken) {
    let mut mapper = PortMapper::default();
    stop.run_until_cancelled(mapper.keep_mapped(&network)).await;

    if let Some(router) = &mapper.router {
        let releases = mapper
            .ports
            .iter()
            .map(|(listener, port)| router.release(*listener, *port));
        let _ = timeout(RELEASE_TIMEOUT, futures::future::join_all(releases)).await;
    }
}

impl PortMapper {
    async fn keep_mapped(&mut self, network: &Network) {
        let mut backoff = ROUND_BACKOFF.start();
        loop {
            let sockets = network.sockets();
            let outcome = timeout(ROUND_TIMEOUT, self.round(&sockets)).await;
            let public = match outcome.unwrap_or(Err(RouterError::Timeout)) {
                Ok(public) => public,
                Err(cause) => {
                    debug!(target: "nat", "no port is forwarded: {cause}");
                    // A restarted router often responds at another port, so search at once.
                    if self.router.take().is_some() {
                        backoff.reset();
                        continue;
                    }
                    BTreeSet::new()
                }
            };

            if network.commands.send(Cmd::Mapped(public)).await.is_err() {
                return;
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Returns the public addresses at which the router now forwards to `sockets`.
    async fn round(&mut self, sockets: &[Multiaddr]) -> Result<BTreeSet<Multiaddr>, RouterError> {
        if !sockets.iter().any(|addr| Listener::of(addr).is_some()) {
            return Ok(BTreeSet::new());
        }

        // A new router is kept only once it has worked.
        let router = match &self.router {
            Some(known) => known.clone(),
            None => Router::search().await?,
        };
        let public = self.map_all(&router, sockets).await?;
        self.router = Some(router);
        Ok(public)
    }

    async fn map_all(
        &mut self,
        router: &Router,
        sockets: &[Multiaddr],
    ) -> Result<BTreeSet<Multiaddr>, RouterError> {
        let mut public = BTreeSet::new();
        let outside_ip = router.outside_ip().await?;
        if outside_ip.is_unspecified() || addrs::reach(outside_ip) != Reach::World {
            debug!(target: "nat", "the router's address {outside_ip} is not public");
            return Ok(public);
        }

        let own_ip = router.own_ip()?;
        self.ports
            .retain(|listener, _| listener.socket.ip() == own_ip);
        for addr in sockets
            .iter()
            .filter(|addr| addrs::ip(addr) == Some(own_ip))
        {
            let Some(listener) = Listener::of(addr) else {
                continue;
            };

            let last_port = self.ports.get(&listener).copied();
            if let Some(port) = router.map(listener, last_port).await? {
                self.ports.insert(listener, port);
                public.extend(ports::with_port(addr, port).replace(0, |_| Some(outside_ip.into())));
            } else {
                self.ports.remove(&listener);
            }
        }
        Ok(public)
    }
}

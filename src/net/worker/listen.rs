//! Binds the listen addresses and maintains the announced addresses.

use std::collections::HashSet;
use std::net::Ipv6Addr;
use std::time::{Duration, Instant};

use cluster_types::Multiaddr;
use futures::{FutureExt as _, StreamExt as _};
use libp2p::core::transport::ListenerId;
use libp2p::swarm::SwarmEvent;
use tracing::{debug, error, info, warn};

use super::{Worker, udp_buffers};
use crate::peerstore::RECENT_TTL;
use crate::ports::{check_free, port};
use crate::{Error, SwarmOptions, addrs};

/// Timeout for all listeners to report their first address.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of announced addresses that other peers have observed.
const MAX_OBSERVED: usize = 8;

/// Number of addresses that libp2p sends in identify. Beyond it, libp2p would drop the oldest.
const MAX_IDENTIFY_ADDRS: usize = 20;

impl Worker {
    /// Binds all listen addresses and waits until each listener has reported an address.
    pub(crate) async fn listen(&mut self) -> Result<(), Error> {
        let configured = self.config.listen.clone();
        let usable = self.usable_listen_addrs(&configured)?;
        // Check that all ports are free before binding any, or our own listeners would make a port
        // look taken.
        for addr in &usable {
            check_free(addr)?;
        }

        let listeners = self.bind(&usable);
        // The embedded node may have no listen address. It then serves blocks over its outbound
        // connections.
        let is_dial_only = configured.is_empty() && self.has_contacts;
        if listeners.is_empty() && !is_dial_only {
            let addrs: Vec<String> = configured.iter().map(ToString::to_string).collect();
            return Err(Error::NoListenAddress {
                addrs: addrs.join(", "),
            });
        }
        self.wait_for_addrs(listeners).await?;

        let quic_ports: Vec<u16> = self
            .listening
            .iter()
            .filter(|addr| addrs::is_quic(addr))
            .filter_map(port)
            .collect();
        if !quic_ports.is_empty() {
            udp_buffers::enlarge(&quic_ports);
        }
        Ok(())
    }

    /// Returns the addresses whose transport this swarm has. Another address is an error, unless
    /// it is safe to skip.
    fn usable_listen_addrs<'a>(
        &self,
        configured: &'a [Multiaddr],
    ) -> Result<Vec<&'a Multiaddr>, Error> {
        let mut usable = Vec::new();
        for addr in configured {
            match addrs::listen_kind(addr)? {
                addrs::Listen::Tcp => usable.push(addr),
                addrs::Listen::SecureWebSocket if self.config.options.certificate.is_some() => {
                    usable.push(addr);
                }
                addrs::Listen::SecureWebSocket if self.has_contacts => {
                    let reason = "a secure WebSocket needs ssl_cert_file and ssl_key_file in \
                        ipfs_connector.network";
                    return Err(Error::Listen {
                        addr: addr.clone(),
                        reason: reason.to_owned(),
                    });
                }
                addrs::Listen::SecureWebSocket => {
                    return Err(Error::UnsupportedListenAddress { addr: addr.clone() });
                }
                addrs::Listen::Quic if self.config.has_quic => usable.push(addr),
                addrs::Listen::Quic if self.has_contacts => {
                    warn!(target: "node", "not listening on {addr}: private networks have no QUIC");
                }
                // Log at debug level only: the default configuration lists this unused address for
                // compatibility with Go.
                addrs::Listen::Ignored => debug!(target: "cluster", "not listening on {addr}"),
                addrs::Listen::Quic => {
                    warn!(target: "cluster", "not listening on {addr}: only TCP is supported");
                }
            }
        }
        Ok(usable)
    }

    /// Starts a listener for each address. A failure on one address is only logged, so that a
    /// machine without IPv6 can still listen on IPv4.
    fn bind(&mut self, usable: &[&Multiaddr]) -> HashSet<ListenerId> {
        let mut listeners = HashSet::new();
        for &addr in usable {
            let is_any_ipv6 = addrs::ip(addr) == Some(Ipv6Addr::UNSPECIFIED.into());
            match self.swarm.listen_on(addr.clone()) {
                Ok(id) => {
                    listeners.insert(id);
                    if addrs::is_quic(addr) {
                        self.quic_listeners.insert(id);
                    }
                }
                Err(e) if self.has_contacts && is_any_ipv6 => {
                    info!(
                        target: "node",
                        routine = true,
                        "not listening on {addr}, because IPv6 is unavailable: {e}"
                    );
                }
                Err(e) => error!(target: "cluster", "cannot listen on {addr}: {e}"),
            }
        }
        listeners
    }

    /// Handles the swarm's events until each of the `waiting` listeners has reported an address, or
    /// the timeout has passed.
    async fn wait_for_addrs(&mut self, mut waiting: HashSet<ListenerId>) -> Result<(), Error> {
        let deadline = tokio::time::Instant::now() + LISTEN_TIMEOUT;
        while !waiting.is_empty() {
            let Ok(event) = tokio::time::timeout_at(deadline, self.swarm.select_next_some()).await
            else {
                break;
            };

            match &event {
                SwarmEvent::NewListenAddr { listener_id, .. } => {
                    waiting.remove(listener_id);
                }
                SwarmEvent::ListenerClosed {
                    listener_id,
                    addresses,
                    reason: Err(e),
                } if waiting.contains(listener_id) => {
                    let addr = addresses
                        .first()
                        .or(self.config.listen.first())
                        .cloned()
                        .unwrap_or_else(Multiaddr::empty);
                    return Err(Error::Listen {
                        addr,
                        reason: e.to_string(),
                    });
                }
                _ => {}
            }
            self.on_swarm_event(event);
        }

        // A wildcard listener reports one address per interface. Handle those that are already
        // queued.
        while let Some(event) = self.swarm.select_next_some().now_or_never() {
            self.on_swarm_event(event);
        }
        Ok(())
    }

    /// Announces the address at which another peer sees this one, such as a container's published
    /// port.
    pub(super) fn on_observed(&mut self, observed: &Multiaddr, is_dialled: bool, now: Instant) {
        for addr in addrs::from_observation(observed, is_dialled, &self.listening) {
            self.observed.insert(addr, now);
        }

        while self.observed.len() > MAX_OBSERVED
            && let Some(oldest) = self
                .observed
                .iter()
                .min_by_key(|(_, at)| **at)
                .map(|(addr, _)| addr.clone())
        {
            self.observed.remove(&oldest);
        }
        self.observed
            .retain(|_, at| now.duration_since(*at) < RECENT_TTL);

        self.announce();
    }

    /// Recomputes the addresses that are announced to other peers and shown by `id`.
    pub(super) fn announce(&mut self) {
        let detected = self
            .listening
            .iter()
            .chain(&self.reach.confirmed)
            .chain(&self.reach.mapped)
            .chain(&self.reach.tested)
            .chain(self.reach.relayed_addrs())
            .chain(self.observed.keys());
        let SwarmOptions {
            announce,
            append_announce,
            no_announce,
            ..
        } = &self.config.options;

        let mut announced = addrs::announced(detected, announce, no_announce);
        announced.retain(|addr| !append_announce.contains(addr));
        announced.extend_from_slice(append_announce);

        let configured_first = append_announce.iter().chain(&announced).cloned();
        let in_identify = addrs::most_useful(configured_first, MAX_IDENTIFY_ADDRS);
        let expired: Vec<Multiaddr> = self
            .swarm
            .external_addresses()
            .filter(|addr| !in_identify.contains(addr))
            .cloned()
            .collect();
        for addr in &expired {
            self.swarm.remove_external_address(addr);
        }
        for addr in in_identify {
            // An address that libp2p has added by itself may have displaced any of these.
            if !expired.is_empty() || !self.swarm.external_addresses().any(|known| *known == addr) {
                self.swarm.add_external_address(addr);
            }
        }

        self.shared.listening.write().clone_from(&self.listening);
        let is_changed = *self.shared.announced.read() != announced;
        if is_changed {
            *self.shared.announced.write() = announced;
            // Go drops pushes from one subnet beyond a burst of ten. A start causes only a few, and
            // provider records carry the addresses too.
            let peers: Vec<_> = self.swarm.connected_peers().copied().collect();
            self.swarm.behaviour_mut().identify.push(peers);
        }
    }
}

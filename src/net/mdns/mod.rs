//! Peer discovery on the local network through multicast DNS.
//!
//! ```text
//!   224.0.0.251:5353, ff02::fb ──packets──▶ run ──Cmd::Found──▶ swarm
//!             ▲                              │
//!             └──── queries, responses ◀─────┘
//! ```
//!
//! Cluster peers and IPFS peers use different mDNS service names. libp2p's implementation supports
//! only the IPFS name, so this module implements both. If the mDNS port cannot be opened, discovery
//! stops with a warning and the peer continues without it.

mod packet;

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Multiaddr, PeerId};
use rand::RngExt as _;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use self::packet::Packet;
pub(super) use self::packet::Service;
use super::{Cmd, Shared, addrs};

const PORT: u16 = 5353;

const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);

const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);

/// Interval between the first two mDNS queries. Each later interval is about twice the previous
/// one.
const FIRST_QUERY_INTERVAL: Duration = Duration::from_secs(4);

/// Maximum interval between mDNS queries.
const MAX_QUERY_INTERVAL: Duration = Duration::from_secs(60);

/// Minimum interval between mDNS responses. A response is multicast, so one serves all querying
/// peers.
const MIN_RESPONSE_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum size of an mDNS packet, according to RFC 6762.
const MAX_PACKET_BYTES: usize = 9000;

/// The file in which Linux lists the IPv6 addresses and indexes of network interfaces. Other
/// systems lack it, so they use mDNS over IPv4 only.
const INTERFACES_V6: &str = "/proc/net/if_inet6";

/// The mDNS task, which queries for other peers and responds to their queries.
pub(super) struct Mdns {
    service: Service,
    local_peer: PeerId,
    shared: Arc<Shared>,
    found: mpsc::Sender<Cmd>,
    /// The service instance name, chosen randomly at each start.
    instance: String,
    v4: Option<UdpSocket>,
    v6: Option<UdpSocket>,
    joined_v4: HashSet<Ipv4Addr>,
    joined_v6: HashSet<u32>,
    responded_at: Option<Instant>,
}

impl Mdns {
    /// Creates the discovery task without opening any socket.
    pub(super) fn new(
        service: Service,
        local_peer: PeerId,
        shared: Arc<Shared>,
        found: mpsc::Sender<Cmd>,
    ) -> Self {
        Self {
            service,
            local_peer,
            shared,
            found,
            instance: instance(),
            v4: None,
            v6: None,
            joined_v4: HashSet::new(),
            joined_v6: HashSet::new(),
            responded_at: None,
        }
    }

    /// Sends queries and handles packets until `stop` is cancelled.
    pub(super) async fn run(mut self, stop: CancellationToken) {
        match (socket(Domain::IPV4), socket(Domain::IPV6)) {
            (Err(e), Err(_)) => {
                warn!(target: "cluster", "mDNS discovery is off: cannot open port {PORT}: {e}");
                return;
            }
            (v4, v6) => {
                self.v4 = v4.ok();
                self.v6 = v6.ok();
            }
        }

        self.join();
        if self.joined_v4.is_empty() && self.joined_v6.is_empty() {
            warn!(
                target: "cluster",
                "no interface takes part in multicast yet: mDNS discovery finds nobody"
            );
        }

        let mut from_v4 = vec![0; MAX_PACKET_BYTES];
        let mut from_v6 = vec![0; MAX_PACKET_BYTES];
        let mut pause = FIRST_QUERY_INTERVAL;
        let ask = tokio::time::sleep(Duration::ZERO);
        tokio::pin!(ask);
        self.send_response().await;

        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = &mut ask => {
                    self.join();
                    self.send(&packet::encode_query(self.service)).await;
                    ask.as_mut().reset(Instant::now() + pause);
                    pause = next_query_interval(pause);
                }
                received = receive(self.v4.as_ref(), &mut from_v4) => {
                    self.on_packet(received, &from_v4).await;
                }
                received = receive(self.v6.as_ref(), &mut from_v6) => {
                    self.on_packet(received, &from_v6).await;
                }
            }
        }
    }

    async fn on_packet(&mut self, received: io::Result<usize>, buffer: &[u8]) {
        let n_bytes = match received {
            Ok(n_bytes) => n_bytes,
            Err(e) => {
                debug!(target: "mdns", "cannot receive: {e}");
                // The interface may have been removed. Sleep to avoid a busy loop on repeated
                // errors.
                return tokio::time::sleep(MIN_RESPONSE_INTERVAL).await;
            }
        };

        match packet::decode(self.service, &buffer[..n_bytes]) {
            Packet::Question => self.send_response().await,
            Packet::Peers(found) => {
                for (peer, addrs) in found {
                    if peer != self.local_peer {
                        debug!(target: "mdns", %peer, ?addrs, "found a peer");
                        // If the command queue is full, a later response reports the peer again.
                        let _ = self.found.try_send(Cmd::Found { peer, addrs });
                    }
                }
            }
            Packet::Other => {}
        }
    }

    async fn send_response(&mut self) {
        let now = Instant::now();
        let has_just_responded = self
            .responded_at
            .is_some_and(|at| now.duration_since(at) < MIN_RESPONSE_INTERVAL);
        if has_just_responded {
            return;
        }

        self.responded_at = Some(now);
        match packet::encode_response(
            self.service,
            &self.instance,
            &self.local_peer,
            &self.listening(),
        ) {
            Some(answer) => self.send(&answer).await,
            None => debug!(target: "mdns", "no address to answer with"),
        }
    }

    fn listening(&self) -> Vec<Multiaddr> {
        let listening = self.shared.listening.read();
        listening.iter().cloned().collect()
    }

    /// Joins the multicast group on each IPv4 listen address and each IPv6 interface, except for
    /// loopback.
    fn join(&mut self) {
        for ip in self.listening().iter().filter_map(addrs::ip) {
            if let (IpAddr::V4(ip), Some(socket)) = (ip, &self.v4)
                && !ip.is_loopback()
                && !self.joined_v4.contains(&ip)
                && socket.join_multicast_v4(GROUP_V4, ip).is_ok()
            {
                self.joined_v4.insert(ip);
            }
        }

        let Some(socket) = &self.v6 else { return };
        let text = std::fs::read_to_string(INTERFACES_V6).unwrap_or_default();
        for index in interfaces_v6(&text) {
            if !self.joined_v6.contains(&index)
                && socket.join_multicast_v6(&GROUP_V6, index).is_ok()
            {
                self.joined_v6.insert(index);
            }
        }
    }

    /// Sends a packet on every joined interface. Failures are logged at debug level only, because
    /// queries are repeated.
    async fn send(&self, packet: &[u8]) {
        if let Some(socket) = &self.v4 {
            for ip in &self.joined_v4 {
                if let Err(e) = send_v4(socket, ip, packet).await {
                    debug!(target: "mdns", %ip, "cannot send: {e}");
                }
            }
        }

        if let Some(socket) = &self.v6 {
            for index in &self.joined_v6 {
                if let Err(e) = send_v6(socket, *index, packet).await {
                    debug!(target: "mdns", index, "cannot send: {e}");
                }
            }
        }
    }
}

/// Returns the interval that follows `previous`. The factor itself is random and compounds, so the
/// shared backoff cannot produce these intervals.
fn next_query_interval(previous: Duration) -> Duration {
    let factor = rand::rng().random_range(1.5..2.5);
    previous.mul_f64(factor).min(MAX_QUERY_INTERVAL)
}

async fn send_v4(socket: &UdpSocket, interface: &Ipv4Addr, packet: &[u8]) -> io::Result<usize> {
    SockRef::from(socket).set_multicast_if_v4(interface)?;
    socket
        .send_to(packet, SocketAddr::from((GROUP_V4, PORT)))
        .await
}

async fn send_v6(socket: &UdpSocket, interface: u32, packet: &[u8]) -> io::Result<usize> {
    SockRef::from(socket).set_multicast_if_v6(interface)?;
    socket
        .send_to(packet, SocketAddr::from((GROUP_V6, PORT)))
        .await
}

/// Opens a socket on the mDNS port, shared with the other mDNS responders on this machine.
fn socket(domain: Domain) -> io::Result<UdpSocket> {
    let socket = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;

    let ip: IpAddr = if domain == Domain::IPV4 {
        socket.set_multicast_loop_v4(true)?;
        socket.set_multicast_ttl_v4(255)?;
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        socket.set_only_v6(true)?;
        socket.set_multicast_loop_v6(true)?;
        socket.set_multicast_hops_v6(255)?;
        Ipv6Addr::UNSPECIFIED.into()
    };

    socket.bind(&SocketAddr::new(ip, PORT).into())?;
    UdpSocket::from_std(socket.into())
}

async fn receive(socket: Option<&UdpSocket>, buffer: &mut [u8]) -> io::Result<usize> {
    match socket {
        Some(socket) => socket.recv(buffer).await,
        None => std::future::pending().await,
    }
}

/// Parses [`INTERFACES_V6`] and returns the indexes of the interfaces that have a non-loopback IPv6
/// address.
fn interfaces_v6(text: &str) -> HashSet<u32> {
    let number = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let addr = u128::from_str_radix(fields.next()?, 16).ok()?;
        let index = u32::from_str_radix(fields.next()?, 16).ok()?;
        (!Ipv6Addr::from(addr).is_loopback()).then_some(index)
    };
    text.lines().filter_map(number).collect()
}

/// Returns a random service instance name of 32 to 63 letters and digits.
fn instance() -> String {
    const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    let mut rng = rand::rng();
    let length = rng.random_range(32..64);
    (0..length)
        .map(|_| char::from(LETTERS[rng.random_range(0..LETTERS.len())]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_list_excludes_loopback() {
        let text = "fe8000000000000000fc00fffe000001 04 40 20 80     eth0\n\
                    fd000000000000000000000000000002 0a 40 00 82     eth1\n\
                    00000000000000000000000000000001 01 80 10 80       lo\nnonsense\n";
        assert_eq!(interfaces_v6(text), HashSet::from([4, 10]));
    }

    #[test]
    fn instance_names_fit_in_dns_label() {
        for _ in 0..100 {
            let name = instance();
            assert!(
                (32..64).contains(&name.len())
                    && name.bytes().all(|byte| byte.is_ascii_alphanumeric())
            );
        }
    }
}

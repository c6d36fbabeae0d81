//! Detects listen ports that are in use and finds free replacements.

mod turn;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

use cluster_types::Multiaddr;
use libp2p::multiaddr::Protocol;

pub use self::turn::Turn;
use super::Error;

/// How many of the next higher ports to try if a port is in use. Trying them in order picks the
/// same port after a restart.
const NEARBY: u16 = 100;

/// Returns an error if another process listens on `addr`. libp2p binds with `SO_REUSEPORT`, so two
/// peers on one port would silently share its connections. This check binds without that option.
pub fn check_free(addr: &Multiaddr) -> Result<(), Error> {
    let mut parts = addr.iter();
    let ip: IpAddr = match parts.next() {
        Some(Protocol::Ip4(ip)) => ip.into(),
        Some(Protocol::Ip6(ip)) => ip.into(),
        _ => return Ok(()),
    };

    let port = parts.next();
    let is_in_use = |ip: IpAddr| {
        let bound = match port {
            Some(Protocol::Tcp(port)) => TcpListener::bind(SocketAddr::new(ip, port)).map(drop),
            Some(Protocol::Udp(port)) => UdpSocket::bind(SocketAddr::new(ip, port)).map(drop),
            _ => Ok(()),
        };
        // Other errors are reported later, by the real listener.
        bound.is_err_and(|e| e.kind() == io::ErrorKind::AddrInUse)
    };

    // Unlike the real listener, a test socket on `::` also binds the IPv4 port. If the port is in
    // use on IPv4, the conflict says nothing about IPv6 and is ignored.
    let is_both = ip == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    if is_in_use(ip) && !(is_both && is_in_use(Ipv4Addr::UNSPECIFIED.into())) {
        return Err(Error::AddressInUse { addr: addr.clone() });
    }
    Ok(())
}

/// Returns `addrs` with each port that is in use replaced by a free port. Addresses that shared a
/// port still share one. Returns `None` if no port is in use.
pub fn moved(addrs: &[Multiaddr]) -> Option<Vec<Multiaddr>> {
    let mut free = addrs.to_vec();
    let mut is_moved = false;
    for addr in addrs {
        // Skip an address whose port was already replaced, because an earlier address had the same
        // port.
        let Some(old) = port(addr).filter(|port| *port != 0 && free.contains(addr)) else {
            continue;
        };
        if check_free(addr).is_ok() {
            continue;
        }

        let new = nearby_port(&free, old).unwrap_or(0);
        for addr in free.iter_mut().filter(|addr| port(addr) == Some(old)) {
            *addr = with_port(addr, new);
        }
        is_moved = true;
    }
    is_moved.then_some(free)
}

/// Returns the first port above `old` that none of `addrs` has, and that is free for all of them
/// that have `old`.
fn nearby_port(addrs: &[Multiaddr], old: u16) -> Option<u16> {
    let mut nearby = (1..=NEARBY).filter_map(|step| old.checked_add(step));
    nearby.find(|new| {
        let is_own = addrs.iter().any(|addr| port(addr) == Some(*new));
        let mut moving = addrs.iter().filter(|addr| port(addr) == Some(old));
        !is_own && moving.all(|addr| check_free(&with_port(addr, *new)).is_ok())
    })
}

/// Returns the TCP or UDP port of an address.
pub fn port(addr: &Multiaddr) -> Option<u16> {
    addr.iter().find_map(|part| match part {
        Protocol::Tcp(port) | Protocol::Udp(port) => Some(port),
        _ => None,
    })
}

pub(super) fn with_port(addr: &Multiaddr, new: u16) -> Multiaddr {
    let parts = addr.iter().map(|part| match part {
        Protocol::Tcp(_) => Protocol::Tcp(new),
        Protocol::Udp(_) => Protocol::Udp(new),
        part => part,
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addrs(texts: &[String]) -> Vec<Multiaddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn port_in_use_is_replaced_in_all_addresses() {
        let other = UdpSocket::bind("127.0.0.1:0").unwrap();
        let in_use = other.local_addr().unwrap().port();
        let own = addrs(&[
            format!("/ip4/127.0.0.1/tcp/{in_use}"),
            "/ip4/127.0.0.1/tcp/0".into(),
            format!("/ip4/127.0.0.1/udp/{in_use}/quic-v1"),
        ]);
        let free = moved(&own).unwrap();
        let new = port(&free[0]).unwrap();
        assert_ne!(new, in_use);
        assert_eq!(
            free,
            addrs(&[
                format!("/ip4/127.0.0.1/tcp/{new}"),
                "/ip4/127.0.0.1/tcp/0".into(),
                format!("/ip4/127.0.0.1/udp/{new}/quic-v1"),
            ])
        );
        // The released port could be taken by another process at once, so port 0 stands for a free
        // one.
        assert_eq!(moved(&own[1..2]), None);
    }

    #[test]
    fn addresses_on_different_ports_stay_on_different_ports() {
        let (first, second) = loop {
            // Bind two consecutive ports.
            let first = TcpListener::bind("127.0.0.1:0").unwrap();
            let next = first.local_addr().unwrap().port().checked_add(1);
            if let Some(second) = next.and_then(|port| TcpListener::bind(("127.0.0.1", port)).ok())
            {
                break (first, second);
            }
        };
        let port_of = |socket: &TcpListener| socket.local_addr().unwrap().port();
        let own =
            [port_of(&first), port_of(&second)].map(|port| format!("/ip4/127.0.0.1/tcp/{port}"));
        let free = moved(&addrs(&own)).unwrap();
        assert_ne!(free[0], free[1]);
        assert!(free.iter().all(|addr| check_free(addr).is_ok()), "{free:?}");
    }
}

//! Selects the addresses to listen on, to announce and to store. Go: `clusterhost.go`,
//! `makeAddrsFactory`.

mod auto_tls;
mod guessed;
mod selection;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use cluster_types::{Multiaddr, PeerId};
use libp2p::multiaddr::Protocol;

pub(super) use self::auto_tls::{repeats_tcp_port, resolve_auto_tls};
pub use self::guessed::guessed_addresses;
pub use self::selection::most_useful;
use super::Error;

/// Top-level domains that are reserved for private networks or commonly used in them.
const PRIVATE_DOMAINS: [&str; 8] = [
    "localhost",
    "local",
    "localdomain",
    "internal",
    "lan",
    "home",
    "arpa",
    "svc",
];

/// The transport of a configured listen address.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Listen {
    /// TCP, or WebSocket over TCP.
    Tcp,
    /// WebSocket over TLS, which needs a certificate.
    SecureWebSocket,
    /// QUIC. Like the Go implementation, the cluster's swarm accepts such an address but does not
    /// listen on it.
    Quic,
    /// Unsupported UDP transports: draft versions of QUIC, and protocols on top of QUIC.
    Ignored,
}

/// Classifies a configured listen address. Returns an error if the address is neither usable nor
/// safe to ignore.
pub(super) fn listen_kind(addr: &Multiaddr) -> Result<Listen, Error> {
    let mut is_tcp = false;
    for part in addr {
        match part {
            Protocol::Udp(_) if is_quic(addr) => return Ok(Listen::Quic),
            Protocol::Udp(_) => return Ok(Listen::Ignored),
            Protocol::Tcp(_) => is_tcp = true,
            Protocol::Ip4(_) | Protocol::Ip6(_) | Protocol::Ip6zone(_) => {}
            Protocol::P2p(_) | Protocol::Ws(_) if is_tcp => {}
            Protocol::Tls | Protocol::Wss(_) if is_tcp && is_websocket(addr) => {
                return Ok(Listen::SecureWebSocket);
            }
            _ => return Err(Error::UnsupportedListenAddress { addr: addr.clone() }),
        }
    }

    if is_tcp {
        Ok(Listen::Tcp)
    } else {
        Err(Error::UnsupportedListenAddress { addr: addr.clone() })
    }
}

/// Whether the address is plain QUIC v1, with no protocol such as WebTransport on top.
pub(super) fn is_quic(addr: &Multiaddr) -> bool {
    let mut above = addr
        .iter()
        .skip_while(|part| !matches!(part, Protocol::Udp(_)))
        .skip(1);
    matches!(
        (above.next(), above.next()),
        (Some(Protocol::QuicV1), None | Some(Protocol::P2p(_)))
    )
}

/// Returns the addresses to announce to other peers, sorted by their bytes as in the Go
/// implementation.
///
/// The result is `announce` or, if `announce` is empty, the listen addresses. `no_announce` holds
/// addresses and masks (such as `/ip4/10.0.0.0/ipcidr/8`) to exclude.
pub fn announced<'a>(
    listening: impl Iterator<Item = &'a Multiaddr>,
    announce: &[Multiaddr],
    no_announce: &[Multiaddr],
) -> Vec<Multiaddr> {
    let mut addrs: Vec<Multiaddr> = if announce.is_empty() {
        listening
            .filter(|addr| !is_link_local(addr))
            .cloned()
            .collect()
    } else {
        announce.to_vec()
    };

    addrs.retain(|addr| {
        !no_announce
            .iter()
            .any(|rule| rule == addr || is_masked(addr, rule))
    });
    addrs.sort_by(|a, b| a.as_ref().cmp(b.as_ref()));
    addrs.dedup();
    addrs
}

/// Returns the addresses to announce because another peer sees this one at `observed`. There are
/// none unless a NAT is in between. If this peer has dialled, the observed port is only a source
/// port, so the listening ports replace it.
pub(super) fn from_observation(
    observed: &Multiaddr,
    is_dialled: bool,
    listening: &BTreeSet<Multiaddr>,
) -> Vec<Multiaddr> {
    let observed = without_peer_id(observed);

    let is_foreign =
        |seen: &IpAddr| !seen.is_loopback() && listening.iter().all(|own| ip(own) != Some(*seen));
    let Some(seen) = ip(&observed).filter(is_foreign) else {
        return Vec::new();
    };

    if !is_dialled {
        return vec![observed];
    }

    listeners_at(seen, listening).collect()
}

/// Returns the listen addresses of the IP version of `ip`, with `ip` in place of their own address.
/// Listeners on a loopback address are left out.
pub(super) fn listeners_at<'a>(
    ip: IpAddr,
    listening: impl IntoIterator<Item = &'a Multiaddr>,
) -> impl Iterator<Item = Multiaddr> {
    let is_exposed = move |own: IpAddr| own.is_ipv4() == ip.is_ipv4() && !own.is_loopback();
    listening
        .into_iter()
        .filter(move |own| self::ip(own).is_some_and(is_exposed))
        .filter_map(move |own| own.replace(0, |_| Some(ip.into())))
}

/// Returns the distinct observations, the most frequent first.
pub(super) fn by_frequency<T: Ord>(items: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
    let mut counts: BTreeMap<T, usize> = BTreeMap::new();
    for item in items {
        *counts.entry(item).or_default() += 1;
    }

    let mut counts: Vec<(T, usize)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, n)| Reverse(*n));
    counts.into_iter().map(|(item, _)| item)
}

/// Splits an address that ends in `/p2p/<id>` into the peer id and the transport address.
pub fn split_peer(addr: &Multiaddr) -> Option<(PeerId, Multiaddr)> {
    let mut addr = addr.clone();
    match addr.pop() {
        Some(Protocol::P2p(peer)) => Some((peer, addr)),
        _ => None,
    }
}

/// Strips the `/p2p/<id>` suffix from an address, if it has one.
pub(super) fn without_peer_id(addr: &Multiaddr) -> Multiaddr {
    split_peer(addr).map_or_else(|| addr.clone(), |(_, addr)| addr)
}

/// Strips the `/p2p/<id>` suffix from an address that `peer` claims. Returns `None` if the id is
/// another peer's.
pub(super) fn claimed_by(peer: &PeerId, addr: &Multiaddr) -> Option<Multiaddr> {
    match split_peer(addr) {
        Some((claimed, _)) if claimed != *peer => None,
        Some((_, addr)) => Some(addr),
        None => Some(addr.clone()),
    }
}

/// Whether the address contains a DNS name.
pub(super) fn is_dns(addr: &Multiaddr) -> bool {
    addr.iter().any(|part| {
        matches!(
            part,
            Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_)
        )
    })
}

/// Whether the address starts with `/dnsaddr`, which resolves to complete addresses with peer ids.
pub(super) fn is_dnsaddr(addr: &Multiaddr) -> bool {
    matches!(addr.iter().next(), Some(Protocol::Dnsaddr(_)))
}

/// Whether the address is that of a WebSocket, with or without TLS.
pub(super) fn is_websocket(addr: &Multiaddr) -> bool {
    addr.iter()
        .any(|part| matches!(part, Protocol::Ws(_) | Protocol::Wss(_)))
}

/// Whether the address is that of a WebSocket with TLS.
pub(super) fn is_secure_websocket(addr: &Multiaddr) -> bool {
    is_websocket(addr)
        && addr
            .iter()
            .any(|part| matches!(part, Protocol::Tls | Protocol::Wss(_)))
}

/// Whether an address has a host name or a public IP address.
pub fn is_public(addr: &Multiaddr) -> bool {
    ip(addr).is_none_or(|ip| reach(ip) == Reach::World)
}

/// Whether the address starts with a host and has no relay. An inbound relayed connection has
/// neither host nor relay.
pub(super) fn is_direct(addr: &Multiaddr) -> bool {
    (ip(addr).is_some() || is_dns(addr)) && !is_relayed(addr)
}

/// Whether the address is an IP address with a transport on which the embedded node can listen
/// without a certificate.
pub(super) fn is_plain_socket(addr: &Multiaddr) -> bool {
    ip(addr).is_some() && matches!(listen_kind(addr), Ok(Listen::Tcp | Listen::Quic))
}

/// Whether the address goes through a circuit relay.
pub fn is_relayed(addr: &Multiaddr) -> bool {
    addr.iter().any(|part| matches!(part, Protocol::P2pCircuit))
}

/// Whether an address uses a transport that the node can dial: TCP, WebSocket or plain QUIC.
pub fn is_dialable(addr: &Multiaddr) -> bool {
    let has_foreign_part = addr.protocol_stack().any(|name| {
        matches!(
            name,
            "webtransport" | "webrtc" | "webrtc-direct" | "certhash" | "quic" | "http" | "https"
        )
    });
    let has_transport = addr
        .protocol_stack()
        .any(|name| matches!(name, "tcp" | "quic-v1" | "dnsaddr"));

    has_transport && !has_foreign_part
}

/// Returns the relay of a circuit address, and the relay's own address.
pub(super) fn relay_of(addr: &Multiaddr) -> Option<(PeerId, Multiaddr)> {
    let n_parts = addr.iter().position(|part| part == Protocol::P2pCircuit)?;
    split_peer(&addr.iter().take(n_parts).collect())
}

/// Whether an address starts with a DNS name that may stand for a public IP address.
pub fn has_public_name(addr: &Multiaddr) -> bool {
    let Some(
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) | Protocol::Dnsaddr(name),
    ) = addr.iter().next()
    else {
        return false;
    };

    let Some((_, domain)) = name.trim_end_matches('.').rsplit_once('.') else {
        return false;
    };
    !PRIVATE_DOMAINS.contains(&domain.to_lowercase().as_str())
}

/// Whether an address that a peer claims is worth storing, given the remote address of its
/// connection (`seen`).
///
/// Loopback addresses are useless if the peer connected from a private network. Only public
/// addresses are useful if it connected from the internet.
pub(super) fn is_plausible(claimed: &Multiaddr, seen: &Multiaddr) -> bool {
    let Some(claimed_ip) = ip(claimed) else {
        return is_dns(claimed);
    };

    match reach_of_connection(seen) {
        Reach::Host => true,
        Reach::Site => reach(claimed_ip) != Reach::Host,
        Reach::World => reach(claimed_ip) == Reach::World,
    }
}

/// Classifies a connection by the IP address that it has reached. An inbound relayed one has none.
pub(super) fn reach_of_connection(reached: &Multiaddr) -> Reach {
    ip(reached).map_or(Reach::World, reach)
}

/// The scope in which an IP address is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// The address is reachable only from the same machine.
    Host,
    /// The address is reachable only within a private network.
    Site,
    /// The address is reachable from the internet.
    World,
}

/// Classifies an IP address as loopback, private or public.
pub(super) fn reach(ip: IpAddr) -> Reach {
    /// Whether the address is unique local (fc00::/7) or link-local (fe80::/10).
    fn is_site6(ip: Ipv6Addr) -> bool {
        ip.segments()[0] & 0xfe00 == 0xfc00 || ip.segments()[0] & 0xffc0 == 0xfe80
    }

    /// Whether the address is private, link-local, or in the carrier-grade NAT range 100.64.0.0/10.
    fn is_site4(ip: Ipv4Addr) -> bool {
        ip.is_private()
            || ip.is_link_local()
            || (ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64)
    }

    match ip.to_canonical() {
        ip if ip.is_loopback() => Reach::Host,
        IpAddr::V4(ip) if is_site4(ip) => Reach::Site,
        IpAddr::V6(ip) if is_site6(ip) => Reach::Site,
        _ => Reach::World,
    }
}

/// Returns the first IP address in a multiaddress. For a relayed address, this is the IP address of
/// the relay.
pub(super) fn ip(addr: &Multiaddr) -> Option<IpAddr> {
    ips(addr).next()
}

/// Returns all IP addresses in a multiaddress.
pub(super) fn ips(addr: &Multiaddr) -> impl Iterator<Item = IpAddr> {
    addr.iter().filter_map(|part| match part {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(ip.into()),
        _ => None,
    })
}

/// Whether the multiaddress has a loopback IP address.
pub(super) fn is_loopback(addr: &Multiaddr) -> bool {
    ip(addr).is_some_and(|ip| ip.is_loopback())
}

fn is_link_local(addr: &Multiaddr) -> bool {
    matches!(ip(addr), Some(IpAddr::V6(ip)) if ip.segments()[0] & 0xffc0 == 0xfe80)
}

/// Whether `rule` is a CIDR mask that covers `addr`.
pub(super) fn is_masked(addr: &Multiaddr, rule: &Multiaddr) -> bool {
    let mut parts = rule.iter();
    let (network, bits) = match (parts.next(), parts.next(), parts.next()) {
        (Some(Protocol::Ip4(ip)), Some(Protocol::Ipcidr(bits)), None) => (IpAddr::V4(ip), bits),
        (Some(Protocol::Ip6(ip)), Some(Protocol::Ipcidr(bits)), None) => (IpAddr::V6(ip), bits),
        _ => return false,
    };

    match (ip(addr), network) {
        (Some(IpAddr::V4(ip)), IpAddr::V4(network)) => {
            let shift = 32 - u32::from(bits.min(32));
            u32::from(ip).checked_shr(shift) == u32::from(network).checked_shr(shift)
        }
        (Some(IpAddr::V6(ip)), IpAddr::V6(network)) => {
            let shift = 128 - u32::from(bits.min(128));
            u128::from(ip).checked_shr(shift) == u128::from(network).checked_shr(shift)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addrs(list: &[&str]) -> Vec<Multiaddr> {
        list.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn listen_addresses_are_classified_by_transport() {
        assert_eq!(
            listen_kind(&addrs(&["/ip4/0.0.0.0/tcp/9096"])[0]).unwrap(),
            Listen::Tcp
        );
        assert_eq!(
            listen_kind(&addrs(&["/ip4/0.0.0.0/udp/9096/quic"])[0]).unwrap(),
            Listen::Ignored
        );
        assert_eq!(
            listen_kind(&addrs(&["/ip4/0.0.0.0/udp/9096/quic-v1"])[0]).unwrap(),
            Listen::Quic
        );
        let above = "/ip4/0.0.0.0/udp/9096/quic-v1/webtransport";
        assert_eq!(listen_kind(&addrs(&[above])[0]).unwrap(), Listen::Ignored);
        assert_eq!(
            listen_kind(&addrs(&["/ip6/::/tcp/9096/ws"])[0]).unwrap(),
            Listen::Tcp
        );
        assert_eq!(
            listen_kind(&addrs(&["/ip6/::/tcp/9096/wss"])[0]).unwrap(),
            Listen::SecureWebSocket
        );
        for text in [
            "/ip4/0.0.0.0/tcp/9096/tls",
            "/ip4/1.2.3.4",
            "/ip4/1.2.3.4/ws",
            "/dns4/a.b/tcp/1",
        ] {
            assert!(listen_kind(&addrs(&[text])[0]).is_err(), "{text}");
        }
    }

    #[test]
    fn announced_addresses_are_sorted_and_filtered() {
        let listening = addrs(&[
            "/ip6/fe80::1/tcp/1",
            "/ip6/::1/tcp/1",
            "/ip4/192.0.2.2/tcp/1",
            "/ip4/10.1.2.3/tcp/1",
            "/ip4/127.0.0.1/tcp/1",
            "/ip4/127.0.0.1/tcp/1",
        ]);
        let rules = addrs(&["/ip4/10.0.0.0/ipcidr/8", "/ip6/::1/tcp/1"]);
        assert_eq!(
            announced(listening.iter(), &[], &rules),
            addrs(&["/ip4/127.0.0.1/tcp/1", "/ip4/192.0.2.2/tcp/1"])
        );
        let announce = addrs(&["/dns4/example.com/tcp/9096", "/ip4/10.9.9.9/tcp/9096"]);
        assert_eq!(
            announced(listening.iter(), &announce, &rules),
            announce[..1]
        );
        assert!(
            announced(
                listening.iter(),
                &[],
                &addrs(&["/ip4/0.0.0.0/ipcidr/0", "/ip6/::/ipcidr/0"])
            )
            .is_empty()
        );
    }

    #[test]
    fn observed_address_is_announced_only_behind_a_nat() {
        let listening = addrs(&["/ip4/127.0.0.1/tcp/9096", "/ip4/172.17.0.2/tcp/9096"])
            .into_iter()
            .collect();
        let announced =
            |text: &str, is_dialled| from_observation(&addrs(&[text])[0], is_dialled, &listening);
        assert_eq!(
            announced("/ip4/192.168.0.5/tcp/40000", true),
            addrs(&["/ip4/192.168.0.5/tcp/9096"])
        );
        assert_eq!(
            announced("/ip4/192.168.0.5/tcp/19096", false),
            addrs(&["/ip4/192.168.0.5/tcp/19096"])
        );
        for text in [
            "/ip4/172.17.0.2/tcp/40000",
            "/ip4/127.0.0.2/tcp/9096",
            "/dns4/balancer/tcp/9096",
        ] {
            assert_eq!(
                (announced(text, true), announced(text, false)),
                (vec![], vec![]),
                "{text}"
            );
        }
    }

    #[test]
    fn claimed_addresses_depend_on_where_a_peer_is_seen() {
        let seen = addrs(&[
            "/ip4/127.0.0.1/tcp/5",
            "/ip4/10.0.0.7/tcp/5",
            "/ip4/203.0.113.9/tcp/5",
        ]);
        let kept = |text: &str| {
            let claimed = addrs(&[text]);
            seen.iter()
                .map(|seen| is_plausible(&claimed[0], seen))
                .collect::<Vec<_>>()
        };
        assert_eq!(kept("/ip4/127.0.0.1/tcp/9096"), [true, false, false]);
        assert_eq!(kept("/ip4/10.0.0.7/tcp/9096"), [true, true, false]);
        assert_eq!(kept("/ip4/203.0.113.9/tcp/9096"), [true, true, true]);
        assert_eq!(kept("/dns4/example.com/tcp/9096"), [true, true, true]);
    }
}

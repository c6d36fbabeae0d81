//! Tells the addresses of the internet from those of private networks.

use cluster_types::Multiaddr;
use libp2p::multiaddr::Protocol;

/// Whether an address starts with an IP address of the internet.
pub(super) fn has_public_ip(addr: &Multiaddr) -> bool {
    match addr.iter().next() {
        Some(Protocol::Ip4(ip)) => {
            let is_shared = ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64;
            let is_local = ip.is_loopback() || ip.is_private() || ip.is_link_local() || is_shared;
            !(is_local || ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast())
        }
        // Global unicast addresses are in 2000::/3.
        Some(Protocol::Ip6(ip)) => ip.segments()[0] & 0xe000 == 0x2000,
        _ => false,
    }
}

/// Whether an address starts with a public IP address, or with a DNS name that may stand for one.
pub(crate) fn may_be_public(addr: &Multiaddr) -> bool {
    net::has_public_name(addr) || has_public_ip(addr)
}

/// Whether an address may be public and leads directly to its peer.
pub(super) fn is_direct_and_public(addr: &Multiaddr) -> bool {
    may_be_public(addr) && !net::is_relayed(addr)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_addresses_and_names_are_not_public() {
        let is_public = |host: &str| may_be_public(&format!("{host}/tcp/1").parse().unwrap());
        for host in [
            "/ip4/11.1.0.1",
            "/ip6/2a00::1",
            "/dns4/example.org",
            "/dnsaddr/bootstrap.libp2p.io",
        ] {
            assert!(is_public(host), "{host}");
        }
        let private = "/ip4/127.0.0.1 /ip4/10.0.0.1 /ip4/100.64.0.1 /ip4/169.254.0.1 /ip4/0.0.0.0 /ip6/::1 \
                       /ip6/fd00::1 /ip6/::ffff:10.0.0.1 /dns4/ipfs-0 /dns/localhost /dns4/a.svc.cluster.LOCAL.";
        for host in private.split(' ') {
            assert!(!is_public(host), "{host}");
        }
    }
}

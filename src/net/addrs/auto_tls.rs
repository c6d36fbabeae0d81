//! Reads the IP address from a name of Kubo's AutoTLS, such as `11-1-0-1.PEER.libp2p.direct`.
//!
//! Most public nodes announce such a name. Kubo makes no DNS query for it either.

use std::net::IpAddr;

use cluster_types::Multiaddr;
use libp2p::multiaddr::Protocol;

/// Returns an address with the IP address in place of an AutoTLS name, or `None` if it has none.
pub(crate) fn resolve_auto_tls(addr: &Multiaddr) -> Option<Multiaddr> {
    let ip = match addr.iter().next()? {
        Protocol::Dns(name) => spelled_ip(&name),
        Protocol::Dns4(name) => spelled_ip(&name).filter(IpAddr::is_ipv4),
        Protocol::Dns6(name) => spelled_ip(&name).filter(IpAddr::is_ipv6),
        _ => None,
    }?;
    addr.replace(0, |_| Some(ip.into()))
}

/// Whether an AutoTLS address leads to a port that `all` also have for plain TCP. One dial of that
/// port is enough. Go: go-libp2p `filterLowPriorityAddresses`.
pub(crate) fn repeats_tcp_port(addr: &Multiaddr, all: &[Multiaddr]) -> bool {
    let resolved = resolve_auto_tls(addr).filter(super::is_direct);
    resolved.is_some_and(|resolved| all.contains(&resolved.iter().take(2).collect()))
}

fn spelled_ip(name: &str) -> Option<IpAddr> {
    let labels = name.trim_end_matches('.').strip_suffix(".libp2p.direct")?;
    let (ip, _peer) = labels.split_once('.')?;
    [".", ":"]
        .into_iter()
        .find_map(|separator| ip.replace('-', separator).parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_spell_an_address_are_resolved() {
        for (host, expected) in [
            ("/dns4/11-1-0-1.k51.libp2p.direct", Some("/ip4/11.1.0.1")),
            ("/dns6/2a02-1--0.k51.libp2p.direct", Some("/ip6/2a02:1::")),
            ("/dns6/11-1-0-1.k51.libp2p.direct", None),
            ("/dns4/11-1-0-256.k51.libp2p.direct", None),
            ("/dns4/registration.libp2p.direct", None),
            ("/dns4/11-1-0-1.k51.example.org", None),
        ] {
            let addr = |host| format!("{host}/tcp/4001").parse().unwrap();
            assert_eq!(resolve_auto_tls(&addr(host)), expected.map(addr), "{host}");
        }
    }
}

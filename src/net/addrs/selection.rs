//! Shortens a list of addresses without losing a way to reach their peer.

use std::collections::{HashMap, HashSet};

use cluster_types::Multiaddr;

use super::{is_dialable, is_public, relay_of};

/// Returns the `n` most useful addresses, the best first.
///
/// A kind of address is a combination of IP version, transport, relay and scope. Each kind gets one
/// place before any gets a second, so hundreds of container addresses cannot displace a host name
/// or an IPv6 address. Within a kind, the given order is kept.
pub fn most_useful(addrs: impl IntoIterator<Item = Multiaddr>, n: usize) -> Vec<Multiaddr> {
    let mut seen = HashSet::new();
    let mut n_of_kind = HashMap::new();
    let mut ranked = Vec::new();

    for addr in addrs {
        if !seen.insert(addr.clone()) {
            continue;
        }

        let is_private = !is_public(&addr);
        let relay = relay_of(&addr).map(|(relay, _)| relay);
        let stack: Vec<&str> = addr.protocol_stack().collect();
        let turn: &mut usize = n_of_kind.entry((stack, relay, is_private)).or_default();
        *turn += 1;

        let rank = (*turn, is_private, !is_dialable(&addr), relay.is_some());
        ranked.push((rank, addr));
    }

    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(n).map(|(_, addr)| addr).collect()
}

#[cfg(test)]
mod tests {
    use cluster_types::PeerId;

    use super::*;

    #[test]
    fn many_addresses_of_one_kind_displace_no_other_kind() {
        let parse = |text: String| text.parse::<Multiaddr>().unwrap();
        let relayed = || format!("/ip4/11.2.0.1/tcp/1/p2p/{}/p2p-circuit", PeerId::random());
        let rare = [
            "/ip4/11.1.0.1/tcp/1".to_owned(),
            "/ip6/2a00::1/tcp/1".to_owned(),
            "/dns4/example.com/tcp/443/tls/http".to_owned(),
            relayed(),
            relayed(),
        ]
        .map(parse);
        let private = (0..100).map(|n| parse(format!("/ip4/10.0.0.{n}/tcp/1")));
        let foreign = (0..100).map(|n| parse(format!("/ip4/11.0.0.{n}/udp/1/webrtc-direct")));

        let selected = most_useful(private.chain(foreign).chain(rare.clone()), 8);

        assert_eq!(selected.len(), 8);
        assert!(rare.iter().all(|addr| selected.contains(addr)));
    }
}

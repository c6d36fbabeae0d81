//! Guesses addresses that an IPFS daemon does not announce.

use std::net::IpAddr;

use cluster_types::Multiaddr;
use libp2p::multiaddr::Protocol;

/// Maximum number of guessed addresses of one daemon.
const MAX_GUESSED_ADDRESSES: usize = 16;

/// Combines a daemon's ports with IP addresses of its cluster peer that the daemon does not list. A
/// daemon in a container knows only the container's address, although its port may be published on
/// the machine.
pub fn guessed_addresses(
    listed: &[Multiaddr],
    ips: impl Iterator<Item = IpAddr>,
) -> Vec<Multiaddr> {
    let mut guessed = Vec::new();
    for ip in ips.map(Protocol::from) {
        let is_listed = listed
            .iter()
            .any(|addr| addr.iter().next().as_ref() == Some(&ip));
        if is_listed {
            continue;
        }

        for addr in listed {
            let is_relayed = addr.iter().any(|part| part == Protocol::P2pCircuit);
            if is_relayed {
                continue;
            }

            let with_ip = addr.replace(0, |own| (own.tag() == ip.tag()).then(|| ip.clone()));
            if let Some(addr) = with_ip
                && !guessed.contains(&addr)
                && guessed.len() < MAX_GUESSED_ADDRESSES
            {
                guessed.push(addr);
            }
        }
    }
    guessed
}

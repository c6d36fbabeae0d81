//! Judges the IPFS daemon of a member that cannot say whether it is private, such as a Go peer.

use cluster_types::{IpfsId, PeerId, Privacy};

/// What a daemon's description of itself shows.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// It has a listener that is impossible with a swarm key.
    Public,
    /// It announces listeners, and all of them work with a swarm key.
    PrivateListeners,
    /// The daemon with this ID announces none of its listeners.
    HiddenListeners(PeerId),
    /// It has not responded to its peer.
    NoResponse,
}

impl Evidence {
    pub(super) fn of(daemon: &IpfsId) -> Self {
        let Some(id) = daemon.id else {
            return Self::NoResponse;
        };

        let addrs: Vec<String> = daemon
            .addresses
            .iter()
            .flatten()
            .map(ToString::to_string)
            .collect();
        if Privacy::of_addresses(&addrs) == Privacy::Public {
            Self::Public
        } else if addrs.iter().any(|addr| is_tcp_listener(addr)) {
            Self::PrivateListeners
        } else {
            Self::HiddenListeners(id)
        }
    }
}

/// A relay's address shows nothing. Neither does the bare `/p2p/ID` that Kubo lists if it has no
/// address to announce.
fn is_tcp_listener(addr: &str) -> bool {
    addr.contains("/tcp/") && !addr.contains("/p2p-circuit")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_addresses_are_no_evidence_of_privacy() {
        let id = PeerId::random();
        let tcp = "/ip4/10.0.0.1/tcp/1";
        let bare = format!("/p2p/{id}");
        for (addrs, expected) in [
            (vec![bare.as_str()], Evidence::HiddenListeners(id)),
            (vec![], Evidence::HiddenListeners(id)),
            (
                vec!["/ip4/1.2.3.4/tcp/1/p2p-circuit"],
                Evidence::HiddenListeners(id),
            ),
            (vec![tcp], Evidence::PrivateListeners),
            (vec![tcp, "/ip4/127.0.0.1/udp/1/quic-v1"], Evidence::Public),
        ] {
            let daemon = IpfsId {
                id: Some(id),
                addresses: Some(addrs.iter().map(|addr| addr.parse().unwrap()).collect()),
                error: String::new(),
            };
            assert_eq!(Evidence::of(&daemon), expected, "{addrs:?}");
        }
        assert_eq!(Evidence::of(&IpfsId::default()), Evidence::NoResponse);
    }
}

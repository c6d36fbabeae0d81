//! The two Kademlia DHTs: WAN for the internet and LAN for private networks. Go: `clusterhost.go`,
//! `newDHT`.
//!
//! The cluster's swarm uses the DHTs only to find the addresses of a peer that it cannot dial
//! otherwise. It drops the values and provider records that others send. The embedded node also
//! uses content routing with the `records` of other peers. Both run their `queries` and `publish`
//! through `client`, which drives a `lookup`. So does the `refresh` of the WAN table.
//!
//! The pure functions here decide which peers and addresses enter a routing table. libp2p would
//! insert every peer and cannot filter its responses, so addresses that must not appear in a
//! response are never inserted.

mod client;
mod dead;
mod lookup;
mod providers;
mod public_only;
mod publish;
mod queries;
pub(super) mod records;
mod refresh;

use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use cluster_types::{Multiaddr, PeerId};
use libp2p::StreamProtocol;
use libp2p::kad::{self, BucketInserts, Mode, StoreInserts};
use wire::dht_pb::MAX_MESSAGE_BYTES;

pub(super) use self::client::{Client, LocalView};
pub(super) use self::public_only::PublicOnly;
use self::records::Records;
use super::addrs::{self, Reach};

/// Protocol id of the WAN DHT.
const WAN_PROTOCOL: &str = "/ipfs/kad/1.0.0";

/// Protocol id of the LAN DHT.
const LAN_PROTOCOL: &str = "/ipfs/lan/kad/1.0.0";

/// Number of peers that one query contacts concurrently. Go: `alpha`.
const PARALLELISM: NonZeroUsize = NonZeroUsize::new(10).unwrap();

/// Interval between refreshes of a routing table.
const REFRESH_EVERY: Duration = Duration::from_secs(10 * 60);

/// Number of servers that store each record. Go: `amino.DefaultBucketSize`.
pub(super) const REPLICATION: usize = 20;

/// Maximum number of WAN routing table entries with the same IP prefix, so that one network cannot
/// fill the table.
const MAX_PEERS_PER_PREFIX: usize = 3;

/// Maximum number of addresses of one peer in a routing table or a provider record. Go has no
/// limit. This many cover every transport and IP version of two relays.
pub(super) const MAX_ADDRS_PER_PEER: usize = 32;

/// One Kademlia DHT with its routing table and record store.
pub(super) type Dht = kad::Behaviour<Records>;

/// Selects one of the two DHTs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scope {
    /// The DHT of the public internet.
    Wan,
    /// The DHT of private networks.
    Lan,
}

impl Scope {
    pub(super) const ALL: [Self; 2] = [Self::Wan, Self::Lan];

    /// Whether an address that a server of this DHT names may be dialled. Strangers must not send
    /// this node into its own network.
    fn may_name(self, addr: &Multiaddr) -> bool {
        let resolved = addrs::resolve_auto_tls(addr);
        let addr = resolved.as_ref().unwrap_or(addr);

        let is_public = |ip: IpAddr| !ip.is_unspecified() && addrs::reach(ip) == Reach::World;
        self == Self::Lan
            || (is_routable_addr(self, false, addr) && addrs::ips(addr).all(is_public))
    }

    /// Returns the protocol id of the DHT.
    pub(super) const fn protocol(self) -> StreamProtocol {
        StreamProtocol::new(self.protocol_name())
    }

    pub(super) const fn protocol_name(self) -> &'static str {
        match self {
            Self::Wan => WAN_PROTOCOL,
            Self::Lan => LAN_PROTOCOL,
        }
    }
}

/// Creates an empty DHT. The WAN DHT stays in client mode until this peer is known to be reachable.
pub(super) fn behaviour(
    local_peer: PeerId,
    scope: Scope,
    records: Records,
    query_timeout: Duration,
) -> Dht {
    let mut config = kad::Config::new(scope.protocol());
    config
        .set_kbucket_inserts(BucketInserts::Manual)
        .set_record_filtering(StoreInserts::FilterBoth)
        .set_parallelism(PARALLELISM)
        .set_query_timeout(query_timeout)
        .set_max_packet_size(MAX_MESSAGE_BYTES)
        .set_periodic_bootstrap_interval((scope == Scope::Lan).then_some(REFRESH_EVERY))
        .set_replication_interval(None)
        .set_publication_interval(None)
        .set_provider_publication_interval(None);

    let mut dht = kad::Behaviour::with_config(local_peer, records, config);
    dht.set_mode(Some(match scope {
        Scope::Wan => Mode::Client,
        Scope::Lan => Mode::Server,
    }));
    dht
}

/// Returns the addresses of a peer that may enter a DHT routing table. If there are none, the peer
/// stays out of the table. `claimed` are the addresses that the peer reports, and `seen` is the
/// remote address of its connection. `is_loopback_only` is true if the local peer listens only on
/// loopback.
pub(super) fn routable(
    scope: Scope,
    is_loopback_only: bool,
    claimed: &[Multiaddr],
    seen: &Multiaddr,
    ours: &[Multiaddr],
) -> Vec<Multiaddr> {
    let shares_ip =
        |own: &Multiaddr| addrs::ip(own).is_some_and(|own| addrs::ip(seen) == Some(own));
    let is_near = addrs::reach_of_connection(seen) != Reach::World || ours.iter().any(shares_ip);
    let may_enter = !addrs::is_relayed(seen) && (scope == Scope::Wan || is_near);
    if !may_enter {
        return Vec::new();
    }

    let usable = claimed
        .iter()
        .filter(|addr| !addrs::is_relayed(addr))
        .filter(|addr| is_routable_addr(scope, is_loopback_only, addr));
    // The limit for each network needs an IP address.
    if usable.clone().all(addrs::is_dns) {
        return Vec::new();
    }
    addrs::most_useful(usable.cloned(), MAX_ADDRS_PER_PEER)
}

/// Whether an address is useful to the clients of a DHT. If this peer listens only on loopback, all
/// its clients are on the same machine, so the LAN DHT also accepts loopback addresses.
pub(super) fn is_routable_addr(scope: Scope, is_loopback_only: bool, addr: &Multiaddr) -> bool {
    match (scope, addrs::ip(addr).map(addrs::reach)) {
        (Scope::Wan, None) => addrs::has_public_name(addr),
        (Scope::Lan, None) => addrs::is_dns(addr),
        (Scope::Wan, Some(reach)) => reach == Reach::World,
        (Scope::Lan, Some(reach)) => reach != Reach::Host || is_loopback_only,
    }
}

/// Whether a peer at `addrs` can join the WAN routing table without exceeding the limit of entries
/// per IP prefix. `existing` holds the addresses that are already in the table.
pub(super) fn is_diverse<'a>(
    existing: impl Iterator<Item = &'a Multiaddr>,
    addrs: &[Multiaddr],
) -> bool {
    let wanted: Vec<Prefix> = addrs.iter().filter_map(prefix).collect();
    let mut counts = vec![0; wanted.len()];
    for known in existing.filter_map(prefix) {
        for (count, wanted) in counts.iter_mut().zip(&wanted) {
            *count += usize::from(known == *wanted);
        }
    }

    counts.iter().all(|count| *count < MAX_PEERS_PER_PREFIX)
}

#[derive(Debug, PartialEq, Eq)]
enum Prefix {
    V4([u8; 2]),
    V6([u16; 2]),
}

/// Returns the network prefix of an address: 16 bits for IPv4, 32 bits for IPv6.
fn prefix(addr: &Multiaddr) -> Option<Prefix> {
    addrs::ip(addr).map(|ip| match ip {
        IpAddr::V4(ip) => Prefix::V4([ip.octets()[0], ip.octets()[1]]),
        IpAddr::V6(ip) => Prefix::V6([ip.segments()[0], ip.segments()[1]]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addrs(list: &[&str]) -> Vec<Multiaddr> {
        list.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn routing_table_accepts_only_addresses_in_its_scope() {
        let relayed = format!(
            "/ip4/203.0.113.1/tcp/1/p2p/{}/p2p-circuit",
            PeerId::random()
        );
        let claimed = addrs(&[
            "/ip4/203.0.113.9/tcp/1",
            "/dns4/example.com/tcp/1",
            "/ip4/10.0.0.7/tcp/1",
            "/ip4/127.0.0.1/tcp/1",
            &relayed,
        ]);
        let enters = |scope, seen: &str, ours: &[&str]| {
            routable(scope, false, &claimed, &seen.parse().unwrap(), &addrs(ours))
        };
        let host = "/ip4/127.0.0.1/tcp/5".parse().unwrap();
        assert_eq!(
            routable(Scope::Lan, true, &claimed, &host, &[]),
            claimed[..4]
        );
        assert_eq!(
            enters(Scope::Wan, "/ip4/203.0.113.9/tcp/5", &[]),
            claimed[..2]
        );
        assert_eq!(enters(Scope::Lan, "/ip4/10.0.0.7/tcp/5", &[]), claimed[..3]);
        assert_eq!(
            enters(Scope::Lan, "/ip4/127.0.0.1/tcp/5", &[]),
            claimed[..3]
        );
        assert_eq!(enters(Scope::Lan, "/dns4/example.com/tcp/5", &[]), []);
        assert_eq!(enters(Scope::Lan, "/ip4/203.0.113.9/tcp/5", &[]), []);
        // A peer with our own public IP address is behind the same NAT gateway, so it enters the
        // LAN table.
        assert_eq!(
            enters(
                Scope::Lan,
                "/ip4/203.0.113.9/tcp/5",
                &["/ip4/203.0.113.9/tcp/9096"]
            ),
            claimed[..3]
        );
        assert_eq!(enters(Scope::Wan, &relayed, &[]), []);
    }

    #[test]
    fn public_servers_may_name_only_public_addresses() {
        for addr in addrs(&[
            "/ip4/10.0.0.7/tcp/1",
            "/ip4/0.0.0.0/tcp/1",
            "/ip6/::ffff:10.0.0.7/tcp/1",
            "/dns4/router.lan/tcp/1",
            "/dns4/10-0-0-7.k51.libp2p.direct/tcp/1/tls/ws",
        ]) {
            assert!(
                !Scope::Wan.may_name(&addr) && Scope::Lan.may_name(&addr),
                "{addr}"
            );
        }
        for addr in addrs(&["/ip4/11.1.0.1/tcp/1", "/dns4/example.com/tcp/1"]) {
            assert!(Scope::Wan.may_name(&addr), "{addr}");
        }
    }

    #[test]
    fn wan_table_limits_peers_per_ip_prefix() {
        let mut known: Vec<Multiaddr> = Vec::new();
        for i in 1..10 {
            let new = addrs(&[&format!("/ip4/203.0.{i}.1/tcp/1")]);
            if is_diverse(known.iter(), &new) {
                known.extend(new);
            }
        }
        assert_eq!(known.len(), MAX_PEERS_PER_PREFIX);
        assert!(is_diverse(
            known.iter(),
            &addrs(&["/ip4/198.51.100.1/tcp/1"])
        ));
        assert!(is_diverse(
            known.iter(),
            &addrs(&["/ip6/2001:db8::1/tcp/1"])
        ));
    }

    #[test]
    fn only_lan_dht_starts_in_server_mode() {
        let mode = |scope| {
            let records = Records::new(PeerId::random(), None);
            behaviour(PeerId::random(), scope, records, Duration::from_secs(1)).mode()
        };
        assert_eq!(
            (mode(Scope::Lan), mode(Scope::Wan)),
            (Mode::Server, Mode::Client)
        );
    }
}

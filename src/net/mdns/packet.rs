//! Encoding and decoding of mDNS queries and responses. Peer addresses are carried in TXT records.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster_types::{Multiaddr, PeerId};
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::{A, AAAA, PTR, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use libp2p::multiaddr::Protocol;

use crate::addrs;

/// The mDNS service to discover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    /// The mDNS service name under which cluster peers announce themselves.
    Cluster,
    /// The mDNS service name under which IPFS nodes announce themselves.
    Node,
}

impl Service {
    const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "_ipfs-cluster-discovery._udp.local.",
            Self::Node => "_p2p._udp.local.",
        }
    }
}

/// Prefix of each address in a TXT record.
const PREFIX: &str = "dnsaddr=";

/// Placeholder for the mandatory port of the SRV record. Peers ignore it.
const UNUSED_PORT: u16 = 4001;

/// Time to live of the records in a response, in seconds.
const TTL: u32 = 120;

/// Maximum length of one string in a TXT record.
const MAX_TEXT_BYTES: usize = 255;

/// Maximum number of addresses written to or read from one packet. It keeps a response near the
/// size of an Ethernet frame.
const MAX_ADDRS: usize = 12;

/// A decoded mDNS packet.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Packet {
    /// An mDNS query for the service that this peer announces.
    Question,
    /// A response that lists peers and their addresses.
    Peers(BTreeMap<PeerId, Vec<Multiaddr>>),
    /// A packet that is malformed or belongs to another service.
    Other,
}

/// Encodes a query for the peers of a service.
pub(super) fn encode_query(service: Service) -> Vec<u8> {
    let Some(service) = name(service.name()) else {
        return Vec::new();
    };
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(service, RecordType::PTR));
    message.to_vec().unwrap_or_default()
}

/// Encodes a response with a peer's addresses. Returns `None` if no address is usable on the local
/// network.
pub(super) fn encode_response(
    service: Service,
    instance: &str,
    peer: &PeerId,
    listening: &[Multiaddr],
) -> Option<Vec<u8>> {
    let fit: Vec<&Multiaddr> = listening.iter().filter(|addr| is_suitable(addr)).collect();
    let texts: Vec<String> = fit
        .iter()
        .map(|addr| format!("{PREFIX}{addr}/p2p/{peer}"))
        .filter(|text| text.len() <= MAX_TEXT_BYTES)
        .take(MAX_ADDRS)
        .collect();
    if texts.is_empty() {
        return None;
    }

    let full = name(&format!("{instance}.{}", service.name()))?;
    let service = name(service.name())?;
    let host = name(&format!("{instance}.local."))?;

    let mut message = Message::new(0, MessageType::Response, OpCode::Query);
    message.metadata.authoritative = true;
    message.add_answer(Record::from_rdata(
        service,
        TTL,
        RData::PTR(PTR(full.clone())),
    ));

    let srv = SRV::new(0, 0, UNUSED_PORT, host.clone());
    message.add_additional(Record::from_rdata(full.clone(), TTL, RData::SRV(srv)));
    let txt = TXT::try_new(texts.iter().map(String::as_bytes)).ok()?;
    message.add_additional(Record::from_rdata(full, TTL, RData::TXT(txt)));

    // Other implementations require an A or AAAA record, although they do not use its value.
    let ips: Vec<IpAddr> = fit.iter().filter_map(|addr| addrs::ip(addr)).collect();
    if let Some(IpAddr::V4(ip)) = ips.iter().find(|ip| ip.is_ipv4()) {
        message.add_additional(Record::from_rdata(host.clone(), TTL, RData::A(A(*ip))));
    }
    if let Some(IpAddr::V6(ip)) = ips.iter().find(|ip| ip.is_ipv6()) {
        message.add_additional(Record::from_rdata(host, TTL, RData::AAAA(AAAA(*ip))));
    }

    message.to_vec().ok()
}

/// Decodes an untrusted packet.
pub(super) fn decode(service: Service, bytes: &[u8]) -> Packet {
    let (Ok(message), Some(service)) = (Message::from_vec(bytes), name(service.name())) else {
        return Packet::Other;
    };

    if message.metadata.message_type == MessageType::Query {
        let is_ours =
            |query: &Query| query.name() == &service && query.query_type() == RecordType::PTR;
        // A query with an authority section is a name probe, which needs no response from us.
        let is_asked = message.authorities.is_empty() && message.queries.iter().any(is_ours);
        return if is_asked {
            Packet::Question
        } else {
            Packet::Other
        };
    }

    let mut peers: BTreeMap<PeerId, Vec<Multiaddr>> = BTreeMap::new();
    let texts = message
        .answers
        .iter()
        .chain(&message.additionals)
        .filter(|record| service.zone_of(&record.name))
        .filter_map(|record| match &record.data {
            RData::TXT(txt) => Some(txt.txt_data.iter()),
            _ => None,
        })
        .flatten();

    for text in texts.take(MAX_ADDRS) {
        let addr = std::str::from_utf8(text)
            .ok()
            .and_then(|text| text.strip_prefix(PREFIX)?.parse().ok());
        if let Some((peer, addr)) = addr.as_ref().and_then(addrs::split_peer)
            && is_suitable(&addr)
        {
            peers.entry(peer).or_default().push(addr);
        }
    }

    if peers.is_empty() {
        Packet::Other
    } else {
        Packet::Peers(peers)
    }
}

/// Whether an address is usable on the local network. It must have an IP address or a `.local`
/// name, and must not use a relay or a browser transport.
fn is_suitable(addr: &Multiaddr) -> bool {
    let is_local = match addr.iter().next() {
        Some(Protocol::Ip4(_) | Protocol::Ip6(_)) => true,
        Some(
            Protocol::Dns(name)
            | Protocol::Dns4(name)
            | Protocol::Dns6(name)
            | Protocol::Dnsaddr(name),
        ) => name.to_ascii_lowercase().ends_with(".local"),
        _ => false,
    };

    let is_unfit = |part: Protocol<'_>| {
        matches!(
            part,
            Protocol::P2pCircuit
                | Protocol::WebTransport
                | Protocol::WebRTCDirect
                | Protocol::Ws(_)
                | Protocol::Wss(_)
        )
    };
    is_local && !addr.iter().any(is_unfit)
}

fn name(text: &str) -> Option<Name> {
    Name::from_ascii(text).ok()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn addrs(list: &[&str]) -> Vec<Multiaddr> {
        list.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn response_contains_only_local_network_addresses() {
        let peer = PeerId::random();
        let relayed = format!("/ip4/10.0.0.1/tcp/1/p2p/{peer}/p2p-circuit");
        let listening = addrs(&[
            "/ip4/10.0.0.7/tcp/9096",
            "/ip4/10.0.0.7/tcp/9097/ws",
            "/ip6/fd00::2/tcp/9096",
            "/dns4/example.com/tcp/9096",
            "/dns4/box.local/tcp/9096",
            &relayed,
        ]);
        let packet = encode_response(Service::Node, "abc", &peer, &listening).unwrap();
        let announced = addrs(&[
            "/ip4/10.0.0.7/tcp/9096",
            "/ip6/fd00::2/tcp/9096",
            "/dns4/box.local/tcp/9096",
        ]);
        assert_eq!(
            decode(Service::Node, &packet),
            Packet::Peers([(peer, announced)].into())
        );
        assert!(encode_response(Service::Node, "abc", &peer, &listening[3..4]).is_none());
    }

    #[test]
    fn many_addresses_still_fit_one_frame() {
        let listening: Vec<Multiaddr> = (0..100)
            .map(|i| {
                format!("/ip6/2001:db8:1234:5678:9abc:def0:1234:{i}/tcp/9096")
                    .parse()
                    .unwrap()
            })
            .collect();
        assert!(
            encode_response(
                Service::Cluster,
                &"a".repeat(63),
                &PeerId::random(),
                &listening
            )
            .unwrap()
            .len()
                < 1500 + 200
        );
    }

    #[test]
    fn only_queries_for_own_service_are_recognised() {
        assert_eq!(
            decode(Service::Cluster, &encode_query(Service::Cluster)),
            Packet::Question
        );
        assert_eq!(
            decode(Service::Node, &encode_query(Service::Cluster)),
            Packet::Other
        );
        let other = Query::query(name("_p2p._udp.local.").unwrap(), RecordType::PTR);
        let mut message = Message::new(0, MessageType::Query, OpCode::Query);
        message.add_query(other);
        assert_eq!(
            decode(Service::Cluster, &message.to_vec().unwrap()),
            Packet::Other
        );
    }

    #[test]
    fn foreign_and_malformed_addresses_are_ignored() {
        let mut message = Message::new(0, MessageType::Response, OpCode::Query);
        let text = format!("dnsaddr=/ip4/10.0.0.1/tcp/1/p2p/{}", PeerId::random());
        let strange = [
            "",
            "dnsaddr=",
            "dnsaddr=/ip4/10.0.0.1/tcp/1",
            "dnsaddr=/nonsense",
            "\u{fffd}",
        ];
        let txt = |texts: Vec<&[u8]>| RData::TXT(TXT::try_new(texts.into_iter()).unwrap());
        message.add_answer(Record::from_rdata(
            name("x._p2p._udp.local.").unwrap(),
            1,
            txt(vec![text.as_bytes()]),
        ));
        let ours = name(&format!("x.{}", Service::Cluster.name())).unwrap();
        message.add_answer(Record::from_rdata(
            ours,
            1,
            txt(strange.iter().map(|text| text.as_bytes()).collect()),
        ));
        assert_eq!(
            decode(Service::Cluster, &message.to_vec().unwrap()),
            Packet::Other
        );
    }

    #[test]
    fn mutated_packets_do_not_panic() {
        let mut rng = StdRng::seed_from_u64(1);
        let packet = encode_response(
            Service::Node,
            "abc",
            &PeerId::random(),
            &addrs(&["/ip4/10.0.0.7/tcp/9096", "/ip6/fd00::2/tcp/1"]),
        )
        .unwrap();
        for _ in 0..20_000 {
            let mut bytes = packet.clone();
            for _ in 0..rng.random_range(1..6) {
                let at = rng.random_range(0..bytes.len());
                bytes[at] = rng.random();
            }
            bytes.truncate(rng.random_range(0..=bytes.len()));
            decode(Service::Cluster, &bytes);
        }
    }
}

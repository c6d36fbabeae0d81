//! The requests of a Kademlia client, and the responses to them. Go: go-libp2p-kad-dht
//! `pb/dht.proto`.
//!
//! Requests are written with their length prefix. The decoder skips a peer ID or an address that it
//! cannot parse, because other implementations may know further transports.
//!
//! `prost` would allocate all peers and addresses of a response before our limits could apply. Any
//! server could then make a message of 4 MiB take about 100 MiB.

use base::protobuf::put_number;
use cluster_types::{Multiaddr, PeerId};

use super::Error;
use super::pb::{Fields, Value, put_bytes, put_varint};

/// Maximum size of a message. Go: go-libp2p `network.MessageSizeMax`.
pub const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// Number of closer peers that are read from a response. A server names twenty, and the peer whose
/// ID is the key.
const MAX_CLOSER: usize = 40;

/// Number of providers that are read from a response. A Go server names all that it knows.
const MAX_PROVIDERS: usize = 1000;

/// Total size of the addresses that are read for one peer. Go sends at most 8 KiB in identify.
const MAX_ADDR_BYTES: usize = 16 << 10;

/// Number of addresses that are read for one peer. Go: go-libp2p `connectedPeerMaxAddrs`.
const MAX_ADDRS: usize = 500;

/// A peer with its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub id: PeerId,
    pub addrs: Vec<Multiaddr>,
}

/// What a server is asked to do with a key.
#[derive(Debug, Clone, Copy)]
pub enum Request<'a> {
    PutValue(&'a [u8]),
    GetValue,
    /// This request has no response.
    AddProvider(&'a Peer),
    GetProviders,
    FindNode,
}

/// The response of a server.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub value: Option<Vec<u8>>,
    pub closer: Vec<Peer>,
    pub providers: Vec<Peer>,
}

impl Request<'_> {
    /// Appends the request for `key` to `out`.
    pub fn encode(self, key: &[u8], out: &mut Vec<u8>) {
        let mut message = Vec::new();
        put_number(&mut message, 1, self.number());
        put_bytes(&mut message, 2, key);

        match self {
            Self::PutValue(value) => {
                let mut record = Vec::new();
                put_bytes(&mut record, 1, key);
                put_bytes(&mut record, 2, value);
                put_bytes(&mut message, 3, &record);
            }
            Self::AddProvider(provider) => put_bytes(&mut message, 9, &provider.encode()),
            Self::GetValue | Self::GetProviders | Self::FindNode => {}
        }

        put_varint(out, message.len() as u64);
        out.extend_from_slice(&message);
    }

    const fn number(self) -> u64 {
        match self {
            Self::PutValue(_) => 0,
            Self::GetValue => 1,
            Self::AddProvider(_) => 2,
            Self::GetProviders => 3,
            Self::FindNode => 4,
        }
    }
}

impl Response {
    /// Decodes a message without its length prefix.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut response = Self::default();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (3, Value::Bytes(record)) => response.value = decode_value(record)?,
                (8, Value::Bytes(peer)) if response.closer.len() < MAX_CLOSER => {
                    response.closer.extend(Peer::decode(peer)?);
                }
                (9, Value::Bytes(peer)) if response.providers.len() < MAX_PROVIDERS => {
                    response.providers.extend(Peer::decode(peer)?);
                }
                _ => {}
            }
        }
        Ok(response)
    }
}

impl Peer {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, 1, &self.id.to_bytes());
        for addr in &self.addrs {
            put_bytes(&mut out, 2, addr.as_ref());
        }
        out
    }

    fn decode(message: &[u8]) -> Result<Option<Self>, Error> {
        let mut id = None;
        let mut addrs = Vec::new();
        let mut n_addr_bytes = 0;

        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => id = PeerId::from_bytes(bytes).ok(),
                (2, Value::Bytes(bytes)) if !bytes.is_empty() => {
                    n_addr_bytes += bytes.len();
                    if n_addr_bytes <= MAX_ADDR_BYTES && addrs.len() < MAX_ADDRS {
                        addrs.extend(Multiaddr::try_from(bytes.to_vec()));
                    }
                }
                _ => {}
            }
        }

        Ok(id.map(|id| Self { id, addrs }))
    }
}

fn decode_value(record: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let mut fields = Fields::new(record);
    while let Some(field) = fields.next()? {
        if let (2, Value::Bytes(value)) = field {
            return Ok(Some(value.to_vec()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_address_or_peer_id_does_not_spoil_a_response() {
        let peer = Peer {
            id: PeerId::random(),
            addrs: vec!["/ip4/11.1.0.1/tcp/1".parse().unwrap()],
        };
        let mut with_unknown = peer.encode();
        put_bytes(&mut with_unknown, 2, &[0xff, 0xff, 0x7f]);

        let mut message = Vec::new();
        put_bytes(&mut message, 8, &[0x0a, 1, 0xff]);
        put_bytes(&mut message, 8, &with_unknown);

        assert_eq!(Response::decode(&message).unwrap().closer, [peer]);
    }
}

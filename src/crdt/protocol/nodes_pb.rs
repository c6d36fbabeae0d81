//! The node stream protocol, which fetches many DAG nodes with one request. Go peers do not support
//! it.
//!
//! The client sends the node that it wants, the nodes that it has, and a byte limit. The server
//! responds with the node and its ancestors in breadth-first order, stopping at nodes that the
//! client has and below a minimum height. Each block is prefixed with its length as an unsigned
//! varint. The client identifies blocks by hashing them. Schema: `docs/protocols/crdt_nodes.proto`.

use cluster_types::Cid;
use prost::Message as _;
use wire::Error;
use wire::pb::malformed;

use super::decode_cid;

/// The libp2p protocol id for streaming a DAG node and its ancestors.
pub const PROTOCOL: &str = "/ipfs-cluster-rs/nodes/1.0.0";

/// Maximum number of DAG nodes that a request lists as already known.
pub const MAX_HAVE: usize = 256;

/// Maximum size of a request. It leaves a margin above [`MAX_HAVE`] CIDs of the usual 36 bytes.
pub const MAX_REQUEST_BYTES: usize = 16 * 1024;

/// A request for a DAG node and its ancestors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The DAG node that is sent first. Its ancestors follow.
    pub want: Cid,
    /// DAG nodes that the client already has. The server does not traverse them.
    pub have: Vec<Cid>,
    /// Maximum total size of the blocks to send. The first block is sent regardless of its size.
    pub max_bytes: u64,
    /// Ancestors below this height are not sent.
    pub min_height: u64,
}

/// A [`Request`] as it is encoded.
#[derive(prost::Message)]
struct Schema {
    #[prost(bytes = "vec", tag = "1")]
    want: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    have: Vec<Vec<u8>>,
    #[prost(uint64, tag = "3")]
    max_bytes: u64,
    #[prost(uint64, tag = "4")]
    min_height: u64,
}

impl Request {
    /// Encodes the request. Entries of `have` beyond [`MAX_HAVE`] are omitted.
    pub fn encode(&self) -> Vec<u8> {
        let request = Schema {
            want: self.want.to_bytes(),
            have: self.have.iter().take(MAX_HAVE).map(Cid::to_bytes).collect(),
            max_bytes: self.max_bytes,
            min_height: self.min_height,
        };
        request.encode_to_vec()
    }

    /// Decodes a request. Entries of `have` beyond [`MAX_HAVE`] are ignored.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        let request = Schema::decode(message).map_err(|e| malformed(e.to_string()))?;
        let have = request.have.iter().take(MAX_HAVE);

        Ok(Self {
            want: decode_cid(&request.want)?,
            have: have.map(|cid| decode_cid(cid)).collect::<Result<_, _>>()?,
            max_bytes: request.max_bytes,
            min_height: request.min_height,
        })
    }
}

#[cfg(test)]
mod tests {
    use wire::crdt_pb::node_cid;

    use super::*;

    #[test]
    fn request_has_its_recorded_bytes() {
        let request = Request {
            want: decode_cid(&[1, 0x70, 0, 1, 0xab]).unwrap(),
            have: vec![decode_cid(&[1, 0x70, 0, 1, 0xcd]).unwrap()],
            max_bytes: 1000,
            min_height: 300,
        };
        let recorded = hex::decode("0a0501700001ab120501700001cd18e80720ac02").unwrap();

        assert_eq!(request.encode(), recorded);
        assert_eq!(Request::decode(&recorded), Ok(request));
    }

    #[test]
    fn requests_round_trip() {
        for n_have in [0, 1, MAX_HAVE] {
            let request = Request {
                want: node_cid(b"tip"),
                have: (0..n_have).map(|n| node_cid(&n.to_be_bytes())).collect(),
                max_bytes: 1 << 20,
                min_height: 0,
            };

            let message = request.encode();

            assert!(message.len() <= MAX_REQUEST_BYTES);
            assert_eq!(Request::decode(&message), Ok(request));
        }
    }

    #[test]
    fn bad_requests_are_errors() {
        for bad in ["", "1801", "0a0101", "0a24", "0a0401701220"] {
            assert!(
                Request::decode(&hex::decode(bad).unwrap()).is_err(),
                "{bad}"
            );
        }
    }
}

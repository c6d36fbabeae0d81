//! The node stream protocol, which fetches many DAG nodes with one request. Go peers do not support
//! it.
//!
//! The client sends the node that it wants, the nodes that it has, and a byte limit. The server
//! responds with the node and its ancestors in breadth-first order, stopping at nodes that the
//! client has and below a minimum height. Each block is prefixed with its length as an unsigned
//! varint. The client identifies blocks by hashing them. Schema: `docs/protocols/crdt_nodes.proto`.

use cluster_types::Cid;
use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes, put_number_if_any};
use wire::pin_pb::parse_cid;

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
}

impl Request {
    /// Encodes the request. Entries of `have` beyond [`MAX_HAVE`] are omitted.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_bytes(&mut out, 1, &self.want.to_bytes());
        for cid in self.have.iter().take(MAX_HAVE) {
            put_bytes(&mut out, 2, &cid.to_bytes());
        }
        put_number_if_any(&mut out, 3, self.max_bytes);
        out
    }

    /// Decodes a request for a DAG node and its ancestors.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        let cid = |bytes: &[u8]| {
            parse_cid(bytes).ok_or_else(|| {
                malformed(format!("invalid CID {} in a request", hex::encode(bytes)))
            })
        };

        let mut want = None;
        let mut have = Vec::new();
        let mut max_bytes = 0;
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => want = Some(cid(bytes)?),
                (2, Value::Bytes(bytes)) if have.len() < MAX_HAVE => have.push(cid(bytes)?),
                (3, Value::Varint(number)) => max_bytes = number,
                _ => {}
            }
        }

        let want = want.ok_or_else(|| malformed("a request for no node".into()))?;
        Ok(Self {
            want,
            have,
            max_bytes,
        })
    }
}

/// A [`Request`] with a field that older releases ignore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BoundedRequest {
    pub(crate) request: Request,
    /// Ancestors below this height are not sent.
    pub(crate) min_height: u64,
}

impl BoundedRequest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = self.request.encode();
        put_number_if_any(&mut out, 4, self.min_height);
        out
    }

    pub(crate) fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut min_height = 0;
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            if let (4, Value::Varint(number)) = field {
                min_height = number;
            }
        }

        Ok(Self {
            request: Request::decode(message)?,
            min_height,
        })
    }
}

#[cfg(test)]
mod tests {
    use wire::crdt_pb::node_cid;

    use super::*;

    #[test]
    fn requests_round_trip() {
        for n_have in [0, 1, MAX_HAVE] {
            let have = (0..n_have).map(|n| node_cid(&n.to_be_bytes())).collect();
            let request = Request {
                want: node_cid(b"tip"),
                have,
                max_bytes: 1 << 20,
            };
            let bounded = BoundedRequest {
                request,
                min_height: 300,
            };
            let message = bounded.encode();
            assert!(message.len() <= MAX_REQUEST_BYTES);
            assert_eq!(Request::decode(&message).unwrap(), bounded.request);
            assert_eq!(BoundedRequest::decode(&message).unwrap(), bounded);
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

//! The messages of go-ds-crdt: DAG nodes (a delta inside a dag-pb node) and head broadcasts.
//!
//! Decoding borrows from the block. Encoding produces the same bytes, and so the same CIDs, as the
//! Go implementation.

use cluster_types::Cid;
use sha2::{Digest, Sha256};

use super::Error;
use super::pb::{
    Fields, Value, bytes_field_len, malformed, put_bytes, put_bytes_head, put_bytes_if_any,
    put_number_if_any, text, varint_len,
};
use super::pin_pb::parse_cid;

/// Maximum size of a value in a DAG node. The rest of a bitswap message is reserved for the key,
/// tombstones and links.
pub const MAX_VALUE_BYTES: usize = super::bitswap_pb::MAX_MESSAGE_BYTES - (32 << 10);

/// A pin of this many bytes cannot be replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the pin takes {0} bytes, and peers can replicate at most {MAX_VALUE_BYTES}: pin it again \
     with less metadata"
)]
pub struct ValueTooLarge(pub usize);

/// Rejects a value whose DAG node would be too large for Go peers to fetch, which would stall their
/// replication.
pub const fn check_value_size(n_bytes: usize) -> Result<(), ValueTooLarge> {
    match n_bytes {
        ..=MAX_VALUE_BYTES => Ok(()),
        _ => Err(ValueTooLarge(n_bytes)),
    }
}

/// Multicodec of dag-pb.
const DAG_PB: u64 = 0x70;

/// Multicodec of SHA2-256.
const SHA2_256: u64 = 0x12;

/// An element (key and value) or a tombstone (key and id).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Element<'a> {
    /// The key: `/` followed by the base32 of a CID. Keys received from other peers may have any
    /// form.
    pub key: &'a str,
    /// For a tombstone: `/` followed by the base32 multihash of the DAG node that added the
    /// element.
    pub id: &'a str,
    /// For an element: the encoded pin.
    pub value: &'a [u8],
}

impl<'a> Element<'a> {
    fn message_len(&self) -> usize {
        [self.key.len(), self.id.len(), self.value.len()]
            .iter()
            .filter(|n| **n > 0)
            .map(|n| bytes_field_len(*n))
            .sum()
    }

    /// Returns the encoded size of the element as a field of a delta.
    pub fn encoded_len(&self) -> usize {
        bytes_field_len(self.message_len())
    }

    fn encode(&self, field: u8, out: &mut Vec<u8>) {
        put_bytes_head(out, field, self.message_len());
        put_bytes_if_any(out, 1, self.key.as_bytes());
        put_bytes_if_any(out, 2, self.id.as_bytes());
        put_bytes_if_any(out, 3, self.value);
    }

    fn decode(message: &'a [u8]) -> Result<Self, Error> {
        let mut element = Self::default();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => element.key = text(bytes, "key")?,
                (2, Value::Bytes(bytes)) => element.id = text(bytes, "id")?,
                (3, Value::Bytes(bytes)) => element.value = bytes,
                _ => {}
            }
        }
        Ok(element)
    }
}

/// The changes that one DAG node makes to the set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Delta<'a> {
    /// The added elements.
    pub elements: Vec<Element<'a>>,
    /// The tombstones of removed elements.
    pub tombstones: Vec<Element<'a>>,
    /// Height of the node in the DAG.
    pub priority: u64,
}

impl<'a> Delta<'a> {
    /// Returns the encoded size of the delta.
    pub fn encoded_len(&self) -> usize {
        let parts = self.elements.iter().chain(&self.tombstones);
        let priority = if self.priority == 0 {
            0
        } else {
            1 + varint_len(self.priority)
        };

        parts.map(Element::encoded_len).sum::<usize>() + priority
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for element in &self.elements {
            element.encode(1, out);
        }
        for tombstone in &self.tombstones {
            tombstone.encode(2, out);
        }
        put_number_if_any(out, 3, self.priority);
    }

    fn decode(message: &'a [u8]) -> Result<Self, Error> {
        let mut delta = Self::default();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => delta.elements.push(Element::decode(bytes)?),
                (2, Value::Bytes(bytes)) => delta.tombstones.push(Element::decode(bytes)?),
                (3, Value::Varint(number)) => delta.priority = number,
                _ => {}
            }
        }
        Ok(delta)
    }
}

/// A decoded node of the CRDT's DAG.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node<'a> {
    /// The CIDs of the node's parents, in the order of the block.
    pub links: Vec<Cid>,
    /// The changes that the node makes to the set.
    pub delta: Delta<'a>,
}

/// Encodes a DAG node. `links` must be sorted by the bytes of their CIDs.
pub fn encode_node(links: &[Cid], delta: &Delta<'_>) -> Vec<u8> {
    let delta_len = delta.encoded_len();
    let mut out = Vec::with_capacity(links.len() * 48 + bytes_field_len(delta_len));

    for link in links {
        let hash = link.to_bytes();
        // Each link has a Hash, an empty Name and a zero Tsize, because the Go implementation
        // writes all three.
        put_bytes_head(&mut out, 2, bytes_field_len(hash.len()) + 4);
        put_bytes(&mut out, 1, &hash);
        out.extend_from_slice(&[0x12, 0, 0x18, 0]);
    }

    if delta_len > 0 {
        put_bytes_head(&mut out, 1, delta_len);
        delta.encode(&mut out);
    }
    out
}

/// Protocol id of snapshot transfers. Only Rust peers support it, so it also distinguishes them
/// from Go peers.
pub const SNAPSHOT_PROTOCOL: &str = "/ipfs-cluster-rs/set/1.0.0";

/// Computes the CID of an encoded DAG node.
pub fn node_cid(block: &[u8]) -> Cid {
    let mut multihash = [0u8; 34];
    multihash[0] = SHA2_256 as u8;
    multihash[1] = 32;
    multihash[2..].copy_from_slice(&Sha256::digest(block));

    match cid::multihash::Multihash::from_bytes(&multihash) {
        Ok(multihash) => Cid::new_v1(DAG_PB, multihash),
        Err(_) => unreachable!("34 bytes that announce a digest of 32 are a multihash"),
    }
}

/// Returns the CID of the DAG node with the given multihash, or `None` if the multihash is invalid.
pub fn cid_of_multihash(multihash: &[u8]) -> Option<Cid> {
    cid::multihash::Multihash::from_bytes(multihash)
        .ok()
        .map(|multihash| Cid::new_v1(DAG_PB, multihash))
}

/// Decodes a DAG node. Like Go's dag-pb decoder, it rejects duplicate, unknown and misordered
/// dag-pb fields.
pub fn decode_node(block: &[u8]) -> Result<Node<'_>, Error> {
    let mut links = Vec::new();
    let mut data = None;
    let mut links_are_closed = false;

    let mut fields = Fields::new(block);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(_)) if data.is_some() => {
                return Err(malformed("dag-pb: duplicate Data".into()));
            }
            (1, Value::Bytes(bytes)) => {
                data = Some(bytes);
                links_are_closed = !links.is_empty();
            }
            (2, Value::Bytes(_)) if links_are_closed => {
                return Err(malformed("dag-pb: duplicate Links".into()));
            }
            (2, Value::Bytes(bytes)) => links.push(decode_link(bytes)?),
            (number, _) => {
                return Err(malformed(format!(
                    "dag-pb: invalid field {number} of a node"
                )));
            }
        }
    }

    Ok(Node {
        links,
        delta: Delta::decode(data.unwrap_or_default())?,
    })
}

fn decode_link(message: &[u8]) -> Result<Cid, Error> {
    let mut cid = None;
    let mut last = 0;

    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (number, _) if number <= last => {
                return Err(malformed("dag-pb: fields of a link out of order".into()));
            }
            (1, Value::Bytes(bytes)) => {
                cid = parse_cid(bytes);
                if cid.is_none() {
                    return Err(malformed(format!(
                        "dag-pb: invalid CID {} in a link",
                        hex::encode(bytes)
                    )));
                }
            }
            (2, Value::Bytes(_)) | (3, Value::Varint(_)) => {}
            (number, _) => {
                return Err(malformed(format!(
                    "dag-pb: invalid field {number} of a link"
                )));
            }
        }
        last = field.0;
    }

    cid.ok_or_else(|| malformed("dag-pb: a link without Hash".into()))
}

/// Encodes a head broadcast.
pub fn encode_heads(heads: &[Cid]) -> Vec<u8> {
    let mut out = Vec::with_capacity(heads.len() * 40);
    for head in heads {
        let cid = head.to_bytes();
        put_bytes_head(&mut out, 1, bytes_field_len(cid.len()));
        put_bytes(&mut out, 1, &cid);
    }
    out
}

/// The field of a broadcast's first head that holds a digest of the peers which get the broadcast
/// directly. Go peers reject a broadcast with an unknown field, but not a head with one.
const RECIPIENTS_FIELD: u8 = 15;

/// Returns a head broadcast with the digest of its recipients, or `None` if it has no valid head.
pub fn with_recipients(broadcast: &[u8], digest: u64) -> Option<Vec<u8>> {
    let heads = decode_heads_message(broadcast).ok()?;
    let (first, others) = heads.split_first()?;

    let mut head = Vec::new();
    put_bytes(&mut head, 1, &first.to_bytes());
    put_number_if_any(&mut head, RECIPIENTS_FIELD, digest);

    let mut out = Vec::new();
    put_bytes(&mut out, 1, &head);
    out.extend(encode_heads(others));
    Some(out)
}

/// Returns the digest that [`with_recipients`] has added to a head broadcast.
pub fn recipients(broadcast: &[u8]) -> Option<u64> {
    let (1, Value::Bytes(head)) = Fields::new(broadcast).next().ok()?? else {
        return None;
    };

    let mut fields = Fields::new(head);
    loop {
        if let (number, Value::Varint(digest)) = fields.next().ok()??
            && number == u32::from(RECIPIENTS_FIELD)
        {
            return Some(digest);
        }
    }
}

/// Decodes a head broadcast. Also accepts a bare CID, which is the format of very old Go peers.
pub fn decode_heads(message: &[u8]) -> Result<Vec<Cid>, Error> {
    match decode_heads_message(message) {
        Ok(heads) => Ok(heads),
        Err(cause) => parse_cid(message).map(|cid| vec![cid]).ok_or(cause),
    }
}

fn decode_heads_message(message: &[u8]) -> Result<Vec<Cid>, Error> {
    let mut heads = Vec::new();
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        let (1, Value::Bytes(head)) = field else {
            continue;
        };

        let mut head_fields = Fields::new(head);
        let mut cid: &[u8] = &[];
        while let Some(field) = head_fields.next()? {
            if let (1, Value::Bytes(bytes)) = field {
                cid = bytes;
            }
        }

        let Some(head) = parse_cid(cid) else {
            return Err(malformed(format!(
                "invalid CID {} of a head",
                hex::encode(cid)
            )));
        };
        heads.push(head);
    }
    Ok(heads)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn digest_of_recipients_adds_no_field_that_go_rejects() {
        let heads = [b"one", b"two"].map(|block| node_cid(block));
        let plain = encode_heads(&heads);
        assert_eq!(recipients(&plain), None);

        let marked = with_recipients(&plain, u64::MAX).unwrap();
        assert_eq!(recipients(&marked), Some(u64::MAX));
        assert_eq!(decode_heads(&marked).unwrap(), heads);
        let mut fields = Fields::new(&marked);
        while let Some((number, _)) = fields.next().unwrap() {
            assert_eq!(number, 1);
        }
    }

    /// The DAG nodes that add and remove a sample pin have the expected CIDs, which two independent
    /// encoders confirmed.
    #[test]
    fn the_first_node_of_a_set_has_the_known_cid() {
        let value = hex::decode(
            "0a221220c3c4733ec8affd06cf9e9ff50ffc6bcd2ec85a6170004bb709669c31de94391a10012001320f080110011a016e52060a01611201623880e2cfaa06",
        )
        .unwrap();
        let key = "/CIQMHRDTH3EK77IGZ6PJ75IP7RV42LWILJQXAACLW4EWNHBR32KDSGQ";
        let elements = vec![Element {
            key,
            id: "",
            value: &value,
        }];
        let block = encode_node(
            &[],
            &Delta {
                elements,
                tombstones: vec![],
                priority: 1,
            },
        );
        let first = node_cid(&block);
        assert_eq!(
            first.to_string(),
            "bafybeichkobqq3enzvdvmf33zehps5gxgvij3nwzhhmpsgsiq7qfdf7uxi"
        );
        let id = crate::key::encode_key(&first.hash().to_bytes());
        let tombstones = vec![Element {
            key,
            id: &id,
            value: b"",
        }];
        let block = encode_node(
            &[first],
            &Delta {
                elements: vec![],
                tombstones,
                priority: 2,
            },
        );
        assert_eq!(
            node_cid(&block).to_string(),
            "bafybeibowikfg7bwxngavgjzy22hfjtb3tl6eq7g3z6abqqvijrkikp2ky"
        );
    }

    #[test]
    fn recorded_broadcasts_survive_a_round_trip() {
        let recorded: Value =
            serde_json::from_str(include_str!("../../fixtures/crdt/heads.json")).unwrap();
        for message in recorded.as_array().unwrap() {
            let data = hex::decode(message["data"].as_str().unwrap()).unwrap();
            let heads = decode_heads(&data).unwrap();
            let texts: Vec<_> = heads.iter().map(ToString::to_string).collect();
            assert_eq!(serde_json::json!(texts), message["heads"]);
            assert_eq!(encode_heads(&heads), data);
        }
    }

    #[test]
    fn bare_cid_decodes_as_single_head() {
        let cid = node_cid(b"x");
        assert_eq!(decode_heads(&cid.to_bytes()).unwrap(), [cid]);
        assert!(decode_heads(&hex::decode("0a020a00").unwrap()).is_err());
    }

    #[test]
    fn non_canonical_dag_pb_is_rejected() {
        let link = "122a0a2401701220b0cf9bf94afe6ebff0a45951c37fae540b24783eb1e837957371baf2dc9b96c312001800";
        let good = hex::decode(format!("{link}0a00")).unwrap();
        assert_eq!(decode_node(&good).unwrap().links.len(), 1);
        for bad in [
            format!("{link}0a00{link}"),
            "0a000a00".to_owned(),
            "1a00".to_owned(),
            "12021200".to_owned(),
            "12060a0401701220".to_owned(),
            "0a020aff".to_owned(),
        ] {
            assert!(decode_node(&hex::decode(&bad).unwrap()).is_err(), "{bad}");
        }
    }
}

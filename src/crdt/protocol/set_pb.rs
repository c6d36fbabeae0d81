//! The snapshot protocol, with which a Rust peer sends its pinset to another Rust peer. Go peers do
//! not support it.
//!
//! A request asks for the snapshot header, for range digests or for entries. The response is a
//! sequence of frames, each prefixed with its length as an unsigned varint. Schema:
//! `docs/protocols/crdt_set.proto`.
//!
//! A client sets a flag in its request ([`set_flag`]) if it can read split responses. Older servers
//! ignore the flag, and older clients get unsplit frames. In a split response:
//! - A flagged frame of rows holds some adds of one key. The key's last adds follow in a frame
//!   without the flag.
//! - A frame that is still too long, for example because of one large value, is sent as fragments
//!   ([`fragments`]).

use cluster_types::Cid;
use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes, put_bytes_if_any, put_number_if_any, text};
use wire::pin_pb::parse_cid;

/// The libp2p protocol id of snapshot transfers.
pub const PROTOCOL: &str = wire::crdt_pb::SNAPSHOT_PROTOCOL;

/// Maximum size of a snapshot request. It fits thousands of key ranges, plus the longest key that a
/// DAG node can hold.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;

/// The libp2p protocol id with which a peer asks whether another peer has merged some heads. The
/// request and the response are encoded like head announcements. The response holds the responder's
/// heads, or none if it cannot confirm.
pub const CONFIRM_PROTOCOL: &str = "/ipfs-cluster-rs/confirm/1.0.0";

/// Maximum size of a frame, one message of a snapshot response. Older releases, which cannot split
/// a large frame into fragments, have the same limit.
pub const MAX_FRAME_BYTES: usize = 8 << 20;

/// Maximum size of a frame from an untrusted peer, after its fragments have been reassembled.
pub const MAX_UNTRUSTED_FRAME_BYTES: usize = MAX_FRAME_BYTES;

/// Maximum size of one DAG node, or one reassembled snapshot message, that is accepted from a
/// trusted peer. It exceeds the 4 MiB limit on values because earlier releases could write larger
/// ones.
pub const MAX_ITEM_BYTES: usize = 64 << 20;

/// Maximum payload of one fragment, when a snapshot message is too large and is sent in fragments.
pub const FRAGMENT_BYTES: usize = 1 << 20;

/// The encoded flag that requests or marks a split snapshot response: protobuf field 15 with the
/// value 1. It must be at the start of a message.
const FLAG: [u8; 2] = [15 << 3, 1];

/// Number of the protobuf field that holds a fragment of an oversized frame.
const FRAGMENT: u8 = 14;

/// Maximum length of a DAG node's multihash: a 64-byte digest, with a margin for the multihash
/// prefix.
const MAX_NODE_BYTES: usize = 96;

/// A request of the snapshot protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Requests [`Frame::Extent`], [`Frame::Nodes`] and [`Frame::Deletes`], all from one read
    /// transaction.
    Extent,
    /// Requests [`Frame::Digests`] for all key ranges.
    Digests,
    /// Requests [`Frame::Rows`] for some key ranges. An empty frame marks the end of each range.
    Rows {
        /// The key prefixes of the requested ranges, in order.
        ranges: Vec<String>,
        /// In the first range, only keys greater than this one are sent. Used to resume a transfer.
        after: String,
    },
}

/// The digest of a range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digest {
    /// The common prefix of the keys in the range.
    pub range: String,
    /// The digest of the range's keys and their live adds.
    pub digest: [u8; 16],
}

/// One add of a key: the value that one DAG node wrote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Add {
    /// Multihash of the DAG node that added the key.
    pub node: Vec<u8>,
    /// Height of the DAG node that added the key.
    pub priority: u64,
    /// The value that the DAG node wrote.
    pub value: Vec<u8>,
    /// If a repair or an edit wrote this add, the id of the earlier add that it replaces.
    pub stands_for: Option<String>,
}

/// A key and its live adds: the writes of the key that have not been deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key in the CRDT set.
    pub key: String,
    /// The writes of the key that have not been deleted; never empty.
    pub adds: Vec<Add>,
}

/// The header of a snapshot, which describes the state of the sender's DAG.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The sender's heads, with their heights.
    pub heads: Vec<(Cid, u64)>,
    /// The sender's incomplete DAG traversals, as the raw keys and values of `Table::Unfinished`.
    pub unfinished: Vec<(Vec<u8>, Vec<u8>)>,
    /// The sender's index of checkpoint chunks, as raw keys and values of `Table::Meta`.
    pub roots: Vec<(Vec<u8>, Vec<u8>)>,
    /// The number of keys in the sender's set when the header was read.
    pub n_keys: u64,
}

/// One message of a snapshot response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// The snapshot header. It is the first frame of the response to [`Request::Extent`].
    Extent(SnapshotHeader),
    /// Multihashes of DAG nodes that the sender has merged.
    Nodes(Vec<Vec<u8>>),
    /// Tombstones for DAG nodes that the sender has not merged, as database keys (set key and add
    /// id).
    Deletes(Vec<Vec<u8>>),
    /// Digests of key ranges, sorted by range.
    Digests(Vec<Digest>),
    /// Keys of the pinset with their values, sorted by key.
    Rows(Vec<Entry>),
    /// Marks the end of a snapshot response.
    End,
    /// The server refuses the request for the given reason.
    Refused(String),
}

/// Returns a copy of an encoded request or frame with the split flag set. In a request, the flag
/// says that the client accepts split responses. In a frame, it says that further parts follow.
pub fn set_flag(message: &[u8]) -> Vec<u8> {
    [&FLAG, message].concat()
}

/// Returns whether an encoded request or frame has the flag that requests or marks a split
/// response.
pub fn has_flag(message: &[u8]) -> bool {
    message.starts_with(&FLAG)
}

/// Cuts an oversized encoded frame into fragments. All but the last one carry the flag that says
/// more parts follow.
pub fn fragments(message: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let n_fragments = message.len().div_ceil(FRAGMENT_BYTES);
    message
        .chunks(FRAGMENT_BYTES)
        .enumerate()
        .map(move |(n, bytes)| {
            let mut out = if n + 1 < n_fragments {
                FLAG.to_vec()
            } else {
                Vec::new()
            };
            put_bytes(&mut out, FRAGMENT, bytes);
            out
        })
}

/// Returns the payload of a message if the message is a fragment.
pub fn as_fragment(message: &[u8]) -> Option<&[u8]> {
    match Fields::new(message.strip_prefix(&FLAG).unwrap_or(message)).next() {
        Ok(Some((field, Value::Bytes(bytes)))) if field == u32::from(FRAGMENT) => Some(bytes),
        _ => None,
    }
}

impl Request {
    /// Encodes the request, without the flag that asks for split responses.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Extent => {}
            Self::Digests => put_number_if_any(&mut out, 1, 2),
            Self::Rows { ranges, after } => {
                put_number_if_any(&mut out, 1, 1);
                put_bytes_if_any(&mut out, 2, after.as_bytes());
                for range in ranges {
                    put_bytes(&mut out, 3, range.as_bytes());
                }
            }
        }
        out
    }

    /// Decodes a snapshot request.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut kind = 0;
        let mut after = "";
        let mut ranges = Vec::new();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Varint(number)) => kind = number,
                (2, Value::Bytes(bytes)) => after = text(bytes, "key")?,
                (3, Value::Bytes(bytes)) => ranges.push(text(bytes, "range")?.to_owned()),
                _ => {}
            }
        }

        match kind {
            0 => Ok(Self::Extent),
            1 => Ok(Self::Rows {
                ranges,
                after: after.to_owned(),
            }),
            2 => Ok(Self::Digests),
            kind => Err(malformed(format!("a request of the unknown kind {kind}"))),
        }
    }
}

impl Frame {
    /// Encodes the frame without its length prefix.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Extent(header) => put_bytes(&mut out, 1, &header.encode()),
            Self::Nodes(nodes) => {
                for node in nodes {
                    put_bytes(&mut out, 2, node);
                }
            }
            Self::Deletes(pairs) => {
                for pair in pairs {
                    put_bytes(&mut out, 3, pair);
                }
            }
            Self::Digests(digests) => {
                for Digest { range, digest } in digests {
                    put_bytes(&mut out, 7, &[digest, range.as_bytes()].concat());
                }
            }
            Self::Rows(rows) => {
                for row in rows {
                    put_bytes(&mut out, 4, &row.encode());
                }
            }
            Self::End => put_number_if_any(&mut out, 5, 1),
            Self::Refused(cause) => put_bytes(&mut out, 6, cause.as_bytes()),
        }
        out
    }

    /// Decodes a frame whose length prefix has been removed.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut nodes = Vec::new();
        let mut deletes = Vec::new();
        let mut rows = Vec::new();
        let mut digests = Vec::new();

        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => return SnapshotHeader::decode(bytes).map(Self::Extent),
                (2, Value::Bytes(bytes)) => nodes.push(node(bytes)?.to_vec()),
                (3, Value::Bytes(bytes)) => deletes.push(bytes.to_vec()),
                (4, Value::Bytes(bytes)) => rows.push(Entry::decode(bytes)?),
                (5, Value::Varint(_)) => return Ok(Self::End),
                (7, Value::Bytes(bytes)) => {
                    let (digest, range) = bytes
                        .split_first_chunk()
                        .ok_or_else(|| malformed("a digest that is cut short".into()))?;
                    digests.push(Digest {
                        range: text(range, "range")?.to_owned(),
                        digest: *digest,
                    });
                }
                (6, Value::Bytes(bytes)) => {
                    return Ok(Self::Refused(text(bytes, "cause")?.to_owned()));
                }
                _ => {}
            }
        }

        let counts = [nodes.len(), deletes.len(), digests.len(), rows.len()];
        let n_kinds = counts.iter().filter(|count| **count > 0).count();
        if n_kinds > 1 {
            return Err(malformed("a frame of several kinds".into()));
        }

        if !nodes.is_empty() {
            return Ok(Self::Nodes(nodes));
        }
        if !deletes.is_empty() {
            return Ok(Self::Deletes(deletes));
        }
        if !digests.is_empty() {
            return Ok(Self::Digests(digests));
        }

        // An empty frame counts as one of rows, where it marks the end of a range.
        Ok(Self::Rows(rows))
    }
}

pub(super) fn node(bytes: &[u8]) -> Result<&[u8], Error> {
    let is_name = bytes.len() <= MAX_NODE_BYTES && wire::crdt_pb::cid_of_multihash(bytes).is_some();
    if is_name {
        Ok(bytes)
    } else {
        Err(malformed(format!(
            "{} is the name of no node",
            hex::encode(bytes)
        )))
    }
}

impl SnapshotHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (head, height) in &self.heads {
            let mut message = Vec::new();
            put_bytes(&mut message, 1, &head.to_bytes());
            put_number_if_any(&mut message, 2, *height);
            put_bytes(&mut out, 1, &message);
        }

        for (field, rows) in [(2, &self.unfinished), (4, &self.roots)] {
            for (key, row) in rows {
                let mut message = Vec::new();
                put_bytes(&mut message, 1, key);
                put_bytes_if_any(&mut message, 2, row);
                put_bytes(&mut out, field, &message);
            }
        }

        put_number_if_any(&mut out, 3, self.n_keys);
        out
    }

    pub(super) fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut header = Self::default();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => {
                    let (first, _, height) = decode_pair(bytes)?;
                    let head = parse_cid(first).ok_or_else(|| {
                        malformed(format!("invalid CID {} of a head", hex::encode(first)))
                    })?;
                    header.heads.push((head, height));
                }
                (number @ (2 | 4), Value::Bytes(bytes)) => {
                    let (key, row, _) = decode_pair(bytes)?;
                    let rows = if number == 2 {
                        &mut header.unfinished
                    } else {
                        &mut header.roots
                    };
                    rows.push((key.to_vec(), row.to_vec()));
                }
                (3, Value::Varint(number)) => header.n_keys = number,
                _ => {}
            }
        }

        Ok(header)
    }
}

/// Decodes a message with two fields. Returns field 1 as bytes, field 2 as bytes, and field 2 as a
/// number.
fn decode_pair(message: &[u8]) -> Result<(&[u8], &[u8], u64), Error> {
    let mut first: &[u8] = b"";
    let mut second: &[u8] = b"";
    let mut number: u64 = 0;
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(bytes)) => first = bytes,
            (2, Value::Bytes(bytes)) => second = bytes,
            (2, Value::Varint(value)) => number = value,
            _ => {}
        }
    }
    Ok((first, second, number))
}

impl Entry {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.size());
        put_bytes(&mut out, 1, self.key.as_bytes());
        for add in &self.adds {
            let mut message = Vec::with_capacity(add.size());
            put_bytes(&mut message, 1, &add.node);
            put_number_if_any(&mut message, 2, add.priority);
            put_bytes_if_any(&mut message, 3, &add.value);
            put_bytes_if_any(
                &mut message,
                4,
                add.stands_for.as_deref().unwrap_or_default().as_bytes(),
            );
            put_bytes(&mut out, 2, &message);
        }
        out
    }

    fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut entry = Self {
            key: String::new(),
            adds: Vec::new(),
        };

        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => entry.key = text(bytes, "key")?.to_owned(),
                (2, Value::Bytes(bytes)) => entry.adds.push(Add::decode(bytes)?),
                _ => {}
            }
        }

        if entry.key.is_empty() || entry.adds.is_empty() {
            Err(malformed(format!(
                "a row of key {:?} with {} adds",
                entry.key,
                entry.adds.len()
            )))
        } else {
            Ok(entry)
        }
    }

    /// Returns the approximate encoded size of the entry.
    pub fn size(&self) -> usize {
        8 + self.key.len() + self.adds.iter().map(Add::size).sum::<usize>()
    }
}

impl Add {
    fn size(&self) -> usize {
        24 + self.node.len() + self.value.len()
    }

    fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut add = Self {
            node: Vec::new(),
            priority: 0,
            value: Vec::new(),
            stands_for: None,
        };

        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => add.node = node(bytes)?.to_vec(),
                (2, Value::Varint(number)) => add.priority = number,
                (3, Value::Bytes(bytes)) => add.value = bytes.to_vec(),
                (4, Value::Bytes(bytes)) => add.stands_for = Some(text(bytes, "id")?.to_owned()),
                _ => {}
            }
        }

        node(&add.node)?;
        Ok(add)
    }
}

#[cfg(test)]
mod tests {
    use wire::crdt_pb::node_cid;

    use super::*;

    #[test]
    fn requests_and_frames_round_trip() {
        for request in [
            Request::Extent,
            Request::Digests,
            Request::Rows {
                ranges: vec![String::new()],
                after: String::new(),
            },
            Request::Rows {
                ranges: vec!["/A".into(), "/B".into()],
                after: "/AB".into(),
            },
        ] {
            assert_eq!(Request::decode(&request.encode()).unwrap(), request);
        }
        let node = node_cid(b"node").hash().to_bytes();
        let add = |stands_for| Add {
            node: node.clone(),
            priority: 7,
            value: b"v".to_vec(),
            stands_for,
        };
        let header = SnapshotHeader {
            heads: vec![(node_cid(b"a"), 3), (node_cid(b"b"), 0)],
            unfinished: vec![
                (b"key".to_vec(), vec![]),
                (b"other".to_vec(), b"row".to_vec()),
            ],
            roots: vec![(b"root".to_vec(), b"place".to_vec())],
            n_keys: 5,
        };
        for frame in [
            Frame::Extent(header),
            Frame::Extent(SnapshotHeader::default()),
            Frame::Nodes(vec![node.clone(), node.clone()]),
            Frame::Deletes(vec![b"pair".to_vec()]),
            Frame::Digests(vec![Digest {
                range: "/A".into(),
                digest: [7; 16],
            }]),
            Frame::Rows(vec![]),
            Frame::Rows(vec![Entry {
                key: "/K".into(),
                adds: vec![add(None), add(Some("/ID".into()))],
            }]),
            Frame::End,
            Frame::Refused("not now".into()),
        ] {
            assert_eq!(Frame::decode(&frame.encode()).unwrap(), frame);
        }
    }

    #[test]
    fn bad_frames_are_errors() {
        // Each of these frames must be rejected: an invalid node hash, an entry without adds, an
        // add without a node, an invalid head, fields of different frame types, and a digest that
        // is too short.
        for bad in [
            "120161",
            "22030a014b",
            "22070a014b12021001",
            "0a050a030a0161",
            "1a0161220161",
            "3a0161",
        ] {
            assert!(Frame::decode(&hex::decode(bad).unwrap()).is_err(), "{bad}");
        }
        assert!(Request::decode(&[8, 9]).is_err());
    }
}

//! How a peer of ours gives its whole pinset to another one. Original peers do not speak it.
//!
//! A request asks for the extent of the set, or for keys after one; the answer is a stream of frames, each a length
//! (uvarint) and a message, until one marks the end.
//!
//! A request may have a flag ([`set_flag`]) that says its sender reads split responses. Releases without the flag ignore it,
//! and are sent whole frames. In a split response:
//! - a frame of rows with the flag holds some adds of one key, and the last ones follow in a frame without it;
//! - a frame that is still too long, because one value is, travels as fragments ([`fragments`]).

use cluster_compat::types::Cid;
use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes, put_bytes_if_any, put_number_if_any, text};
use wire::pin_pb::parse_cid;

/// The protocol.
pub const PROTOCOL: &str = wire::crdt_pb::SNAPSHOT_PROTOCOL;

/// Longest request: some ten thousand ranges, and a key of any length that a node can have.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;

/// The protocol by which a peer asks whether another has merged some heads. The request and the response are lists of
/// heads, as in an announcement. The response has the heads of the other peer, or none if it cannot confirm.
pub const CONFIRM_PROTOCOL: &str = "/ipfs-cluster-rs/confirm/1.0.0";

/// Longest frame. Releases that do not split responses have the same limit.
pub const MAX_FRAME_BYTES: usize = 8 << 20;

/// Longest frame from an untrusted peer, whose fragments may not add up to more.
pub const MAX_UNTRUSTED_FRAME_BYTES: usize = MAX_FRAME_BYTES;

/// Longest single value or node from a trusted peer. Only earlier releases wrote any above 4 MiB.
pub const MAX_ITEM_BYTES: usize = 64 << 20;

/// Bytes of a frame in each of its fragments.
pub const FRAGMENT_BYTES: usize = 1 << 20;

/// Field 15 with the value 1, at the start of a message.
const FLAG: [u8; 2] = [15 << 3, 1];

/// The field that holds a fragment.
const FRAGMENT: u8 = 14;

/// Longest name of a node: a multihash of 64 bytes, with room.
const MAX_NODE_BYTES: usize = 96;

/// What is requested.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// [`Frame::Extent`], [`Frame::Nodes`] and [`Frame::Deletes`], all of one moment.
    Extent,
    /// [`Frame::Digests`] of all ranges of keys.
    Digests,
    /// [`Frame::Rows`] of some ranges, one after another; an empty frame is the end of each.
    Rows {
        /// What the keys of each begin with, in order.
        ranges: Vec<String>,
        /// The last key of the first range that need not come.
        after: String,
    },
}

/// The digest of a range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digest {
    /// What the keys begin with.
    pub range: String,
    /// Of their living adds.
    pub digest: [u8; 16],
}

/// An add of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Add {
    /// Multihash of the node that added the key.
    pub node: Vec<u8>,
    /// Height of that node.
    pub priority: u64,
    /// The value.
    pub value: Vec<u8>,
    /// The id of the add it stands in for, if any.
    pub stands_for: Option<String>,
}

/// A key and its living adds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// One or more.
    pub adds: Vec<Add>,
}

/// Up to where a set goes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extent {
    /// The heads, with their heights.
    pub heads: Vec<(Cid, u64)>,
    /// What is known of nodes that are looked for: rows of the table of that name.
    pub unfinished: Vec<(Vec<u8>, Vec<u8>)>,
    /// What is known of the roots that originals begin with: rows as they are stored.
    pub roots: Vec<(Vec<u8>, Vec<u8>)>,
    /// How many keys there are, about.
    pub n_keys: u64,
}

/// A part of an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// The first one of an extent.
    Extent(Extent),
    /// Multihashes of merged nodes.
    Nodes(Vec<Vec<u8>>),
    /// Deletes of adds whose nodes are not merged, as the store spells them.
    Deletes(Vec<Vec<u8>>),
    /// Ranges of keys, in their order.
    Digests(Vec<Digest>),
    /// Keys, in their order.
    Rows(Vec<Entry>),
    /// That was all there is.
    End,
    /// There will be no answer now, and why.
    Refused(String),
}

/// Sets the flag of an encoded request or frame.
pub fn set_flag(message: &[u8]) -> Vec<u8> {
    [&FLAG, message].concat()
}

/// Whether an encoded request or frame has the flag.
pub fn has_flag(message: &[u8]) -> bool {
    message.starts_with(&FLAG)
}

/// Cuts an encoded frame into fragments. All but the last one have the flag.
pub fn fragments(message: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let n_fragments = message.len().div_ceil(FRAGMENT_BYTES);
    message.chunks(FRAGMENT_BYTES).enumerate().map(move |(n, bytes)| {
        let mut out = if n + 1 < n_fragments { FLAG.to_vec() } else { Vec::new() };
        put_bytes(&mut out, FRAGMENT, bytes);
        out
    })
}

/// The bytes that a message carries, if it is a fragment.
pub fn as_fragment(message: &[u8]) -> Option<&[u8]> {
    match Fields::new(message.strip_prefix(&FLAG).unwrap_or(message)).next() {
        Ok(Some((field, Value::Bytes(bytes)))) if field == u32::from(FRAGMENT) => Some(bytes),
        _ => None,
    }
}

impl Request {
    /// The bytes of a request.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Extent => {}
            Self::Digests => put_number_if_any(&mut out, 1, 2),
            Self::Rows { ranges, after } => {
                put_number_if_any(&mut out, 1, 1);
                put_bytes_if_any(&mut out, 2, after.as_bytes());
                ranges.iter().for_each(|range| put_bytes(&mut out, 3, range.as_bytes()));
            }
        }
        out
    }

    /// Reads a request.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        let (mut kind, mut after, mut ranges) = (0, "", Vec::new());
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
            1 => Ok(Self::Rows { ranges, after: after.to_owned() }),
            2 => Ok(Self::Digests),
            kind => Err(malformed(format!("a request of the unknown kind {kind}"))),
        }
    }
}

impl Frame {
    /// The bytes of a frame, without its length.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Self::Extent(extent) => put_bytes(&mut out, 1, &extent.encode()),
            Self::Nodes(nodes) => nodes.iter().for_each(|node| put_bytes(&mut out, 2, node)),
            Self::Deletes(pairs) => pairs.iter().for_each(|pair| put_bytes(&mut out, 3, pair)),
            Self::Digests(digests) => digests.iter().for_each(|one| {
                put_bytes(&mut out, 7, &[&one.digest, one.range.as_bytes()].concat());
            }),
            Self::Rows(rows) => rows.iter().for_each(|row| put_bytes(&mut out, 4, &row.encode())),
            Self::End => put_number_if_any(&mut out, 5, 1),
            Self::Refused(cause) => put_bytes(&mut out, 6, cause.as_bytes()),
        }
        out
    }

    /// Reads a frame.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        let (mut nodes, mut deletes, mut rows) = (Vec::new(), Vec::new(), Vec::new());
        let mut digests = Vec::new();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => return Extent::decode(bytes).map(Self::Extent),
                (2, Value::Bytes(bytes)) => nodes.push(node(bytes)?.to_vec()),
                (3, Value::Bytes(bytes)) => deletes.push(bytes.to_vec()),
                (4, Value::Bytes(bytes)) => rows.push(Entry::decode(bytes)?),
                (5, Value::Varint(_)) => return Ok(Self::End),
                (7, Value::Bytes(bytes)) => {
                    let (digest, range) = bytes
                        .split_first_chunk()
                        .ok_or_else(|| malformed("a digest that is cut short".into()))?;
                    digests.push(Digest { range: text(range, "range")?.to_owned(), digest: *digest });
                }
                (6, Value::Bytes(bytes)) => return Ok(Self::Refused(text(bytes, "cause")?.to_owned())),
                _ => {}
            }
        }
        match (nodes.is_empty(), deletes.is_empty(), digests.is_empty(), rows.is_empty()) {
            (false, true, true, true) => Ok(Self::Nodes(nodes)),
            (true, false, true, true) => Ok(Self::Deletes(deletes)),
            (true, true, false, true) => Ok(Self::Digests(digests)),
            (true, true, true, _) => Ok(Self::Rows(rows)),
            _ => Err(malformed("a frame of several kinds".into())),
        }
    }
}

fn node(bytes: &[u8]) -> Result<&[u8], Error> {
    let is_name = bytes.len() <= MAX_NODE_BYTES && wire::crdt_pb::cid_of_multihash(bytes).is_some();
    if is_name { Ok(bytes) } else { Err(malformed(format!("{} is the name of no node", hex::encode(bytes)))) }
}

impl Extent {
    fn encode(&self) -> Vec<u8> {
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

    fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut extent = Self::default();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => {
                    let (first, _, height) = parts(bytes)?;
                    let head = parse_cid(first)
                        .ok_or_else(|| malformed(format!("invalid CID {} of a head", hex::encode(first))))?;
                    extent.heads.push((head, height));
                }
                (number @ (2 | 4), Value::Bytes(bytes)) => {
                    let (key, row, _) = parts(bytes)?;
                    let rows = if number == 2 { &mut extent.unfinished } else { &mut extent.roots };
                    rows.push((key.to_vec(), row.to_vec()));
                }
                (3, Value::Varint(number)) => extent.n_keys = number,
                _ => {}
            }
        }
        Ok(extent)
    }
}

/// The first two fields of a message: bytes, then bytes or a number.
fn parts(message: &[u8]) -> Result<(&[u8], &[u8], u64), Error> {
    let (mut first, mut second, mut number): (&[u8], &[u8], u64) = (b"", b"", 0);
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
            put_bytes_if_any(&mut message, 4, add.stands_for.as_deref().unwrap_or_default().as_bytes());
            put_bytes(&mut out, 2, &message);
        }
        out
    }

    fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut entry = Self { key: String::new(), adds: Vec::new() };
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(bytes)) => entry.key = text(bytes, "key")?.to_owned(),
                (2, Value::Bytes(bytes)) => entry.adds.push(Add::decode(bytes)?),
                _ => {}
            }
        }
        match entry.key.is_empty() || entry.adds.is_empty() {
            true => Err(malformed(format!("a row of key {:?} with {} adds", entry.key, entry.adds.len()))),
            false => Ok(entry),
        }
    }

    /// Bytes it takes, about.
    pub fn size(&self) -> usize {
        8 + self.key.len() + self.adds.iter().map(Add::size).sum::<usize>()
    }
}

impl Add {
    fn size(&self) -> usize {
        24 + self.node.len() + self.value.len()
    }

    fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut add = Self { node: Vec::new(), priority: 0, value: Vec::new(), stands_for: None };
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
    fn requests_and_frames_survive_both_ways() {
        for request in [
            Request::Extent,
            Request::Digests,
            Request::Rows { ranges: vec![String::new()], after: String::new() },
            Request::Rows { ranges: vec!["/A".into(), "/B".into()], after: "/AB".into() },
        ] {
            assert_eq!(Request::decode(&request.encode()).unwrap(), request);
        }
        let node = node_cid(b"node").hash().to_bytes();
        let add = |stands_for| Add { node: node.clone(), priority: 7, value: b"v".to_vec(), stands_for };
        let extent = Extent {
            heads: vec![(node_cid(b"a"), 3), (node_cid(b"b"), 0)],
            unfinished: vec![(b"key".to_vec(), vec![]), (b"other".to_vec(), b"row".to_vec())],
            roots: vec![(b"root".to_vec(), b"place".to_vec())],
            n_keys: 5,
        };
        for frame in [
            Frame::Extent(extent),
            Frame::Extent(Extent::default()),
            Frame::Nodes(vec![node.clone(), node.clone()]),
            Frame::Deletes(vec![b"pair".to_vec()]),
            Frame::Digests(vec![Digest { range: "/A".into(), digest: [7; 16] }]),
            Frame::Rows(vec![]),
            Frame::Rows(vec![Entry { key: "/K".into(), adds: vec![add(None), add(Some("/ID".into()))] }]),
            Frame::End,
            Frame::Refused("not now".into()),
        ] {
            assert_eq!(Frame::decode(&frame.encode()).unwrap(), frame);
        }
    }

    #[test]
    fn bad_frames_are_errors() {
        // a name that is none, a row without adds, an add without a node, a head that is no CID, two kinds in one
        for bad in ["120161", "22030a014b", "22070a014b12021001", "0a050a030a0161", "1a0161220161", "3a0161"]
        {
            assert!(Frame::decode(&hex::decode(bad).unwrap()).is_err(), "{bad}");
        }
        assert!(Request::decode(&[8, 9]).is_err());
    }
}

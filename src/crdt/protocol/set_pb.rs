//! The snapshot protocol, with which a Rust peer sends its pinset to another Rust peer. Go peers do
//! not support it.
//!
//! A request asks for range digests or for entries. The response is a sequence of frames, each
//! prefixed with its length as an unsigned varint. Schema: `docs/protocols/crdt_set.proto`.
//!
//! A response can be split in two ways, and both use a flag ([`set_flag`]):
//! - A flagged frame of rows holds some adds of one key. The key's last adds follow in a frame
//!   without the flag.
//! - A frame that is still too long, for example because of one large value, is sent as fragments
//!   ([`fragments`]).
//!
//! `prost` encodes the entries. It would save no lines in requests and headers, and cannot write
//! their fields in the order that they have on the wire. Frames are read field by field, so that
//! each entry is checked before the next one takes memory.

use cluster_types::Cid;
use prost::Message as _;
use prost::bytes::Bytes;
use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes, put_bytes_if_any, put_number_if_any, text};

use super::decode_cid;

/// The libp2p protocol id of snapshot transfers.
pub const PROTOCOL: &str = wire::crdt_pb::SNAPSHOT_PROTOCOL;

/// Maximum size of a snapshot request. It fits thousands of key ranges, plus the longest key that a
/// DAG node can hold.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;

/// The libp2p protocol id with which a peer asks whether another peer has merged some heads. The
/// request and the response are encoded like head announcements. The response holds the responder's
/// heads, or none if it cannot confirm.
pub const CONFIRM_PROTOCOL: &str = "/ipfs-cluster-rs/confirm/1.0.0";

/// Maximum size of a frame, one message of a snapshot response.
pub const MAX_FRAME_BYTES: usize = 8 << 20;

/// Maximum size of a frame from an untrusted peer, after its fragments have been reassembled.
pub const MAX_UNTRUSTED_FRAME_BYTES: usize = MAX_FRAME_BYTES;

/// Maximum size of one DAG node, or one reassembled snapshot message, that is accepted from a
/// trusted peer. It exceeds the 4 MiB limit on values because stored data can hold larger ones.
pub const MAX_ITEM_BYTES: usize = 64 << 20;

/// Maximum payload of one fragment, when a snapshot message is too large and is sent in fragments.
pub const FRAGMENT_BYTES: usize = 1 << 20;

/// The encoded flag: protobuf field 15 with the value 1, at the start of a message. Every request
/// has it, because a 0.4.0 server splits no response without it.
const FLAG: [u8; 2] = [15 << 3, 1];

/// Number of the protobuf field that holds a fragment of an oversized frame.
const FRAGMENT: u8 = 14;

/// Maximum length of a DAG node's multihash: a 64-byte digest, with a margin for the multihash
/// prefix.
const MAX_NODE_BYTES: usize = 96;

/// A request of the snapshot protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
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
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Add {
    /// Multihash of the DAG node that added the key.
    #[prost(bytes = "vec", tag = "1")]
    pub node: Vec<u8>,
    /// Height of the DAG node that added the key.
    #[prost(uint64, tag = "2")]
    pub priority: u64,
    /// The value that the DAG node wrote.
    #[prost(bytes = "vec", tag = "3")]
    pub value: Vec<u8>,
    /// If a repair or an edit wrote this add, the id of the earlier add that it replaces.
    #[prost(string, optional, tag = "4")]
    pub stands_for: Option<String>,
}

/// A key and its live adds: the writes of the key that have not been deleted.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Entry {
    /// The key in the CRDT set.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The writes of the key that have not been deleted; never empty.
    #[prost(message, repeated, tag = "2")]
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
    /// Digests of key ranges, sorted by range.
    Digests(Vec<Digest>),
    /// Keys of the pinset with their values, sorted by key.
    Rows(Vec<Entry>),
    /// Marks the end of a snapshot response.
    End,
    /// The server refuses the request for the given reason.
    Refused(String),
}

/// Returns a copy of an encoded frame with the flag that says that further parts follow.
pub fn set_flag(message: &[u8]) -> Vec<u8> {
    [&FLAG, message].concat()
}

/// Returns whether an encoded request or frame has the flag.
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
    /// Encodes the request, with the flag.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = FLAG.to_vec();
        match self {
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

    /// Decodes a snapshot request. One without the flag is an error, because its sender would take
    /// a part of an entry for the whole.
    pub fn decode(message: &[u8]) -> Result<Self, Error> {
        if !has_flag(message) {
            return Err(malformed("a request for an unsplit response".into()));
        }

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
            Self::Digests(digests) => {
                for Digest { range, digest } in digests {
                    put_bytes(&mut out, 7, &[digest, range.as_bytes()].concat());
                }
            }
            Self::Rows(rows) => {
                for row in rows {
                    put_bytes(&mut out, 4, &row.encode_to_vec());
                }
            }
            Self::End => put_number_if_any(&mut out, 5, 1),
            Self::Refused(cause) => put_bytes(&mut out, 6, cause.as_bytes()),
        }
        out
    }

    /// Decodes a frame whose length prefix has been removed. `prost` copies each value once from
    /// `Bytes`, but twice from a slice.
    pub fn decode(message: &Bytes) -> Result<Self, Error> {
        let mut rows = Vec::new();
        let mut digests = Vec::new();

        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            match field {
                (4, Value::Bytes(bytes)) => rows.push(decode_entry(message.slice_ref(bytes))?),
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

        if digests.is_empty() {
            // An empty frame counts as one of rows, where it marks the end of a range.
            return Ok(Self::Rows(rows));
        }
        if !rows.is_empty() {
            return Err(malformed("a frame of several kinds".into()));
        }
        Ok(Self::Digests(digests))
    }
}

fn decode_entry(message: Bytes) -> Result<Entry, Error> {
    let entry = Entry::decode(message).map_err(|e| malformed(e.to_string()))?;
    if entry.key.is_empty() || entry.adds.is_empty() {
        return Err(malformed(format!(
            "a row of key {:?} with {} adds",
            entry.key,
            entry.adds.len()
        )));
    }

    for add in &entry.adds {
        check_node(&add.node)?;
    }
    Ok(entry)
}

/// Fails unless `hash` can be the multihash of a DAG node.
pub(super) fn check_node(hash: &[u8]) -> Result<(), Error> {
    if hash.len() > MAX_NODE_BYTES || wire::crdt_pb::cid_of_multihash(hash).is_none() {
        return Err(malformed(format!(
            "{} is the name of no node",
            hex::encode(hash)
        )));
    }
    Ok(())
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
                    let (head, _, height) = decode_pair(bytes)?;
                    header.heads.push((decode_cid(head)?, height));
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

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> Bytes {
        hex::decode(text.replace(' ', "")).unwrap().into()
    }

    #[test]
    fn requests_have_their_recorded_bytes() {
        let rows = |ranges: &[&str], after: &str| Request::Rows {
            ranges: ranges.iter().map(|range| (*range).to_owned()).collect(),
            after: after.into(),
        };
        let cases = [
            (Request::Digests, "7801 0802"),
            (rows(&[""], ""), "7801 0801 1a00"),
            (
                rows(&["/A", "/B"], "/AB"),
                "7801 0801 12032f4142 1a022f41 1a022f42",
            ),
        ];

        for (request, recorded) in cases {
            assert_eq!(request.encode(), bytes(recorded));
            assert_eq!(Request::decode(&bytes(recorded)), Ok(request));
        }
    }

    #[test]
    fn frames_have_their_recorded_bytes() {
        let plain = Add {
            node: vec![0, 1, 0xab],
            priority: 7,
            value: b"v".to_vec(),
            stands_for: None,
        };
        let conditional = Add {
            node: vec![0, 1, 0xcd],
            stands_for: Some("/ID".into()),
            ..Add::default()
        };
        let entry = Entry {
            key: "/K".into(),
            adds: vec![plain, conditional],
        };
        let digest = Digest {
            range: "/A".into(),
            digest: [7; 16],
        };
        let cases = [
            (
                Frame::Rows(vec![entry]),
                "221c 0a022f4b 120a 0a030001ab 1007 1a0176 120a 0a030001cd 22032f4944",
            ),
            (Frame::Rows(Vec::new()), ""),
            (
                Frame::Digests(vec![digest]),
                "3a12 07070707070707070707070707070707 2f41",
            ),
            (Frame::End, "2801"),
            (Frame::Refused("no".into()), "32026e6f"),
        ];

        for (frame, recorded) in cases {
            assert_eq!(frame.encode(), bytes(recorded));
            assert_eq!(Frame::decode(&bytes(recorded)), Ok(frame));
        }
    }

    #[test]
    fn header_has_its_recorded_bytes() {
        let header = SnapshotHeader {
            heads: vec![(decode_cid(&bytes("01700001ab")).unwrap(), 3)],
            unfinished: vec![(b"k".to_vec(), Vec::new())],
            roots: vec![(b"r".to_vec(), b"p".to_vec())],
            n_keys: 5,
        };
        let recorded = bytes("0a09 0a0501700001ab 1003 1203 0a016b 2206 0a0172 120170 1805");

        assert_eq!(header.encode(), recorded);
        assert_eq!(SnapshotHeader::decode(&recorded), Ok(header));
    }

    #[test]
    fn bad_messages_are_errors() {
        let frames = [
            ("an entry without adds", "2203 0a014b"),
            ("an entry without a key", "2207 1205 0a030001ab"),
            ("an add without a node", "2207 0a014b 12021001"),
            ("an invalid node", "2208 0a014b 1203 0a0161"),
            ("a short digest", "3a0161"),
            (
                "two kinds",
                "220a 0a014b 1205 0a030001ab 3a10 07070707070707070707070707070707",
            ),
        ];
        for (fault, frame) in frames {
            assert!(Frame::decode(&bytes(frame)).is_err(), "{fault}");
        }

        assert!(SnapshotHeader::decode(&bytes("0a03 0a0161")).is_err());
        assert!(Request::decode(&bytes("7801 0809")).is_err());
    }
}

//! IPLD values and codecs, hashes and CIDs, UnixFS, CAR files, and the importer that turns uploads into blocks. The
//! importer's design is described in `docs/design/add.md`.
//!
//! Blocks are untrusted input. Decoders limit lengths and nesting depth, and return an error for an invalid block.

pub mod adder;
pub mod builder;
pub mod car;
pub mod cbor;
pub mod cids;
mod git;
pub mod hamt;
pub mod hash;
mod inline;
mod jose;
mod json;
pub mod names;
pub mod pb;
mod sink;
pub mod unixfs;

use std::collections::BTreeMap;

use cluster_compat::types::Cid;

use self::pb::PbLink;
use self::sink::{LinkVisitor, Sink};

/// Multicodec codes of the block formats.
pub const RAW: u64 = 0x55;
pub const DAG_PB: u64 = 0x70;
pub const DAG_CBOR: u64 = 0x71;
pub const DAG_JSON: u64 = 0x0129;
pub const CBOR: u64 = 0x51;
pub const JSON: u64 = 0x0200;
pub(crate) const DAG_JOSE: u64 = 0x85;
pub const LIBP2P_KEY: u64 = 0x72;
pub(crate) const GIT_RAW: u64 = 0x78;

/// Maximum nesting depth that the decoders accept.
const MAX_DEPTH: usize = 256;

pub use self::cbor::{decode as decode_cbor, encode as encode_cbor};
pub use self::inline::{LongCid, parse as parse_long_cid, stored_apart, take as take_cid};
pub use self::json::{decode as decode_json, encode as encode_json};

/// A value in the IPLD data model.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    /// A string. It is stored as bytes because blocks from other sources may contain invalid UTF-8.
    Text(Vec<u8>),
    Bytes(Vec<u8>),
    List(Vec<Value>),
    /// A map, with its entries in the order in which the block has them.
    Map(Vec<(Vec<u8>, Value)>),
    /// A link. The CID is boxed because it is three times as large as any other value.
    Link(Box<Cid>),
    /// A link whose identity CID does not fit in a `Cid`. It holds the SHA2-256 CID of the inline data, and the
    /// original bytes.
    LongLink(Box<Cid>, LongCid),
}

impl Value {
    /// Creates a link. If the real CID is an identity CID too long for `Cid`, `long` holds its bytes and `cid` is a
    /// substitute.
    pub fn link(cid: Cid, long: Option<LongCid>) -> Self {
        let cid = Box::new(cid);
        match long {
            None => Self::Link(cid),
            Some(long) => Self::LongLink(cid, long),
        }
    }

    /// Resolves one path segment as a map key or list index.
    pub fn step(&self, segment: &str) -> Option<&Value> {
        match self {
            Self::Map(entries) => {
                entries.iter().find(|(key, _)| key == segment.as_bytes()).map(|(_, value)| value)
            }
            Self::List(items) => segment.parse::<usize>().ok().and_then(|at| items.get(at)),
            _ => None,
        }
    }

    /// Visits all links in this value, in order.
    pub fn each_link(&self, visit: LinkVisitor<'_>) -> Result<(), String> {
        match self {
            Self::Link(cid) => visit(PbLink::unnamed(**cid, None)),
            Self::LongLink(cid, long) => visit(PbLink::unnamed(**cid, Some(long.clone()))),
            Self::List(items) => items.iter().try_for_each(|item| item.each_link(visit)),
            Self::Map(entries) => entries.iter().try_for_each(|(_, value)| value.each_link(visit)),
            _ => Ok(()),
        }
    }
}

/// Visits the links of a block in order. As in `go-ipld-legacy`, a codec without links yields none, and an unknown
/// codec is an error.
pub fn each_link(cid: &Cid, block: &[u8], visit: LinkVisitor<'_>) -> Result<(), String> {
    match cid.codec() {
        RAW => Ok(()),
        DAG_PB => pb::each_link(block, visit).map(drop),
        codec @ (DAG_CBOR | CBOR) => cbor::read(block, codec == DAG_CBOR, Sink::Links(visit)).map(drop),
        codec @ (DAG_JSON | JSON) => json::read(block, codec == DAG_JSON, Sink::Links(visit)).map(drop),
        _ => value(cid, block)?.each_link(visit),
    }
}

/// Decodes a block with the codec of its CID.
pub fn value(cid: &Cid, block: &[u8]) -> Result<Value, String> {
    match cid.codec() {
        RAW | LIBP2P_KEY => Ok(Value::Bytes(block.to_vec())),
        DAG_PB => Ok(pb::Node::decode(block)?.into_value()),
        DAG_CBOR => decode_cbor(block, true),
        CBOR => decode_cbor(block, false),
        DAG_JOSE => jose::decode(block),
        GIT_RAW => git::decode(block),
        DAG_JSON => decode_json(block, true),
        JSON => decode_json(block, false),
        code => Err(format!("no decoder registered for multicodec code {code} ({code:#x})")),
    }
}

/// Encodes a value with the given codec.
pub fn encode(codec: u64, value: &Value) -> Result<Vec<u8>, String> {
    match codec {
        RAW => match value {
            Value::Bytes(bytes) => Ok(bytes.clone()),
            other => Err(format!(
                "func called on wrong kind: \"AsBytes\" called on a {} node (kind: {}), but only makes sense on bytes",
                other.kind(),
                other.kind()
            )),
        },
        DAG_PB => pb::Node::from_value(value).map(|node| node.encode()),
        DAG_CBOR => Ok(encode_cbor(value)),
        CBOR => match has_link(value) {
            false => Ok(encode_cbor(value)),
            true => Err("cannot encode link in cbor".into()),
        },
        DAG_JOSE => jose::encode(value),
        DAG_JSON => Ok(encode_json(value, true)),
        JSON => match has_link(value) {
            false => Ok(encode_json(value, false)),
            true => Err("cannot marshal IPLD links to this codec".into()),
        },
        code => Err(format!("no encoder registered for multicodec code {code} ({code:#x})")),
    }
}

fn has_link(value: &Value) -> bool {
    value.each_link(&mut |_| Err(String::new())).is_err()
}

impl Value {
    /// Returns the name of the value's kind in the IPLD data model.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float",
            Self::Text(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::List(_) => "list",
            Self::Map(_) => "map",
            Self::Link(_) | Self::LongLink(..) => "link",
        }
    }
}

/// Sorts map entries by key: bytewise for DAG-JSON, or by length first (`by_length`) for DAG-CBOR.
fn sorted(entries: &[(Vec<u8>, Value)], by_length: bool) -> Vec<&(Vec<u8>, Value)> {
    type Key<'a> = (usize, &'a [u8]);
    let mut by_key: BTreeMap<Key<'_>, &(Vec<u8>, Value)> = BTreeMap::new();
    for entry in entries {
        by_key.insert((if by_length { entry.0.len() } else { 0 }, entry.0.as_slice()), entry);
    }
    by_key.into_values().collect()
}

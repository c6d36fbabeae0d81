//! IPLD: values and their codecs, hashes and CIDs, UnixFS with its sharded directories, CAR files.
//!
//! Blocks come from others: lengths and depths are bounded, and what is no valid block is an error.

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

/// Codecs of blocks.
pub const RAW: u64 = 0x55;
pub const DAG_PB: u64 = 0x70;
pub const DAG_CBOR: u64 = 0x71;
pub const DAG_JSON: u64 = 0x0129;
pub const CBOR: u64 = 0x51;
pub const JSON: u64 = 0x0200;
pub(crate) const DAG_JOSE: u64 = 0x85;
pub const LIBP2P_KEY: u64 = 0x72;
pub(crate) const GIT_RAW: u64 = 0x78;

/// Deepest nesting that is read.
const MAX_DEPTH: usize = 256;

pub use self::cbor::{decode as decode_cbor, encode as encode_cbor};
pub use self::inline::{LongCid, parse as parse_long_cid, stored_apart, take as take_cid};
pub use self::json::{decode as decode_json, encode as encode_json};

/// A value of the data model.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    /// Mostly UTF-8: blocks of others hold what they like.
    Text(Vec<u8>),
    Bytes(Vec<u8>),
    List(Vec<Value>),
    /// In the order of the block.
    Map(Vec<(Vec<u8>, Value)>),
    /// Boxed, because a CID is three times as large as any other value.
    Link(Box<Cid>),
    /// A CID that holds its block and is longer than ours: the one that stands for it, and its bytes.
    LongLink(Box<Cid>, LongCid),
}

impl Value {
    /// A link, whose CID may stand for a longer one.
    pub fn link(cid: Cid, long: Option<LongCid>) -> Self {
        let cid = Box::new(cid);
        match long {
            None => Self::Link(cid),
            Some(long) => Self::LongLink(cid, long),
        }
    }

    /// What `segment` of a path leads to.
    pub fn step(&self, segment: &str) -> Option<&Value> {
        match self {
            Self::Map(entries) => {
                entries.iter().find(|(key, _)| key == segment.as_bytes()).map(|(_, value)| value)
            }
            Self::List(items) => segment.parse::<usize>().ok().and_then(|at| items.get(at)),
            _ => None,
        }
    }

    /// Visits all links in it, in order.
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

/// Visits the links of a block in order. (Go: `go-ipld-legacy`: formats without links are leaves, unknown ones errors.)
pub fn each_link(cid: &Cid, block: &[u8], visit: LinkVisitor<'_>) -> Result<(), String> {
    match cid.codec() {
        RAW => Ok(()),
        DAG_PB => pb::each_link(block, visit).map(drop),
        codec @ (DAG_CBOR | CBOR) => cbor::read(block, codec == DAG_CBOR, Sink::Links(visit)).map(drop),
        codec @ (DAG_JSON | JSON) => json::read(block, codec == DAG_JSON, Sink::Links(visit)).map(drop),
        _ => value(cid, block)?.each_link(visit),
    }
}

/// A block as a value.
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

/// A value in a codec.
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
    /// Its kind, as IPLD names it.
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

/// Keys in the order of DAG-CBOR and DAG-JSON: DAG-CBOR by length first.
fn sorted(entries: &[(Vec<u8>, Value)], by_length: bool) -> Vec<&(Vec<u8>, Value)> {
    type Key<'a> = (usize, &'a [u8]);
    let mut by_key: BTreeMap<Key<'_>, &(Vec<u8>, Value)> = BTreeMap::new();
    for entry in entries {
        by_key.insert((if by_length { entry.0.len() } else { 0 }, entry.0.as_slice()), entry);
    }
    by_key.into_values().collect()
}

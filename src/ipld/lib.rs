//! IPLD values and codecs, hashes and CIDs, UnixFS, CAR files, the importer that turns uploads into
//! blocks, [`read`], which turns blocks into files again, and [`edit`], which changes directories.
//! The importer's design is described in `docs/design/add.md`.
//!
//! Blocks are untrusted input. Decoders limit lengths and nesting depth, and return an error for an
//! invalid block. [`check`] and [`value`] refuse what Kubo refuses. [`each_link`] overlooks faults
//! that leave the links readable, so that one such block in a pinned DAG cannot stop garbage
//! collection.

pub mod adder;
pub mod builder;
pub mod car;
pub mod cbor;
pub mod cids;
pub mod edit;
mod error;
mod git;
pub mod hamt;
pub mod hash;
mod inline;
mod jose;
mod json;
pub mod names;
pub mod pb;
pub mod read;
mod sink;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod unixfs;

use std::collections::BTreeMap;

use cluster_types::Cid;

use self::cbor::Rules;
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

/// Maximum nesting depth that the decoders accept. Go: go-ipld-prime, `defaultMaxDepth`.
const MAX_DEPTH: usize = 1024;

pub use self::cbor::{decode as decode_cbor, encode as encode_cbor};
pub use self::error::{Error, WrongKind};
pub use self::inline::{
    LongCid, each_nested_link, inline_block, parse as parse_long_cid, stored_apart,
    take as take_cid,
};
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
    /// A link whose identity CID does not fit in a `Cid`. It holds the SHA2-256 CID of the inline
    /// data, and the original bytes.
    LongLink(Box<Cid>, LongCid),
}

impl Value {
    /// Creates a link. If the real CID is an identity CID too long for `Cid`, `long` holds its
    /// bytes and `cid` is a substitute.
    pub fn link(cid: Cid, long: Option<LongCid>) -> Self {
        let cid = Box::new(cid);
        match long {
            None => Self::Link(cid),
            Some(long) => Self::LongLink(cid, long),
        }
    }

    /// Resolves one path segment as a map key or list index.
    pub fn step(&self, segment: &str) -> Option<&Value> {
        self.step_bytes(segment.as_bytes())
    }

    /// Like [`Value::step`], for a segment that may not be UTF-8.
    pub fn step_bytes(&self, segment: &[u8]) -> Option<&Value> {
        match self {
            Self::Map(entries) => entries
                .iter()
                .find(|(key, _)| key == segment)
                .map(|(_, value)| value),
            Self::List(items) => {
                let index: usize = std::str::from_utf8(segment).ok()?.parse().ok()?;
                items.get(index)
            }
            _ => None,
        }
    }

    /// Visits this value and all values in it, in order and with their nesting depth, until `visit`
    /// fails.
    fn walk(
        &self,
        depth: usize,
        visit: &mut dyn FnMut(&Self, usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        visit(self, depth)?;

        match self {
            Self::List(items) => {
                for item in items {
                    item.walk(depth + 1, visit)?;
                }
            }
            Self::Map(entries) => {
                for (_, value) in entries {
                    value.walk(depth + 1, visit)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Visits all links in this value, in order.
    pub fn each_link(&self, visit: LinkVisitor<'_>) -> Result<(), Error> {
        self.walk(0, &mut |value, _| match value {
            Self::Link(cid) => visit(PbLink::unnamed(**cid, None)),
            Self::LongLink(cid, long) => visit(PbLink::unnamed(**cid, Some(long.clone()))),
            _ => Ok(()),
        })
    }
}

/// Visits the links of a block in order. As in `go-ipld-legacy`, a codec without links yields none,
/// and an unknown codec is an error.
pub fn each_link(cid: &Cid, block: &[u8], visit: LinkVisitor<'_>) -> Result<(), Error> {
    match cid.codec() {
        RAW => Ok(()),
        DAG_PB => pb::each_link(block, visit).map(drop),
        codec @ (DAG_CBOR | CBOR) => {
            let rules = Rules {
                has_links: codec == DAG_CBOR,
                is_strict: false,
            };
            cbor::read(block, rules, Sink::Links(visit)).map(drop)
        }
        codec @ (DAG_JSON | JSON) => {
            json::read(block, codec == DAG_JSON, Sink::Links(visit)).map(drop)
        }
        _ => value(cid, block)?.each_link(visit),
    }
}

/// Returns the links of a block up to the first decoding error. If the block matches its CID,
/// nobody can follow its further links either.
pub fn readable_links(cid: &Cid, block: &[u8]) -> Vec<Cid> {
    let mut links = Vec::new();
    let _ = each_link(cid, block, &mut |link| {
        links.push(link.cid);
        Ok(())
    });
    links
}

/// Returns whether a block has a link. It reads no further than the first one, and a block that
/// cannot be decoded counts as having one.
pub fn has_links(cid: &Cid, block: &[u8]) -> bool {
    each_link(cid, block, &mut |_| Err(Error::Invalid("it has a link"))).is_err()
}

/// Like [`each_link`], but also fails if Kubo cannot decode the block. Every import checks its
/// blocks with this.
pub fn check(cid: &Cid, block: &[u8], visit: LinkVisitor<'_>) -> Result<(), Error> {
    match cid.codec() {
        DAG_PB => pb::check_field_order(block).and_then(|()| each_link(cid, block, visit)),
        codec @ (DAG_CBOR | CBOR) => {
            let rules = Rules {
                has_links: codec == DAG_CBOR,
                is_strict: true,
            };
            cbor::read(block, rules, Sink::Links(visit)).map(drop)
        }
        codec => check_codec(codec).and_then(|()| each_link(cid, block, visit)),
    }
}

/// Fails if Kubo has no decoder for a codec, and therefore cannot pin its blocks.
pub fn check_codec(codec: u64) -> Result<(), Error> {
    match codec {
        RAW | DAG_PB | DAG_CBOR | CBOR | DAG_JSON | JSON | DAG_JOSE | GIT_RAW => Ok(()),
        _ => Err(Error::NoDecoder(codec)),
    }
}

/// Decodes a block with the codec of its CID.
pub fn value(cid: &Cid, block: &[u8]) -> Result<Value, Error> {
    match cid.codec() {
        RAW | LIBP2P_KEY => Ok(Value::Bytes(block.to_vec())),
        DAG_PB => {
            // The decoder itself overlooks the order, for the sake of `each_link`.
            pb::check_field_order(block)?;
            Ok(pb::Node::decode(block)?.into_value())
        }
        DAG_CBOR => decode_cbor(block, true),
        CBOR => decode_cbor(block, false),
        DAG_JOSE => Ok(jose::decode(&decode_cbor(block, true)?)?),
        GIT_RAW => git::decode(block),
        DAG_JSON => decode_json(block, true),
        JSON => decode_json(block, false),
        code => Err(Error::NoDecoder(code)),
    }
}

/// Encodes a value with the given codec.
pub fn encode(codec: u64, value: &Value) -> Result<Vec<u8>, Error> {
    match codec {
        RAW => match value {
            Value::Bytes(bytes) => Ok(bytes.clone()),
            other => Err(other.wrong_kind("AsBytes", other.kind(), "bytes")),
        },
        DAG_PB => pb::Node::from_value(value).map(|node| node.encode()),
        DAG_CBOR => Ok(encode_cbor(value)),
        CBOR => cbor::encode_plain(value),
        DAG_JOSE => Ok(jose::encode(value)?),
        DAG_JSON | JSON => {
            let has_links = codec == DAG_JSON;
            json::check_encodable(value, has_links)?;
            Ok(encode_json(value, has_links))
        }
        code => Err(Error::NoEncoder(code)),
    }
}

/// Like [`encode`], for a block that will be stored. The JSON decoders read only signed 64-bit
/// integers, so the JSON codecs refuse a larger one.
pub fn encode_block(codec: u64, value: &Value) -> Result<Vec<u8>, Error> {
    if matches!(codec, DAG_JSON | JSON) {
        value.walk(0, &mut |value, _| match value {
            Value::Int(number) if i64::try_from(*number).is_err() => Err(Error::Invalid(
                "unsigned integer out of range of int64 type",
            )),
            _ => Ok(()),
        })?;
    }

    encode(codec, value)
}

impl Value {
    /// Returns the error for calling `method` on this value, whose Go type is `node`.
    fn wrong_kind(&self, method: &'static str, node: &'static str, wanted: &'static str) -> Error {
        Error::WrongKind(Box::new(WrongKind {
            method,
            node,
            kind: self.kind(),
            wanted,
        }))
    }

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
        let key = entry.0.as_slice();
        let rank = if by_length { key.len() } else { 0 };
        by_key.insert((rank, key), entry);
    }
    by_key.into_values().collect()
}

//! Wire formats of messages between peers: msgpack for RPC and metrics, protobuf for stored pins,
//! the CRDT and bitswap.
//!
//! These formats differ from the JSON API in their field names (`rn` for `replication_factor_min`)
//! and in their empty values. Each module converts one type of `cluster_types` to bytes and
//! back. Formats shared with Go peers are tested against recordings. `docs/protocols/README.md`
//! describes the messages that only Rust peers use.
//!
//! Invariants:
//! - Decoding never panics, and its allocations are proportional to the size of its input.
//! - Encoding matches the Go implementation byte for byte, except that map entries are sorted
//!   instead of random.

pub mod activity;
pub mod add;
pub mod bars;
pub mod bitswap_pb;
pub mod call;
pub mod crdt_pb;
pub mod custody;
pub mod daemon;
pub mod dht_pb;
pub mod directives;
pub mod edit;
pub mod encoding;
pub mod files;
pub mod gc;
pub mod health;
pub mod hub;
pub mod id;
pub mod key;
pub mod members;
pub mod merge;
pub mod metric;
pub mod moves;
pub mod msgpack;
pub mod orphan;
pub mod pb;
pub mod pin;
pub mod pin_pb;
pub mod replicas;
pub mod round_trip;
pub mod statements;
pub mod status;
pub mod status_page;
pub mod text;
pub mod tokens;
pub mod why;

/// An error in decoding a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input ends inside a value.
    #[error("msgpack: input ends at byte {at}, inside a value")]
    Cut {
        /// Length of the input.
        at: usize,
    },
    /// A value has a different type than its field requires.
    #[error("msgpack: byte {at} starts {found}, expected {expected}")]
    Mismatch {
        /// Byte offset of the value.
        at: usize,
        /// The type that was found.
        found: &'static str,
        /// The type that the field requires.
        expected: &'static str,
    },
    /// A value has the right type but invalid content.
    #[error("msgpack: value before byte {at}: {reason}")]
    Invalid {
        /// Byte offset of the end of the value.
        at: usize,
        /// A description of the invalid value.
        reason: String,
    },
    /// A pin has no CID. The Go implementation would store such a pin under an unusable key.
    #[error("pin without a CID")]
    PinWithoutCid,
    /// A pin status or another per-pin record has no CID.
    #[error("status without a CID")]
    RowWithoutCid,
    /// A block has no CID.
    #[error("block without a CID")]
    BlockWithoutCid,
    /// A protobuf message is malformed.
    #[error("protobuf: {0}")]
    Protobuf(String),
    /// JSON is malformed or has another shape. This is the message of `serde_json`, whose error
    /// can be neither cloned nor compared.
    #[error("{0}")]
    Json(String),
}

#[cfg(test)]
mod tests;

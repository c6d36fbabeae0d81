//! The error of the codecs, and of the code that visits the links of a block.

use std::fmt::Display;

use base::protobuf;
use cluster_types::Cid;

use crate::json::MAX_INDENT_BYTES;
use crate::pb::{LINK_FIELDS, MAX_LINKS};
use crate::sink::MAX_VALUES;
use crate::{MAX_DEPTH, hamt, jose};

/// Why a block cannot be decoded, encoded or traversed. Messages match Kubo's if Kubo has the same
/// error.
///
/// The recursive decoders return it at every level of a document, so it must stay smaller than a
/// [`Value`](crate::Value). Larger facts are boxed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("unexpected EOF")]
    Eof,
    /// The block breaks a rule whose message has no values.
    #[error("{0}")]
    Invalid(&'static str),
    #[error("{0}: {1:#x}")]
    InvalidByte(&'static str, u8),
    #[error("invalid cid: {0}")]
    InvalidCid(Box<str>),
    /// A library has refused a CID, a hash, base64 or hexadecimal digits, with these words.
    #[error("{0}")]
    Library(Box<str>),
    #[error("cannot repeat map key {0:?}")]
    RepeatedKey(Box<str>),
    #[error("{0}")]
    WrongKind(Box<WrongKind>),
    #[error("no decoder registered for multicodec code {0} ({0:#x})")]
    NoDecoder(u64),
    #[error("no encoder registered for multicodec code {0} ({0:#x})")]
    NoEncoder(u64),

    // Limits.
    #[error("{0} is nested more than {MAX_DEPTH} levels deep")]
    TooDeep(&'static str),
    #[error("the block exceeds the limit of {MAX_VALUES} values; read it as a raw block")]
    TooManyValues,
    #[error("the node exceeds the limit of {MAX_LINKS} links; read it as a raw block")]
    TooManyLinks,
    #[error("the DAG is too wide: its links exceed the limit of {0} MiB for one request")]
    TooWide(usize),
    #[error(
        "the indentation of the JSON document exceeds the limit of {} MiB; use dag-json",
        MAX_INDENT_BYTES >> 20
    )]
    TooIndented,

    // CBOR, and the formats that are built on it.
    #[error("unhandled cbor tag {0}")]
    CborTag(u64),
    #[error("unknown simple value {0} in CBOR")]
    CborSimpleValue(u8),
    #[error("{0}")]
    Jose(Box<jose::Error>),
    #[error("the version is {0}")]
    CarVersion(i64),
    #[error("key {0:?} of the map is no number")]
    IndexKey(Box<str>),
    #[error("entry {0} of the map is no link")]
    IndexEntry(Box<str>),

    // JSON.
    #[error("unexpected content where {0} was expected at byte {1}")]
    Literal(&'static str, u32),
    #[error("strconv.ParseInt: parsing {0:?}: invalid syntax")]
    Number(Box<str>),
    #[error("strconv.ParseInt: parsing {0:?}: value out of range")]
    IntRange(Box<str>),
    #[error("strconv.ParseFloat: parsing {0:?}: value out of range")]
    FloatRange(Box<str>),
    #[error("invalid escape \\u{}", .0.escape_ascii())]
    Escape([u8; 4]),
    #[error("expected comma or {0:?}, got {1:?}")]
    Separator(char, char),
    #[error("expect {0}, got {1:?}")]
    Expected(&'static str, char),

    // Git.
    #[error("unrecognized object type: {0:?}")]
    GitType(Box<str>),
    #[error("invalid personInfo: {0:?}")]
    GitPerson(Box<str>),

    // dag-pb.
    #[error("protobuf: {0}")]
    Protobuf(protobuf::Error),
    #[error("protobuf: ({0}) invalid wireType, expected {1}, got {2}")]
    WireType(&'static str, u8, u8),
    #[error("protobuf: (PBNode) invalid fieldNumber, expected 1 or 2, got {0}")]
    NodeField(u32),
    #[error("protobuf: (PBLink) invalid fieldNumber, expected 1, 2 or 3, got {0}")]
    LinkField(u32),
    #[error("protobuf: (PBLink) duplicate {0} section")]
    RepeatedField(&'static str),
    #[error(
        "protobuf: (PBLink) invalid order, found {} before {}",
        LINK_FIELDS[*.0],
        LINK_FIELDS[*.1]
    )]
    FieldOrder(usize, usize),
    #[error("invalid key for map dagpb.PBNode: {0:?}: no such field")]
    NodeKey(Box<str>),
    #[error("invalid key for map dagpb.PBLink: {0:?}: no such field")]
    LinkKey(Box<str>),
    #[error("Link has negative Tsize value [{0}]")]
    NegativeSize(Box<i128>),

    // UnixFS.
    #[error("unrecognized type of node: {0}")]
    NodeType(u64),
    #[error(transparent)]
    Hamt(#[from] hamt::TooDeep),
    #[error("invalid sharded directory: a node is not a shard with {0} slots")]
    NotShard(u64),
    #[error("{0} is nested too deep: the limit for a file is {1} levels")]
    FileTooDeep(Box<Cid>, usize),
    #[error("{0} does not say how large its parts are")]
    NoPartSizes(Box<Cid>),
    #[error("{0} has more bytes than there are")]
    FileTooLarge(Box<Cid>),
}

/// go-ipld-prime's error for calling `method` on a value whose Go type is `node`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "func called on wrong kind: \"{method}\" called on a {node} node (kind: {kind}), but only \
     makes sense on {wanted}"
)]
pub struct WrongKind {
    pub(crate) method: &'static str,
    pub(crate) node: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) wanted: &'static str,
}

impl Error {
    pub(crate) fn invalid_cid(cause: impl Display) -> Self {
        Self::InvalidCid(cause.to_string().into())
    }

    pub(crate) fn library(cause: impl Display) -> Self {
        Self::Library(cause.to_string().into())
    }
}

impl From<protobuf::Error> for Error {
    fn from(cause: protobuf::Error) -> Self {
        match cause {
            protobuf::Error::Cut => Self::Eof,
            cause => Self::Protobuf(cause),
        }
    }
}

/// Converts a part of a block for a message.
pub(crate) fn shown(bytes: &[u8]) -> Box<str> {
    String::from_utf8_lossy(bytes).into()
}

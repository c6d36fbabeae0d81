//! Why the text or the bytes of a CID, a peer ID or a multihash cannot be decoded.

use super::TooLong;
use crate::go::quote::{quote, quote_char};

/// A fault in one layer of an identifier's encoding. Where Go refuses the same input, the message
/// is that of its library.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    #[error(transparent)]
    TooLong(#[from] TooLong),

    // Multibase: go-multibase and the decoders that it calls.
    #[error("selected encoding not supported")]
    UnknownBase,
    #[error("error while conversion: strconv.ParseInt: parsing {}: invalid syntax", quote(.0))]
    Base2(String),
    #[error("encoding/hex: invalid byte: {}", code_point(*.0))]
    HexDigit(u8),
    #[error("encoding/hex: odd length hex string")]
    HexLength,
    #[error("illegal base{base} data at input byte {at}")]
    Corrupt { base: u8, at: usize },
    #[error("can not decode zero-length string")]
    Base36Empty,
    #[error("invalid base36 character ({})", quote_char(*.0))]
    Base36Digit(char),
    #[error("zero length string")]
    Base58Empty,
    #[error("invalid base58 digit ({})", quote_char(*.0))]
    Base58Digit(char),
    #[error("high-bit set on invalid digit")]
    Base58NotAscii,
    #[error("illegal base256emoji data at input byte {at}, char: '{found}'")]
    Emoji { at: usize, found: char },

    // Varints: go-varint.
    #[error("varints larger than uint63 not supported")]
    VarintOverflow,
    #[error("varint not minimally encoded")]
    VarintNotMinimal,
    #[error("varints malformed, could not reach the end")]
    VarintCut,

    // Multihashes: go-multihash.
    #[error("input isn't valid multihash")]
    HashNotBase58,
    #[error("multihash too short. must be >= 2 bytes")]
    HashTooShort,
    #[error("multihash length inconsistent: expected {expected}; got {found}")]
    HashLength { expected: u8, found: usize },
    #[error("digest too long, supporting only <= 2^31-1")]
    DigestOverflow,
    #[error("length greater than remaining number of bytes in buffer")]
    DigestCut,
    /// The digest does not fit into a [`Cid`](super::Cid), which has a fixed size.
    #[error("digests of more than 64 bytes are not supported, got {0}")]
    DigestTooLong(usize),

    // What the multihash is a part of.
    #[error("expected 1 as the cid version number, got: {0}")]
    CidVersion(u64),
    #[error("not enough bytes for cid v0")]
    CidV0Cut,
    #[error("invalid hash for cidv0 {code}-{size}")]
    CidV0Hash { code: u64, size: u8 },
    #[error("invalid digest length {0} for an identity multihash: expected at most 42")]
    PeerKeyTooLong(u8),
    #[error("invalid multihash code {0} expected sha-256 or identity")]
    PeerHash(u64),
}

/// Formats a byte like Go's `%#U`, which includes the character only if it is printable.
fn code_point(byte: u8) -> String {
    let c = char::from(byte);
    let is_printable = matches!(c, '\\' | '\'') || !quote_char(c).contains('\\');
    if is_printable {
        format!("U+{byte:04X} '{c}'")
    } else {
        format!("U+{byte:04X}")
    }
}

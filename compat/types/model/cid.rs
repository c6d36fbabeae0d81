//! Parsing, formatting and JSON encoding of CIDs, compatible with go-cid.

pub use cid::Cid;
use serde::{Serialize, Serializer};

use super::base::{self, Text};
use super::{DecodeError, check_id_length, cid_fast};

pub(super) type Multihash = multihash::Multihash<64>;

/// Multihash code of sha2-256, the only hash that a CIDv0 can use.
const SHA2_256: u64 = 0x12;

/// Text that is no CID. The messages are those of go-cid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CidError {
    #[error("invalid cid: cid too short")]
    TooShort,
    #[error("invalid cid: {0}")]
    Text(DecodeError),
    /// The text decodes, but not to a CID. Go repeats the prefix in this case.
    #[error("invalid cid: invalid cid: {0}")]
    Binary(DecodeError),
    #[error("invalid cid: trailing bytes in data buffer passed to cid Cast")]
    TrailingBytes,
}

/// Parses a CID in any multibase.
pub fn parse_cid(text: &str) -> Result<Cid, CidError> {
    parse_cid_bytes(text.as_bytes())
}

/// Like [`parse_cid`], for input that may not be valid UTF-8.
pub fn parse_cid_bytes(text: &[u8]) -> Result<Cid, CidError> {
    cid_fast::parse(text).map_or_else(|| parse_general(text), Ok)
}

/// Returns the size of the largest block with this kind of CID that IPFS nodes can exchange. A
/// Bitswap message has at most 4 MiB, and must also hold the version, codec, hash code and digest
/// length of the CID.
pub fn max_block_bytes(cid: &Cid) -> usize {
    /// The empty wantlist, and the headers of the fields that hold the block and its CID prefix.
    const FRAMING_BYTES: usize = 14;

    // The prefix spells out the version and the codec even for CIDv0.
    let prefix_bytes =
        Cid::new_v1(cid.codec(), *cid.hash()).encoded_len() - cid.hash().digest().len();
    (4 << 20) - FRAMING_BYTES - prefix_bytes
}

/// The general CID parser, which accepts every encoding and produces the error messages.
pub(super) fn parse_general(text: &[u8]) -> Result<Cid, CidError> {
    if text.len() < 2 {
        return Err(CidError::TooShort);
    }
    // A CIDv0 is a bare multihash in base58, without the prefix that names a multibase.
    if text.len() == 46 && text.starts_with(b"Qm") {
        return parse_base58_hash(text)
            .and_then(new_v0)
            .map_err(CidError::Text);
    }

    let bytes = base::decode(text).map_err(CidError::Text)?;
    let (cid, len) = read_cid(&bytes).map_err(CidError::Binary)?;
    if len != bytes.len() {
        return Err(CidError::TrailingBytes);
    }
    Ok(cid)
}

/// Parses a multihash in base58.
pub(super) fn parse_base58_hash(text: &[u8]) -> Result<Multihash, DecodeError> {
    check_id_length(text)?;
    let bytes = base::decode_base58(text).map_err(|_| DecodeError::HashNotBase58)?;

    let (hash, found) = read_multihash(&bytes)?;
    if found != bytes.len() {
        let expected = hash.size();
        return Err(DecodeError::HashLength { expected, found });
    }
    Ok(hash)
}

fn new_v0(hash: Multihash) -> Result<Cid, DecodeError> {
    Cid::new_v0(hash).map_err(|_| DecodeError::CidV0Hash {
        code: hash.code(),
        size: hash.size(),
    })
}

/// Formats a CID without allocating: base58 for CIDv0, lower-case base32 for CIDv1.
pub fn cid_text(cid: &Cid) -> Text {
    let mut bytes = [0; 96];
    // The buffer fits any binary CID: version (1 byte), codec (10), hash code (10), digest length
    // (1) and digest (64).
    let len = cid.write_bytes(&mut bytes[..]).unwrap_or(0);

    let mut text = Text::new();
    match cid.version() {
        cid::Version::V0 => text.push_base58(&bytes[..len]),
        cid::Version::V1 => text.push_base32(b'b', &bytes[..len]),
    }
    text
}

/// Reads a binary CID from the start of `bytes`. Also returns the number of bytes read.
fn read_cid(bytes: &[u8]) -> Result<(Cid, usize), DecodeError> {
    if bytes.len() > 2 && bytes.starts_with(&[SHA2_256 as u8, 32]) {
        let digest = bytes.get(2..34).ok_or(DecodeError::CidV0Cut)?;
        return Ok((new_v0(wrap(SHA2_256, digest)?)?, 34));
    }

    let (version, rest) = read_varint(bytes)?;
    if version != 1 {
        return Err(DecodeError::CidVersion(version));
    }

    let (codec, rest) = read_varint(rest)?;
    let (hash, len) = read_multihash(rest)?;
    Ok((Cid::new_v1(codec, hash), bytes.len() - rest.len() + len))
}

/// Reads a multihash from the start of `bytes`. Also returns the number of bytes read.
pub(super) fn read_multihash(bytes: &[u8]) -> Result<(Multihash, usize), DecodeError> {
    if bytes.len() < 2 {
        return Err(DecodeError::HashTooShort);
    }

    let (code, rest) = read_varint(bytes)?;
    let (len, rest) = read_varint(rest)?;
    if len > i32::MAX as u64 {
        return Err(DecodeError::DigestOverflow);
    }

    let digest = rest.get(..len as usize).ok_or(DecodeError::DigestCut)?;
    Ok((wrap(code, digest)?, bytes.len() - rest.len() + digest.len()))
}

fn wrap(code: u64, digest: &[u8]) -> Result<Multihash, DecodeError> {
    Multihash::wrap(code, digest).map_err(|_| DecodeError::DigestTooLong(digest.len()))
}

/// Reads a varint of at most 63 bits and returns the remaining bytes.
fn read_varint(bytes: &[u8]) -> Result<(u64, &[u8]), DecodeError> {
    let mut value = 0u64;
    for (i, &byte) in bytes.iter().enumerate() {
        if i >= 9 || (i == 8 && byte >= 0x80) {
            return Err(DecodeError::VarintOverflow);
        }
        if byte < 0x80 {
            if byte == 0 && i > 0 {
                return Err(DecodeError::VarintNotMinimal);
            }
            return Ok((value | u64::from(byte) << (7 * i), &bytes[i + 1..]));
        }
        value |= u64::from(byte & 0x7f) << (7 * i);
    }
    Err(DecodeError::VarintCut)
}

/// Serialises a CID as a JSON string, and `None` as `null`.
pub(super) struct CidJson<'a>(pub(super) Option<&'a Cid>);

impl Serialize for CidJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(cid) => serializer.serialize_str(&cid_text(cid)),
            None => serializer.serialize_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "bafkreiardpf2hbld7fyvfdcq2gqfdgg4jffzwwaur5ht3uubb57ueqra4m";

    #[test]
    fn all_forms_of_a_cid_are_read_and_printed_canonically() {
        let cases = [
            (
                "BAFKREIARDPF2HBLD7FYVFDCQ2GQFDGG4JFFZWWAUR5HT3UUBB57UEQRA4M",
                V1,
            ),
            ("zb2rhXo4hw8PS9PCf5b6b6TWYWiZkbcrBUjBkanmZQo3RYfgW", V1),
            (
                "f01551220111bcba38563f971528c50d1a05198dc494b9b58148f4f3dd2810f7f424220e3",
                V1,
            ),
            (
                "F01551220111BCBA38563F971528C50D1A05198DC494B9B58148F4F3DD2810F7F424220E3",
                V1,
            ),
            (
                "k2cwue92r6mdqrbywjcrzgawdx1skgq5pip64pkvyzonhhno09n02kmb",
                V1,
            ),
            ("uAVUSIBEby6OFY_lxUoxQ0aBRmNxJS5tYFI9PPdKBD39CQiDj", V1),
            (
                "QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM",
                "QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM",
            ),
            (
                "zQmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM",
                "QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM",
            ),
        ];
        for (input, expected) in cases {
            match parse_cid(input) {
                Ok(cid) => {
                    assert_eq!(&*cid_text(&cid), expected, "{input}");
                    assert_eq!(cid.to_string(), expected);
                }
                Err(error) => panic!("{input}: {error}"),
            }
        }
    }

    #[test]
    fn invalid_cid_errors_match_go() {
        let cases = [
            ("", "invalid cid: cid too short"),
            ("x", "invalid cid: cid too short"),
            ("abc", "invalid cid: selected encoding not supported"),
            ("Qm", "invalid cid: selected encoding not supported"),
            (
                "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3N0",
                "invalid cid: input isn't valid multihash",
            ),
            (
                "bafy",
                "invalid cid: invalid cid: varints malformed, could not reach the end",
            ),
            (
                "bafkreif",
                "invalid cid: invalid cid: length greater than remaining number of bytes in buffer",
            ),
            (
                "bb",
                "invalid cid: invalid cid: varints malformed, could not reach the end",
            ),
            ("zz0", "invalid cid: invalid base58 digit ('0')"),
            (
                "f02551220",
                "invalid cid: invalid cid: expected 1 as the cid version number, got: 2",
            ),
            (
                "f0155122",
                "invalid cid: encoding/hex: odd length hex string",
            ),
            (
                "f00",
                "invalid cid: invalid cid: expected 1 as the cid version number, got: 0",
            ),
            (
                "k0",
                "invalid cid: invalid cid: expected 1 as the cid version number, got: 0",
            ),
            (
                "mAVUSIA",
                "invalid cid: invalid cid: length greater than remaining number of bytes in buffer",
            ),
            ("é", "invalid cid: selected encoding not supported"),
            (
                "\0\0",
                "invalid cid: invalid cid: expected 1 as the cid version number, got: 0",
            ),
            (
                "f015500",
                "invalid cid: invalid cid: multihash too short. must be >= 2 bytes",
            ),
            (
                "f1220",
                "invalid cid: invalid cid: expected 1 as the cid version number, got: 18",
            ),
            (
                "f122000",
                "invalid cid: invalid cid: not enough bytes for cid v0",
            ),
            (
                "f018000",
                "invalid cid: invalid cid: varint not minimally encoded",
            ),
            (
                "f01808080808080808080",
                "invalid cid: invalid cid: varints larger than uint63 not supported",
            ),
            (
                "f01551220000000000000000000000000000000000000000000000000000000000000000000",
                "invalid cid: trailing bytes in data buffer passed to cid Cast",
            ),
            (
                "bafkreiardpf2hbld7fyvfdcq2gqfdgg4jffzwwaur5ht3uubb57ueqra4ma",
                "invalid cid: invalid cid: length greater than remaining number of bytes in buffer",
            ),
            (
                "bafybeigxhyyshaovknmxuqstphof2nyek54wqgvu5om5fkwzklsb4se63u ",
                "invalid cid: illegal base32 data at input byte 58",
            ),
        ];
        for (input, expected) in cases {
            assert_eq!(
                parse_cid(input).unwrap_err().to_string(),
                expected,
                "{input}"
            );
        }
        assert!(parse_cid_bytes(b"\xff\xff").is_err());
        assert!(parse_cid(&format!("f0155004{}", "00".repeat(65))).is_err());
    }
}

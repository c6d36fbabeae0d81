//! Names and codes of codecs and hash functions, from the multicodec table and `Names` in
//! go-multihash's `multihash.go`.

/// Multihash code of the identity hash, whose digest is the data itself.
pub const IDENTITY: u64 = 0;
/// Multihash code of SHA-256.
pub const SHA2_256: u64 = 0x12;
/// Multihash code of SHAKE-128.
pub const SHAKE_128: u64 = 0x18;
/// Multihash code of BLAKE3, whose digest can have any length.
pub const BLAKE3: u64 = 0x1e;
/// Multihash codes of BLAKE2b and BLAKE2s with one-byte digests. Each further digest byte adds 1 to
/// the code.
pub(super) const BLAKE2B_8: u64 = 0xb201;
pub(super) const BLAKE2S_8: u64 = 0xb241;

/// Minimum digest length in bytes. Shorter digests are easy to forge, so IPFS daemons reject them.
/// Go: boxo `verifcid`.
pub const MIN_DIGEST_BYTES: u8 = 20;

/// The multicodecs tagged `ipld` or `serialization`, sorted by code.
const CODECS: &[(u64, &str)] = &[
    (0x50, "protobuf"),
    (0x51, "cbor"),
    (0x55, "raw"),
    (0x60, "rlp"),
    (0x63, "bencode"),
    (0x70, "dag-pb"),
    (0x71, "dag-cbor"),
    (0x72, "libp2p-key"),
    (0x78, "git-raw"),
    (0x7b, "torrent-info"),
    (0x7c, "torrent-file"),
    (0x80, "blake3-hashseq"),
    (0x81, "leofcoin-block"),
    (0x82, "leofcoin-tx"),
    (0x83, "leofcoin-pr"),
    (0x85, "dag-jose"),
    (0x86, "dag-cose"),
    (0x90, "eth-block"),
    (0x91, "eth-block-list"),
    (0x92, "eth-tx-trie"),
    (0x93, "eth-tx"),
    (0x94, "eth-tx-receipt-trie"),
    (0x95, "eth-tx-receipt"),
    (0x96, "eth-state-trie"),
    (0x97, "eth-account-snapshot"),
    (0x98, "eth-storage-trie"),
    (0x99, "eth-receipt-log-trie"),
    (0x9a, "eth-receipt-log"),
    (0xb0, "bitcoin-block"),
    (0xb1, "bitcoin-tx"),
    (0xb2, "bitcoin-witness-commitment"),
    (0xc0, "zcash-block"),
    (0xc1, "zcash-tx"),
    (0xd0, "stellar-block"),
    (0xd1, "stellar-tx"),
    (0xe0, "decred-block"),
    (0xe1, "decred-tx"),
    (0xf0, "dash-block"),
    (0xf1, "dash-tx"),
    (0xfa, "swarm-manifest"),
    (0xfb, "swarm-feed"),
    (0xfc, "beeson"),
    (0x0129, "dag-json"),
    (0x01f0, "swhid-1-snp"),
    (0x0200, "json"),
    (0x0201, "messagepack"),
    (0x0202, "car"),
    (0x0210, "x509-certificate"),
    (0x0300, "ipns-record"),
    (0x0400, "car-index-sorted"),
    (0x0401, "car-multihash-index-sorted"),
    (0x1208, "provenance-log"),
    (0x1209, "provenance-log-entry"),
    (0x120a, "provenance-log-script"),
    (0xb403, "rdfc-1"),
    (0xb501, "ssz"),
    (0xb601, "json-jcs"),
];

/// Name, code and digest length of each hash function. The length is `None` if the function is not
/// implemented.
const HASHES: &[(&str, u64, Option<u8>)] = &[
    ("sha1", 0x11, Some(20)),
    ("sha2-256", SHA2_256, Some(32)),
    ("sha2-512", 0x13, Some(64)),
    ("sha3-512", 0x14, Some(64)),
    ("sha3", 0x14, Some(64)),
    ("sha3-384", 0x15, Some(48)),
    ("sha3-256", 0x16, Some(32)),
    ("sha3-224", 0x17, Some(28)),
    ("shake-128", 0x18, Some(32)),
    ("shake-256", 0x19, Some(64)),
    ("keccak-224", 0x1a, None),
    ("keccak-256", 0x1b, Some(32)),
    ("keccak-384", 0x1c, None),
    ("keccak-512", 0x1d, Some(64)),
    ("blake3", 0x1e, Some(32)),
    ("murmur3-x64-64", 0x22, Some(8)),
    ("dbl-sha2-256", 0x56, Some(32)),
    ("md5", 0xd5, Some(16)),
    ("sha2-256-trunc254-padded", 0x1012, None),
    ("x11", 0x1100, None),
    ("poseidon-bls12_381-a2-fc1", 0xb401, None),
];

/// Returns the name of the codec with the given code.
pub fn codec_name(code: u64) -> Option<&'static str> {
    CODECS
        .binary_search_by_key(&code, |(code, _)| *code)
        .ok()
        .map(|at| CODECS[at].1)
}

/// Returns the code of the codec with the given name.
pub fn codec_code(name: &str) -> Option<u64> {
    CODECS
        .iter()
        .find(|(_, known)| *known == name)
        .map(|(code, _)| *code)
}

/// Returns the multihash code of the hash function with the given name.
pub fn hash_code(name: &str) -> Option<u64> {
    if name == "identity" {
        return Some(IDENTITY);
    }

    if let Some(bits) = name.strip_prefix("blake2b-") {
        return parse_digest_length(bits, 512).map(|length| BLAKE2B_8 + length - 1);
    }
    if let Some(bits) = name.strip_prefix("blake2s-") {
        return parse_digest_length(bits, 256).map(|length| BLAKE2S_8 + length - 1);
    }

    HASHES
        .iter()
        .find(|(known, ..)| *known == name)
        .map(|(_, code, _)| *code)
}

/// Parses the number of bits in the name of a BLAKE2 function, and returns it in bytes.
fn parse_digest_length(bits: &str, max_bits: u64) -> Option<u64> {
    let n_bits: u64 = bits.parse().ok()?;
    let is_canonical = n_bits.to_string() == bits;
    let is_valid = (1..=max_bits).contains(&n_bits) && n_bits.is_multiple_of(8);
    (is_canonical && is_valid).then_some(n_bits / 8)
}

/// Returns the name of the hash function with the given multihash code.
pub fn hash_name(code: u64) -> Option<String> {
    match code {
        IDENTITY => Some("identity".into()),
        BLAKE2B_8..=0xb240 => Some(format!("blake2b-{}", (code - BLAKE2B_8 + 1) * 8)),
        BLAKE2S_8..=0xb260 => Some(format!("blake2s-{}", (code - BLAKE2S_8 + 1) * 8)),
        _ => HASHES
            .iter()
            .find(|(_, known, _)| *known == code)
            .map(|(name, ..)| (*name).to_owned()),
    }
}

/// Returns the name of a hash function, or its code in hexadecimal if the name is unknown.
pub fn hash_label(code: u64) -> String {
    hash_name(code).unwrap_or_else(|| format!("{code:#x}"))
}

/// Returns the untruncated digest length for `data`, or `None` if the hash function is not
/// supported for it.
pub fn natural_length(code: u64, data: &[u8]) -> Option<u8> {
    match code {
        IDENTITY => u8::try_from(data.len()).ok().filter(|length| *length <= 64),
        BLAKE2B_8..=0xb240 => Some((code - BLAKE2B_8 + 1) as u8),
        BLAKE2S_8..=0xb260 => Some((code - BLAKE2S_8 + 1) as u8),
        _ => HASHES
            .iter()
            .find(|(_, known, _)| *known == code)
            .and_then(|(.., length)| *length),
    }
}

/// Kubo's error for a block with a hash function that [`is_allowed`] rules out.
pub const INSECURE_HASH: &str = "potentially insecure hash functions not allowed";

/// Returns whether Kubo stores and fetches blocks with a hash function. Go: boxo `verifcid`.
pub fn is_allowed(code: u64) -> bool {
    match code {
        BLAKE2B_8..=0xb260 => natural_length(code, b"") >= Some(MIN_DIGEST_BYTES),
        SHAKE_128 => false,
        // From SHA-1 to BLAKE3, and SHA-256 applied twice.
        IDENTITY | 0x11..=BLAKE3 | 0x56 => true,
        _ => false,
    }
}

/// Returns the error message for an unimplemented hash function. Go: go-multihash `registry.go`.
pub fn no_such_hash(code: u64) -> String {
    format!("invalid cid: unknown multihash code {code} ({code:#x}): no such hash registered")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codec_table_is_sorted() {
        assert!(CODECS.is_sorted_by_key(|(code, _)| *code));
    }

    #[test]
    fn hash_names_and_codes_round_trip() {
        for (name, code, _) in HASHES.iter().filter(|(name, ..)| *name != "sha3") {
            assert_eq!(
                (hash_code(name), hash_name(*code).as_deref()),
                (Some(*code), Some(*name))
            );
        }
        for name in ["identity", "blake2b-8", "blake2b-512", "blake2s-256"] {
            assert_eq!(hash_name(hash_code(name).unwrap()).as_deref(), Some(name));
        }
        for name in [
            "blake2b-9",
            "blake2b-0256",
            "blake2b-520",
            "blake2s-264",
            "SHA1",
            "",
        ] {
            assert_eq!(hash_code(name), None, "{name}");
        }
    }
}

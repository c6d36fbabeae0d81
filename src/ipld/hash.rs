//! Hash functions for blocks and for the entry names of HAMT directories.

use aws_lc_rs::digest::SHA256;
use blake2::digest::Output;
use blake2::digest::block_api::{Buffer, VariableOutputCore};
use blake2::{Blake2bVarCore, Blake2sVarCore};
use cluster_types::Cid;
use md5::{Digest as _, Md5};
use multihash::Multihash;
use multihash_codetable::{Code, MultihashDigest};
use shake::digest::ExtendableOutput;
use shake::{Shake128, Shake256};

use super::names::{BLAKE2B_8, BLAKE2S_8, BLAKE3, IDENTITY, SHAKE_128, hash_code, natural_length};

/// Multihash codes that `multihash-codetable` does not provide.
const SHA1: u64 = 0x11;
const SHAKE_256: u64 = 0x19;
const MURMUR3_X64_64: u64 = 0x22;
const DBL_SHA2_256: u64 = 0x56;
const MD5: u64 = 0xd5;

/// A multihash function that this crate can compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Function {
    Identity,
    Sha1,
    /// A function provided by `multihash-codetable`.
    Listed(Code),
    /// SHA-256 applied twice.
    DoubleSha2_256,
    /// BLAKE2b with the given digest length in bytes. `Blake2s` takes the same argument.
    Blake2b(u8),
    Blake2s(u8),
    Shake128,
    Shake256,
    /// Murmur3 and MD5 are not collision resistant, so IPFS daemons reject blocks that use them.
    Murmur3,
    Md5,
}

impl Function {
    /// Looks up a hash function by name. The error is `None` for an unknown name, or the multihash
    /// code if go-multihash knows the name but does not implement it.
    pub(crate) fn parse(name: &str) -> Result<Self, Option<u64>> {
        let code = hash_code(name).ok_or(None)?;
        let is_registered =
            natural_length(code, b"").is_some() && !(BLAKE2S_8..0xb260).contains(&code);
        if !is_registered {
            return Err(Some(code));
        }

        Self::from_code(code).ok_or(Some(code))
    }

    /// Looks up a hash function by multihash code.
    fn from_code(code: u64) -> Option<Self> {
        Some(match code {
            IDENTITY => Self::Identity,
            SHA1 => Self::Sha1,
            DBL_SHA2_256 => Self::DoubleSha2_256,
            SHAKE_128 => Self::Shake128,
            SHAKE_256 => Self::Shake256,
            MURMUR3_X64_64 => Self::Murmur3,
            MD5 => Self::Md5,
            BLAKE2B_8..=0xb240 => Self::Blake2b((code - BLAKE2B_8 + 1) as u8),
            BLAKE2S_8..=0xb260 => Self::Blake2s((code - BLAKE2S_8 + 1) as u8),
            _ => Self::Listed(Code::try_from(code).ok()?),
        })
    }

    pub(crate) fn digest(self, data: &[u8]) -> Multihash<64> {
        let mut buffer = [0; 64];
        let (code, len) = match self {
            // Data over 64 bytes does not fit in an identity hash. It gets an empty digest, which
            // the importer rejects.
            Self::Identity => return Multihash::wrap(IDENTITY, data).unwrap_or_default(),
            // aws-lc has vectorised code for CPUs without SHA extensions, which the `sha2` crate
            // lacks.
            Self::Listed(Code::Sha2_256) => {
                buffer[..32].copy_from_slice(aws_lc_rs::digest::digest(&SHA256, data).as_ref());
                (Code::Sha2_256.into(), 32)
            }
            Self::Listed(code) => return code.digest(data),
            Self::Sha1 => {
                buffer[..20].copy_from_slice(&<sha1::Sha1 as sha1::Digest>::digest(data));
                (SHA1, 20)
            }
            Self::DoubleSha2_256 => {
                let once = Code::Sha2_256.digest(data);
                buffer[..32].copy_from_slice(Code::Sha2_256.digest(once.digest()).digest());
                (DBL_SHA2_256, 32)
            }
            Self::Blake2b(len) => {
                hash_into::<Blake2bVarCore>(data, &mut buffer[..usize::from(len)]);
                (BLAKE2B_8 + u64::from(len) - 1, len)
            }
            Self::Blake2s(len) => {
                hash_into::<Blake2sVarCore>(data, &mut buffer[..usize::from(len)]);
                (BLAKE2S_8 + u64::from(len) - 1, len)
            }
            Self::Shake128 => {
                Shake128::digest_xof(data, &mut buffer[..32]);
                (SHAKE_128, 32)
            }
            Self::Shake256 => {
                Shake256::digest_xof(data, &mut buffer);
                (SHAKE_256, 64)
            }
            Self::Murmur3 => {
                buffer[..8].copy_from_slice(&murmur3(data).to_be_bytes());
                (MURMUR3_X64_64, 8)
            }
            Self::Md5 => {
                buffer[..16].copy_from_slice(&Md5::digest(data));
                (MD5, 16)
            }
        };

        // A digest of at most 64 bytes always fits.
        Multihash::wrap(code, &buffer[..usize::from(len)]).unwrap_or_default()
    }
}

/// Computes the multihash of `data` with the function `code`, truncated to `len` bytes. Returns
/// `None` if the function or the length is not supported.
pub fn digest(code: u64, len: u8, data: &[u8]) -> Option<Multihash<64>> {
    if code == BLAKE3 {
        let mut buffer = [0; 64];
        let digest = buffer.get_mut(..usize::from(len))?;
        blake3::Hasher::new()
            .update(data)
            .finalize_xof()
            .fill(digest);
        return Multihash::wrap(code, digest).ok();
    }

    let full = Function::from_code(code)?.digest(data);
    if code == IDENTITY {
        return Some(full);
    }

    // A multihash may use a truncated digest.
    Multihash::wrap(code, full.digest().get(..usize::from(len))?).ok()
}

/// Verifies that a block matches its CID. The error is the block's actual CID, or `None` if the
/// hash is not supported.
pub fn verify(cid: &Cid, block: &[u8]) -> Result<(), Option<Cid>> {
    let digest = digest(cid.hash().code(), cid.hash().size(), block).ok_or(None)?;
    if digest == *cid.hash() {
        return Ok(());
    }

    let actual = Cid::new(cid.version(), cid.codec(), digest).unwrap_or(*cid);
    Err(Some(actual))
}

/// Hashes `data` with a digest as long as `out`. The hasher must support that length.
fn hash_into<H: VariableOutputCore>(data: &[u8], out: &mut [u8]) {
    let Ok(mut hasher) = H::new(out.len()) else {
        return;
    };

    let mut pending = Buffer::<H>::default();
    pending.digest_blocks(data, |blocks| hasher.update_blocks(blocks));
    let mut digest = Output::<H>::default();
    hasher.finalize_variable_core(&mut pending, &mut digest);
    out.copy_from_slice(&digest[..out.len()]);
}

/// Computes the first 64 bits of MurmurHash3 x64-128 with seed 0, the hash that HAMT directories
/// apply to names.
pub fn murmur3(data: &[u8]) -> u64 {
    const C1: u64 = 0x87c3_7b91_1142_53d5;
    const C2: u64 = 0x4cf5_ad43_2745_937f;

    let mut h1 = 0u64;
    let mut h2 = 0u64;
    let mix1 = |k: u64| k.wrapping_mul(C1).rotate_left(31).wrapping_mul(C2);
    let mix2 = |k: u64| k.wrapping_mul(C2).rotate_left(33).wrapping_mul(C1);

    let (blocks, tail) = data.as_chunks::<16>();
    for block in blocks {
        let number = u128::from_le_bytes(*block);
        h1 ^= mix1(number as u64);
        h1 = h1
            .rotate_left(27)
            .wrapping_add(h2)
            .wrapping_mul(5)
            .wrapping_add(0x52dc_e729);
        h2 ^= mix2((number >> 64) as u64);
        h2 = h2
            .rotate_left(31)
            .wrapping_add(h1)
            .wrapping_mul(5)
            .wrapping_add(0x3849_5ab5);
    }

    let mut last = [0u8; 16];
    last[..tail.len()].copy_from_slice(tail);
    let number = u128::from_le_bytes(last);
    h2 ^= mix2((number >> 64) as u64);
    h1 ^= mix1(number as u64);

    h1 ^= data.len() as u64;
    h2 ^= data.len() as u64;
    h1 = h1.wrapping_add(h2);
    h2 = h2.wrapping_add(h1);
    avalanche(h1).wrapping_add(avalanche(h2))
}

/// The final mix of MurmurHash3, which lets every bit of the input affect every bit of the output.
fn avalanche(mut h: u64) -> u64 {
    h ^= h >> 33;
    h = h.wrapping_mul(0xff51_afd7_ed55_8ccd);
    h ^= h >> 33;
    h = h.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    h ^ (h >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn murmur3_has_its_published_values() {
        assert_eq!(murmur3(b""), 0);
        assert_eq!(murmur3(b"hello"), 0xcbd8_a7b3_41bd_9b02);
        assert_eq!(
            murmur3(b"The quick brown fox jumps over the lazy dog"),
            0xe34b_bc7b_bc07_1b6c
        );
    }
}

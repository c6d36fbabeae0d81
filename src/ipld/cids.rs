//! Computes the CIDs of new blocks from an import's CID version and hash function.

use cluster_types::Cid;
use multihash::Multihash;
use multihash_codetable::Code;

use super::hash::Function;
use super::names::IDENTITY;
use super::{DAG_PB, RAW};

/// An invalid CID version or hash function. The messages match ipfs-cluster 1.1.6
/// (`adder/adder.go`) and go-multihash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The CID version is neither 0 nor 1.
    #[error("bad CID Version: unknown CID version: {0}")]
    CidVersion(i64),
    /// No multihash function has the given name.
    #[error("hash function name not known")]
    UnknownHash,
    /// go-multihash knows the name of the hash function but has no implementation of it.
    #[error("invalid cid: unknown multihash code {0} ({0:#x}): no such hash registered")]
    UnregisteredHash(u64),
}

/// Whether a CID from [`CidBuilder`] identifies `block`. It does not if the block is too long for
/// an identity hash.
pub fn identifies_block(cid: &Cid, block: &[u8]) -> bool {
    cid.hash().code() != IDENTITY || cid.hash().digest() == block
}

/// Computes CIDs with a fixed version and hash function.
#[derive(Debug, Clone, Copy)]
pub struct CidBuilder {
    version: i64,
    function: Function,
    /// Blocks up to this size are inlined into identity CIDs. Go: `cidutil.InlineBuilder`.
    inline_limit: Option<usize>,
}

impl CidBuilder {
    /// Creates a builder from the `cid-version` and `hash` parameters. As in Kubo, version 0 is
    /// upgraded to version 1 if the hash function is not SHA-256.
    pub fn new(version: i64, hash: &str) -> Result<Self, Error> {
        if !(0..=1).contains(&version) {
            return Err(Error::CidVersion(version));
        }

        let function = Function::parse(&hash.to_lowercase())
            .map_err(|code| code.map_or(Error::UnknownHash, Error::UnregisteredHash))?;
        let version = if function == Function::Listed(Code::Sha2_256) {
            version
        } else {
            1
        };

        Ok(Self {
            version,
            function,
            inline_limit: None,
        })
    }

    /// Returns the effective CID version, after any upgrade by [`CidBuilder::new`].
    #[cfg(test)]
    pub(crate) fn version(self) -> i64 {
        self.version
    }

    /// Returns a builder that inlines blocks of up to `inline_limit` bytes into identity CIDs.
    pub(crate) fn with_inline(self, inline_limit: Option<usize>) -> Self {
        Self {
            inline_limit,
            ..self
        }
    }

    /// Returns an identity CID for `block` if the block is small enough to be inlined.
    fn inlined(self, codec: u64, block: &[u8]) -> Option<Cid> {
        if block.len() > self.inline_limit? {
            return None;
        }

        Multihash::wrap(IDENTITY, block)
            .ok()
            .map(|hash| Cid::new_v1(codec, hash))
    }

    /// Computes the CID of a dag-pb node.
    pub(crate) fn dag_pb(self, block: &[u8]) -> Cid {
        if let Some(cid) = self.inlined(DAG_PB, block) {
            return cid;
        }

        let digest = self.function.digest(block);
        if self.version == 0
            && let Ok(cid) = Cid::new_v0(digest)
        {
            return cid;
        }
        Cid::new_v1(DAG_PB, digest)
    }

    /// Computes the CID of a raw block, which is always a CIDv1.
    pub(crate) fn raw(self, block: &[u8]) -> Cid {
        if let Some(cid) = self.inlined(RAW, block) {
            return cid;
        }
        Cid::new_v1(RAW, self.function.digest(block))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::digest;

    #[test]
    fn cid_v0_is_upgraded_for_hashes_other_than_sha256() {
        assert_eq!(CidBuilder::new(0, "sha2-256").unwrap().version(), 0);
        assert_eq!(CidBuilder::new(0, "SHA2-512").unwrap().version(), 1);
    }

    /// Checks the CIDs for various hash functions against test vectors D08 and A04 and the
    /// recording `hashes-refused.json`.
    #[test]
    fn digests_carry_their_code_and_length() {
        let raw = |hash, data: &str| {
            CidBuilder::new(1, hash)
                .unwrap()
                .raw(data.as_bytes())
                .to_string()
        };
        let cid = "bafk2bzaceawsyhsnrwwy5mtit2emnjfalkxsyq2p2ptd6fuliolzwwjbs42fq";
        assert_eq!(raw("blake2b-256", "Cid4Data"), cid);
        let cid = "bafkvmif4mlklqdm6g3nctqlmlvgz6eltd43akldsianhnqr4b622tn2eem";
        assert_eq!(raw("dbl-sha2-256", "hello world"), cid);
        // Kubo 0.42.0 returns these CIDs for `add --cid-version=1 --raw-leaves --hash=…`.
        for (hash, cid) in [
            (
                "sha3-224",
                "bafkrohg7w7yyy57jfc5vn6xlfwrhfen5pef4cbc43zc7giilw3cq",
            ),
            (
                "sha3-256",
                "bafkrmidejpgh4vsdomcatgnkzcphmixtzjy7xiozol6zjiy4hp57etrzha",
            ),
            (
                "sha3-384",
                "bafkrkmedx7zi3xq3dp2ycadryzsdychfwbn5xa3o77lqwqb6vdvauy2nysmx5mifhkrvsp2zb6oggyyn3efq",
            ),
            (
                "sha3-512",
                "bafkriqeeaadgkpu2zhuvcf5blsivzkvyczrjdduslxu6abhxot7yfvyhtjanjut3dm3smv6gdvdni4bqjsempcfturj\
                 hvudu2homx3s5xkuzu",
            ),
            (
                "keccak-256",
                "bafkrwichc4zilkgxgqpf5fzpyz3sqy4e7abpr32cuxwf6a537isuzma7vu",
            ),
            (
                "keccak-512",
                "bafkr2qb64k2aar5yayhwrrtsiilvmyhuc5gqv5oadvdrndwcb3lbtmfxyqqyd5akuecg6opc56ppy2iqpavjtdqacpi\
                 xermjk6kx7leuaw3h2",
            ),
            (
                "blake3",
                "bafkr4igxjga67jykbseaxdmmdgc5a5o3zp3htom2l6mrjznk7fvyggu6eq",
            ),
            ("identity", "bafkqac3imvwgy3zao5xxe3de"),
            ("sha1", "bafkrcfbkvzwdlskpz62blw7jl5aixhhjd3uen3i"),
            ("blake2b-160", "bafkzjzaccryor3hf4kj6dpnamtpo62yib3o6gvybb4"),
            (
                "blake2b-256",
                "bafk2bzaceaswza5ss4iu2ia3galz6pyo6dfm5f4dmiw2lf2de22dmf4k533ba",
            ),
            (
                "blake2b-512",
                "bafk4bzaciabbz3mhteuwz3ffk6bsvokbuufuuepygr4m6fa7kh4th5stvop3zqc2an6n3pwqnyyjx4zusqwe4wgn6gs\
                 g4i3zchgnp7hzpb6ly76q",
            ),
            (
                "blake2s-256",
                "bafk6bzacecnoy2agpfcwced6lffr62uknmgjfiglvgwplzpjhtfan54bqe5qw",
            ),
            (
                "shake-256",
                "bafkrsqbws5y3wlfz2kyeyhkuzssipy3s3hyyp5z7por7mw4vzdxhpggfe72phqwvlqwuniu7f2kf2ru4hxzhqu5ionj\
                 hd5omfwpirfkegvyrm",
            ),
        ] {
            let found = raw(hash, "hello world");
            assert_eq!(found, cid, "{hash}");
            let hash = cluster_types::parse_cid(cid).unwrap().hash().to_owned();
            let again = digest(hash.code(), hash.size(), b"hello world");
            assert_eq!(again, Some(hash));
        }
        assert_eq!(raw("sha3", "x"), raw("sha3-512", "x"));
        assert_eq!(
            CidBuilder::new(1, "blake2b-8")
                .unwrap()
                .raw(b"")
                .hash()
                .digest()
                .len(),
            1
        );
    }

    #[test]
    fn unknown_version_is_reported_before_unknown_hash() {
        let text = |version, hash| CidBuilder::new(version, hash).unwrap_err().to_string();
        assert_eq!(text(7, "nope"), "bad CID Version: unknown CID version: 7");
        assert_eq!(
            text(-1, "sha2-256"),
            "bad CID Version: unknown CID version: -1"
        );
        assert_eq!(text(1, "nope"), "hash function name not known");
        assert_eq!(text(1, "blake2b-9"), "hash function name not known");
        assert_eq!(
            text(1, "x11"),
            "invalid cid: unknown multihash code 4352 (0x1100): no such hash registered"
        );
        assert_eq!(
            text(1, "blake2s-128"),
            "invalid cid: unknown multihash code 45648 (0xb250): no such hash registered"
        );
        // Kubo 0.42.0 knows these hash names but has no implementation of them.
        for (hash, code) in [
            ("keccak-224", "26 (0x1a)"),
            ("keccak-384", "28 (0x1c)"),
            ("sha2-256-trunc254-padded", "4114 (0x1012)"),
            ("poseidon-bls12_381-a2-fc1", "46081 (0xb401)"),
            ("blake2s-8", "45633 (0xb241)"),
        ] {
            let expected =
                format!("invalid cid: unknown multihash code {code}: no such hash registered");
            assert_eq!(text(1, hash), expected);
        }
        // Kubo 0.42.0 does not know these hash names.
        for hash in [
            "murmur3",
            "sha2-384",
            "sha2-224",
            "skein256-256",
            "ripemd-160",
            "sm3-256",
        ] {
            assert_eq!(text(1, hash), "hash function name not known");
        }
        assert_eq!(text(1, "blake2s-264"), "hash function name not known");
        assert_eq!(text(1, "blake2b-0256"), "hash function name not known");
    }
}

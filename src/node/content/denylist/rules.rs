//! The rules of all lists, in a form that is small and quick to search.
//!
//! Each rule is reduced to a 128-bit fingerprint of its pattern and to its position, which is 20
//! bytes. A lookup computes the fingerprint of each pattern that could match, and finds it by
//! binary search. The last matching rule wins.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use cluster_types::Cid;
use multibase::Base;
use multihash::Multihash;
use sha2::{Digest as _, Sha256};

use super::format::{Fault, Pattern, Root, Rule};

/// Maximum number of rules in all lists together, which take 400 MB.
const MAX_RULES: u32 = 20_000_000;
/// Maximum number of hash functions in double hashes. Each lookup computes all of them.
const MAX_HASH_FUNCTIONS: usize = 8;
/// Maximum number of directories on a path that are looked up. Each one is hashed separately, and
/// a client chooses the path.
const MAX_DIRECTORIES: usize = 16;
/// The codecs with which a legacy hash is tried, because a client can request the same bytes with
/// any codec.
const LEGACY_CODECS: [u64; 6] = [
    ipld::DAG_PB,
    ipld::RAW,
    ipld::DAG_CBOR,
    ipld::DAG_JSON,
    ipld::CBOR,
    ipld::JSON,
];

/// The first byte of the input of a fingerprint, for each kind of pattern.
const EXACT: u8 = 0;
const PREFIX: u8 = 1;
const DOUBLE_HASH: u8 = 2;
const LEGACY_HASH: u8 = 3;

/// The empty blocks, which are part of unrelated content and so are never denied: raw, UnixFS
/// directory, UnixFS file, CBOR and JSON. Go: nopfs `SafeCids`.
const EMPTY_BLOCKS: [&[u8]; 5] = [
    b"",
    &[0x0a, 2, 8, 1],
    &[0x0a, 4, 8, 2, 0x18, 0],
    &[0xa0],
    b"{}",
];
const SHA2_256: u64 = 0x12;

type Fingerprint = [u8; 16];

/// The position of a rule, with its effect in the lowest bit. A later rule compares greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank(u32);

impl Rank {
    const fn denies(self) -> bool {
        self.0 & 1 == 0
    }
}

/// What the rules say about a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Allowed,
    /// The root is denied, but a later rule allows this path below it.
    Excepted,
    Denied,
}

/// Collects rules in the order of the lists.
#[derive(Default)]
pub(super) struct Builder {
    rules: Rules,
    n_added: u32,
}

/// A searchable set of rules.
#[derive(Default)]
pub(super) struct Rules {
    /// Sorted by fingerprint, and then with the last rule first. Overridden rules are kept, because
    /// a reload may keep the rules of one list and drop those of a later one.
    entries: Vec<(Fingerprint, Rank)>,
    prefix_lengths: BTreeSet<usize>,
    /// The multihash codes and digest lengths of the double hashes.
    hash_functions: BTreeSet<(u64, u8)>,
    has_legacy_hashes: bool,
    has_rootless_paths: bool,
}

impl Builder {
    pub(super) fn add(&mut self, rule: Rule) -> Result<(), Fault> {
        if self.n_added >= MAX_RULES {
            return Err(Fault::TooManyRules(MAX_RULES));
        }

        let rules = &mut self.rules;
        rules.has_rootless_paths |= matches!(
            rule.pattern,
            Pattern::Exact(Root::Any, _) | Pattern::Prefix(Root::Any, _)
        );

        let hasher = match rule.pattern {
            Pattern::Exact(root, path) => rooted(EXACT, &root).chain_update(path),
            Pattern::Prefix(root, path) => {
                rules.prefix_lengths.insert(path.len());
                rooted(PREFIX, &root).chain_update(path)
            }
            Pattern::DoubleHash(hash) => {
                let function = (hash.code(), hash.size());
                if rules.hash_functions.len() >= MAX_HASH_FUNCTIONS
                    && !rules.hash_functions.contains(&function)
                {
                    return Err(Fault::TooManyHashFunctions(MAX_HASH_FUNCTIONS));
                }
                rules.hash_functions.insert(function);
                Sha256::new_with_prefix([DOUBLE_HASH]).chain_update(hash.to_bytes())
            }
            Pattern::LegacyHash(digest) => {
                rules.has_legacy_hashes = true;
                Sha256::new_with_prefix([LEGACY_HASH]).chain_update(digest)
            }
        };

        let rank = Rank(self.n_added * 2 + u32::from(rule.allows));
        rules.entries.push((fingerprint(hasher), rank));
        self.n_added += 1;
        Ok(())
    }

    /// Returns the position that the next rule gets.
    pub(super) const fn position(&self) -> u32 {
        self.n_added
    }

    /// Adds the rules that have some `positions` among `earlier` rules.
    pub(super) fn keep(&mut self, earlier: &Rules, positions: Range<u32>) {
        let rules = &mut self.rules;
        for (fingerprint, rank) in &earlier.entries {
            if positions.contains(&(rank.0 / 2)) {
                let rank = Rank(rank.0 - positions.start * 2 + self.n_added * 2);
                rules.entries.push((*fingerprint, rank));
            }
        }
        self.n_added += positions.end - positions.start;

        rules.prefix_lengths.extend(&earlier.prefix_lengths);
        rules.hash_functions.extend(&earlier.hash_functions);
        rules.has_legacy_hashes |= earlier.has_legacy_hashes;
        rules.has_rootless_paths |= earlier.has_rootless_paths;
    }

    pub(super) fn finish(self) -> Rules {
        let mut rules = self.rules;
        rules
            .entries
            .sort_unstable_by_key(|(fingerprint, rank)| (*fingerprint, Reverse(*rank)));
        rules.entries.shrink_to_fit();
        rules
    }
}

impl Rules {
    /// Returns the number of distinct patterns.
    pub(super) fn n_rules(&self) -> usize {
        self.entries.chunk_by(|a, b| a.0 == b.0).count()
    }

    /// Judges a path below `root`. A denied root or directory denies every path below it, unless a
    /// later rule allows the path. To override a denied root, that rule must name the root.
    pub(super) fn verdict(&self, root: &Root, path: &[u8]) -> Verdict {
        if matches!(root, Root::Block(hash) if is_empty_block(hash)) {
            return Verdict::Allowed;
        }

        let root_denial = self.last_match(root, b"").filter(|rank| rank.denies());
        let of_path = self.last_path_match(root, path);
        if of_path.is_some_and(Rank::denies) || self.directory_denial(root, path) > of_path {
            return Verdict::Denied;
        }

        if root_denial.is_none() {
            return Verdict::Allowed;
        }
        let exception = self.last_match(root, path).filter(|rank| !rank.denies());
        if exception > root_denial {
            Verdict::Excepted
        } else {
            Verdict::Denied
        }
    }

    /// Returns the last rule that keeps a directory between `root` and `path` denied.
    fn directory_denial(&self, root: &Root, path: &[u8]) -> Option<Rank> {
        let ends = (0..path.len()).filter(|at| path[*at] == b'/');
        ends.take(MAX_DIRECTORIES)
            .filter_map(|end| self.last_path_match(root, &path[..end]))
            .filter(|rank| rank.denies())
            .max()
    }

    /// Returns the last rule for a path below `root`, including the rules for every root.
    fn last_path_match(&self, root: &Root, path: &[u8]) -> Option<Rank> {
        if path.is_empty() {
            return None;
        }

        let last = self.last_match(root, path);
        if self.has_rootless_paths {
            last.max(self.last_match(&Root::Any, path))
        } else {
            last
        }
    }

    fn last_match(&self, root: &Root, path: &[u8]) -> Option<Rank> {
        let mut last = self.find(rooted(EXACT, root).chain_update(path));

        let mut prefix = rooted(PREFIX, root);
        let mut n_hashed = 0;
        for &len in self.prefix_lengths.range(..=path.len()) {
            prefix.update(&path[n_hashed..len]);
            n_hashed = len;
            last = last.max(self.find(prefix.clone()));
        }

        last.max(self.last_double_hash(root, path))
            .max(self.last_legacy_hash(root, path))
    }

    fn last_double_hash(&self, root: &Root, path: &[u8]) -> Option<Rank> {
        if self.hash_functions.is_empty() {
            return None;
        }

        let root = match root {
            Root::Block(hash) | Root::Key(hash) => Base::Base58Btc.encode(hash.to_bytes()),
            Root::Domain(domain) => format!("/ipns/{domain}"),
            Root::Any => return None,
        };
        let separator: &[u8] = if path.is_empty() { b"" } else { b"/" };
        let text = [root.as_bytes(), separator, path].concat();

        let hashes = self
            .hash_functions
            .iter()
            .filter_map(|(code, len)| ipld::hash::digest(*code, *len, &text));
        hashes
            .filter_map(|hash| {
                self.find(Sha256::new_with_prefix([DOUBLE_HASH]).chain_update(hash.to_bytes()))
            })
            .max()
    }

    fn last_legacy_hash(&self, root: &Root, path: &[u8]) -> Option<Rank> {
        if !self.has_legacy_hashes {
            return None;
        }

        let find = |root: &str| {
            let digest = Sha256::new_with_prefix(root)
                .chain_update("/")
                .chain_update(path)
                .finalize();
            self.find(Sha256::new_with_prefix([LEGACY_HASH]).chain_update(digest))
        };
        let find_cid =
            |codec: u64, hash: &Multihash<64>| find(&Cid::new_v1(codec, *hash).to_string());

        match root {
            Root::Block(hash) => LEGACY_CODECS
                .into_iter()
                .filter_map(|codec| find_cid(codec, hash))
                .max(),
            Root::Key(hash) => find_cid(ipld::LIBP2P_KEY, hash),
            Root::Domain(domain) => find(domain),
            Root::Any => None,
        }
    }

    fn find(&self, hasher: Sha256) -> Option<Rank> {
        let wanted = fingerprint(hasher);
        let at = self.entries.partition_point(|(known, _)| *known < wanted);
        let (found, rank) = self.entries.get(at)?;
        (*found == wanted).then_some(*rank)
    }
}

fn is_empty_block(hash: &Multihash<64>) -> bool {
    static DIGESTS: LazyLock<[[u8; 32]; 5]> =
        LazyLock::new(|| EMPTY_BLOCKS.map(|block| Sha256::digest(block).into()));
    match hash.code() {
        ipld::names::IDENTITY => EMPTY_BLOCKS.iter().any(|block| *block == hash.digest()),
        SHA2_256 => DIGESTS.iter().any(|digest| digest == hash.digest()),
        _ => false,
    }
}

/// Starts the fingerprint of a pattern that has a root. The path follows.
fn rooted(kind: u8, root: &Root) -> Sha256 {
    let (namespace, code, bytes) = match root {
        Root::Block(hash) => (0, hash.code(), hash.digest()),
        Root::Key(hash) => (1, hash.code(), hash.digest()),
        Root::Domain(domain) => (2, 0, domain.as_bytes()),
        Root::Any => (3, 0, &[][..]),
    };
    Sha256::new_with_prefix([kind, namespace])
        .chain_update(code.to_le_bytes())
        .chain_update(bytes.len().to_le_bytes())
        .chain_update(bytes)
}

fn fingerprint(hasher: Sha256) -> Fingerprint {
    let digest = hasher.finalize();
    std::array::from_fn(|at| digest[at])
}

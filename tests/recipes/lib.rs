//! Generates deterministic test uploads. Each line of `fixtures/add/*.jsonl` is a test case that
//! describes one upload.
//!
//! This is a crate of its own because it is optimised in debug builds, which would be slow for all
//! of `test_support`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a failure in a helper should fail the test"
)]

use std::collections::HashMap;
use std::path::Path;
use std::sync::OnceLock;

use bytes::Bytes;
use chacha20::ChaCha20;
use chacha20::cipher::{KeyIvInit as _, StreamCipher as _};
use cluster_types::api::{Entry, EntryKind};
use cluster_types::testing::skip;
use cluster_types::{AddParams, Layout, PinOptions};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// A generated test upload: its files, directories and symbolic links, and the parameters to add
/// them with.
pub struct Recipe {
    pub params: AddParams,
    pub entries: Vec<(Entry, Bytes)>,
}

/// Kubo's deterministic test data: the ChaCha20 keystream, keyed with the SHA-256 of a seed.
pub struct ChaCha(ChaCha20);

impl ChaCha {
    pub fn new(seed: &str) -> Self {
        Self(ChaCha20::new(&Sha256::digest(seed), &[0; 12].into()))
    }

    /// Returns the next `len` bytes of the keystream.
    pub fn take(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.0.apply_keystream(&mut bytes);
        bytes
    }
}

/// Version 1 of Go's `math/rand`: an additive lagged Fibonacci generator with 607 words of state.
pub struct GoRand {
    words: Vec<u64>,
    tap: usize,
    feed: usize,
    /// Bytes of the last generated number that [`GoRand::take`] has not returned yet.
    value: u64,
    n_left: u32,
}

/// Number of words in the state of Go's random number generator. Each output is the sum of two
/// state words that are `SHORT` positions apart.
const N_WORDS: usize = 607;
const SHORT: usize = 334;

impl GoRand {
    pub fn new(seed: u64) -> Self {
        let mut words = expand_seed(seed, 40, 20);
        words
            .iter_mut()
            .zip(cooked())
            .for_each(|(word, cooked)| *word ^= cooked);
        Self {
            words,
            tap: 0,
            feed: SHORT,
            value: 0,
            n_left: 0,
        }
    }

    /// Returns the next pseudo-random 63-bit number, like Go's `Int63`.
    pub fn int63(&mut self) -> u64 {
        self.tap = self.tap.checked_sub(1).unwrap_or(N_WORDS - 1);
        self.feed = self.feed.checked_sub(1).unwrap_or(N_WORDS - 1);
        let word = self.words[self.feed].wrapping_add(self.words[self.tap]);
        self.words[self.feed] = word;
        word & (u64::MAX >> 1)
    }

    /// Returns the next `len` pseudo-random bytes, taking seven bytes from each generated number.
    pub fn take(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() < len {
            if self.n_left == 0 {
                self.value = self.int63();
                self.n_left = 7;
            }
            if self.n_left == 7 && len - bytes.len() >= 7 {
                bytes.extend_from_slice(&self.value.to_le_bytes()[..7]);
                self.n_left = 0;
                continue;
            }
            bytes.push(self.value as u8);
            self.value >>= 8;
            self.n_left -= 1;
        }
        bytes
    }
}

/// Expands a random seed into the initial state of Go's random number generator, using three steps
/// of a Lehmer generator per state word.
fn expand_seed(seed: u64, high: u32, middle: u32) -> Vec<u64> {
    let modulus = (1 << 31) - 1;
    let mut x = match seed % modulus {
        0 => 89_482_311,
        x => x,
    };
    let mut step = || {
        x = 48_271 * x % modulus;
        x
    };
    for _ in 0..20 {
        step();
    }
    (0..N_WORDS)
        .map(|_| (step() << high) ^ (step() << middle) ^ step())
        .collect()
}

/// Computes Go's `rngCooked` table, which is XORed into every seeded state: the generator's state
/// after 7.8e12 draws. The draws follow a linear recurrence, so the jump is computed as a power of
/// x modulo x^607 - x^334 - 1.
fn cooked() -> &'static [u64] {
    static COOKED: OnceLock<Vec<u64>> = OnceLock::new();
    COOKED.get_or_init(|| {
        const N_DRAWS: u64 = 7_800_000_000_000;
        // Maps the sequence number of a generated value to its index in the generator's state. The
        // initial state holds the values that precede the first generated one.
        let place = |draw: u64| {
            let n_words = N_WORDS as u64;
            ((SHORT as u64 - 1 + N_DRAWS * n_words - draw) % n_words) as usize
        };
        let words = expand_seed(1, 20, 10);
        let mut draws: Vec<u64> = (0..N_WORDS as u64).map(|n| words[place(n)]).collect();
        for n in N_WORDS..2 * N_WORDS {
            draws.push(draws[n - N_WORDS].wrapping_add(draws[n - N_WORDS + SHORT]));
        }
        let far = power_of_x(N_DRAWS);
        let mut cooked = vec![0; N_WORDS];
        for n in 0..N_WORDS {
            let sum = far
                .iter()
                .zip(&draws[n..])
                .fold(0u64, |sum, (a, b)| sum.wrapping_add(a.wrapping_mul(*b)));
            cooked[place(N_DRAWS + n as u64)] = sum;
        }
        cooked
    })
}

/// Returns the coefficients of x^n modulo x^607 - x^334 - 1, which are used to advance Go's random
/// number generator by `n` steps at once.
fn power_of_x(n: u64) -> Vec<u64> {
    let mut power = vec![0u64; N_WORDS];
    power[0] = 1;
    for bit in (0..64 - n.leading_zeros()).rev() {
        let mut square = vec![0u64; 2 * N_WORDS];
        for (i, a) in power.iter().enumerate() {
            for (slot, b) in square[i..].iter_mut().zip(&power) {
                *slot = slot.wrapping_add(a.wrapping_mul(*b));
            }
        }
        if n >> bit & 1 == 1 {
            square.rotate_right(1);
        }
        for k in (N_WORDS..2 * N_WORDS).rev() {
            let over = square[k];
            for low in [k - N_WORDS, k - N_WORDS + SHORT] {
                square[low] = square[low].wrapping_add(over);
            }
        }
        square.truncate(N_WORDS);
        power = square;
    }
    power
}

/// A cache of pseudo-random file content, keyed by random seed. Most test uploads use the same
/// seed, so the content need not be generated again.
#[derive(Default)]
pub struct Data {
    chacha: HashMap<String, Bytes>,
    gorand: HashMap<u64, Bytes>,
}

impl Data {
    fn chacha(&mut self, len: usize, seed: &str) -> Bytes {
        if self.chacha.get(seed).is_none_or(|bytes| bytes.len() < len) {
            // Generate one extra byte, because test cases often need the same content at lengths n
            // and n + 1.
            self.chacha
                .insert(seed.to_owned(), ChaCha::new(seed).take(len + 1).into());
        }
        self.chacha[seed].slice(..len)
    }

    fn gorand(&mut self, seed: u64, at: usize, len: usize) -> Bytes {
        if self
            .gorand
            .get(&seed)
            .is_none_or(|bytes| bytes.len() < at + len)
        {
            self.gorand
                .insert(seed, GoRand::new(seed).take(at + len).into());
        }
        self.gorand[&seed].slice(at..at + len)
    }
}

pub fn entry(path: &[u8], kind: EntryKind) -> Entry {
    Entry {
        path: path.to_vec(),
        kind,
        abspath: None,
    }
}

/// Generates `count` pseudo-random file names of length `len`; the last name has length `last_len`.
pub fn names(count: usize, len: usize, last_len: usize, seed: &str) -> Vec<String> {
    let alphabet = b"abcdefghijklmnopqrstuvwxyz01234567890-_";
    let bytes = ChaCha::new(seed).take(1 << 20);
    let mut at = 0;
    let mut name = |len: usize| {
        let name = bytes[at..at + len]
            .iter()
            .map(|b| alphabet[usize::from(b % 39)] as char)
            .collect();
        at += len;
        name
    };
    (1..=count)
        .map(|n| name(if n == count { last_len } else { len }))
        .collect()
}

/// Reads a file from the directory named by `JS_UNIXFS_FIXTURES` and verifies its checksum. If the
/// variable is unset, records the test as skipped and returns `None`.
fn read_external_file(name: &str, sha256: &str) -> Option<Bytes> {
    let Some(dir) = std::env::var_os("JS_UNIXFS_FIXTURES") else {
        skip(format_args!(
            "{name}: JS_UNIXFS_FIXTURES does not name a js-ipfs-unixfs directory"
        ));
        return None;
    };
    let bytes = std::fs::read(Path::new(&dir).join(name)).unwrap();
    assert_eq!(hex::encode(Sha256::digest(&bytes)), sha256, "{name}");
    Some(bytes.into())
}

/// Generates the content of one file of a test upload from its JSON description. Returns `None` if
/// the content must be read from an external file that is unavailable.
fn content(kind: &str, value: &Value, data: &mut Data) -> Option<Bytes> {
    let number = |n: usize| value[n].as_u64().unwrap() as usize;
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    Some(match kind {
        "text" => text(value).into(),
        "hex" => hex::decode(text(value)).unwrap().into(),
        "chacha" => data.chacha(number(0), value[1].as_str().unwrap()),
        "gorand" => data.gorand(value[0].as_u64().unwrap(), number(1), number(2)),
        "zeros" => vec![0; value.as_u64().unwrap() as usize].into(),
        "outside" => read_external_file(&text(&value[0]), &text(&value[1]))?,
        other => panic!("unknown content {other}"),
    })
}

/// Generates the files, directories or symbolic links that a test case describes for one path of
/// its upload.
fn entries(path: &str, recipe: &Value, data: &mut Data) -> Option<Vec<(Entry, Bytes)>> {
    let number = |value: &Value, key: &str| value[key].as_u64().unwrap() as usize;
    let file = |name: String, content: Bytes| {
        (
            entry(format!("{path}/{name}").as_bytes(), EntryKind::File),
            content,
        )
    };
    let (kind, value) = recipe.as_object().unwrap().iter().next().unwrap();
    Some(match kind.as_str() {
        "link" => {
            let target = value.as_str().unwrap().as_bytes().to_vec();
            vec![(
                entry(path.as_bytes(), EntryKind::Symlink(target)),
                Bytes::new(),
            )]
        }
        "dir" => vec![(entry(path.as_bytes(), EntryKind::Directory), Bytes::new())],
        "numbered" => (number(value, "from")..=number(value, "to"))
            .map(|n| {
                let name = format!(
                    "{}{n:0width$}",
                    value["name"].as_str().unwrap(),
                    width = number(value, "width")
                );
                file(name, format!("{n}\n").into())
            })
            .collect(),
        "named_by_content" => (0..number(value, "count"))
            .map(|n| {
                let name = format!("{}{n}", value["prefix"].as_str().unwrap());
                file(name.clone(), name.into())
            })
            .collect(),
        "names" => {
            let seed = value["seed"].as_str().unwrap();
            let names = names(
                number(value, "count"),
                number(value, "len"),
                number(value, "last_len"),
                seed,
            );
            names
                .into_iter()
                .map(|name| file(name, "x".into()))
                .collect()
        }
        kind => vec![(
            entry(path.as_bytes(), EntryKind::File),
            content(kind, value, data)?,
        )],
    })
}

/// Builds the upload for a test case, which is one line of `fixtures/add/*.jsonl`. Returns `None`
/// if the upload needs an external file that is unavailable.
pub fn read(line: &Value, data: &mut Data) -> Option<Recipe> {
    let given = &line["params"];
    let mut params = AddParams {
        options: PinOptions::default(),
        ..AddParams::default()
    };
    params.wrap_with_directory = given["wrap"].as_bool().unwrap_or(false);
    params.cid_version = given["version"].as_i64().unwrap_or(0);
    params.raw_leaves = given["raw"].as_bool().unwrap_or(false);
    params.hash = given["hash"].as_str().unwrap_or("sha2-256").into();
    params.chunker = given["chunker"].as_str().unwrap_or("size-262144").into();
    if given["layout"].as_str() == Some("trickle") {
        params.layout = Layout::Trickle;
    }
    let mut all = Vec::new();
    for described in line["entries"].as_array().unwrap() {
        all.extend(entries(
            described[0].as_str().unwrap(),
            &described[1],
            data,
        )?);
    }
    Some(Recipe {
        params,
        entries: all,
    })
}

/// Returns the content of the first file in the upload that the JSON test case `line` describes.
pub fn first_file(line: &Value, data: &mut Data) -> Option<Bytes> {
    let recipe = read(line, data)?;
    recipe
        .entries
        .into_iter()
        .find(|(entry, _)| entry.kind == EntryKind::File)
        .map(|(_, bytes)| bytes)
}

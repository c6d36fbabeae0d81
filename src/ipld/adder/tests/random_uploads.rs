//! Generates random add parameters and multipart bodies from a seed, with sizes biased towards
//! boundary values.

use std::collections::BTreeSet;

use cluster_types::go::query;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

/// The multipart boundary of the generated bodies.
pub(super) const BOUNDARY: &str = "a-boundary-by-chance";

/// Maximum number of children of a file node.
const WIDTH: usize = 174;

/// A directory becomes a HAMT if its names and CIDs total more bytes than this.
const HAMT_THRESHOLD_BYTES: usize = 262_144;

/// Budget for the file content of one upload, in bytes.
const MAX_BYTES: usize = 2 << 20;

/// A generated add request.
pub(super) struct Case {
    /// The query parameters of the request, under the names that Kubo uses.
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
    /// Whether the upload may contain a HAMT directory, whose entries Kubo reports in no defined
    /// order.
    pub(super) has_wide: bool,
    /// The type, length and path of the first parts, for failure messages.
    pub(super) parts: Vec<String>,
}

/// A file, symlink or directory in a generated upload.
enum Node {
    File(Vec<u8>),
    Link(Vec<u8>),
    Dir(Vec<(Vec<u8>, Node)>),
}

struct Generator {
    random: StdRng,
    lengths: Vec<usize>,
    n_left: usize,
    /// CID lengths of a single-chunk file and of any other node, used to build directories of an
    /// exact size.
    leaf_cid: usize,
    node_cid: usize,
    has_wide: bool,
    /// Whether the CID lengths are right and directories are measured by them, so that their sizes
    /// are known.
    knows_sizes: bool,
}

/// Returns the cases that the Go implementation's tests compare with Kubo: two files and a
/// directory, each with several sets of parameters.
pub(super) fn fixed() -> Vec<Case> {
    let set = |pairs: &[(&'static str, &str)]| {
        pairs
            .iter()
            .map(|(name, value)| (*name, (*value).into()))
            .collect()
    };
    let wrap = ("wrap-with-directory", "true");
    let raw = ("raw-leaves", "true");
    let mut random = StdRng::seed_from_u64(0);
    let mut bytes = |n: usize| {
        let mut bytes = vec![0; n];
        random.fill(&mut bytes[..]);
        bytes
    };
    let files = [Node::File(bytes(500)), Node::File(bytes(20 << 20))];
    let directory = Node::Dir(vec![
        (b"a".to_vec(), Node::File(bytes(300_000))),
        (b"empty".to_vec(), Node::Dir(Vec::new())),
        (
            b"sub".to_vec(),
            Node::Dir(vec![(b"b c".to_vec(), Node::File(bytes(5)))]),
        ),
    ]);
    let mut cases = Vec::new();
    for (file, n_ways) in [(&files[0], 5), (&files[1], 5), (&directory, 8)] {
        let ways: [&[(&str, &str)]; 8] = [
            &[],
            &[wrap],
            &[raw],
            &[wrap, raw],
            &[("trickle", "true")],
            &[("cid-version", "1")],
            &[("hash", "sha3-512")],
            &[("cid-version", "1"), wrap],
        ];
        for way in &ways[..n_ways] {
            let query = set(way);
            let mut case = Case {
                query,
                body: Vec::new(),
                has_wide: false,
                parts: Vec::new(),
            };
            write(&mut case, &mut StdRng::seed_from_u64(0), b"top", file);
            end(&mut case);
            cases.push(case);
        }
    }
    cases
}

/// Appends the closing multipart boundary.
fn end(case: &mut Case) {
    case.body
        .extend_from_slice(format!("--{BOUNDARY}--\r\n").as_bytes());
}

/// Generates a request. With `has_options`, it has options that only Kubo has, and suits any
/// `Import` configuration.
pub(super) fn case(seed: u64, has_options: bool) -> Case {
    let mut random = StdRng::seed_from_u64(seed);
    let mut query = Vec::new();
    let lengths = chunker(&mut random, &mut query);
    let (leaf_cid, node_cid) = format(&mut random, &mut query);
    if random.random_bool(0.25) {
        query.push(("trickle", "true".into()));
    }
    if random.random_bool(0.4) {
        query.push(("wrap-with-directory", random.random_bool(0.8).to_string()));
    }
    if has_options {
        options(&mut random, &mut query);
    }
    let has_wide = has_options;
    let knows_sizes = !has_options;
    let mut generator = Generator {
        random,
        lengths,
        n_left: MAX_BYTES,
        leaf_cid,
        node_cid,
        has_wide,
        knows_sizes,
    };
    let top_entries = generator.top_entries();
    let mut case = Case {
        query,
        body: Vec::new(),
        has_wide: generator.has_wide,
        parts: Vec::new(),
    };
    for (name, node) in &top_entries {
        write(&mut case, &mut generator.random, name, node);
    }
    end(&mut case);
    case
}

/// Chooses options that the Go implementation lacks.
fn options(random: &mut StdRng, query: &mut Vec<(&'static str, String)>) {
    let choices: [(&str, f64, &[&str]); 13] = [
        ("inline", 0.3, &["true"]),
        ("inline-limit", 0.5, &["0", "8", "40", "64"]),
        ("max-file-links", 0.3, &["0", "2", "3", "11", "1024"]),
        ("max-directory-links", 0.4, &["0", "1", "2", "3", "100"]),
        ("max-hamt-fanout", 0.4, &["8", "16", "32", "512", "1024"]),
        ("empty-dirs", 0.4, &["false"]),
        ("preserve-mode", 0.2, &["true"]),
        ("preserve-mtime", 0.2, &["true"]),
        (
            "mode",
            0.15,
            &["0", "420", "0755", "2541", "1000", "8389101"],
        ),
        ("mtime", 0.15, &["-5", "1", "1700000000"]),
        ("mtime-nsecs", 0.05, &["0", "999999999"]),
        ("silent", 0.1, &["true"]),
        ("cid-base", 0.1, &["base36", "base58btc"]),
    ];
    for (name, probability, values) in choices {
        if random.random_bool(probability) {
            query.push((name, values.choose(random).unwrap().to_string()));
        }
    }
    // With `only-hash`, Kubo fails for a directory that has metadata.
    let has_metadata = query
        .iter()
        .any(|(name, _)| name.ends_with("mode") || name.ends_with("mtime"));
    if random.random_bool(0.6) || has_metadata {
        query.push(("only-hash", "false".into()));
    }
}

/// Chooses a chunker, and returns file lengths near the points at which a chunk or a DAG node
/// becomes full.
fn chunker(random: &mut StdRng, query: &mut Vec<(&'static str, String)>) -> Vec<usize> {
    let mut lengths = vec![0, 1, 2, 255, 256, 65_535, 65_536];
    let mut boundaries = |size: usize, counts: &[usize]| {
        lengths.extend(
            counts
                .iter()
                .flat_map(|n| [n * size - 1, n * size, n * size + 1]),
        );
    };
    let name = match random.random_range(0..12) {
        0 | 1 => {
            boundaries(262_144, &[1, 2, 5]);
            return lengths;
        }
        2 => {
            boundaries(262_144, &[1, 2]);
            ["default", "size-262144"]
                .choose(random)
                .unwrap()
                .to_string()
        }
        // Tiny chunks produce DAGs with several levels.
        3 | 4 => {
            let size = random.random_range(1..=40);
            boundaries(
                size,
                &[1, 2, WIDTH, WIDTH + 1, 2 * WIDTH, WIDTH * WIDTH / 10],
            );
            if size <= 6 && random.random_bool(0.3) {
                boundaries(size, &[WIDTH * WIDTH]);
            }
            format!("size-{size}")
        }
        5 | 6 => {
            let size = random.random_range(41..5000);
            boundaries(size, &[1, 2, WIDTH, WIDTH + 1]);
            format!("size-{size}")
        }
        7 => {
            let size = *[1_048_576, 2_096_896, 1_000_003, 262_145, 131_072]
                .choose(random)
                .unwrap();
            boundaries(size, &[1]);
            format!("size-{size}")
        }
        8 => {
            lengths.extend([87_380, 87_381, 87_382, 393_215, 393_216, 393_217, 1_200_000]);
            [
                "rabin".into(),
                "rabin-262144".into(),
                format!("rabin-{}", random.random_range(48..300_000)),
            ]
            .choose(random)
            .unwrap()
            .clone()
        }
        9 | 10 => {
            let min = random.random_range(16..2000);
            let average = min + random.random_range(1..3000);
            let max = average + random.random_range(1..9000);
            lengths.extend([min - 1, min, min + 1, max - 1, max, max + 1, 40_000]);
            if random.random_bool(0.3) {
                format!("rabin-min:{min}-avg:{average}-max:{max}")
            } else {
                format!("rabin-{min}-{average}-{max}")
            }
        }
        _ => {
            lengths.extend([
                131_071, 131_072, 131_073, 524_287, 524_288, 524_289, 1_400_000,
            ]);
            ["buzhash", "buzhash-anything"]
                .choose(random)
                .unwrap()
                .to_string()
        }
    };
    query.push(("chunker", name));
    lengths
}

/// Chooses the CID version, hash function and leaf format. Returns the CID lengths of a leaf and of
/// an inner node.
fn format(random: &mut StdRng, query: &mut Vec<(&'static str, String)>) -> (usize, usize) {
    let hashes = [
        ("sha2-512", 64),
        ("sha1", 20),
        ("sha3", 64),
        ("sha3-224", 28),
        ("sha3-256", 32),
        ("sha3-384", 48),
        ("sha3-512", 64),
        ("dbl-sha2-256", 32),
        ("keccak-256", 32),
        ("keccak-512", 64),
        ("blake3", 32),
        ("shake-256", 64),
        ("blake2b-160", 20),
        ("blake2b-200", 25),
        ("blake2b-256", 32),
        ("blake2b-512", 64),
        ("blake2s-256", 32),
        ("SHA2-512", 64),
    ];
    let mut version = 0;
    // A CIDv1 with SHA-256 has four prefix bytes and a 32-byte digest.
    let mut cid = 36;
    if random.random_bool(0.25) {
        let (hash, digest) = *hashes.choose(random).unwrap();
        query.push(("hash", hash.into()));
        version = 1;
        let code = if hash.starts_with("blake2") { 3 } else { 1 };
        cid = 3 + code + digest;
        if random.random_bool(0.5) {
            query.push(("cid-version", "1".into()));
        }
    } else if random.random_bool(0.7) {
        version = random.random_range(0..2);
        query.push(("cid-version", version.to_string()));
    }
    let mut is_raw = version == 1;
    if random.random_bool(0.5) {
        is_raw = random.random_bool(0.5);
        query.push(("raw-leaves", is_raw.to_string()));
    }
    let node = if version == 0 { 34 } else { cid };
    (if is_raw { cid } else { node }, node)
}

impl Generator {
    /// Generates the top-level entries of the upload.
    fn top_entries(&mut self) -> Vec<(Vec<u8>, Node)> {
        let n = *[1, 1, 1, 1, 2, 3].choose(&mut self.random).unwrap();
        let names = self.names(n);
        names.into_iter().map(|name| (name, self.node(0))).collect()
    }

    fn node(&mut self, depth: usize) -> Node {
        match self.random.random_range(0..20) {
            0 => Node::Link(self.target()),
            1..=7 if depth < 5 => Node::Dir(self.children(depth)),
            8 if depth < 3 => Node::Dir(self.wide()),
            _ => Node::File(self.content()),
        }
    }

    fn children(&mut self, depth: usize) -> Vec<(Vec<u8>, Node)> {
        let n = *[0, 1, 1, 2, 3, 4, 6].choose(&mut self.random).unwrap();
        let names = self.names(n);
        names
            .into_iter()
            .map(|name| (name, self.node(depth + 1)))
            .collect()
    }

    fn target(&mut self) -> Vec<u8> {
        let targets: [&[u8]; 6] = [
            b"a",
            b"../x/y",
            b"/",
            b"",
            b"\xff\xfe",
            "été/日本".as_bytes(),
        ];
        targets.choose(&mut self.random).unwrap().to_vec()
    }

    fn content(&mut self) -> Vec<u8> {
        let length = match self.random.random_range(0..10) {
            0..=4 => *self.lengths.choose(&mut self.random).unwrap(),
            5..=7 => self.random.random_range(0..64),
            _ => self.random.random_range(0..20_000),
        };
        // Small files are allowed even after the size budget is used up, so that later files are
        // not all empty.
        let length = if length <= 64 {
            length
        } else {
            length.min(self.n_left)
        };
        self.n_left -= length.min(self.n_left);
        let mut content = vec![0; length];
        match self.random.random_range(0..5) {
            0 => content.fill(self.random.random()),
            1 => {
                // Build the file by repeating a random piece of random length.
                let mut piece = vec![0; self.random.random_range(1..300)];
                self.random.fill(&mut piece[..]);
                content
                    .iter_mut()
                    .zip(piece.iter().cycle())
                    .for_each(|(byte, piece)| *byte = *piece);
            }
            _ => self.random.fill(&mut content[..]),
        }
        content
    }

    /// Generates `n` distinct names, including special characters and arbitrary bytes.
    fn names(&mut self, n: usize) -> Vec<Vec<u8>> {
        let mut names = BTreeSet::new();
        while names.len() < n {
            let stems = [
                "a",
                "B",
                "été",
                "a b",
                " ",
                "%2F",
                "%",
                "+",
                "<&>",
                ".hidden",
                "...",
                "\"",
                "\\",
                "日本",
                "\u{2028}",
                "a\nb",
                "\r\n",
                "\t",
                "\0",
                "name=\"x\"; filename=\"y\"",
                "=",
                "-",
                "--a-boundary-by-chance",
                "~",
            ];
            let mut name = stems.choose(&mut self.random).unwrap().as_bytes().to_vec();
            match self.random.random_range(0..6) {
                0 => name.push(self.random.random_range(b'0'..=b'9')),
                1 => {
                    let length = self.random.random_range(1..40);
                    name = (0..length).map(|_| self.random.random()).collect();
                }
                2 => name.extend(vec![b'x'; self.random.random_range(0..500)]),
                _ => {}
            }
            name.retain(|byte| *byte != b'/');
            if !matches!(&name[..], b"" | b"." | b"..") {
                names.insert(name);
            }
        }
        let mut names: Vec<_> = names.into_iter().collect();
        if self.random.random_bool(0.4) {
            names.shuffle(&mut self.random);
        }
        names
    }

    /// Generates a directory whose size is near the HAMT threshold, often within one byte.
    ///
    /// A directory with subdirectories is never just above the threshold, because Kubo's result is
    /// then nondeterministic. Kubo adds each subdirectory again at the end, in random order, and
    /// counts that as a size change by the length of its name (`needsToSwitchToBasicDir`), which
    /// may turn the HAMT back into a basic directory.
    fn wide(&mut self) -> Vec<(Vec<u8>, Node)> {
        self.has_wide = true;
        let kind = self.random.random_range(0..4);
        let holds_directory = self.random.random_bool(0.15);
        let below = self.random.random_range(0..2);
        let total = match self.random.random_range(0..8) {
            _ if !self.knows_sizes && (holds_directory || kind == 0) => {
                HAMT_THRESHOLD_BYTES + 200_000
            }
            0 | 1 if !holds_directory => HAMT_THRESHOLD_BYTES - below,
            2..5 if !holds_directory && kind != 0 => HAMT_THRESHOLD_BYTES + 1 + below,
            0..5 => HAMT_THRESHOLD_BYTES - 5000,
            5 | 6 => HAMT_THRESHOLD_BYTES + 50_000,
            _ => HAMT_THRESHOLD_BYTES + 700_000,
        };
        let n = match self.random.random_range(0..12) {
            0 => 4000,
            1 | 2 => 1500,
            _ => self.random.random_range(70..700),
        };
        let cid = if kind == 0 {
            self.node_cid
        } else {
            self.leaf_cid
        };
        let bytes = total.saturating_sub(n * cid).max(n * 8);
        let is_text = self.random.random_bool(0.7);
        let mut entries = Vec::new();
        for i in 0..n {
            let length = bytes / n + usize::from(i < bytes % n);
            let mut name = format!("{i:05}").into_bytes();
            while name.len() < length {
                name.push(if is_text {
                    self.random.random_range(b'a'..=b'z')
                } else {
                    self.random.random()
                });
            }
            // Names must not contain slashes. The numeric prefix keeps the names distinct.
            name.iter_mut()
                .filter(|byte| **byte == b'/')
                .for_each(|byte| *byte = b'_');
            let node = match kind {
                0 if i % 2 == 0 => Node::Link(b"target".to_vec()),
                0 => Node::Dir(Vec::new()),
                _ => Node::File(format!("{}", i % 3).into_bytes()),
            };
            entries.push((name, node));
        }
        // Optionally add a subdirectory that is also near the HAMT threshold.
        if holds_directory && n < 700 {
            let inner = self.wide();
            entries.push((b"inner".to_vec(), Node::Dir(inner)));
        }
        if self.random.random_bool(0.3) {
            entries.shuffle(&mut self.random);
        }
        entries
    }
}

/// Appends the multipart parts for a node. The part of a non-empty directory is sometimes omitted.
fn write(case: &mut Case, random: &mut StdRng, path: &[u8], node: &Node) {
    match node {
        Node::File(content) => {
            let kinds = ["application/octet-stream", "text/plain; charset=utf-8", ""];
            let kind = kinds.choose(random).unwrap();
            part(case, random, path, kind, content);
        }
        Node::Link(target) => part(case, random, path, "application/symlink", target),
        Node::Dir(children) => {
            if children.is_empty() || random.random_bool(0.8) {
                part(case, random, path, "application/x-directory", b"");
            }
            for (name, child) in children {
                write(case, random, &[path, b"/", name].concat(), child);
            }
        }
    }
}

fn part(case: &mut Case, random: &mut StdRng, path: &[u8], kind: &str, content: &[u8]) {
    let names = [
        "file",
        "file",
        "file?mode=020000000755",
        "file?mode=0644&mtime=1604320482&mtime-nsecs=55555",
    ];
    let mut lines = vec![format!(
        "Content-Disposition: form-data; name=\"{}\"; filename=\"{}\"",
        names.choose(random).unwrap(),
        query::escape_raw(path)
    )];
    if !kind.is_empty() {
        lines.push(format!("Content-Type: {kind}"));
    }
    if random.random_bool(0.1) {
        lines.push("Abspath-Encoded: %2Fa%2Fb".into());
    }
    if random.random_bool(0.2) {
        lines.reverse();
    }
    case.body
        .extend_from_slice(format!("--{BOUNDARY}\r\n{}\r\n\r\n", lines.join("\r\n")).as_bytes());
    case.body.extend_from_slice(content);
    case.body.extend_from_slice(b"\r\n");
    if case.parts.len() < 60 {
        let shown = &path[..path.len().min(100)];
        case.parts
            .push(format!("{kind} {} {}", content.len(), shown.escape_ascii()));
    }
}

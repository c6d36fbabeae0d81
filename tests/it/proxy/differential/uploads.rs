//! Random options and content, and the uploads that do not depend on what the daemon has.

use cluster_compat::testing::chance::Chance;

use super::exchange::Command;
use crate::drivers::multipart::{DIRECTORY, FILE, Part, SYMLINK};

pub(super) const PIN_NAMES: [&str; 4] = ["docs", "docs-old", "my site", "größe"];

/// Values of `pin` that Kubo accepts. The empty value means true.
const PIN_SPELLINGS: [&str; 9] = ["true", "true", "1", "t", "True", "TRUE", "", "false", "0"];

pub(super) trait Choices {
    /// With probability `1/n`, sets an option to one of `values`.
    fn maybe(&mut self, n: usize, command: &mut Command, name: &'static str, values: &[&str]);
    /// With probability `1/n`, sets a Boolean option.
    fn flag(&mut self, n: usize, command: &mut Command, name: &'static str);
    fn cid_base(&mut self, command: &mut Command);
    fn pin_spelling(&mut self, command: &mut Command);
    /// Returns up to 2 kB of text. Some contents recur, so that DAGs share blocks.
    fn content(&mut self) -> Vec<u8>;
}

impl Choices for Chance {
    fn maybe(&mut self, n: usize, command: &mut Command, name: &'static str, values: &[&str]) {
        if self.one_in(n) {
            command.set(name, self.pick(values));
        }
    }

    fn flag(&mut self, n: usize, command: &mut Command, name: &'static str) {
        self.maybe(n, command, name, &["true"]);
    }

    fn cid_base(&mut self, command: &mut Command) {
        self.maybe(8, command, "cid-base", &["base32", "base36", "base58btc"]);
    }

    fn pin_spelling(&mut self, command: &mut Command) {
        if !self.one_in(4) {
            command.set("pin", self.pick(&PIN_SPELLINGS));
        }
    }

    fn content(&mut self) -> Vec<u8> {
        if self.one_in(6) {
            return self
                .pick(&[
                    "",
                    "hello\n",
                    "shared between several uploads, and too long to be inlined\n",
                ])
                .into();
        }
        let longest = self.pick(&[20, 300, 2000]);
        (0..=self.below(longest))
            .map(|_| self.pick(b"abcdefghijklmnopqrstuvwxyz \n"))
            .collect()
    }
}

/// Appends a file, or a directory with up to `depth` levels.
fn push_tree(
    chance: &mut Chance,
    parts: &mut Vec<Part>,
    path: String,
    depth: usize,
    has_metadata: bool,
) {
    // Kubo reads a mode without a time as the time zero, which `files/stat` hides and a later write
    // updates.
    let choices = [
        "",
        "?mode=0640&mtime=900000000",
        "?mtime=1000000000",
        "?mode=0755&mtime=1200000000&mtime-nsecs=500",
    ];
    let metadata = if has_metadata {
        chance.pick(&choices)
    } else {
        ""
    };
    if depth == 0 {
        let (content_type, content) = if path.contains('/') && chance.one_in(12) {
            (SYMLINK, b"../target".to_vec())
        } else {
            (FILE, chance.content())
        };
        parts.push(Part {
            path,
            content_type,
            metadata,
            content,
        });
        return;
    }
    parts.push(Part {
        path: path.clone(),
        content_type: DIRECTORY,
        metadata,
        content: Vec::new(),
    });
    for name in ["a", "b.txt", "c d", "é"] {
        if chance.one_in(2) {
            let depth = if chance.one_in(3) { depth - 1 } else { 0 };
            push_tree(chance, parts, format!("{path}/{name}"), depth, has_metadata);
        }
    }
}

/// Returns an `add` command. `to_files` is an unused MFS path in an existing directory.
pub(super) fn add(chance: &mut Chance, to_files: Option<String>) -> Command {
    let mut add = Command::new("add");
    let has_metadata = chance.one_in(8);
    let names: &[&str] = if to_files.is_none() && chance.one_in(6) {
        &["one", "two"]
    } else {
        &["one"]
    };
    if to_files.is_none() && chance.one_in(8) {
        add.parts.push(Part::unnamed(chance.content()));
    } else {
        for name in names {
            let depth = chance.pick(&[0, 0, 1, 2]);
            push_tree(
                chance,
                &mut add.parts,
                (*name).to_owned(),
                depth,
                has_metadata,
            );
        }
        chance.flag(
            if to_files.is_some() { 20 } else { 5 },
            &mut add,
            "wrap-with-directory",
        );
    }
    if let Some(path) = to_files {
        add.set("to-files", path);
    }
    if has_metadata {
        chance.flag(2, &mut add, "preserve-mode");
        chance.flag(2, &mut add, "preserve-mtime");
    }
    chance.maybe(4, &mut add, "pin", &["false", "false", "0", "true"]);
    chance.maybe(6, &mut add, "pin-name", &PIN_NAMES);
    if chance.one_in(8) {
        add.set("inline", true);
        chance.maybe(2, &mut add, "inline-limit", &["16", "60"]);
    }
    chance.maybe(3, &mut add, "cid-version", &["1", "1", "0"]);
    chance.maybe(5, &mut add, "raw-leaves", &["true", "false"]);
    chance.maybe(14, &mut add, "hash", &["sha2-512", "blake2b-256", "blake3"]);
    chance.maybe(
        3,
        &mut add,
        "chunker",
        &["size-256", "size-500", "rabin-128-256-512"],
    );
    chance.flag(10, &mut add, "trickle");
    chance.maybe(16, &mut add, "mode", &["420", "493"]);
    if chance.one_in(16) {
        add.set("mtime", 1_100_000_000);
        chance.maybe(2, &mut add, "mtime-nsecs", &["7"]);
    }
    // With `only-hash`, Kubo fails halfway through a directory that has a mode or a time.
    let sets_metadata = has_metadata || add.option("mode").or(add.option("mtime")).is_some();
    let is_wrapped = add.option("wrap-with-directory").is_some();
    if !sets_metadata || (!is_wrapped && add.parts.iter().all(|part| part.content_type == FILE)) {
        chance.flag(12, &mut add, "only-hash");
    }
    chance.maybe(6, &mut add, "max-file-links", &["2", "3"]);
    chance.maybe(8, &mut add, "max-directory-links", &["2", "3"]);
    chance.maybe(8, &mut add, "max-hamt-fanout", &["8", "16"]);
    chance.maybe(12, &mut add, "empty-dirs", &["false"]);
    chance.cid_base(&mut add);
    chance.flag(14, &mut add, "silent");
    chance.flag(14, &mut add, "quieter");
    chance.flag(8, &mut add, "progress");
    add
}

/// Returns an `add` command for the empty file or the empty directory, which daemons know without
/// having received them.
pub(super) fn add_empty(chance: &mut Chance) -> Command {
    let mut add = Command::new("add");
    add.parts.push(Part {
        path: "empty".to_owned(),
        content_type: chance.pick(&[FILE, DIRECTORY]),
        metadata: "",
        content: Vec::new(),
    });
    chance.maybe(4, &mut add, "cid-version", &["1"]);
    add
}

pub(super) fn block_put(chance: &mut Chance) -> Command {
    let mut put = Command::new("block/put");
    let is_json = chance.one_in(4);
    if is_json {
        put.set("cid-codec", "dag-json");
    }
    for _ in 0..chance.pick(&[1, 1, 1, 2]) {
        let content = if is_json {
            format!("{{\"n\":{}}}", chance.below(1000)).into()
        } else {
            chance.content()
        };
        put.parts.push(Part::unnamed(content));
    }
    chance.pin_spelling(&mut put);
    chance.maybe(8, &mut put, "mhtype", &["sha2-512", "blake3"]);
    chance.maybe(8, &mut put, "encoding", &["text"]);
    chance.cid_base(&mut put);
    put
}

/// Returns a `dag/put` command whose documents link to `link`, the root of a complete DAG.
pub(super) fn dag_put(chance: &mut Chance, link: Option<String>) -> Command {
    let mut put = Command::new("dag/put");
    let link = link.map(|cid| serde_json::json!({ "/": cid }));
    for _ in 0..chance.pick(&[1, 1, 1, 2]) {
        let document = serde_json::json!({ "link": link, "n": chance.below(1000) });
        put.parts.push(Part::unnamed(document.to_string().into()));
    }
    chance.pin_spelling(&mut put);
    chance.maybe(4, &mut put, "store-codec", &["dag-json", "dag-cbor"]);
    chance.maybe(8, &mut put, "hash", &["sha2-512"]);
    chance.maybe(8, &mut put, "encoding", &["text"]);
    chance.cid_base(&mut put);
    put
}

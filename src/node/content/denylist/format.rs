//! Parses the compact denylist format of IPIP-383. See
//! <https://specs.ipfs.tech/compact-denylist-format/>.
//!
//! The fuzz targets include this file, so it must not use the rest of the crate.

use std::io::{self, BufRead as _, BufReader, Read};

use cluster_types::text::{Utf8Reader, check_start};
use cluster_types::{PeerId, check_id_length, excerpt, parse_cid};
use multibase::Base;
use multihash::Multihash;
use percent_encoding::percent_decode_str;
use serde_norway::Value;

/// The format's limits for the header and for a line.
const MAX_HEADER_BYTES: u64 = 1 << 20;
const MAX_LINE_BYTES: usize = 2 << 20;
/// Minimum digest length of a double hash. A shorter digest would match unrelated content.
const MIN_DIGEST_BYTES: u8 = 16;

const RULES_BEFORE_HEADER: &str =
    "the lines before --- must be a YAML header; rules belong after it";

/// What a content path starts with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Root {
    /// The multihash of a CID.
    Block(Multihash<64>),
    /// The multihash of an IPNS key.
    Key(Multihash<64>),
    /// A DNSLink domain, in lower case and without a final dot.
    Domain(String),
    /// Every root. A rule that consists of a path alone has this one.
    Any,
}

impl Root {
    /// Parses what follows `/ipns/`.
    pub(crate) fn of_name(name: &str) -> Self {
        if check_id_length(name).is_ok() {
            if let Ok(peer) = name.parse::<PeerId>() {
                return Self::Key(peer.into());
            }
            if let Ok(cid) = parse_cid(name) {
                return Self::Key(*cid.hash());
            }
        }

        Self::Domain(name.trim_end_matches('.').to_ascii_lowercase())
    }
}

/// What a rule matches. A path is percent-decoded and has no slash at either end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Pattern {
    Exact(Root, Vec<u8>),
    Prefix(Root, Vec<u8>),
    /// The multihash of a root in base 58 and a path.
    DoubleHash(Multihash<64>),
    /// The SHA-256 digest of a CIDv1 in base 32 and a path.
    LegacyHash([u8; 32]),
}

/// One line of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) pattern: Pattern,
    /// Whether the line starts with `!`.
    pub(crate) allows: bool,
}

/// The number of a line, counted from 1, and what is wrong with it.
pub(crate) type LineError = (usize, Fault);

/// What is wrong with a line. Its words are quoted as excerpts.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("{0}")]
    Syntax(&'static str),
    #[error("the header is not valid YAML: {0}")]
    Yaml(String),
    #[error("the line has more than {MAX_LINE_BYTES} bytes")]
    TooLong,
    #[error("invalid rule {0:?}: {1}")]
    Rule(String, BadPattern),
    #[error("the rule {0:?} applies literally: {1}")]
    Literal(String, &'static str),
    #[error("{0:?} does not apply; write each rule on its own line, or # before a remark")]
    SecondRule(String),
    #[error("the rule applies without {0:?}; write a space in a path as %20, or # before a remark")]
    SpaceInPath(String),
    #[error("the lists have more than {0} rules")]
    TooManyRules(u32),
    #[error("the double hashes use more than {0} hash functions")]
    TooManyHashFunctions(usize),
}

/// Why a rule matches nothing, or too much.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadPattern {
    #[error("{0}")]
    Syntax(&'static str),
    /// A CID or a hash cannot be parsed.
    #[error("{0}")]
    Id(String),
    #[error("the hash function {0:#x} with {1} bytes is not supported")]
    HashFunction(u64, u8),
}

/// Passes each rule of a list to `add`, in order, and each invalid line to `report`. If the header
/// is invalid, its lines are read as rules too. Performs blocking I/O.
pub(crate) fn parse(
    list: impl Read,
    mut add: impl FnMut(Rule) -> Result<(), Fault>,
    mut report: impl FnMut(LineError),
) -> io::Result<()> {
    let mut list = BufReader::new(Utf8Reader::new(list));
    let mut start = Vec::new();
    list.by_ref()
        .take(MAX_HEADER_BYTES)
        .read_to_end(&mut start)?;
    let start = start.as_slice();
    if let Err(cause) = check_start(start) {
        report((1, Fault::Syntax(cause)));
    }

    let (mut number, rest) = skip_header(start).unwrap_or_else(|error| {
        report(error);
        (0, start)
    });

    let mut list = rest.chain(list);
    let mut line = Vec::new();
    loop {
        number += 1;
        line.clear();
        let len = list
            .by_ref()
            .take(MAX_LINE_BYTES as u64 + 1)
            .read_until(b'\n', &mut line)?;
        if len == 0 {
            return Ok(());
        }

        if len > MAX_LINE_BYTES {
            if !line.ends_with(b"\n") {
                list.skip_until(b'\n')?;
            }
            report((number, Fault::TooLong));
            continue;
        }

        // A carriage return alone also ends a rule or a comment.
        for part in line.split(|byte| *byte == b'\r') {
            if let Err(fault) = parse_line(part, &mut add) {
                report((number, fault));
            }
        }
    }
}

/// Checks the header, if there is one. Returns its number of lines and the bytes after it.
fn skip_header(start: &[u8]) -> Result<(usize, &[u8]), LineError> {
    let mut len = 0;
    for (at, line) in start.split_inclusive(|byte| *byte == b'\n').enumerate() {
        if line.trim_ascii_end() == b"---" {
            check_header(&start[..len], at + 1)?;
            return Ok((at + 1, &start[len + line.len()..]));
        }
        len += line.len();
    }

    Ok((0, start))
}

/// Checks the YAML before the `---` in line `end`. No field but `version` has an effect.
fn check_header(header: &[u8], end: usize) -> Result<(), LineError> {
    // A rule with a remark such as `reason: spam` is valid YAML.
    let mut lines = header.split(|byte| b"\r\n".contains(byte));
    if lines.any(|line| line.starts_with(b"/") || looks_like_rule(line.trim_ascii_start())) {
        return Err((end, Fault::Syntax(RULES_BEFORE_HEADER)));
    }

    let fields = serde_norway::from_slice(header).map_err(|cause| {
        (
            cause.location().map_or(1, |at| at.line()).clamp(1, end),
            Fault::Yaml(cause.to_string()),
        )
    })?;

    let version = match &fields {
        Value::Null => None,
        Value::Mapping(fields) => fields.get("version"),
        _ => return Err((end, Fault::Syntax(RULES_BEFORE_HEADER))),
    };

    if version.is_none_or(|version| version.as_u64() == Some(1) || version.as_str() == Some("1")) {
        return Ok(());
    }

    let line = header
        .split(|byte| *byte == b'\n')
        .position(|line| line.starts_with(b"version"));
    Err((
        line.unwrap_or_default() + 1,
        Fault::Syntax("only version 1 of the format is supported"),
    ))
}

/// Adds the rule of a line, if it has one. As in Kubo, the words after the rule have no effect.
fn parse_line(line: &[u8], add: &mut impl FnMut(Rule) -> Result<(), Fault>) -> Result<(), Fault> {
    // Lists that were joined have byte-order marks in the middle.
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    let mut words = line
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    let Some(item) = words.next().filter(|item| !item.starts_with(b"#")) else {
        return Ok(());
    };

    let item = str::from_utf8(item).map_err(|_| Fault::Syntax("the rule is not UTF-8"))?;
    let (allows, text) = match item.strip_prefix(['!', '+', '-']) {
        Some(text) => (true, text),
        None => (false, item),
    };

    let invalid = |why| Fault::Rule(excerpt(item).into(), why);
    let pattern = parse_pattern(text).map_err(invalid)?;
    let has_path = matches!(&pattern, Pattern::Exact(_, path) if !path.is_empty());
    let has_root = !matches!(
        &pattern,
        Pattern::Exact(Root::Any, _) | Pattern::Prefix(Root::Any, _)
    );
    add(Rule { pattern, allows })?;

    // Kubo reads a plus sign in a path as a space, and the specification does not, so the rule
    // covers both.
    if text.contains('+') {
        let pattern = parse_pattern(&text.replace('+', "%20")).map_err(invalid)?;
        add(Rule { pattern, allows })?;
    }

    if let Some(why) = likely_mistake(text, has_root) {
        return Err(Fault::Literal(excerpt(item).into(), why));
    }

    let mut remark = words.clone().take_while(|word| !word.starts_with(b"#"));
    if let Some(word) = remark.find(|word| looks_like_rule(word)) {
        return Err(Fault::SecondRule(
            excerpt(&String::from_utf8_lossy(word)).into(),
        ));
    }

    // A plain word after a path may belong to it, and the rule would then miss its target.
    if has_path
        && let Some(word) = words.next()
        && !word.iter().any(|byte| b"#:=".contains(byte))
    {
        return Err(Fault::SpaceInPath(
            excerpt(&String::from_utf8_lossy(word)).into(),
        ));
    }

    Ok(())
}

fn looks_like_rule(text: &[u8]) -> bool {
    let text = text.strip_prefix(b"!").unwrap_or(text);
    let is_hash = text.strip_prefix(b"//").is_some_and(|hash| {
        hash.iter()
            .take_while(|byte| byte.is_ascii_alphanumeric())
            .count()
            > MIN_DIGEST_BYTES.into()
    });
    is_hash || text.starts_with(b"/ipfs/") || text.starts_with(b"/ipns/")
}

fn parse_pattern(text: &str) -> Result<Pattern, BadPattern> {
    match text.strip_prefix("//") {
        Some(hash) => parse_hash(hash),
        None => parse_path(text),
    }
}

/// Explains why a valid rule probably misses its target.
fn likely_mistake(text: &str, has_root: bool) -> Option<&'static str> {
    let is_invisible = |c: char| {
        c.is_control() || c.is_whitespace() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{feff}')
    };

    if text.contains(is_invisible) {
        Some("it has an invisible character; remove that, or percent-encode it")
    } else if text.contains(['?', '#']) {
        Some("remove the query or fragment of a URL, or write ? as %3F and # as %23")
    } else if text.strip_suffix('*').unwrap_or(text).contains('*') {
        Some("only a final * is a wildcard; write one in a name as %2A")
    } else if !has_root && seems_to_name_root(text) {
        Some("it is a path below any root; start it with /ipfs/ or /ipns/ in lower case")
    } else {
        None
    }
}

/// Returns whether a path is probably a URL, or has a CID or a namespace in the wrong place.
fn seems_to_name_root(path: &str) -> bool {
    let first = path.split('/').next().unwrap_or_default();
    let starts_with_host =
        path.contains('/') && first.contains([':', '.']) && !first.starts_with('.');

    let is_namespace =
        |name: &str| name.eq_ignore_ascii_case("ipfs") || name.eq_ignore_ascii_case("ipns");
    let mut words = path.split(|c: char| !c.is_ascii_alphanumeric());
    starts_with_host
        || path.split(['/', '\\']).any(is_namespace)
        || words.any(|word| parse_cid(word).is_ok())
}

fn parse_hash(text: &str) -> Result<Pattern, BadPattern> {
    // A real multihash in base 58 has a negligible chance of being 64 hexadecimal digits, so the
    // forms do not overlap.
    let mut digest = [0; 32];
    if hex::decode_to_slice(text, &mut digest).is_ok() {
        return Ok(Pattern::LegacyHash(digest));
    }

    check_id_length(text).map_err(|cause| BadPattern::Id(cause.to_string()))?;
    let hash = Base::Base58Btc
        .decode(text)
        .ok()
        .and_then(|bytes| Multihash::from_bytes(&bytes).ok());
    let hash = hash.ok_or(BadPattern::Syntax(
        "expected a multihash in base 58, or a SHA-256 digest in hexadecimal",
    ))?;

    let is_usable = hash.code() != ipld::names::IDENTITY
        && hash.size() >= MIN_DIGEST_BYTES
        && ipld::hash::digest(hash.code(), hash.size(), b"").is_some();
    if !is_usable {
        return Err(BadPattern::HashFunction(hash.code(), hash.size()));
    }

    Ok(Pattern::DoubleHash(hash))
}

fn parse_path(text: &str) -> Result<Pattern, BadPattern> {
    let unknown = "a rule starts with /ipfs/, /ipns/, // or the slash of a path";
    let (namespace, rest) = text
        .strip_prefix('/')
        .and_then(|text| text.split_once('/'))
        .unwrap_or_default();
    let (root, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (root, path) = match namespace {
        "ipfs" | "ipld" => {
            let cid = parse_cid(root).map_err(|cause| BadPattern::Id(cause.to_string()))?;
            (Root::Block(*cid.hash()), path)
        }
        "ipns" => (Root::of_name(root), path),
        _ if text.starts_with('/') || text.ends_with('*') => (Root::Any, text),
        _ => return Err(BadPattern::Syntax(unknown)),
    };

    if let Root::Domain(domain) = &root
        && !is_valid_domain(domain)
    {
        return Err(BadPattern::Syntax(
            "expected an IPNS key, or a domain in ASCII without wildcards",
        ));
    }

    let (path, is_prefix) = match path.strip_suffix('*') {
        Some(prefix) => (prefix, true),
        None => (path, false),
    };
    let path: Vec<u8> = percent_decode_str(path).collect();
    let segments: Vec<&[u8]> = path
        .split(|byte| *byte == b'/')
        .filter(|segment| !segment.is_empty())
        .collect();

    // The last segment of a prefix is the start of a name, as in `/.*`.
    let mut names = segments.iter().rev().skip(usize::from(is_prefix));
    if names.any(|name| matches!(*name, b"." | b"..")) {
        return Err(BadPattern::Syntax(
            "a path must not have the segments . and ..",
        ));
    }

    let path = segments.join(&b'/');
    if root == Root::Any && path.is_empty() {
        return Err(BadPattern::Syntax("it would match all content"));
    }

    Ok(if is_prefix {
        Pattern::Prefix(root, path)
    } else {
        Pattern::Exact(root, path)
    })
}

fn is_valid_domain(domain: &str) -> bool {
    let is_domain_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !domain.is_empty() && domain.bytes().all(is_domain_byte)
}

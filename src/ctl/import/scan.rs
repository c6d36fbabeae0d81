//! Finds every CID in a text, whatever its format. It knows only that a CID is a run of letters and
//! digits.
//!
//! Encoded data, such as a `data:` URI in base 64, is not decoded and so not searched.

use cluster_types::{Cid, parse_cid};

/// Length of a CIDv0.
const V0_LEN: usize = 46;

/// A shorter run is a CID only if it begins with `ba`, because some numbers are valid CIDs in base
/// 8, 10 or 16.
const MIN_LEN: usize = 32;

/// A longer run is not parsed, because base 58 takes quadratic time.
const MAX_LEN: usize = 600;

/// A slash, also as JSON and URLs escape it.
const SLASHES: [&str; 4] = ["/", "\\/", "%2F", "%2f"];

/// A CID, or a run that looks like a mistyped or cut one.
#[derive(Debug, PartialEq)]
pub(super) struct Token<'a> {
    /// The text before the token.
    pub(super) before: &'a str,
    pub(super) text: &'a str,
    pub(super) cid: Option<Cid>,
}

/// Returns the tokens of a text in order. The peer ID and the certificate hashes in a multiaddress
/// are not tokens.
pub(super) fn tokens(text: &str) -> impl Iterator<Item = Token<'_>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let start = at + text[at..].find(|c: char| c.is_ascii_alphanumeric())?;
            let rest = &text[start..];
            if let Some(hash) = certificate_hash(&text[..start], rest) {
                at = start + hash.len();
                continue;
            }

            let run_len = rest
                .find(|c: char| !c.is_ascii_alphanumeric())
                .unwrap_or(rest.len());
            at = start + run_len;

            if let Some(token) = token_in_run(text, start, at) {
                at = at.max(token.before.len() + token.text.len());
                return Some(token);
            }
        }
    })
}

/// Returns the token that begins in `text[start..end]`, which is a run of letters and digits.
fn token_in_run(text: &str, start: usize, end: usize) -> Option<Token<'_>> {
    let (before, rest) = text.split_at(start);
    if precedes_peer_id(before) {
        return None;
    }

    // A run begins with the end of an escape sequence such as `%2F`, `%252F`, `\n` or `\u002f`.
    let skips: &[usize] = match before.as_bytes().last() {
        Some(b'%') => &[0, 2, 4],
        Some(b'\\') => &[0, 1, 3, 5],
        _ => &[0],
    };
    let run = &text[start..end];
    let candidates = skips
        .iter()
        .filter_map(|skip| Some((start + skip, run.get(*skip..)?)));
    let token = |at: usize, found, cid| Token {
        before: &text[..at],
        text: found,
        cid,
    };

    let in_base64 = base64_run(rest).map(|run| (start, run));
    for (at, candidate) in candidates.clone().chain(in_base64) {
        if let Some(cid) = parse(candidate) {
            return Some(token(at, candidate, Some(cid)));
        }
    }

    for (at, candidate) in candidates {
        if is_damaged(candidate) {
            return Some(token(at, candidate, None));
        }
    }
    is_linked(before, run).then(|| token(start, run, None))
}

/// Returns the valid CIDs of a text.
pub(super) fn cids(text: &str) -> impl Iterator<Item = Cid> {
    tokens(text).filter_map(|token| token.cid)
}

/// Returns the names in the IPNS links of a text: `/ipns/NAME`, `ipns://NAME` and
/// `https://NAME.ipns.HOST`.
pub(super) fn ipns_names(text: &str) -> impl Iterator<Item = &str> {
    let is_label = |c: char| c.is_ascii_alphanumeric() || c == '-';
    text.match_indices("ipns").filter_map(move |(at, word)| {
        let before = &text[..at];
        let after = &text[at + word.len()..];
        if after.starts_with('.') {
            let (scheme, name) = before
                .strip_suffix('.')?
                .rsplit_once(|c: char| !is_label(c))?;
            return (scheme.ends_with(['/', '\\']) && !name.is_empty()).then_some(name);
        }

        let url = after
            .strip_prefix(':')
            .and_then(strip_slash)
            .and_then(strip_slash);
        let is_path = SLASHES.into_iter().any(|slash| before.ends_with(slash));
        let rest = url.or_else(|| strip_slash(after).filter(|_| is_path))?;

        let name = rest
            .split(|c: char| !is_label(c) && c != '.')
            .next()?
            .trim_end_matches('.');
        // Ordinary URLs have short words after `/ipns/`.
        let is_name = url.is_some() || name.contains('.') || name.len() >= MIN_LEN;
        (is_name && !name.is_empty()).then_some(name)
    })
}

fn strip_slash(text: &str) -> Option<&str> {
    SLASHES
        .into_iter()
        .find_map(|slash| text.strip_prefix(slash))
}

/// Returns whether a text ends where a multiaddress has its peer ID. Older programs write `/ipfs/`
/// for `/p2p/`.
fn precedes_peer_id(before: &str) -> bool {
    let protocol = before
        .strip_suffix("/ipfs/")
        .and_then(|address| address.rsplit('/').nth(1));
    before.ends_with("/p2p/") || matches!(protocol, Some("tcp" | "udp" | "dnsaddr"))
}

/// Returns the start of `rest` if that is the hash of a certificate in a multiaddress.
fn certificate_hash<'a>(before: &str, rest: &'a str) -> Option<&'a str> {
    let is_hash = before.ends_with("/certhash/") || before.ends_with("/certhash\\/");
    if !is_hash || !rest.starts_with('u') {
        return None;
    }

    rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_')
        .next()
}

/// Returns whether a run stands where a link has its CID. Ordinary URLs have short words after
/// `/ipfs/`.
fn is_linked(before: &str, run: &str) -> bool {
    let is_cid_sized = run.len() >= MIN_LEN && !run.starts_with("12D3Koo");
    before.ends_with("ipfs://") && run != "ipfs" || before.ends_with("/ipfs/") && is_cid_sized
}

fn parse(run: &str) -> Option<Cid> {
    let is_long = run.len() >= MIN_LEN && !run.bytes().all(|byte| byte.is_ascii_digit());
    let may_be_cid = run.len() <= MAX_LEN && (is_long || run.starts_with("ba"));
    if may_be_cid {
        parse_cid(run).ok()
    } else {
        None
    }
}

/// Returns the start of `text` if that may be a CID in base 64, whose alphabets have two more
/// characters.
fn base64_run(text: &str) -> Option<&str> {
    let more: &[u8] = match text.get(..2)? {
        "uA" => b"-_",
        "mA" => b"+/",
        _ => return None,
    };
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || more.contains(byte);
    text.get(..text.bytes().take(MAX_LEN).take_while(is_digit).count())
}

/// Returns whether a run that is no CID begins like one, or has one inside, as if a separator was
/// lost.
fn is_damaged(run: &str) -> bool {
    // Spreadsheets and databases change the case of letters.
    let begins = |start: &str| {
        run.get(..start.len())
            .is_some_and(|own| own.eq_ignore_ascii_case(start))
    };
    if ["bafybei", "bafkrei", "bafyrei", "baguqee"]
        .into_iter()
        .any(begins)
    {
        return true;
    }
    if run.len() < 20 || run.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return false;
    }

    let is_base32 = |text: &str| {
        text.bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7'))
    };
    let has_v0 = |(at, _): (usize, &str)| run.get(at..at + V0_LEN).and_then(parse).is_some();
    let has_v1 = |(at, _): (usize, &str)| run.get(at..at + V0_LEN).is_some_and(is_base32);
    run.starts_with("Qm")
        || run.len() == V0_LEN && begins("qm")
        || ["bafy", "bafk"].into_iter().any(begins)
        || run.match_indices("Qm").any(has_v0)
        || run
            .match_indices("baf")
            .chain(run.match_indices("bag"))
            .any(has_v1)
}

//! Reads a file of CIDs in any text format, and accounts for each of them.
//!
//! Only [`scan`] decides which CIDs a file has. The parsers in [`json`] and [`lines`] add names and
//! modes, and the reasons why a CID needs no pin. Each CID becomes an entry, or is skipped or
//! rejected with a reason.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsStr;

use cluster_types::text::{check_start, counted, first_invalid_line, to_utf8};
use cluster_types::{Cid, PinMode};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::labels::{Fault, Labels, Verdict};
use super::listing::{Entry, Listing, TooManyPins};
use super::progress::Progress;
use super::saved::{self, SavedPins};
use super::{json, lines, scan};
use crate::render::view::excerpt;

/// Maximum size of a file, which is held in memory.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// Maximum number of fields that are named. A map from file names to CIDs has one for each file.
const MAX_NAMED_FIELDS: usize = 100;

/// The codecs of a CAR file and of a Filecoin piece, and the hash functions of pieces. No IPFS node
/// has such blocks.
const CONTAINER_CODECS: [u64; 2] = [0x0202, 0xf101];
const PIECE_HASHES: [u64; 2] = [0x1011, 0x1012];

/// Why an IPNS name is not pinned.
const IPNS_NAME: &str = "it is an IPNS name; list the CID that it points to";

/// Adds the pins of a file, or of standard input for `-`, to `listing`.
pub(super) async fn read(
    path: &OsStr,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(), String> {
    let bytes = load(path).await?;
    parse(bytes, listing, &mut |note| progress.note(note))
        .map_err(|cause| format!("{path:?}: {cause}"))
}

/// Like [`read`], for a backup or a state export, whose whole pins it returns.
pub(super) async fn read_saved(
    path: &OsStr,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<SavedPins, String> {
    let bytes = load(path).await?;
    parse_saved(bytes, listing, &mut |note| progress.note(note))
        .map_err(|cause| format!("{path:?}: {cause}"))
}

async fn load(path: &OsStr) -> Result<Vec<u8>, String> {
    let failed = |cause: &dyn std::fmt::Display| format!("{path:?}: {cause}");
    let input: Box<dyn AsyncRead + Send + Unpin> = if path == "-" {
        Box::new(tokio::io::stdin())
    } else {
        Box::new(
            tokio::fs::File::open(path)
                .await
                .map_err(|cause| failed(&cause))?,
        )
    };

    let mut bytes = Vec::new();
    input
        .take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .await
        .map_err(|cause| failed(&cause))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(failed(&format!(
            "it is larger than {MAX_FILE_BYTES} bytes; split it"
        )));
    }
    Ok(bytes)
}

fn parse_saved(
    bytes: Vec<u8>,
    listing: &mut Listing,
    note: &mut dyn FnMut(&str),
) -> Result<SavedPins, String> {
    match decode(bytes)? {
        (_, Some(line)) => Err(format!("line {line} is not UTF-8; save the file as UTF-8")),
        (text, None) => saved::parse(&text, listing, note),
    }
}

/// Adds the pins of a file to `listing`. Each guess about the file is passed to `note`.
fn parse(bytes: Vec<u8>, listing: &mut Listing, note: &mut dyn FnMut(&str)) -> Result<(), String> {
    let (text, invalid_line) = decode(bytes)?;
    if scan::cids(&text).next().is_none() {
        let first = text
            .lines()
            .enumerate()
            .find(|(_, line)| !lines::is_ignored(line));
        let first = first.map(|(at, line)| format!("; line {} is {:?}", at + 1, excerpt(line, 80)));
        return Err(format!("no line has a CID{}", first.unwrap_or_default()));
    }

    if saved::has_options(&text) {
        note(
            "Warning: the metadata, expiry and replication factors of these pins are not imported. \
             To keep them, add --restore.",
        );
    }

    let mut labels = Labels::default();
    let is_json = json::is_json(&text);
    let pages = if is_json {
        json::read(&text, &mut labels, listing)
    } else {
        Some(lines::read(&text, &mut labels, note))
    };
    labels.finish();
    let n_unconfirmed = pages.and_then(|pages| pages.account(listing));

    for (number, line) in (1_usize..).zip(text.lines()) {
        let is_comment = (!is_json || line.starts_with('#')) && lines::is_comment(line);
        account_line(number, line, is_comment, &mut labels, listing)
            .map_err(|full| full.to_string())?;
    }

    // JSON can be cut after its last line, and can spell a CID with escape sequences.
    for fault in labels.bad_lines.values() {
        listing.reject("the end of the file", fault.to_string());
    }
    for cid in labels.by_cid.keys() {
        if !listing.knows(cid) {
            account(*cid, Position::Plain, &labels, listing).map_err(|full| full.to_string())?;
        }
    }

    if let Some(line) = invalid_line
        && let Err(cause) = check_names(&text, line, &labels, listing)
    {
        // What is listed gets imported, and a second import would not correct a damaged name.
        *listing = Listing::default();
        return Err(cause);
    }

    name_fields(&labels, listing, note);
    if let Some(n) = n_unconfirmed.filter(|_| is_json) {
        note(&format!(
            "No total was recognised. Check that the source has as many records: {n}"
        ));
    }
    Ok(())
}

/// Fails if a pin would get a name with bytes that are not UTF-8. Elsewhere they do no harm.
fn check_names(
    text: &str,
    invalid_line: usize,
    labels: &Labels,
    listing: &Listing,
) -> Result<(), String> {
    let entries = listing.entries().iter();
    let mut listed = entries.filter_map(|entry| labels.by_cid.get(&entry.cid));
    let Some(label) = listed.find(|label| label.name.contains(char::REPLACEMENT_CHARACTER)) else {
        return Ok(());
    };

    // A name with escape sequences is not in the text as it is.
    let found = text.lines().position(|line| line.contains(&label.name));
    let line = found.map_or(invalid_line, |at| at + 1);
    Err(format!(
        "line {line} is not UTF-8, so the name {:?} cannot be read; save the file as UTF-8",
        excerpt(&label.name, 80)
    ))
}

/// Passes each field that supplied or excluded pins to `note`.
fn name_fields(labels: &Labels, listing: &Listing, note: &mut dyn FnMut(&str)) {
    let mut counts: BTreeMap<(bool, &str), usize> = BTreeMap::new();
    for (cid, label) in &labels.by_cid {
        if !label.field.is_empty() {
            *counts
                .entry((!listing.is_listed(cid), &label.field))
                .or_default() += 1;
        }
    }

    for ((is_excluded, field), n) in counts.iter().take(MAX_NAMED_FIELDS) {
        let verb = if *is_excluded { "excluded" } else { "supplied" };
        let cids = counted(*n, "CID", "CIDs");
        note(&format!("The field {} {verb} {cids}", excerpt(field, 120)));
    }
    if counts.len() > MAX_NAMED_FIELDS {
        note(&format!(
            "Further fields with CIDs: {}",
            counts.len() - MAX_NAMED_FIELDS
        ));
    }

    for field in labels.foreign.values().take(MAX_NAMED_FIELDS) {
        note(&format!(
            "Records in which {field} are pinned too, because that does not clearly mean a removal"
        ));
    }
}

/// Accounts for the IPNS names, the CIDs and the fault of one line.
fn account_line(
    number: usize,
    line: &str,
    is_comment: bool,
    labels: &mut Labels,
    listing: &mut Listing,
) -> Result<(), TooManyPins> {
    let fault = labels.bad_lines.remove(&number);
    let is_reported =
        |text: &str| is_comment || fault.as_ref().is_some_and(|fault| fault.quotes(text));
    let reject = |listing: &mut Listing, reason| listing.reject(&format!("line {number}"), reason);

    let names: BTreeSet<&str> = scan::ipns_names(line).collect();
    for name in &names {
        if !is_reported(name) && scan::tokens(name).next().is_none() {
            listing.check_space()?;
            reject(listing, format!("{:?}: {IPNS_NAME}", excerpt(name, 120)));
        }
    }

    let ipns_keys: HashSet<Cid> = names.into_iter().flat_map(scan::cids).collect();
    for token in scan::tokens(line) {
        listing.check_space()?;
        match token.cid {
            Some(cid) => {
                let position = Position::of(token.before, is_comment, ipns_keys.contains(&cid));
                account(cid, position, labels, listing)?;
            }
            None if is_reported(token.text) => {}
            None => reject(listing, Fault::not_a_cid(token.text).to_string()),
        }
    }

    if let Some(fault) = fault {
        listing.check_space()?;
        reject(listing, fault.to_string());
    }
    Ok(())
}

/// Where a CID stands in its line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    StartOfComment,
    InComment,
    InIpnsLink,
    Plain,
}

impl Position {
    /// Classifies a CID that follows the text `before`.
    fn of(before: &str, is_comment: bool, is_ipns_link: bool) -> Self {
        // `## CID` may be a heading in Markdown.
        if is_comment && before.trim() == "#" {
            Self::StartOfComment
        } else if is_comment {
            Self::InComment
        } else if is_ipns_link {
            Self::InIpnsLink
        } else {
            Self::Plain
        }
    }
}

/// Lists, skips or rejects one CID.
fn account(
    cid: Cid,
    position: Position,
    labels: &Labels,
    listing: &mut Listing,
) -> Result<(), TooManyPins> {
    let label = labels.by_cid.get(&cid);
    let entry = Entry {
        cid,
        name: label.map(|label| label.name.clone()).unwrap_or_default(),
        mode: label.map_or(PinMode::Recursive, |label| label.mode),
        ..Entry::default()
    };

    let is_container =
        CONTAINER_CODECS.contains(&cid.codec()) || PIECE_HASHES.contains(&cid.hash().code());
    let is_name = position == Position::InIpnsLink || cid.codec() == ipld::LIBP2P_KEY;
    let reason = label.map_or("", |label| &label.reason);

    match label.map(|label| label.verdict) {
        _ if position == Position::StartOfComment => listing.skip(&entry, "it is commented out"),
        _ if position == Position::InComment => listing.refuse(
            &entry,
            "it is in a comment; give it a line of its own, or remove it",
        ),
        Some(Verdict::Historical | Verdict::NotKept | Verdict::Excused) => {
            listing.skip(&entry, reason);
        }
        Some(Verdict::Suspected) => listing.refuse(&entry, reason),
        Some(Verdict::Companion) if is_container => {
            listing.skip(
                &entry,
                "it names a CAR file or a Filecoin piece that holds the listed content",
            );
        }
        _ if is_container => {
            listing.refuse(
                &entry,
                "it names a CAR file or a Filecoin piece; download and import that file",
            );
        }
        _ if is_name => listing.refuse(&entry, IPNS_NAME),
        _ => listing.add(entry)?,
    }
    Ok(())
}

/// Converts a file to text with line feeds. Bytes that are not UTF-8 become U+FFFD, and the number
/// of the first line with such bytes is returned too.
fn decode(bytes: Vec<u8>) -> Result<(String, Option<usize>), String> {
    let bytes = to_utf8(bytes);
    check_start(&bytes).map_err(|cause| format!("line 1: {cause}"))?;
    if bytes.contains(&0) {
        return Err(
            "it is not a text file; give plain text, CSV or JSON in UTF-8, or the path of a CAR \
             file"
                .to_owned(),
        );
    }

    let invalid_line = first_invalid_line(&bytes);
    // Files that were joined have byte-order marks in the middle, and DOS ends a file with Ctrl-Z.
    let text = String::from_utf8_lossy_owned(bytes)
        .replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace(['\u{feff}', '\u{1a}'], "");
    Ok((text, invalid_line))
}

#[cfg(test)]
mod export_tests;
#[cfg(test)]
mod tests;

//! Reads a file of CIDs with optional names: plain lines, the output of `ipfs pin ls`, or CSV as spreadsheets save it.
//!
//! A line is skipped only if it is empty, a comment, a header or a title above the header. Any other line without a CID is
//! rejected by its number.

use std::ffi::OsStr;

use cluster_compat::text::to_utf8;
use cluster_compat::types::{Cid, PinMode, parse_cid};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::listing::{Entry, Listing};
use super::progress::Progress;
use crate::render::view::excerpt;

/// Maximum size of a file, which is held in memory.
const MAX_FILE_BYTES: u64 = 1 << 30;

const DELIMITERS: [char; 4] = ['\t', ';', ',', '|'];

/// Headings of the CID column and of the name column, in order of preference, as [`heading`] returns them.
const CID_HEADINGS: [&str; 12] = [
    "cid",
    "cids",
    "rootcid",
    "ipfscid",
    "pincid",
    "contentcid",
    "contentid",
    "ipfshash",
    "ipfspinhash",
    "hash",
    "root",
    "ipfs",
];
const NAME_HEADINGS: [&str; 8] =
    ["name", "pinname", "filename", "metadataname", "title", "label", "file", "path"];

/// The characters of Windows-1252 from 0x80 to 0x9f. Its other bytes are their own code points.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// Adds the pins of a file, or of standard input for `-`, to `listing`.
pub(super) async fn read(
    path: &OsStr,
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(), String> {
    let failed = |cause: &dyn std::fmt::Display| format!("{path:?}: {cause}");
    let input: Box<dyn AsyncRead + Send + Unpin> = match path == "-" {
        true => Box::new(tokio::io::stdin()),
        false => Box::new(tokio::fs::File::open(path).await.map_err(|cause| failed(&cause))?),
    };
    let mut bytes = Vec::new();
    input.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).await.map_err(|cause| failed(&cause))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(failed(&format!("it is larger than {MAX_FILE_BYTES} bytes; split it")));
    }
    parse(bytes, listing, &mut |note| progress.note(note)).map_err(|cause| failed(&cause))
}

/// Adds the pins of a file to `listing`. Each guess about the file is passed to `note`.
fn parse(bytes: Vec<u8>, listing: &mut Listing, note: &mut dyn FnMut(&str)) -> Result<(), String> {
    let text = decode(bytes, note)?;
    let lines = || text.lines().enumerate().filter(|(_, line)| !is_ignored(line));
    let (first_at, first) =
        lines().find(|(_, line)| words(line).any(|word| cid(word).is_some())).ok_or_else(|| {
            let first =
                lines().next().map(|(at, line)| format!("; line {} is {:?}", at + 1, excerpt(line, 80)));
            format!("no line has a CID{}", first.unwrap_or_default())
        })?;
    if lines().next().is_some_and(|(_, line)| {
        ["{", "[{", "[\""].iter().any(|start| line.starts_with(start)) || line == "["
    }) {
        return Err("JSON is not supported; give one CID and an optional name on each line".to_owned());
    }
    let above = lines().take_while(|(at, _)| *at < first_at);
    let header = above.clone().filter(|(_, line)| is_header(line)).last().or_else(|| {
        // A header in other words is the line before the first CID, with as many columns.
        let (at, line) = above.clone().last()?;
        let delimiter = delimiter_beside_cid(first)?;
        let is_alike =
            line.contains(delimiter) && line.split(delimiter).count() <= first.split(delimiter).count();
        (is_alike && !words(line).any(resembles_cid)).then_some((at, line))
    });
    let start = header.map_or(first_at, |(at, _)| at);
    for (at, line) in above.take_while(|(at, _)| *at < start) {
        match header.is_none() || words(line).any(resembles_cid) {
            true => listing.reject(&format!("line {}", at + 1), not_a_cid(line)),
            false => {
                note(&format!("line {} is above the header, and is skipped: {}", at + 1, excerpt(line, 80)))
            }
        }
    }
    let data = lines().filter(|(at, _)| *at >= start + usize::from(header.is_some()));
    let delimiter = match header {
        Some((_, line)) => {
            DELIMITERS.into_iter().filter(|c| line.contains(*c)).max_by_key(|c| line.matches(*c).count())
        }
        None => data
            .clone()
            .find(|(_, line)| words(line).nth(1).is_some())
            .and_then(|(_, line)| delimiter_beside_cid(line)),
    };
    match delimiter {
        Some(delimiter) => parse_table(&text, start, header.is_some(), delimiter, listing, note),
        None => {
            parse_plain(data.filter(|(_, line)| header.is_none_or(|(_, header)| header != *line)), listing)
        }
    }
}

/// Converts a file to text with line feeds.
fn decode(bytes: Vec<u8>, note: &mut dyn FnMut(&str)) -> Result<String, String> {
    let bytes = to_utf8(bytes);
    if bytes.contains(&0) {
        return Err("it is not a text file; save it as plain text or CSV".to_owned());
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| {
            WINDOWS_1252.chars().nth(usize::from(byte.wrapping_sub(0x80))).unwrap_or(char::from(*byte))
        }));
    }
    if text.len() != bytes.len() {
        note("the file is not valid UTF-8, so its names are read as Windows-1252");
    }
    // Files that were joined have byte-order marks in the middle, and DOS ends a file with Ctrl-Z.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n").replace(['\u{feff}', '\u{1a}'], ""))
}

/// Returns whether a line is empty, a comment or Excel's `sep=;`.
fn is_ignored(line: &str) -> bool {
    let line = line.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
    words(line).next().is_none() || line.starts_with('#') && !is_data(line) || line.starts_with("sep=")
}

/// Returns whether a line that begins with `#` is a row whose first column begins with it, such as `#1,CID` or `#,cid`.
fn is_data(line: &str) -> bool {
    let Some((first, rest)) = line.split_once(DELIMITERS) else { return false };
    let has_content = is_header(rest) || rest.split(DELIMITERS).any(|field| cid(field).is_some());
    has_content && !words(first).any(resembles_cid)
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || DELIMITERS.contains(&c) || c == '"'
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(is_separator).filter(|word| !word.is_empty())
}

/// Parses a CID, also in the forms `/ipfs/CID`, `ipfs://CID` and `https://gateway/ipfs/CID`, but not a path below it.
fn cid(text: &str) -> Option<Cid> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || "\"'“”‘’\u{200b}".contains(c));
    let text = match text.split_once("/ipfs/") {
        Some((gateway, rest))
            if gateway.is_empty() || gateway.starts_with("http") && !gateway.contains(is_separator) =>
        {
            rest
        }
        _ => text.strip_prefix("ipfs://").unwrap_or(text),
    };
    parse_cid(text.trim_end_matches('/')).ok()
}

/// Returns whether a word may be a mistyped CID.
fn resembles_cid(word: &str) -> bool {
    word.split(|c: char| !c.is_ascii_alphanumeric())
        .any(|run| run.len() >= 30 || run.starts_with("Qm") || run.starts_with("baf"))
}

fn not_a_cid(text: &str) -> String {
    format!("{:?} is not a CID", excerpt(text.trim(), 120))
}

fn heading(field: &str) -> String {
    field.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

fn is_header(line: &str) -> bool {
    let names_cid = |field: &str| CID_HEADINGS.contains(&heading(field).as_str());
    let is_plain = words(line).next().is_some_and(names_cid)
        && words(line).skip(1).any(|word| NAME_HEADINGS.contains(&heading(word).as_str()));
    (is_plain || line.split(DELIMITERS).any(names_cid)) && !words(line).any(resembles_cid)
}

/// Returns the delimiter that follows the first CID of a line or, at the end of the line, precedes it.
fn delimiter_beside_cid(line: &str) -> Option<char> {
    let (before, after) = line.split_once(words(line).find(|word| cid(word).is_some())?)?;
    let is_padding = |c: &char| is_separator(*c) && !DELIMITERS.contains(c);
    let next = after.chars().find(|c| !is_padding(c)).or_else(|| before.chars().rfind(|c| !is_padding(c)));
    next.filter(|c| DELIMITERS.contains(c))
}

fn unquote(text: &str) -> String {
    let text = text.trim();
    let inner = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    inner.map_or_else(|| text.to_owned(), |inner| inner.replace("\"\"", "\""))
}

/// Splits a line into the CID at its start or end, and the rest.
fn split_plain(line: &str) -> Result<(Cid, &str), String> {
    let (line, is_gap) = (line.trim(), |c: char| is_separator(c) && c != '"');
    let (first, rest) = line.split_once(is_gap).unwrap_or((line, ""));
    let (front, last) = line.rsplit_once(is_gap).unwrap_or_default();
    match (cid(first), cid(last)) {
        (Some(one), Some(other)) if one != other => {
            Err("the line has several CIDs; give one on each line".into())
        }
        (Some(cid), _) => Ok((cid, rest.trim_matches(is_gap))),
        (None, Some(cid)) if !words(front).any(resembles_cid) => Ok((cid, front.trim_matches(is_gap))),
        (None, _) => Err(not_a_cid(line)),
    }
}

/// Reads lines of a CID and an optional name.
fn parse_plain<'a>(
    lines: impl Iterator<Item = (usize, &'a str)> + Clone,
    listing: &mut Listing,
) -> Result<(), String> {
    // In the output of `ipfs pin ls`, the type precedes the name, and an indirect pin has no name.
    let after_cid = |(_, line)| split_plain(line).is_ok().then(|| (words(line).nth(1), words(line).nth(2)));
    let mut rests = lines.clone().filter_map(after_cid).filter(|(first, _)| first.is_some());
    let is_type = |rest| matches!(rest, (Some("recursive" | "direct"), _) | (Some("indirect"), None));
    // Names can begin with "direct" too, and a direct pin would keep only the root block.
    let are_types =
        rests.clone().all(is_type) && rests.any(|rest| !matches!(rest, (Some("direct"), Some(_))));
    for (at, line) in lines {
        listing.check_space()?;
        let (cid, rest) = match split_plain(line) {
            Ok(parts) => parts,
            Err(cause) => {
                listing.reject(&format!("line {}", at + 1), cause);
                continue;
            }
        };
        let (kind, name) = match are_types {
            true => rest.split_once(char::is_whitespace).unwrap_or((rest, "")),
            false => ("", if rest.starts_with("# ") { "" } else { rest }),
        };
        // An indirect pin is a part of a recursive one.
        if kind != "indirect" {
            listing.add(Entry {
                cid,
                name: unquote(name),
                mode: PinMode::parse(kind),
                ..Entry::default()
            })?;
        }
    }
    Ok(())
}

/// The fields of a CSV record without the empty ones at its end, and the number of its first line.
type Row = (usize, Vec<String>);

/// The positions of the CID and of the name in rows of `width` fields.
struct Columns {
    cid: usize,
    name: Option<usize>,
    width: usize,
}

/// Reads delimited rows, from the line with the index `start`.
fn parse_table(
    text: &str,
    start: usize,
    has_header: bool,
    delimiter: char,
    listing: &mut Listing,
    note: &mut dyn FnMut(&str),
) -> Result<(), String> {
    // Comments are emptied first, because they may have unpaired quotes.
    let is_comment = |line: &str| line.trim_start().starts_with('#') && is_ignored(line);
    let kept =
        text.lines().enumerate().map(|(at, line)| if at < start || is_comment(line) { "" } else { line });
    let text = kept.collect::<Vec<_>>().join("\n");
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(delimiter as u8);
    let rows = || {
        let rows = builder.from_reader(text.as_bytes()).into_records().flatten().map(|record| {
            let mut fields: Vec<String> = record.iter().map(str::to_owned).collect();
            while fields.pop_if(|field| field.trim().is_empty()).is_some() {}
            // The position of a record is that of the empty lines before it.
            let (line, byte) =
                record.position().map_or((0, 0), |at| (at.line() as usize, at.byte() as usize));
            (line + text.bytes().skip(byte).take_while(|byte| *byte == b'\n').count(), fields)
        });
        rows.filter(|(_, fields): &Row| !fields.is_empty() && !is_comment(&fields.join(",")))
    };
    let header = rows().next().filter(|_| has_header).map(|(_, fields)| fields).unwrap_or_default();
    if header.iter().flat_map(|field| words(field)).any(|word| cid(word).is_some()) {
        return Err(format!("the header in line {} has a quote that is not closed", start + 1));
    }
    let data = || rows().filter(|(_, fields)| *fields != header);
    let columns = Columns::find(&header, &data);
    if columns.width > 1 + usize::from(columns.name.is_some()) {
        let name = columns.name.map_or("no name".to_owned(), |at| format!("the name from column {}", at + 1));
        note(&format!(
            "reading the CID from column {} and {name}; other columns are ignored",
            columns.cid + 1
        ));
    }
    for (number, fields) in data() {
        listing.check_space()?;
        match columns.entry(&fields, delimiter, has_header) {
            Ok(entry) => listing.add(entry)?,
            Err(cause) => listing.reject(&format!("line {number}"), cause),
        }
    }
    Ok(())
}

impl Columns {
    fn find<I: Iterator<Item = Row>>(header: &[String], rows: &impl Fn() -> I) -> Self {
        let titled = |headings: &[&str]| {
            headings.iter().find_map(|wanted| header.iter().position(|field| heading(field) == *wanted))
        };
        let found = || rows().find_map(|(_, fields)| fields.iter().position(|field| cid(field).is_some()));
        let at = titled(&CID_HEADINGS).or_else(found).unwrap_or(0);
        let with_cid = || {
            rows()
                .map(|(_, fields)| fields)
                .filter(|row| row.get(at).is_some_and(|field| cid(field).is_some()))
        };
        if !header.is_empty() {
            // Of two columns, one with an unknown heading is the name, unless it has only numbers.
            let other = usize::from(at == 0);
            let has_words = || {
                with_cid().any(|row| row.get(other).is_some_and(|field| field.contains(char::is_alphabetic)))
            };
            let name = titled(&NAME_HEADINGS).or_else(|| (header.len() == 2 && has_words()).then_some(other));
            return Self { cid: at, name, width: header.len() };
        }
        let width = with_cid().map(|row| row.len()).filter(|n| *n > 1).min().unwrap_or(2);
        // `ipfs pin remote ls` prints the status before the name.
        let statuses = ["queued", "pinning", "pinned", "failed"];
        if at == 0 && with_cid().all(|row| row.get(1).is_some_and(|field| statuses.contains(&field.trim()))) {
            return Self { cid: at, name: Some(2), width: width.max(3) };
        }
        Self { cid: at, name: Some(if at + 1 < width { at + 1 } else { at.saturating_sub(1) }), width }
    }

    fn entry(&self, fields: &[String], delimiter: char, has_header: bool) -> Result<Entry, String> {
        let later_lines = fields.iter().flat_map(|field| field.lines().skip(1));
        if later_lines.flat_map(words).any(|word| cid(word).is_some()) {
            return Err("a quote is not closed, so the following lines were not read; close it".to_owned());
        }
        let text = fields.get(self.cid).map_or("", String::as_str);
        let Some(found) = cid(text) else {
            // A hand-written list may mix its separators.
            let [line] = fields else { return Err(not_a_cid(text)) };
            return split_plain(line).map(|(cid, name)| Entry {
                cid,
                name: unquote(name),
                ..Entry::default()
            });
        };
        if !has_header && fields.iter().filter_map(|field| cid(field)).any(|other| other != found) {
            return Err(
                "the line has several CIDs; give one on each line, or add a header such as cid,name".into()
            );
        }
        let name = match self.name {
            // The surplus fields after a name in the last column are an unquoted delimiter.
            Some(at) if at + 1 == self.width && fields.len() > self.width => {
                unquote(&fields[at..].join(&delimiter.to_string()))
            }
            _ if has_header && fields.len() > self.width => {
                return Err(format!(
                    "the line has {} fields, but the header has {}",
                    fields.len(),
                    self.width
                ));
            }
            at => match at.and_then(|at| fields.get(at)) {
                // After a space, the CSV reader keeps the quotes.
                Some(field) if field.starts_with(' ') => unquote(field),
                field => field.map_or("", |field| field.trim()).to_owned(),
            },
        };
        Ok(Entry { cid: found, name, ..Entry::default() })
    }
}

#[cfg(test)]
mod tests;

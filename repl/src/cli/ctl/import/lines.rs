//! Finds the names of the CIDs in plain lines, in the output of Kubo's commands, and in CSV as
//! spreadsheets save it.
//!
//! A line without a CID is an error, unless it is empty, a comment, a header or a title above the
//! header.

use cluster_compat::types::Cid;

use super::labels::{
    CID_HEADINGS, Fault, Labels, NAME_HEADINGS, PEER_ID, REQUEST_ID, heading, names_peers,
};
use super::scan;
use crate::render::view::excerpt;

const DELIMITERS: [char; 4] = ['\t', ';', ',', '|'];

/// Labels the CIDs of a text, and records its bad lines. Each guess about the text is passed to
/// `note`.
pub(super) fn read(text: &str, labels: &mut Labels, note: &mut dyn FnMut(&str)) {
    let lines = || {
        text.lines()
            .enumerate()
            .filter(|(_, line)| !is_ignored(line))
    };
    let (first_at, first) = lines().find(|(_, line)| has_cid(line)).unwrap_or_default();
    let above = lines().take_while(|(at, _)| *at < first_at);
    let header = above
        .clone()
        .filter(|(_, line)| is_header(line))
        .last()
        .or_else(|| {
            // A header in other words is the line before the first CID, with as many columns.
            let (at, line) = above.clone().last()?;
            let delimiter = delimiter_beside_cid(first)?;
            let is_alike = line.contains(delimiter)
                && line.split(delimiter).count() <= first.split(delimiter).count();
            (is_alike && !words(line).any(resembles_cid)).then_some((at, line))
        });
    let start = header.map_or(first_at, |(at, _)| at);
    for (at, line) in above.take_while(|(at, _)| *at < start) {
        if header.is_none() || words(line).any(resembles_cid) {
            drop(labels.bad_lines.insert(at + 1, Fault::not_a_cid(line)))
        } else {
            note(&format!(
                "line {} is above the header, and is skipped: {}",
                at + 1,
                excerpt(line, 80)
            ))
        }
    }
    let data = lines().filter(|(at, _)| *at >= start + usize::from(header.is_some()));
    let delimiter = match header {
        Some((_, line)) => DELIMITERS
            .into_iter()
            .filter(|c| line.contains(*c))
            .max_by_key(|c| line.matches(*c).count()),
        None => data
            .clone()
            .find(|(_, line)| words(line).nth(1).is_some())
            .and_then(|(_, line)| delimiter_beside_cid(line)),
    };
    match delimiter {
        Some(delimiter) => parse_table(text, start, header.is_some(), delimiter, labels),
        None => parse_plain(
            data.filter(|(_, line)| header.is_none_or(|(_, header)| header != *line)),
            labels,
        ),
    }
}

/// Returns whether a line is empty, a comment or Excel's `sep=;`.
pub(super) fn is_ignored(line: &str) -> bool {
    !line.contains(char::is_alphanumeric)
        || is_comment(line)
        || line.trim_start_matches([' ', '"']).starts_with("sep=")
}

/// Returns whether a line is a comment, and not a row whose first column begins with `#`, such as
/// `#1 CID` or `#,cid`.
pub(super) fn is_comment(line: &str) -> bool {
    let line = line.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
    let Some(text) = line
        .strip_prefix('#')
        .map(|text| text.trim_start_matches('#'))
    else {
        return false;
    };
    let is_row = |(first, rest): (&str, &str)| {
        (is_header(rest) || rest.split(DELIMITERS).any(|field| cid(field).is_some()))
            && !words(first).any(resembles_cid)
    };
    let is_numbered = text
        .split_once(' ')
        .is_some_and(|(first, rest)| !first.is_empty() && !resembles_cid(first) && has_cid(rest));
    !is_numbered && !line.split_once(DELIMITERS).is_some_and(is_row)
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || DELIMITERS.contains(&c) || c == '"'
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(is_separator).filter(|word| !word.is_empty())
}

fn has_cid(text: &str) -> bool {
    scan::cids(text).next().is_some()
}

/// Returns the CID of a text that is one word: a CID, or a path or a link with one.
fn cid(text: &str) -> Option<Cid> {
    let text = text.trim_matches(|c: char| !c.is_ascii_alphanumeric());
    let token = scan::tokens(text)
        .next()
        .filter(|_| !text.contains(is_separator))?;
    token
        .cid
        .filter(|_| token.text == text || text.contains('/') || text.contains(".ipfs."))
}

/// Returns whether a word may be a mistyped CID.
fn resembles_cid(word: &str) -> bool {
    word.split(|c: char| !c.is_ascii_alphanumeric())
        .any(|run| run.len() >= 30 || run.starts_with("Qm") || run.starts_with("baf"))
}

fn is_header(line: &str) -> bool {
    let names_cid = |field: &str| CID_HEADINGS.contains(&heading(field).as_str());
    let is_plain = words(line).next().is_some_and(names_cid)
        && words(line)
            .skip(1)
            .any(|word| NAME_HEADINGS.contains(&heading(word).as_str()));
    (is_plain || line.split(DELIMITERS).any(names_cid)) && !words(line).any(resembles_cid)
}

/// Returns the delimiter that follows the first CID of a line or, at the end of the line, precedes
/// it.
fn delimiter_beside_cid(line: &str) -> Option<char> {
    let (before, after) = line.split_once(words(line).find(|word| cid(word).is_some())?)?;
    let is_padding = |c: &char| is_separator(*c) && !DELIMITERS.contains(c);
    let next = after
        .chars()
        .find(|c| !is_padding(c))
        .or_else(|| before.chars().rfind(|c| !is_padding(c)));
    next.filter(|c| DELIMITERS.contains(c))
}

fn unquote(text: &str) -> String {
    let text = text.trim();
    let inner = text
        .strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'));
    inner.map_or_else(|| text.to_owned(), |inner| inner.replace("\"\"", "\""))
}

/// Splits a line into its first CID and its name, which is the text after the CIDs or else the text
/// before them.
fn split_plain(line: &str) -> Option<(Cid, &str)> {
    let is_gap = |c: char| is_separator(c) && c != '"';
    let (word, found) = line
        .split(is_gap)
        .find_map(|word| Some((word, cid(word)?)))?;
    let (before, mut after) = line.split_once(word)?;
    while let Some(word) = after
        .split(is_gap)
        .find(|word| !word.is_empty())
        .filter(|word| cid(word).is_some())
    {
        after = after.split_once(word)?.1;
    }
    // `ipfs add` prints "added CID NAME".
    let before = Some(before.trim_matches(is_gap))
        .filter(|before| *before != "added")
        .unwrap_or_default();
    Some((
        found,
        Some(after.trim_matches(is_gap))
            .filter(|after| !after.is_empty())
            .unwrap_or(before),
    ))
}

/// Records the subject of a row, and gives its name to the other CIDs in `text`.
fn label(labels: &mut Labels, text: &str, subject: Cid, name: &str, kind: &str) {
    labels.subject(subject, name, kind);
    scan::cids(text)
        .filter(|cid| *cid != subject)
        .for_each(|cid| labels.companion(cid, name));
}

/// Reads lines of a CID and an optional name.
fn parse_plain<'a>(lines: impl Iterator<Item = (usize, &'a str)> + Clone, labels: &mut Labels) {
    // In the output of `ipfs pin ls`, the type precedes the name, and an indirect pin has no name.
    let after_cid = |(_, line)| {
        split_plain(line)
            .is_some()
            .then(|| (words(line).nth(1), words(line).nth(2)))
    };
    let mut rests = lines
        .clone()
        .filter_map(after_cid)
        .filter(|(first, _)| first.is_some());
    let is_type = |rest| {
        matches!(
            rest,
            (Some("recursive" | "direct"), _) | (Some("indirect"), None)
        )
    };
    // Names can begin with "direct" too, and a direct pin would keep only the root block.
    let are_types =
        rests.clone().all(is_type) && rests.any(|rest| !matches!(rest, (Some("direct"), Some(_))));
    for (at, line) in lines {
        match split_plain(line) {
            Some((cid, rest)) => {
                let (kind, name) = if are_types {
                    rest.split_once(char::is_whitespace).unwrap_or((rest, ""))
                } else {
                    ("", if rest.starts_with("# ") { "" } else { rest })
                };
                label(labels, line, cid, &unquote(name), kind);
            }
            None if has_cid(line) => {}
            None => drop(labels.bad_lines.insert(at + 1, Fault::not_a_cid(line))),
        }
    }
}

/// The fields of a CSV record without the empty ones at its end, and the number of its first line.
type Row = (usize, Vec<String>);

/// The positions of the CID and of the name in rows of `width` fields.
struct Columns {
    cid: usize,
    name: Option<usize>,
    width: usize,
    /// Whether the second field is the status of a request at a pinning service.
    has_status: bool,
}

/// Reads delimited rows, from the line with the index `start`.
fn parse_table(text: &str, start: usize, has_header: bool, delimiter: char, labels: &mut Labels) {
    // Comments are emptied first, because they may have unpaired quotes.
    let is_comment = |line: &str| line.trim_start().starts_with('#') && is_comment(line);
    let kept = text.lines().enumerate().map(|(at, line)| {
        if at < start || is_comment(line) {
            ""
        } else {
            line
        }
    });
    let text = kept.collect::<Vec<_>>().join("\n");
    let mut builder = csv::ReaderBuilder::new();
    builder
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter as u8);
    let rows = || {
        let rows = builder
            .from_reader(text.as_bytes())
            .into_records()
            .flatten()
            .map(|record| {
                let mut fields: Vec<String> = record.iter().map(str::to_owned).collect();
                while fields.pop_if(|field| field.trim().is_empty()).is_some() {}
                // The position of a record is that of the empty lines before it.
                let (line, byte) = record
                    .position()
                    .map_or((0, 0), |at| (at.line() as usize, at.byte() as usize));
                (
                    line + text
                        .bytes()
                        .skip(byte)
                        .take_while(|byte| *byte == b'\n')
                        .count(),
                    fields,
                )
            });
        rows.filter(|(_, fields): &Row| {
            let line = fields.join(",");
            line.contains(char::is_alphanumeric) && (has_cid(&line) || !is_comment(&line))
        })
    };
    let header = rows()
        .next()
        .filter(|_| has_header)
        .map(|(_, fields)| fields)
        .unwrap_or_default();
    let data = || rows().filter(|(_, fields)| *fields != header);
    let columns = Columns::find(&header, &data);
    let headings: Vec<String> = header.iter().map(String::as_str).map(heading).collect();
    for (number, fields) in data() {
        if let Err(cause) = columns.label(&fields, delimiter, labels) {
            labels.bad_lines.insert(number, cause);
        } else if fields.get(columns.cid).is_some_and(|field| has_cid(field)) {
            excuse_ids(&headings, &fields, labels);
        }
    }
}

/// Records the peer IDs and request IDs of a row.
fn excuse_ids(headings: &[String], fields: &[String], labels: &mut Labels) {
    for (at, field) in fields.iter().enumerate() {
        // Surplus fields may have shifted the columns.
        let title = headings
            .get(at)
            .filter(|_| fields.len() <= headings.len())
            .map_or("", String::as_str);
        // The output of `ipfs-cluster-ctl pin ls` has no header.
        if names_peers(title) || field.starts_with(" Allocations: [") {
            labels.excuse(field, PEER_ID);
        } else if title == "requestid" {
            labels.excuse(field, REQUEST_ID);
        }
    }
}

impl Columns {
    fn find<I: Iterator<Item = Row>>(header: &[String], rows: &impl Fn() -> I) -> Self {
        let titled = |headings: &[&str]| {
            headings
                .iter()
                .find_map(|wanted| header.iter().position(|field| heading(field) == *wanted))
        };
        let found =
            || rows().find_map(|(_, fields)| fields.iter().position(|field| cid(field).is_some()));
        // A column with the heading `hash` may have other hashes.
        let is_used = |at: &usize| {
            rows().any(|(_, fields)| fields.get(*at).is_some_and(|field| has_cid(field)))
        };
        let at = titled(&CID_HEADINGS)
            .filter(is_used)
            .or_else(found)
            .unwrap_or(0);
        let with_cid = || {
            rows()
                .map(|(_, fields)| fields)
                .filter(|row| row.get(at).is_some_and(|field| cid(field).is_some()))
        };
        if !header.is_empty() {
            // Of two columns, one with an unknown heading is the name, unless it has only numbers.
            let other = usize::from(at == 0);
            let has_words = || {
                with_cid().any(|row| {
                    row.get(other)
                        .is_some_and(|field| field.contains(char::is_alphabetic))
                })
            };
            let name = titled(&NAME_HEADINGS)
                .or_else(|| (header.len() == 2 && has_words()).then_some(other));
            return Self {
                cid: at,
                name,
                width: header.len(),
                has_status: false,
            };
        }
        let width = with_cid()
            .map(|row| row.len())
            .filter(|n| *n > 1)
            .min()
            .unwrap_or(2);
        // `ipfs pin remote ls` prints the status before the name.
        let statuses = ["queued", "pinning", "pinned", "failed"];
        if at == 0
            && with_cid().all(|row| {
                row.get(1)
                    .is_some_and(|field| statuses.contains(&field.trim()))
            })
        {
            return Self {
                cid: at,
                name: Some(2),
                width: width.max(3),
                has_status: true,
            };
        }
        let first = with_cid().next().unwrap_or_default();
        let after =
            (at + 1..width).find(|at| first.get(*at).is_none_or(|field| cid(field).is_none()));
        Self {
            cid: at,
            name: after.or(at.checked_sub(1)),
            width,
            has_status: false,
        }
    }

    /// Labels the CIDs of a row, or returns what is wrong with it.
    fn label(&self, fields: &[String], delimiter: char, labels: &mut Labels) -> Result<(), Fault> {
        let row = fields.join(" ");
        let text = fields.get(self.cid).map_or("", String::as_str);
        // A hand-written list may mix its separators.
        if let [line] = fields
            && !line.contains('\n')
            && let Some((cid, name)) = split_plain(line)
        {
            label(labels, line, cid, &unquote(name), "");
            return Ok(());
        }
        let Some(subject) = scan::cids(text).next() else {
            return if text.trim().is_empty() && has_cid(&row) {
                Ok(())
            } else {
                Err(Fault::not_a_cid(text))
            };
        };
        let name = match self.name {
            // The surplus fields after a name in the last column are an unquoted delimiter.
            Some(at) if at + 1 == self.width && fields.len() > self.width => {
                unquote(&fields[at..].join(&delimiter.to_string()))
            }
            at => match at.and_then(|at| fields.get(at)) {
                // After a space, the CSV reader keeps the quotes.
                Some(field) if field.starts_with(' ') => unquote(field),
                field => field.map_or("", |field| field.trim()).to_owned(),
            },
        };
        // A quote that is not closed puts the following lines into one field.
        let is_name = cid(&name).is_none() && !name.lines().skip(1).any(has_cid);
        let status = fields
            .get(1)
            .filter(|_| self.has_status)
            .map_or("", |status| status.trim());
        label(
            labels,
            &row,
            subject,
            if is_name { &name } else { "" },
            status,
        );
        Ok(())
    }
}

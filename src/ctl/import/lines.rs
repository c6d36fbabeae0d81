//! Finds the names of the CIDs in plain lines, in the output of Kubo's commands, and in CSV as
//! spreadsheets save it.
//!
//! A line without a CID is an error, unless it is empty, a comment, a header, a title above the
//! header, or a row of a table that is not about any content.

mod pager;

use cluster_types::Cid;
use cluster_types::go::time::Time;

use self::pager::Pager;
use super::field::Field;
use super::labels::{
    CID_HEADINGS, Fault, Labels, Mention, NAME_HEADINGS, PEER_ID, REQUEST_ID, heading,
    may_be_peer_ids, names_peers,
};
use super::pages::Pages;
use super::state::{self, State};
use super::{scan, sign};
use crate::render::view::excerpt;

const DELIMITERS: [char; 4] = ['\t', ';', ',', '|'];

/// Maximum number of lines of the first record with a CID.
const MAX_RECORD_LINES: usize = 100;

/// Headings of columns that say something else than a name.
const OTHER_HEADINGS: [&str; 10] = [
    "type", "pintype", "filetype", "mimetype", "kind", "mode", "status", "size", "date", "created",
];

/// How a cell begins whose formula has failed.
const SPREADSHEET_ERRORS: [&str; 9] = [
    "#REF!", "#N/A", "#VALUE!", "#NAME?", "#NULL!", "#NUM!", "#DIV/0!", "#SPILL!", "#ERROR!",
];

/// Labels the CIDs of a text, records its bad lines, and returns its pages. Each guess about the
/// text is passed to `note`.
pub(super) fn read(text: &str, labels: &mut Labels, note: &mut dyn FnMut(&str)) -> Pages {
    let lines = || {
        text.lines()
            .enumerate()
            .filter(|(_, line)| !is_ignored(line))
    };
    let (first_at, _) = lines().find(|(_, line)| has_cid(line)).unwrap_or_default();
    let (first_at, first) = record_around(text, first_at);
    if is_yaml(lines().map(|(_, line)| line)) {
        note("The file seems to be YAML, so its names, totals and removals were not read.");
        return Pages::default();
    }

    let above = lines().take_while(|(at, _)| *at < first_at);
    let header = find_header(above.clone(), &first);

    let start = header.map_or(first_at, |(at, _)| at);
    for (at, line) in above.take_while(|(at, _)| *at < start) {
        if header.is_none() || words(line).any(resembles_cid) || sign::is_error_page(line) {
            labels.bad_lines.insert(at + 1, Fault::not_a_cid(line));
        } else {
            note(&format!(
                "line {} is above the header, and is skipped: {}",
                at + 1,
                excerpt(line, 80)
            ));
        }
    }

    // An error without a line break at its end becomes a part of the header.
    if let Some((at, line)) = header.filter(|(_, line)| line.starts_with(['<', '{'])) {
        labels.bad_lines.insert(at + 1, Fault::not_a_cid(line));
    }

    let data = lines().filter(|(at, _)| *at >= start + usize::from(header.is_some()));
    let delimiter = match header {
        Some((_, line)) => commonest_delimiter(line),
        None => data
            .clone()
            .find(|(_, line)| words(line).nth(1).is_some())
            .and_then(|(_, line)| delimiter_beside_cid(line)),
    };

    let mut pager = Pager::new(text, start);
    if let Some(delimiter) = delimiter {
        let table = Table {
            text,
            start,
            has_header: header.is_some(),
            delimiter,
        };
        parse_table(table, labels, &mut pager, note);
    } else {
        // Files that were joined repeat the header.
        let header = header.map(|(_, line)| line);
        let rows = data.filter(|(_, line)| header != Some(*line));
        for (at, line) in rows.clone() {
            pager.add_row(at + 1, &[], &line);
        }
        parse_plain(rows, labels, note);
    }
    pager.into_pages()
}

/// Returns the index and the text of the CSV record that includes the line with the index `at`. A
/// quoted field may have line breaks, which become spaces.
fn record_around(text: &str, at: usize) -> (usize, String) {
    let mut record = Vec::new();
    let mut is_quoted = false;
    for (index, line) in text.lines().enumerate() {
        let has_odd_quotes = line.matches('"').count() % 2 == 1;
        let opens_field = line.starts_with('"') || has_quoted_field(line);
        is_quoted ^= has_odd_quotes && (is_quoted || opens_field);
        record.push(line);

        if is_quoted && record.len() < MAX_RECORD_LINES {
            continue;
        }
        if index >= at && !is_quoted {
            return (index + 1 - record.len(), record.join(" "));
        }
        if index >= at {
            break;
        }
        is_quoted = false;
        record.clear();
    }

    // The quote is never closed.
    (at, text.lines().nth(at).unwrap_or_default().to_owned())
}

fn has_quoted_field(line: &str) -> bool {
    let mut fields = line.split(DELIMITERS).skip(1);
    fields.any(|field| field.starts_with('"'))
}

/// Returns whether the lines are nested YAML, with fields beside the CIDs.
fn is_yaml<'a>(lines: impl Iterator<Item = &'a str>) -> bool {
    let mut has_nested_field = false;
    for line in lines {
        let is_nested = line.starts_with(' ') || line.starts_with("- ");
        let has_key = line.contains(": ") || line.ends_with(':');
        if !is_nested && !has_key {
            return false;
        }
        has_nested_field |= is_nested && has_key && !has_cid(line);
    }
    has_nested_field
}

/// Returns the header and its index, among the lines `above` the `first` line that has a CID.
fn find_header<'a>(
    above: impl Iterator<Item = (usize, &'a str)> + Clone,
    first: &str,
) -> Option<(usize, &'a str)> {
    if let Some(header) = above.clone().filter(|(_, line)| is_header(line)).last() {
        return Some(header);
    }

    // A header in other words is the line before the first CID, with as many columns.
    let (at, line) = above.last()?;
    let delimiter = delimiter_beside_cid(first)?;
    let is_alike =
        line.contains(delimiter) && line.split(delimiter).count() <= first.split(delimiter).count();
    (is_alike && !words(line).any(resembles_cid)).then_some((at, line))
}

fn commonest_delimiter(line: &str) -> Option<char> {
    DELIMITERS
        .into_iter()
        .filter(|c| line.contains(*c))
        .max_by_key(|c| line.matches(*c).count())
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
    let is_error = || {
        SPREADSHEET_ERRORS
            .iter()
            .any(|error| line.starts_with(error))
    };
    if !line.starts_with('#') || is_error() {
        return false;
    }

    let is_numbered = line
        .trim_start_matches('#')
        .split_once(' ')
        .is_some_and(|(first, rest)| !first.is_empty() && !resembles_cid(first) && has_cid(rest));
    if is_numbered {
        return false;
    }

    let Some((first, rest)) = line.split_once(DELIMITERS) else {
        return true;
    };
    let has_columns = is_header(rest) || rest.split(DELIMITERS).any(|field| cid(field).is_some());
    !has_columns || words(first).any(resembles_cid)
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
    let token = scan::tokens(text).next()?;
    let is_cid_or_link = token.text == text || text.contains('/') || text.contains(".ipfs.");
    if is_cid_or_link && !text.contains(is_separator) {
        token.cid
    } else {
        None
    }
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

    let name = match (before.trim_matches(is_gap), after.trim_matches(is_gap)) {
        // `ipfs add` prints "added CID NAME".
        ("added", "") => "",
        (before, "") => before,
        (_, after) => after,
    };
    Some((found, name))
}

/// Records the subject of a row, and gives its name to the other CIDs in `text`.
fn label(labels: &mut Labels, text: &str, subject: Cid, name: &str, kind: &str) {
    for cid in scan::cids(text) {
        let mention = Mention {
            name: name.to_owned(),
            kind: kind.to_owned(),
            is_companion: cid != subject,
            ..Mention::default()
        };
        labels.mention(cid, &mention);
    }
}

/// Returns whether the lines are the output of `ipfs pin ls`, in which the pin type precedes the
/// name.
fn has_pin_types<'a>(lines: impl Iterator<Item = (usize, &'a str)>) -> bool {
    // Names can begin with "direct" too, and a direct pin would keep only the root block.
    let mut is_certain = false;
    for (_, line) in lines.filter(|(_, line)| split_plain(line).is_some()) {
        let mut after_cid = words(line).skip(1);
        match (after_cid.next(), after_cid.next()) {
            (None, _) | (Some("direct"), Some(_)) => {}
            // An indirect pin has no name.
            (Some("recursive"), _) | (Some("direct" | "indirect"), None) => is_certain = true,
            _ => return false,
        }
    }
    is_certain
}

/// Splits the text after a CID into a size, as `ipfs ls` prints it, and a name.
fn split_size(rest: &str) -> Option<(&str, &str)> {
    let (size, name) = rest.split_once(' ')?;
    let is_size = size == "-" || size.bytes().all(|byte| byte.is_ascii_digit());
    is_size.then(|| (size, name.trim_start()))
}

/// Returns whether the lines are the output of `ipfs ls`: a CID, a size and a name, in aligned
/// columns.
fn has_sizes<'a>(lines: impl Iterator<Item = (usize, &'a str)>) -> bool {
    let name_column = |line: &str| {
        let (_, rest) = line
            .split_once(' ')
            .filter(|(word, _)| cid(word).is_some())?;
        let (_, name) = split_size(rest.trim_start())?;
        Some(line.len() - name.len())
    };

    let rows = lines.filter(|(_, line)| has_cid(line));
    let mut columns = rows.map(|(_, line)| name_column(line));
    let first = columns.next().flatten();
    first.is_some() && columns.all(|column| column == first)
}

/// Reads lines of a CID and an optional name.
fn parse_plain<'a>(
    lines: impl Iterator<Item = (usize, &'a str)> + Clone,
    labels: &mut Labels,
    note: &mut dyn FnMut(&str),
) {
    let has_types = has_pin_types(lines.clone());
    let has_sizes = has_sizes(lines.clone());

    for (at, line) in lines {
        match split_plain(line) {
            Some((cid, rest)) => {
                let (kind, name) = if has_types {
                    rest.split_once(char::is_whitespace).unwrap_or((rest, ""))
                } else if let Some((_, name)) = split_size(rest).filter(|_| has_sizes) {
                    ("", name.trim_end_matches('/'))
                } else if rest.starts_with("# ") {
                    ("", "")
                } else {
                    ("", rest)
                };
                label(labels, line, cid, &unquote(name), kind);
            }
            None if has_cid(line) => {}
            None if begins_with_total(line) && !words(line).any(resembles_cid) => {
                note_skipped(at + 1, line, note);
            }
            None => {
                labels.bad_lines.insert(at + 1, Fault::not_a_cid(line));
            }
        }
    }
}

fn begins_with_total(text: &str) -> bool {
    let first = words(text).next().map(heading).unwrap_or_default();
    ["total", "totals", "subtotal", "grand", "sum"].contains(&first.as_str())
}

fn note_skipped(number: usize, text: &str, note: &mut dyn FnMut(&str)) {
    let shown = excerpt(&text.replace('\n', " "), 80);
    note(&format!(
        "line {number} has no CID, and is skipped: {shown}"
    ));
}

/// A CSV record.
struct Row {
    /// The number of its first line.
    number: usize,
    /// Its fields, without the empty ones at its end.
    fields: Vec<String>,
    /// The number of all its fields.
    width: usize,
}

/// The positions of the CID and of the name in rows of `width` fields.
struct Columns {
    cid: usize,
    name: Option<usize>,
    width: usize,
    /// Whether the second field is the status of a request at a pinning service.
    has_status: bool,
}

/// Delimited rows, from the line with the index `start`.
struct Table<'a> {
    text: &'a str,
    start: usize,
    has_header: bool,
    delimiter: char,
}

/// Reads the rows of a table.
fn parse_table(
    table: Table<'_>,
    labels: &mut Labels,
    pager: &mut Pager,
    note: &mut dyn FnMut(&str),
) {
    let Table {
        text,
        start,
        has_header,
        delimiter,
    } = table;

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
        let records = builder
            .from_reader(text.as_bytes())
            .into_records()
            .flatten();
        let rows = records.map(|record| to_row(&record, &text));
        rows.filter(|row: &Row| {
            let line = row.fields.join(",");
            line.contains(char::is_alphanumeric) && (has_cid(&line) || !is_comment(&line))
        })
    };

    let (header, width) = match rows().next() {
        Some(row) if has_header => (row.fields, row.width),
        _ => (Vec::new(), usize::MAX),
    };
    let data = || {
        rows()
            .map(|row| row.fields)
            .filter(|fields| *fields != header)
    };
    let columns = Columns::find(&header, &data);

    for row in rows() {
        if row.fields == header {
            pager.add_header();
            continue;
        }

        let cells = columns.cells(&header, &row.fields);
        if row.width == width && columns.is_remark(&row, &cells) {
            note_skipped(row.number, &row.fields.join(" "), note);
            continue;
        }
        pager.add_row(row.number, &cells, &row.fields);

        // An unquoted delimiter may have moved a value under the heading of a marker.
        let state = match labels.read_state("", &cells) {
            State::Removed(marker) if row.width > width => State::Unclear(marker),
            State::Status(status) if columns.has_status && delimiter == '\t' => {
                State::of_status(status, true)
            }
            state => state,
        };
        if let Err(cause) = columns.label(&row, &cells, state, delimiter, labels) {
            labels.bad_lines.insert(row.number, cause);
        }
    }
}

/// Converts a record of the CSV in `text`.
fn to_row(record: &csv::StringRecord, text: &str) -> Row {
    let mut fields: Vec<String> = record.iter().map(str::to_owned).collect();
    while fields.pop_if(|field| field.trim().is_empty()).is_some() {}

    // The position of a record is that of the empty lines before it.
    let (line, byte) = record
        .position()
        .map_or((0, 0), |at| (at.line() as usize, at.byte() as usize));
    let n_empty_lines = text
        .bytes()
        .skip(byte)
        .take_while(|byte| *byte == b'\n')
        .count();
    Row {
        number: line + n_empty_lines,
        fields,
        width: record.len(),
    }
}

/// Returns the position of the column with the most preferred of the `headings`.
fn column_titled(header: &[String], headings: &[&str]) -> Option<usize> {
    headings
        .iter()
        .find_map(|wanted| header.iter().position(|field| heading(field) == *wanted))
}

/// Returns the position of the name if a row comes from ctl's `ls` or `pin ls --long`.
fn name_column_of_ls(row: &[String]) -> Option<usize> {
    let [_, kind, size, rest @ ..] = row else {
        return None;
    };
    let is_kind =
        [" file ", " directory ", " symlink ", " other ", " unknown "].contains(&kind.as_str());
    let is_size = size.ends_with("B ") || size == " unknown ";
    if !is_kind || !is_size {
        return None;
    }

    let has_time = rest
        .first()
        .is_some_and(|field| Time::parse_rfc3339(field.trim()).is_ok());
    Some(3 + usize::from(has_time))
}

/// Labels the CIDs in the cells of a `record`. The headings count only if the row `is_aligned`.
fn label_cells(
    cells: &[Field],
    subject: Option<Cid>,
    is_aligned: bool,
    record: &Mention,
    labels: &mut Labels,
) {
    for cell in cells.iter().filter(|cell| has_cid(&cell.text)) {
        let title = if is_aligned { cell.path.as_str() } else { "" };
        let has_other_subject = subject.is_some() && scan::cids(&cell.text).next() != subject;
        let exclusion = state::exclusion(title, has_other_subject);
        let title = heading(title);

        // The output of `ipfs-cluster-ctl pin ls` has no header.
        let is_about_peers = names_peers(&title) || cell.text.starts_with("Allocations: [");
        if subject.is_some() && is_about_peers && may_be_peer_ids(&cell.text) {
            labels.excuse(&cell.path, &cell.text, PEER_ID);
        } else if subject.is_some() && title == "requestid" {
            labels.excuse(&cell.path, &cell.text, REQUEST_ID);
        }

        for cid in scan::cids(&cell.text) {
            let mention = Mention {
                field: cell.path.clone(),
                is_companion: subject.is_some_and(|subject| subject != cid),
                exclusion,
                ..record.clone()
            };
            labels.mention(cid, &mention);
        }
    }
}

impl Columns {
    /// Finds the columns by their headings, or else by their content. `rows` starts a pass over the
    /// data.
    fn find<I: Iterator<Item = Vec<String>>>(header: &[String], rows: &impl Fn() -> I) -> Self {
        // A column with the heading `hash` may have other hashes.
        let is_used =
            |at: &usize| rows().any(|fields| fields.get(*at).is_some_and(|field| has_cid(field)));
        let at = column_titled(header, &CID_HEADINGS)
            .filter(is_used)
            .or_else(|| {
                rows().find_map(|fields| fields.iter().position(|field| cid(field).is_some()))
            })
            .unwrap_or(0);
        let with_cid =
            || rows().filter(|row| row.get(at).is_some_and(|field| cid(field).is_some()));

        if !header.is_empty() {
            // Of two columns, one with an unknown heading is the name, unless it has only numbers.
            let other = usize::from(at == 0);
            let has_words = || {
                with_cid().any(|row| {
                    row.get(other)
                        .is_some_and(|field| field.contains(char::is_alphabetic))
                })
            };
            let mut name = column_titled(header, &NAME_HEADINGS);
            let may_be_name = || column_titled(header, &OTHER_HEADINGS).is_none() && has_words();
            if name.is_none() && header.len() == 2 && may_be_name() {
                name = Some(other);
            }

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
        let statuses = ["queued", "pinning", "pinned", "failed", "unpinned"];
        let has_status = |row: Vec<String>| {
            row.get(1)
                .is_some_and(|field| statuses.contains(&field.trim()))
        };
        if at == 0 && with_cid().all(has_status) {
            return Self {
                cid: at,
                name: Some(2),
                width: width.max(3),
                has_status: true,
            };
        }

        let first = with_cid().next().unwrap_or_default();
        if let Some(name) = name_column_of_ls(&first) {
            return Self {
                cid: at,
                name: Some(name),
                width: name + 1,
                has_status: false,
            };
        }

        let after =
            (at + 1..width).find(|at| first.get(*at).is_none_or(|field| cid(field).is_none()));
        Self {
            cid: at,
            name: after.or(at.checked_sub(1)),
            width,
            has_status: false,
        }
    }

    /// Gives each field of a row its heading.
    fn cells(&self, header: &[String], fields: &[String]) -> Vec<Field> {
        let cell = |at: usize| {
            let implied = if self.has_status && at == 1 {
                "status"
            } else {
                ""
            };
            let title = header.get(at).map_or(implied, String::as_str);
            Field::new(title, fields.get(at).map_or("", String::as_str))
        };
        (0..header.len().max(fields.len())).map(cell).collect()
    }

    /// Returns whether a full row is a heading, a total or a plan, and not a row with a wrong CID.
    fn is_remark(&self, row: &Row, cells: &[Field]) -> bool {
        let is_suspicious = |field: &String| {
            let is_error = SPREADSHEET_ERRORS.iter().any(|error| field.contains(error));
            is_error || has_cid(field) || words(field).any(resembles_cid)
        };
        // The source's own word on a row is handled with its state.
        if row.fields.iter().any(is_suspicious) || !matches!(State::of(cells), State::Kept) {
            return false;
        }

        let text = row.fields.get(self.cid).map_or("", |text| text.trim());
        let is_only_field = self.cid == 0 && row.fields.len() == 1;
        let has_total = row.fields.iter().any(|field| begins_with_total(field));
        let is_number = text.chars().all(|c| c.is_ascii_digit());
        text.is_empty() || is_only_field || begins_with_total(text) || has_total && is_number
    }

    /// Labels the CIDs of a row, or returns what is wrong with it.
    fn label(
        &self,
        row: &Row,
        cells: &[Field],
        state: State,
        delimiter: char,
        labels: &mut Labels,
    ) -> Result<(), Fault> {
        let fields = row.fields.as_slice();
        let text = fields.get(self.cid).map_or("", String::as_str);

        // A hand-written list may mix its separators.
        if let [line] = fields
            && (row.width == 1 || cid(line).is_none())
            && !line.contains('\n')
            && let Some((cid, name)) = split_plain(line)
        {
            label(labels, line, cid, &unquote(name), "");
            return Ok(());
        }

        let name = self.name_in(fields, delimiter);
        // A quote that is not closed puts the following lines into one field.
        let is_name = cid(&name).is_none() && !name.lines().skip(1).any(has_cid);
        let record = Mention {
            name: if is_name { name } else { String::new() },
            state,
            ..Mention::default()
        };

        let subject = scan::cids(text).next();
        // Surplus fields may have shifted the columns.
        label_cells(cells, subject, fields.len() <= self.width, &record, labels);

        let may_be_empty =
            || !record.state.needs_cid() || fields.iter().any(|field| has_cid(field));
        if subject.is_some() || text.trim().is_empty() && may_be_empty() {
            Ok(())
        } else {
            Err(Fault::not_a_cid(text))
        }
    }

    /// Returns the text in the name column of a row.
    fn name_in(&self, fields: &[String], delimiter: char) -> String {
        let Some(at) = self.name else {
            return String::new();
        };

        // The surplus fields after a name in the last column are an unquoted delimiter.
        if at + 1 == self.width && fields.len() > self.width {
            return unquote(&fields[at..].join(&delimiter.to_string()));
        }

        match fields.get(at) {
            // After a space, the CSV reader keeps the quotes.
            Some(field) if field.starts_with(' ') => unquote(field),
            Some(field) => field.trim().to_owned(),
            None => String::new(),
        }
    }
}

//! Free-text search: finds pins whose name, metadata or file name contains a text, or whose CID
//! starts with it.
//!
//! The search has four passes: pinset keys with the CID prefix, name rows, metadata rows and file
//! name rows. A pin is returned only for the first row that matches it, so results are deduplicated
//! without keeping state between pages.

use std::ops::ControlFlow;

use cluster_types::{
    FileSort, MAX_PAGE_EXCESS_BYTES, Page, Pin, PinQuery, cid_begins, is_cut, sorted_text,
};
use memchr::memmem;
use store::{KvRead, Table, kv};
use wire::key;

use super::super::Error;
use super::super::pinset::read_pin;
use super::query::{MAX_MISSES, MAX_ROWS};
use super::{Criteria, by_file, schema};
use crate::files;

/// Numbers of the search passes, which are the first byte of a cursor. They start at 1 because the
/// cursors of CID-ordered listings start with the byte 0.
const CIDS: u8 = 1;
const NAMES: u8 = 2;
const METADATA: u8 = 3;
const FILE_NAMES: u8 = 4;

/// A sentinel that sorts after every pinset key. In a cursor it means that all pins of the current
/// row were visited.
const ALL_KEYS: &[u8] = &[u8::MAX];

/// The cursor of a text search: the current pass, the last row visited, and the key of the last pin
/// of that row.
#[derive(Debug, Clone)]
pub(super) struct Position {
    pass: u8,
    row: Vec<u8>,
    key: Vec<u8>,
}

impl Position {
    fn encode(&self) -> Vec<u8> {
        let length = u16::try_from(self.row.len())
            .unwrap_or(u16::MAX)
            .to_be_bytes();
        [&[self.pass], &length[..], &self.row, &self.key].concat()
    }

    fn decode(place: &[u8]) -> Option<Self> {
        let (pass, rest) = place.split_first()?;
        let (length, rest) = rest.split_first_chunk::<2>()?;
        let (row, key) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        Some(Self {
            pass: *pass,
            row: row.to_vec(),
            key: key.to_vec(),
        })
    }
}

/// Decodes the cursor of a free-text search. Returns `Some(None)` if the search starts from the
/// beginning. Returns `None` if the query is not a free-text search, or if its cursor belongs to a
/// plain scan of the pinset.
pub(super) fn position(query: &PinQuery, place: Option<&[u8]>) -> Option<Option<Position>> {
    let is_search = !query.text.is_empty() && query.sort.is_none() && !query.finds_by_value();
    match place {
        _ if !is_search => None,
        None => Some(None),
        Some([0, ..]) => None,
        Some(place) => Position::decode(place).map(Some),
    }
}

/// Runs a text search until the page is full or the work limit of one scan is reached.
pub(super) fn search(
    view: &dyn KvRead,
    query: &Criteria<'_>,
    position: Option<Position>,
) -> Result<Page<Pin>, Error> {
    let mut search = Search {
        view,
        query,
        needle: memmem::Finder::new(&sorted_text(&query.text)).into_owned(),
        limit: query.limit.unwrap_or(cluster_types::MAX_PAGE_PINS),
        page: Page {
            items: Vec::new(),
            next: None,
        },
        n_rows: 0,
        n_misses: 0,
        n_excess_bytes: 0,
    };

    let first_pass = position.as_ref().map_or(CIDS, |position| position.pass);
    for pass in first_pass..=FILE_NAMES {
        let from = position.as_ref().filter(|position| position.pass == pass);
        if search.pass(pass, from)?.is_break() {
            break;
        }
    }
    Ok(search.page)
}

struct Search<'q> {
    view: &'q dyn KvRead,
    query: &'q Criteria<'q>,
    needle: memmem::Finder<'static>,
    limit: usize,
    page: Page<Pin>,
    n_rows: usize,
    n_misses: usize,
    n_excess_bytes: usize,
}

impl Search<'_> {
    /// Runs one pass of the search. Breaks if the page is full or the work limit is reached.
    fn pass(&mut self, pass: u8, from: Option<&Position>) -> Result<ControlFlow<()>, Error> {
        let (table, prefixes) = match pass {
            CIDS => (Table::Values, prefixes_of_cids(&self.query.text)),
            NAMES => (Table::Index, vec![vec![schema::NAME]]),
            METADATA => (Table::Index, vec![vec![schema::METADATA]]),
            _ => (
                Table::Meta,
                vec![files::prefix(FileSort::FileName).to_vec()],
            ),
        };

        // Revisit the row that the cursor points to, because it may refer to pins not yet returned.
        if let Some(Position { row, key, .. }) = from
            && key != ALL_KEYS
            && self.visit_row(pass, row, Some(key))?.is_break()
        {
            return Ok(ControlFlow::Break(()));
        }

        let after = from.map(|from| from.row.as_slice());
        for prefix in prefixes {
            if after.is_some_and(|after| after > &prefix[..] && !after.starts_with(&prefix)) {
                continue;
            }

            let mut flow = Ok(ControlFlow::Continue(()));
            self.view.scan(table, &prefix, after, &mut |row, _| {
                flow = self.visit_row(pass, row, None);
                kv::continue_if(matches!(flow, Ok(ControlFlow::Continue(()))))
            })?;
            if flow?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Adds the matching pins of one row to the page, skipping pins whose keys are not greater than
    /// `after`.
    fn visit_row(
        &mut self,
        pass: u8,
        row: &[u8],
        after: Option<&[u8]>,
    ) -> Result<ControlFlow<()>, Error> {
        self.n_rows += 1;
        for pin in self.pins(pass, row)? {
            let key = key::of_cid(&pin.cid).into_bytes();
            if after.is_some_and(|after| key.as_slice() <= after) {
                continue;
            }
            if self.first_row_of(&pin, &key).as_deref() != Some(row) || !self.query.matches(&pin) {
                self.n_misses += 1;
                continue;
            }

            self.n_excess_bytes += pin.excess_bytes();
            self.page.items.push(pin);
            if self.page.items.len() == self.limit || self.n_excess_bytes >= MAX_PAGE_EXCESS_BYTES {
                return Ok(self.stop(&Position {
                    pass,
                    row: row.to_vec(),
                    key,
                }));
            }
        }

        if self.n_rows >= MAX_ROWS || self.n_misses >= MAX_MISSES {
            return Ok(self.stop(&Position {
                pass,
                row: row.to_vec(),
                key: ALL_KEYS.to_vec(),
            }));
        }
        Ok(ControlFlow::Continue(()))
    }

    fn stop(&mut self, position: &Position) -> ControlFlow<()> {
        self.page.next = Some(self.query.cursor_at(&position.encode()));
        ControlFlow::Break(())
    }

    /// Loads the pins that a row refers to, unless the row shows that they cannot match the text.
    fn pins(&self, pass: u8, row: &[u8]) -> Result<Vec<Pin>, Error> {
        if pass == CIDS {
            let value = self.view.get(Table::Values, row)?;
            return Ok(value
                .and_then(|value| read_pin(row, value))
                .into_iter()
                .collect());
        }

        if pass == FILE_NAMES {
            let name = files::split_row(FileSort::FileName, row)
                .map(|(name, _)| name)
                .unwrap_or_default();
            if !is_cut(name) && self.needle.find(name).is_none() {
                return Ok(Vec::new());
            }
            return Ok(by_file::pin_of(self.view, FileSort::FileName, row)?
                .into_iter()
                .collect());
        }

        let value = schema::value(row);
        let is_cut = match pass {
            NAMES => is_cut(value),
            _ => value
                .split(|byte| *byte == 0)
                .any(|text| text.len() == schema::MAX_METADATA_BYTES),
        };
        if !is_cut && self.needle.find(value).is_none() {
            return Ok(Vec::new());
        }

        let mut pins = schema::pins_of(self.view, &schema::reference_of(row))?;
        pins.sort_by_cached_key(|pin| key::of_cid(&pin.cid));
        Ok(pins)
    }

    /// Returns the first row, in search order, that matches this pin. The pin is returned only for
    /// that row, which avoids duplicates.
    fn first_row_of(&self, pin: &Pin, key: &[u8]) -> Option<Vec<u8>> {
        if cid_begins(&pin.cid, &self.query.text) {
            return Some(key.to_vec());
        }

        let has = |text: &str| PinQuery::has_part(text, &self.query.text);
        let with_reference = |mut row: Vec<u8>| {
            row.extend_from_slice(&schema::reference(key));
            row
        };
        if has(&pin.options.name) {
            return Some(with_reference(schema::name(&pin.options.name)));
        }

        let pairs = pin.options.metadata.iter().flatten();
        let found = pairs.filter(|(key, value)| has(key) || has(value));
        if let Some(row) = found.map(|(key, value)| schema::metadata(key, value)).min() {
            return Some(with_reference(row));
        }

        let file = self.query.file(&pin.cid);
        let names = file.names().filter(|name| has(name));
        let row = names.map(files::name_prefix).min()?;
        Some([row, pin.cid.to_bytes()].concat())
    }
}

/// Returns sorted pinset key prefixes that cover all CIDs starting with `text`, and few other CIDs.
fn prefixes_of_cids(text: &str) -> Vec<Vec<u8>> {
    let begin = text.split_once('…').map_or(text, |(begin, _)| begin);

    if let Some(digits) = begin.strip_prefix('b') {
        prefixes_of_base32(digits)
    } else if begin.starts_with('Q') {
        prefixes_of_cid_v0(begin)
    } else {
        Vec::new()
    }
}

fn prefixes_of_base32(digits: &str) -> Vec<Vec<u8>> {
    let is_base32 = digits
        .bytes()
        .all(|digit| matches!(digit, b'a'..=b'z' | b'2'..=b'7'));
    if !is_base32 {
        return Vec::new();
    }

    vec![format!("/{}", digits.to_uppercase()).into_bytes()]
}

/// Returns the pinset key of the CIDv0 that starts with `begin` and continues with only `digit`.
fn padded_key(begin: &str, digit: &str) -> Option<Vec<u8>> {
    let n_missing = CID_V0_DIGITS.checked_sub(begin.len())?;
    let text = format!("{begin}{}", digit.repeat(n_missing));

    let bytes = multibase::Base::Base58Btc.decode(text).ok()?;
    Some(key::encode_key(&bytes).into_bytes())
}

fn prefixes_of_cid_v0(begin: &str) -> Vec<Vec<u8>> {
    // A CIDv0 is a 46-digit base58 number. Pad the text with the lowest and the highest digit to
    // get the range of matches.
    let (Some(least), Some(greatest)) = (padded_key(begin, "1"), padded_key(begin, "z")) else {
        return Vec::new();
    };

    let Some(at) = (0..least.len().min(greatest.len())).find(|at| least[*at] != greatest[*at])
    else {
        return vec![least];
    };

    let place = |digit: u8| {
        DIGITS
            .iter()
            .position(|known| *known == digit)
            .unwrap_or_default()
    };

    let digits = &DIGITS[place(least[at])..=place(greatest[at])];
    let mut prefixes: Vec<Vec<u8>> = digits
        .iter()
        .map(|digit| [&least[..at], &[*digit]].concat())
        .collect();
    prefixes.sort_unstable();
    prefixes
}

/// Length of a CIDv0 in base58 digits.
const CID_V0_DIGITS: usize = 46;

/// The base32 alphabet, in order of digit value.
const DIGITS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cid_prefix_maps_to_few_key_prefixes_that_cover_it() {
        for n in 0..500_u64 {
            let v1 = wire::crdt_pb::node_cid(&n.to_be_bytes());
            let v0 = cluster_types::Cid::new_v0(*v1.hash()).unwrap();
            for cid in [v0, v1] {
                let text = cid.to_string();
                let key = key::of_cid(&cid);
                for length in 1..=text.len() {
                    let prefixes = prefixes_of_cids(&text[..length]);
                    let is_found = prefixes
                        .iter()
                        .any(|prefix| key.as_bytes().starts_with(prefix));
                    assert!(
                        is_found && prefixes.len() <= 32,
                        "{} of {text}",
                        &text[..length]
                    );
                }
                let shortened = format!("{}…{}", &text[..8], &text[text.len() - 5..]);
                let prefix = &prefixes_of_cids(&shortened)[0];
                assert!(
                    prefix.len() > 7,
                    "{shortened}: {}",
                    String::from_utf8_lossy(prefix)
                );
            }
        }
        for text in [
            "b-1",
            "Q0",
            "Quarterly report",
            "",
            "…",
            "ü",
            &"Q".repeat(50),
        ] {
            assert!(prefixes_of_cids(text).is_empty(), "{text}");
        }
    }
}

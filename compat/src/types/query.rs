//! Queries of the pinset: conditions, an order, and pages.
//!
//! A pin has a place in each order: the bytes it is sorted by, then its CID. A page ends at the place of its last pin,
//! and the next page begins behind it, whatever was written in between. The place travels in a cursor, which only the
//! query that gave it takes back.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use super::{Cid, GlobalPinInfo, PeerId, Pin, PinTypes, excerpt, parse_peer_id};
use crate::go::query::Query;
use crate::go::quote::quote;
use crate::go::time::Time;

/// Most pins of a page.
pub const MAX_PAGE_PINS: usize = 10_000;

/// Before the keys of metadata in a query string.
const META: &str = "meta-";

/// Bytes of a cursor that identify its query.
const CHECK_BYTES: usize = 6;

/// Bytes of a name, or of a key and value of metadata, that count in an order.
const MAX_TEXT_BYTES: usize = 255;

/// Bytes of a time in a place: seconds since 1970, for the next 34,000 years.
const TIME_BYTES: usize = 5;

/// Names of parameters that make a list a query, beside those of metadata.
const KEYS: [&str; 10] =
    ["name", "match", "text", "peer", "everywhere", "after", "before", "sort", "limit", "cursor"];

/// How names are compared with the one requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NameMatch {
    /// The whole name.
    #[default]
    Exact,
    /// The whole name, whatever the case.
    Iexact,
    /// A part of the name.
    Partial,
    /// A part of the name, whatever the case.
    Ipartial,
    /// The beginning of the name.
    Prefix,
    /// The beginning of the name, whatever the case.
    Iprefix,
}

impl NameMatch {
    const NAMES: [(Self, &str); 6] = [
        (Self::Exact, "exact"),
        (Self::Iexact, "iexact"),
        (Self::Partial, "partial"),
        (Self::Ipartial, "ipartial"),
        (Self::Prefix, "prefix"),
        (Self::Iprefix, "iprefix"),
    ];

    /// Whether a name is what was requested.
    pub fn holds(self, name: &str, wanted: &str) -> bool {
        match self {
            Self::Exact => name == wanted,
            Self::Iexact => name.chars().map(folded).eq(wanted.chars().map(folded)),
            Self::Partial => name.contains(wanted),
            Self::Ipartial => fold(name).contains(&fold(wanted)),
            Self::Prefix => name.starts_with(wanted),
            Self::Iprefix => fold(name).starts_with(&fold(wanted)),
        }
    }

    /// Whether a part of the name suffices.
    pub const fn is_partial(self) -> bool {
        !matches!(self, Self::Exact | Self::Iexact)
    }

    /// Whether that part has to be the beginning.
    pub const fn is_prefix(self) -> bool {
        matches!(self, Self::Prefix | Self::Iprefix)
    }
}

/// What a list is sorted by. Pins that have no such thing are not in the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PinSort {
    /// The CID, in the order of the pinset.
    #[default]
    Cid,
    /// The name, whatever its case.
    Name,
    /// When the pin was written last.
    Created,
    /// When the pin is removed.
    Expires,
}

impl PinSort {
    const NAMES: [(Self, &str); 4] =
        [(Self::Cid, "cid"), (Self::Name, "name"), (Self::Created, "created"), (Self::Expires, "expires")];

    /// The bytes that a pin is sorted by, if it has any.
    pub fn value(self, pin: &Pin) -> Option<Vec<u8>> {
        match self {
            Self::Cid => Some(Vec::new()),
            Self::Name => (!pin.options.name.is_empty()).then(|| sorted_text(&pin.options.name)),
            Self::Created => Some(sorted_time(pin.timestamp).to_vec()),
            Self::Expires => expires(pin).then(|| sorted_time(pin.options.expire_at).to_vec()),
        }
    }

    /// The place of a pin, if it has any.
    pub fn place(self, pin: &Pin) -> Option<Vec<u8>> {
        self.value(pin).map(|value| place(value, &pin.cid))
    }
}

/// A place: what the order goes by, and a CID.
pub fn place(mut value: Vec<u8>, cid: &Cid) -> Vec<u8> {
    value.push(0);
    value.extend_from_slice(multibase::Base::Base32Upper.encode(cid.to_bytes()).as_bytes());
    value
}

/// Whether a CID begins with a text, or looks like it where it is shortened: `QmZULk…FLiXEN`.
pub fn cid_begins(cid: &Cid, text: &str) -> bool {
    let cid = cid.to_string();
    match text.split_once('…') {
        Some((start, end)) => cid.starts_with(start) && cid.ends_with(end),
        None => cid.starts_with(text),
    }
}

/// Whether a pin is to be removed at some time.
pub fn expires(pin: &Pin) -> bool {
    let at = pin.options.expire_at;
    !at.is_zero() && at != Time::from_unix(0, 0)
}

/// A text as lists are sorted by it: without its case, and not longer than an index takes.
pub fn sorted_text(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len().min(MAX_TEXT_BYTES));
    let mut letter_bytes = [0; 4];
    for letter in text.chars() {
        // no text holds what ends one
        let letter = if letter == '\0' { '\u{1}' } else { folded(letter) };
        bytes.extend_from_slice(letter.encode_utf8(&mut letter_bytes).as_bytes());
        if bytes.len() >= MAX_TEXT_BYTES {
            bytes.truncate(MAX_TEXT_BYTES);
            break;
        }
    }
    bytes
}

/// Whether a sorted text may be the beginning of a longer one.
pub const fn is_cut(sorted: &[u8]) -> bool {
    sorted.len() == MAX_TEXT_BYTES
}

/// A time as lists are sorted by it.
pub fn sorted_time(time: Time) -> [u8; TIME_BYTES] {
    let seconds = if time.is_zero() { 0 } else { time.unix().clamp(0, (1 << (8 * TIME_BYTES)) - 1) };
    let [_, _, _, rest @ ..] = seconds.to_be_bytes();
    rest
}

/// A letter without its case, as `strings.EqualFold` compares: each letter by itself, nothing grows.
pub(crate) fn folded(letter: char) -> char {
    fn single(mut letters: impl Iterator<Item = char>, otherwise: char) -> char {
        match (letters.next(), letters.next()) {
            (Some(letter), None) => letter,
            _ => otherwise,
        }
    }
    if letter.is_ascii() {
        return letter.to_ascii_lowercase();
    }
    // the dotless i is no i, though its capital is
    if letter == 'ı' {
        return letter;
    }
    let upper = single(letter.to_uppercase(), letter);
    single(upper.to_lowercase(), upper)
}

fn fold(text: &str) -> String {
    text.chars().map(folded).collect()
}

/// Which pins a list shows, in which order, and from where on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinQuery {
    /// Kinds of pins.
    pub types: PinTypes,
    /// The name, or a part of it; empty is any.
    pub name: String,
    /// How names are compared.
    pub matching: NameMatch,
    /// A part of the name, or of a key or value of the metadata, whatever the case; or the beginning of the CID. Empty is any.
    pub text: String,
    /// Pairs that the metadata has.
    pub metadata: BTreeMap<String, String>,
    /// A peer that the pin is allocated to. Pins for all peers are allocated to none.
    pub peer: Option<PeerId>,
    /// Whether the pin is for all peers.
    pub is_everywhere: bool,
    /// Written then or later; the zero time is none.
    pub after: Time,
    /// Written earlier; the zero time is none.
    pub before: Time,
    /// What the list is sorted by; by itself what the conditions find pins by.
    pub sort: Option<PinSort>,
    /// Whether the greatest comes first.
    pub is_descending: bool,
    /// Pins of a page; `None` is all.
    pub limit: Option<usize>,
    /// What the page before has given, or nothing.
    pub cursor: String,
}

impl Default for PinQuery {
    fn default() -> Self {
        Self {
            types: PinTypes::ALL,
            name: String::new(),
            matching: NameMatch::Exact,
            text: String::new(),
            metadata: BTreeMap::new(),
            peer: None,
            is_everywhere: false,
            after: Time::ZERO,
            before: Time::ZERO,
            sort: None,
            is_descending: false,
            limit: None,
            cursor: String::new(),
        }
    }
}

/// A part of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    /// Its items: as many as were requested, or fewer.
    pub items: Vec<T>,
    /// The cursor of the next page. Where there is one the list goes on, however many items this page has.
    pub next: Option<String>,
}

impl PinQuery {
    /// Reads a query string; `None` where it asks for none of this. What cannot be read is named.
    pub fn from_query(query: &Query) -> Result<Option<Self>, String> {
        let is_ours = |key: &str| KEYS.contains(&key) || key.starts_with(META);
        // metadata may be requested that is empty
        let asks = |key: &str, value: &str| is_ours(key) && (!value.is_empty() || key.starts_with(META));
        if !query.iter().any(|(key, value)| asks(key, value)) {
            return Ok(None);
        }
        if query.is_altered(is_ours) {
            return Err("the parameters of the query are not UTF-8".into());
        }
        let known = |names: &[&str]| names.join(", ");
        let matching = match query.get("match") {
            "" => NameMatch::Exact,
            text => NameMatch::NAMES.iter().find(|(_, name)| *name == text).map(|(of, _)| *of).ok_or_else(
                || {
                    format!(
                        "invalid match {}: it is one of {}",
                        quote(text),
                        known(&NameMatch::NAMES.map(|n| n.1))
                    )
                },
            )?,
        };
        let text = query.get("sort");
        let (is_descending, field) = text.strip_prefix('-').map_or((false, text), |field| (true, field));
        let sort = match text {
            "" => None,
            _ => Some(PinSort::NAMES.iter().find(|(_, name)| *name == field).map(|(of, _)| *of).ok_or_else(
                || {
                    let known = known(&PinSort::NAMES.map(|n| n.1));
                    format!("invalid sort {}: it is one of {known}, or one of them behind a -", quote(text))
                },
            )?),
        };
        let time = |key: &str| match query.get(key) {
            "" => Ok(Time::ZERO),
            text => {
                // a day begins with its first second
                let day = Time::parse_rfc3339(&format!("{text}T00:00:00Z"));
                let time = day.or_else(|_| Time::parse_rfc3339(text));
                time.map_err(|_| {
                    format!("invalid {key} {}: it is 2026-01-31 or 2026-01-31T10:00:00Z", quote(text))
                })
            }
        };
        let peer = match query.get("peer") {
            "" => None,
            text => Some(
                parse_peer_id(text)
                    .map_err(|cause| format!("invalid peer {}: {cause}", quote(&excerpt(text))))?,
            ),
        };
        let is_everywhere = match query.get("everywhere") {
            "" | "false" => false,
            "true" => true,
            text => return Err(format!("invalid everywhere {}: it is true or false", quote(text))),
        };
        let limit = match query.get("limit") {
            "" => None,
            text => {
                let limit = text.parse().ok().filter(|limit| (1..=MAX_PAGE_PINS).contains(limit));
                let refused =
                    || format!("invalid limit {}: it is a number from 1 to {MAX_PAGE_PINS}", quote(text));
                Some(limit.ok_or_else(refused)?)
            }
        };
        let metadata = query
            .iter()
            .filter_map(|(key, value)| key.strip_prefix(META).map(|key| (key.to_owned(), value.to_owned())));
        let query = Self {
            // a cursor is of one filter; states, which other lists are filtered by, are no types
            types: PinTypes::parse(query.get("filter")).unwrap_or(PinTypes::ALL),
            name: query.get("name").to_owned(),
            matching,
            text: query.get("text").to_owned(),
            metadata: metadata.collect(),
            peer,
            is_everywhere,
            after: time("after")?,
            before: time("before")?,
            sort,
            is_descending,
            limit,
            cursor: query.get("cursor").to_owned(),
        };
        query.position()?;
        Ok(Some(query))
    }

    /// The query string that [`PinQuery::from_query`] reads; the types are not part of it.
    pub fn to_query(&self) -> Query {
        let mut query = Query::default();
        let mut set = |key: &str, value: String| {
            if !value.is_empty() {
                query.set(key, value);
            }
        };
        set("name", self.name.clone());
        if self.matching != NameMatch::Exact {
            let name = NameMatch::NAMES.iter().find(|(of, _)| *of == self.matching);
            set("match", name.map_or("", |(_, name)| name).to_owned());
        }
        set("text", self.text.clone());
        set("peer", self.peer.map(|peer| peer.to_string()).unwrap_or_default());
        set("everywhere", if self.is_everywhere { "true".to_owned() } else { String::new() });
        for (key, time) in [("after", self.after), ("before", self.before)] {
            set(key, if time.is_zero() { String::new() } else { time.to_string() });
        }
        if let Some(sort) = self.sort {
            let name = PinSort::NAMES.iter().find(|(of, _)| *of == sort).map_or("", |(_, name)| name);
            set("sort", format!("{}{name}", if self.is_descending { "-" } else { "" }));
        }
        set("limit", self.limit.map(|limit| limit.to_string()).unwrap_or_default());
        set("cursor", self.cursor.clone());
        for (key, value) in &self.metadata {
            query.set(format!("{META}{key}"), value.clone());
        }
        query
    }

    /// What the list is sorted by.
    pub fn order(&self) -> PinSort {
        let is_in_time = !self.after.is_zero() || !self.before.is_zero();
        match self.sort {
            Some(sort) => sort,
            // what is found by one value is in the order of the CIDs
            None if self.finds_by_value() => PinSort::Cid,
            None if !self.name.is_empty() => PinSort::Name,
            None if is_in_time => PinSort::Created,
            None => PinSort::Cid,
        }
    }

    /// Whether a condition names one value that pins are found by.
    pub fn finds_by_value(&self) -> bool {
        let has_name = !self.name.is_empty() && !self.matching.is_partial();
        let has_peer = self.peer.is_some() || self.is_everywhere;
        has_name || has_peer || !self.metadata.is_empty()
    }

    /// Whether a pin is requested.
    pub fn matches(&self, pin: &Pin) -> bool {
        let options = &pin.options;
        self.types.matches(pin.pin_type)
            && self.has_text(Some(&pin.cid), &options.name, options.metadata.as_ref())
            && self.holds(&options.name, options.metadata.as_ref(), pin.allocations.as_deref(), pin.timestamp)
    }

    /// Whether a pin is requested, as far as its status decides.
    pub fn matches_info(&self, info: &GlobalPinInfo) -> bool {
        self.has_text(info.cid.as_ref(), &info.name, info.metadata.as_ref())
            && self.holds(&info.name, info.metadata.as_ref(), info.allocations.as_deref(), info.created)
    }

    /// Whether a text has another one in it, whatever the case.
    pub fn has_part(text: &str, part: &str) -> bool {
        NameMatch::Ipartial.holds(text, part)
    }

    fn has_text(&self, cid: Option<&Cid>, name: &str, metadata: Option<&BTreeMap<String, String>>) -> bool {
        let has = |text: &str| Self::has_part(text, &self.text);
        self.text.is_empty()
            || has(name)
            || metadata.into_iter().flatten().any(|(key, value)| has(key) || has(value))
            || cid.is_some_and(|cid| cid_begins(cid, &self.text))
    }

    fn holds(
        &self,
        name: &str,
        metadata: Option<&BTreeMap<String, String>>,
        allocations: Option<&[PeerId]>,
        written_at: Time,
    ) -> bool {
        let value = |key: &String| metadata.and_then(|pairs| pairs.get(key));
        (self.after.is_zero() || written_at >= self.after)
            && (self.before.is_zero() || written_at < self.before)
            && self.peer.is_none_or(|peer| allocations.is_some_and(|peers| peers.contains(&peer)))
            && (!self.is_everywhere || allocations.is_none_or(<[PeerId]>::is_empty))
            && (self.name.is_empty() || self.matching.holds(name, &self.name))
            && self.metadata.iter().all(|(key, wanted)| value(key) == Some(wanted))
    }

    /// The cursor that goes on behind a place.
    pub fn cursor_at(&self, place: &[u8]) -> String {
        let mut bytes = self.check(place).to_vec();
        bytes.extend_from_slice(place);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// The place in the cursor, if there is one. A cursor of another query is refused.
    pub fn position(&self) -> Result<Option<Vec<u8>>, String> {
        if self.cursor.is_empty() {
            return Ok(None);
        }
        let bytes = URL_SAFE_NO_PAD.decode(&self.cursor).ok();
        let place = bytes.as_deref().and_then(|bytes| {
            let (check, place) = bytes.split_first_chunk::<CHECK_BYTES>()?;
            (*check == self.check(place)).then(|| place.to_vec())
        });
        let refused = || format!("invalid cursor {}: it is not one of this query", quote(&self.cursor));
        place.map(Some).ok_or_else(refused)
    }

    fn check(&self, place: &[u8]) -> [u8; CHECK_BYTES] {
        let query = Self { limit: None, cursor: String::new(), ..self.clone() };
        let text = format!("{} {}", query.types, query.to_query().encode());
        let hash = Sha256::new().chain_update(text).chain_update([0]).chain_update(place).finalize();
        let mut check = [0; CHECK_BYTES];
        check.copy_from_slice(&hash[..CHECK_BYTES]);
        check
    }
}

/// Finds the page of a query among pins that come in any order; it holds no more than the page.
pub struct Shortlist<'q> {
    query: &'q PinQuery,
    order: PinSort,
    behind: Option<Vec<u8>>,
    limit: usize,
    found: BTreeMap<Vec<u8>, Pin>,
    is_more: bool,
}

impl<'q> Shortlist<'q> {
    /// An empty page; fails where the cursor is not of this query.
    pub fn new(query: &'q PinQuery) -> Result<Self, String> {
        let limit = query.limit.unwrap_or(MAX_PAGE_PINS);
        let (order, behind) = (query.order(), query.position()?);
        Ok(Self { query, order, behind, limit, found: BTreeMap::new(), is_more: false })
    }

    /// Looks at a pin.
    pub fn push(&mut self, pin: Pin) {
        if !self.query.matches(&pin) {
            return;
        }
        let Some(place) = self.order.place(&pin) else { return };
        let is_descending = self.query.is_descending;
        let is_behind = |known: &Vec<u8>| if is_descending { place < *known } else { place > *known };
        if !self.behind.as_ref().is_none_or(is_behind) {
            return;
        }
        self.found.insert(place, pin);
        if self.found.len() > self.limit {
            self.is_more = true;
            let _ = if is_descending { self.found.pop_first() } else { self.found.pop_last() };
        }
    }

    /// The page.
    pub fn finish(self) -> Page<Pin> {
        let last =
            if self.query.is_descending { self.found.first_key_value() } else { self.found.last_key_value() };
        let next = last.filter(|_| self.is_more).map(|(place, _)| self.query.cursor_at(place));
        let mut items: Vec<Pin> = self.found.into_values().collect();
        if self.query.is_descending {
            items.reverse();
        }
        Page { items, next }
    }
}

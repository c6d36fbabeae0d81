//! Pinset queries: filters, sort order and keyset pagination.
//!
//! In each sort order a pin has a sort key, which is the sorted value followed by the CID. A cursor
//! holds the sort key of the last pin of a page, and the next page starts after that key, so
//! concurrent writes do not shift pages. A checksum ties each cursor to the query that produced it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use super::{
    Cid, FirstPage, GlobalPinInfo, PeerId, PeerIdError, Pin, PinTypes, excerpt, parse_peer_id,
};
use crate::go::query::Query;
use crate::go::quote::quote;
use crate::go::time::Time;

/// Maximum number of pins in one page.
pub const MAX_PAGE_PINS: usize = 10_000;

/// Prefix of the query parameters that filter by metadata.
const META: &str = "meta-";

/// Length of the checksum that ties a cursor to its query.
const CHECKSUM_BYTES: usize = 6;

/// Number of leading bytes of a name or metadata entry that are significant for sorting.
const MAX_TEXT_BYTES: usize = 255;

/// Size of a time in a sort key. Five bytes of Unix seconds last for 34,000 years.
const TIME_BYTES: usize = 5;

/// The parameters, apart from `meta-*`, that turn a plain listing into a query.
const KEYS: [&str; 10] = [
    "name",
    "match",
    "text",
    "peer",
    "everywhere",
    "after",
    "before",
    "sort",
    "limit",
    "cursor",
];

/// How [`PinQuery::name`] is compared with pin names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NameMatch {
    /// The name equals the text.
    #[default]
    Exact,
    /// The name equals the text, ignoring case.
    Iexact,
    /// The name contains the text.
    Partial,
    /// The name contains the text, ignoring case.
    Ipartial,
    /// The name starts with the text.
    Prefix,
    /// The name starts with the text, ignoring case.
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

    /// Returns the value of the parameter `match`.
    fn name(self) -> &'static str {
        let found = Self::NAMES.into_iter().find(|(known, _)| *known == self);
        found.map_or("", |(_, name)| name)
    }

    /// Returns whether `name` matches the search text `wanted`.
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

    /// Returns whether this is a substring or prefix match.
    pub const fn is_partial(self) -> bool {
        !matches!(self, Self::Exact | Self::Iexact)
    }

    /// Returns whether this is a prefix match.
    pub const fn is_prefix(self) -> bool {
        matches!(self, Self::Prefix | Self::Iprefix)
    }
}

/// The sort order of a query. Pins that lack the sorted field (a name or an expiry time) are
/// omitted from the results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PinSort {
    /// Sort by CID, which is the storage order of the pinset.
    #[default]
    Cid,
    /// Sort by name, ignoring case.
    Name,
    /// Sort by the time at which the pin was last written.
    Created,
    /// Sort by expiry time.
    Expires,
}

impl PinSort {
    const NAMES: [(Self, &str); 4] = [
        (Self::Cid, "cid"),
        (Self::Name, "name"),
        (Self::Created, "created"),
        (Self::Expires, "expires"),
    ];

    /// Returns the value of the parameter `sort`, without a sign.
    fn name(self) -> &'static str {
        let found = Self::NAMES.into_iter().find(|(known, _)| *known == self);
        found.map_or("", |(_, name)| name)
    }

    /// Returns the encoded value that `pin` is sorted by, or `None` if the pin lacks the field.
    pub fn value(self, pin: &Pin) -> Option<Vec<u8>> {
        match self {
            Self::Cid => Some(Vec::new()),
            Self::Name => (!pin.options.name.is_empty()).then(|| sorted_text(&pin.options.name)),
            Self::Created => Some(sorted_time(pin.timestamp).to_vec()),
            Self::Expires => expires(pin).then(|| sorted_time(pin.options.expire_at).to_vec()),
        }
    }

    /// Returns the sort key of `pin`, or `None` if the pin lacks the sorted field.
    pub fn place(self, pin: &Pin) -> Option<Vec<u8>> {
        self.value(pin).map(|value| place(value, &pin.cid))
    }
}

/// Builds a sort key from an encoded value, a zero byte and the CID in base32.
pub fn place(mut value: Vec<u8>, cid: &Cid) -> Vec<u8> {
    value.push(0);
    value.extend_from_slice(
        multibase::Base::Base32Upper
            .encode(cid.to_bytes())
            .as_bytes(),
    );
    value
}

/// Returns whether a CID starts with `text`, or matches an abbreviation such as `QmZULk…FLiXEN`.
pub fn cid_begins(cid: &Cid, text: &str) -> bool {
    let cid = cid.to_string();
    match text.split_once('…') {
        Some((start, end)) => cid.starts_with(start) && cid.ends_with(end),
        None => cid.starts_with(text),
    }
}

/// Returns whether the pin has an expiry time.
pub fn expires(pin: &Pin) -> bool {
    let at = pin.options.expire_at;
    !at.is_zero() && at != Time::from_unix(0, 0)
}

/// Encodes text for sorting: case-folded and truncated to the 255 bytes that the index stores.
pub fn sorted_text(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len().min(MAX_TEXT_BYTES));
    let mut letter_bytes = [0; 4];
    for letter in text.chars() {
        // A zero byte terminates the value in a sort key, so it must not occur in the text.
        let letter = if letter == '\0' {
            '\u{1}'
        } else {
            folded(letter)
        };

        bytes.extend_from_slice(letter.encode_utf8(&mut letter_bytes).as_bytes());
        if bytes.len() >= MAX_TEXT_BYTES {
            bytes.truncate(MAX_TEXT_BYTES);
            break;
        }
    }
    bytes
}

/// Returns whether a result of [`sorted_text`] may have been truncated.
pub const fn is_cut(sorted: &[u8]) -> bool {
    sorted.len() == MAX_TEXT_BYTES
}

/// Encodes a time for sorting, as big-endian Unix seconds.
pub fn sorted_time(time: Time) -> [u8; TIME_BYTES] {
    let seconds = if time.is_zero() {
        0
    } else {
        time.unix().clamp(0, (1 << (8 * TIME_BYTES)) - 1)
    };
    let [_, _, _, rest @ ..] = seconds.to_be_bytes();
    rest
}

/// Applies simple Unicode case folding to one character, like Go's `strings.EqualFold`.
pub fn folded(letter: char) -> char {
    fn single(mut letters: impl Iterator<Item = char>, otherwise: char) -> char {
        match (letters.next(), letters.next()) {
            (Some(letter), None) => letter,
            _ => otherwise,
        }
    }

    if letter.is_ascii() {
        return letter.to_ascii_lowercase();
    }
    // The dotless i must not fold to `i`, although its upper case is `I`.
    if letter == 'ı' {
        return letter;
    }

    let upper = single(letter.to_uppercase(), letter);
    single(upper.to_lowercase(), upper)
}

fn fold(text: &str) -> String {
    text.chars().map(folded).collect()
}

/// A pinset query: filters, sort order and page position. A pin must match all filters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinQuery {
    /// The pin types to include.
    pub types: PinTypes,
    /// The name to search for, compared according to `matching`. Empty matches any name.
    pub name: String,
    /// How `name` is compared with pin names.
    pub matching: NameMatch,
    /// Free-text search: a case-insensitive substring of the name or of a metadata key or value, or
    /// a prefix of the CID. A peer also searches the [file names](super::FileInfo). Empty matches
    /// any pin.
    pub text: String,
    /// Key-value pairs that the pin's metadata must contain.
    pub metadata: BTreeMap<String, String>,
    /// A peer that the pin must be allocated to. Pins that are replicated everywhere have no
    /// allocations and never match.
    pub peer: Option<PeerId>,
    /// Whether to include only pins that are replicated everywhere.
    pub is_everywhere: bool,
    /// Include only pins written at or after this time. The zero time means no bound.
    pub after: Time,
    /// Include only pins written before this time. The zero time means no bound.
    pub before: Time,
    /// The sort order. With `None`, the order depends on the filters; see [`PinQuery::order`].
    pub sort: Option<PinSort>,
    /// Whether to sort in descending order.
    pub is_descending: bool,
    /// Page size. With `None`, the REST API returns all matching pins.
    pub limit: Option<usize>,
    /// [`Page::next`] of the previous page, or empty for the first page.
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

/// One page of query results.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    /// The items of this page. There may be fewer than the limit.
    pub items: Vec<T>,
    /// Cursor of the next page. If it is set, more items may follow, even if this page is short or
    /// empty.
    pub next: Option<String>,
}

/// An invalid parameter of a [`PinQuery`] or a [`FileQuery`](super::FileQuery).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    #[error("the parameters of the query are not UTF-8")]
    NotUtf8,
    #[error("the parameter file_name is not UTF-8")]
    FileNameNotUtf8,
    #[error("invalid {key} {}: it must {rule}", quote(.value))]
    Invalid {
        key: &'static str,
        value: String,
        rule: String,
    },
    #[error("invalid peer {}: {}", quote(&excerpt(.0)), .1)]
    Peer(String, PeerIdError),
    #[error("invalid cursor {}: it does not belong to this query", quote(.0))]
    ForeignCursor(String),
}

impl QueryError {
    /// Creates the error for a value that breaks `rule`, which completes the words "it must".
    pub(super) fn invalid(key: &'static str, value: &str, rule: impl Into<String>) -> Self {
        Self::Invalid {
            key,
            value: value.to_owned(),
            rule: rule.into(),
        }
    }
}

impl PinQuery {
    /// Parses query parameters. Returns `None` if none of them belongs to a pinset query.
    pub fn from_query(query: &Query) -> Result<Option<Self>, QueryError> {
        Self::parse(query, &[])
    }

    /// Like [`Self::from_query`]. The error for an unknown order also offers `further_orders`,
    /// which the caller handles itself.
    pub(super) fn parse(
        query: &Query,
        further_orders: &[&str],
    ) -> Result<Option<Self>, QueryError> {
        let is_query_key = |key: &str| KEYS.contains(&key) || key.starts_with(META);
        // Empty parameters are ignored, except for `meta-*`, which can search for an empty value.
        let is_set = |key: &str, value: &str| {
            is_query_key(key) && (!value.is_empty() || key.starts_with(META))
        };
        if !query.iter().any(|(key, value)| is_set(key, value)) {
            return Ok(None);
        }
        if query.is_altered(is_query_key) {
            return Err(QueryError::NotUtf8);
        }

        let matching = parse_match(query.get("match"))?;
        let sort = parse_sort(query.get("sort"), further_orders)?;
        let peer = parse_peer(query.get("peer"))?;
        let is_everywhere = parse_everywhere(query.get("everywhere"))?;
        let limit = parse_limit(query.get("limit"))?;
        let after = parse_time("after", query.get("after"))?;
        let before = parse_time("before", query.get("before"))?;
        let metadata = query.iter().filter_map(|(key, value)| {
            key.strip_prefix(META)
                .map(|key| (key.to_owned(), value.to_owned()))
        });

        let parsed = Self {
            // The pin type filter is parsed here because the cursor's checksum covers it. On
            // `GET /pins`, `filter` names statuses instead of types, which selects all types.
            types: PinTypes::parse(query.get("filter")).unwrap_or(PinTypes::ALL),
            name: query.get("name").to_owned(),
            matching,
            text: query.get("text").to_owned(),
            metadata: metadata.collect(),
            peer,
            is_everywhere,
            after,
            before,
            sort,
            is_descending: query.get("sort").starts_with('-'),
            limit,
            cursor: query.get("cursor").to_owned(),
        };

        // This rejects a cursor of another query.
        parsed.position()?;
        Ok(Some(parsed))
    }

    /// Encodes the query for [`PinQuery::from_query`]. `types` is not included.
    pub fn to_query(&self) -> Query {
        let mut query = Query::default();
        if !self.name.is_empty() {
            query.set("name", &self.name);
        }
        if self.matching != NameMatch::Exact {
            query.set("match", self.matching.name());
        }
        if !self.text.is_empty() {
            query.set("text", &self.text);
        }

        if let Some(peer) = self.peer {
            query.set("peer", peer.to_string());
        }
        if self.is_everywhere {
            query.set("everywhere", "true");
        }
        for (key, time) in [("after", self.after), ("before", self.before)] {
            if !time.is_zero() {
                query.set(key, time.to_string());
            }
        }

        if let Some(sort) = self.sort {
            let sign = if self.is_descending { "-" } else { "" };
            query.set("sort", format!("{sign}{}", sort.name()));
        }
        if let Some(limit) = self.limit {
            query.set("limit", limit.to_string());
        }
        if !self.cursor.is_empty() {
            query.set("cursor", &self.cursor);
        }

        for (key, value) in &self.metadata {
            query.set(format!("{META}{key}"), value);
        }
        query
    }

    /// Returns the effective sort order: `sort` if set, otherwise the order of the index that
    /// serves the filters.
    pub fn order(&self) -> PinSort {
        let has_time_bound = !self.after.is_zero() || !self.before.is_zero();
        match self.sort {
            Some(sort) => sort,
            // An exact-value filter is served by an index in which entries with the same value are
            // ordered by CID.
            None if self.finds_by_value() => PinSort::Cid,
            None if !self.name.is_empty() => PinSort::Name,
            None if has_time_bound => PinSort::Created,
            None => PinSort::Cid,
        }
    }

    /// Returns whether a filter selects by one exact value: a full name, a peer, "everywhere" or a
    /// metadata pair.
    pub fn finds_by_value(&self) -> bool {
        let has_name = !self.name.is_empty() && !self.matching.is_partial();
        let has_peer = self.peer.is_some() || self.is_everywhere;
        has_name || has_peer || !self.metadata.is_empty()
    }

    /// Returns whether `pin` matches all filters.
    pub fn matches(&self, pin: &Pin) -> bool {
        self.matches_without_text(pin)
            && self.has_text(
                Some(&pin.cid),
                &pin.options.name,
                pin.options.metadata.as_ref(),
            )
    }

    pub(super) fn matches_without_text(&self, pin: &Pin) -> bool {
        let options = &pin.options;
        self.types.matches(pin.pin_type)
            && self.holds(
                &options.name,
                options.metadata.as_ref(),
                pin.allocations.as_deref(),
                pin.timestamp,
            )
    }

    /// Returns whether a pin status matches all filters except `types`, which a status does not
    /// include.
    pub fn matches_info(&self, info: &GlobalPinInfo) -> bool {
        self.has_text(info.cid.as_ref(), &info.name, info.metadata.as_ref())
            && self.holds(
                &info.name,
                info.metadata.as_ref(),
                info.allocations.as_deref(),
                info.created,
            )
    }

    /// Returns whether `text` contains `part`, ignoring case.
    pub fn has_part(text: &str, part: &str) -> bool {
        NameMatch::Ipartial.holds(text, part)
    }

    fn has_text(
        &self,
        cid: Option<&Cid>,
        name: &str,
        metadata: Option<&BTreeMap<String, String>>,
    ) -> bool {
        let has = |text: &str| Self::has_part(text, &self.text);
        if self.text.is_empty() || has(name) {
            return true;
        }

        let is_in_metadata = metadata
            .into_iter()
            .flatten()
            .any(|(key, value)| (has(key) || has(value)) && !super::is_reserved(key, value));
        is_in_metadata || cid.is_some_and(|cid| cid_begins(cid, &self.text))
    }

    /// Returns whether a pin with these fields matches the filters other than `types` and `text`.
    fn holds(
        &self,
        name: &str,
        metadata: Option<&BTreeMap<String, String>>,
        allocations: Option<&[PeerId]>,
        written_at: Time,
    ) -> bool {
        let is_too_early = !self.after.is_zero() && written_at < self.after;
        let is_too_late = !self.before.is_zero() && written_at >= self.before;
        if is_too_early || is_too_late {
            return false;
        }

        let allocations = allocations.unwrap_or_default();
        if self.peer.is_some_and(|peer| !allocations.contains(&peer)) {
            return false;
        }
        if self.is_everywhere && !allocations.is_empty() {
            return false;
        }

        if !self.name.is_empty() && !self.matching.holds(name, &self.name) {
            return false;
        }
        self.metadata
            .iter()
            .all(|(key, wanted)| metadata.and_then(|pairs| pairs.get(key)) == Some(wanted))
    }

    /// Returns the cursor for the page that starts after the sort key `place`.
    pub fn cursor_at(&self, place: &[u8]) -> String {
        let mut bytes = self.checksum(place).to_vec();
        bytes.extend_from_slice(place);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Returns the sort key in the cursor, or `None` if the cursor is empty. Fails if it belongs to
    /// another query.
    pub fn position(&self) -> Result<Option<Vec<u8>>, QueryError> {
        if self.cursor.is_empty() {
            return Ok(None);
        }

        let bytes = URL_SAFE_NO_PAD.decode(&self.cursor).unwrap_or_default();
        match bytes.split_first_chunk::<CHECKSUM_BYTES>() {
            Some((checksum, place)) if *checksum == self.checksum(place) => {
                Ok(Some(place.to_vec()))
            }
            _ => Err(QueryError::ForeignCursor(self.cursor.clone())),
        }
    }

    fn checksum(&self, place: &[u8]) -> [u8; CHECKSUM_BYTES] {
        // The page size may change between pages without invalidating the cursor.
        let query = Self {
            limit: None,
            cursor: String::new(),
            ..self.clone()
        };
        let text = format!("{} {}", query.types, query.to_query().encode());
        let hash = Sha256::new()
            .chain_update(text)
            .chain_update([0])
            .chain_update(place)
            .finalize();

        let mut checksum = [0; CHECKSUM_BYTES];
        checksum.copy_from_slice(&hash[..CHECKSUM_BYTES]);
        checksum
    }
}

fn parse_match(text: &str) -> Result<NameMatch, QueryError> {
    if text.is_empty() {
        return Ok(NameMatch::Exact);
    }

    if let Some((matching, _)) = NameMatch::NAMES.into_iter().find(|(_, name)| *name == text) {
        return Ok(matching);
    }

    let known = NameMatch::NAMES.map(|(_, name)| name).join(", ");
    Err(QueryError::invalid(
        "match",
        text,
        format!("be one of {known}"),
    ))
}

/// Parses the field of the parameter `sort`, and ignores its sign. The error also offers
/// `further_orders`.
fn parse_sort(text: &str, further_orders: &[&str]) -> Result<Option<PinSort>, QueryError> {
    if text.is_empty() {
        return Ok(None);
    }

    let field = text.strip_prefix('-').unwrap_or(text);
    if let Some((sort, _)) = PinSort::NAMES.into_iter().find(|(_, name)| *name == field) {
        return Ok(Some(sort));
    }

    let mut known: Vec<&str> = PinSort::NAMES.map(|(_, name)| name).to_vec();
    known.extend_from_slice(further_orders);
    let rule = format!("be one of {}, with an optional leading -", known.join(", "));
    Err(QueryError::invalid("sort", text, rule))
}

fn parse_peer(text: &str) -> Result<Option<PeerId>, QueryError> {
    if text.is_empty() {
        return Ok(None);
    }

    parse_peer_id(text)
        .map(Some)
        .map_err(|cause| QueryError::Peer(text.to_owned(), cause))
}

fn parse_everywhere(text: &str) -> Result<bool, QueryError> {
    match text {
        "" | "false" => Ok(false),
        "true" => Ok(true),
        _ => Err(QueryError::invalid("everywhere", text, "be true or false")),
    }
}

fn parse_limit(text: &str) -> Result<Option<usize>, QueryError> {
    if text.is_empty() {
        return Ok(None);
    }

    match text.parse::<usize>() {
        Ok(limit @ 1..=MAX_PAGE_PINS) => Ok(Some(limit)),
        _ => {
            let rule = format!("be a number from 1 to {MAX_PAGE_PINS}");
            Err(QueryError::invalid("limit", text, rule))
        }
    }
}

/// Parses the value of the parameter `key` as a time. A plain date means midnight UTC at the start
/// of that day, and an empty value gives the zero time.
fn parse_time(key: &'static str, text: &str) -> Result<Time, QueryError> {
    if text.is_empty() {
        return Ok(Time::ZERO);
    }

    let rule = "have the form 2026-01-31 or 2026-01-31T10:00:00Z";
    Time::parse_rfc3339(&format!("{text}T00:00:00Z"))
        .or_else(|_| Time::parse_rfc3339(text))
        .map_err(|_| QueryError::invalid(key, text, rule))
}

/// Selects one page of a query's results from unordered pins, holding only that page in memory.
pub struct Shortlist<'q> {
    query: &'q PinQuery,
    order: PinSort,
    start_after: Option<Vec<u8>>,
    found: FirstPage<Vec<u8>, Pin>,
}

impl<'q> Shortlist<'q> {
    /// Creates an empty selection. Fails if the query's cursor is invalid.
    pub fn new(query: &'q PinQuery) -> Result<Self, QueryError> {
        let limit = query.limit.unwrap_or(MAX_PAGE_PINS);
        Ok(Self {
            query,
            order: query.order(),
            start_after: query.position()?,
            found: FirstPage::new(limit, query.is_descending),
        })
    }

    /// Adds `pin` to the page if it matches the query, sorts after the cursor and is among the
    /// first such pins seen so far that fit into a page.
    pub fn push(&mut self, pin: Pin) {
        if self.query.matches(&pin) {
            self.push_matching(pin);
        }
    }

    /// Like [`Shortlist::push`], for a pin that is known to match.
    pub fn push_matching(&mut self, pin: Pin) {
        let Some(place) = self.order.place(&pin) else {
            return;
        };

        let is_after_cursor = match &self.start_after {
            Some(cursor) if self.query.is_descending => place < *cursor,
            Some(cursor) => place > *cursor,
            None => true,
        };
        if !is_after_cursor {
            return;
        }

        let n_excess_bytes = pin.excess_bytes();
        self.found.push(place, pin, n_excess_bytes);
    }

    /// Returns the selected page.
    pub fn finish(self) -> Page<Pin> {
        let has_more = self.found.has_more();
        let found = self.found.into_sorted();

        let next = match found.last() {
            Some((place, _)) if has_more => Some(self.query.cursor_at(place)),
            _ => None,
        };
        Page {
            items: found.into_iter().map(|(_, pin)| pin).collect(),
            next,
        }
    }
}

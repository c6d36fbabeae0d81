//! Request and response types of the Pinning Service API.
//!
//! Request bodies are parsed like Go's JSON decoder parses them: only the first value is read,
//! field names are case-insensitive, the last duplicate wins, unknown fields are ignored, and error
//! messages match Go's.

use std::collections::BTreeMap;
use std::fmt::Display;

use cluster_api::Error;
use cluster_types::go::query::Query;
use cluster_types::go::quote::quote;
use cluster_types::go::syntax::{Json, JsonError, Kind, parse, parse_first};
use cluster_types::go::time::{Duration, Time};
use cluster_types::internal::{as_text, folded};
use cluster_types::{
    Cid, CidError, Multiaddr, MultiaddrError, NameMatch, PinQuery, parse_cid, parse_multiaddr,
};
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};

/// Maximum length in bytes of a pin name in a query, or of the raw JSON string (without quotes) in
/// a body.
const MAX_NAME_BYTES: usize = 255;

/// The query parameters of `GET /pins`.
const LIST_PARAMETERS: [&str; 8] = [
    "cid", "name", "match", "status", "before", "after", "limit", "meta",
];

/// Page size if the request has no `limit`.
const DEFAULT_LIMIT: u64 = 10;

/// The `Pin` object of the Pinning Service API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Pin {
    /// The pinned content. `None` only if a request omitted it.
    #[serde(with = "as_text")]
    pub(super) cid: Option<Cid>,
    /// Free-form name of the pin. Omitted from JSON if empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    /// Addresses of peers that provide the content. Omitted from JSON if empty.
    #[serde(with = "as_text", skip_serializing_if = "Vec::is_empty")]
    pub(super) origins: Vec<Multiaddr>,
    /// Free-form metadata. Omitted from JSON if empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) meta: BTreeMap<String, String>,
}

/// A Pinning Service pin status. It is a bit set, so that it can also serve as a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Status(u8);

impl Status {
    pub(super) const QUEUED: Self = Self(1);
    pub(super) const PINNED: Self = Self(2);
    pub(super) const PINNING: Self = Self(4);
    pub(super) const FAILED: Self = Self(8);
    /// The filter that matches every status.
    pub(super) const ANY: Self = Self(15);

    const NAMES: [(Self, &str); 4] = [
        (Self::QUEUED, "queued"),
        (Self::PINNED, "pinned"),
        (Self::PINNING, "pinning"),
        (Self::FAILED, "failed"),
    ];

    /// Returns whether this filter matches `status`.
    pub(super) const fn contains(self, status: Self) -> bool {
        self.0 & status.0 != 0
    }

    /// Parses a comma-separated filter, ignoring spaces and unknown names. Returns `None` if no
    /// name is known.
    fn parse_filter(text: &str) -> Option<Self> {
        let text = text.replace(' ', "");
        let known = text
            .split(',')
            .filter_map(|word| Self::NAMES.iter().find(|(_, name)| *name == word));
        let union = known.fold(0, |union, (status, _)| union | status.0);
        (union != 0).then_some(Self(union))
    }
}

/// The `PinStatus` object of the Pinning Service API.
#[derive(Debug, Clone, Serialize)]
pub(super) struct PinStatus {
    /// The request ID, which is always the pin's CID.
    #[serde(rename = "requestid", with = "as_text")]
    pub(super) request_id: Cid,
    pub(super) status: Status,
    pub(super) created: Time,
    pub(super) pin: Pin,
    /// Addresses of the IPFS daemons that hold the pin or are going to fetch it.
    #[serde(with = "as_text")]
    pub(super) delegates: Vec<Multiaddr>,
    /// Why the pin has failed, or empty.
    #[serde(rename = "info", serialize_with = "write_info")]
    pub(super) details: String,
}

impl PinStatus {
    /// Sets the delegates if there are none.
    pub(super) fn default_delegates(&mut self, delegates: &[Multiaddr]) {
        if self.delegates.is_empty() {
            self.delegates = delegates.to_vec();
        }
    }
}

/// One page of the response to `GET /pins`.
#[derive(Debug, Serialize)]
pub(super) struct PinList {
    /// Total number of matching pins, regardless of the limit.
    pub(super) count: u64,
    pub(super) results: Vec<PinStatus>,
}

/// How the `name` filter is compared with pin names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Matching {
    Exact,
    /// Case-insensitive equality.
    Iexact,
    Partial,
    /// Case-insensitive substring match.
    Ipartial,
}

/// The filters of a list request that stay the same from page to page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Filters {
    name: String,
    matching: Matching,
    pub(super) status: Status,
    meta: BTreeMap<String, String>,
    /// Exclusive lower bound on the creation time. The zero time means no bound.
    pub(super) after: Time,
    /// The party whose view of the pins is listed.
    pub(super) party: Option<cluster_types::Party>,
}

/// The query parameters of `GET /pins`.
#[derive(Debug, Clone)]
pub(super) struct ListOptions {
    /// If not empty, only these CIDs are listed.
    pub(super) cids: Vec<Cid>,
    pub(super) filters: Filters,
    /// Upper bound on the creation time. The zero time means no bound.
    pub(super) before: Time,
    pub(super) limit: u64,
}

impl ListOptions {
    /// Parses the query parameters in the same order as Go, so that the same error is reported
    /// first.
    pub(super) fn from_query(query: &Query) -> Result<Self, Error> {
        let cids = match query.get("cid") {
            "" => Vec::new(),
            list => parse_cids(list)?,
        };

        let name = query.get("name");
        if name.len() > MAX_NAME_BYTES {
            return Err(Error::bad_request(
                "error in 'name' query param: longer than 255 chars",
            ));
        }
        let matching = match query.get("match") {
            "iexact" => Matching::Iexact,
            "partial" => Matching::Partial,
            "ipartial" => Matching::Ipartial,
            _ => Matching::Exact,
        };

        let status = match query.get("status") {
            "" => Status::ANY,
            list => Status::parse_filter(list).ok_or_else(|| {
                Error::bad_request("error decoding 'status' query param: no valid filter")
            })?,
        };

        let invalid = |action: &str, key: &str, cause: &dyn Display| {
            let text = query.get(key);
            Error::bad_request(format!(
                "error {action} '{key}' query param: {text}: {cause}"
            ))
        };
        let time = |key: &str| match query.get(key) {
            "" => Ok(Time::ZERO),
            text => Time::parse_rfc3339(text).map_err(|cause| invalid("decoding", key, &cause)),
        };
        let before = time("before")?;
        let after = time("after")?;

        let limit = match query.get("limit") {
            "" => DEFAULT_LIMIT,
            text => parse_uint(text).map_err(|cause| invalid("parsing", "limit", &cause))?,
        };
        let meta = match query.get("meta") {
            "" => BTreeMap::new(),
            text => {
                read_meta_filter(text).map_err(|cause| invalid("unmarshalling", "meta", &cause))?
            }
        };

        let filters = Filters {
            name: name.to_owned(),
            matching,
            status,
            meta,
            after,
            party: None,
        };
        Ok(Self {
            cids,
            filters,
            before,
            limit,
        })
    }
}

/// Refuses a list parameter that [`Query::parse`] drops. The list would otherwise have pins that
/// the client has not asked for, and that it may go on to remove.
pub(super) fn check_escapes(raw_query: &str) -> Result<(), Error> {
    for (key, value) in raw_query.split('&').filter_map(|pair| pair.split_once('=')) {
        if LIST_PARAMETERS.contains(&key) && !Query::parse(&format!("{key}={value}")).contains(key)
        {
            return Err(Error::bad_request(format!(
                "error decoding '{key}' query param: {}: write % as %25, and ; as %3B",
                cluster_types::excerpt(value)
            )));
        }
    }
    Ok(())
}

/// Parses the `cid` parameter, which is a comma-separated list.
fn parse_cids(list: &str) -> Result<Vec<Cid>, Error> {
    let mut cids = Vec::new();
    for text in list.split(',') {
        let cid = parse_cid(text).map_err(|error| {
            let shown = cluster_types::excerpt(text);
            Error::bad_request(format!("error decoding cid {shown}: {error}"))
        })?;
        cids.push(cid);
    }
    Ok(cids)
}

impl Filters {
    /// Returns whether there is a filter on the name or the metadata.
    pub(super) fn reads_options(&self) -> bool {
        !self.name.is_empty() || !self.meta.is_empty()
    }

    /// Returns whether a pin matches the name and metadata filters. A missing metadata key equals
    /// an empty value.
    pub(super) fn match_pin(&self, name: &str, meta: Option<&BTreeMap<String, String>>) -> bool {
        let value = |key: &String| {
            meta.and_then(|meta| meta.get(key))
                .map_or("", String::as_str)
        };
        self.match_name(name) && self.meta.iter().all(|(key, wanted)| value(key) == wanted)
    }

    /// Returns an index query for a superset of the matching pins, or `None` if no filter can use
    /// the index. `before` is the list request's upper time bound.
    pub(super) fn to_query(&self, before: Time) -> Option<PinQuery> {
        let (name, matching) = match self.matching {
            Matching::Exact => (self.name.clone(), NameMatch::Exact),
            Matching::Iexact => (self.name.clone(), NameMatch::Iexact),
            Matching::Partial => (self.name.clone(), NameMatch::Partial),
            Matching::Ipartial => (without_i(&self.name), NameMatch::Ipartial),
        };

        // The pin index stores whole seconds, while the API's `created` times have a fraction, so
        // the time range is widened to whole seconds.
        let after = self.after.truncate_to_secs();
        let before = if before.is_zero() {
            before
        } else {
            before.truncate_to_secs().add(Duration::from_secs(1))
        };

        // Metadata filters with an empty value are left out of the index query. They also match
        // pins without that key, which the index would not find.
        let metadata = self
            .meta
            .clone()
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .collect();

        let query = PinQuery {
            name,
            matching,
            metadata,
            after,
            before,
            ..PinQuery::default()
        };
        let has_time_bound = !after.is_zero() || !before.is_zero();
        let has_any = !query.name.is_empty() || query.finds_by_value() || has_time_bound;
        has_any.then_some(query)
    }

    fn match_name(&self, name: &str) -> bool {
        if self.name.is_empty() {
            return true;
        }

        match self.matching {
            Matching::Exact => name == self.name,
            Matching::Iexact => name.chars().map(folded).eq(self.name.chars().map(folded)),
            Matching::Partial => name.contains(&self.name),
            Matching::Ipartial => to_lower(name).contains(&to_lower(&self.name)),
        }
    }
}

/// Lowercases `text` and returns its longest substring without an `i`, for use as an index search
/// term. The letter is avoided because [`to_lower`] maps U+0130 (dotted capital I) to `i`, but the
/// pin index does not.
fn without_i(text: &str) -> String {
    let lower = to_lower(text);
    lower
        .split('i')
        .max_by_key(|part| part.len())
        .unwrap_or_default()
        .to_owned()
}

/// Lowercases each character separately, like Go's `strings.ToLower`.
fn to_lower(text: &str) -> String {
    text.chars()
        .filter_map(|letter| letter.to_lowercase().next())
        .collect()
}

/// Why a parameter or a request body cannot be decoded, in the words of Go's libraries.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("strconv.ParseUint: parsing {}: {}", quote(.0), .1)]
    Number(String, &'static str),
    #[error(transparent)]
    Json(#[from] JsonError),
    #[error("json: cannot unmarshal {found} into Go value of type {wanted}")]
    Value {
        found: &'static str,
        wanted: &'static str,
    },
    #[error("json: cannot unmarshal {found} into Go struct field Pin.{field} of type {wanted}")]
    Field {
        found: &'static str,
        field: &'static str,
        wanted: &'static str,
    },
    #[error(transparent)]
    Cid(CidError),
    #[error(transparent)]
    Origin(MultiaddrError),
    #[error("pin name is over 255 chars")]
    LongName,
}

fn wrong_value(kind: &Kind<'_>, wanted: &'static str) -> DecodeError {
    let found = kind.go_type_name();
    DecodeError::Value { found, wanted }
}

/// Parses a decimal number like Go's `strconv.ParseUint`.
fn parse_uint(text: &str) -> Result<u64, DecodeError> {
    let failed = |what| DecodeError::Number(text.to_owned(), what);
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(failed("invalid syntax"));
    }

    text.parse().map_err(|_| failed("value out of range"))
}

/// Parses the `meta` parameter, which is a JSON object of strings or `null`.
fn read_meta_filter(text: &str) -> Result<BTreeMap<String, String>, DecodeError> {
    let entries = match parse(text).map_err(|cause| cause.reason)?.kind {
        Kind::Null => Vec::new(),
        Kind::Object(entries) => entries,
        other => return Err(wrong_value(&other, "map[string]string")),
    };

    let mut meta = BTreeMap::new();
    for (key, value) in entries {
        let value = match value.kind {
            Kind::String(value) => value,
            Kind::Null => String::new(),
            other => return Err(wrong_value(&other, "string")),
        };
        meta.insert(key, value);
    }
    Ok(meta)
}

/// An error in one field of a request body. `Value` aborts parsing. `Type` is a type mismatch,
/// which is reported only if no `Value` error follows.
enum FieldError {
    Value(DecodeError),
    Type(DecodeError),
}

impl Pin {
    /// Parses a request body, with the same error precedence and messages as Go's decoder.
    pub(super) fn from_body(text: &str) -> Result<Self, DecodeError> {
        let entries = match parse_first(text)?.kind {
            Kind::Null => Vec::new(),
            Kind::Object(entries) => entries,
            other => return Err(wrong_value(&other, "pinsvc.Pin")),
        };

        let mut pin = Self {
            cid: None,
            name: String::new(),
            origins: Vec::new(),
            meta: BTreeMap::new(),
        };
        let mut first_mismatch = None;
        for (key, value) in entries {
            match pin.read_field(&key, value) {
                Ok(()) => {}
                Err(FieldError::Value(error)) => return Err(error),
                Err(FieldError::Type(error)) => {
                    first_mismatch.get_or_insert(error);
                }
            }
        }

        match first_mismatch {
            Some(error) => Err(error),
            None => Ok(pin),
        }
    }

    fn read_field(&mut self, key: &str, value: Json<'_>) -> Result<(), FieldError> {
        if key.eq_ignore_ascii_case("cid") {
            self.cid = match value.kind {
                Kind::Null => None,
                Kind::String(text) => Some(
                    parse_cid(&text).map_err(|cause| FieldError::Value(DecodeError::Cid(cause)))?,
                ),
                other => return Err(FieldError::Value(mismatch(&other, "cid", "string"))),
            };
        } else if key.eq_ignore_ascii_case("name") {
            if value.raw.len() > MAX_NAME_BYTES + 2 {
                return Err(FieldError::Value(DecodeError::LongName));
            }
            self.name = match value.kind {
                Kind::Null => String::new(),
                Kind::String(text) => text,
                other => return Err(FieldError::Value(mismatch(&other, "name", "string"))),
            };
        } else if key.eq_ignore_ascii_case("origins") {
            self.origins = match value.kind {
                Kind::Null => Vec::new(),
                Kind::Array(items) => items
                    .into_iter()
                    .map(read_origin)
                    .collect::<Result<_, _>>()?,
                other => {
                    let error = mismatch(&other, "origins", "[]api.Multiaddr");
                    return Err(FieldError::Type(error));
                }
            };
        } else if key.eq_ignore_ascii_case("meta") {
            match value.kind {
                Kind::Null => self.meta.clear(),
                Kind::Object(entries) => return self.read_meta(entries),
                other => {
                    let error = mismatch(&other, "meta", "map[string]string");
                    return Err(FieldError::Type(error));
                }
            }
        }

        Ok(())
    }

    fn read_meta(&mut self, entries: Vec<(String, Json<'_>)>) -> Result<(), FieldError> {
        let mut failure = None;
        for (key, value) in entries {
            match value.kind {
                Kind::String(value) => drop(self.meta.insert(key, value)),
                Kind::Null => drop(self.meta.insert(key, String::new())),
                other => drop(failure.get_or_insert_with(|| mismatch(&other, "meta", "string"))),
            }
        }

        failure.map_or(Ok(()), |error| Err(FieldError::Type(error)))
    }
}

fn read_origin(value: Json<'_>) -> Result<Multiaddr, FieldError> {
    let text = match value.kind {
        Kind::String(text) => text,
        Kind::Null => String::new(),
        other => return Err(FieldError::Value(mismatch(&other, "origins", "string"))),
    };
    parse_multiaddr(&text).map_err(|cause| FieldError::Value(DecodeError::Origin(cause)))
}

fn mismatch(kind: &Kind<'_>, field: &'static str, wanted: &'static str) -> DecodeError {
    let found = kind.go_type_name();
    DecodeError::Field {
        found,
        field,
        wanted,
    }
}

impl Serialize for Status {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let name = Self::NAMES
            .iter()
            .find(|(status, _)| status == self)
            .map_or("undefined", |(_, name)| name);
        serializer.serialize_str(name)
    }
}

/// Writes the `info` object of a pin status. Go: `apiInfo` in `pinsvcapi.go`.
fn write_info<S: Serializer>(details: &str, serializer: S) -> Result<S::Ok, S::Error> {
    let mut out = serializer.serialize_map(None)?;
    out.serialize_entry("source", "IPFS cluster API")?;
    if !details.is_empty() {
        out.serialize_entry("status_details", details)?;
    }
    out.serialize_entry("warning1", "CID used for requestID. Conflicts possible")?;
    out.serialize_entry("warning2", "experimental")?;
    out.end()
}

#[cfg(test)]
mod tests;

//! Labels the CIDs in JSON of any schema: one document, or one after another.

mod layout;

use std::borrow::Cow;

use serde_json::{Map, Value};

use self::layout::{Layout, has_cid, has_own_cid, is_list, scalars};
use super::field::{MIN_UNIX_TIME, join};
use super::labels::{
    CID_HEADINGS, Fault, Labels, Mention, NAME_HEADINGS, PEER_ID, REQUEST_ID, heading,
    may_be_peer_ids, names_peers,
};
use super::listing::Listing;
use super::pages::Pages;
use super::state::{self, Exclusion, State};
use super::{scan, sign};

/// What the enclosing objects say about a value.
#[derive(Clone, Default)]
struct Record {
    mention: Mention,
    has_subject: bool,
    /// Whether the value is in the `peer_map` of a cluster's status, in which `ipfs` is the ID of a
    /// daemon.
    is_in_peer_map: bool,
}

/// Returns whether the first CID of a text is in JSON. An error page may precede the list, and
/// need not have its format.
pub(super) fn is_json(text: &str) -> bool {
    let text = text.trim_start();
    let first = scan::tokens(text).find(|token| token.cid.is_some());
    let before = first.map_or(text, |token| token.before);
    let is_quoted = before
        .rsplit('\n')
        .next()
        .is_some_and(|line| line.contains('"'));

    // JSON after a delimiter is a cell of a table, or a part of a line in a log.
    let is_document = |at: usize| {
        !before[..at].ends_with([' ', '\t', ',', ';', '|', '"', '\'', '=', ':', '(', '['])
    };
    is_quoted && starts(before).any(is_document)
}

/// Returns the positions at which a text looks like the start of a JSON object or array.
fn starts(text: &str) -> impl Iterator<Item = usize> {
    text.match_indices(['{', '[']).filter_map(|(at, bracket)| {
        let next = text[at + 1..].trim_start().chars().next()?;
        let is_start = matches!(
            (bracket, next),
            ("{", '"' | '}') | ("[", '{' | '"' | '[' | ']')
        );
        is_start.then_some(at)
    })
}

/// Labels the CIDs of a text, and returns its pages unless it is damaged. Records whose CID is
/// invalid are rejected in `listing`.
pub(super) fn read(text: &str, labels: &mut Labels, listing: &mut Listing) -> Option<Pages> {
    let comments = text.lines().filter(|line| line.starts_with('#'));
    let mut layout = Layout::default();
    let text = without_comments(text);

    // The parser limits the depth, and so the recursion of `visit`.
    let mut documents = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
    while let Some(document) = documents.next() {
        match document {
            Ok(value) => {
                layout.add_document(&value);
                visit(&value, "", &Record::default(), labels, listing);
            }
            Err(cause) => {
                labels
                    .bad_lines
                    .insert(cause.line().max(1), Fault::DamagedJson(cause));
                salvage(text.get(documents.byte_offset()..)?, labels, listing);
                return None;
            }
        }
    }

    let mut pages = layout.into_pages();
    pages.describe(comments.flat_map(sign::in_remark).collect());
    Some(pages)
}

/// Empties the lines that begin with `#`.
fn without_comments(text: &str) -> Cow<'_, str> {
    if !text.lines().any(|line| line.starts_with('#')) {
        return text.into();
    }
    let lines = text
        .lines()
        .map(|line| if line.starts_with('#') { "" } else { line });
    lines.collect::<Vec<_>>().join("\n").into()
}

/// Labels the intact parts of damaged JSON, so that the removed records in them are not pinned.
fn salvage(text: &str, labels: &mut Labels, listing: &mut Listing) {
    let mut end = 0;
    for at in starts(text) {
        let mut values = serde_json::Deserializer::from_str(&text[at..]).into_iter::<Value>();
        if at >= end
            && let Some(Ok(value)) = values.next()
        {
            visit(&value, "", &Record::default(), labels, listing);
            end = at + values.byte_offset();
        }
    }
}

/// Returns the first text under one of the headings.
fn field<'a>(object: &'a Map<String, Value>, headings: &[&str]) -> Option<&'a str> {
    let text = |value: &'a Value| {
        value
            .get("/")
            .unwrap_or(value)
            .as_str()
            .filter(|text| !text.is_empty())
    };

    let ranked = object.iter().filter_map(|(key, value)| {
        let text = text(value)?;
        let key = heading(key);
        Some((headings.iter().position(|wanted| *wanted == key)?, text))
    });
    ranked.min().map(|(_, text)| text)
}

fn has_subject(object: &Map<String, Value>) -> bool {
    field(object, &CID_HEADINGS).is_some_and(|text| scan::cids(text).next().is_some())
}

/// Returns the record that an object describes.
fn describe(object: &Map<String, Value>, outer: &Record, labels: &mut Labels) -> Record {
    let mut record = outer.clone();
    if has_subject(object) {
        record.has_subject = true;
        record.mention.name.clear();
    }

    let mut nested = ["metadata", "pinataMetadata", "meta"].into_iter();
    let name = field(object, &NAME_HEADINGS)
        .or_else(|| nested.find_map(|key| field(object.get(key)?.as_object()?, &NAME_HEADINGS)));
    if let Some(name) = name {
        name.clone_into(&mut record.mention.name);
    }

    // In other schemas, the type "direct" does not mean that only the root block is wanted.
    let is_kubo_pin = object
        .keys()
        .all(|key| matches!(heading(key).as_str(), "cid" | "name" | "type"));
    if is_kubo_pin && let Some(kind) = field(object, &["type"]) {
        let has_kubo_keys = object
            .keys()
            .all(|key| matches!(key.as_str(), "Cid" | "Name" | "Type"));
        labels.read_type(kind, has_kubo_keys);
        kind.clone_into(&mut record.mention.kind);
    }

    let state = read_state(object, &outer.mention.field, labels);
    if state.outweighs(&outer.mention.state) {
        record.mention.state = state;
        record.mention.state_at.clone_from(&outer.mention.field);
    }
    record
}

/// Returns what the object at `path` says about the CIDs in it.
fn read_state(object: &Map<String, Value>, path: &str, labels: &mut Labels) -> State {
    let mut fields = scalars(object);
    // Beside a list, `"deleted": 1` counts records.
    if object.values().any(is_list) && !has_subject(object) {
        fields.retain(|field| field.number().is_none_or(|n| n >= MIN_UNIX_TIME));
    }

    // In the Pinning Service API, the status stands beside the pin.
    let is_request = object.get("pin").is_some_and(Value::is_object) && !has_subject(object);
    match labels.read_state(path, &fields) {
        State::Status(status) if is_request => State::of_status(status, true),
        state => state,
    }
}

/// `key` is the heading under which `value` stands.
fn visit(value: &Value, key: &str, record: &Record, labels: &mut Labels, listing: &mut Listing) {
    let is_about_peers = names_peers(key) || record.is_in_peer_map && key == "ipfs";
    match value {
        Value::String(text) if is_about_peers && may_be_peer_ids(text) => {
            labels.excuse(&record.mention.field, text, PEER_ID);
        }
        Value::String(text) => {
            for cid in scan::cids(text) {
                let mention = Mention {
                    is_companion: record.has_subject && !CID_HEADINGS.contains(&key),
                    ..record.mention.clone()
                };
                labels.mention(cid, &mention);
            }

            // The scan reports damaged CIDs.
            if scan::tokens(text).next().is_none() {
                reject_if_cid_is_due(text, key, record, listing);
            }
        }
        // JavaScript can serialise a CID as an object with the bytes of its hash.
        Value::Object(object) if object.contains_key("version") && !has_cid(value) => {
            reject_if_cid_is_due(&value.to_string(), key, record, listing);
            visit_object(object, key, record, labels, listing);
        }
        Value::Array(items) => {
            for item in items {
                visit(item, key, record, labels, listing);
            }
        }
        Value::Object(object) if key == "peermap" => {
            let record = Record {
                is_in_peer_map: true,
                ..record.clone()
            };
            for (peer, status) in object {
                labels.excuse(&record.mention.field, peer, PEER_ID);
                visit(status, "", &record, labels, listing);
            }
        }
        Value::Object(object) => visit_object(object, key, record, labels, listing),
        _ => {}
    }
}

/// Rejects a record that has `found` in place of its CID.
fn reject_if_cid_is_due(found: &str, key: &str, record: &Record, listing: &mut Listing) {
    // Other headings, such as `hash`, are also used for other things.
    let needs_cid = key.ends_with("cid") && CID_HEADINGS.contains(&key) || key == "ipfspinhash";
    let is_wanted = record.mention.state.needs_cid() && record.mention.exclusion.is_none();
    if needs_cid && is_wanted {
        listing.reject(
            &format!("the record {:?}", record.mention.name),
            Fault::not_a_cid(found).to_string(),
        );
    }
}

/// Labels the CIDs in the keys and the values of an object that stands under the heading `key`.
fn visit_object(
    object: &Map<String, Value>,
    key: &str,
    outer: &Record,
    labels: &mut Labels,
    listing: &mut Listing,
) {
    let mut record = describe(object, outer, labels);
    let path = &outer.mention.field;

    // A cluster uses the CID as the request ID, so a record without another CID needs it.
    let pin = object.get("pin").and_then(Value::as_object);
    let is_record = record.has_subject || pin.is_some_and(has_subject);
    let is_page = !is_record && object.values().any(is_list) && !has_own_cid(object);

    for (inner_key, inner) in object {
        let is_index = inner_key.parse::<u64>().is_ok() || scan::cids(inner_key).next().is_some();
        let (field, inner_heading) = match inner_key.as_str() {
            "/" => (path.clone(), key.to_owned()),
            // A cluster's allocations are a list.
            "allocations" if inner.is_string() => (join(path, inner_key), String::new()),
            _ if is_index => (join(path, "*"), String::new()),
            _ => (join(path, inner_key), heading(inner_key)),
        };
        let exclusion = if is_page && sign::is_about_list(inner_key) && !is_list(inner) {
            Some(Exclusion::Guessed("it may be a cursor or a message"))
        } else if has_cid(inner) {
            state::exclusion(&field, record.has_subject)
        } else {
            None
        };
        record.mention.field = field;
        record.mention.exclusion = outer.mention.exclusion.or(exclusion);

        label_key(inner_key, inner, &record, labels);
        match inner.as_str() {
            Some(id) if is_record && inner_heading == "requestid" => {
                labels.excuse(&record.mention.field, id, REQUEST_ID);
            }
            _ => visit(inner, &inner_heading, &record, labels, listing),
        }
    }
}

/// Labels a CID that is the key of its record or its name, as in Kubo's `pin/ls`.
fn label_key(key: &str, value: &Value, outer: &Record, labels: &mut Labels) {
    for cid in scan::cids(key) {
        let mut record = outer.clone();
        value
            .as_str()
            .unwrap_or_default()
            .clone_into(&mut record.mention.name);
        if let Some(object) = value.as_object() {
            record = describe(object, &record, labels);
        }
        labels.mention(cid, &record.mention);
    }
}

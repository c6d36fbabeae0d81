//! Finds the names of the CIDs in JSON of any schema: one document, or one after another.

use serde_json::{Map, Value};

use super::labels::{
    CID_HEADINGS, Fault, Labels, NAME_HEADINGS, PEER_ID, REQUEST_ID, heading, names_peers,
};
use super::listing::Listing;
use super::scan;
use crate::render::view::excerpt;

/// What the enclosing objects say about a value.
#[derive(Clone, Copy, Default)]
struct Record<'a> {
    name: &'a str,
    kind: &'a str,
    has_subject: bool,
    /// Whether the value is in the `peer_map` of a cluster's status, in which `ipfs` is the ID of a
    /// daemon.
    is_in_peer_map: bool,
}

/// Returns whether a text begins like a JSON object or array.
pub(super) fn is_json(text: &str) -> bool {
    let mut start = text.chars().filter(|c| !c.is_whitespace());
    matches!(
        (start.next(), start.next()),
        (Some('{'), Some('"' | '}')) | (Some('['), Some('{' | '"' | '[' | ']'))
    )
}

/// Labels the CIDs of a text. Records whose CID is invalid, and signs that the list is partial, are
/// rejected in `listing`.
pub(super) fn read(text: &str, labels: &mut Labels, listing: &mut Listing) {
    // The parser limits the depth, and so the recursion of `visit`.
    for document in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        match document {
            Ok(value) => visit(&value, "", Record::default(), labels, listing),
            Err(cause) => {
                labels
                    .bad_lines
                    .insert(cause.line().max(1), Fault::DamagedJson(cause));
                return;
            }
        }
    }

    let n_counted = labels.n_counted;
    let n_paged = labels.n_paged;
    if n_paged < n_counted {
        let reason = format!(
            "the list counts {n_counted} records, but has {n_paged}; put all of its pages into \
             one file"
        );
        listing.reject("the other pages", reason);
    } else if labels.has_next_page {
        let reason = "the list ends with a next_page_token; append the further pages, up to one \
            without a token";
        listing.reject("the other pages", reason.to_owned());
    }
}

/// Records what an object says about the completeness of the list.
fn check_extent(object: &Map<String, Value>, labels: &mut Labels, listing: &mut Listing) {
    let page = ["rows", "results"]
        .into_iter()
        .find_map(|key| object.get(key)?.as_array());
    if let Some((page, count)) = page.zip(object.get("count").and_then(Value::as_u64)) {
        labels.n_counted = labels.n_counted.max(count);
        labels.n_paged += page.len() as u64;
    }

    if let Some(token) = object.get("next_page_token") {
        labels.has_next_page = token.as_str().is_some_and(|token| !token.is_empty());
    }

    // Kubo ends a stream that fails with such an object.
    if object.get("Type").and_then(Value::as_str) == Some("error")
        && let Some(message) = object.get("Message").and_then(Value::as_str)
    {
        listing.reject(
            "the rest of the list",
            format!("the export failed: {:?}", excerpt(message, 120)),
        );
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

/// Returns the record that an object describes.
fn describe<'a>(object: &'a Map<String, Value>, outer: Record<'a>) -> Record<'a> {
    let has_subject =
        field(object, &CID_HEADINGS).is_some_and(|text| scan::cids(text).next().is_some());
    let mut nested = ["metadata", "pinataMetadata", "meta"].into_iter();
    let name = field(object, &NAME_HEADINGS)
        .or_else(|| nested.find_map(|key| field(object.get(key)?.as_object()?, &NAME_HEADINGS)));

    // In other schemas, the type "direct" does not mean that only the root block is wanted.
    let is_kubo_pin = object
        .keys()
        .all(|key| matches!(heading(key).as_str(), "cid" | "name" | "type"));

    Record {
        name: name.unwrap_or(if has_subject { "" } else { outer.name }),
        kind: field(object, &[if is_kubo_pin { "type" } else { "status" }]).unwrap_or(outer.kind),
        has_subject: has_subject || outer.has_subject,
        is_in_peer_map: outer.is_in_peer_map,
    }
}

/// `key` is the heading under which `value` stands.
fn visit<'a>(
    value: &'a Value,
    key: &str,
    record: Record<'a>,
    labels: &mut Labels,
    listing: &mut Listing,
) {
    match value {
        Value::String(text) if names_peers(key) || record.is_in_peer_map && key == "ipfs" => {
            labels.excuse(text, PEER_ID);
        }
        Value::String(text) => {
            for cid in scan::cids(text) {
                if record.has_subject && !CID_HEADINGS.contains(&key) {
                    labels.companion(cid, record.name);
                } else {
                    labels.subject(cid, record.name, record.kind);
                }
            }

            // Other headings, such as `hash`, are also used for other things. The scan reports
            // damaged CIDs.
            let needs_cid =
                key.ends_with("cid") && CID_HEADINGS.contains(&key) || key == "ipfspinhash";
            if needs_cid && record.kind != "failed" && scan::tokens(text).next().is_none() {
                listing.reject(
                    &format!("the record {:?}", record.name),
                    Fault::not_a_cid(text).to_string(),
                );
            }
        }
        Value::Array(items) => {
            for item in items {
                visit(item, key, record, labels, listing);
            }
        }
        Value::Object(object) => visit_object(object, key, record, labels, listing),
        _ => {}
    }
}

/// Labels the CIDs in the keys and the values of an object that stands under the heading `key`.
fn visit_object<'a>(
    object: &'a Map<String, Value>,
    key: &str,
    outer: Record<'a>,
    labels: &mut Labels,
    listing: &mut Listing,
) {
    check_extent(object, labels, listing);
    let record = describe(object, outer);

    if key == "peermap" {
        let record = Record {
            is_in_peer_map: true,
            ..record
        };
        for (peer, status) in object {
            labels.excuse(peer, PEER_ID);
            visit(status, "", record, labels, listing);
        }
        return;
    }

    // A cluster uses the CID as the request ID, so a record without another CID needs it.
    let pin = object.get("pin").and_then(Value::as_object);
    let has_cid = pin.map_or(record, |pin| describe(pin, record)).has_subject;

    for (inner_key, inner) in object {
        // In Kubo's `pin/ls`, the CIDs are the keys.
        for cid in scan::cids(inner_key) {
            let own = match inner.as_object() {
                Some(inner) => describe(inner, Record::default()),
                None => Record {
                    name: inner.as_str().unwrap_or_default(),
                    ..record
                },
            };
            labels.subject(cid, own.name, own.kind);
        }

        let inner_key = if inner_key == "/" {
            key.to_owned()
        } else {
            heading(inner_key)
        };
        match inner.as_str() {
            Some(id) if has_cid && inner_key == "requestid" => labels.excuse(id, REQUEST_ID),
            _ => visit(inner, &inner_key, record, labels, listing),
        }
    }
}

//! Finds the pages and the records in JSON by its structure.
//!
//! A list is an array or a map with CIDs in it. A page is an object that has a list, and its other
//! fields describe that list. A document that is neither a page nor a record is taken for an error.

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::super::field::{Field, Terms, Words, join};
use super::super::labels::{CID_HEADINGS, NAME_HEADINGS, heading, names_peers};
use super::super::pages::{Identity, Pages};
use super::super::sign::{self, Sign};
use super::super::{scan, state};
use crate::render::view::excerpt;

/// Words in the keys of a line that only describes the export.
static PREAMBLE: Terms = Terms::new("export exported generated backup schema version");

#[derive(Default)]
pub(super) struct Layout {
    pages: Pages,
    /// Whether the file has a page with a list. A record outside the lists is then unlikely.
    has_lists: bool,
    /// The keys of the records that have a CID.
    record_keys: HashSet<String>,
    /// The objects without a CID that are errors, unless they resemble those records.
    strays: Vec<Map<String, Value>>,
}

/// An object, divided into the items of its lists and its other fields.
#[derive(Default)]
struct Parts<'a> {
    /// Each item has its key if the list is a map.
    items: Vec<(&'a str, &'a Value)>,
    fields: Vec<Field>,
    has_empty_list: bool,
}

impl Layout {
    pub(super) fn add_document(&mut self, document: &Value) {
        match document {
            Value::Array(items) => self.add_array(items),
            Value::Object(object) => self.add_object(object, true),
            _ if has_cid(document) => self.pages.add_row(&[], document),
            _ => self.reject(document),
        }
    }

    pub(super) fn into_pages(mut self) -> Pages {
        for stray in std::mem::take(&mut self.strays) {
            let n_shared = stray
                .keys()
                .filter(|key| self.record_keys.contains(*key))
                .count();
            let is_alike = 2 * n_shared > stray.len();
            let is_suspect = self.has_lists || Parts::of(&stray).reports_problem();
            if !has_identity(&stray) || is_suspect && !is_alike {
                self.reject(&Value::Object(stray));
            }
        }
        self.pages
    }

    fn reject(&mut self, value: &Value) {
        let text = excerpt(&value.to_string(), 120);
        self.pages
            .fail(format!("{text} is neither a page nor a record"));
    }

    /// Adds an array of records, or one of pages as `jq --slurp` makes it.
    fn add_array(&mut self, items: &[Value]) {
        if items.is_empty() {
            return;
        }

        self.pages.begin(Vec::new());
        let has_objects = items.iter().any(Value::is_object);
        for item in items {
            match item {
                Value::Object(object) => self.add_object(object, false),
                Value::Array(inner) if inner.iter().all(Value::is_object) => self.add_array(inner),
                _ if has_objects && !has_cid(item) => self.reject(item),
                _ => self.pages.add_row(&[], item),
            }
        }
    }

    /// Adds an object that no page encloses.
    fn add_object(&mut self, object: &Map<String, Value>, is_document: bool) {
        let parts = Parts::of(object);
        let has_list = !parts.items.is_empty();
        // An error may quote a CID, as in the URL of its request.
        let is_error =
            object.contains_key("error") && !has_identity(object) && parts.reports_problem();
        let is_record = has_own_cid(object) && !is_error
            || !has_list && has_cid_field(object)
            || has_list && !is_document && has_identity(object);

        if has_list && (!is_record || parts.describes_list()) {
            self.add_page(parts);
        } else if is_record
            || !is_document && object.values().any(has_cid) && !parts.reports_problem()
        {
            self.remember_keys(object);
            self.pages.add_row(&scalars(object), object);
        } else if parts.is_empty_page() && (is_document || !has_identity(object)) {
            self.pages.begin(parts.fields);
        } else if !self.has_lists && is_preamble(object) && !parts.reports_problem() {
            self.pages.describe(parts.fields);
        } else {
            self.pages.add_row(&[], object);
            self.strays.push(object.clone());
        }
    }

    fn add_page(&mut self, parts: Parts<'_>) {
        self.has_lists = true;
        self.pages.begin(parts.fields);

        let is_page = |item: &Value| {
            item.as_object().is_some_and(|object| {
                !has_own_cid(object) && !has_identity(object) && Parts::of(object).is_paged()
            })
        };
        let has_pages = parts
            .items
            .iter()
            .any(|(_, item)| has_cid(item) && is_page(item));

        for (key, item) in parts.items {
            match item {
                _ if has_pages => self.add_document(item),
                Value::Object(object) if key.is_empty() => {
                    if has_cid(item) {
                        self.remember_keys(object);
                    } else if Parts::of(object).reports_problem() && !has_cid_field(object) {
                        self.strays.push(object.clone());
                    }
                    self.pages.add(Identity::of(&scalars(object), item));
                }
                Value::Null if key.is_empty() => self.reject(item),
                _ => self.pages.add(Identity::of(&[], &(key, item))),
            }
        }
    }

    fn remember_keys(&mut self, record: &Map<String, Value>) {
        for key in record.keys() {
            if !self.record_keys.contains(key) {
                self.record_keys.insert(key.clone());
            }
        }
    }
}

impl<'a> Parts<'a> {
    fn of(object: &'a Map<String, Value>) -> Self {
        let mut parts = Self::default();
        parts.add_fields(object, "");
        parts
    }

    fn add_fields(&mut self, object: &'a Map<String, Value>, outer: &str) {
        for (key, value) in object {
            let path = join(outer, key);
            let is_list = is_list(value) && !heading(key).starts_with("error");
            match value {
                _ if scan::cids(key).next().is_some() => self.items.push((key, value)),
                _ if names_peers(&heading(key)) || key == "peer_map" => {}
                Value::Array(items) if is_list => {
                    self.items.extend(items.iter().map(|item| ("", item)));
                }
                Value::Object(map) if is_list => self
                    .items
                    .extend(map.iter().map(|(key, item)| (key.as_str(), item))),
                Value::Array(items) => self.add_other_array(items, &path),
                // The name of a wrapper around the list says nothing about the fields in it.
                Value::Object(inner) if has_cid(value) && !has_own_cid(inner) => {
                    self.add_fields(inner, outer);
                }
                Value::Object(inner) => self.add_fields(inner, &path),
                _ => self.fields.extend(scalar(&path, value)),
            }
        }
    }

    /// Reads an array without CIDs, which may have errors or links.
    fn add_other_array(&mut self, items: &[Value], path: &str) {
        let Some(first) = items.first() else {
            self.has_empty_list |= !sign::is_about_list(path) && path != "details";
            return;
        };

        let field = Field::new(path, &first.to_string());
        if let Some(Sign::Error | Sign::Next(_) | Sign::Cursor(_)) = Sign::of(&field) {
            self.fields.push(field);
        }
        for link in items.iter().filter(|item| item["rel"] == "next") {
            self.fields
                .push(Field::new(&join(path, "next"), &link.to_string()));
        }
    }

    fn is_paged(&self) -> bool {
        self.fields.iter().filter_map(Sign::of).any(Sign::is_paging)
    }

    /// Returns whether an object that could be a record has fields that only a page has.
    fn describes_list(&self) -> bool {
        let has_records = self
            .items
            .iter()
            .filter_map(|(_, item)| item.as_object())
            .any(super::has_subject);
        has_records && self.is_paged()
    }

    /// Returns whether an object without records is a page, or a line with the total or a cursor.
    fn is_empty_page(&self) -> bool {
        self.is_paged() || self.has_empty_list
    }

    fn reports_problem(&self) -> bool {
        self.fields
            .iter()
            .any(|field| field.key() == "message" || Sign::of(field) == Some(Sign::Error))
    }
}

/// Returns whether a value has a CID anywhere in it.
pub(super) fn has_cid(value: &Value) -> bool {
    match value {
        Value::String(text) => scan::cids(text).next().is_some(),
        Value::Array(items) => items.iter().any(has_cid),
        Value::Object(object) => object
            .iter()
            .any(|(key, inner)| scan::cids(key).next().is_some() || has_cid(inner)),
        _ => false,
    }
}

/// Returns whether an object has a CID outside its lists and its cursors.
pub(super) fn has_own_cid(object: &Map<String, Value>) -> bool {
    object.iter().any(|(key, value)| match value {
        Value::String(_) => has_cid(value) && !sign::is_about_list(key),
        Value::Object(inner) => !sign::is_about_list(key) && !is_list(value) && has_own_cid(inner),
        _ => false,
    })
}

pub(super) fn is_list(value: &Value) -> bool {
    match value {
        Value::Array(_) => has_cid(value),
        Value::Object(map) => {
            !map.is_empty()
                && map
                    .values()
                    .all(|item| item.as_object().is_some_and(super::has_subject))
        }
        _ => false,
    }
}

/// Returns whether an object has the field for a CID, which is empty in a failed request.
fn has_cid_field(object: &Map<String, Value>) -> bool {
    let is_cid_field = |key: &str| key == "pin" || CID_HEADINGS.contains(&heading(key).as_str());
    object
        .iter()
        .any(|(key, value)| is_cid_field(key) && !value.is_array())
}

fn is_preamble(object: &Map<String, Value>) -> bool {
    !has_identity(object) && object.keys().any(|key| Words::of(key).has_any(&PREAMBLE))
}

/// Returns whether an object has an ID or a name, as records do.
fn has_identity(object: &Map<String, Value>) -> bool {
    let mut headings = object.keys().map(|key| heading(key));
    headings.any(|key| key == "id" || NAME_HEADINGS.contains(&key.as_str()))
}

fn scalar(path: &str, value: &Value) -> Option<Field> {
    match value {
        Value::Null => Some(Field::new(path, "")),
        Value::String(text) => Some(Field::new(path, text)),
        Value::Bool(_) | Value::Number(_) => Some(Field::new(path, &value.to_string())),
        Value::Array(_) | Value::Object(_) => None,
    }
}

/// Returns the fields of a record, with those of the objects in it that describe it.
pub(super) fn scalars(record: &Map<String, Value>) -> Vec<Field> {
    let mut fields = Vec::new();
    for (key, value) in record {
        match value {
            Value::Object(inner)
                if key == "pin" || state::describes_record(key) && !has_cid(value) =>
            {
                for field in scalars(inner) {
                    fields.push(Field {
                        path: join(key, &field.path),
                        ..field
                    });
                }
            }
            _ => fields.extend(scalar(key, value)),
        }
    }
    fields
}

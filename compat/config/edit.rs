//! Changes to single values in the text of `service.json`.
//!
//! Loading and saving a configuration would drop comment keys and unknown keys, and would write the
//! values of environment variables into the file. These functions leave every other byte as it is.

use super::file::{Document, SECTIONS};
use super::json::{self, Json, Kind};

const CONNECTOR: &str = "ipfs_connector";

/// Returns the text of `service.json` with `ipfs_connector.embedded.storage_max_bytes` set to
/// `bytes`. Returns `None` if the text has no such section, or if its configuration comes from a
/// `source` URL.
pub fn with_storage_limit(text: &str, bytes: u64) -> Option<String> {
    let json = json::parse(text).ok()?;
    let section = SECTIONS.iter().position(|name| *name == CONNECTOR)?;
    Document::new(&json).ok()?.component(section, "embedded")?;

    with_connector_value(text, "embedded", "storage_max_bytes", &bytes.to_string())
}

/// Returns the text of `service.json` with a key of a component of `ipfs_connector` set to the JSON
/// text `value`. A missing component is added. Returns `None` if the configuration comes from a
/// `source` URL.
pub fn with_connector_value(text: &str, component: &str, key: &str, value: &str) -> Option<String> {
    with_value(text, &[CONNECTOR, component, key], value)
}

/// Like [`with_connector_value`], for the key at any `path`, such as `["api", "ipfsproxy",
/// "mode"]`.
pub fn with_value(text: &str, path: &[&str], value: &str) -> Option<String> {
    let json = json::parse(text).ok()?;
    let document = Document::new(&json).ok()?;
    if !document.source.is_empty() {
        return None;
    }

    let (old, new) = replacement(&json, path, value)?;
    // `old` is a slice of `text`.
    let start = old.as_ptr().addr().checked_sub(text.as_ptr().addr())?;
    Some([text.get(..start)?, &new, text.get(start + old.len()..)?].concat())
}

/// Returns the piece of `json` that must be replaced to set the value at `path`, and its
/// replacement.
fn replacement<'a>(json: &'a Json<'a>, path: &[&str], value: &str) -> Option<(&'a str, String)> {
    let (Some((key, rest)), Kind::Object(entries)) = (path.split_first(), &json.kind) else {
        return Some((json.raw, nest(path, value)));
    };

    // Of duplicate keys, the last one counts.
    let existing = entries
        .iter()
        .rev()
        .find(|(name, _)| name.eq_ignore_ascii_case(key));
    if let Some((_, inner)) = existing {
        return replacement(inner, rest, value);
    }

    // A missing key becomes the first entry of the object.
    let opening_brace = json.raw.get(..1)?;
    let comma = if entries.is_empty() { "" } else { "," };

    // In an indented file, it gets a line of its own.
    let inside = json.raw.get(1..)?;
    let space = inside.strip_suffix(inside.trim_start())?;
    let indent = if space.contains('\n') { space } else { "" };
    Some((
        opening_brace,
        format!("{{{indent}\"{key}\": {}{comma}", nest(rest, value)),
    ))
}

/// Wraps the JSON text `value` in one object for each key of `path`.
fn nest(path: &[&str], value: &str) -> String {
    path.iter().rev().fold(value.to_owned(), |inner, key| {
        format!("{{\"{key}\": {inner}}}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_sections_are_added() {
        for (old, new) in [
            ("{}", r#"{"ipfs_connector": {"embedded": {"mdns": true}}}"#),
            (
                r#"{"ipfs_connector": {"embedded": null}}"#,
                r#"{"ipfs_connector": {"embedded": {"mdns": true}}}"#,
            ),
            (
                r#"{"ipfs_connector": { "a": {}}}"#,
                r#"{"ipfs_connector": {"embedded": {"mdns": true}, "a": {}}}"#,
            ),
        ] {
            assert_eq!(
                with_connector_value(old, "embedded", "mdns", "true").as_deref(),
                Some(new)
            );
        }
    }

    #[test]
    fn only_the_storage_limit_changes() {
        let file = |section: &str| {
            format!(r#" {{"//": "é", "ipfs_connector": {{"embedded": {section}}}}}"#)
        };
        for (old, new) in [
            (
                r#"{"storage_max_bytes" : 10 , "x": 10}"#,
                r#"{"storage_max_bytes" : 7 , "x": 10}"#,
            ),
            (
                r#"{ "mdns": true }"#,
                r#"{"storage_max_bytes": 7, "mdns": true }"#,
            ),
            ("{}", r#"{"storage_max_bytes": 7}"#),
        ] {
            assert_eq!(with_storage_limit(&file(old), 7), Some(file(new)));
        }
        assert_eq!(with_storage_limit(&file("null"), 7), None);
        assert_eq!(
            with_storage_limit(r#"{"source": "http://localhost/a"}"#, 7),
            None
        );
    }
}

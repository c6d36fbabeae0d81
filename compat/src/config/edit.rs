//! Changes to single values in the text of `service.json`.
//!
//! Loading and saving a configuration would drop comment keys and unknown keys, and would write the values of
//! environment variables into the file. These functions leave every other byte as it is.

use super::file::{Document, SECTIONS};
use super::json::{self, Kind};

/// Returns the text of `service.json` with `ipfs_connector.embedded.storage_max_bytes` set to `bytes`. Returns `None` if
/// the text has no such section, or if its configuration comes from a `source` URL.
pub fn with_storage_limit(text: &str, bytes: u64) -> Option<String> {
    let json = json::parse(text).ok()?;
    let section = SECTIONS.iter().position(|name| *name == "ipfs_connector")?;
    let Kind::Object(_) = Document::new(&json).ok()?.component(section, "embedded")?.kind else {
        return None;
    };
    with_connector_value(text, "embedded", "storage_max_bytes", &bytes.to_string())
}

/// Returns the text of `service.json` with `ipfs_connector.SECTION.KEY` set to the JSON `value`. Missing sections are
/// added. Returns `None` if the text is invalid, or if its configuration comes from a `source` URL.
pub fn with_connector_value(text: &str, section: &str, key: &str, value: &str) -> Option<String> {
    let json = json::parse(text).ok()?;
    Document::new(&json).ok().filter(|document| document.source.is_empty())?;
    let nest =
        |keys: &[&str]| keys.iter().rfold(value.to_owned(), |inner, key| format!("{{\"{key}\": {inner}}}"));
    let (mut at, mut keys) = (&json, &["ipfs_connector", section, key][..]);
    let (old, new) = loop {
        let (Kind::Object(entries), [key, rest @ ..]) = (&at.kind, keys) else { break (at.raw, nest(keys)) };
        // Of duplicate keys, the last one counts.
        let Some((_, inner)) = entries.iter().rev().find(|(name, _)| name.eq_ignore_ascii_case(key)) else {
            let comma = if entries.is_empty() { "" } else { "," };
            break (at.raw.get(..1)?, format!("{{\"{key}\": {}{comma}", nest(rest)));
        };
        (at, keys) = (inner, rest);
    };
    // `old` is a slice of `text`.
    let start = old.as_ptr().addr().checked_sub(text.as_ptr().addr())?;
    Some([text.get(..start)?, &new, text.get(start + old.len()..)?].concat())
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
            assert_eq!(with_connector_value(old, "embedded", "mdns", "true").as_deref(), Some(new));
        }
    }

    #[test]
    fn only_the_storage_limit_changes() {
        let file = |section: &str| format!(r#" {{"//": "é", "ipfs_connector": {{"embedded": {section}}}}}"#);
        for (old, new) in [
            (r#"{"storage_max_bytes" : 10 , "x": 10}"#, r#"{"storage_max_bytes" : 7 , "x": 10}"#),
            (r#"{ "mdns": true }"#, r#"{"storage_max_bytes": 7, "mdns": true }"#),
            ("{}", r#"{"storage_max_bytes": 7}"#),
        ] {
            assert_eq!(with_storage_limit(&file(old), 7), Some(file(new)));
        }
        assert_eq!(with_storage_limit(&file("null"), 7), None);
        assert_eq!(with_storage_limit(r#"{"source": "http://localhost/a"}"#, 7), None);
    }
}

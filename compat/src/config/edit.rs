//! Changes to single values in the text of `service.json`.
//!
//! Loading and saving a configuration would drop comment keys and unknown keys, and would write the values of
//! environment variables into the file. These functions leave every other byte as it is.

use super::file::{Document, SECTIONS};
use super::json::{self, Kind};

/// Returns the text of `service.json` with `ipfs_connector.embedded.storage_max_bytes` set to `bytes`. Returns `None` if
/// the text has no such section, or if its configuration comes from a `source` URL.
pub fn with_storage_limit(text: &str, bytes: u64) -> Option<String> {
    const KEY: &str = "storage_max_bytes";
    let json = json::parse(text).ok()?;
    let document = Document::new(&json).ok().filter(|document| document.source.is_empty())?;
    let section = SECTIONS.iter().position(|name| *name == "ipfs_connector")?;
    let embedded = document.component(section, "embedded")?;
    let Kind::Object(entries) = &embedded.kind else { return None };
    // Of duplicate keys, the last one counts.
    let (old, new) = match entries.iter().rev().find(|(name, _)| name.eq_ignore_ascii_case(KEY)) {
        Some((_, value)) => (value.raw, bytes.to_string()),
        None => {
            let comma = if entries.is_empty() { "" } else { "," };
            (embedded.raw.get(..1)?, format!("{{\"{KEY}\": {bytes}{comma}"))
        }
    };
    // `old` is a slice of `text`.
    let start = old.as_ptr().addr().checked_sub(text.as_ptr().addr())?;
    Some([text.get(..start)?, &new, text.get(start + old.len()..)?].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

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

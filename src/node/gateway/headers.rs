//! Values of the response headers `Content-Disposition`, `Content-Type`, `ETag` and `Cache-Control`.

use std::time::Duration;

use cluster_compat::go::query::{Query, escape_path, path_escape};
use cluster_compat::types::Cid;
use http::HeaderValue;

use super::format::Format;

/// Number of leading bytes of a file used to detect its media type. Go: the default of `mimetype`.
pub(super) const SNIFFED_BYTES: u64 = 3072;

const BINARY: &str = "application/octet-stream";

/// Percent-encodes a path for use in a URL.
pub(super) fn escape(path: &str) -> String {
    escape_path(path.as_bytes())
}

/// Returns the entity tag of a block or file in the given response format.
pub(super) fn etag(cid: &Cid, format: Option<Format>) -> String {
    let kind = format.map(|format| format.content_type().rsplit(['/', '.']).next().unwrap_or_default());
    match (format, kind) {
        (Some(Format::Tar), Some(kind)) => format!("W/\"{cid}.{kind}\""),
        (_, Some(kind)) => format!("\"{cid}.{kind}\""),
        (_, None) => format!("\"{cid}\""),
    }
}

/// Builds a `Cache-Control` value with `max-age` and optionally `stale-while-revalidate`. Returns `None` if the maximum
/// age is unknown or zero.
pub(super) fn cache_control(max_age: Option<Duration>, stale: Option<Duration>) -> Option<HeaderValue> {
    let secs = max_age.map(|max_age| max_age.as_secs()).filter(|secs| *secs > 0)?;
    let stale = stale.map(|stale| format!(", stale-while-revalidate={}", stale.as_secs()));
    HeaderValue::try_from(format!("public, max-age={secs}{}", stale.unwrap_or_default())).ok()
}

/// Whether a browser displays a file or downloads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disposition {
    Inline,
    Attachment,
}

impl Disposition {
    /// Returns the disposition that the `download` query parameter requests.
    pub(super) fn of(query: &Query) -> Self {
        if query.get("download") == "true" { Self::Attachment } else { Self::Inline }
    }

    /// Builds the `Content-Disposition` value, with the file name in both ASCII and UTF-8.
    pub(super) fn header(self, name: &str) -> Option<HeaderValue> {
        let disposition = match self {
            Self::Inline => "inline",
            Self::Attachment => "attachment",
        };
        let plain: String = name.chars().map(|char| if char.is_ascii() { char } else { '_' }).collect();
        let (plain, encoded) = (path_escape(&plain), path_escape(name));
        HeaderValue::try_from(format!("{disposition}; filename=\"{plain}\"; filename*=UTF-8''{encoded}")).ok()
    }
}

/// Returns the file name of a content path, or an empty string if the path ends at its root CID or domain.
pub(super) fn file_name(path: &str) -> &str {
    path.split('/').filter(|segment| !segment.is_empty()).skip(2).last().unwrap_or_default()
}

/// Guesses the media type from the extension of a file name.
pub(super) fn type_by_name(name: &str) -> Option<String> {
    let known = mime_guess::from_path(name).first_raw()?;
    Some(match known {
        "application/javascript" => "text/javascript; charset=utf-8".to_owned(),
        "application/vnd.curl.car" => "application/vnd.ipld.car".to_owned(),
        // No charset is added for HTML, because an HTML page declares its own encoding.
        "text/html" => known.to_owned(),
        text if text.starts_with("text/") => format!("{text}; charset=utf-8"),
        other => other.to_owned(),
    })
}

/// Guesses the media type from the first bytes of a file. `is_complete` is true if `bytes` is the entire file.
pub(super) fn type_by_content(bytes: &[u8], is_complete: bool) -> String {
    match infer::get(bytes).map(|known| known.mime_type()) {
        Some("text/xml") => return "text/xml; charset=utf-8".into(),
        Some(known) => return known.to_owned(),
        None if bytes.is_empty() => return "text/plain".into(),
        None => {}
    }
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => text,
        // The sample may end in the middle of a UTF-8 character.
        Err(cause) if !is_complete && cause.error_len().is_none() => {
            std::str::from_utf8(&bytes[..cause.valid_up_to()]).unwrap_or_default()
        }
        Err(_) => return BINARY.into(),
    };
    let is_binary = |char: char| char.is_control() && !matches!(char, '\n' | '\r' | '\t' | '\x0c' | '\x1b');
    if text.chars().any(is_binary) {
        return BINARY.into();
    }
    let begin = text.trim_start();
    if begin.starts_with("<svg") {
        return "image/svg+xml".into();
    }
    if begin.starts_with(['{', '[']) {
        let read = serde_json::from_str::<serde::de::IgnoredAny>(begin);
        if read.as_ref().map_or_else(|cause| !is_complete && cause.is_eof(), |_| true) {
            return "application/json".into();
        }
    }
    "text/plain; charset=utf-8".into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn media_type_is_guessed_from_name_or_content() {
        for (name, expected) in [
            ("a.txt", Some("text/plain; charset=utf-8")),
            ("a.HTML", Some("text/html")),
            ("a.css", Some("text/css; charset=utf-8")),
            ("a.js", Some("text/javascript; charset=utf-8")),
            ("a.mjs", Some("text/javascript; charset=utf-8")),
            ("a.json", Some("application/json")),
            ("a.svg", Some("image/svg+xml")),
            ("a.wasm", Some("application/wasm")),
            ("a.jpeg", Some("image/jpeg")),
            ("README", None),
            ("", None),
        ] {
            assert_eq!(type_by_name(name).as_deref(), expected, "{name}");
        }
        for (bytes, expected) in [
            (&b"\x89PNG\r\n\x1a\n0000"[..], "image/png"),
            (b"%PDF-1.7", "application/pdf"),
            (b"<!DOCTYPE html><p>", "text/html"),
            (b"<svg xmlns=\"http://www.w3.org/2000/svg\">", "image/svg+xml"),
            (b"{\"a\": [1, 2]}", "application/json"),
            (b"{ no json }", "text/plain; charset=utf-8"),
            ("Gr\u{fc}\u{df}e\n".as_bytes(), "text/plain; charset=utf-8"),
            (b"", "text/plain"),
            (&[0, 1, 2, 3, 4], BINARY),
        ] {
            assert_eq!(type_by_content(bytes, true), expected, "{bytes:?}");
        }
        assert_eq!(type_by_content(b"{\"a\": [1,", false), "application/json");
        assert_eq!(type_by_content("\u{fc}".repeat(9).as_bytes().split_last().unwrap().1, false), TEXT);
    }

    const TEXT: &str = "text/plain; charset=utf-8";

    #[test]
    fn escaped_paths_and_etags_match_go() {
        assert_eq!(escape("/a b+c=d/%2C/\u{105}?#"), "/a%20b+c=d/%252C/%C4%85%3F%23");
        let cid: Cid = "bafkqaaa".parse().unwrap();
        for (format, expected) in [
            (None, "\"bafkqaaa\""),
            (Some(Format::Raw), "\"bafkqaaa.raw\""),
            (Some(Format::DagJson), "\"bafkqaaa.dag-json\""),
            (Some(Format::Tar), "W/\"bafkqaaa.x-tar\""),
        ] {
            assert_eq!(etag(&cid, format), expected);
        }
    }

    #[test]
    fn content_disposition_matches_go() {
        let header = Disposition::Attachment.header("\u{442}est &\"a\".png").unwrap();
        let expected = "attachment; filename=\"_est%20&%22a%22.png\"; \
                        filename*=UTF-8''%D1%82est%20&%22a%22.png";
        assert_eq!(header.to_str().unwrap(), expected);
        assert_eq!(file_name("/ipfs/bafy/a/b.txt"), "b.txt");
        assert_eq!(file_name("/ipns/example.com"), "");
        assert_eq!(file_name("/ipns/example.com/"), "");
    }
}

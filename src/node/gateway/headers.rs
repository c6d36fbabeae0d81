//! Values of the response headers `Content-Disposition`, `ETag` and `Cache-Control`.

use std::time::Duration;

use cluster_types::go::query::{Query, escape_path, path_escape, path_escape_raw};
use cluster_types::{Cid, byte_text};
use http::header::{CACHE_CONTROL, HeaderMap, HeaderValue, LAST_MODIFIED};

use super::format::Format;

/// Percent-encodes a path for use in a URL.
pub(super) fn escape(path: &str) -> String {
    escape_path(&byte_text::to_bytes(path))
}

/// Returns the entity tag of a block or file in the given response format.
pub(super) fn etag(cid: &Cid, format: Option<Format>) -> String {
    let Some(format) = format else {
        return format!("\"{cid}\"");
    };

    let kind = format
        .content_type()
        .rsplit(['/', '.'])
        .next()
        .unwrap_or_default();
    if format == Format::Tar {
        format!("W/\"{cid}.{kind}\"")
    } else {
        format!("\"{cid}.{kind}\"")
    }
}

/// Builds a `Cache-Control` value with `max-age` and optionally `stale-while-revalidate`. Returns
/// `None` if the maximum age is unknown or zero.
pub(super) fn cache_control(
    max_age: Option<Duration>,
    stale: Option<Duration>,
) -> Option<HeaderValue> {
    let secs = max_age
        .map(|max_age| max_age.as_secs())
        .filter(|secs| *secs > 0)?;

    let stale = stale.map(|stale| format!(", stale-while-revalidate={}", stale.as_secs()));
    HeaderValue::try_from(format!(
        "public, max-age={secs}{}",
        stale.unwrap_or_default()
    ))
    .ok()
}

/// Makes caches revalidate a response by its `ETag` before each use. Browsers would otherwise keep
/// a redirect for ever. `Last-Modified` is removed, because a rollback makes it go backwards.
pub(super) fn require_revalidation(headers: &mut HeaderMap) {
    headers.remove(LAST_MODIFIED);
    if headers
        .get(CACHE_CONTROL)
        .is_none_or(|policy| policy != "no-store")
    {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    }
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
        if query.get("download") == "true" {
            Self::Attachment
        } else {
            Self::Inline
        }
    }

    /// Builds the `Content-Disposition` value, with the file name in both ASCII and UTF-8.
    pub(super) fn header(self, name: &str) -> Option<HeaderValue> {
        let disposition = match self {
            Self::Inline => "inline",
            Self::Attachment => "attachment",
        };

        let plain: String = name
            .chars()
            .map(|char| if char.is_ascii() { char } else { '_' })
            .collect();
        let plain = path_escape(&plain);
        let encoded = path_escape_raw(&byte_text::to_bytes(name));

        HeaderValue::try_from(format!(
            "{disposition}; filename=\"{plain}\"; filename*=UTF-8''{encoded}"
        ))
        .ok()
    }
}

/// Returns the file name of a content path, or an empty string if the path ends at its root CID or
/// domain.
pub(super) fn file_name(path: &str) -> &str {
    path.split('/')
        .filter(|segment| !segment.is_empty())
        .skip(2)
        .last()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_paths_and_etags_match_go() {
        assert_eq!(
            escape("/a b+c=d/%2C/\u{105}?#"),
            "/a%20b+c=d/%252C/%C4%85%3F%23"
        );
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
        let header = Disposition::Attachment
            .header("\u{442}est &\"a\".png")
            .unwrap();
        let expected = "attachment; filename=\"_est%20&%22a%22.png\"; \
                        filename*=UTF-8''%D1%82est%20&%22a%22.png";
        assert_eq!(header.to_str().unwrap(), expected);
        assert_eq!(file_name("/ipfs/bafy/a/b.txt"), "b.txt");
        assert_eq!(file_name("/ipns/example.com"), "");
        assert_eq!(file_name("/ipns/example.com/"), "");
    }
}

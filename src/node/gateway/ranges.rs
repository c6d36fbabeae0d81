//! Conditional requests and range requests. See RFC 9110, sections 13 and 14.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cluster_http::range;
pub(super) use cluster_http::range::ByteRange;
use cluster_http::respond::Response;
use http::StatusCode;
use http::header::{HeaderMap, HeaderValue, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH};

use super::response::{GatewayError, text_response};

/// Builds the 416 response for a range that starts after the last byte.
pub(super) fn not_satisfiable(size: u64) -> Response {
    range::not_satisfiable(size, |message| {
        text_response(StatusCode::RANGE_NOT_SATISFIABLE, message)
    })
}

/// Fails with 412 if the request has an `If-Match` header that names none of the strong `etags`. A
/// client that resumes a download sends it, so that it does not join two versions of a file.
pub(super) fn check_if_match(headers: &HeaderMap, etags: &[String]) -> Result<(), GatewayError> {
    if !headers.contains_key(IF_MATCH) {
        return Ok(());
    }

    let lines = headers
        .get_all(IF_MATCH)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    let mut client_tags = lines.flat_map(|line| line.split(',')).map(str::trim);
    let is_current =
        |tag: &str| tag == "*" || (!tag.starts_with("W/") && etags.iter().any(|etag| etag == tag));
    if client_tags.any(is_current) {
        return Ok(());
    }

    let message =
        "If-Match does not name the current ETag; download the content again from its start";
    Err(GatewayError::new(StatusCode::PRECONDITION_FAILED, message))
}

/// Returns the entity tag in `etags` that matches the `If-None-Match` header, if any.
pub(super) fn matching_etag<'a>(headers: &HeaderMap, etags: &'a [String]) -> Option<&'a String> {
    let lines = headers
        .get_all(IF_NONE_MATCH)
        .into_iter()
        .filter_map(|value| value.to_str().ok());
    let mut client_tags = lines.flat_map(|line| line.split(',')).map(str::trim);

    let strong = |tag: &str| tag.strip_prefix("W/").unwrap_or(tag).to_owned();
    client_tags.find_map(|tag| {
        etags
            .iter()
            .find(|etag| tag == "*" || strong(tag) == strong(etag))
    })
}

/// Evaluates `If-Modified-Since` against `mtime` in Unix seconds. Returns false if the request has
/// `If-None-Match`.
pub(super) fn is_unchanged(headers: &HeaderMap, mtime: Option<i64>) -> bool {
    let since = headers
        .get(IF_MODIFIED_SINCE)
        .and_then(|value| value.to_str().ok());
    let since = since.and_then(|text| httpdate::parse_http_date(text).ok());

    match (time_of(mtime), since) {
        (Some(changed), Some(since)) => !headers.contains_key(IF_NONE_MATCH) && changed <= since,
        _ => false,
    }
}

/// Formats a modification time as an HTTP date. Returns `None` for times up to the Unix epoch or
/// after the year 9999.
pub(super) fn date(mtime: Option<i64>) -> Option<HeaderValue> {
    time_of(mtime).and_then(|time| HeaderValue::try_from(httpdate::fmt_http_date(time)).ok())
}

fn time_of(mtime: Option<i64>) -> Option<SystemTime> {
    /// The last second of the year 9999, which is the latest valid HTTP date.
    const LAST: u64 = 253_402_300_799;
    let secs = mtime
        .and_then(|secs| u64::try_from(secs).ok())
        .filter(|secs| (1..=LAST).contains(secs))?;
    UNIX_EPOCH.checked_add(Duration::from_secs(secs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn if_match_requires_a_current_strong_etag() {
        let tags = ["\"a\"".to_owned(), "W/\"b\"".to_owned()];
        assert!(check_if_match(&HeaderMap::new(), &tags).is_ok());
        for (value, expected) in [
            ("\"x\", \"a\"", true),
            ("*", true),
            ("\"x\"", false),
            ("W/\"a\"", false),
            ("W/\"b\"", false),
        ] {
            let headers: HeaderMap = [(IF_MATCH, HeaderValue::from_static(value))]
                .into_iter()
                .collect();
            assert_eq!(check_if_match(&headers, &tags).is_ok(), expected, "{value}");
        }
    }

    #[test]
    fn conditional_headers_match_etags_and_dates() {
        let headers = |name, value: &str| {
            [(name, value.parse().unwrap())]
                .into_iter()
                .collect::<HeaderMap>()
        };
        let tags = ["\"a\"".to_owned(), "W/\"b\"".to_owned()];
        for (known_tags, expected) in [
            ("\"x\", W/\"a\"", Some(0)),
            ("\"b\"", Some(1)),
            ("*", Some(0)),
            ("\"c\"", None),
            ("a", None),
        ] {
            let found = matching_etag(&headers(IF_NONE_MATCH, known_tags), &tags);
            assert_eq!(found, expected.map(|at: usize| &tags[at]), "{known_tags}");
        }
        let since = headers(IF_MODIFIED_SINCE, "Sun, 06 Nov 1994 08:49:37 GMT");
        for (mtime, expected) in [
            (Some(784_111_777), true),
            (Some(784_111_778), false),
            (None, false),
            (Some(-1), false),
        ] {
            assert_eq!(is_unchanged(&since, mtime), expected, "{mtime:?}");
        }
        assert_eq!(
            date(Some(784_111_777)).unwrap(),
            "Sun, 06 Nov 1994 08:49:37 GMT"
        );
        assert_eq!((date(Some(i64::MAX)), date(Some(0))), (None, None));
    }
}

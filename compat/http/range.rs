//! Range requests. See RFC 9110, section 14.

use std::ops::Range;

use http::StatusCode;
use http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, HeaderMap, HeaderValue, IF_RANGE, RANGE,
};

use super::respond::{Body, Response};

/// The byte range of a file or block that a response contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ByteRange {
    /// The positions of the bytes.
    pub range: Range<u64>,
    /// Total size of the file or block.
    size: u64,
    is_complete: bool,
}

impl ByteRange {
    /// Returns the byte range that a request selects, or `None` if the range is not satisfiable.
    pub fn of(headers: &HeaderMap, etag: &str, size: u64) -> Option<Self> {
        let full = Self {
            range: 0..size,
            size,
            is_complete: true,
        };
        if size == 0 || !if_range_matches(headers, etag) {
            return Some(full);
        }
        let Some(range) = headers.get(RANGE).and_then(|value| value.to_str().ok()) else {
            return Some(full);
        };

        match range_of(range, size) {
            Ok(Some(range)) => Some(Self {
                range,
                size,
                is_complete: false,
            }),
            Ok(None) => Some(full),
            Err(()) => None,
        }
    }

    /// Builds the response for this byte range: 206 for a range request, and 200 otherwise.
    pub fn into_response(self, body: Body) -> Response {
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        headers.insert(CONTENT_LENGTH, (self.range.end - self.range.start).into());

        if !self.is_complete {
            let last = self.range.end.saturating_sub(1);
            let text = format!("bytes {}-{last}/{}", self.range.start, self.size);
            if let Ok(value) = HeaderValue::try_from(text) {
                headers.insert(CONTENT_RANGE, value);
            }
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        response
    }
}

/// Builds the 416 response for a range that starts after the last byte. `refusal` makes it from a
/// message.
pub fn not_satisfiable(size: u64, refusal: impl FnOnce(&str) -> Response) -> Response {
    let mut response = refusal(&format!("invalid range: there are {size} bytes"));
    if let Ok(value) = HeaderValue::try_from(format!("bytes */{size}")) {
        response.headers_mut().insert(CONTENT_RANGE, value);
    }
    response
}

/// Returns whether the `If-Range` header is absent or matches a strong `etag`. Dates never match,
/// because they are too coarse to prove that the client's partial copy is current. See RFC 9110,
/// section 13.1.5.
fn if_range_matches(headers: &HeaderMap, etag: &str) -> bool {
    headers.get(IF_RANGE).is_none_or(|client_tags| {
        client_tags.as_bytes() == etag.as_bytes() && !etag.starts_with("W/")
    })
}

/// Returns the first satisfiable range of a `Range` header, `None` if it is malformed, or an error
/// if no range fits.
fn range_of(text: &str, size: u64) -> Result<Option<Range<u64>>, ()> {
    let Some(specs) = text.strip_prefix("bytes=") else {
        return Ok(None);
    };

    for spec in specs.split(',') {
        let Some((from, to)) = spec.trim().split_once('-') else {
            return Ok(None);
        };
        let range = match (from.parse::<u64>(), to.parse::<u64>()) {
            (Ok(from), Ok(to)) if from <= to => from..to.saturating_add(1).min(size),
            (Ok(from), Err(_)) if to.is_empty() => from..size,
            (Err(_), Ok(last)) if from.is_empty() && last > 0 => size.saturating_sub(last)..size,
            _ => return Ok(None),
        };

        if range.start < size {
            return Ok(Some(range));
        }
    }
    Err(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_header_is_parsed_as_in_rfc_9110() {
        assert_eq!(range_of("bytes=0-0", 10), Ok(Some(0..1)));
        assert_eq!(range_of("bytes=5-", 10), Ok(Some(5..10)));
        assert_eq!(range_of("bytes=-3", 10), Ok(Some(7..10)));
        assert_eq!(range_of("bytes=-30", 10), Ok(Some(0..10)));
        assert_eq!(range_of("bytes=8-99", 10), Ok(Some(8..10)));
        assert_eq!(
            range_of("bytes=6-7, 0-1", 10),
            Ok(Some(6..8)),
            "only the first range is served"
        );
        assert_eq!(range_of("bytes=10-,2-3", 10), Ok(Some(2..4)));
        assert_eq!(range_of("bytes=10-", 10), Err(()));
        for full in ["bytes=3-1", "bytes=a-b", "lines=1-2", "bytes=-", "bytes="] {
            assert_eq!(range_of(full, 10), Ok(None), "{full}");
        }
        let headers = [(RANGE, HeaderValue::from_static("bytes=0-9"))]
            .into_iter()
            .collect();
        assert_eq!(
            ByteRange::of(&headers, "", 0).unwrap().range,
            0..0,
            "a range request for an empty file gets the whole file"
        );
    }
}

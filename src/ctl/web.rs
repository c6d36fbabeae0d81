//! Checks the responses of outside web servers, for `add URL` and `pin import`.

use reqwest::header::CONTENT_RANGE;
use reqwest::{Response, StatusCode};

/// Fails if the response to a request without a range has only a part of the content.
pub(super) fn check_whole(response: &Response) -> Result<(), String> {
    let range = response.headers().get(CONTENT_RANGE);
    let range = range
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    if response.status() != StatusCode::PARTIAL_CONTENT || is_whole(range) {
        return Ok(());
    }

    Err(format!(
        "the server sent only a part of the content (status 206, range {range:?}); check the \
         server and its caches"
    ))
}

/// Returns whether a `Content-Range` reaches from the first byte to the last.
fn is_whole(range: &str) -> bool {
    let Some((last, length)) = range
        .strip_prefix("bytes 0-")
        .and_then(|rest| rest.split_once('/'))
    else {
        return false;
    };

    match (last.parse::<u64>(), length.parse::<u64>()) {
        (Ok(last), Ok(length)) => length.checked_sub(1) == Some(last),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_range_of_all_bytes_is_whole() {
        assert!(is_whole("bytes 0-9/10"));
        for range in [
            "",
            "bytes 0-8/10",
            "bytes 1-9/10",
            "bytes 0-9/*",
            "bytes 0-0/0",
        ] {
            assert!(!is_whole(range), "{range}");
        }
    }
}

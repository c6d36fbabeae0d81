//! Removes credentials from the target of a request before it is logged or passed on.

use std::borrow::Cow;

use cluster_types::TOKEN_PREFIX;
use cluster_types::go::query::unescape;
use http::Uri;

use super::conn::RawTarget;

/// The query parameter in which the `ipfs` command sends the secret of its `--api-auth` option with
/// every request.
const API_AUTH: &str = "api-auth=";

/// Returns the request target with each scoped token and each `api-auth` value replaced by
/// `REDACTED`.
pub fn redact(target: &str) -> Cow<'_, str> {
    let mut text = decode_api_auth_name(target);
    for marker in [API_AUTH, TOKEN_PREFIX] {
        if let Some(redacted) = redact_after(marker, &text) {
            text = Cow::Owned(redacted);
        }
    }
    text
}

/// Spells out the name of each `api-auth` parameter, which may be percent-encoded.
fn decode_api_auth_name(target: &str) -> Cow<'_, str> {
    let Some((path, query)) = target.split_once('?') else {
        return Cow::Borrowed(target);
    };
    if !query.split('&').any(is_api_auth) {
        return Cow::Borrowed(target);
    }

    let pairs = query.split('&').map(|pair| match pair.split_once('=') {
        Some((_, secret)) if is_api_auth(pair) => Cow::Owned(format!("{API_AUTH}{secret}")),
        _ => Cow::Borrowed(pair),
    });
    Cow::Owned(format!("{path}?{}", pairs.collect::<Vec<_>>().join("&")))
}

/// Replaces the secret after each `marker`. Returns `None` if `text` has no such marker.
fn redact_after(marker: &str, text: &str) -> Option<String> {
    let (start, rest) = text.split_once(marker)?;
    let ends_secret = |c: char| {
        if marker == API_AUTH {
            c == '&'
        } else {
            !c.is_ascii_hexdigit() && c != '_'
        }
    };

    let mut redacted = start.to_owned();
    for part in rest.split(marker) {
        let (secret, after) = part.split_at(part.find(ends_secret).unwrap_or(part.len()));
        redacted.push_str(marker);
        if !secret.is_empty() {
            redacted.push_str("REDACTED");
        }
        redacted.push_str(after);
    }
    Some(redacted)
}

/// Removes `api-auth` from the query of a request. The `Authorization` header has the same secret,
/// and daemons and other peers may log the query.
pub fn remove_api_auth<B>(request: &mut http::Request<B>) {
    let uri = request.uri();
    let Some(query) = uri.query() else {
        return;
    };
    if !query.split('&').any(is_api_auth) {
        return;
    }

    let kept: Vec<&str> = query.split('&').filter(|pair| !is_api_auth(pair)).collect();
    let separator = if kept.is_empty() { "" } else { "?" };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = format!("{}{separator}{}", uri.path(), kept.join("&"))
        .parse()
        .ok();

    // Removing parameters cannot make a target invalid. If it did, the default target would not
    // match a route.
    *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    request.extensions_mut().remove::<RawTarget>();
}

/// Returns whether a `name=value` pair of a query has the name `api-auth`.
fn is_api_auth(pair: &str) -> bool {
    let name = pair.split('=').next().unwrap_or_default();
    let wanted = API_AUTH.trim_end_matches('=');
    name == wanted || (name.contains('%') && unescape(name).is_some_and(|name| name == wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_values_of_api_auth_are_removed() {
        assert_eq!(
            redact("/api/v0/id?api-auth=basic%3Ame%3Apw&x=1"),
            "/api/v0/id?api-auth=REDACTED&x=1"
        );
        assert_eq!(
            redact("/add?api-auth=ipfsc_0a_1b&name=ipfsc_2c_3d"),
            "/add?api-auth=REDACTED&name=ipfsc_REDACTED"
        );
        assert_eq!(redact("/tokens/ipfsc_0a_1b/"), "/tokens/ipfsc_REDACTED/");
        assert!(matches!(redact("/pins?name=ipfs"), Cow::Borrowed(_)));
        assert_eq!(redact("/id?api%2Dauth=pw&x=1"), "/id?api-auth=REDACTED&x=1");
    }

    #[test]
    fn only_api_auth_is_removed_from_a_request() {
        for (sent, expected) in [
            (
                "/cat?api-auth=a&arg=%2Fx+y&api%2dauth=b&&z",
                "/cat?arg=%2Fx+y&&z",
            ),
            ("http://peer/id?api-auth=a", "http://peer/id"),
            (
                "/id?arg=api-auth=a&my-api-auth=b",
                "/id?arg=api-auth=a&my-api-auth=b",
            ),
        ] {
            let mut request = http::Request::post(sent).body(()).unwrap();
            remove_api_auth(&mut request);
            assert_eq!(request.uri().to_string(), expected);
        }
    }
}

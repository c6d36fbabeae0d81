//! Removes credentials from the target of a request before it is logged.

use std::borrow::Cow;

use crate::types::TOKEN_PREFIX;

/// The query parameter in which the `ipfs` command sends the secret of its `--api-auth` option with every request.
const API_AUTH: &str = "api-auth=";

/// Returns the request target with each scoped token and each `api-auth` value replaced by `REDACTED`.
pub fn redact(target: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(target);
    for marker in [API_AUTH, TOKEN_PREFIX] {
        let Some((start, rest)) = text.split_once(marker) else { continue };
        let mut redacted = start.to_owned();
        for part in rest.split(marker) {
            let is_end =
                |c: char| if marker == API_AUTH { c == '&' } else { !c.is_ascii_hexdigit() && c != '_' };
            let (secret, after) = part.split_at(part.find(is_end).unwrap_or(part.len()));
            redacted.extend([marker, if secret.is_empty() { "" } else { "REDACTED" }, after]);
        }
        text = Cow::Owned(redacted);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_and_values_of_api_auth_are_removed() {
        assert_eq!(redact("/api/v0/id?api-auth=basic%3Ame%3Apw&x=1"), "/api/v0/id?api-auth=REDACTED&x=1");
        assert_eq!(
            redact("/add?api-auth=ipfsc_0a_1b&name=ipfsc_2c_3d"),
            "/add?api-auth=REDACTED&name=ipfsc_REDACTED"
        );
        assert_eq!(redact("/tokens/ipfsc_0a_1b/"), "/tokens/ipfsc_REDACTED/");
        assert!(matches!(redact("/pins?name=ipfs"), Cow::Borrowed(_)));
    }
}

//! The URL of a REST API: `[http[s]://][user[:password]@]host[:port][/prefix]`.

use std::fmt;

use cluster_types::go::quote::quote;
use http::uri::{Authority, PathAndQuery};
use percent_encoding::percent_decode_str;

/// The parsed URL of a REST API. Its `Debug` output omits the credentials.
#[derive(Clone)]
pub struct ApiUrl {
    https: Option<bool>,
    /// The host and the port as they were written.
    pub(super) authority: Authority,
    /// The path below which a reverse proxy serves the API. It is empty, or starts with a slash and
    /// ends without one.
    pub(super) prefix: String,
    /// The percent-decoded user name and password.
    pub(super) credentials: Option<(String, String)>,
}

/// Why a text is not an [`ApiUrl`]. `url` is that text without its credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
#[non_exhaustive]
pub enum UrlError {
    #[error("{} has {flaw}; write host:port or http[s]://host[:port][/prefix]", quote(.url))]
    Malformed { url: String, flaw: &'static str },
    #[error("{} is invalid; percent-encode the password, for example / as %2F", quote(.url))]
    SlashInPassword { url: String },
}

impl ApiUrl {
    /// Parses a URL. Without a scheme, the port is required.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let failed = |flaw| UrlError::new(text, flaw);

        let (https, rest) = match text.split_once("://") {
            None => (None, text),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
            Some(_) => return Err(failed("an unknown scheme")),
        };

        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (user_info, authority) = authority.rsplit_once('@').unwrap_or(("", authority));
        let authority = authority
            .parse::<Authority>()
            .ok()
            .filter(|authority| !authority.host().is_empty());
        let authority = authority.ok_or_else(|| failed("no valid host"))?;
        let needs_port = https.is_none() || authority.as_str() != authority.host();
        if needs_port && authority.port_u16().is_none() {
            return Err(failed("no valid port"));
        }

        let prefix = path.trim_end_matches('/');
        if prefix.contains(['?', '#']) || format!("{prefix}/").parse::<PathAndQuery>().is_err() {
            return Err(failed("an invalid path prefix"));
        }

        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        let credentials = (!user_info.is_empty()).then(|| (decoded(user), decoded(password)));
        Ok(Self {
            https,
            authority,
            prefix: prefix.to_owned(),
            credentials,
        })
    }

    /// Returns whether the scheme is `https`, or `None` if the URL has no scheme.
    pub fn is_https(&self) -> Option<bool> {
        self.https
    }

    /// Returns whether the URL contains a user name or a password.
    pub fn has_credentials(&self) -> bool {
        self.credentials.is_some()
    }
}

impl fmt::Debug for ApiUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ApiUrl({}{})", self.authority, self.prefix)
    }
}

impl UrlError {
    fn new(text: &str, flaw: &'static str) -> Self {
        let url = without_credentials(text);

        // A slash in the password ends the authority early, so `flaw` would blame the wrong part.
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        match rest.rsplit_once('@') {
            Some((user_info, _)) if user_info.contains('/') => Self::SlashInPassword { url },
            _ => Self::Malformed { url, flaw },
        }
    }
}

/// Removes the credentials from a URL, even a malformed one, so that it can be displayed. A
/// multiaddress is unchanged.
pub fn without_credentials(text: &str) -> String {
    if text.starts_with('/') {
        return text.to_owned();
    }
    let Some((before, host)) = text.rsplit_once('@') else {
        return text.to_owned();
    };

    match before.split_once("://") {
        Some((scheme, _)) if !scheme.contains(':') => format!("{scheme}://{host}"),
        _ => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_into_their_parts() {
        for (text, https, authority, prefix) in [
            ("peer:9094", None, "peer:9094", ""),
            ("[::1]:9094", None, "[::1]:9094", ""),
            ("http://[::1]/", Some(false), "[::1]", ""),
            (
                "HTTPS://example.org:8443/a/@b/",
                Some(true),
                "example.org:8443",
                "/a/@b",
            ),
        ] {
            let url = ApiUrl::parse(text).unwrap();
            assert_eq!(
                (url.https, url.authority.as_str(), url.prefix.as_str()),
                (https, authority, prefix)
            );
            assert!(!url.has_credentials(), "{text}");
        }
        let url = ApiUrl::parse("https://me:p%2C:@ss@peer").unwrap();
        assert_eq!(
            url.credentials,
            Some(("me".to_owned(), "p,:@ss".to_owned()))
        );
    }

    #[test]
    fn errors_name_the_url_without_its_password() {
        for (text, expected) in [
            ("ftp://me:secret@x", "\"ftp://x\" has an unknown scheme"),
            ("me:secret@x", "\"x\" has no valid port"),
            (
                "http://me:hun/ter2@x:1/a",
                "\"http://x:1/a\" is invalid; percent-encode the password",
            ),
            ("http://x:99999", "\"http://x:99999\" has no valid"),
            ("http://", "\"http://\" has no valid host"),
            (":9094", "\":9094\" has no valid host"),
            (
                "http://x/a?b",
                "\"http://x/a?b\" has an invalid path prefix",
            ),
        ] {
            let error = ApiUrl::parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}

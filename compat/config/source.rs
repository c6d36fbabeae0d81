//! Fetching of a remote configuration from the URL in `source`.

use std::borrow::Cow;
use std::time::Duration;

use cluster_types::text::MAX_FILE_BYTES;

use super::Error;

/// Timeout for fetching a remote configuration. The Go implementation has none, but a peer that
/// fails and is restarted is better than one that hangs silently at startup.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);

const REDACTED: &str = "REDACTED";

/// Fetches the text of a configuration, following redirects.
pub(super) async fn fetch(url: &str) -> Result<String, Error> {
    let shown = display_source(url);
    tracing::info!(target: "config", "loading configuration from {shown}");

    let unreachable = |reason: reqwest::Error| {
        // The URL may hold credentials, and only the innermost cause says what went wrong.
        let reason = reason.without_url();
        let mut cause: &dyn std::error::Error = &reason;
        while let Some(inner) = cause.source() {
            cause = inner;
        }

        tracing::error!(target: "config", "{reason} for {shown}: {cause}");
        Error::Fetch(url.to_owned())
    };
    let client = cluster_outbound::client_builder()
        .timeout(FETCH_TIMEOUT)
        .build()
        .map_err(unreachable)?;
    let mut response = client
        .get(&*with_scheme(url))
        .send()
        .await
        .map_err(unreachable)?;

    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
        body.extend_from_slice(&chunk);
        if body.len() as u64 > MAX_FILE_BYTES {
            return Err(Error::SourceTooLarge(url.to_owned()));
        }
    }

    let body = cluster_types::text::decode(body, &shown);
    let status = response.status().as_u16();
    if status >= 300 {
        // An error page may repeat the query.
        let body = if url.contains('?') {
            REDACTED.to_owned()
        } else {
            body
        };
        return Err(Error::FetchStatus { status, body });
    }
    Ok(body)
}

/// Returns the URL of a remote configuration without its user name, password and query, for logs
/// and error messages. An `@` in the path, as in `/repo@main/service.json`, is kept.
pub fn display_source(url: &str) -> String {
    let (url, query) = match url.split_once('?') {
        Some((url, _)) => (url, format!("?{REDACTED}")),
        None => (url, String::new()),
    };

    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = authority
        .rsplit_once('@')
        .map_or(authority, |(_, host)| host);
    format!("{scheme}{host}{path}{query}")
}

/// Prepends `http://` to a URL that has no scheme, such as `127.0.0.1:8080/ipns/…`.
fn with_scheme(url: &str) -> Cow<'_, str> {
    let begins_with_a_host = url.starts_with(|c: char| c.is_alphanumeric() || c == '[');
    if begins_with_a_host && !url.contains("://") {
        format!("http://{url}").into()
    } else {
        url.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetch_error_omits_the_credentials_of_the_url() {
        for (url, expected) in [
            (
                "https://ann:p@ss@example.org/a.json",
                "https://example.org/a.json",
            ),
            ("ann:pass@example.org:8080", "example.org:8080"),
            (
                "https://example.org/repo@main/a.json",
                "https://example.org/repo@main/a.json",
            ),
            ("not a url", "not a url"),
        ] {
            let message = Error::Fetch(url.to_owned()).to_string();
            assert_eq!(
                message,
                format!("could not fetch configuration from source: {expected}")
            );
        }
    }

    #[test]
    fn url_without_scheme_defaults_to_http() {
        for (url, expected) in [
            (
                "127.0.0.1:8080/ipns/example.org",
                "http://127.0.0.1:8080/ipns/example.org",
            ),
            ("localhost:8080/ipns/x", "http://localhost:8080/ipns/x"),
            ("https://x/y", "https://x/y"),
            ("ftp://x/y", "ftp://x/y"),
            ("/ipns/example.org", "/ipns/example.org"),
        ] {
            assert_eq!(with_scheme(url), expected);
        }
    }
}

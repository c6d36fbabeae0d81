//! Shared parts of the HTML pages that the gateway generates.
//!
//! Names and messages are untrusted, so they are escaped on output. The content security policy
//! also prevents a page from loading resources or running scripts.

use std::fmt::Write as _;
use std::sync::LazyLock;

pub(super) use cluster_http::html::escape;
use cluster_http::respond::{Body, Response};
use cluster_types::byte_text;
use cluster_types::go::query::path_escape_raw;
use http::StatusCode;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use sha2::{Digest as _, Sha256};

use super::ContentRequest;

const STYLE: &str = include_str!("page.css");
/// Size limit for the links in a page's breadcrumbs; later path segments are plain text. Each link
/// repeats the preceding path, so the size grows quadratically.
const MAX_LINKED_BYTES: usize = 1 << 20;
/// The source files that determine the appearance of generated pages.
const SOURCES: [&str; 4] = [
    STYLE,
    include_str!("pages.rs"),
    include_str!("listing.rs"),
    include_str!("preview.rs"),
];

/// Hash of [`SOURCES`] for entity tags, so that a new version of the page layout invalidates cached
/// pages.
pub(super) static LAYOUT_VERSION: LazyLock<String> =
    LazyLock::new(|| hex::encode(&Sha256::digest(SOURCES.concat())[..6]));

/// Wraps the HTML fragment `body` in a complete page.
pub(super) fn page(title: &str, body: &str) -> String {
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{}</title>\n\
         <style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n{body}</main>\n</body>\n</html>\n",
        escape(&byte_text::printable(title))
    )
}

/// Renders an HTML error page.
pub(super) fn error(status: StatusCode, message: &str) -> String {
    let title = status.to_string();
    page(
        &title,
        &format!("<h1>{}</h1>\n<p>{}</p>\n", escape(&title), escape(message)),
    )
}

/// Builds the response for a generated HTML page, with a restrictive content security policy.
pub(super) fn response(mut page: String) -> Response {
    // The response is charged for its length.
    page.shrink_to_fit();
    let mut response = Response::new(Body::whole(page));
    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/html; charset=utf-8"),
    );
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let policy =
        "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'";
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
    response
}

/// Renders the content path as breadcrumbs, with a link for each segment.
pub(super) fn breadcrumbs(request: &ContentRequest<'_>) -> String {
    let gateway = escape(&request.link_prefix());
    let mut segments = request
        .text
        .split('/')
        .filter(|segment| !segment.is_empty());
    let mut out = format!("/{}", segments.next().unwrap_or_default());
    // On a DNSLink website, URLs omit the namespace and the root of the content path.
    let mut href = if request.is_website() {
        String::new()
    } else {
        out.clone()
    };

    for (at, segment) in segments.enumerate() {
        let label = escape(&byte_text::printable(segment));
        if out.len() > MAX_LINKED_BYTES {
            write!(out, "/{label}").unwrap_or_default();
            continue;
        }

        if at > 0 || !request.is_website() {
            write!(href, "/{}", path_escape_raw(&byte_text::to_bytes(segment))).unwrap_or_default();
        }
        let href = if href.is_empty() { "/" } else { &href };
        write!(out, "/<a href=\"{gateway}{}\">{label}</a>", escape(href)).unwrap_or_default();
    }

    out
}

/// Renders a link to a CID with `query` appended. A DNSLink website serves no other CIDs, so it
/// links to `cid.ipfs.tech`.
pub(super) fn link(request: &ContentRequest<'_>, cid: &str, query: &str, text: &str) -> String {
    let text = escape(text);
    if request.is_website() {
        return format!(
            "<a class=\"ipfs-hash\" translate=\"no\" href=\"https://cid.ipfs.tech/#{cid}\" \
             target=\"_blank\" rel=\"noreferrer noopener\">{text}</a>"
        );
    }

    let gateway = escape(&request.link_prefix());
    format!(
        "<a class=\"ipfs-hash\" translate=\"no\" href=\"{gateway}/ipfs/{cid}{}\">{text}</a>",
        escape(query)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_is_escaped() {
        let evil = "\"><script>alert('1')</script>&amp;\u{202e}gpj.exe\0\n";
        let escaped = escape(evil);
        assert!(
            !escaped.contains(['<', '>', '"', '\'', '\0', '\u{202e}']),
            "{escaped}"
        );
        assert!(
            escaped.contains("&amp;amp;") && escaped.ends_with('\n'),
            "{escaped}"
        );
        let page = error(StatusCode::NOT_FOUND, evil);
        assert!(
            page.contains("404 Not Found") && !page.contains("<script"),
            "{page}"
        );
        assert_eq!(LAYOUT_VERSION.len(), 12);
    }
}

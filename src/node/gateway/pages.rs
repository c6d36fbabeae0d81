//! The pages that the gateway makes itself: what they have in common.
//!
//! Names and texts are untrusted: each is escaped where it is written, and a page can load nothing and run nothing.

use std::fmt::Write as _;
use std::sync::LazyLock;

use cluster_compat::go::query::path_escape;
use cluster_compat::http::respond::{Body, Response};
use http::StatusCode;
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use sha2::{Digest as _, Sha256};

use super::ContentRequest;

const STYLE: &str = include_str!("page.css");
/// Bytes of HTML after which the steps of a path get no more links: each link repeats the path before it.
const MAX_LINKED_BYTES: usize = 1 << 20;
/// What makes the pages what they are.
const SOURCES: [&str; 4] =
    [STYLE, include_str!("pages.rs"), include_str!("listing.rs"), include_str!("preview.rs")];

/// Names the looks of the pages: those of another version are not the same page.
pub(super) static LOOKS: LazyLock<String> =
    LazyLock::new(|| hex::encode(&Sha256::digest(SOURCES.concat())[..6]));

/// A text in HTML, in an attribute too.
pub(super) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            // what turns the text behind it around, or cannot be seen
            '\0'..='\x08' | '\x0b'..='\x1f' | '\x7f' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                out.push('\u{fffd}');
            }
            other => out.push(other),
        }
    }
    out
}

/// A page around its `body`, which is HTML.
pub(super) fn page(title: &str, body: &str) -> String {
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{}</title>\n\
         <style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n{body}</main>\n</body>\n</html>\n",
        escape(title)
    )
}

/// What went wrong.
pub(super) fn error(status: StatusCode, message: &str) -> String {
    let title = status.to_string();
    page(&title, &format!("<h1>{}</h1>\n<p>{}</p>\n", escape(&title), escape(message)))
}

/// An answer with a page.
pub(super) fn response(page: String) -> Response {
    let mut response = Response::new(Body::whole(page));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    let policy = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'";
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
    response
}

/// The steps of a path, each a link to its place.
pub(super) fn steps(request: &ContentRequest<'_>) -> String {
    let gateway = escape(&request.gateway());
    let mut segments = request.text.split('/').filter(|segment| !segment.is_empty());
    let mut out = format!("/{}", segments.next().unwrap_or_default());
    // a website has no other content beside its own
    let mut place = if request.is_website() { String::new() } else { out.clone() };
    for (at, segment) in segments.enumerate() {
        if out.len() > MAX_LINKED_BYTES {
            write!(out, "/{}", escape(segment)).unwrap_or_default();
            continue;
        }
        if at > 0 || !request.is_website() {
            write!(place, "/{}", path_escape(segment)).unwrap_or_default();
        }
        let place = if place.is_empty() { "/" } else { &place };
        write!(out, "/<a href=\"{gateway}{}\">{}</a>", escape(place), escape(segment)).unwrap_or_default();
    }
    out
}

/// A link to a CID, wherever the page is, with `query` behind it.
pub(super) fn link(request: &ContentRequest<'_>, cid: &str, query: &str, text: &str) -> String {
    let text = escape(text);
    if request.is_website() {
        return format!(
            "<a class=\"ipfs-hash\" translate=\"no\" href=\"https://cid.ipfs.tech/#{cid}\" target=\"_blank\" \
             rel=\"noreferrer noopener\">{text}</a>"
        );
    }
    let gateway = escape(&request.gateway());
    format!(
        "<a class=\"ipfs-hash\" translate=\"no\" href=\"{gateway}/ipfs/{cid}{}\">{text}</a>",
        escape(query)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_stays_a_text() {
        let evil = "\"><script>alert('1')</script>&amp;\u{202e}gpj.exe\0\n";
        let escaped = escape(evil);
        assert!(!escaped.contains(['<', '>', '"', '\'', '\0', '\u{202e}']), "{escaped}");
        assert!(escaped.contains("&amp;amp;") && escaped.ends_with('\n'), "{escaped}");
        let page = error(StatusCode::NOT_FOUND, evil);
        assert!(page.contains("404 Not Found") && !page.contains("<script"), "{page}");
        assert_eq!(LOOKS.len(), 12);
    }
}

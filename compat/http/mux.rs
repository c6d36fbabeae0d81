//! A request router that matches an ordered table of routes as gorilla/mux 1.8.1 does.
//!
//! ```text
//!  /pins/{hash}/recover              one segment
//!  /pins/{type:ipfs|ipns}/{path:.*}  one of several words; the rest, empty or with slashes
//!  /content/{path:(?s).*}            the rest, also with line feeds
//! ```

use std::borrow::Cow;

pub use cluster_types::go::query::{escape_path, lossy};
use http::{Method, StatusCode, Uri};
use percent_encoding::percent_decode;

use super::conn::RawTarget;
use super::respond::{self, Body, Response};

/// One entry of a route table.
#[derive(Debug, Clone, Copy)]
pub struct Route<T> {
    /// The HTTP method, such as `GET`.
    pub method: &'static str,
    /// The path pattern. Segments of the form `{name}`, `{name:a|b}` and `{name:.*}` are captured.
    pub pattern: &'static str,
    /// The value that [`Mux::find`] returns for this route.
    pub target: T,
}

/// A route table. The first matching route wins.
#[derive(Debug)]
pub struct Mux<T> {
    routes: Vec<Compiled<T>>,
    /// Index of the first route that the Go implementation does not have.
    first_added: usize,
}

#[derive(Debug)]
struct Compiled<T> {
    method: &'static str,
    /// The literal start of the pattern, used to reject most paths quickly.
    prefix: &'static str,
    segments: Vec<Segment>,
    target: T,
}

#[derive(Debug)]
enum Segment {
    Literal(&'static str),
    Any(&'static str),
    OneOf(&'static str, Vec<&'static str>),
    /// The name, and whether line feeds match.
    Rest(&'static str, bool),
}

/// The path parameters that a route captured. Each invalid UTF-8 byte is replaced by U+FFFD, as Go
/// prints it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Params(Vec<(&'static str, String)>);

impl Params {
    /// Returns the value of the path parameter `name`, or the empty string if the route has no such
    /// parameter.
    pub fn get(&self, name: &str) -> &str {
        self.0
            .iter()
            .find(|(known, _)| *known == name)
            .map_or("", |(_, value)| value.as_str())
    }
}

/// The result of a route lookup.
#[derive(Debug, PartialEq, Eq)]
pub enum Found<'a, T> {
    /// The target of the matching route, and its path parameters.
    Route(&'a T, Params),
    /// No route matches. The response should be 404.
    NotFound,
    /// A route matches the path but not the method. The response should be 405 with an empty body.
    MethodNotAllowed,
}

impl<T> Mux<T> {
    /// Compiles a route table. The order of `routes` is the order of matching.
    pub fn new(routes: impl IntoIterator<Item = Route<T>>) -> Self {
        Self {
            routes: routes.into_iter().map(Compiled::new).collect(),
            first_added: usize::MAX,
        }
    }

    /// Marks the routes from index `first` on as additions to the Go implementation's. Such routes
    /// do not affect the choice between 404 and 405 for requests that they do not match.
    #[must_use]
    pub fn with_additions_from(self, first: usize) -> Self {
        Self {
            first_added: first,
            ..self
        }
    }

    /// Finds the route for a method and a percent-decoded path.
    ///
    /// As in gorilla/mux, a path that matches with the wrong method gives 404 rather than 405 if
    /// any later route has the request's method.
    pub fn find(&self, method: &Method, path: &[u8]) -> Found<'_, T> {
        let mut is_known_path = false;
        for (at, route) in self.routes.iter().enumerate() {
            let is_same_method = route.method == method.as_str();
            let is_go_route = at < self.first_added;
            match route.captures(path) {
                Some(params) if is_same_method => return Found::Route(&route.target, params),
                Some(_) if is_go_route => is_known_path = true,
                None if is_go_route && is_same_method => is_known_path = false,
                _ => {}
            }
        }

        if is_known_path {
            Found::MethodNotAllowed
        } else {
            Found::NotFound
        }
    }
}

impl Segment {
    fn parse(text: &'static str) -> Self {
        let Some(inner) = text
            .strip_prefix('{')
            .and_then(|text| text.strip_suffix('}'))
        else {
            return Self::Literal(text);
        };

        match inner.split_once(':') {
            None => Self::Any(inner),
            Some((name, ".*")) => Self::Rest(name, false),
            Some((name, "(?s).*")) => Self::Rest(name, true),
            Some((name, words)) => Self::OneOf(name, words.split('|').collect()),
        }
    }
}

impl<T> Compiled<T> {
    fn new(route: Route<T>) -> Self {
        let segments = route.pattern.split('/').skip(1).map(Segment::parse);
        Self {
            method: route.method,
            prefix: route.pattern.split('{').next().unwrap_or_default(),
            segments: segments.collect(),
            target: route.target,
        }
    }

    /// Returns the path parameters if `path` matches the pattern.
    fn captures(&self, path: &[u8]) -> Option<Params> {
        if !path.starts_with(self.prefix.as_bytes()) {
            return None;
        }

        let mut rest = path.strip_prefix(b"/")?;
        let mut params = Params::default();
        for (i, segment) in self.segments.iter().enumerate() {
            if let Segment::Rest(name, takes_line_feeds) = segment {
                // A `{name:.*}` segment does not match a path with a line feed, because `.` does
                // not match one in Go's regular expressions.
                if !takes_line_feeds && rest.contains(&b'\n') {
                    return None;
                }
                params.0.push((*name, lossy(rest)));
                return Some(params);
            }

            let is_last = i + 1 == self.segments.len();
            let (this, next) = match rest.iter().position(|byte| *byte == b'/') {
                Some(slash) if !is_last => (&rest[..slash], &rest[slash + 1..]),
                None if is_last => (rest, &[][..]),
                _ => return None,
            };

            match segment {
                Segment::Literal(text) if this == text.as_bytes() => {}
                Segment::Any(name) if !this.is_empty() => params.0.push((*name, lossy(this))),
                Segment::OneOf(name, words) if words.iter().any(|word| word.as_bytes() == this) => {
                    params.0.push((*name, lossy(this)));
                }
                _ => return None,
            }
            rest = next;
        }
        Some(params)
    }
}

/// Returns the percent-decoded path of a URI.
pub fn decoded_path(uri: &Uri) -> Cow<'_, [u8]> {
    percent_decode(uri.path().as_bytes()).into()
}

/// Builds a 405 response as the Go implementation sends it: without a body or an `Allow` header.
pub fn method_not_allowed() -> Response {
    respond::empty(StatusCode::METHOD_NOT_ALLOWED)
}

/// Returns the redirect that a request needs for an unclean path or a trailing slash, if any. The
/// query is kept as it was sent.
pub fn redirect_of<B>(request: &http::Request<B>) -> Option<Response> {
    let query = sent_query(request);
    slash_redirect_to(request.method(), request.uri(), &query)
        .or_else(|| clean_redirect_to(request.uri(), &query))
}

/// Returns a 301 redirect to the cleaned path if the path has repeated slashes or dot segments. The
/// query is kept as it was sent.
pub fn clean_redirect_of<B>(request: &http::Request<B>) -> Option<Response> {
    clean_redirect_to(request.uri(), &sent_query(request))
}

/// Returns the query as the client sent it, including its `?` and without the escaping added for
/// [`Uri`].
fn sent_query<B>(request: &http::Request<B>) -> Vec<u8> {
    match request.extensions().get::<RawTarget>() {
        Some(RawTarget(raw)) => {
            memchr::memchr(b'?', raw).map_or_else(Vec::new, |at| raw[at..].to_vec())
        }
        None => query(request.uri()).into_bytes(),
    }
}

/// Returns a 307 redirect that removes a trailing slash from a path other than `/`.
fn slash_redirect_to(method: &Method, uri: &Uri, query: &[u8]) -> Option<Response> {
    let path = decoded_path(uri);
    let shorter = path.strip_suffix(b"/")?;
    if shorter.is_empty() {
        return None;
    }

    let origin = origin(uri);
    let mut location = escape_path(shorter);
    let looks_like_host = location.starts_with("//") && !location.starts_with("///");
    if origin.is_empty() && !looks_like_host {
        location = clean(&location);
    }
    let location = format!("{origin}{location}{}", String::from_utf8_lossy(query));

    let body = match *method {
        Method::GET => Body::whole(format!(
            "<a href=\"{}\">Temporary Redirect</a>.\n\n",
            escape_html(&location)
        )),
        _ => Body::empty(),
    };
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if matches!(*method, Method::GET | Method::HEAD) {
        let html = http::HeaderValue::from_static("text/html; charset=utf-8");
        response
            .headers_mut()
            .insert(http::header::CONTENT_TYPE, html);
    }

    // The Go implementation escapes non-ASCII bytes in the `Location` of a 307, but not in that of
    // a 301.
    let location: Vec<u8> = location.bytes().flat_map(escape_beyond_ascii).collect();
    insert_location(&mut response, &location);
    Some(response)
}

fn escape_beyond_ascii(byte: u8) -> Vec<u8> {
    if byte.is_ascii() {
        vec![byte]
    } else {
        format!("%{byte:02x}").into_bytes()
    }
}

fn clean_redirect_to(uri: &Uri, query: &[u8]) -> Option<Response> {
    let path = decoded_path(uri);
    if is_clean(&path) {
        return None;
    }

    let mut response = respond::empty(StatusCode::MOVED_PERMANENTLY);
    let location = format!("{}{}", origin(uri), escape_path(&clean_bytes(&path)));
    insert_location(&mut response, &[location.as_bytes(), query].concat());
    Some(response)
}

fn insert_location(response: &mut Response, location: &[u8]) {
    if let Ok(value) = http::HeaderValue::from_bytes(location) {
        response.headers_mut().insert(http::header::LOCATION, value);
    }
}

/// Returns `scheme://host` of an absolute URI, or the empty string for any other URI.
fn origin(uri: &Uri) -> String {
    match (uri.scheme_str(), uri.authority()) {
        (Some(scheme), Some(authority)) => format!("{scheme}://{authority}"),
        _ => String::new(),
    }
}

fn query(uri: &Uri) -> String {
    uri.query()
        .map_or_else(String::new, |query| format!("?{query}"))
}

fn is_clean(path: &[u8]) -> bool {
    // Nearly all paths are clean, so only those that contain `//` or `/.` are cleaned and compared.
    let suspicious = path.windows(2).any(|pair| pair == b"//" || pair == b"/.");
    path.first() == Some(&b'/') && (!suspicious || clean_bytes(path) == path)
}

/// Cleans an absolute path like Go's `path.Clean`, but keeps a trailing slash.
pub(super) fn clean_bytes(path: &[u8]) -> Vec<u8> {
    let mut segments: Vec<&[u8]> = Vec::new();
    for segment in path.split(|byte| *byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => {
                segments.pop();
            }
            segment => segments.push(segment),
        }
    }

    let mut cleaned = Vec::with_capacity(path.len() + 1);
    for segment in &segments {
        cleaned.push(b'/');
        cleaned.extend_from_slice(segment);
    }
    if cleaned.is_empty() || path.ends_with(b"/") {
        cleaned.push(b'/');
    }
    cleaned
}

fn clean(path: &str) -> String {
    String::from_utf8_lossy(&clean_bytes(path.as_bytes())).into_owned()
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&#34;")
        .replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(response: Option<Response>) -> Option<String> {
        response.map(|response| {
            response.headers()[http::header::LOCATION]
                .to_str()
                .unwrap()
                .to_string()
        })
    }

    fn table() -> Mux<u8> {
        let route = |method, pattern, target| Route {
            method,
            pattern,
            target,
        };
        Mux::new([
            route("GET", "/id", 1),
            route("POST", "/pins/{hash}/recover", 2),
            route("GET", "/pins/{hash}", 3),
            route("POST", "/pins/{keyType:ipfs|ipns|ipld}/{path:.*}", 4),
            route("DELETE", "/pins/{hash}", 5),
            route("GET", "/health", 6),
        ])
    }

    #[test]
    fn the_first_route_that_matches_wins() {
        let mux = table();
        let found = |method, path: &str| match mux.find(&method, path.as_bytes()) {
            Found::Route(target, params) => {
                (*target, params.get("hash").to_string() + params.get("path"))
            }
            other => panic!("{path}: {other:?}"),
        };
        assert_eq!(
            found(Method::POST, "/pins/ipfs/recover"),
            (2, "ipfs".into())
        );
        assert_eq!(found(Method::GET, "/pins/ipfs"), (3, "ipfs".into()));
        assert_eq!(found(Method::POST, "/pins/ipns/a/b"), (4, "a/b".into()));
        assert_eq!(found(Method::POST, "/pins/ipns/"), (4, String::new()));
    }

    #[test]
    fn later_route_with_same_method_turns_405_into_404() {
        let mux = table();
        assert_eq!(mux.find(&Method::DELETE, b"/id"), Found::NotFound);
        assert_eq!(
            mux.find(&Method::DELETE, b"/health"),
            Found::MethodNotAllowed
        );
        assert_eq!(mux.find(&Method::HEAD, b"/id"), Found::MethodNotAllowed);
        assert_eq!(mux.find(&Method::GET, b"/pins/a/b"), Found::NotFound);
        assert_eq!(mux.find(&Method::POST, b"/pins/ipfs/a\nb"), Found::NotFound);
    }

    #[test]
    fn added_routes_do_not_affect_other_requests() {
        let route = |method, pattern| Route {
            method,
            pattern,
            target: (),
        };
        let mux = Mux::new([
            route("GET", "/id"),
            route("DELETE", "/added"),
            route("PATCH", "/id"),
        ]);
        let mux = mux.with_additions_from(1);
        assert_eq!(mux.find(&Method::DELETE, b"/id"), Found::MethodNotAllowed);
        assert_eq!(mux.find(&Method::GET, b"/added"), Found::NotFound);
        for (method, path) in [(Method::DELETE, "/added"), (Method::PATCH, "/id")] {
            assert!(
                matches!(mux.find(&method, path.as_bytes()), Found::Route(..)),
                "{path}"
            );
        }
    }

    #[test]
    fn trailing_slash_redirects_as_in_go() {
        let to = |target: &str| {
            let uri = target.parse().unwrap();
            location(slash_redirect_to(
                &Method::GET,
                &uri,
                query(&uri).as_bytes(),
            ))
        };
        assert_eq!(to("/id/?a=b%20c").as_deref(), Some("/id?a=b%20c"));
        assert_eq!(to("///id///").as_deref(), Some("/id/"));
        assert_eq!(to("//evil.com/").as_deref(), Some("//evil.com"));
        assert_eq!(to("/pins/a%2F").as_deref(), Some("/pins/a"));
        assert_eq!(to("/pins/%2F%2F").as_deref(), Some("/pins/"));
        assert_eq!(to("/%C3%A9/").as_deref(), Some("/%C3%A9"));
        assert_eq!(to("http://foo/id/").as_deref(), Some("http://foo/id"));
        assert_eq!(to("/"), None);
        assert_eq!(to("/id"), None);
    }

    #[test]
    fn unclean_path_redirects_permanently() {
        let to = |target: &str| {
            let uri = target.parse().unwrap();
            location(clean_redirect_to(&uri, query(&uri).as_bytes()))
        };
        assert_eq!(to("/pins//a?x=1").as_deref(), Some("/pins/a?x=1"));
        assert_eq!(to("/a/../id").as_deref(), Some("/id"));
        assert_eq!(to("/id/.").as_deref(), Some("/id"));
        assert_eq!(
            to("/api/v0/pin/add/%2Fipfs%2FQm").as_deref(),
            Some("/api/v0/pin/add/ipfs/Qm")
        );
        assert_eq!(to("/.well-known/x"), None);
        assert_eq!(to("/id/"), None);
    }

    #[test]
    fn redirect_keeps_raw_query() {
        let to = |target: &str, raw: &str| {
            let mut request = http::Request::get(target).body(()).unwrap();
            request
                .extensions_mut()
                .insert(RawTarget(raw.to_owned().into()));
            let response = redirect_of(&request).unwrap();
            response.headers()[http::header::LOCATION]
                .as_bytes()
                .to_vec()
        };
        assert_eq!(
            to("//id?a=%22%3C%C3%A9", "//id?a=\"<é"),
            "/id?a=\"<é".as_bytes()
        );
        assert_eq!(to("/id/?a=%22%3C%C3%A9", "/id/?a=\"<é"), b"/id?a=\"<%c3%a9");
    }
}

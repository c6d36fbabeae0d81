//! CORS middleware that behaves like the Go library rs/cors.

use std::sync::Arc;
use std::time::Duration;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderValue, ORIGIN,
    VARY,
};
use http::{Method, StatusCode};

use super::conn::Handler;
use super::respond::{self, Response};

/// The entry of a list of origins that matches no origin. An empty list cannot say that, because it
/// allows them all. No browser sends this origin, so Go peers treat the entry in the same way.
pub const NO_ORIGIN: &str = "none";

/// The `cors_*` keys of a configuration section. An empty list selects the default of rs/cors.
#[derive(Debug, Clone, Default)]
pub struct CorsOptions {
    /// Allowed origins. Each is `*`, an exact origin, or an origin with one `*` wildcard. Empty
    /// allows all origins.
    pub allowed_origins: Vec<String>,
    /// Allowed methods. Empty allows GET, POST and HEAD.
    pub allowed_methods: Vec<String>,
    /// Allowed request headers. Empty allows Accept, Content-Type and X-Requested-With.
    pub allowed_headers: Vec<String>,
    /// Response headers that scripts may read. Empty exposes none.
    pub exposed_headers: Vec<String>,
    /// Whether scripts may send credentials.
    pub allow_credentials: bool,
    /// How long a browser may cache a preflight response. Below one second,
    /// `Access-Control-Max-Age` is omitted.
    pub max_age: Duration,
}

/// A CORS policy, compiled from [`CorsOptions`].
#[derive(Debug)]
pub struct Cors {
    all_origins: bool,
    origins: Vec<String>,
    /// Wildcard origins, each split into the text before and after its `*`.
    patterns: Vec<(String, String)>,
    methods: Vec<String>,
    /// Whether `methods` comes from the configuration rather than from the defaults of rs/cors.
    has_listed_methods: bool,
    all_headers: bool,
    headers: Vec<String>,
    exposed: Option<HeaderValue>,
    allow_credentials: bool,
    max_age: Option<HeaderValue>,
}

/// Maximum number of empty items in a preflight's `Access-Control-Request-Headers`.
const MAX_EMPTY_ITEMS: usize = 16;

impl Cors {
    /// Compiles a CORS policy from its options.
    pub fn new(options: &CorsOptions) -> Self {
        let mut all_origins = options.allowed_origins.is_empty();
        let mut origins = Vec::new();
        let mut patterns = Vec::new();
        for origin in &options.allowed_origins {
            let origin = origin.to_lowercase();
            match origin.split_once('*') {
                _ if origin == "*" => all_origins = true,
                _ if origin == NO_ORIGIN => {}
                Some((before, after)) => patterns.push((before.to_string(), after.to_string())),
                None => origins.push(origin),
            }
        }

        let methods = match &options.allowed_methods[..] {
            [] => ["GET", "POST", "HEAD"].map(String::from).to_vec(),
            methods => methods.to_vec(),
        };

        let mut headers: Vec<String> = match &options.allowed_headers[..] {
            [] => ["accept", "content-type", "x-requested-with"]
                .map(String::from)
                .to_vec(),
            headers => headers.iter().map(|header| header.to_lowercase()).collect(),
        };
        headers.sort();
        headers.dedup();

        let exposed: Vec<String> = options
            .exposed_headers
            .iter()
            .map(|name| canonical_name(name))
            .collect();

        Self {
            all_origins,
            origins,
            patterns,
            methods,
            has_listed_methods: !options.allowed_methods.is_empty(),
            all_headers: headers.iter().any(|header| header == "*"),
            headers,
            exposed: if exposed.is_empty() {
                None
            } else {
                Some(crate::respond::header_safe(&exposed.join(", ")))
            },
            allow_credentials: options.allow_credentials,
            max_age: match options.max_age.as_secs() {
                0 => None,
                seconds => Some(HeaderValue::from(seconds)),
            },
        }
    }

    /// Wraps `handler` to respond to preflights and to add CORS headers to all other responses.
    pub fn layer(self: Arc<Self>, handler: Handler) -> Handler {
        let cors = self;
        Arc::new(move |request, peer| {
            if is_preflight(request.method(), request.headers()) {
                let response = cors.preflight(request.headers());
                return Box::pin(async move { response });
            }

            let method = request.method().clone();
            let origin = request.headers().get(ORIGIN).cloned();
            let cors = Arc::clone(&cors);
            let pending = handler(request, peer);
            Box::pin(async move {
                let mut response = pending.await;
                cors.decorate(&method, origin.as_ref(), response.headers_mut());
                response
            })
        })
    }

    fn decorate(&self, method: &Method, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
        headers.append(VARY, HeaderValue::from_static("Origin"));
        let Some(origin) = origin.filter(|origin| !origin.is_empty()) else {
            return;
        };
        if !self.allows_origin(origin) || !self.allows_method(method.as_str()) {
            return;
        }

        self.allow_origin(origin, headers);
        if let Some(exposed) = &self.exposed {
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone());
        }
        if self.allow_credentials {
            headers.insert(
                ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
    }

    fn preflight(&self, request: &HeaderMap) -> Response {
        let mut response = respond::empty(StatusCode::NO_CONTENT);
        let headers = response.headers_mut();
        headers.insert(
            VARY,
            HeaderValue::from_static(
                "Origin, Access-Control-Request-Method, Access-Control-Request-Headers",
            ),
        );

        let Some(origin) = request.get(ORIGIN).filter(|origin| !origin.is_empty()) else {
            return response;
        };
        let Some(method) = request.get(ACCESS_CONTROL_REQUEST_METHOD) else {
            return response;
        };

        let requested: Vec<&HeaderValue> = request
            .get_all(ACCESS_CONTROL_REQUEST_HEADERS)
            .iter()
            .collect();
        let is_allowed = self.allows_origin(origin)
            && method
                .to_str()
                .is_ok_and(|method| self.allows_method(method))
            && (self.all_headers || self.allows_headers(&requested));
        if !is_allowed {
            return response;
        }

        self.allow_origin(origin, headers);
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, method.clone());
        if requested.first().is_some_and(|first| !first.is_empty()) {
            for value in requested {
                headers.append(ACCESS_CONTROL_ALLOW_HEADERS, value.clone());
            }
        }
        if self.allow_credentials {
            headers.insert(
                ACCESS_CONTROL_ALLOW_CREDENTIALS,
                HeaderValue::from_static("true"),
            );
        }
        if let Some(max_age) = &self.max_age {
            headers.insert(ACCESS_CONTROL_MAX_AGE, max_age.clone());
        }
        response
    }

    fn allow_origin(&self, origin: &HeaderValue, headers: &mut HeaderMap) {
        let value = if self.all_origins {
            HeaderValue::from_static("*")
        } else {
            origin.clone()
        };
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, value);
    }

    /// Returns whether a web page from `origin` may send a mutating request with `method`. The
    /// default policy of rs/cors (POST from every origin) does not count: the configuration must
    /// list origins or methods explicitly.
    #[doc(hidden)]
    pub fn allows_write(&self, origin: &HeaderValue, method: &Method) -> bool {
        (self.has_listed_methods || !self.all_origins)
            && self.allows_origin(origin)
            && self.allows_method(method.as_str())
    }

    /// Returns whether web pages of every origin are allowed.
    pub fn allows_all_origins(&self) -> bool {
        self.all_origins
    }

    /// Returns whether a web page from `origin` is allowed.
    pub fn allows_origin(&self, origin: &HeaderValue) -> bool {
        self.all_origins || self.names_origin(origin)
    }

    /// Returns whether an entry other than `*` matches `origin`.
    pub fn names_origin(&self, origin: &HeaderValue) -> bool {
        let origin = String::from_utf8_lossy(origin.as_bytes()).to_lowercase();
        self.origins.contains(&origin)
            || self.patterns.iter().any(|(before, after)| {
                origin.len() >= before.len() + after.len()
                    && origin.starts_with(before.as_str())
                    && origin.ends_with(after.as_str())
            })
    }

    fn allows_method(&self, method: &str) -> bool {
        method == "OPTIONS" || self.methods.iter().any(|allowed| allowed == method)
    }

    /// Checks a preflight's header names. As in rs/cors, they must be lower case, sorted and
    /// unique, as browsers send them.
    fn allows_headers(&self, requested: &[&HeaderValue]) -> bool {
        let mut next = 0;
        let mut n_empty = 0;
        for value in requested {
            for item in value.as_bytes().split(|byte| *byte == b',') {
                let Some(item) = trim_one_blank(item) else {
                    return false;
                };

                if item.is_empty() {
                    n_empty += 1;
                    if n_empty > MAX_EMPTY_ITEMS {
                        return false;
                    }
                    continue;
                }

                let remaining = &self.headers[next..];
                match remaining
                    .iter()
                    .position(|allowed| allowed.as_bytes() == item)
                {
                    Some(found) => next += found + 1,
                    None => return false,
                }
            }
        }
        true
    }
}

fn is_preflight(method: &Method, headers: &HeaderMap) -> bool {
    method == Method::OPTIONS
        && headers
            .get(ACCESS_CONTROL_REQUEST_METHOD)
            .is_some_and(|method| !method.is_empty())
}

/// Trims at most one space or tab from each side of `item`. Returns `None` if there are more.
fn trim_one_blank(item: &[u8]) -> Option<&[u8]> {
    let is_blank = |byte: &u8| *byte == b' ' || *byte == b'\t';
    let item = match item {
        [first, rest @ ..] if is_blank(first) => rest,
        item => item,
    };
    let item = match item {
        [rest @ .., last] if is_blank(last) => rest,
        item => item,
    };

    let has_more = item.first().is_some_and(is_blank) || item.last().is_some_and(is_blank);
    if has_more { None } else { Some(item) }
}

/// Returns a header name in Go's canonical form: `x-stream-output` becomes `X-Stream-Output`.
pub fn canonical_name(name: &str) -> String {
    let mut canonical = String::with_capacity(name.len());
    let mut starts_word = true;
    for c in name.chars() {
        if starts_word {
            canonical.push(c.to_ascii_uppercase());
        } else {
            canonical.push(c.to_ascii_lowercase());
        }
        starts_word = c == '-';
    }
    canonical
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generated() -> Cors {
        Cors::new(&CorsOptions {
            allowed_origins: vec!["*".into()],
            allowed_methods: vec!["GET".into()],
            exposed_headers: vec!["Content-Type".into(), "x-stream-output".into()],
            allow_credentials: true,
            ..CorsOptions::default()
        })
    }

    fn requested(origin: &str, method: &str, headers: Option<&str>) -> HeaderMap {
        let mut map = HeaderMap::new();
        map.insert(ORIGIN, origin.parse().unwrap());
        map.insert(ACCESS_CONTROL_REQUEST_METHOD, method.parse().unwrap());
        if let Some(headers) = headers {
            map.insert(ACCESS_CONTROL_REQUEST_HEADERS, headers.parse().unwrap());
        }
        map
    }

    fn is_granted(cors: &Cors, requested: &HeaderMap) -> bool {
        cors.preflight(requested)
            .headers()
            .contains_key(ACCESS_CONTROL_ALLOW_ORIGIN)
    }

    #[test]
    fn preflight_needs_allowed_method_and_sorted_lower_case_headers() {
        let cors = generated();
        assert!(is_granted(
            &cors,
            &requested("http://x.y", "GET", Some("accept,content-type"))
        ));
        assert!(is_granted(&cors, &requested("http://x.y", "GET", None)));
        assert!(!is_granted(&cors, &requested("http://x.y", "POST", None)));
        assert!(!is_granted(&cors, &requested("http://x.y", "get", None)));
        assert!(!is_granted(
            &cors,
            &requested("http://x.y", "GET", Some("Content-Type"))
        ));
        assert!(!is_granted(
            &cors,
            &requested("http://x.y", "GET", Some("content-type,accept"))
        ));
        assert!(!is_granted(
            &cors,
            &requested("http://x.y", "GET", Some("accept,  content-type"))
        ));
    }

    #[test]
    fn cors_headers_are_added_only_for_allowed_methods() {
        let cors = generated();
        let origin = HeaderValue::from_static("http://x.y");
        let mut headers = HeaderMap::new();
        cors.decorate(&Method::GET, Some(&origin), &mut headers);
        assert_eq!(headers[ACCESS_CONTROL_ALLOW_ORIGIN], "*");
        assert_eq!(
            headers[ACCESS_CONTROL_EXPOSE_HEADERS],
            "Content-Type, X-Stream-Output"
        );
        let mut headers = HeaderMap::new();
        cors.decorate(&Method::POST, Some(&origin), &mut headers);
        assert_eq!(headers.len(), 1);
        assert_eq!(headers[VARY], "Origin");
    }

    #[test]
    fn origins_match_without_case_and_with_one_wildcard() {
        let cors = Cors::new(&CorsOptions {
            allowed_origins: vec!["http://A.b".into(), "https://*.c.d".into()],
            ..CorsOptions::default()
        });
        let allows = |origin: &'static str| cors.allows_origin(&HeaderValue::from_static(origin));
        assert!(allows("http://a.B") && allows("https://x.c.d") && allows("https://.c.d"));
        assert!(!allows("http://a.b.c") && !allows("https://c.d"));
    }
}

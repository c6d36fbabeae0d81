//! Fetches from the IPFS daemon the headers that it would have sent for an intercepted request. Go:
//! `api/ipfsproxy/headers.go`.
//!
//! CORS headers come from a preflight request that is sent for each intercepted request. The other
//! headers rarely change and are cached. Headers that cannot be obtained are omitted.

use std::time::{Duration, Instant};

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS,
    HeaderMap, HeaderName, VARY,
};
use http::{Method, StatusCode};
use parking_lot::Mutex;

use super::Error;
use super::probe::Prober;

/// Delay before the proxy retries after it failed to fetch the IPFS daemon's response headers.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The CORS headers that are copied from the IPFS daemon's response to a preflight request.
const CORS_HEADERS: [HeaderName; 3] = [
    ACCESS_CONTROL_ALLOW_ORIGIN,
    VARY,
    ACCESS_CONTROL_ALLOW_CREDENTIALS,
];

/// Fetches the daemon's response headers and caches the static ones.
pub(super) struct DaemonHeaders {
    prober: Prober,
    path: String,
    names: Vec<HeaderName>,
    /// Lifetime of the cached headers. Zero means that they never expire.
    ttl: Duration,
    /// The cached headers. The lock is never held across an await.
    cache: Mutex<HeaderCache>,
}

#[derive(Default)]
struct HeaderCache {
    headers: HeaderMap,
    extracted_at: Option<Instant>,
    failed_at: Option<Instant>,
    was_refused: bool,
}

impl DaemonHeaders {
    pub(super) fn new(
        prober: Prober,
        path: &str,
        extra: &[String],
        ttl: Duration,
    ) -> Result<Self, Error> {
        let mut names = vec![ACCESS_CONTROL_EXPOSE_HEADERS];
        for name in extra {
            names.push(name.parse().map_err(|_| Error::HeaderName(name.clone()))?);
        }

        let path = if path.starts_with('/') {
            path.to_string()
        } else {
            format!("/{path}")
        };
        Ok(Self {
            prober,
            path,
            names,
            ttl,
            cache: Mutex::default(),
        })
    }

    /// Returns the headers for an intercepted response, given the daemon's response to the
    /// preflight.
    pub(super) async fn for_response(&self, preflight: Option<&HeaderMap>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for name in CORS_HEADERS {
            for value in preflight
                .iter()
                .flat_map(|preflight| preflight.get_all(&name))
            {
                headers.append(name.clone(), value.clone());
            }
        }

        // `extend` overwrites headers that are present in both maps.
        headers.extend(self.extracted().await);
        headers
    }

    /// Returns whether the IPFS daemon rejected the proxy's last attempt to fetch its response
    /// headers. That request is sent without credentials.
    pub(super) fn was_refused(&self) -> bool {
        self.cache.lock().was_refused
    }

    /// Returns the cached headers, refreshing them if they have expired.
    async fn extracted(&self) -> HeaderMap {
        let stale = {
            let cache = self.cache.lock();
            let is_fresh = cache
                .extracted_at
                .is_some_and(|at| self.ttl.is_zero() || at.elapsed() < self.ttl);
            let is_in_backoff = cache.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER);
            if is_fresh || is_in_backoff {
                return cache.headers.clone();
            }
            cache.headers.clone()
        };

        let response = self
            .prober
            .send(Method::POST, &self.path, HeaderMap::new())
            .await;

        let mut cache = self.cache.lock();
        let Some(response) = response else {
            cache.failed_at = Some(Instant::now());
            return stale;
        };

        cache.headers = HeaderMap::new();
        for name in &self.names {
            for value in response.headers().get_all(name) {
                cache.headers.append(name.clone(), value.clone());
            }
        }
        cache.extracted_at = Some(Instant::now());
        cache.failed_at = None;
        cache.was_refused = matches!(
            response.status(),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN
        );
        cache.headers.clone()
    }
}

/// Removes the CORS headers if the command's path argument has a space, a control character or an
/// invalid `%` escape. The Go implementation omits them in that case, because its preflight request
/// to the daemon has an invalid URL.
pub(super) fn match_go_for_path_argument(headers: &mut HeaderMap, argument: &str) {
    let is_escape = |rest: &str| {
        rest.get(..2)
            .is_some_and(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()))
    };
    let has_bad_escape = !argument.split('%').skip(1).all(is_escape);
    let has_bad_character = argument.contains(|c: char| c == ' ' || c.is_ascii_control());

    if has_bad_escape || has_bad_character {
        for name in CORS_HEADERS {
            headers.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_http::client::Client;
    use cluster_http::listen;
    use cluster_http::testing::kubo::{FakeKubo, Part, Rule};
    use cluster_types::parse_multiaddr;

    use super::*;

    const TTL: Duration = Duration::from_secs(300);

    async fn kubo(rules: Vec<Rule>) -> (FakeKubo, DaemonHeaders) {
        let kubo = FakeKubo::start().await.unwrap();
        kubo.set_rules(rules);
        let daemon =
            Client::new(listen::endpoint(&parse_multiaddr(kubo.multiaddr()).unwrap()).unwrap());
        (
            kubo,
            DaemonHeaders::new(Prober::new(daemon), "/own", &[], TTL).unwrap(),
        )
    }

    fn exposes() -> Rule {
        let reply = "HTTP/1.1 200 OK\r\nAccess-Control-Expose-Headers: X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
        Rule::new("POST /own", vec![Part::Bytes(reply.into())])
    }

    async fn exposed(headers: &DaemonHeaders) -> Option<String> {
        let found = headers.for_response(None).await;
        found
            .get(ACCESS_CONTROL_EXPOSE_HEADERS)
            .map(|value| value.to_str().unwrap().to_string())
    }

    #[tokio::test]
    async fn failed_header_fetch_is_retried_after_backoff() {
        let (kubo, headers) = kubo(vec![Rule::new("POST /own", vec![]).times(1), exposes()]).await;
        for _ in 0..2 {
            assert_eq!(exposed(&headers).await, None);
        }
        assert_eq!(kubo.saw("/own").len(), 1, "no retry during the backoff");
        let pause_ago = Instant::now().checked_sub(RETRY_AFTER).unwrap();
        headers.cache.lock().failed_at = Some(pause_ago);
        for _ in 0..2 {
            assert_eq!(exposed(&headers).await.as_deref(), Some("X"));
        }
        assert_eq!(
            kubo.saw("/own").len(),
            2,
            "cached headers are not fetched again"
        );
        let ttl_ago = Instant::now().checked_sub(TTL);
        headers.cache.lock().extracted_at = ttl_ago;
        kubo.set_rules(vec![Rule::new("POST /own", vec![])]);
        assert_eq!(
            exposed(&headers).await.as_deref(),
            Some("X"),
            "stale headers are kept after a failure"
        );
        assert_eq!(kubo.saw("/own").len(), 3);
    }

    #[tokio::test]
    async fn header_fetch_times_out() {
        let (kubo, mut headers) = kubo(vec![Rule::new("/", vec![Part::Hang])]).await;
        assert_eq!(headers.prober.timeout, Duration::from_secs(5));
        headers.prober.timeout = Duration::from_millis(300);
        assert_eq!(exposed(&headers).await, None);
        assert_eq!(kubo.saw("").len(), 1);
    }
}

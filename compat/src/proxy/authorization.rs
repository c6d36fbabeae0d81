//! Checks whether the IPFS daemon would have authorised a request that the proxy intercepts.
//!
//! The peer executes such a request with its own secret, so the daemon never sees the client. The
//! proxy therefore probes the daemon with the client's headers, using requests that have no side
//! effects:
//!
//! - `OPTIONS` for the command. Kubo checks `API.Authorizations` and their allowed paths before it
//!   checks the method.
//! - `POST /api/v0/version`, if `OPTIONS` is not conclusive. Kubo checks origins only for POST, and
//!   a reverse proxy in front of Kubo may allow every `OPTIONS` request.
//!
//! If the daemon does not respond, its last cached verdict applies. If there is none, the request
//! is rejected.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use cluster_api::access::Caller;
use cluster_http::conn::Request;
use cluster_http::respond::{Body, Response};
use http::header::{
    ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderName,
    HeaderValue, ORIGIN, REFERER, USER_AGENT,
};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::error;
use super::forward::remove_hop_by_hop;
use super::headers::DaemonHeaders;
use super::probe::Prober;

/// A command without side effects that every daemon supports.
const VERSION_PATH: &str = "/api/v0/version";
/// Maximum number of cached (client, command) pairs. The cache is cleared when it is full.
const MAX_CACHED_VERDICTS: usize = 4096;
/// Interval between attempts to learn whether the IPFS daemon requires a secret, until it responds
/// for the first time.
const RETRY_EVERY: Duration = Duration::from_secs(1);

const NO_VERDICT: &str = "the IPFS daemon does not respond, so the proxy cannot check whether it \
    would allow this request; start the daemon, or use a scoped token";

/// The request headers that can affect whether the IPFS daemon authorises a request.
const DECISIVE_HEADERS: [HeaderName; 4] = [AUTHORIZATION, ORIGIN, REFERER, USER_AGENT];

/// Probes the daemon for authorisation and caches which clients it has allowed.
pub(super) struct Verdicts {
    prober: Prober,
    headers: DaemonHeaders,
    /// Cached results of the authorisation probes. The lock is never held across an await.
    cache: Mutex<VerdictCache>,
}

#[derive(Default)]
struct VerdictCache {
    /// Whether the daemon allows clients without a secret. If so, it allows every non-browser
    /// client. `None` if unknown.
    is_open: Option<bool>,
    /// Digests of the [`AccessRequest`]s that the daemon has allowed.
    allowed: HashSet<[u8; 32]>,
}

/// The command and client headers of a request that needs authorisation.
#[derive(Clone)]
pub(super) struct AccessRequest {
    command: &'static str,
    method: Method,
    headers: HeaderMap,
    /// Whether the proxy itself has checked the client's credentials.
    is_authenticated: bool,
}

/// The result of checking a request that is allowed.
pub(super) struct Permit {
    /// The headers that the daemon would have added to its response.
    pub(super) headers: HeaderMap,
    /// Whether the daemon responded to the check.
    pub(super) is_daemon_up: bool,
}

enum Verdict {
    Allowed,
    Refused(Box<Response>),
    /// The daemon does not support the probe's method or path.
    Unsupported,
    /// The daemon returned an unexpected status or did not respond.
    Unknown,
}

impl Verdicts {
    pub(super) fn new(prober: Prober, headers: DaemonHeaders) -> Self {
        Self {
            prober,
            headers,
            cache: Mutex::default(),
        }
    }

    /// Checks a request. The error is the rejection to send.
    pub(super) async fn check(&self, access: AccessRequest) -> Result<Permit, Box<Response>> {
        let preflight = self
            .prober
            .send(Method::OPTIONS, access.command, access.preflight_headers())
            .await;
        let headers = self
            .headers
            .for_response(preflight.as_ref().map(http::Response::headers))
            .await;
        // A proxy between this peer and its daemon responds with a server error while the daemon is
        // down.
        let is_daemon_up = preflight
            .as_ref()
            .is_some_and(|response| !matches!(response.status().as_u16(), 502..=504));

        let needs_post = access.is_browser() || self.headers.was_refused();
        let verdict = match preflight.map(verdict_of) {
            None => Verdict::Unknown,
            Some(Verdict::Allowed) if !needs_post => Verdict::Allowed,
            Some(refused @ Verdict::Refused(_)) => refused,
            // The OPTIONS probe got a server error, which may hide a rejection of this command.
            // Probing `/api/v0/version` instead would not reveal that, so the result stays unknown.
            Some(Verdict::Unknown) => Verdict::Unknown,
            Some(Verdict::Allowed | Verdict::Unsupported) => {
                let response = self
                    .prober
                    .send(Method::POST, VERSION_PATH, access.headers.clone())
                    .await;
                response.map_or(Verdict::Unknown, verdict_of)
            }
        };

        let mut cache = self.cache.lock();
        match verdict {
            Verdict::Allowed => cache.record(&access, true),
            Verdict::Refused(response) => {
                cache.record(&access, false);
                return Err(response);
            }
            Verdict::Unknown | Verdict::Unsupported if cache.allows(&access) => {}
            Verdict::Unknown | Verdict::Unsupported => {
                return Err(Box::new(error::with_status(
                    StatusCode::SERVICE_UNAVAILABLE,
                    NO_VERDICT,
                )));
            }
        }

        Ok(Permit {
            headers,
            is_daemon_up,
        })
    }

    /// Returns whether the daemon is known to allow a request that the client has not sent.
    pub(super) async fn allows(&self, access: AccessRequest) -> bool {
        if self.cache.lock().allows(&access) {
            return true;
        }

        let preflight = self
            .prober
            .send(Method::OPTIONS, access.command, access.preflight_headers())
            .await;
        // A daemon that cannot be asked about single commands has no rules for them.
        let is_allowed = matches!(
            preflight.map(verdict_of),
            Some(Verdict::Allowed | Verdict::Unsupported)
        );

        self.cache.lock().record_client(&access, is_allowed);
        is_allowed
    }

    /// Caches the daemon's verdict on a forwarded request, in case the daemon is down when the
    /// client repeats it.
    pub(super) fn observe(&self, access: &AccessRequest, status: StatusCode) {
        let is_refused = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        if !access.headers.is_empty() && (is_refused || status.is_success()) {
            self.cache.lock().record_client(access, !is_refused);
        }
    }

    /// Probes the IPFS daemon until it is known whether it allows clients without a secret. The
    /// result is cached, in case the daemon goes down before the first client request.
    pub(super) async fn get_first_verdict(&self) {
        while self.cache.lock().is_open.is_none() {
            let response = self
                .prober
                .try_send(Method::POST, VERSION_PATH, HeaderMap::new())
                .await;
            match response.map_or(Verdict::Unknown, verdict_of) {
                Verdict::Allowed => _ = self.cache.lock().is_open.get_or_insert(true),
                Verdict::Refused(_) => self.cache.lock().is_open = Some(false),
                Verdict::Unknown | Verdict::Unsupported => tokio::time::sleep(RETRY_EVERY).await,
            }
        }
    }
}

impl VerdictCache {
    fn record(&mut self, access: &AccessRequest, is_allowed: bool) {
        if !access.is_browser() {
            // A daemon that requires no secret allows every non-browser client, even one with a
            // wrong secret. A rejection therefore means that the daemon now requires a secret, so
            // the cached authorisations are invalid.
            if !is_allowed && self.is_open.replace(false) == Some(true) {
                self.allowed.clear();
            }
            if is_allowed && !access.headers.contains_key(AUTHORIZATION) {
                self.is_open = Some(true);
                return;
            }
        }

        self.record_client(access, is_allowed);
    }

    fn record_client(&mut self, access: &AccessRequest, is_allowed: bool) {
        if self.allowed.len() >= MAX_CACHED_VERDICTS {
            self.allowed.clear();
        }

        if is_allowed {
            self.allowed.insert(access.digest());
        } else {
            self.allowed.remove(&access.digest());
        }
    }

    fn allows(&self, access: &AccessRequest) -> bool {
        let needs_no_secret = access.is_authenticated || self.is_open == Some(true);
        (needs_no_secret && !access.is_browser()) || self.allowed.contains(&access.digest())
    }
}

impl AccessRequest {
    /// Returns whether the client has sent credentials.
    pub(super) fn has_secret(&self) -> bool {
        self.headers.contains_key(AUTHORIZATION)
    }

    /// Extracts the relevant parts of `request`. `command` is the request path without an argument.
    pub(super) fn new(command: &'static str, request: &Request) -> Self {
        let mut headers = HeaderMap::new();
        for name in DECISIVE_HEADERS {
            for value in request.headers().get_all(&name) {
                headers.append(name.clone(), value.clone());
            }
        }

        let is_authenticated = Caller::of(request).is_some();
        let mut access = Self {
            command,
            method: request.method().clone(),
            headers,
            is_authenticated,
        };

        if !access.is_browser() {
            // Kubo rejects the user agent of a different Kubo version, but intercepted commands
            // work with every version.
            access.headers.remove(USER_AGENT);
        }
        access
    }

    fn is_browser(&self) -> bool {
        let has_browser_agent = self
            .headers
            .get(USER_AGENT)
            .is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla"));

        // A browser sends `Origin` with every POST, so that agent alone is PowerShell's.
        let may_hide_origin = has_browser_agent && self.method != Method::POST;
        may_hide_origin || self.headers.contains_key(ORIGIN) || self.headers.contains_key(REFERER)
    }

    fn preflight_headers(&self) -> HeaderMap {
        let mut headers = self.headers.clone();
        headers.remove(REFERER);
        headers.remove(USER_AGENT);
        if let Ok(method) = HeaderValue::from_str(self.method.as_str()) {
            headers.insert(ACCESS_CONTROL_REQUEST_METHOD, method);
        }
        headers
    }

    fn digest(&self) -> [u8; 32] {
        let mut digest = Sha256::new_with_prefix(self.command);
        for (name, value) in &self.headers {
            for part in [b"\n", name.as_str().as_bytes(), b":", value.as_bytes()] {
                digest.update(part);
            }
        }
        digest.finalize().into()
    }
}

/// Classifies the response to a probe. A rejection is kept, so that it can be relayed to the
/// client.
fn verdict_of(response: http::Response<Bytes>) -> Verdict {
    match response.status() {
        status if status.is_success() => Verdict::Allowed,
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            let (mut head, body) = response.into_parts();
            remove_hop_by_hop(&mut head.headers);
            head.headers.remove(CONTENT_LENGTH);
            Verdict::Refused(Box::new(Response::from_parts(head, Body::whole(body))))
        }
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED => {
            Verdict::Unsupported
        }
        _ => Verdict::Unknown,
    }
}

//! Whether the daemon would allow a client an intercepted request.
//!
//! The peer executes such a request with its own secret, so the daemon never sees the client. The proxy therefore asks
//! with the client's headers, by requests that have no effect:
//!
//! - `OPTIONS` for the command. Kubo checks `API.Authorizations` and their paths before it looks at the method.
//! - `POST /api/v0/version` if that may not be the whole answer. Kubo checks origins for POST only, and a reverse proxy
//!   in front of it may let every `OPTIONS` pass.
//!
//! If the daemon does not respond, its last verdict counts. Without one, the request is refused.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, ORIGIN,
    REFERER, USER_AGENT,
};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use super::error;
use super::forward::remove_hop_by_hop;
use super::headers::DaemonHeaders;
use super::probe::Prober;
use crate::access::Caller;
use crate::http::conn::Request;
use crate::http::respond::{Body, Response};

/// A command that every daemon has, and that changes nothing.
const VERSION_PATH: &str = "/api/v0/version";
/// Most combinations of client and command that are remembered; when there are more, all are forgotten.
const MAX_REMEMBERED: usize = 4096;
/// Pause between two attempts to get a first verdict.
const RETRY_EVERY: Duration = Duration::from_secs(1);

const NO_VERDICT: &str = "the IPFS daemon does not respond, so the proxy cannot check whether it would allow this \
                          request; start the daemon, or use a scoped token";

/// The headers by which a daemon decides.
const DECISIVE_HEADERS: [HeaderName; 4] = [AUTHORIZATION, ORIGIN, REFERER, USER_AGENT];

/// Asks the daemon, and remembers whom it has allowed.
pub(super) struct Verdicts {
    prober: Prober,
    headers: DaemonHeaders,
    /// Never held over an await.
    memory: Mutex<Memory>,
}

#[derive(Default)]
struct Memory {
    /// Whether the daemon allows a client without a secret. Kubo then has no authorizations and allows every program.
    is_open: Option<bool>,
    /// Digests of [`Question`]s.
    allowed: HashSet<[u8; 32]>,
}

/// A client and the command that it calls.
pub(super) struct Question {
    command: &'static str,
    method: Method,
    headers: HeaderMap,
    /// Whether the proxy itself has checked the client's credentials.
    is_authenticated: bool,
}

enum Verdict {
    Allowed,
    Refused(Box<Response>),
    /// The daemon does not know this method or path.
    Unsupported,
    /// The daemon has failed, or has not responded.
    Unknown,
}

impl Verdicts {
    pub(super) fn new(prober: Prober, headers: DaemonHeaders) -> Self {
        Self { prober, headers, memory: Mutex::default() }
    }

    /// The headers for the response to an intercepted request, or the response that refuses it.
    pub(super) async fn check(&self, question: Question) -> Result<HeaderMap, Box<Response>> {
        let preflight =
            self.prober.send(Method::OPTIONS, question.command, question.preflight_headers()).await;
        let headers = self.headers.of(preflight.as_ref().map(http::Response::headers)).await;
        let needs_post = question.is_browser() || self.headers.was_refused();
        let verdict = match preflight.map(verdict_of) {
            None => Verdict::Unknown,
            Some(Verdict::Allowed) if !needs_post => Verdict::Allowed,
            Some(refused @ Verdict::Refused(_)) => refused,
            // A server error may hide a refusal of this path, which the version cannot show.
            Some(Verdict::Unknown) => Verdict::Unknown,
            Some(Verdict::Allowed | Verdict::Unsupported) => {
                let response = self.prober.send(Method::POST, VERSION_PATH, question.headers.clone()).await;
                response.map_or(Verdict::Unknown, verdict_of)
            }
        };
        let mut memory = self.memory.lock();
        match verdict {
            Verdict::Allowed => memory.record(&question, true),
            Verdict::Refused(response) => {
                memory.record(&question, false);
                return Err(response);
            }
            Verdict::Unknown | Verdict::Unsupported if memory.allows(&question) => {}
            Verdict::Unknown | Verdict::Unsupported => {
                return Err(Box::new(error::with_status(StatusCode::SERVICE_UNAVAILABLE, NO_VERDICT)));
            }
        }
        Ok(headers)
    }

    /// Asks until it is known whether the daemon allows clients without a secret, so that there is a last verdict if it
    /// fails before the first request.
    pub(super) async fn get_first_verdict(&self) {
        while self.memory.lock().is_open.is_none() {
            let response = self.prober.try_send(Method::POST, VERSION_PATH, HeaderMap::new()).await;
            match response.map_or(Verdict::Unknown, verdict_of) {
                Verdict::Allowed => _ = self.memory.lock().is_open.get_or_insert(true),
                Verdict::Refused(_) => self.memory.lock().is_open = Some(false),
                Verdict::Unknown | Verdict::Unsupported => tokio::time::sleep(RETRY_EVERY).await,
            }
        }
    }
}

impl Memory {
    fn record(&mut self, question: &Question, is_allowed: bool) {
        if !question.is_browser() {
            // An open daemon refuses no program. It allows wrong secrets too, so its verdicts end when it is closed.
            if !is_allowed && self.is_open.replace(false) == Some(true) {
                self.allowed.clear();
            }
            if is_allowed && !question.headers.contains_key(AUTHORIZATION) {
                self.is_open = Some(true);
                return;
            }
        }
        if self.allowed.len() >= MAX_REMEMBERED {
            self.allowed.clear();
        }
        match is_allowed {
            true => self.allowed.insert(question.digest()),
            false => self.allowed.remove(&question.digest()),
        };
    }

    fn allows(&self, question: &Question) -> bool {
        let needs_no_secret = question.is_authenticated || self.is_open == Some(true);
        (needs_no_secret && !question.is_browser()) || self.allowed.contains(&question.digest())
    }
}

impl Question {
    /// `command` is the path of the request without an argument.
    pub(super) fn new(command: &'static str, request: &Request) -> Self {
        let mut headers = HeaderMap::new();
        for name in DECISIVE_HEADERS {
            for value in request.headers().get_all(&name) {
                headers.append(name.clone(), value.clone());
            }
        }
        let is_authenticated = Caller::of(request).is_some();
        let mut question = Self { command, method: request.method().clone(), headers, is_authenticated };
        if !question.is_browser() {
            // Kubo refuses the agent of another Kubo version, but intercepted commands work with every version.
            question.headers.remove(USER_AGENT);
        }
        question
    }

    fn is_browser(&self) -> bool {
        let has_browser_agent =
            self.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla"));
        has_browser_agent || self.headers.contains_key(ORIGIN) || self.headers.contains_key(REFERER)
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

/// A refusal is passed on as the daemon sent it.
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

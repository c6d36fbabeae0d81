//! Authentication and authorisation for the REST API, the IPFS proxy, the pinning service and the embedded node's RPC.
//!
//! ```text
//!  request ── host check ── Guard ─────────────────────────────── origin check ── handler
//!             403           Authorization ─► Caller ─► Permission  403
//!                           401              403
//! ```
//!
//! - An API gives its [`Guard`] a function from requests to the [`Permission`] that they need. No handler is reached
//!   without it, and a request that matches no route needs a permission too.
//! - An API without credentials lets anonymous callers do everything. A scoped token is checked and limited even there.
//! - Secrets are compared by their digests, so the time of a response reveals nothing about them.

mod commands;
mod hosts;
mod origins;
mod redact;

use std::sync::Arc;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, StatusCode};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

pub use self::commands::{command_scope, rpc_commands, rpc_permission, rpc_refusal};
pub(crate) use self::hosts::{check_allowed_hosts, host_layer};
pub(crate) use self::origins::{is_cross_origin, refuse_cross_origin_writes};
pub use self::redact::redact;
use crate::api::{ClusterApi, Session};
use crate::http::auth::{self, Credentials, User};
use crate::http::conn::{Handler, Request};
use crate::http::log::LoggedUser;
use crate::http::mux;
use crate::http::respond::Response;
use crate::types::{Scope, TOKEN_PREFIX};

/// What a route needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// Nothing: health checks and CORS preflights.
    Public,
    /// A token with at least this scope, or the API's own credentials.
    Needs(Scope),
}

/// Who has sent a request. The guard adds it to the extensions of the requests that it has checked.
#[derive(Clone)]
pub enum Caller {
    /// Nobody in particular, on an API without credentials.
    Anonymous,
    /// A user of `basic_auth_credentials`, by password or JWT.
    User(User),
    /// The holder of a configured secret.
    Secret(Arc<Secret>),
    /// The holder of a scoped token.
    Token(Session),
}

impl Caller {
    /// The caller of a request, if it has shown credentials.
    pub fn of(request: &Request) -> Option<&Self> {
        request.extensions().get().filter(|caller| !matches!(caller, Self::Anonymous))
    }

    /// The peer that handles a request: one that acts for its token, or else `api` itself.
    pub fn api_for(request: &Request, api: &Arc<dyn ClusterApi>) -> Arc<dyn ClusterApi> {
        match Self::of(request) {
            Some(Self::Token(session)) => Arc::clone(&session.api),
            _ => Arc::clone(api),
        }
    }

    /// Records in the events that a request may change something, if it came with a scoped token.
    pub(crate) fn record_write(request: &Request) {
        if let Some(Self::Token(session)) = Self::of(request) {
            session.api.record_write(&format!("{} {}", request.method(), redact(request.uri().path())));
        }
    }

    fn authorise(&self, needed: Scope, path: &[u8]) -> Result<(), Refusal> {
        match self {
            Self::Token(Session { token, .. }) if token.scope < needed => Err(Refusal::Forbidden(format!(
                "the token {:?} has the scope {}, and this request needs {needed}",
                token.name, token.scope
            ))),
            Self::Secret(secret) if !secret.allows(path) => Err(Refusal::WrongPath),
            _ => Ok(()),
        }
    }

    /// The name in the access log. The Go implementation logs none for the users of passwords.
    fn logged_name(&self) -> Option<LoggedUser> {
        match self {
            Self::Anonymous | Self::User(_) => None,
            Self::Secret(secret) => Some(LoggedUser(format!("secret:{}", secret.name))),
            Self::Token(session) => Some(LoggedUser(format!("token:{}", session.token.name))),
        }
    }
}

/// A configured `Authorization` header and the paths that it opens, as in Kubo's `API.Authorizations`.
pub struct Secret {
    name: String,
    digest: [u8; 32],
    path_prefixes: Vec<String>,
}

impl Secret {
    /// The secret that clients send as the header value `header`.
    pub fn new(name: &str, header: &str, path_prefixes: Vec<String>) -> Self {
        Self { name: name.to_owned(), digest: Sha256::digest(header).into(), path_prefixes }
    }

    /// The `api_token` of the embedded node, as a bearer token and as the password of basic authentication.
    pub fn of_api_token(token: &str) -> Vec<Self> {
        use base64::prelude::{BASE64_STANDARD, Engine as _};
        let basic = |text: String| format!("Basic {}", BASE64_STANDARD.encode(text));
        let headers = [format!("Bearer {token}"), basic(format!(":{token}")), basic(token.to_owned())];
        let headers = headers.iter().filter(|_| !token.is_empty());
        headers.map(|header| Self::new("api_token", header, vec![String::new()])).collect()
    }

    /// Like Kubo, every secret may ask for the version, because the `ipfs` command does that first.
    fn allows(&self, path: &[u8]) -> bool {
        path == b"/api/v0/version"
            || self.path_prefixes.iter().any(|prefix| path.starts_with(prefix.as_bytes()))
    }
}

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// It has no credentials.
    Missing,
    /// Its user name or password is wrong.
    WrongPassword,
    /// Its bearer token is neither a valid JWT nor a configured secret.
    BadToken,
    /// Its scoped token is not valid, for this reason.
    BadScopedToken(String),
    /// Its secret does not open this path.
    WrongPath,
    /// It is not allowed, for this reason.
    Forbidden(String),
}

impl Refusal {
    /// The status and the message.
    pub(crate) fn status_and_message(&self) -> (StatusCode, String) {
        let unauthorized = |reason: &str| (StatusCode::UNAUTHORIZED, format!("unauthorized: {reason}"));
        let forbidden = |reason: &str| (StatusCode::FORBIDDEN, format!("forbidden: {reason}"));
        match self {
            Self::Missing => unauthorized("no auth provided"),
            Self::WrongPassword => unauthorized("access denied"),
            Self::BadToken => unauthorized("invalid token"),
            Self::BadScopedToken(reason) => unauthorized(reason),
            Self::WrongPath => forbidden("this secret does not allow this path"),
            Self::Forbidden(reason) => forbidden(reason),
        }
    }
}

/// Makes the response to a refusal, in the format of an API.
pub type Reject = Arc<dyn Fn(Refusal) -> Response + Send + Sync>;

/// The credentials that an API accepts. The default accepts anonymous callers and no tokens.
#[derive(Default)]
pub struct Guard {
    passwords: Option<Arc<Credentials>>,
    secrets: Vec<Arc<Secret>>,
    cluster: Option<Arc<dyn ClusterApi>>,
    requires_token: bool,
}

impl Guard {
    /// Accepts these users and their JWTs. With `Some`, anonymous callers are refused.
    #[must_use]
    pub fn with_passwords(self, passwords: Option<Credentials>) -> Self {
        Self { passwords: passwords.map(Arc::new), ..self }
    }

    /// Accepts these secrets too. If there is one, anonymous callers are refused.
    #[must_use]
    pub fn with_secrets(mut self, secrets: impl IntoIterator<Item = Secret>) -> Self {
        self.secrets.extend(secrets.into_iter().map(Arc::new));
        self
    }

    /// Accepts the scoped tokens of a cluster. With `is_required`, anonymous callers are refused.
    #[must_use]
    pub fn with_tokens(self, cluster: Option<Arc<dyn ClusterApi>>, is_required: bool) -> Self {
        Self { cluster, requires_token: is_required, ..self }
    }

    /// Whether anonymous callers may do everything.
    pub fn is_open(&self) -> bool {
        self.passwords.is_none() && self.secrets.is_empty() && !self.requires_token
    }

    /// Passes a request to `handler` if its caller has the permission that `permission_of` returns.
    pub fn layer(
        self,
        handler: Handler,
        permission_of: impl Fn(&Request) -> Permission + Send + Sync + 'static,
        reject: Reject,
    ) -> Handler {
        let guard = Arc::new(self);
        Arc::new(move |mut request, peer| {
            if guard.is_open() && !request.headers().contains_key(AUTHORIZATION) {
                return handler(request, peer);
            }
            let Permission::Needs(scope) = permission_of(&request) else { return handler(request, peer) };
            let (guard, handler, reject) = (Arc::clone(&guard), Arc::clone(&handler), Arc::clone(&reject));
            Box::pin(async move {
                let caller = match guard.authenticate(request.headers()).await {
                    Ok(caller) => caller,
                    Err(refusal) => return reject(refusal),
                };
                let name = caller.logged_name();
                let mut response = match caller.authorise(scope, &mux::decoded_path(request.uri())) {
                    Ok(()) => {
                        if let Caller::User(user) = &caller {
                            request.extensions_mut().insert(user.clone());
                        }
                        request.extensions_mut().insert(caller);
                        handler(request, peer).await
                    }
                    Err(refusal) => reject(refusal),
                };
                if let Some(name) = name {
                    response.extensions_mut().insert(name);
                }
                response
            })
        })
    }

    /// The caller that the first `Authorization` header stands for.
    async fn authenticate(&self, headers: &HeaderMap) -> Result<Caller, Refusal> {
        let line = headers.get(AUTHORIZATION).map_or(&b""[..], HeaderValue::as_bytes);
        let digest = Sha256::digest(line);
        if let Some(secret) = self.secrets.iter().find(|secret| secret.digest.ct_eq(&digest[..]).into()) {
            return Ok(Caller::Secret(Arc::clone(secret)));
        }
        let refusal = match self.passwords.as_ref().map(|passwords| passwords.authenticate(headers)) {
            Some(Ok(user)) => return Ok(Caller::User(user)),
            Some(Err(refusal)) => refusal,
            None if line.is_empty() => Refusal::Missing,
            None => Refusal::BadToken,
        };
        let token = auth::password_or_token(line).filter(|secret| secret.starts_with(TOKEN_PREFIX));
        match (token, &self.cluster) {
            (Some(token), Some(cluster)) => {
                let session = cluster.authenticate(&token).await;
                session.map(Caller::Token).map_err(|cause| Refusal::BadScopedToken(cause.message))
            }
            _ if self.is_open() => Ok(Caller::Anonymous),
            (Some(_), None) => Err(Refusal::BadScopedToken("this port does not accept scoped tokens".into())),
            (None, _) => Err(refusal),
        }
    }
}

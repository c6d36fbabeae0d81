//! Authentication and authorisation for the REST API, the IPFS proxy, the pinning service and the
//! embedded node's RPC.
//!
//! ```text
//!  request ── host check ── Guard ─────────────────────────────── origin check ── handler
//!             403           Authorization ─► Caller ─► Permission  403
//!                           401              403
//! ```
//!
//! - Each API gives its [`Guard`] a function that maps a request to the [`Permission`] it requires.
//!   The guard runs before routing, so a request that matches no route is checked too.
//! - An API without configured credentials gives anonymous callers full access. Even on such an
//!   API, a request that presents a scoped token is limited to the token's scope.
//! - On a restricted listener, only the peer's user, its group and root may be anonymous.
//! - A token that is limited to publishing is refused everywhere but on the REST routes of its
//!   names.
//! - A token with the scope `own` is refused everywhere but on a few routes of the REST API and the
//!   pinning service.
//! - The secret of a share is no credential here. Shares bypass the guard, and have their own
//!   handler.
//! - A request with a scoped token ends when the token is revoked or expires, whatever state the
//!   request is in.
//! - The guard removes the query parameter `api-auth`, so that no handler can pass it on.
//! - Secrets are compared by digest and in constant time, to prevent timing attacks.

mod accounts;
mod commands;
mod hosts;
mod local_users;
mod origins;
mod own;
mod refusal;
mod wildcard;

use std::sync::Arc;

pub use self::refusal::{Refusal, Reject};
use crate::auth::{self, Credentials, Document, User};
use cluster_config::Authorizations;
use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_http::cutoff::Cutoff;
use cluster_http::log::LoggedUser;
use cluster_http::mux;
pub use cluster_http::redact::redact;
use cluster_http::redact::remove_api_auth;
use cluster_http::respond::Response;
use cluster_types::{Party, Scope, TOKEN_PREFIX};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

pub use self::commands::{command_scope, rpc_commands, rpc_permission, rpc_refusal};
pub use self::hosts::{has_origin, host_layer, resembles_browser};
pub use self::hosts::{is_host_allowed, is_host_well_formed, requested_host};
pub use self::local_users::unchecked_local_client;
pub use self::origins::is_cross_origin;
pub(crate) use self::origins::refuse_cross_origin_writes;
pub use self::own::OwnRoutes;
pub(crate) use self::wildcard::wildcard_layer;
pub use self::wildcard::{Wildcard, origin_refusal};
use crate::acknowledgement::Notice;
use crate::server::FOLDERS_PREFIX;
use crate::{ClusterApi, Code, Error, Session};

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// No credentials are required. Used for health checks and CORS preflights.
    Public,
    /// The caller needs a token with at least this scope, or credentials from the API's
    /// configuration.
    Needs(Scope),
}

/// The authenticated sender of a request. [`Guard`] stores it in the extensions of each request
/// that it has checked.
#[derive(Clone)]
pub enum Caller {
    /// A caller without valid credentials, on an API that requires none.
    Anonymous,
    /// A user listed in `basic_auth_credentials`, authenticated by password or JWT.
    User(User),
    /// A caller that presented a secret from the API's configuration.
    Secret(Arc<Secret>),
    /// The holder of a scoped token.
    Token(Session),
}

impl Caller {
    /// Returns the caller of a request, or `None` if the request is anonymous.
    pub fn of(request: &Request) -> Option<&Self> {
        request
            .extensions()
            .get()
            .filter(|caller| !matches!(caller, Self::Anonymous))
    }

    /// Returns the [`ClusterApi`] that should handle a request: the session of its scoped token, or
    /// else `api`. Its writes report to the request's [`Notice`], which a read lacks.
    pub fn api_for(request: &Request, api: &Arc<dyn ClusterApi>) -> Arc<dyn ClusterApi> {
        let api = Self::session(request).map_or(api, |session| &session.api);
        match request.extensions().get::<Notice>() {
            Some(notice) => Arc::clone(api).reporting_to(notice.clone()),
            None => Arc::clone(api),
        }
    }

    /// Returns the session of a request that was made with a scoped token.
    pub fn session(request: &Request) -> Option<&Session> {
        match Self::of(request) {
            Some(Self::Token(session)) => Some(session),
            _ => None,
        }
    }

    /// Returns false if the request was made with a scoped token that may not change existing pins
    /// or MFS.
    #[doc(hidden)]
    pub fn may_write(request: &Request) -> bool {
        Self::session(request).is_none_or(|session| session.token.scope >= Scope::Write)
    }

    /// Records a mutating request in the event log if the request was made with a scoped token.
    #[doc(hidden)]
    pub fn record_write(request: &Request) {
        if let Some(session) = Self::session(request) {
            session.record_write(&format!(
                "{} {}",
                request.method(),
                redact(request.uri().path())
            ));
        }
    }

    /// Returns the cutoff for a request of this caller. Other credentials than scoped tokens change
    /// only at a restart.
    fn cutoff(&self) -> Option<Cutoff> {
        let Self::Token(session) = self else {
            return None;
        };
        Some(Cutoff::new(session.ended()))
    }

    /// Checks that this caller may send a request for `path` that needs the scope `needed`.
    ///
    /// `name` is the published name that the request reads, publishes or rolls back, if it does. It
    /// is empty if the handler checks the names, as for their list.
    fn authorise(
        &self,
        needed: Scope,
        path: &[u8],
        name: Option<&str>,
        is_own_route: impl FnOnce() -> bool,
    ) -> Result<(), Refusal> {
        match self {
            Self::Token(session) if session.is_guest => {
                let token = &session.token;
                // On a follower, every token has the scope `read`.
                let has_scope = token.scope > Scope::Read || needed == Scope::Read;
                if is_own_route() && has_scope {
                    Ok(())
                } else {
                    Err(Refusal::Forbidden(format!(
                        "the token {:?} has the scope own, and can only add, list and \
                         remove its own pins",
                        token.name
                    )))
                }
            }
            Self::Token(session) if !session.publishable_names.is_empty() => {
                let names = &session.publishable_names;
                let is_allowed = name.is_some_and(|name| {
                    name.is_empty() || names.iter().any(|allowed| allowed == name)
                });
                if is_allowed {
                    Ok(())
                } else {
                    Err(Refusal::Forbidden(format!(
                        "the token {:?} can only publish, list and roll back {}",
                        session.token.name,
                        names.join(", ")
                    )))
                }
            }
            Self::Token(Session { token, .. }) if token.scope < needed => {
                Err(Refusal::Forbidden(format!(
                    "the token {:?} has the scope {}, and this request needs {needed}",
                    token.name, token.scope
                )))
            }
            Self::Secret(secret) if !secret.allows(path) => Err(Refusal::WrongPath),
            _ => Ok(()),
        }
    }

    /// Returns the sender of a request as it is recorded in the tokens that it creates.
    #[doc(hidden)]
    pub fn creator(request: &Request) -> String {
        match Self::of(request) {
            Some(Self::User(user)) => format!("user:{}", user.name()),
            caller => caller
                .and_then(Self::logged_name)
                .map_or_else(|| "anonymous".to_owned(), |name| name.0),
        }
    }

    /// Returns the caller's name for the access log.
    fn logged_name(&self) -> Option<LoggedUser> {
        match self {
            Self::Anonymous => None,
            Self::User(user) if user.name().is_empty() => None,
            Self::User(user) => Some(LoggedUser(user.name().to_owned())),
            Self::Secret(secret) => Some(LoggedUser(format!("secret:{}", secret.name))),
            Self::Token(session) => Some(LoggedUser(format!("token:{}", session.token.name))),
        }
    }
}

/// A configured `Authorization` header value and the path prefixes it may access, as in Kubo's
/// `API.Authorizations`.
pub struct Secret {
    name: String,
    digest: [u8; 32],
    path_prefixes: Vec<String>,
}

impl Secret {
    /// Creates a secret that matches requests whose `Authorization` value is exactly `header`.
    pub fn new(name: &str, header: &str, path_prefixes: Vec<String>) -> Self {
        Self {
            name: name.to_owned(),
            digest: Sha256::digest(header).into(),
            path_prefixes,
        }
    }

    /// Returns one secret for each entry of the IPFS proxy's `authorizations`.
    #[doc(hidden)]
    pub fn from_authorizations(authorizations: &Authorizations) -> impl Iterator<Item = Self> {
        authorizations
            .entries()
            .map(|(name, header, paths)| Self::new(name, &header, paths.to_vec()))
    }

    /// Returns the secrets that accept the embedded node's `api_token`, as a bearer token or as a
    /// basic-auth password. An empty token gives no secrets.
    pub fn of_api_token(token: &str) -> Vec<Self> {
        use base64::prelude::{BASE64_STANDARD, Engine as _};

        if token.is_empty() {
            return Vec::new();
        }

        let basic = |text: String| format!("Basic {}", BASE64_STANDARD.encode(text));
        let headers = [
            format!("Bearer {token}"),
            basic(format!(":{token}")),
            basic(token.to_owned()),
        ];
        headers
            .iter()
            .map(|header| Self::new("api_token", header, vec![String::new()]))
            .collect()
    }

    /// Returns the name that the secret has in the configuration.
    #[doc(hidden)]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the party of this secret's own claims, or `None` if the secret may access `path`.
    #[doc(hidden)]
    pub fn party_unless_allowed(&self, path: &str) -> Option<Party> {
        (!self.allows(path.as_bytes())).then(|| Party::secret(&self.name))
    }

    /// Returns whether the secret may access `path`. As in Kubo, every secret may access
    /// `/api/v0/version`, because the `ipfs` command requests it first.
    fn allows(&self, path: &[u8]) -> bool {
        path == b"/api/v0/version"
            || self
                .path_prefixes
                .iter()
                .any(|prefix| path.starts_with(prefix.as_bytes()))
    }
}

/// Middleware that authenticates and authorises requests. The default accepts anonymous callers and
/// no tokens.
#[derive(Default)]
pub struct Guard {
    passwords: Option<Arc<Credentials>>,
    secrets: Vec<Arc<Secret>>,
    cluster: Option<Arc<dyn ClusterApi>>,
    requires_token: bool,
    serves_names: bool,
    own_routes: OwnRoutes,
}

impl Guard {
    /// Accepts the users in `passwords`, by password or JWT. If it is `Some`, anonymous callers are
    /// refused.
    #[must_use]
    pub fn with_passwords(self, passwords: Option<Credentials>) -> Self {
        Self {
            passwords: passwords.map(Arc::new),
            ..self
        }
    }

    /// Adds accepted secrets. If the guard has at least one secret, anonymous callers are refused.
    #[must_use]
    pub fn with_secrets(mut self, secrets: impl IntoIterator<Item = Secret>) -> Self {
        self.secrets.extend(secrets.into_iter().map(Arc::new));
        self
    }

    /// Accepts the scoped tokens of `cluster`. If `is_required` is true, anonymous callers are
    /// refused.
    #[must_use]
    pub fn with_tokens(self, cluster: Option<Arc<dyn ClusterApi>>, is_required: bool) -> Self {
        Self {
            cluster,
            requires_token: is_required,
            ..self
        }
    }

    /// If `serves_names` is true, accepts the tokens that are limited to publishing on the routes
    /// of their names.
    #[must_use]
    pub(crate) fn with_names(self, serves_names: bool) -> Self {
        Self {
            serves_names,
            ..self
        }
    }

    /// Sets the routes that a token with the scope `own` may use. By default there are none.
    #[must_use]
    pub(crate) fn with_own_routes(self, own_routes: OwnRoutes) -> Self {
        Self { own_routes, ..self }
    }

    /// Returns the name that a request reads, publishes, changes or rolls back, or an empty one if
    /// its handler checks the names.
    fn published_name<'a>(&self, method: &Method, path: &'a [u8]) -> Option<&'a str> {
        if !self.serves_names {
            return None;
        }

        if let Some(below) = path.strip_prefix(FOLDERS_PREFIX) {
            return changed_folder(method, below);
        }

        // ctl changes a folder through these. The peer allows on them what it allows below `/names`.
        if let ("POST", b"/tree/changes") | ("GET", b"/tree/item" | b"/tree/versions") =
            (method.as_str(), path)
        {
            return Some("");
        }

        let rest = str::from_utf8(path).ok()?.strip_prefix("/names")?;
        let name = match *method {
            Method::GET if rest.is_empty() => return Some(""),
            Method::GET => without_suffix(rest, &["/history"]),
            Method::POST => without_suffix(rest, &["/rollback", "/changes"]),
            _ => return None,
        };
        name.strip_prefix('/').filter(|name| !name.is_empty())
    }

    /// Returns whether anonymous callers have full access.
    pub fn is_open(&self) -> bool {
        self.passwords.is_none() && self.secrets.is_empty() && !self.requires_token
    }

    /// Wraps `handler` so that it only receives requests whose caller has the permission that
    /// `permission_of` returns. Other requests get the response that `reject` builds.
    pub fn layer(
        self,
        handler: Handler,
        permission_of: impl Fn(&Request) -> Permission + Send + Sync + 'static,
        reject: Reject,
    ) -> Handler {
        let guard = Arc::new(self);
        Arc::new(move |mut request, peer| {
            remove_api_auth(&mut request);

            let local_client = unchecked_local_client(&request);
            let has_credentials = request.headers().contains_key(AUTHORIZATION);
            if guard.is_open() && !has_credentials && local_client.is_none() {
                return handler(request, peer);
            }
            let Permission::Needs(scope) = permission_of(&request) else {
                return handler(request, peer);
            };

            let guard = Arc::clone(&guard);
            let handler = Arc::clone(&handler);
            let reject = Arc::clone(&reject);
            Box::pin(async move {
                let caller = match guard.authenticate(request.headers()).await {
                    Ok(caller) => caller,
                    Err(refusal) => return reject(refusal),
                };

                if matches!(caller, Caller::Anonymous)
                    && let Some(client) = local_client
                    && let Err(refusal) = local_users::admit(&client).await
                {
                    return reject(refusal);
                }

                let name = caller.logged_name();
                let mut response = match guard.authorise(&caller, scope, &request) {
                    Ok(()) => handle_as(caller, request, peer, &handler, &reject).await,
                    Err(refusal) => reject(refusal),
                };

                if let Some(name) = name {
                    response.extensions_mut().insert(name);
                }
                response
            })
        })
    }

    /// Identifies the caller from the first `Authorization` header.
    async fn authenticate(&self, headers: &HeaderMap) -> Result<Caller, Refusal> {
        let line = headers
            .get(AUTHORIZATION)
            .map_or(&b""[..], HeaderValue::as_bytes);

        let digest = Sha256::digest(line);
        for secret in &self.secrets {
            if bool::from(secret.digest.ct_eq(&digest[..])) {
                return Ok(Caller::Secret(Arc::clone(secret)));
            }
        }

        // This refusal applies only if the header has no scoped token either.
        let refusal = match &self.passwords {
            Some(passwords) => match passwords.authenticate(headers) {
                Ok(user) => return Ok(Caller::User(user)),
                Err(refusal) => refusal,
            },
            None if line.is_empty() => Refusal::Missing,
            None => Refusal::BadToken,
        };

        let token = auth::password_or_token(line).filter(|secret| secret.starts_with(TOKEN_PREFIX));
        match (token, &self.cluster) {
            (Some(token), Some(cluster)) => {
                let access = cluster.access().map_err(Refusal::BadScopedToken)?;
                let session = access.authenticate(&token).await;
                session.map(Caller::Token).map_err(Refusal::BadScopedToken)
            }
            _ if self.is_open() => Ok(Caller::Anonymous),
            (Some(_), None) => Err(Refusal::BadScopedToken(Error::new(
                Code::Unauthorized,
                "this port does not accept scoped tokens",
            ))),
            (None, _) => Err(refusal),
        }
    }

    /// Checks that `caller` may send `request`, whose route needs the scope `needed`.
    fn authorise(&self, caller: &Caller, needed: Scope, request: &Request) -> Result<(), Refusal> {
        let method = request.method();
        let path = mux::decoded_path(request.uri());
        let name = self.published_name(method, &path);
        caller.authorise(needed, &path, name, || self.own_routes.allow(method, &path))
    }
}

/// Passes the request of a share to `handler` like that of any other token, which ends with it.
#[doc(hidden)]
pub async fn handle_share(
    session: Session,
    request: Request,
    peer: PeerAddr,
    handler: &Handler,
    reject: &Reject,
) -> Response {
    let caller = Caller::Token(session);
    let name = caller.logged_name();

    let mut response = handle_as(caller, request, peer, handler, reject).await;
    if let Some(name) = name {
        response.extensions_mut().insert(name);
    }
    response
}

/// Passes an authorised request to `handler`. If the caller's token is revoked or expires
/// meanwhile, the request is refused.
async fn handle_as(
    caller: Caller,
    mut request: Request,
    peer: PeerAddr,
    handler: &Handler,
    reject: &Reject,
) -> Response {
    if let Caller::User(user) = &caller {
        request.extensions_mut().insert(user.clone());
    }
    let cutoff = caller.cutoff();
    request.extensions_mut().insert(caller);

    let Some(cutoff) = cutoff else {
        return handler(request, peer).await;
    };

    request.extensions_mut().insert(cutoff.clone());
    let handled = cutoff.run(handler(request, peer)).await;
    let mut response = handled.unwrap_or_else(|reason| {
        let cause = Error::new(Code::TokenEnded, reason);
        reject(Refusal::BadScopedToken(cause))
    });
    response.extensions_mut().insert(cutoff);
    response
}

impl Credentials {
    /// Wraps `handler` so that it requires these credentials, except for OPTIONS requests and
    /// `GET /health`. Refused requests get status 401, a body built by `document` and the `custom`
    /// headers.
    pub fn layer(
        self,
        handler: Handler,
        custom: Arc<[(HeaderName, HeaderValue)]>,
        document: Document,
    ) -> Handler {
        let permission_of = |request: &Request| {
            let is_health =
                request.method() == Method::GET && &*mux::decoded_path(request.uri()) == b"/health";
            let is_public = is_health || request.method() == Method::OPTIONS;
            if is_public {
                Permission::Public
            } else {
                Permission::Needs(Scope::Admin)
            }
        };

        Guard::default().with_passwords(Some(self)).layer(
            handler,
            permission_of,
            auth::reject(custom, document),
        )
    }
}

/// Returns the name of the folder in which a request for `NAME/PATH` puts or removes something. The
/// handler refuses the paths that could lead out of that folder, or stand for all of it.
fn changed_folder<'a>(method: &Method, path: &'a [u8]) -> Option<&'a str> {
    if !matches!(*method, Method::PUT | Method::DELETE) {
        return None;
    }

    let (name, below) = path.split_at(path.iter().position(|byte| *byte == b'/')?);
    if name.is_empty() || below == b"/" {
        return None;
    }
    str::from_utf8(name).ok()
}

/// Returns a path without one of `suffixes`, unless nothing else would be left.
fn without_suffix<'a>(path: &'a str, suffixes: &[&str]) -> &'a str {
    let mut stripped = suffixes.iter().filter_map(|end| path.strip_suffix(end));
    stripped.find(|rest| !rest.is_empty()).unwrap_or(path)
}

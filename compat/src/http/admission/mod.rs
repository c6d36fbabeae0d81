//! Admission control, which keeps one client from using up a peer.
//!
//! ```text
//!  request ── Guard ── layer ───────────────── handler ─────────────── response body ── Gate
//!                      names the principal;    waits for memory and                     a long body waits
//!                      429 above its limits    slots in a Pool                          for memory
//! ```
//!
//! - A *principal* is a token, a user, a secret, or the address of an anonymous client. Each
//!   [`Pool`] is shared fairly among principals.
//! - The task of a connection knows its client, so a pool finds the principal without an argument.
//!   Work in any other task counts as the peer's own, and is never ended.
//! - Capacity is released when the connection closes, at the latest.

mod client;
mod gate;
mod limits;
mod pool;

use std::sync::Arc;

use futures::FutureExt as _;
use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use tokio::time::Instant;

pub(super) use self::client::{Client, ClientState};
pub(super) use self::gate::Gate;
pub use self::gate::TRANSFER_BYTES;
pub(crate) use self::gate::download;
use self::limits::TokenLimiter;
pub use self::pool::{Pool, Share};
use super::access::Caller;
use super::conn::{Handler, PeerAddr};
use super::respond::Response;
use crate::config;

/// The admission state that all APIs of a peer share.
pub struct Admission {
    memory: Option<Pool>,
    tokens: TokenLimiter,
}

impl Admission {
    /// Creates the state from the pool of `memory_limit`, if there is a limit, and from the limits
    /// of tokens.
    pub fn new(memory: Option<Pool>, limits: config::Limits) -> Self {
        Self {
            memory,
            tokens: TokenLimiter::new(limits),
        }
    }
}

/// The party to which the capacity of a request is charged.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Principal(Option<Arc<str>>);

impl Principal {
    fn of(caller: Option<&Caller>, peer: &PeerAddr) -> Self {
        let name = match caller {
            Some(Caller::Token(session)) => format!("token {:?}", session.token.name),
            Some(Caller::User(user)) => format!("user {:?}", user.name()),
            Some(Caller::Secret(secret)) => format!("secret {:?}", secret.name()),
            Some(Caller::Anonymous) | None => format!("the anonymous client at {peer}"),
        };
        Self(Some(name.into()))
    }

    fn name(&self) -> &str {
        self.0.as_deref().unwrap_or("the peer")
    }
}

/// Wraps `handler`, which must come after authentication. `error` builds an error response in the
/// format of the API.
pub fn layer(
    handler: Handler,
    admission: Option<Arc<Admission>>,
    error: impl Fn(StatusCode, &str) -> Response + Send + Sync + 'static,
) -> Handler {
    let Some(admission) = admission else {
        return handler;
    };
    Arc::new(move |request, peer| {
        let caller = Caller::of(&request);
        let admitted = match caller {
            Some(Caller::Token(session)) => {
                admission.tokens.admit(&session.token.name, Instant::now())
            }
            _ => Ok(None),
        };
        let running = match admitted {
            Ok(running) => running,
            Err(message) => {
                let mut response = error(StatusCode::TOO_MANY_REQUESTS, &message);
                // The lowest rate is one request a second, so the next one is allowed within a
                // second.
                response
                    .headers_mut()
                    .insert(RETRY_AFTER, HeaderValue::from_static("1"));
                return async { response }.boxed();
            }
        };
        match Client::current() {
            Some(client) => {
                client.begin_request(
                    Principal::of(caller, &peer),
                    admission.memory.clone(),
                    running,
                );
                handler(request, peer)
            }
            // A custom server does not report the end of a response, so the request counts until
            // its response starts.
            None => handler(request, peer)
                .inspect(move |_| drop(running))
                .boxed(),
        }
    })
}

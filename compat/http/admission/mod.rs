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
//! - The visitors of shares are one principal, except in their own pool, which is shared by
//!   address.
//! - The task of a connection knows its client, so a pool finds the principal without an argument.
//!   Work in any other task counts as the peer's own, and is never ended.
//! - Work of a known size waits for a share of that size. An upload's share grows with what it
//!   holds. Output that is held back is in a [`Spool`], which spills to disk.
//! - Capacity is released when the connection closes, at the latest.

mod bodies;
mod client;
mod gate;
mod heads;
mod limits;
mod pool;
mod spool;

use std::path::Path;
use std::sync::Arc;

use cluster_config as config;
use cluster_types::api;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

pub(super) use self::bodies::reserve_for;
pub use self::bodies::{charged_when_long, read_part, read_whole};
pub(super) use self::client::{Client, ClientState};
pub(super) use self::gate::Gate;
pub use self::gate::TRANSFER_BYTES;
pub use self::gate::{download, hold};
pub(super) use self::heads::{HeadBudget, HeadCharge};
use self::limits::{Running, TokenLimiter};
pub use self::pool::{LongestWait, Pool, Share};
use self::spool::SpillArea;
pub use self::spool::Spool;
use super::respond::Response;

/// The admission state that all APIs of a peer share.
pub struct Admission {
    memory: Option<Pool>,
    /// The pool of request bodies. It is that of `memory`, if there is one.
    body_memory: Option<Pool>,
    visitors: Option<Pool>,
    spill_area: Option<SpillArea>,
    tokens: TokenLimiter,
}

impl Admission {
    /// Creates the state from the pool of `memory_limit`, if there is a limit, and from the limits
    /// of tokens.
    pub fn new(memory: Option<Pool>, limits: config::Limits) -> Self {
        Self {
            body_memory: memory.clone(),
            memory,
            visitors: None,
            spill_area: None,
            tokens: TokenLimiter::new(limits),
        }
    }

    /// Creates the state of a server that charges only the bodies of requests. Its responses never
    /// wait, so it can stand behind a server that charges them.
    #[doc(hidden)]
    pub fn of_bodies(n_bytes: u64) -> Self {
        Self {
            body_memory: Some(Pool::new("the memory of request bodies", n_bytes)),
            ..Self::new(None, config::Limits::default())
        }
    }

    /// Puts the temporary files of requests into `directory`. The system's directory for them may
    /// be in memory.
    #[must_use]
    pub fn spilling_to(self, directory: &Path) -> Self {
        Self {
            spill_area: Some(SpillArea::new(directory)),
            ..self
        }
    }

    /// Gives the visitors of shares this much memory. Without it, they have no limit.
    #[doc(hidden)]
    #[must_use]
    pub fn with_visitors_budget(self, n_bytes: u64) -> Self {
        Self {
            visitors: Some(Pool::new("the memory of links", n_bytes)),
            ..self
        }
    }

    /// Waits until the current request, which is that of a share's visitor at `address`, may hold
    /// `n_bytes` until its response is complete.
    #[doc(hidden)]
    pub async fn reserve_for_visitor(&self, address: String, n_bytes: u64) {
        let (Some(pool), Some(client)) = (&self.visitors, Client::current()) else {
            return;
        };

        let visitors = client.replace_principal(Principal(Some(address.into())));
        let _kept_by_the_request = pool.reserve(n_bytes).await;
        client.replace_principal(visitors);
    }

    /// Charges the current request to `principal`, and counts it against the limits of `token`.
    /// Fails if the token has exceeded a limit.
    #[doc(hidden)]
    pub fn admit(&self, principal: String, token: Option<&str>) -> Result<Admitted, api::Error> {
        let running = match token {
            Some(token) => self.tokens.admit(token, Instant::now())?,
            None => None,
        };

        // A custom server does not report the end of a response, so the caller keeps the count.
        let Some(client) = Client::current() else {
            return Ok(Admitted(running));
        };

        let principal = Principal(Some(principal.into()));
        client.begin_request(principal, self.memory.clone(), running);
        client.set_body_memory(self.body_memory.clone());
        client.set_spill_area(self.spill_area.clone());
        Ok(Admitted(None))
    }
}

/// Lets the current client acknowledge nothing for this long before it counts as stalled.
#[doc(hidden)]
pub fn allow_pauses(allowance: std::time::Duration) {
    if let Some(client) = Client::current() {
        client.0.progress.allow_pauses(allowance);
    }
}

/// A request that [`Admission::admit`] has accepted.
#[must_use]
pub struct Admitted(Option<Running>);

impl Admitted {
    /// Keeps the request counted at least until its response starts.
    pub fn during(self, response: BoxFuture<'static, Response>) -> BoxFuture<'static, Response> {
        match self.0 {
            Some(running) => response.inspect(move |_| drop(running)).boxed(),
            None => response,
        }
    }
}

/// The party to which the capacity of a request is charged.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Principal(Option<Arc<str>>);

impl Principal {
    fn name(&self) -> &str {
        self.0.as_deref().unwrap_or("the peer")
    }
}

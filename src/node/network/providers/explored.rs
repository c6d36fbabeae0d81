//! The results of recent lookups, so that further keys of the same region need none.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::sweep::Prefix;

/// How long a result is used. Routing tables are refreshed half as often, so a new lookup would
/// rarely know better.
const LIFETIME: Duration = Duration::from_secs(5 * 60);

/// Maximum number of results, each with twenty servers.
const MAX_RESULTS: usize = 256;

/// The explored parts of the keyspace, the oldest first.
pub(super) struct Explored<S>(VecDeque<Part<S>>);

struct Part<S> {
    /// The prefix in which the lookup has found every server.
    prefix: Prefix,
    /// All servers of the lookup, with their positions.
    servers: Vec<(u64, S)>,
    expires_at: Instant,
}

impl<S> Explored<S> {
    pub(super) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(super) fn insert(&mut self, prefix: Prefix, servers: Vec<(u64, S)>, now: Instant) {
        self.0.retain(|part| now < part.expires_at);
        if self.0.len() == MAX_RESULTS {
            self.0.pop_front();
        }

        self.0.push_back(Part {
            prefix,
            servers,
            expires_at: now + LIFETIME,
        });
    }

    /// Returns the newest result that covers a position.
    pub(super) fn get(&self, position: u64, now: Instant) -> Option<(Prefix, &[(u64, S)])> {
        let part = self.0.iter().rfind(|part| part.prefix.contains(position))?;
        (now < part.expires_at).then_some((part.prefix, &part.servers[..]))
    }

    /// Drops the results that name a server, because it has not taken its records.
    pub(super) fn forget(&mut self, server: u64) {
        self.0
            .retain(|part| part.servers.iter().all(|(at, _)| *at != server));
    }
}

//! Remembers the DHT servers that could not be reached, so that later lookups do not wait for them.
//!
//! This is no penalty. Lookups still dial such a server, and any connection clears its entry.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cluster_types::PeerId;

/// Lifetime of an entry. Routing tables drop a dead server within about this time.
const LIFETIME: Duration = Duration::from_secs(60 * 60);

/// Maximum number of entries, at about 100 bytes each. Lookups wait for further dead servers.
const MAX_SERVERS: usize = 16_384;

/// The servers that are presumed dead, each with the time of its last failure.
#[derive(Debug, Default)]
pub(crate) struct DeadServers(HashMap<PeerId, Instant>);

impl DeadServers {
    pub(super) fn insert(&mut self, server: PeerId, now: Instant) {
        if self.0.len() < MAX_SERVERS {
            self.0.insert(server, now);
        }
    }

    pub(crate) fn contains(&self, server: &PeerId) -> bool {
        self.0.contains_key(server)
    }

    pub(crate) fn remove(&mut self, server: &PeerId) {
        self.0.remove(server);
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, failed_at| now < *failed_at + LIFETIME);
    }
}

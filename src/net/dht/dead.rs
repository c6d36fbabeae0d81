//! Remembers the DHT servers that could not be reached, so that later lookups do not wait for them.
//!
//! Lookups dial such a server again after a backoff, and any connection clears its entry.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cluster_types::PeerId;
use cluster_types::backoff::Policy;

/// Lifetime of an entry. Routing tables drop a dead server within about this time.
const LIFETIME: Duration = Duration::from_secs(60 * 60);

/// Maximum number of entries, at about 120 bytes each. Lookups wait for further dead servers.
const MAX_SERVERS: usize = 16_384;

/// The pauses after failed dials. Go's have the same bounds: go-libp2p `swarm.BackoffBase`.
const DIAL_BACKOFF: Policy =
    Policy::new(Duration::from_secs(5), Duration::from_secs(5 * 60)).with_factor(4.0);

/// The servers that are presumed dead.
#[derive(Debug, Default)]
pub(crate) struct DeadServers(HashMap<PeerId, DeadServer>);

#[derive(Debug)]
struct DeadServer {
    /// When a lookup has last missed the server.
    missed_at: Instant,
    n_failed_dials: u32,
    next_dial_at: Instant,
}

impl DeadServers {
    pub(super) fn insert(&mut self, server: PeerId, now: Instant) {
        if self.0.len() < MAX_SERVERS {
            let new = DeadServer {
                missed_at: now,
                n_failed_dials: 0,
                next_dial_at: now,
            };
            self.0.entry(server).or_insert(new).missed_at = now;
        }
    }

    pub(super) fn contains(&self, server: &PeerId) -> bool {
        self.0.contains_key(server)
    }

    /// Starts the next pause of a server if it is presumed dead, and returns whether it is.
    pub(crate) fn on_failed_dial(&mut self, server: &PeerId, now: Instant) -> bool {
        let Some(dead) = self.0.get_mut(server) else {
            return false;
        };

        if now >= dead.next_dial_at {
            dead.next_dial_at = now + DIAL_BACKOFF.delay(dead.n_failed_dials);
            dead.n_failed_dials = dead.n_failed_dials.saturating_add(1);
        }
        true
    }

    pub(super) fn may_dial(&self, server: &PeerId, now: Instant) -> bool {
        self.0
            .get(server)
            .is_none_or(|dead| now >= dead.next_dial_at)
    }

    pub(crate) fn remove(&mut self, server: &PeerId) {
        self.0.remove(server);
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, dead| now < dead.missed_at + LIFETIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_a_lookup_has_missed_is_dialled_less_often() {
        let mut dead = DeadServers::default();
        let server = PeerId::random();
        let start = Instant::now();
        assert!(!dead.on_failed_dial(&server, start));

        let mut dialled_at = Vec::new();
        for second in 0..500 {
            let now = start + Duration::from_secs(second);
            if dead.may_dial(&server, now) {
                dialled_at.push(second);
                dead.insert(server, now);
                dead.on_failed_dial(&server, now);
            }
        }
        assert_eq!(dialled_at, [0, 5, 25, 105, 405]);
    }
}

//! Keeps the metrics of followers out of the gossip of a large cluster.
//!
//! Gossip takes every metric to every peer, so its traffic grows with the square of the followers.
//! But only trusted peers need their metrics. So each follower sends them to one trusted peer, its
//! hub, which forwards them to the other trusted peers.
//!
//! ```text
//!   follower: publish ─► client ──► hub: server ─► forward ──► other trusted peers: server
//!                          └─► gossip: what no hub has accepted, and a slow ping
//! ```
//!
//! Invariants:
//! - A metric is accepted by a hub or gossiped.
//! - A hub accepts nothing in a small cluster, nor while it cannot forward to a trusted peer that
//!   sends pings, such as a Go peer.
//! - Only a trusted peer may send the metrics of others.
//! - The slow pings of all followers add up to one in each ping interval. Only peers that use a hub
//!   store them, so they delay no trusted peer in noticing a failure.

mod client;
mod forward;
mod link;
mod server;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::go::time::Time;
use cluster_types::{Metric, PeerId};

pub(super) use self::client::Outbox;
use super::{Error, Monitor, PING, Shared};
use crate::{SharedNetwork, Trust};

/// Up to this many followers gossip all their metrics, which costs a trusted peer about 10 kB/s.
const MAX_GOSSIPING_FOLLOWERS: usize = 12;

/// The weight that marks a slow ping. Every other ping has a weight of zero.
const SLOW_PING_WEIGHT: i64 = -1;

/// The lifetime of a ping, in the intervals at which it is sent. The clock checks of all releases
/// rely on it.
const PINGS_PER_LIFETIME: u32 = 2;

/// A silent follower still counts for this many ping intervals. Otherwise a hub that has stalled
/// would take the cluster for a small one, and send its followers back to gossip.
const PINGS_UNTIL_UNCOUNTED: u32 = 8;

/// Bounds of [`Context::timeout`] and [`Context::pause`].
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Arguments of [`Monitor::start_hub`].
pub struct HubArgs {
    /// The interval of this peer's pings.
    pub ping_every: Duration,
    /// Tells the trusted peers from the followers.
    pub is_trusted: Trust,
    /// Whether this peer's list of trusted peers names itself. It then looks for no hub.
    pub is_listed: bool,
    /// The task group that runs the client and the server.
    pub tasks: Tasks,
}

/// Returns whether a metric is the slow ping of a follower. Its expiry says nothing about the
/// sender's clock, and little about whether the sender is online.
pub fn is_slow_ping(metric: &Metric) -> bool {
    metric.name == PING && metric.weight == SLOW_PING_WEIGHT
}

impl Monitor {
    /// Lets this peer be a hub, and use one. Only for a CRDT peer with a list of trusted peers.
    /// Does nothing without a network.
    pub fn start_hub(&self, args: HubArgs) -> Result<(), Error> {
        let Some(network) = &self.shared.network else {
            return Ok(());
        };

        let context = Arc::new(Context {
            shared: Arc::clone(&self.shared),
            network: Arc::clone(network),
            ping_every: args.ping_every,
            is_trusted: args.is_trusted,
            tasks: args.tasks,
        });
        server::start(&context)?;
        if !args.is_listed {
            client::start(context);
        }
        Ok(())
    }

    /// Returns whether this peer sends its metrics to a hub. The other followers then do so too,
    /// and this peer cannot tell which of them are online.
    pub fn uses_hub(&self) -> bool {
        self.shared.outbox.uses_hub()
    }
}

/// What the client and the server share.
struct Context {
    shared: Arc<Shared>,
    network: SharedNetwork,
    ping_every: Duration,
    is_trusted: Trust,
    tasks: Tasks,
}

/// The other peers that are sending pings.
struct OnlinePeers {
    trusted: BTreeSet<PeerId>,
    n_followers: usize,
}

impl OnlinePeers {
    const fn need_hubs(&self) -> bool {
        self.n_followers > MAX_GOSSIPING_FOLLOWERS
    }
}

impl Context {
    /// Returns the timeout of an exchange. A follower then has time to reach another hub before its
    /// previous ping expires.
    fn timeout(&self) -> Duration {
        (self.ping_every / 3).max(MIN_TIMEOUT)
    }

    /// Returns the timeout of an exchange whose only alternative is gossip. It is long, because the
    /// gossip of all followers would keep a busy hub overloaded.
    fn last_timeout(&self) -> Duration {
        self.ping_every
            .saturating_mul(PINGS_PER_LIFETIME)
            .max(MIN_TIMEOUT)
    }

    /// Returns the time in which metrics gather for one batch, and between two looks for a ping.
    fn pause(&self) -> Duration {
        (self.ping_every / 30).clamp(Duration::from_millis(1), MAX_PAUSE)
    }

    fn is_trusted(&self, peer: &PeerId) -> bool {
        (self.is_trusted)(peer)
    }

    fn online_peers(&self) -> OnlinePeers {
        let now = Time::now().unix_nanos();
        let heard_within = |n_pings: u32| {
            let lifetime = nanos(self.ping_every.saturating_mul(n_pings));
            let peers = self.shared.lock().peers.pinging(now, lifetime);
            peers.into_iter().filter(|peer| *peer != self.shared.peer)
        };

        let trusted = heard_within(PINGS_PER_LIFETIME).filter(|peer| self.is_trusted(peer));
        let followers = heard_within(PINGS_UNTIL_UNCOUNTED).filter(|peer| !self.is_trusted(peer));
        OnlinePeers {
            trusted: trusted.collect(),
            n_followers: followers.count(),
        }
    }
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

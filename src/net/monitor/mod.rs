//! The peer monitor: stores the latest metrics that peers publish, and raises an alert when a
//! metric expires.
//!
//! ```text
//!   publish ──┬─► windows (name, peer) ◄── gossip, if the metric is about its signer
//!             └─► gossip or hub  │
//!                                └─► checker, every check_interval ─► alerts
//! ```
//!
//! All metrics are in one table behind one lock. `window`, `peers` and `checker` are pure and take
//! the time as an argument. Expiry times come from the sender's clock, so `clock` warns about peers
//! whose clock is skewed.
//!
//! The monitor stores nothing on disk. A gossiped metric about a peer other than its signer is
//! dropped, and so are those of other clusters. Untrusted peers have separate quotas for stored
//! metrics and for alerts. If there are many of them, their metrics travel through a `hub`.

mod checker;
mod clock;
mod hub;
mod peers;
mod publish;
#[cfg(test)]
mod tests;
mod window;

use std::collections::HashMap;
use std::sync::Arc;

use base::task::Tasks;
use cluster_config::Pubsubmon;
use cluster_types::go::time::{Duration, Time};
use cluster_types::{Alert, Metric, PeerId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tracing::{debug, error, info, warn};

use self::checker::Checker;
use self::clock::{Clock, Verdict};
use self::hub::Outbox;
pub use self::hub::{HubArgs, is_slow_ping};
use self::peers::Peers;
pub(crate) use self::publish::TOPIC;
use self::window::{Window, is_discarded};
use crate::SharedNetwork;

/// Name of the heartbeat metric. A peer with a valid ping counts as a member. Go:
/// `monitor/metrics`, `cluster.go`.
pub const PING: &str = "ping";

/// Capacity for the alert channel in [`MonitorArgs`]. Go: `monitor/metrics/checker.go`,
/// `AlertChannelCap`.
pub const ALERTS_CAPACITY: usize = 256;

/// Maximum number of untrusted peers whose metrics are stored. This also limits how many of them
/// count as members.
pub const MAX_UNTRUSTED_PEERS: usize = 1024;

/// An error in starting the monitor.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Subscribing to the metrics topic failed.
    #[error("joining the topic of metrics: {0}")]
    Network(#[from] crate::Error),
}

/// Returns the members of a cluster whose consensus has an explicit membership (Raft).
pub type Members = Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>;

/// Arguments of [`Monitor::start`].
pub struct MonitorArgs {
    /// The `monitor.pubsubmon` section of the configuration.
    pub config: Pubsubmon,
    /// The id of this peer.
    pub peer: PeerId,
    /// The swarm for gossiping metrics. If `None`, metrics stay local.
    pub network: Option<SharedNetwork>,
    /// The alert channel, of capacity [`ALERTS_CAPACITY`]. If it is full, the next check retries
    /// the alert.
    pub alerts: mpsc::Sender<Alert>,
    /// The Raft members, to which queries and alerts are restricted. If `None`, the metrics of all
    /// peers count.
    pub members: Option<Members>,
    /// The task group that runs the periodic checks and the gossip reader.
    pub tasks: Tasks,
}

/// A cloneable handle to the monitor.
#[derive(Clone)]
pub struct Monitor {
    shared: Arc<Shared>,
}

struct Shared {
    peer: PeerId,
    network: Option<SharedNetwork>,
    alerts: mpsc::Sender<Alert>,
    members: Option<Members>,
    outbox: Outbox,
    /// Locked by every query, incoming metric and check. The lock is never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    peers: Peers,
    checker: Checker,
    /// The clock skew estimator of each peer that sends pings.
    clocks: HashMap<PeerId, Clock>,
    /// Whether a dropped metric of an untrusted peer was logged since the last check. This
    /// rate-limits the warning.
    has_warned: bool,
}

impl State {
    /// Gives a ping of `peer` to the estimator of its clock. Returns a verdict if there is
    /// something new to log.
    fn on_ping(
        &mut self,
        peer: PeerId,
        local_peer: &PeerId,
        now: Time,
        expire: i64,
    ) -> Option<Verdict> {
        let own_ping = self.peers.latest_of(PING, local_peer).map(Window::latest);
        let own_lifetime = own_ping.map_or(0, |ping| ping.expire.saturating_sub(ping.received_at));

        let clock = self.clocks.entry(peer).or_default();
        clock.min_lifetime = own_lifetime;
        clock.on_ping(now.unix_nanos(), expire)
    }
}

impl Monitor {
    /// Subscribes to the metrics topic and starts the periodic expiry checks.
    pub fn start(args: MonitorArgs) -> Result<Self, Error> {
        let shared = Arc::new(Shared {
            peer: args.peer,
            network: args.network,
            alerts: args.alerts,
            members: args.members,
            outbox: Outbox::default(),
            state: Mutex::default(),
        });
        publish::subscribe(&shared, &args.tasks)?;

        let checked = Arc::clone(&shared);
        args.tasks.every(
            "monitor checks",
            args.config.check_interval.to_std(),
            false,
            move || {
                checked.check(Time::now());
                std::future::ready(())
            },
        );
        Ok(Self { shared })
    }

    /// Returns each peer's latest metric called `name`, sorted by peer id. Invalid and expired
    /// metrics are left out.
    pub fn latest_valid(&self, name: &str) -> Vec<Metric> {
        let mut metrics = self
            .shared
            .lock()
            .peers
            .latest_valid(name, Time::now().unix_nanos());
        if let Some(members) = &self.shared.members {
            let members = members();
            metrics.retain(|metric| metric.peer.is_some_and(|peer| members.contains(&peer)));
        }
        metrics
    }

    /// Returns a peer's latest metric called `name`, even if it has expired.
    pub fn latest_of(&self, name: &str, peer: &PeerId) -> Option<Metric> {
        self.shared
            .lock()
            .peers
            .latest_of(name, peer)
            .map(Window::latest)
            .cloned()
    }

    /// Returns the arrival time of each peer's latest metric called `name`, in Unix nanoseconds.
    /// Expired metrics are included, and slow pings are not.
    pub fn last_received(&self, name: &str) -> Vec<(PeerId, i64)> {
        self.shared.lock().peers.last_received(name)
    }

    /// Returns how far a peer's clock is ahead of the local one, or `None` if no significant skew
    /// was found.
    pub fn clock_skew(&self, peer: &PeerId) -> Option<Duration> {
        self.shared
            .lock()
            .clocks
            .get(peer)
            .and_then(|clock| clock.skew)
    }

    /// Returns the names of all known metrics, sorted.
    pub fn names(&self) -> Vec<String> {
        self.shared.lock().peers.names()
    }

    /// Stores a synthetic ping metric for a newly met peer, so that it counts as a member until its
    /// first real ping arrives or `lifetime` ends. If the peer never sends a real ping, the expiry
    /// raises no alert.
    ///
    /// A valid real ping is kept, because it says more, for example that the cluster is private.
    pub fn assume_alive(&self, peer: PeerId, lifetime: std::time::Duration) {
        let lifetime = i64::try_from(lifetime.as_nanos()).unwrap_or(i64::MAX);
        let metric = Metric {
            name: PING.to_owned(),
            peer: Some(peer),
            value: String::new(),
            expire: Time::now().unix_nanos().saturating_add(lifetime),
            valid: true,
            weight: 0,
            partitionable: false,
            received_at: 0,
        };

        self.shared.store(metric, false, Time::now());
    }

    /// Removes all metrics of a peer.
    pub fn forget_peer(&self, peer: &PeerId) {
        let mut state = self.shared.lock();
        state.peers.forget(peer);
        state.checker.forget(peer);
        state.clocks.remove(peer);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn is_trusted(&self, peer: &PeerId) -> bool {
        self.network
            .as_ref()
            .is_none_or(|network| network.has_trusted_quota(peer))
    }

    /// Whether to log that a metric of `peer` was dropped. All untrusted peers share one warning
    /// per check interval.
    fn should_warn(&self, peer: &PeerId) -> bool {
        self.is_trusted(peer) || !std::mem::replace(&mut self.lock().has_warned, true)
    }

    /// Stores a metric, and returns false if it was dropped.
    fn store(&self, mut metric: Metric, is_received: bool, now: Time) -> bool {
        metric.received_at = now.unix_nanos();
        let Some(peer) = metric.peer else {
            warn!(target: "monitor", "a metric without a peer is dropped");
            return false;
        };
        let mut networks = self.network.iter();
        if networks.any(|network| network.foreign_peers().contains(&peer)) {
            return false;
        }

        // A peer without a hub may be trusted. It then gets the ordinary pings of the sender.
        let is_slow = is_slow_ping(&metric);
        if is_slow && !self.outbox.uses_hub() {
            return false;
        }

        let name = metric.name.clone();
        let expire = metric.expire;
        let is_good = !is_discarded(&metric, metric.received_at);
        let add = if self.is_trusted(&peer) {
            Peers::add
        } else {
            Peers::add_untrusted
        };

        let mut state = self.lock();
        if !is_received && state.peers.has_valid_value(&name, &peer, now.unix_nanos()) {
            return false;
        }
        if let Err(refusal) = add(&mut state.peers, metric, is_received) {
            drop(state);
            if self.should_warn(&peer) {
                warn!(target: "monitor", %peer, name, "{refusal}");
            }
            return false;
        }
        if is_good {
            state.checker.reset(&peer, &name);
        }

        if name != PING || !is_received || is_slow || peer == self.peer {
            return true;
        }

        let verdict = state.on_ping(peer, &self.peer, now, expire);
        drop(state);
        if let Some(verdict) = verdict {
            log_clock(&peer, verdict);
        }
        true
    }

    fn check(&self, now: Time) {
        let members = self.members.as_ref().map(|members| members());
        let uses_hub = self.outbox.uses_hub();
        let state = &mut *self.lock();
        state.has_warned = false;
        state
            .clocks
            .retain(|peer, _| state.peers.latest_of(PING, peer).is_some());

        let emit = |alert: Alert| {
            // The metrics of the other followers expire here although they are online.
            let is_expected = uses_hub && alert.metric.peer.is_some_and(|it| !self.is_trusted(&it));
            is_expected || self.send_alert(alert)
        };
        state
            .checker
            .check(&state.peers, members.as_deref(), now, emit);
    }

    /// Returns whether the channel has accepted the alert.
    fn send_alert(&self, alert: Alert) -> bool {
        match self.alerts.try_send(alert) {
            Ok(()) => true,
            Err(TrySendError::Full(_)) => {
                error!(target: "monitor", "alert channel is full");
                false
            }
            Err(TrySendError::Closed(_)) => {
                debug!(target: "monitor", "nobody takes alerts any more");
                false
            }
        }
    }
}

fn log_clock(peer: &PeerId, verdict: Verdict) {
    match verdict {
        Verdict::Skewed(by) if by.0 < 0 => warn!(
            target: "monitor",
            "the clock of {peer} is about {} behind ours: its metrics have expired when they \
             arrive, and it is no member",
            Duration(by.0.saturating_abs())
        ),
        Verdict::Skewed(by) => warn!(
            target: "monitor",
            "the clock of {peer} is about {by} ahead of ours, so a failure of that peer would be \
             noticed this much later"
        ),
        Verdict::InSync => info!(target: "monitor", "the clock of {peer} agrees with ours again"),
    }
}

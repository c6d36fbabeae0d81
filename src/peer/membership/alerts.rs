//! Alerts about peers whose metrics have expired.

use std::sync::Arc;

use base::task::Tasks;
use cluster_config as config;
use cluster_types::{Alert, Event};
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::sync::mpsc;
use tracing::warn;

use super::members::MemberClient;
use crate::feed::Feed;
use crate::handles::Handles;

/// Maximum number of alerts about trusted peers. The whole list is cleared when it is exceeded. Go:
/// `cluster.go`, `maxAlerts`.
const MAX_ALERTS: usize = 1000;

/// Maximum number of additional alerts about untrusted peers. At the limit, a new alert replaces
/// the oldest.
const MAX_UNTRUSTED_ALERTS: usize = 256;

/// Keeps the recent alerts in memory.
pub struct Alerts {
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    feed: Feed,
    tasks: Tasks,
    members: Arc<MemberClient>,
    /// Alerts, oldest first. The lock is never held across an await.
    history: Mutex<Vec<Alert>>,
}

impl Alerts {
    pub(crate) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Arc<Self> {
        Arc::new(Self {
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            feed: handles.feed.clone(),
            tasks: handles.tasks.clone(),
            members: Arc::clone(members),
            history: Mutex::default(),
        })
    }

    /// Starts the task that records alerts. A peer in follower mode ignores alerts. Replica repair
    /// does not depend on alerts, because [`placement`] has its own failure detector.
    pub(crate) fn spawn_alerts(self: &Arc<Self>, mut alerts: mpsc::Receiver<Alert>) {
        let this = Arc::clone(self);
        let stop = self.tasks.token();
        self.tasks.spawn("alerts", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    alert = alerts.recv() => match alert {
                        Some(alert) => this.on_alert(alert),
                        None => return,
                    },
                }
            }
        });
    }

    fn on_alert(&self, alert: Alert) {
        if self.config.follower_mode {
            return;
        }

        let peer = alert
            .metric
            .peer
            .map(|peer| peer.to_string())
            .unwrap_or_default();
        warn!(target: "cluster", routine = true, "metric alert for {}: Peer: {peer}.", alert.metric.name);

        let mut event = Event::alert(&alert.metric);
        if let Some(peer) = alert.metric.peer {
            event = event.of(peer, &self.members.last_ping(&peer).peer_name);
        }
        self.feed.record(event);
        self.remember(alert);
    }

    /// Appends an alert to the history. Alerts about trusted and untrusted peers have separate
    /// limits.
    fn remember(&self, alert: Alert) {
        let is_untrusted = |alert: &Alert| {
            alert
                .metric
                .peer
                .is_some_and(|peer| !self.consensus.is_trusted(&peer))
        };

        let mut alerts = self.history.lock();
        let n_untrusted = alerts.iter().filter(|alert| is_untrusted(alert)).count();
        if !is_untrusted(&alert) {
            if alerts.len() - n_untrusted > MAX_ALERTS {
                alerts.clear();
            }
        } else if n_untrusted >= MAX_UNTRUSTED_ALERTS
            && let Some(oldest) = alerts.iter().position(is_untrusted)
        {
            alerts.remove(oldest);
        }
        alerts.push(alert);
    }

    /// Returns the recorded alerts, newest first.
    pub fn alerts(&self) -> Vec<Alert> {
        self.history.lock().iter().rev().cloned().collect()
    }
}

//! Alerts: metrics that stopped.

use cluster_compat::types::{Alert, Event};
use tokio::sync::mpsc;
use tracing::warn;

use super::Cluster;

/// Alerts kept in memory; the next one empties the list. (Go: `cluster.go`, `maxAlerts`)
const MAX_ALERTS: usize = 1000;

/// Alerts about untrusted peers that are kept besides those. The next one replaces the oldest.
const MAX_UNTRUSTED_ALERTS: usize = 256;

impl Cluster {
    /// Remembers alerts as they come; a follower ignores them. Repairs do not wait for them ([`super::repair`]).
    pub(super) fn spawn_alerts(&self, mut alerts: mpsc::Receiver<Alert>) {
        let cluster = self.clone();
        let stop = self.inner.tasks.token();
        self.inner.tasks.spawn("alerts", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    alert = alerts.recv() => match alert {
                        Some(alert) => cluster.on_alert(alert),
                        None => return,
                    },
                }
            }
        });
    }

    fn on_alert(&self, alert: Alert) {
        if self.inner.config.follower_mode {
            return;
        }
        let peer = alert.metric.peer.map(|peer| peer.to_string()).unwrap_or_default();
        warn!(target: "cluster", "metric alert for {}: Peer: {peer}.", alert.metric.name);
        let mut event = Event::alert(&alert.metric);
        if let Some(peer) = alert.metric.peer {
            event = event.of(peer, &self.last_ping(&peer).peer_name);
        }
        self.inner.feed.record(event);
        let is_untrusted =
            |alert: &Alert| alert.metric.peer.is_some_and(|peer| !self.inner.consensus.is_trusted(&peer));
        let mut alerts = self.inner.alerts.lock();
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

    /// Newest first.
    pub(super) fn alerts(&self) -> Vec<Alert> {
        self.inner.alerts.lock().iter().rev().cloned().collect()
    }
}

//! Publishes and receives metrics through gossip. Go: `monitor/pubsubmon/pubsubmon.go`.

use std::sync::Arc;

use base::task::Tasks;
use cluster_types::go::time::Time;
use cluster_types::{Metric, PeerId};
use tokio::sync::watch;
use tracing::{debug, error, warn};

use super::window::is_discarded;
use super::{Error, Monitor, Shared};

/// The gossip topic of all metrics. Go: `monitor/pubsubmon/pubsubmon.go`, `PubsubTopic`.
pub(crate) const TOPIC: &str = "monitor.metrics";

impl Monitor {
    /// Stores a local metric and publishes it to the other peers. An invalid or expired metric is
    /// discarded.
    pub fn publish(&self, metric: Metric) {
        let now = Time::now();
        if is_discarded(&metric, now.unix_nanos()) {
            warn!(target: "monitor", routine = true, "discarding invalid metric: {}", go_text(&metric));
            return;
        }

        debug!(target: "monitor", name = metric.name, value = metric.value, "publish metric");
        self.shared.store_and_send(metric, now);
    }

    /// Watches the number of peers that receive this peer's metrics. See
    /// [`crate::Network::subscribers`].
    pub fn subscribers(&self) -> Option<watch::Receiver<usize>> {
        self.shared.network.as_ref()?.subscribers(TOPIC)
    }

    /// Withdraws a local metric by publishing an invalid sample that never expires, so that peers
    /// raise no alert.
    pub fn withdraw(&self, name: &str, peer: PeerId) {
        let metric = Metric {
            name: name.into(),
            peer: Some(peer),
            expire: i64::MAX,
            ..Metric::default()
        };

        debug!(target: "monitor", name, "withdraw metric");
        self.shared.store_and_send(metric, Time::now());
    }
}

impl Shared {
    fn store_and_send(&self, metric: Metric, now: Time) {
        self.store(metric.clone(), true, now);
        if !self.outbox.offer(&metric) {
            self.gossip(&metric);
        }
    }

    pub(super) fn gossip(&self, metric: &Metric) {
        if let Some(network) = &self.network {
            network.publish(TOPIC, wire::metric::encode(metric));
        }
    }
}

/// Subscribes to the metrics topic and starts the task that stores received metrics.
pub(super) fn subscribe(shared: &Arc<Shared>, tasks: &Tasks) -> Result<(), Error> {
    let Some(network) = &shared.network else {
        return Ok(());
    };

    // Metrics are accepted from all peers, because pins can also be allocated to untrusted peers.
    let mut messages = network.subscribe(TOPIC, Arc::new(|_, _| true))?;
    let shared = Arc::clone(shared);
    let stop = tasks.token();

    tasks.spawn("monitor gossip", async move {
        loop {
            let message = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                message = messages.recv() => message,
            };
            let Some(message) = message else { return };
            on_message(&shared, &message);
        }
    });
    Ok(())
}

pub(super) fn on_message(shared: &Shared, message: &crate::Message) {
    let metric = match wire::metric::decode(&message.data) {
        Ok(metric) => metric,
        Err(_) if !shared.should_warn(&message.source) => return,
        Err(e) => return error!(target: "monitor", source = %message.source, "{e}"),
    };
    if message.source == shared.peer {
        return;
    }

    if metric.peer != Some(message.source) {
        if shared.should_warn(&message.source) {
            let claimed = metric.peer.map(|peer| peer.to_string()).unwrap_or_default();
            warn!(
                target: "monitor",
                source = %message.source,
                name = metric.name,
                claimed,
                "dropping a metric that its signer made for another peer"
            );
        }
        return;
    }

    debug!(
        target: "monitor",
        source = %message.source,
        name = metric.name,
        value = metric.value,
        "received metric"
    );
    shared.store(metric, true, Time::now());
}

/// Formats a metric as the Go implementation prints its struct.
fn go_text(metric: &Metric) -> String {
    format!(
        "{{Name:{} Peer:{} Value:{} Expire:{} Valid:{} Weight:{} Partitionable:{} ReceivedAt:{}}}",
        metric.name,
        metric.peer.map(|peer| peer.to_string()).unwrap_or_default(),
        metric.value,
        metric.expire,
        metric.valid,
        metric.weight,
        metric.partitionable,
        metric.received_at
    )
}

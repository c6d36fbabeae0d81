//! Metrics sent to the other peers by gossip, and received from them. (Go: `monitor/pubsubmon/pubsubmon.go`)

use std::sync::Arc;

use base::task::Tasks;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Metric, PeerId};
use tracing::{debug, error, warn};

use super::window::is_discarded;
use super::{Error, Monitor, Shared};

/// The topic of all metrics (Go: `monitor/pubsubmon/pubsubmon.go`, PubsubTopic).
const TOPIC: &str = "monitor.metrics";

impl Monitor {
    /// Stores a metric of ours at once, and sends it to the other peers. An empty one is discarded.
    pub fn publish(&self, metric: Metric) {
        let now = Time::now();
        if is_discarded(&metric, now.unix_nanos()) {
            warn!(target: "monitor", "discarding invalid metric: {}", go_text(&metric));
            return;
        }
        debug!(target: "monitor", name = metric.name, value = metric.value, "publish metric");
        let data = wire::metric::encode(&metric);
        self.shared.store(metric, true, now);
        if let Some(network) = &self.shared.network {
            network.publish(TOPIC, data);
        }
    }
}

impl Monitor {
    /// Takes back the metric of ours by a name: the others do not go by it any more, and raise no alert over it.
    pub fn withdraw(&self, name: &str, peer: PeerId) {
        let metric = Metric { name: name.into(), peer: Some(peer), expire: i64::MAX, ..Metric::default() };
        debug!(target: "monitor", name, "withdraw metric");
        let data = wire::metric::encode(&metric);
        self.shared.store(metric, true, Time::now());
        if let Some(network) = &self.shared.network {
            network.publish(TOPIC, data);
        }
    }
}

/// Starts to listen.
pub(super) fn subscribe(shared: &Arc<Shared>, tasks: &Tasks) -> Result<(), Error> {
    let Some(network) = &shared.network else { return Ok(()) };
    // metrics of all peers of the swarm count: an untrusted peer has free space too
    let mut messages = network.subscribe(TOPIC, Arc::new(|_, _| true))?;
    let (shared, stop) = (Arc::clone(shared), tasks.token());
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
        if !shared.should_warn(&message.source) {
            return;
        }
        let claimed = metric.peer.map(|peer| peer.to_string()).unwrap_or_default();
        return warn!(target: "monitor", source = %message.source, name = metric.name, claimed, "dropping a metric that its signer made for another peer");
    }
    debug!(target: "monitor", source = %message.source, name = metric.name, value = metric.value, "received metric");
    shared.store(metric, true, Time::now());
}

/// As the reference prints the struct.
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

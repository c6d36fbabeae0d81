//! A follower's side: sends its metrics to a hub, or gossips them if no hub accepts them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::go::time::Time;
use cluster_types::{Metric, PeerId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::{debug, info};
use wire::hub::{Batch, PROTOCOL, Reply};

use super::link::{Failure, Link};
use super::{Context, PINGS_PER_LIFETIME, SLOW_PING_WEIGHT, nanos};
use crate::monitor::{MAX_UNTRUSTED_PEERS, PING};

/// This peer's metrics on their way to its hub.
#[derive(Default)]
pub(in crate::monitor) struct Outbox {
    /// The latest unsent sample of each metric, or `None` while metrics are gossiped. Publishers
    /// and the client lock it, never across an await.
    pending: Mutex<Option<BTreeMap<String, Metric>>>,
    due: Notify,
}

impl Outbox {
    pub(in crate::monitor) fn uses_hub(&self) -> bool {
        self.pending.lock().is_some()
    }

    /// Queues a metric for the hub. Returns false if the caller must gossip it. The client then
    /// asks for a hub once for each ping.
    pub(in crate::monitor) fn offer(&self, metric: &Metric) -> bool {
        let mut pending = self.pending.lock();
        if let Some(pending) = &mut *pending {
            pending.insert(metric.name.clone(), metric.clone());
        }

        if pending.is_some() || metric.name == PING {
            self.due.notify_one();
        }
        pending.is_some()
    }

    /// Takes the queued metrics. Returns `None` while metrics are gossiped.
    fn take(&self) -> Option<Vec<Metric>> {
        let pending = std::mem::take(self.pending.lock().as_mut()?);
        Some(pending.into_values().collect())
    }
}

pub(super) fn start(context: Arc<Context>) {
    let tasks = context.tasks.clone();
    let client = Client {
        context,
        link: None,
        slow_ping_at: Some(Instant::now()),
    };
    tasks.spawn_until_stopped("metrics for the hub", client.run());
}

struct Client {
    context: Arc<Context>,
    /// The stream to the hub that has accepted the last batch.
    link: Option<Link>,
    /// When the next slow ping is due. `None` if that is beyond the range of the clock. It is due
    /// at once after ordinary gossip, which replaces the last slow ping on the other followers.
    slow_ping_at: Option<Instant>,
}

/// What has become of a batch.
enum Delivery {
    Accepted(PeerId, Reply),
    Failed(PeerId, Failure),
    /// No connected peer could be a hub.
    NoHub,
}

impl Client {
    async fn run(mut self) {
        loop {
            self.outbox().due.notified().await;
            sleep(self.context.pause()).await;

            match self.outbox().take() {
                None => self.ask_for_hub().await,
                Some(metrics) if metrics.is_empty() => {}
                Some(metrics) => self.send(metrics).await,
            }
        }
    }

    fn outbox(&self) -> &Outbox {
        &self.context.shared.outbox
    }

    /// Stops gossiping if a hub accepts an empty batch.
    async fn ask_for_hub(&mut self) {
        let batch = self.batch_of(Vec::new());
        let limit = self.context.last_timeout();
        match self.attempt(&batch, None, limit).await {
            Delivery::Accepted(hub, _) => {
                info!(
                    target: "monitor",
                    routine = true,
                    "the cluster has many followers, so metrics go to {hub} and are not gossiped"
                );
                *self.outbox().pending.lock() = Some(BTreeMap::new());
                self.slow_ping_at = Some(Instant::now());
            }
            Delivery::Failed(hub, cause) => {
                debug!(target: "monitor", %hub, "metrics are still gossiped: {cause}");
            }
            Delivery::NoHub => {}
        }
    }

    async fn send(&mut self, metrics: Vec<Metric>) {
        let batch = self.batch_of(metrics);
        match self.deliver(&batch).await {
            Delivery::Accepted(_, reply) => self.gossip_slow_ping(&batch, reply),
            Delivery::Failed(hub, cause) => {
                info!(
                    target: "monitor",
                    routine = true,
                    "metrics are gossiped, because {hub} did not take them: {cause}"
                );
                self.return_to_gossip(&batch.metrics);
            }
            // The next batch looks for a hub again. Otherwise all followers would greet a restarted
            // hub by gossip.
            Delivery::NoHub => {
                for metric in &batch.metrics {
                    self.context.shared.gossip(metric);
                }
                self.slow_ping_at = Some(Instant::now());
            }
        }
    }

    fn batch_of(&self, metrics: Vec<Metric>) -> Batch {
        Batch {
            metrics,
            is_forwarded: false,
            trusted: Vec::from_iter(self.context.online_peers().trusted),
        }
    }

    /// Sends a batch to the current hub. After a failure, tries once more on a new stream.
    async fn deliver(&mut self, batch: &Batch) -> Delivery {
        let limit = self.context.timeout();
        match self.attempt(batch, None, limit).await {
            Delivery::Failed(hub, cause) if !matches!(cause, Failure::Declined) => {
                debug!(target: "monitor", %hub, "sending metrics: {cause}");
                let limit = self.context.last_timeout();
                self.attempt(batch, Some(hub), limit).await
            }
            delivery => delivery,
        }
    }

    async fn attempt(
        &mut self,
        batch: &Batch,
        failed: Option<PeerId>,
        limit: Duration,
    ) -> Delivery {
        let Some(mut link) = self.link.take().or_else(|| self.choose_hub(failed)) else {
            return Delivery::NoHub;
        };

        let hub = link.peer;
        match link.send(&self.context, batch, limit).await {
            Ok(reply) => {
                self.link = Some(link);
                Delivery::Accepted(hub, reply)
            }
            Err(cause) => Delivery::Failed(hub, cause),
        }
    }

    /// Chooses a connected trusted peer at random, which spreads the followers over the hubs. The
    /// one that has just `failed` is chosen only if there is no other.
    fn choose_hub(&self, failed: Option<PeerId>) -> Option<Link> {
        let network = &self.context.network;
        let mut hubs = network.connected_peers();
        hubs.retain(|peer| self.context.is_trusted(peer) && network.speaks(peer, PROTOCOL));
        if hubs.len() > 1 {
            hubs.retain(|peer| Some(*peer) != failed);
        }

        let index = (base::task::jitter() * hubs.len() as f64) as usize;
        hubs.get(index).copied().map(Link::new)
    }

    /// Gossips the `unsent` metrics and the queued ones, and has all further ones gossiped.
    fn return_to_gossip(&self, unsent: &[Metric]) {
        // The lock keeps a publisher from gossiping a newer sample before these.
        let mut pending = self.outbox().pending.lock();
        let queued = pending.take().unwrap_or_default();
        for metric in unsent.iter().chain(queued.values()) {
            self.context.shared.gossip(metric);
        }
    }

    /// Gossips the ping of a batch with a long lifetime, if that is due. The other followers learn
    /// from it where this peer's IPFS daemon is.
    fn gossip_slow_ping(&mut self, batch: &Batch, reply: Reply) {
        let Some(ping) = batch.metrics.iter().find(|metric| metric.name == PING) else {
            return;
        };
        let now = Instant::now();
        if self.slow_ping_at.is_none_or(|at| now < at) {
            return;
        }

        let n_followers = reply.n_followers.clamp(1, MAX_UNTRUSTED_PEERS as u64);
        let interval = self.context.ping_every.saturating_mul(n_followers as u32);
        self.slow_ping_at = now.checked_add(interval);

        let lifetime = nanos(interval.saturating_mul(PINGS_PER_LIFETIME));
        self.context.shared.gossip(&Metric {
            expire: Time::now().unix_nanos().saturating_add(lifetime),
            weight: SLOW_PING_WEIGHT,
            ..ping.clone()
        });
    }
}

//! Forwards the metrics of a hub's followers to the other trusted peers, with one task for each.
//!
//! A broken stream usually means that the other peer has stopped. It then needs no metrics, and the
//! followers are not sent back to gossip. They are only if that peer sends another ping, and still
//! cannot be reached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_types::go::time::Time;
use cluster_types::{Metric, PeerId};
use parking_lot::Mutex;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, watch};
use tokio::time::{sleep, timeout};
use tracing::{debug, info};
use wire::hub::Batch;

use super::Context;
use super::link::{Failure, Link};
use crate::monitor::{MAX_UNTRUSTED_PEERS, PING};

/// A forwarded batch ends with the metric that takes it beyond this size.
const BATCH_BYTES: usize = 64 << 10;

/// Maximum size of a batch from a trusted peer. It exceeds [`BATCH_BYTES`] and the largest metric.
pub(super) const MAX_BATCH_BYTES: usize = 256 << 10;

/// Upper bound on the encoded size of a metric without its name and value.
const METRIC_BYTES: usize = 128;

/// Number of followers' batches that may wait for a slow peer. Beyond that, the peer gets all
/// current metrics instead.
const MAX_QUEUED_BATCHES: usize = MAX_UNTRUSTED_PEERS;

/// Whether the followers may leave it to this hub to inform one trusted peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// The first attempt is running.
    Unknown,
    /// The peer takes the metrics, or has been silent since it last did.
    Sufficient,
    /// The peer sends pings, but gets no metrics.
    Lacking,
}

/// The forwarding tasks of a hub. No lock is held across an await.
pub(super) struct Forwarders {
    context: Arc<Context>,
    /// The state of each trusted peer's task. The channel is closed once the task has ended.
    targets: Mutex<BTreeMap<PeerId, watch::Receiver<Reach>>>,
    /// The followers that have an open stream to this hub.
    followers: Mutex<BTreeSet<PeerId>>,
    batches: broadcast::Sender<Arc<[Metric]>>,
}

impl Forwarders {
    pub(super) fn new(context: &Arc<Context>) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            targets: Mutex::default(),
            followers: Mutex::default(),
            batches: broadcast::Sender::new(MAX_QUEUED_BATCHES),
        })
    }

    /// Starts a task for each of `peers` that has none.
    pub(super) fn start_missing(self: &Arc<Self>, peers: &BTreeSet<PeerId>) {
        let mut targets = self.targets.lock();
        targets.retain(|_, reach| reach.has_changed().is_ok());

        for &peer in peers {
            targets.entry(peer).or_insert_with(|| {
                let (reach, watched) = watch::channel(Reach::Unknown);
                let forwarder = Forwarder {
                    hub: Arc::clone(self),
                    peer,
                    reach,
                };
                let tasks = &self.context.tasks;
                tasks.spawn_until_stopped("hub forwarding", forwarder.run());
                watched
            });
        }
    }

    /// Returns whether forwarding suffices for all of `peers`. Waits for first attempts, but
    /// returns before the follower gives up.
    pub(super) async fn reach_all(self: &Arc<Self>, peers: &BTreeSet<PeerId>) -> bool {
        self.start_missing(peers);

        let all_suffice = async {
            for peer in peers {
                let Some(mut reach) = self.targets.lock().get(peer).cloned() else {
                    return false;
                };
                let known = reach.wait_for(|reach| *reach != Reach::Unknown).await;
                if !known.is_ok_and(|reach| *reach == Reach::Sufficient) {
                    return false;
                }
            }
            true
        };
        timeout(self.context.timeout() / 2, all_suffice).await == Ok(true)
    }

    /// Queues the metrics of a follower for all other trusted peers.
    pub(super) fn forward(&self, follower: PeerId, metrics: Vec<Metric>) {
        self.followers.lock().insert(follower);
        if !metrics.is_empty() {
            // Sending fails only if no stream is open. A new one starts with the current metrics.
            let _ = self.batches.send(metrics.into());
        }
    }

    pub(super) fn on_left(&self, follower: &PeerId) {
        self.followers.lock().remove(follower);
    }

    /// Returns the metrics of this hub's followers that have not expired.
    fn current_metrics(&self) -> Vec<Metric> {
        let followers = self.followers.lock().clone();
        let now = Time::now().unix_nanos();
        let state = self.context.shared.lock();
        state.peers.unexpired_of(&followers, now)
    }
}

/// The task that forwards to one trusted peer.
struct Forwarder {
    hub: Arc<Forwarders>,
    peer: PeerId,
    reach: watch::Sender<Reach>,
}

impl Forwarder {
    /// Runs while the peer is online and the cluster needs hubs.
    async fn run(self) {
        let mut has_pinged = true;

        while self.is_needed() {
            let last_ping = self.last_ping();
            let mut link = Link::new(self.peer);

            if let Err(cause) = self.send(&mut link, Vec::new()).await {
                drop(link);
                if has_pinged {
                    self.report_lack(&cause);
                }
                self.wait_for_ping_after(last_ping).await;
                has_pinged = true;
                continue;
            }

            self.reach.send_replace(Reach::Sufficient);
            if let Err(cause) = self.forward_on(link).await {
                debug!(target: "monitor", peer = %self.peer, "forwarding metrics: {cause}");
            }
            has_pinged = false;
            sleep(self.hub.context.pause()).await;
        }
    }

    /// Sends the current metrics, and then each new one. Returns `Ok` if the task is no longer
    /// needed.
    async fn forward_on(&self, mut link: Link) -> Result<(), Failure> {
        let mut batches = self.hub.batches.subscribe();
        self.send(&mut link, self.hub.current_metrics()).await?;

        loop {
            let metrics = match timeout(self.hub.context.ping_every, batches.recv()).await {
                Ok(Ok(first)) => self.with_queued(&first, &mut batches),
                Ok(Err(RecvError::Lagged(_))) => self.skip_queue(&mut batches),
                Ok(Err(RecvError::Closed)) => return Ok(()),
                // An empty batch keeps the stream open.
                Err(_elapsed) if self.is_needed() => Vec::new(),
                Err(_elapsed) => return Ok(()),
            };
            self.send(&mut link, metrics).await?;
        }
    }

    /// Appends the batches that were waiting behind the `first`.
    fn with_queued(
        &self,
        first: &[Metric],
        batches: &mut broadcast::Receiver<Arc<[Metric]>>,
    ) -> Vec<Metric> {
        let mut metrics = first.to_vec();
        for _ in 0..batches.len() {
            match batches.try_recv() {
                Ok(next) => metrics.extend_from_slice(&next),
                Err(TryRecvError::Lagged(_)) => return self.skip_queue(batches),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        metrics
    }

    /// Drops a queue that has overflowed, and returns the current metrics in its place.
    fn skip_queue(&self, batches: &mut broadcast::Receiver<Arc<[Metric]>>) -> Vec<Metric> {
        *batches = batches.resubscribe();
        self.hub.current_metrics()
    }

    /// Sends metrics in as many batches as they need, and at least in one.
    async fn send(&self, link: &mut Link, metrics: Vec<Metric>) -> Result<(), Failure> {
        let context = &self.hub.context;
        let mut batch = Batch {
            is_forwarded: true,
            ..Batch::default()
        };
        let mut n_bytes = 0;

        for metric in metrics {
            if n_bytes > BATCH_BYTES {
                link.send(context, &batch, context.timeout()).await?;
                batch.metrics.clear();
                n_bytes = 0;
            }
            n_bytes += METRIC_BYTES + metric.name.len() + metric.value.len();
            batch.metrics.push(metric);
        }

        link.send(context, &batch, context.timeout()).await?;
        Ok(())
    }

    fn report_lack(&self, cause: &Failure) {
        if self.reach.send_replace(Reach::Lacking) != Reach::Lacking {
            info!(
                target: "monitor",
                routine = true,
                "followers must gossip their metrics, because those cannot be forwarded to {}: {}",
                self.peer,
                cause.to_string().replace('\n', "")
            );
        }
    }

    fn is_needed(&self) -> bool {
        let online = self.hub.context.online_peers();
        online.need_hubs() && online.trusted.contains(&self.peer)
    }

    /// Returns when the peer's last ping arrived.
    fn last_ping(&self) -> Option<i64> {
        let state = self.hub.context.shared.lock();
        let ping = state.peers.latest_of(PING, &self.peer)?;
        Some(ping.latest().received_at)
    }

    /// Waits until the peer has sent another ping, or the task is no longer needed.
    async fn wait_for_ping_after(&self, last_ping: Option<i64>) {
        while self.last_ping() == last_ping && self.is_needed() {
            sleep(self.hub.context.pause()).await;
        }
    }
}

//! A trusted peer's side: stores the batches of its followers, and those that other hubs forward.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::observe::metrics;
use cluster_types::go::time::Time;
use cluster_types::{Metric, PeerId};
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::compat::TokioAsyncReadCompatExt as _;
use tracing::debug;
use wire::hub::{self, Batch, PROTOCOL, Reply};

use super::Context;
use super::forward::{self, Forwarders};
use crate::admission::Pool;
use crate::monitor::MAX_UNTRUSTED_PEERS;
use crate::rpc::RpcStream;
use crate::worker::RateLimit;
use crate::{Quota, framing};

/// Limits on the open streams of trusted peers, and on those of followers. A peer needs one, but
/// the stream of its lost connection may still be open.
const STREAMS: Quota = Quota {
    per_peer: 3,
    total: 2 * MAX_UNTRUSTED_PEERS,
};

/// Capacity of the queue of new streams, which is emptied without waiting.
const MAX_WAITING_STREAMS: usize = 64;

/// Maximum size of a follower's batch. A usual one has about 1 KiB.
const MAX_FOLLOWER_BATCH_BYTES: usize = 16 << 10;

/// A stream is closed after this many ping intervals without a batch, but not before the minimum.
const IDLE_PINGS: u32 = 4;
const MIN_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

const DECLINED: Reply = Reply {
    is_accepted: false,
    n_followers: 0,
};

pub(super) fn start(context: &Arc<Context>) -> Result<(), crate::Error> {
    let mut streams = context
        .network
        .accept_streams(PROTOCOL, MAX_WAITING_STREAMS)?;
    let server = Arc::new(Server {
        context: Arc::clone(context),
        forwarders: Forwarders::new(context),
        trusted_streams: Pool::new(STREAMS),
        follower_streams: Pool::new(STREAMS),
        rate: Mutex::new(RateLimit::new(Instant::now().into_std())),
    });

    context.tasks.spawn_until_stopped("hub", async move {
        while let Some((peer, stream)) = streams.next().await {
            server.spawn_session(peer, stream);
        }
    });
    Ok(())
}

struct Server {
    context: Arc<Context>,
    forwarders: Arc<Forwarders>,
    trusted_streams: Pool,
    follower_streams: Pool,
    /// The same limits as for the gossip of followers. The lock is never held across an await.
    rate: Mutex<RateLimit>,
}

impl Server {
    fn spawn_session(self: &Arc<Self>, peer: PeerId, stream: Box<dyn RpcStream>) {
        let pool = if self.context.is_trusted(&peer) {
            &self.trusted_streams
        } else {
            &self.follower_streams
        };
        let Some(permit) = pool.try_admit(peer) else {
            return debug!(target: "monitor", %peer, "too many streams of metrics");
        };

        let this = Arc::clone(self);
        let session = async move {
            if let Err(cause) = this.serve(peer, stream).await {
                debug!(target: "monitor", %peer, "a stream of metrics has ended: {cause}");
            }
            this.forwarders.on_left(&peer);
            drop(permit);
        };
        self.context
            .tasks
            .spawn_until_stopped("hub stream", session);
    }

    /// Replies to each batch, until the stream fails, ends or stays idle.
    async fn serve(&self, peer: PeerId, stream: Box<dyn RpcStream>) -> io::Result<()> {
        let mut stream = stream.compat();
        let idle_timeout = self.context.ping_every.saturating_mul(IDLE_PINGS);
        let idle_timeout = idle_timeout.max(MIN_IDLE_TIMEOUT);

        loop {
            let is_trusted = self.context.is_trusted(&peer);
            let max_bytes = if is_trusted {
                forward::MAX_BATCH_BYTES
            } else {
                MAX_FOLLOWER_BATCH_BYTES
            };

            let bytes =
                timeout(idle_timeout, framing::read_bytes(&mut stream, max_bytes)).await??;
            if !is_trusted && !self.is_within_rate(peer, bytes.len()) {
                metrics::GOSSIP_REFUSED.inc();
                return Err(io::Error::other("the followers send too many metrics"));
            }

            let batch = hub::decode_batch(&bytes).map_err(io::Error::other)?;
            let reply = match (is_trusted, batch.is_forwarded) {
                (true, true) => self.on_forwarded(batch.metrics),
                (false, false) => self.on_follower_batch(peer, batch).await,
                // Everybody needs the metrics of a trusted peer, and a follower speaks for nobody.
                (true, false) | (false, true) => DECLINED,
            };

            let reply = hub::encode_reply(reply);
            let written = framing::write_bytes(&mut stream, &reply);
            timeout(self.context.timeout(), written).await??;
        }
    }

    fn is_within_rate(&self, peer: PeerId, n_bytes: usize) -> bool {
        let now = Instant::now().into_std();
        self.rate.lock().admits(peer, n_bytes, now)
    }

    async fn on_follower_batch(&self, follower: PeerId, batch: Batch) -> Reply {
        let mut metrics = batch.metrics;
        if metrics.iter().any(|metric| metric.peer != Some(follower)) {
            return DECLINED;
        }

        // They are stored even if they are declined, so that a restarted hub counts its followers.
        metrics.retain(|metric| self.context.shared.store(metric.clone(), true, Time::now()));

        let online = self.context.online_peers();
        let trusts_same_peers = batch.trusted.iter().all(|it| self.context.is_trusted(it));
        if !online.need_hubs() || !trusts_same_peers {
            return DECLINED;
        }
        if !self.forwarders.reach_all(&online.trusted).await {
            return DECLINED;
        }

        self.forwarders.forward(follower, metrics);
        Reply {
            is_accepted: true,
            n_followers: online.n_followers as u64,
        }
    }

    fn on_forwarded(&self, metrics: Vec<Metric>) -> Reply {
        let shared = &self.context.shared;
        for metric in metrics {
            // A hub repeats the current metrics on each new stream. They must not count as new
            // signs of life.
            let is_known = shared.lock().peers.has_sample(&metric);
            if !is_known && metric.peer != Some(shared.peer) {
                shared.store(metric, true, Time::now());
            }
        }

        // This peer must be ready to take over the followers of a hub that fails.
        let online = self.context.online_peers();
        if online.need_hubs() {
            self.forwarders.start_missing(&online.trusted);
        }

        Reply {
            is_accepted: true,
            n_followers: 0,
        }
    }
}

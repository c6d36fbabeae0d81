//! Anti-entropy: exchanges the token set with other Rust peers until all have the same set.
//!
//! A peer offers its set after each change, to each peer that connects, and every few minutes. Both
//! sides of an exchange merge the other's records if they trust it. A peer without tokens starts no
//! exchange.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base::task::Tasks;
use cluster_types::PeerId;
use cluster_types::backoff::Policy;
use futures::{StreamExt as _, stream};
use net::rpc::RpcStream;
use net::{Admission, InboundStreams, PeerEvent, Quota, SharedNetwork};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use state::consensus::Consensus;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, timeout};
use tracing::{debug, info};
use wire::tokens::{Hello, Offer, PROTOCOL, Record};

use super::registry::Registry;
use super::set::MAX_MERGED;

/// Timeout for exchanging API tokens with one peer, including the time to connect.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks for peers that are due for an exchange.
const TICK: Duration = Duration::from_millis(250);

/// Longest pause between two looks for members that are not connected and lack the tokens.
const IDLE_TICK: Duration = Duration::from_secs(5);
/// Backoff after an exchange that failed or was declined.
const RETRY_BACKOFF: Policy = Policy::new(Duration::from_secs(1), Duration::from_secs(60));
/// Time until a successful exchange is repeated if the token set does not change.
const REPEAT_EVERY: Duration = Duration::from_secs(300);
/// Maximum number of concurrent outgoing exchanges. Trusted and untrusted peers each have this
/// limit.
const MAX_EXCHANGES: usize = 32;

/// Limits on concurrent token exchanges that other peers initiate.
const TRUSTED_QUOTA: Quota = Quota {
    per_peer: 2,
    total: 32,
};
const UNTRUSTED_QUOTA: Quota = Quota {
    per_peer: 1,
    total: 4,
};

const MAX_HELLO_BYTES: u64 = 4096;
/// Maximum size of a message that carries the whole token set. A record takes at most about 400
/// bytes.
const MAX_RECORDS_BYTES: u64 = 512 * MAX_MERGED as u64;

/// Exchanges the token set with other peers.
pub(super) struct Syncer {
    pub(super) registry: Registry,
    pub(super) network: SharedNetwork,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) membership: Arc<members::Membership>,
    /// The cluster's name, which keeps different clusters with the same secret from exchanging
    /// tokens.
    pub(super) cluster: String,
    /// Whether the token set has been compared with that of a trusted peer since startup.
    pub(super) is_current: watch::Sender<bool>,
    /// The next exchange with each peer. The lock is never held across an await.
    pub(super) schedule: Mutex<HashMap<PeerId, NextExchange>>,
}

/// The schedule of the next token exchange with one peer. The exchange is due immediately if the
/// peer has no schedule, or if the token set has changed since the exchange was scheduled.
pub(super) struct NextExchange {
    digest: String,
    at: Instant,
    /// The number of consecutive exchanges that failed or were declined.
    n_failures: u32,
}

type Stream = Box<dyn RpcStream>;

impl Syncer {
    /// Spawns the tasks that respond to incoming exchanges and start outgoing ones.
    pub(super) fn start(
        self: &Arc<Self>,
        streams: InboundStreams,
        events: &broadcast::Receiver<PeerEvent>,
        tasks: &Tasks,
    ) {
        let syncer = Arc::clone(self);
        tasks.spawn_until_stopped("answering token exchanges", async move {
            let admission = Admission::new(TRUSTED_QUOTA, UNTRUSTED_QUOTA);
            // No concurrency limit is needed here, because the network layer limits the number of
            // incoming streams that can wait.
            streams
                .for_each_concurrent(None, |(peer, stream)| {
                    syncer.serve(&admission, peer, stream)
                })
                .await;
        });

        // Exchanges with untrusted peers run in a separate task, so that they cannot delay the
        // spread of a revocation among trusted peers.
        for is_trusted in [true, false] {
            tasks.spawn_until_stopped(
                "token exchanges",
                Arc::clone(self).run(is_trusted, events.resubscribe()),
            );
        }
    }

    /// Responds to an exchange that another peer has started, once that peer's quota allows it.
    async fn serve(&self, admission: &Admission, peer: PeerId, stream: Stream) {
        let admitted = async {
            let has_trusted_quota = self.network.has_trusted_quota(&peer);
            let _permit = admission.admit(peer, has_trusted_quota, 1).await;
            self.respond(peer, BufReader::new(stream)).await
        };

        let served = timeout(EXCHANGE_TIMEOUT, admitted).await;
        if let Err(cause) = served.context("timed out").flatten() {
            debug!(target: "cluster", "token exchange started by {peer}: {cause:#}");
        }
    }

    async fn run(self: Arc<Self>, is_trusted: bool, mut events: broadcast::Receiver<PeerEvent>) {
        let mut exchanges = stream::FuturesUnordered::new();
        let mut changes = self.registry.subscribe();
        let mut due_at = Instant::now();

        loop {
            // Without tokens there is nothing to send, so only the first token wakes this task.
            let has_tokens = changes.borrow_and_update().set.records().len() > 0;
            let is_idle = due_at > Instant::now() + TICK;

            tokio::select! {
                Some(_) = exchanges.next() => {}
                Ok(()) = changes.changed() => due_at = due_at.min(Instant::now() + TICK),
                event = events.recv(), if has_tokens && is_idle && !events.is_closed() => {
                    match event {
                        Ok(event) => self.on_peer_event(event),
                        Err(_) => self.schedule.lock().clear(),
                    }
                    due_at = Instant::now() + TICK;
                }
                () = tokio::time::sleep_until(due_at), if has_tokens => {
                    self.read_queued_events(&mut events);

                    let peers = self.partners(is_trusted);
                    let due = peers.into_iter().filter(|peer| self.claim(peer));
                    for peer in due.take(MAX_EXCHANGES - exchanges.len()) {
                        exchanges.push(self.exchange_with(peer));
                    }

                    due_at = if exchanges.is_empty() {
                        self.idle_until()
                    } else {
                        Instant::now() + TICK
                    };
                }
            }
        }
    }

    /// Makes an exchange with a peer due if it has reconnected or may do so.
    fn on_peer_event(&self, event: PeerEvent) {
        match event {
            PeerEvent::Identified(peer) | PeerEvent::Disconnected(peer) => {
                self.schedule.lock().remove(&peer);
            }
            PeerEvent::Connected(_) => {}
        }
    }

    /// Handles the events that are waiting. If some were lost, all exchanges become due.
    fn read_queued_events(&self, events: &mut broadcast::Receiver<PeerEvent>) {
        loop {
            match events.try_recv() {
                Ok(event) => self.on_peer_event(event),
                Err(TryRecvError::Lagged(_)) => self.schedule.lock().clear(),
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
    }

    /// Returns the time of the next scheduled exchange, between [`TICK`] and [`IDLE_TICK`] from
    /// now.
    fn idle_until(&self) -> Instant {
        let now = Instant::now();
        let schedule = self.schedule.lock();
        let next_at = schedule
            .values()
            .map(|next| next.at)
            .filter(|at| *at > now)
            .min();
        next_at
            .unwrap_or(now + IDLE_TICK)
            .clamp(now + TICK, now + IDLE_TICK)
    }

    /// Sends the token set to all trusted peers now. Returns how many have stored it within
    /// `limit`, and how many have not.
    pub(super) async fn publish(&self, limit: Duration) -> (usize, usize) {
        let peers = self.partners(true);
        let mut long_gone = self.membership.long_gone_members();
        long_gone.retain(|peer| !peers.contains(peer));
        let n_peers = peers.len() + long_gone.len();

        let exchanges = stream::iter(peers)
            .map(|peer| self.exchange_with(peer))
            .buffer_unordered(MAX_EXCHANGES);
        let in_time = exchanges.take_until(tokio::time::sleep(limit));
        let n_stored = in_time
            .filter(|has_stored| std::future::ready(*has_stored))
            .count()
            .await;
        (n_stored, n_peers - n_stored)
    }

    /// Returns the trusted or the untrusted peers to exchange with: the connected Rust peers.
    /// Members are included even without a connection. Their only path to this peer may lead
    /// through Go peers, and a command must count those that are offline.
    fn partners(&self, is_trusted: bool) -> Vec<PeerId> {
        if self.registry.snapshot().set.records().len() == 0 {
            return Vec::new();
        }

        let connected = self.network.connected_peers();
        let mut peers = if is_trusted {
            self.membership.members()
        } else {
            Vec::new()
        };
        peers.retain(|peer| *peer != self.network.local_peer() && !connected.contains(peer));

        peers.extend(
            connected
                .into_iter()
                .filter(|peer| self.network.speaks(peer, PROTOCOL)),
        );
        peers.retain(|peer| self.consensus.is_trusted(peer) == is_trusted);
        peers
    }

    /// Returns whether a token exchange with a peer is due. If so, postpones the next exchange with
    /// that peer by the exchange timeout, so that two do not overlap.
    fn claim(&self, peer: &PeerId) -> bool {
        let digest = self.registry.snapshot().digest.clone();
        let now = Instant::now();
        let mut schedule = self.schedule.lock();
        let next = schedule.get(peer).filter(|next| next.digest == digest);
        if next.is_some_and(|next| now < next.at) {
            return false;
        }

        let n_failures = next.map_or(0, |next| next.n_failures);
        schedule.insert(
            *peer,
            NextExchange {
                digest,
                at: now + EXCHANGE_TIMEOUT,
                n_failures,
            },
        );
        true
    }

    /// Runs one exchange and schedules the next. Returns whether the other peer now has this peer's
    /// records.
    async fn exchange_with(&self, peer: PeerId) -> bool {
        let exchanged = timeout(EXCHANGE_TIMEOUT, self.initiate(peer))
            .await
            .context("timed out")
            .flatten();

        let mut schedule = self.schedule.lock();
        match exchanged {
            Ok(digest) => {
                let next = NextExchange {
                    digest,
                    at: Instant::now() + REPEAT_EVERY,
                    n_failures: 0,
                };
                schedule.insert(peer, next);
                true
            }
            Err(cause) => {
                debug!(target: "cluster", "token exchange with {peer}: {cause:#}");
                if let Some(next) = schedule.get_mut(&peer) {
                    next.at = Instant::now() + RETRY_BACKOFF.delay(next.n_failures);
                    next.n_failures = next.n_failures.saturating_add(1);
                }
                false
            }
        }
    }

    /// Runs the initiator's side of an exchange. Returns the digest of the token set that the other
    /// peer has received.
    async fn initiate(&self, peer: PeerId) -> anyhow::Result<String> {
        let mut stream = BufReader::new(self.network.open_stream(peer, PROTOCOL).await?);
        let digest = self.registry.snapshot().digest.clone();
        let hello = Hello {
            cluster: self.cluster.clone(),
            digest: digest.clone(),
        };
        send(&mut stream, &hello).await?;

        let offer: Offer = receive(&mut stream, MAX_RECORDS_BYTES).await?;
        let is_equal = offer.records.is_none();
        if self.trusts(&peer).await {
            self.merge(peer, offer.records.unwrap_or_default()).await?;
        }
        if is_equal {
            return Ok(digest);
        }

        ensure!(offer.wants_records, "it does not trust this peer");
        let snapshot = self.registry.snapshot();
        send(&mut stream, &snapshot.set.records().collect::<Vec<_>>()).await?;
        receive::<bool>(&mut stream, MAX_HELLO_BYTES).await?;
        Ok(snapshot.digest.clone())
    }

    async fn respond(&self, peer: PeerId, mut stream: BufReader<Stream>) -> anyhow::Result<()> {
        let hello: Hello = receive(&mut stream, MAX_HELLO_BYTES).await?;
        ensure!(
            hello.cluster == self.cluster,
            "it belongs to another cluster"
        );

        let snapshot = self.registry.snapshot();
        let is_trusted = self.trusts(&peer).await;
        let differs = hello.digest != snapshot.digest;
        let offer = Offer {
            records: differs.then(|| snapshot.set.records().cloned().collect()),
            wants_records: differs && is_trusted,
        };
        send(&mut stream, &offer).await?;
        drop(offer);

        if is_trusted && differs {
            let records = receive(&mut stream, MAX_RECORDS_BYTES).await?;
            self.merge(peer, records).await?;
            send(&mut stream, &true).await?;
        } else if is_trusted {
            self.merge(peer, Vec::new()).await?;
        }
        Ok(stream.shutdown().await?)
    }

    /// Returns whether a peer's token records are accepted. Raft trusts every holder of the cluster
    /// secret, so in Raft mode the peer must also be a member.
    async fn trusts(&self, peer: &PeerId) -> bool {
        let is_member = async || {
            self.consensus
                .peers()
                .await
                .is_ok_and(|members| members.contains(peer))
        };
        self.consensus.is_trusted(peer) && (!self.consensus.can_remove() || is_member().await)
    }

    async fn merge(&self, peer: PeerId, records: Vec<Record>) -> anyhow::Result<()> {
        if !records.is_empty() {
            for Record { token, .. } in self.registry.update(|_| Ok(records)).await? {
                let change = if token.revoked_at.is_some() {
                    "revocation of the token"
                } else {
                    "token"
                };
                info!(target: "cluster", "received the {change} {} from {peer}", token.name);
            }
        }

        self.is_current.send_replace(true);
        Ok(())
    }
}

async fn send(stream: &mut BufReader<Stream>, message: &impl Serialize) -> anyhow::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line).await?;
    Ok(stream.flush().await?)
}

async fn receive<T: DeserializeOwned>(
    stream: &mut BufReader<Stream>,
    max_bytes: u64,
) -> anyhow::Result<T> {
    let mut line = Vec::new();
    stream.take(max_bytes).read_until(b'\n', &mut line).await?;
    ensure!(
        line.ends_with(b"\n"),
        "the message is incomplete, or longer than {max_bytes} bytes"
    );
    Ok(serde_json::from_slice(&line)?)
}

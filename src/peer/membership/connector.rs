//! Keeps this peer connected to the other members.
//!
//! A reconciliation loop compares the members with the open connections. It dials each missing
//! member with backoff, at the known addresses and at those that other members know, and logs the
//! members that stay unreachable.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_config as config;
use cluster_types::backoff::Policy;
use cluster_types::{Multiaddr, PeerId, multiaddr_peer};
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, stream};
use members::Membership;
use net::SharedNetwork;
use net::monitor::Monitor;
use state::consensus::Consensus;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{info, warn};

use super::members::{MAX_CONCURRENT_REQUESTS, MemberClient};
use crate::handles::Handles;

/// How long a newly connected peer counts as a member before its first ping arrives. Go:
/// `cluster.go`, `pstoreman`.
pub(crate) const NEW_PEER_LIFETIME: Duration = Duration::from_secs(30);

/// Maximum number of addresses to dial when a member returns its list of peers. The remaining peers
/// are found through the DHT.
const MAX_DIALED_ADDRESSES: usize = 128;

/// Timeout for connecting to the members that one peer knows.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Interval at which the members are compared with the open connections.
const RECONCILE_EVERY: Duration = Duration::from_secs(1);

/// The same interval while all members are connected and no connection has changed for this long.
const SETTLED_EVERY: Duration = Duration::from_secs(3);

/// How long a dial waits for another member to report the current addresses.
const LEARN_TIMEOUT: Duration = Duration::from_secs(3);

/// The pauses between attempts to reach a member.
const DIAL_BACKOFF: Policy = Policy::new(Duration::from_secs(1), Duration::from_secs(10));

/// A member that has been unreachable for the first duration is dialled with the second as its
/// backoff.
const LONG_OFFLINE_AFTER: Duration = Duration::from_mins(10);
const LONG_OFFLINE_BACKOFF: Duration = Duration::from_mins(1);

/// How long a member must be unreachable before that is logged.
const WARN_AFTER: Duration = Duration::from_secs(20);

/// Maximum number of members that are being dialled. Those that were heard last come first.
const MAX_MISSING_MEMBERS: usize = 64;

/// Opens connections to other members.
pub(crate) struct Connector {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    monitor: Monitor,
    membership: Arc<Membership>,
    tasks: Tasks,
    connect_daemons: Arc<Notify>,
    members: Arc<MemberClient>,
}

impl Connector {
    pub(crate) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            monitor: handles.monitor.clone(),
            membership: Arc::clone(handles.placement.membership()),
            tasks: handles.tasks.clone(),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            members: Arc::clone(members),
        })
    }

    pub(crate) fn low_water(&self) -> usize {
        usize::try_from(self.config.connection_manager.low_water).unwrap_or(0)
    }

    /// Dials known peers until there are `wanted` connections. Newly connected peers count as
    /// members immediately.
    pub(crate) async fn connect_to_known_peers(&self, wanted: usize) {
        match self.network.bootstrap(wanted).await {
            Ok(dialed) => {
                for peer in dialed {
                    info!(target: "cluster", routine = true, "reconnected to {peer}");
                    self.monitor.assume_alive(peer, NEW_PEER_LIFETIME);
                }
            }
            Err(cause) => warn!(target: "cluster", "connecting to known peers: {cause}"),
        }
    }

    /// Connects to all members that `peer` knows. Otherwise two peers that joined through the same
    /// member could not reach each other until the DHT finds them, and the Raft leader could not
    /// reach the peer that it is adding.
    pub(crate) async fn connect_to_members_of(&self, peer: PeerId) {
        let connected = async {
            let others = self.learn_addresses(peer, |_| true).await;
            stream::iter(others)
                .for_each_concurrent(MAX_CONCURRENT_REQUESTS, async |member| {
                    self.members.id_of(member).await;
                })
                .await;
        };

        // A timeout is not an error, because the reconciliation loop connects to the remaining
        // members.
        let _ = tokio::time::timeout(CONNECT_TIMEOUT, connected).await;
    }

    /// Starts the reconciliation loop.
    pub(crate) fn spawn_reconciliation(self: &Arc<Self>) {
        let this = Arc::clone(self);
        self.tasks
            .spawn_until_stopped("member connections", async move { this.reconcile().await });
    }

    async fn reconcile(&self) {
        let mut due_at = Instant::now();
        let mut changed_at = Instant::now();
        let mut attempts = FuturesUnordered::new();
        let mut dialling: BTreeMap<PeerId, (AbortHandle, Instant)> = BTreeMap::new();
        let mut reached: HashSet<PeerId> = HashSet::new();

        loop {
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(due_at) => {}
                Some(_) = attempts.next() => continue,
            }

            let connected: HashSet<PeerId> = self.network.connected_peers().into_iter().collect();
            let members = self.consensus.peers().await.unwrap_or_default();
            let connected_members = members
                .iter()
                .copied()
                .filter(|peer| connected.contains(peer));
            let before = std::mem::replace(&mut reached, connected_members.collect());

            if reached != before {
                changed_at = Instant::now();
            }
            if !reached.is_subset(&before) {
                self.connect_daemons.notify_one();
            }

            let missing = self.missing(members, &connected);
            let is_settled = missing.is_empty() && changed_at.elapsed() > SETTLED_EVERY;
            let pause = if is_settled {
                SETTLED_EVERY
            } else {
                RECONCILE_EVERY
            };
            due_at = Instant::now() + pause;

            for (peer, (attempt, since)) in
                dialling.extract_if(.., |peer, _| !missing.contains(peer))
            {
                attempt.abort();
                if connected.contains(&peer) && since.elapsed() >= WARN_AFTER {
                    info!(target: "cluster", routine = true, "member {peer} is reachable again");
                }
            }
            for peer in missing {
                dialling.entry(peer).or_insert_with(|| {
                    let (attempt, handle) = abortable(self.keep_dialling(peer));
                    attempts.push(attempt);
                    (handle, Instant::now())
                });
            }
        }
    }

    /// Returns the trusted peers that this peer should connect to.
    fn missing(&self, mut members: Vec<PeerId>, connected: &HashSet<PeerId>) -> Vec<PeerId> {
        if !self.consensus.can_remove() {
            // Without a quorum to keep, a large cluster need not be fully connected.
            if connected.len() >= self.low_water().max(1) {
                return Vec::new();
            }

            members = self.membership.listed();
            members.sort_by_cached_key(|peer| Reverse(self.membership.silent_since(peer)));
            members.extend(self.membership.unmet_addresses());
        }

        members.retain(|peer| {
            *peer != self.peer && !connected.contains(peer) && self.consensus.is_trusted(peer)
        });
        members.truncate(MAX_MISSING_MEMBERS);
        members
    }

    /// Dials a member again and again, until the future is dropped.
    async fn keep_dialling(&self, peer: PeerId) {
        let began = Instant::now();
        let mut backoff = DIAL_BACKOFF.start();
        let mut has_warned = self.membership.is_long_gone(&peer);

        loop {
            self.ask_for_addresses_of(peer).await;

            if let Err(cause) = self.network.dial(peer).await
                && began.elapsed() >= WARN_AFTER
                && !has_warned
                && (self.membership.is_isolated() || !self.membership.is_unmet(&peer))
            {
                has_warned = true;
                let cause = cause.to_string().replace('\n', "");
                warn!(
                    target: "cluster",
                    routine = true,
                    "cannot reach member {peer}, and will keep trying: {cause}"
                );
            }

            let pause = if began.elapsed() >= LONG_OFFLINE_AFTER {
                LONG_OFFLINE_BACKOFF
            } else {
                backoff.next_delay()
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Asks a random trusted peer that is connected for the addresses of `peer`, and stores them.
    async fn ask_for_addresses_of(&self, peer: PeerId) {
        let mut sources = self.network.connected_peers();
        sources.retain(|source| self.consensus.is_trusted(source));
        let index = (base::task::jitter() * sources.len() as f64) as usize;
        let Some(&source) = sources.get(index) else {
            return;
        };

        // The dial goes ahead even if the other member is slow.
        let learned = self.learn_addresses(source, |member| *member == peer);
        let _ = tokio::time::timeout(LEARN_TIMEOUT, learned).await;
    }

    /// Asks `source` for the addresses of its members, stores those of the `wanted` ones, and
    /// returns these members.
    async fn learn_addresses(
        &self,
        source: PeerId,
        wanted: impl Fn(&PeerId) -> bool,
    ) -> HashSet<PeerId> {
        let known = self
            .members
            .id_of(source)
            .await
            .and_then(|id| id.cluster_peers_addresses);

        let is_wanted = |addr: &Multiaddr| {
            multiaddr_peer(addr).is_some_and(|peer| peer != self.peer && wanted(&peer))
        };
        let known = known
            .into_iter()
            .flatten()
            .filter(is_wanted)
            .take(MAX_DIALED_ADDRESSES);
        known
            .filter_map(|addr| self.network.learn_addr(&addr).ok())
            .collect()
    }
}

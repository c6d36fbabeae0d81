//! The state that the components of placement share, and the construction of a [`ClusterView`] from
//! it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{Cid, IpfsRepoStat, PeerId, Pin, Replica};
use futures::future::{BoxFuture, join_all};
use members::{Membership, PinsetSync};
use net::monitor::Monitor;
use net::rpc::Call;
use net::{SharedNetwork, rpc};
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracker::Tracker;
use wire::custody::Verification;
use wire::directives::DirectiveKind;
use wire::replicas::Evidence;

use super::batches::Batches;
use super::directives::Directives;
use super::exchange::Introductions;
use super::failback::Failback;
use super::moves::Moves;
use super::privacy::MemberPrivacy;
use super::probe::{BATCH_TIMEOUT, Probe, STATUS_TIMEOUT};
use super::queries::{Failure, Verify};
use super::remote_checks::RemoteChecks;
use super::repo_stats::RepoStats;
use super::reports::Reports;
use super::sizes::SizeError;
use super::statements::Statements;
use super::view::{ClusterView, PeerView};
use crate::allocator::Zone;

/// How long a cached [`ClusterView`] is reused.
const VIEW_LIFETIME: Duration = Duration::from_millis(200);

/// Timeout for an IPFS daemon to report the size of its repository or of a pin.
const STAT_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for another member to respond to a drain or move command.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);

/// The reason why the replicas of a peer that is not online are unknown.
pub(super) const OFFLINE: &str = "the peer or its IPFS daemon is offline";

/// The same for a peer on which [`Membership`] does not rely.
const TOO_OLD: &str = "the peer runs a release older than 0.4.0; upgrade it";

/// Name of the free-space metric, which a peer with a full disk stops publishing.
pub const FREE_SPACE: &str = "freespace";

/// The components that placement reads from. No lock is held across an await.
pub(super) struct Context {
    pub(super) config: config::Cluster,
    pub(super) allocate_by: Vec<String>,
    pub(super) peer: PeerId,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) monitor: Monitor,
    pub(super) network: SharedNetwork,
    pub(super) rpc: rpc::Client,
    pub(super) sync: Arc<PinsetSync>,
    pub(super) ipfs: kubo::Client,
    pub(super) tracker: Tracker,
    pub(super) membership: Arc<Membership>,
    pub(super) privacy: MemberPrivacy,
    pub(super) probe: Probe,
    pub(super) batches: Batches,
    pub(super) remote_checks: RemoteChecks,
    pub(super) directives: Directives,
    pub(super) statements: Statements,
    pub(super) introductions: Introductions,
    pub(super) reports: Reports,
    pub(super) moves: Moves,
    pub(super) failback: Failback,
    pub(super) repo_stats: RepoStats,
    /// Members that this peer is removing from the cluster. Each stays in the set only while its
    /// removal request is running.
    pub(super) leaving: Mutex<BTreeSet<PeerId>>,
    /// Notified when this peer should immediately publish its placement report (the progress of its
    /// drains and moves).
    pub(super) report_due: Notify,
    /// Whether this peer keeps the root of its daemon's MFS pinned in the cluster.
    pub(super) replicates_mfs: AtomicBool,
    /// An MFS root with unavailable entries, and the root without them that is replicated in its
    /// place.
    pub(super) pruned_mfs_root: Mutex<Option<(Cid, Cid)>>,
    pub(super) last_view: Mutex<Option<Arc<ClusterView>>>,
}

/// Returns whether replicas on untrusted peers may replace replicas on trusted ones.
pub(super) fn counts_untrusted(config: &config::Cluster) -> bool {
    // A peer in follower mode is itself untrusted, so replicas on other untrusted peers may replace
    // its own.
    config.repair.count_untrusted_replicas
        || config.pin_only_on_untrusted_peers
        || config.follower_mode
}

impl Context {
    /// Returns whether automatic repair is enabled. It also counts as enabled in a dry run.
    pub(super) fn is_repair_enabled(&self) -> bool {
        // A peer that uses a hub is untrusted, and would take the other followers for lost.
        !self.config.disable_repinning && !self.config.follower_mode && !self.monitor.uses_hub()
    }

    /// Returns whether the configuration, the cluster's privacy and its release allow pins on a
    /// peer.
    pub(super) fn is_eligible(&self, peer: &PeerId) -> bool {
        if self.privacy.is_exposed(peer) || self.membership.is_too_old(peer) {
            return false;
        }

        let is_trusted = || self.consensus.is_trusted(peer);
        let needs_trusted = self.config.pin_only_on_trusted_peers;
        let needs_untrusted = self.config.pin_only_on_untrusted_peers;

        (!needs_trusted || is_trusted()) && (!needs_untrusted || !is_trusted())
    }

    /// Returns whether a replica on a peer may replace one on a trusted peer.
    pub(super) fn is_trusted(&self, peer: &PeerId) -> bool {
        *peer == self.peer || counts_untrusted(&self.config) || self.consensus.is_trusted(peer)
    }

    /// Returns a view of the cluster that is at most [`VIEW_LIFETIME`] old.
    pub(super) fn view(&self) -> Arc<ClusterView> {
        let now = self.membership.uptime();
        let last = self.last_view.lock().clone();
        last.filter(|view| now < view.now + VIEW_LIFETIME)
            .unwrap_or_else(|| self.fresh_view())
    }

    pub(super) fn fresh_view(&self) -> Arc<ClusterView> {
        self.reports.read(&*self.consensus);
        let leaving = self.leaving_peers();
        let maintenance = self.directives.active(DirectiveKind::Maintenance);
        let maintained: Vec<PeerId> = maintenance
            .into_iter()
            .map(|directive| directive.peer)
            .collect();

        let mut view = ClusterView {
            now: self.membership.uptime(),
            metrics: self
                .allocate_by
                .iter()
                .map(|name| (name.clone(), self.monitor.latest_valid(name)))
                .collect(),
            removed: self.membership.removed().into_iter().collect(),
            is_isolated: self.membership.is_isolated(),
            are_others_moving: self.reports.n_moves() > 0,
            ..ClusterView::default()
        };

        let due: Vec<_> = {
            let detector = self.membership.detector();
            view.refill_at = detector.refill_at();
            view.mass_failure = detector.mass_failure(|peer| {
                let is_stopped = leaving.contains_key(peer) || maintained.contains(peer);
                is_stopped || self.membership.is_long_gone(peer)
            });
            view.unknown_peer.repair_at = detector.unknown_due();
            let peers = detector.peers().chain(leaving.keys()).chain(&maintained);
            peers.map(|peer| (*peer, detector.due(peer))).collect()
        };
        // An unknown peer is assumed to be trusted, so that only a trusted peer can replace its
        // replica.
        view.unknown_peer.is_trusted = true;

        for (peer, repair_at) in due {
            let is_leaving = leaving.contains_key(&peer);
            let free_space = self.monitor.latest_of(FREE_SPACE, &peer);
            let lacks_space = free_space
                .as_ref()
                .is_some_and(|metric| metric.is_discarded_at(Time::now()));

            let ping = self.membership.last_ping(&peer).unwrap_or_default();
            let is_trusted = self.is_trusted(&peer);
            if is_trusted && let Some((id, cluster)) = ping.daemon_id().zip(ping.lower_cluster()) {
                view.lower_clusters.entry(id).or_insert(cluster);
            }

            let peer_view = PeerView {
                repair_at,
                is_leaving,
                successor: leaving.get(&peer).copied().flatten(),
                in_maintenance: maintained.contains(&peer),
                is_trusted,
                is_eligible: self.is_eligible(&peer),
                is_full: lacks_space && repair_at.is_none() && !is_leaving,
                // Go peers report a negative number for a daemon without a limit.
                free_bytes: free_space
                    .map(|metric| u64::try_from(metric.weight).unwrap_or(u64::MAX)),
                zone: self.zone_of(&peer),
                daemon_id: ping.daemon_id(),
            };
            view.peers.insert(peer, peer_view);
        }

        let peers: Vec<PeerId> = view.peers.keys().copied().collect();
        view.has_twins = view.n_daemons(&peers) < peers.len();

        let view = Arc::new(view);
        *self.last_view.lock() = Some(Arc::clone(&view));
        view
    }

    /// Returns the peers that are drained or being removed, each with its successor if it has one.
    fn leaving_peers(&self) -> HashMap<PeerId, Option<PeerId>> {
        let drains = self.directives.active(DirectiveKind::Drain);

        let mut leaving = HashMap::new();
        leaving.extend(self.leaving.lock().iter().map(|peer| (*peer, None)));
        for drain in self.reports.foreign_drains() {
            leaving.insert(drain.id, drain.to);
        }
        for directive in drains {
            leaving.insert(directive.peer, directive.successor);
        }
        leaving
    }

    /// Returns a peer's failure domain: the values of its partitionable metrics.
    fn zone_of(&self, peer: &PeerId) -> Zone {
        let metrics = self
            .allocate_by
            .iter()
            .filter_map(|name| self.monitor.latest_of(name, peer));
        metrics
            .filter(|metric| metric.partitionable)
            .map(|metric| metric.value)
            .collect()
    }

    /// Asks one peer about its replicas of a few dozen CIDs at most. The result has one entry per
    /// CID.
    pub(super) fn replicas_on<'a>(
        &'a self,
        peer: PeerId,
        cids: &'a [Cid],
    ) -> BoxFuture<'a, Vec<Evidence>> {
        Box::pin(self.ask_about_replicas(peer, cids))
    }

    async fn ask_about_replicas(&self, peer: PeerId, cids: &[Cid]) -> Vec<Evidence> {
        let unknown = |cause: &str| vec![Evidence::unknown(cause); cids.len()];
        if cids.is_empty() || !self.membership.is_online(&peer) {
            return unknown(OFFLINE);
        }
        // A removed member still responds until it notices its removal.
        if self.membership.is_removed(&peer) {
            return unknown(OFFLINE);
        }
        if self.membership.is_too_old(&peer) {
            return unknown(TOO_OLD);
        }
        if peer != self.peer {
            let mut replicas = self.probe.replicas(peer, cids).await;
            for (cid, evidence) in cids.iter().zip(&mut replicas) {
                self.remote_checks.correct(peer, *cid, evidence);
            }
            return replicas;
        }

        let limit = if cids.len() > 1 {
            BATCH_TIMEOUT
        } else {
            STATUS_TIMEOUT
        };
        let own = tokio::time::timeout(limit, self.tracker.replicas(cids)).await;
        own.unwrap_or_else(|_| unknown("the IPFS daemon does not respond"))
    }

    /// Asks each of `peers` about its replica of a CID.
    pub(super) async fn replicas_of(&self, cid: &Cid, peers: &[PeerId]) -> Vec<Evidence> {
        let replicas = peers
            .iter()
            .map(|peer| self.replicas_on(*peer, std::slice::from_ref(cid)));
        join_all(replicas.collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// Asks the given peers of each of a few dozen CIDs at most, with one request to each peer. A
    /// peer that is given twice still has one replica.
    pub(super) async fn replicas_among(
        &self,
        wanted: &[(Cid, Vec<PeerId>)],
    ) -> Vec<Vec<(PeerId, Evidence)>> {
        let mut asked = BTreeMap::<PeerId, BTreeSet<usize>>::new();
        for (index, (_, peers)) in wanted.iter().enumerate() {
            for peer in peers {
                asked.entry(*peer).or_default().insert(index);
            }
        }

        let questions = asked.iter().map(|(peer, indexes)| {
            let cids: Vec<Cid> = indexes.iter().map(|index| wanted[*index].0).collect();
            async move { self.replicas_on(*peer, &cids).await }
        });
        let responses = join_all(questions.collect::<Vec<_>>()).await;

        let mut replicas = vec![Vec::new(); wanted.len()];
        for ((peer, indexes), response) in asked.into_iter().zip(responses) {
            for (index, evidence) in indexes.into_iter().zip(response) {
                replicas[index].push((peer, evidence));
            }
        }
        replicas
    }

    /// Has a peer's daemon read its replica of a CID. A large replica takes several calls.
    pub(super) fn verify<'a>(&'a self, peer: PeerId, cid: &'a Cid) -> BoxFuture<'a, Verification> {
        Box::pin(async move {
            if let Some(verification) = self.batches.verify(peer, *cid).await {
                return verification;
            }

            let request = Box::pin(self.request_verification(peer, cid));
            self.batches.alone(peer, request).await
        })
    }

    async fn request_verification(&self, peer: PeerId, cid: &Cid) -> Verification {
        match tokio::time::timeout(STATUS_TIMEOUT, self.query(peer, Verify(*cid))).await {
            Ok(Ok(verification)) => verification,
            Ok(Err(Failure::Unsupported)) => self.verify_without_query(peer, cid).await,
            Ok(Err(cause)) => Verification::failed(cause),
            Err(_elapsed) => Verification::failed(rpc::Error::Deadline(STATUS_TIMEOUT)),
        }
    }

    /// Verifies the replica of a Go peer or a follower, as far as that is possible.
    async fn verify_without_query(&self, peer: PeerId, cid: &Cid) -> Verification {
        let answer = self.probe.holds(peer, cid).await;
        // An untrusted peer could make this one dial any address.
        if answer != Verification::Whole || !self.consensus.is_trusted(&peer) {
            return answer;
        }

        match self.consensus.pinset().get(cid) {
            Ok(Some(pin)) if self.is_go_peer(&peer) => {
                self.remote_checks.check_go_peer(peer, pin).await
            }
            // A follower has hashed its replica itself.
            Ok(Some(_)) => Verification::Whole,
            Ok(None) => Verification::NotStored,
            Err(cause) => Verification::failed(cause),
        }
    }

    /// Returns whether a peer that has been asked about its replicas has turned out to run Go.
    pub(super) fn is_go_peer(&self, peer: &PeerId) -> bool {
        self.probe.has_rejected(peer) && !self.network.speaks(peer, wire::tokens::PROTOCOL)
    }

    /// Returns the time on the slowest clock among the members. Only a pin that has expired by then
    /// may be neglected.
    pub(super) fn slowest_clock(&self) -> Time {
        let membership = &self.membership;
        let mut others = membership.members();
        others.retain(|peer| *peer != self.peer && !membership.is_missing(peer));

        let times = others.iter().map(|peer| membership.time_reached_by(peer));
        times.fold(Time::now(), Time::min)
    }

    /// Returns how many replicas a member still keeps although their pins are allocated to other
    /// peers.
    ///
    /// A member with a failed disk cannot release anything, so its figure would never fall. As for
    /// a dead member, the release rule alone decides which pins need it.
    pub(super) fn n_retained_by(&self, peer: &PeerId) -> u64 {
        if *peer == self.peer {
            self.tracker.n_retained()
        } else if self.membership.has_failed_disk(peer) {
            0
        } else {
            self.reports.n_retained(peer)
        }
    }

    /// Returns one of the replicas that [`Context::n_retained_by`] counts.
    pub(super) fn any_retained_by(&self, peer: &PeerId) -> Option<Cid> {
        if *peer == self.peer {
            self.tracker.any_retained()
        } else {
            self.reports.any_retained(peer)
        }
    }

    /// Returns whether an online member retains a replica of a CID that is no longer allocated to
    /// it.
    pub(super) async fn is_retained_anywhere(&self, cid: &Cid) -> bool {
        let mut peers = self.reports.senders(|report| report.retained > 0);
        // An untrusted peer could falsely claim to keep unallocated replicas, and then delay the
        // check of every pin by responding slowly.
        peers.retain(|peer| counts_untrusted(&self.config) || self.consensus.is_trusted(peer));

        let replicas = self.replicas_of(cid, &peers).await;
        self.tracker.retained(cid).is_some()
            || replicas
                .iter()
                .any(|evidence| evidence.replica == Replica::Retained)
    }

    /// Queries the size and the storage limit of a peer's IPFS repository. Its trash counts as free.
    pub(super) async fn repo_stat(&self, peer: PeerId) -> Result<IpfsRepoStat, rpc::Error> {
        if peer == self.peer {
            let usage = tokio::time::timeout(STAT_TIMEOUT, self.ipfs.repo_usage()).await;
            let usage = usage.map_err(|_| rpc::Error::Deadline(STAT_TIMEOUT))?;
            let usage = usage.map_err(|cause| rpc::Error::Method(cause.to_string()))?;
            return Ok(usage.without_trash());
        }

        let reply = self
            .rpc
            .call(
                peer,
                Call::RepoStat,
                rpc::NOTHING.to_vec(),
                Some(STAT_TIMEOUT),
            )
            .await?;
        Ok(wire::gc::decode_stat(&reply)?.without_trash())
    }

    /// Returns the size of a pin's content in bytes, as stated by its root block.
    pub(super) async fn size_of(&self, pin: &Pin) -> Result<u64, SizeError> {
        super::sizes::size_of(self, pin, Some(STAT_TIMEOUT)).await
    }

    /// Probes the IPFS daemons of the peers whose metrics have expired. This distinguishes a failed
    /// daemon from a full one, which still holds its pins.
    pub(super) async fn poll_daemons(&self) {
        let now = Time::now();
        let live: Vec<PeerId> = {
            let detector = self.membership.detector();
            detector
                .peers()
                .filter(|peer| detector.is_alive(peer) && !detector.has_failed_disk(peer))
                .copied()
                .collect()
        };

        let polls = live.into_iter().map(|peer| async move {
            let is_silent = |name: &String| {
                self.monitor
                    .latest_of(name, &peer)
                    .is_some_and(|m| m.is_discarded_at(now))
            };

            // Only an error from the IPFS daemon or a timeout counts as a daemon failure. Other RPC
            // errors say nothing about the daemon.
            let has_failed = self.allocate_by.iter().any(is_silent)
                && matches!(
                    self.repo_stat(peer).await,
                    Err(rpc::Error::Method(_) | rpc::Error::Deadline(_))
                );
            self.membership.note_daemon(&peer, !has_failed);
        });
        join_all(polls).await;
    }
}

//! Allocation of pins and uploads: passes the metrics of live peers to [`placement::allocator`]. Go:
//! `allocate.go`.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{Choice, Cid, Metric, PeerId, Pin, PinOptions};
use futures::future::join_all;
use net::SharedNetwork;
use net::monitor::Monitor;
use placement::allocator::{AllocateArgs, allocate, candidates};
use placement::{FREE_SPACE, Placement};

use super::choices::ChoiceLog;
use crate::handles::Handles;
use crate::membership::PING;
use crate::membership::publisher::MetricPublisher;
use crate::refuse_follower;

/// The number of bytes that an upload has sent to each peer.
pub(crate) type SentBytes = std::collections::BTreeMap<PeerId, u64>;

/// How long a write waits for this peer's first metrics after startup.
const OWN_METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// For this long after the start, the metrics of the other members may still be on their way.
const OTHER_METRICS_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which a write looks whether those have arrived.
const METRICS_POLL_EVERY: Duration = Duration::from_millis(20);

/// How long an upload waits for a connection to a destination that another peer could replace.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Chooses the peers that a pin is allocated to.
pub struct PinAllocator {
    peer: PeerId,
    config: Arc<config::Cluster>,
    allocate_by: Vec<String>,
    monitor: Monitor,
    network: SharedNetwork,
    pub(super) placement: Placement,
    publisher: Arc<MetricPublisher>,
    choices: ChoiceLog,
}

impl PinAllocator {
    pub(crate) fn new(handles: &Handles, publisher: &Arc<MetricPublisher>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            allocate_by: handles.allocate_by.clone(),
            monitor: handles.monitor.clone(),
            network: handles.network.clone(),
            placement: handles.placement.clone(),
            publisher: Arc::clone(publisher),
            choices: ChoiceLog::default(),
        })
    }

    /// Chooses the peers for a pin that a user writes. A peer that may have the content stays
    /// allocated until the release rule lets its copy go. The placement controller then removes it.
    pub(crate) async fn reallocate(
        &self,
        cid: &Cid,
        existing: Option<&Pin>,
        options: &PinOptions,
    ) -> Result<Vec<PeerId>> {
        let (Some(existing), Ok(max)) = (existing, usize::try_from(options.replication_factor_max))
        else {
            let allocate = || self.allocate(cid, &[], options, &[]);
            return Box::pin(self.with_first_metrics(allocate)).await;
        };

        if self.placement.membership().uptime() < OTHER_METRICS_TIMEOUT {
            // Without metrics, every allocated peer would seem to have failed.
            let allocate = || self.allocate(&Cid::default(), &[], options, &[]);
            let _ = Box::pin(self.with_first_metrics(allocate)).await;
        }

        let was_everywhere = existing.is_pin_everywhere();
        let current = self.possible_holders(existing);
        if !was_everywhere {
            let n_usable = current.iter().filter(|peer| self.is_usable(peer)).count();
            let is_same_factor =
                options.replication_factor_max == existing.options.replication_factor_max;
            if is_same_factor && current.len() > max && n_usable >= max {
                // The pin has more allocations than its maximum because a replica is being moved.
                // Keep them all; the placement controller decides which one to drop.
                return Ok(current);
            }
            if current.len() <= max && n_usable == current.len() {
                return self.allocate(cid, &current, options, &[]);
            }
        }

        let holders = Box::pin(self.placement.holders_among(existing, &current)).await;
        let mut chosen = if was_everywhere {
            self.choose_after_everywhere(cid, options, &holders.pinned)?
        } else {
            // A peer in maintenance cannot report its replica, but counts unless there are too
            // many allocations.
            let view = self.placement.view();
            let maintained = holders
                .unknown
                .iter()
                .filter(|peer| view.is_in_maintenance(peer) && current.len() <= max);
            let counted: Vec<PeerId> = holders.pinned.iter().chain(maintained).copied().collect();
            self.allocate(cid, &current, options, &counted)?
        };

        let named = options.user_allocations.as_deref().unwrap_or_default();
        holders.keep_verifiable(&mut chosen, named);
        Ok(Box::pin(holders.kept_after(existing, chosen)).await)
    }

    /// Chooses the peers for a pin that was allocated to every peer until now. Unless the user has
    /// named some peers, those that have `pinned` it are preferred.
    fn choose_after_everywhere(
        &self,
        cid: &Cid,
        options: &PinOptions,
        pinned: &[PeerId],
    ) -> Result<Vec<PeerId>> {
        let has_named_peers = options
            .user_allocations
            .as_ref()
            .is_some_and(|peers| !peers.is_empty());
        if has_named_peers {
            return self.allocate(cid, &[], options, &[]);
        }

        // Go allocates such a pin as if no peer had the content. If our allocation fails, repeat it
        // Go's way, so that the error message shows the same peer counts.
        let go_error = |cause| self.allocate(cid, &[], options, &[]).err().unwrap_or(cause);
        self.allocate(cid, pinned, options, pinned)
            .map_err(go_error)
    }

    /// Returns the peers that a pin is allocated to. For a pin that is replicated everywhere, these
    /// are the trusted members.
    pub fn possible_holders(&self, pin: &Pin) -> Vec<PeerId> {
        if pin.is_pin_everywhere() {
            self.placement.membership().members()
        } else {
            pin.allocations.clone().unwrap_or_default()
        }
    }

    /// Whether a peer may hold pins and has a valid value for every allocation metric.
    pub(super) fn is_usable(&self, peer: &PeerId) -> bool {
        let now = Time::now();
        let is_valid = |name: &String| {
            self.monitor
                .latest_of(name, peer)
                .is_some_and(|metric| !metric.is_discarded_at(now))
        };
        self.placement.may_hold(peer) && self.allocate_by.iter().all(is_valid)
    }

    /// Chooses the peers for a pin whose replication factors are valid. An empty result means every
    /// peer. `complete` lists the peers that are known to have the content.
    pub(super) fn allocate(
        &self,
        cid: &Cid,
        current: &[PeerId],
        options: &PinOptions,
        complete: &[PeerId],
    ) -> Result<Vec<PeerId>> {
        self.allocate_except(cid, current, options, complete, &[], &SentBytes::new())
    }

    fn allocate_except(
        &self,
        cid: &Cid,
        current: &[PeerId],
        options: &PinOptions,
        complete: &[PeerId],
        blacklist: &[PeerId],
        sent: &SentBytes,
    ) -> Result<Vec<PeerId>> {
        let mut metrics = self.latest_metrics();
        let free_space = metrics
            .iter_mut()
            .filter(|(name, _)| name == FREE_SPACE)
            .flat_map(|(_, all)| all);
        for metric in free_space {
            let n_bytes = metric
                .peer
                .and_then(|peer| sent.get(&peer))
                .copied()
                .unwrap_or(0);
            metric.weight = metric.weight.saturating_sub_unsigned(n_bytes);
        }

        let preferred = options.user_allocations.as_deref().unwrap_or_default();
        let args = AllocateArgs {
            cid,
            min: options.replication_factor_min,
            max: options.replication_factor_max,
            current,
            complete,
            blacklist,
            preferred,
            metrics: &metrics,
            is_eligible: &|peer| self.placement.may_hold(peer),
        };
        let chosen = allocate(&args).map_err(Error::internal)?;
        let chosen = self.spread_over_daemons(&args, chosen);

        if !chosen.is_empty() && *cid != Cid::default() {
            self.choices.record(*cid, Time::now(), metrics, preferred);
        }
        Ok(chosen)
    }

    /// Replaces new peers in `chosen` that use the same daemon as another one, as long as enough
    /// other peers are available.
    fn spread_over_daemons(&self, args: &AllocateArgs<'_>, mut chosen: Vec<PeerId>) -> Vec<PeerId> {
        let view = self.placement.view();
        let mut blacklist = args.blacklist.to_vec();

        loop {
            let is_new =
                |peer: &PeerId| !args.current.contains(peer) && !args.preferred.contains(peer);
            let Some(twin) = view.later_twins(&chosen).into_iter().find(is_new) else {
                return chosen;
            };
            blacklist.push(twin);

            let args = AllocateArgs {
                blacklist: &blacklist,
                ..*args
            };
            let has_spare = candidates(&args).iter().any(|peer| !chosen.contains(peer));
            match has_spare.then(|| allocate(&args)) {
                Some(Ok(others)) => chosen = others,
                _ => return chosen,
            }
        }
    }

    /// Records the current metrics as the ones that were used to allocate an upload's CID. The
    /// `why` command shows them.
    pub(crate) fn record_choice(&self, cid: &Cid) {
        self.choices
            .record(*cid, Time::now(), self.latest_metrics(), &[]);
    }

    /// Returns the valid metrics of all peers for each name in `allocate_by`.
    fn latest_metrics(&self) -> Vec<(String, Vec<Metric>)> {
        self.allocate_by
            .iter()
            .map(|name| (name.clone(), self.monitor.latest_valid(name)))
            .collect()
    }

    /// Chooses the destinations for the blocks of an upload: the peers that a pin with these
    /// options would get, or all live peers if it is pinned everywhere. The `excluded` peers are
    /// not chosen.
    pub async fn allocate_blocks(
        &self,
        options: &PinOptions,
        excluded: &[PeerId],
    ) -> Result<Vec<PeerId>> {
        self.allocate_shard(options, excluded, &SentBytes::new())
            .await
    }

    /// Like [`Self::allocate_blocks`], for an upload that has already sent some shards. The metrics
    /// of free space are too slow to show that.
    pub(crate) async fn allocate_shard(
        &self,
        options: &PinOptions,
        excluded: &[PeerId],
        sent: &SentBytes,
    ) -> Result<Vec<PeerId>> {
        refuse_follower(&self.config)?;
        let mut pin = Pin::with_options(Cid::default(), options.clone());
        self.apply_default_factors(&mut pin);
        pin.options.check_factors().map_err(Error::internal)?;
        pin.options.check_expiry().map_err(Error::internal)?;

        self.wait_for_own_metrics().await;

        if pin.options.replication_factor_min < 0 {
            let mut live: Vec<PeerId> = self
                .monitor
                .latest_valid(PING)
                .into_iter()
                .filter_map(|metric| metric.peer)
                .collect();
            let privacy = self.placement.privacy();
            live.retain(|peer| !excluded.contains(peer) && !privacy.is_exposed(peer));
            if live.is_empty() {
                live.push(self.peer);
            }
            return Ok(live);
        }

        let allocate = || self.allocate_except(&pin.cid, &[], &pin.options, &[], excluded, sent);
        Box::pin(self.with_first_metrics(allocate)).await
    }

    /// Repeats an allocation that fails while the first metrics after the start are still arriving.
    async fn with_first_metrics(
        &self,
        allocate: impl Fn() -> Result<Vec<PeerId>>,
    ) -> Result<Vec<PeerId>> {
        if let Ok(chosen) = allocate() {
            return Ok(chosen);
        }

        self.wait_for_own_metrics().await;
        let membership = self.placement.membership();
        loop {
            let chosen = allocate();
            let may_get_more = membership.uptime() < OTHER_METRICS_TIMEOUT
                && (membership.is_isolated() || !self.has_metrics_of(&membership.members()));
            if chosen.is_ok() || !may_get_more {
                return chosen;
            }
            tokio::time::sleep(METRICS_POLL_EVERY).await;
        }
    }

    fn has_metrics_of(&self, peers: &[PeerId]) -> bool {
        let mut names = std::iter::once(PING).chain(self.allocate_by.iter().map(String::as_str));
        names.all(|name| {
            let has_metric = |peer| self.monitor.latest_of(name, peer).is_some();
            peers.iter().all(has_metric)
        })
    }

    /// Replaces those destinations of an upload that cannot be reached, if other peers can take
    /// their places. The metrics of a peer stay valid for a while after it has stopped.
    pub async fn replace_unreachable(
        &self,
        mut chosen: Vec<PeerId>,
        options: &PinOptions,
        mut excluded: Vec<PeerId>,
        sent: &SentBytes,
    ) -> Vec<PeerId> {
        let named = options.user_allocations.as_deref().unwrap_or_default();
        loop {
            let n_members = self.placement.membership().members().len();
            if chosen.len() + excluded.len() >= n_members {
                return chosen;
            }

            let mut unreachable = self.unreachable_among(&chosen).await;
            unreachable.retain(|peer| !named.contains(peer));
            if unreachable.is_empty() {
                return chosen;
            }

            excluded.extend(unreachable);
            match self.allocate_shard(options, &excluded, sent).await {
                Ok(others) if others.len() == chosen.len() => chosen = others,
                _ => return chosen,
            }
        }
    }

    async fn unreachable_among(&self, peers: &[PeerId]) -> Vec<PeerId> {
        let connected = self.network.connected_peers();
        let unconnected = peers
            .iter()
            .filter(|peer| **peer != self.peer && !connected.contains(peer));

        let dials = unconnected.map(|&peer| async move {
            let dialled = tokio::time::timeout(DIAL_TIMEOUT, self.network.dial(peer)).await;
            (!matches!(dialled, Ok(Ok(())))).then_some(peer)
        });
        join_all(dials).await.into_iter().flatten().collect()
    }

    /// Returns this peer as the destination of blocks that are not pinned. A follower accepts no
    /// uploads.
    pub(crate) fn local_destination(&self) -> Result<PeerId> {
        refuse_follower(&self.config).map(|()| self.peer)
    }

    /// Waits up to [`OWN_METRICS_TIMEOUT`] for this peer's first metrics. Without them, a write
    /// right after startup would find no peer to allocate.
    async fn wait_for_own_metrics(&self) {
        let has_metrics = || self.has_metrics_of(&[self.peer]);
        if has_metrics() {
            return;
        }

        let wait = async {
            let mut changes = self.publisher.subscribe();
            while !has_metrics() {
                if changes.changed().await.is_err() {
                    break;
                }
            }
        };
        // A metric may never appear, such as `freespace` on a full disk. The allocator's error then
        // names the missing metric.
        let _ = tokio::time::timeout(OWN_METRICS_TIMEOUT, wait).await;
    }

    /// Replaces unset replication factors with the configured defaults, and clears the allocations
    /// of a pin that is replicated everywhere.
    fn apply_default_factors(&self, pin: &mut Pin) {
        let config = &self.config;
        let options = &mut pin.options;
        if options.replication_factor_min == 0 {
            options.replication_factor_min = config.replication_factor_min;
        }
        if options.replication_factor_max == 0 {
            options.replication_factor_max = config.replication_factor_max;
        }

        if options.replication_factor_min == -1 && options.replication_factor_max == -1 {
            pin.allocations = Some(Vec::new());
        }
    }

    /// Returns the metrics and preferred peers on which this peer based its most recent allocation
    /// of a CID.
    pub(crate) fn last_choice(&self, cid: &Cid) -> Option<Choice> {
        self.choices.latest(cid, self.peer)
    }
}

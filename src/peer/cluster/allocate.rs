//! Which peers get a CID: the metrics of live peers, handed to the allocator. (Go: `allocate.go`)

use std::sync::Arc;

use cluster_compat::api::Result;
use cluster_compat::config;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Choice, Cid, PeerId, Pin, PinOptions};
use net::monitor::Monitor;

use super::choices::Choices;
use super::publisher::MetricPublisher;
use super::wiring::Handles;
use super::{failed, refuse_follower};
use crate::allocator::{AllocateArgs, allocate};
use crate::placement::Placement;

/// The metric whose holders are members. (Go: `pubsubmon`, `ping`)
pub(super) const PING: &str = "ping";

/// How long an add waits right after the start for this peer's own first metrics.
const OWN_METRICS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Chooses the peers that a pin is allocated to.
pub(super) struct PinAllocator {
    peer: PeerId,
    config: Arc<config::Cluster>,
    allocate_by: Vec<String>,
    monitor: Monitor,
    placement: Placement,
    publisher: Arc<MetricPublisher>,
    choices: Choices,
}

impl PinAllocator {
    pub(super) fn new(handles: &Handles, publisher: &Arc<MetricPublisher>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            allocate_by: handles.allocate_by.clone(),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            publisher: Arc::clone(publisher),
            choices: Choices::default(),
        })
    }

    /// The peers of a pin that a user writes. A peer that may have the content stays allocated until enough of the
    /// chosen peers report it as pinned; the placement controller then removes it.
    pub(super) async fn reallocate(
        &self,
        cid: &Cid,
        existing: Option<&Pin>,
        options: &PinOptions,
    ) -> Result<Vec<PeerId>> {
        let (Some(existing), Ok(max)) = (existing, usize::try_from(options.replication_factor_max)) else {
            return self.allocate(cid, &[], options, &[]);
        };
        let (was_everywhere, current) = (existing.is_pin_everywhere(), self.possible_holders(existing));
        if !was_everywhere {
            let n_usable = current.iter().filter(|peer| self.is_usable(peer)).count();
            let is_same_factor = options.replication_factor_max == existing.options.replication_factor_max;
            if is_same_factor && current.len() > max && n_usable >= max {
                // A replica is moving, and the controller decides which one goes.
                return Ok(current);
            }
            if current.len() <= max && n_usable == current.len() {
                return self.allocate(cid, &current, options, &[]);
            }
        }
        let holders = Box::pin(self.placement.holders_among(cid, &current)).await;
        let chosen = match was_everywhere {
            true if options.user_allocations.as_ref().is_some_and(|peers| !peers.is_empty()) => {
                self.allocate(cid, &[], options, &[])?
            }
            true => {
                // Go counts no current holders here, and clients see the numbers in its error.
                let as_in_go = |cause| self.allocate(cid, &[], options, &[]).err().unwrap_or(cause);
                self.allocate(cid, &holders.pinned, options, &holders.pinned).map_err(as_in_go)?
            }
            false => {
                let view = self.placement.view();
                let maintained = holders
                    .unknown
                    .iter()
                    .filter(|peer| view.is_in_maintenance(peer) && current.len() <= max);
                let counted: Vec<PeerId> = holders.pinned.iter().chain(maintained).copied().collect();
                self.allocate(cid, &current, options, &counted)?
            }
        };
        Ok(holders.kept_after(chosen, was_everywhere))
    }

    /// The peers that a pin is allocated to. For a pin that is on every peer, these are the trusted members.
    pub(super) fn possible_holders(&self, pin: &Pin) -> Vec<PeerId> {
        match pin.is_pin_everywhere() {
            true => self.placement.membership().members(),
            false => pin.allocations.clone().unwrap_or_default(),
        }
    }

    /// Whether the allocator counts a peer without asking it.
    fn is_usable(&self, peer: &PeerId) -> bool {
        let now = Time::now();
        let is_valid = |name: &String| {
            self.monitor.latest_of(name, peer).is_some_and(|metric| !metric.is_discarded_at(now))
        };
        self.placement.may_hold(peer) && self.allocate_by.iter().all(is_valid)
    }

    /// The peers for a pin with valid factors; empty means everywhere. `complete` are those known to have its content.
    fn allocate(
        &self,
        cid: &Cid,
        current: &[PeerId],
        options: &PinOptions,
        complete: &[PeerId],
    ) -> Result<Vec<PeerId>> {
        let metrics: Vec<_> =
            self.allocate_by.iter().map(|name| (name.clone(), self.monitor.latest_valid(name))).collect();
        let chosen = allocate(&AllocateArgs {
            cid,
            min: options.replication_factor_min,
            max: options.replication_factor_max,
            current,
            complete,
            blacklist: &[],
            preferred: options.user_allocations.as_deref().unwrap_or_default(),
            metrics: &metrics,
            is_eligible: &|peer| self.placement.may_hold(peer),
        })
        .map_err(failed)?;
        if !chosen.is_empty() && *cid != Cid::default() {
            let preferred = options.user_allocations.as_deref().unwrap_or_default();
            self.choices.remember(*cid, Time::now(), metrics, preferred);
        }
        Ok(chosen)
    }

    /// Remembers by what the peers of a pin were chosen a moment ago.
    pub(super) fn remember_choice(&self, cid: &Cid) {
        let metrics = self.allocate_by.iter().map(|name| (name.clone(), self.monitor.latest_valid(name)));
        self.choices.remember(*cid, Time::now(), metrics.collect(), &[]);
    }

    /// Where the blocks of an add go: the allocation of a pin with these options, or every live peer.
    pub(super) async fn allocate_blocks(&self, options: &PinOptions) -> Result<Vec<PeerId>> {
        refuse_follower(&self.config)?;
        let mut pin = Pin::with_options(Cid::default(), options.clone());
        self.normalise(&mut pin);
        pin.options.check_factors().map_err(failed)?;
        pin.options.check_expiry().map_err(failed)?;
        self.own_metrics_at_hand().await;
        if pin.options.replication_factor_min < 0 {
            let mut live: Vec<PeerId> =
                self.monitor.latest_valid(PING).into_iter().filter_map(|metric| metric.peer).collect();
            if live.is_empty() {
                live.push(self.peer);
            }
            return Ok(live);
        }
        self.allocate(&pin.cid, &[], &pin.options, &[])
    }

    /// Waits, up to [`OWN_METRICS_TIMEOUT`], until this peer's first metrics are known. Without them an
    /// add right after the start would find no peer.
    async fn own_metrics_at_hand(&self) {
        let at_hand = || {
            std::iter::once(PING)
                .chain(self.allocate_by.iter().map(String::as_str))
                .all(|name| self.monitor.latest_of(name, &self.peer).is_some())
        };
        if at_hand() {
            return;
        }
        let wait = async {
            let mut changes = self.publisher.subscribe();
            while !at_hand() {
                if changes.changed().await.is_err() {
                    break;
                }
            }
        };
        // where they never come (a full disk has no freespace), the allocator's error names what is missing
        let _ = tokio::time::timeout(OWN_METRICS_TIMEOUT, wait).await;
    }

    /// Fills in this peer's factors; everywhere drops allocations.
    pub(super) fn normalise(&self, pin: &mut Pin) {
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

    /// Returns the inputs of the most recent allocation that this peer made for a CID.
    pub(super) fn last_choice(&self, cid: &Cid) -> Option<Choice> {
        self.choices.of(cid, self.peer)
    }
}

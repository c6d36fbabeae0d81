//! The metrics table: the latest sample of each metric of each peer, with size quotas.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cluster_types::{Metric, PeerId};

use super::window::{Window, is_discarded, is_expired};
use super::{MAX_UNTRUSTED_PEERS, PING, is_slow_ping};

/// Maximum number of stored metrics of trusted peers. 1000 peers with a dozen metrics each stay far
/// below it.
const N_WINDOWS_MAX: usize = 65_536;

/// Maximum bytes of stored metrics for one untrusted peer, and for all untrusted peers together.
const MAX_UNTRUSTED_PEER_BYTES: usize = 64 << 10;
const MAX_UNTRUSTED_BYTES: usize = 16 << 20;

/// Bytes charged for each metric in addition to its name and value. This limits an untrusted peer
/// to about 45 metrics.
const OVERHEAD_BYTES: usize = 1024;

/// Nanoseconds of silence after which an untrusted peer may be evicted to make space for another.
const EVICTABLE_AFTER: i64 = 120_000_000_000;

/// Maximum length of a metric's name, in bytes.
const MAX_NAME_BYTES: usize = 1024;

/// Maximum length of a metric's value, in bytes. The longest real value, `ping`, lists the daemon's
/// addresses.
const MAX_VALUE_BYTES: usize = 65_536;

/// Why a metric was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("metric without a peer")]
    NoPeer,
    #[error("metric name of {0} bytes is longer than {MAX_NAME_BYTES}")]
    Name(usize),
    #[error("metric value of {0} bytes is longer than {MAX_VALUE_BYTES}")]
    Value(usize),
    #[error("more than {N_WINDOWS_MAX} metrics are known; a new one is dropped")]
    Full,
    #[error(
        "an untrusted peer may keep {MAX_UNTRUSTED_PEER_BYTES} bytes of metrics; more are dropped"
    )]
    PeerQuota,
    #[error(
        "metrics of {MAX_UNTRUSTED_PEERS} untrusted peers, or {MAX_UNTRUSTED_BYTES} bytes of \
         them, are known; more are dropped"
    )]
    UntrustedQuota,
}

/// The metrics of all peers. Untrusted peers have separate quotas, so they cannot displace trusted
/// peers.
#[derive(Debug, Default)]
pub(super) struct Peers {
    by_name: BTreeMap<String, BTreeMap<PeerId, Window>>,
    /// Number of entries that count against the quota of trusted peers: one for each metric of each
    /// peer, and one for each metric name that a trusted peer introduced.
    n_trusted_entries: usize,
    untrusted: HashMap<PeerId, Usage>,
    untrusted_bytes: usize,
}

/// The bytes of stored metrics that count against one untrusted peer's quota.
#[derive(Debug, Default)]
struct Usage {
    bytes_by_name: HashMap<String, usize>,
    n_bytes: usize,
    heard_at: i64,
}

impl Peers {
    /// Stores a metric sample of a trusted peer. `is_received` is false if the sample was generated
    /// locally on the peer's behalf.
    pub(super) fn add(&mut self, metric: Metric, is_received: bool) -> Result<(), Rejection> {
        let peer = checked_sender(&metric)?;
        // If the peer was untrusted before, drop the metrics that were charged to its quota.
        self.forget_untrusted(&peer);

        if self.latest_of(&metric.name, &peer).is_none() {
            if self.n_trusted_entries >= N_WINDOWS_MAX {
                return Err(Rejection::Full);
            }
            // A new metric name also counts against the quota, because the name stays stored after
            // all peers that used it are removed.
            self.n_trusted_entries += 1 + usize::from(!self.by_name.contains_key(&metric.name));
        }

        self.insert(peer, metric, is_received);
        Ok(())
    }

    /// Returns whether a peer's latest sample is valid at `now`, and is not an empty placeholder.
    pub(super) fn has_valid_value(&self, name: &str, peer: &PeerId, now: i64) -> bool {
        let latest = self.latest_of(name, peer).map(Window::latest);
        latest.is_some_and(|metric| !metric.value.is_empty() && !is_discarded(metric, now))
    }

    /// Stores a sample of an untrusted peer if it fits into the quotas.
    pub(super) fn add_untrusted(
        &mut self,
        metric: Metric,
        is_received: bool,
    ) -> Result<(), Rejection> {
        let peer = checked_sender(&metric)?;
        let now = metric.received_at;
        let n_bytes = OVERHEAD_BYTES + metric.name.len() + metric.value.len();

        self.free_peer_quota(&peer, &metric, n_bytes)?;
        let (_, replaced) = self.usage_of(&peer, &metric.name);
        while !self.fits_untrusted_quota(&peer, n_bytes, replaced) {
            let silent = self
                .longest_silent(&peer, now)
                .ok_or(Rejection::UntrustedQuota)?;
            self.forget_untrusted(&silent);
        }

        let usage = self.untrusted.entry(peer).or_default();
        usage.bytes_by_name.insert(metric.name.clone(), n_bytes);
        usage.n_bytes = usage.n_bytes - replaced + n_bytes;
        usage.heard_at = now;
        self.untrusted_bytes = self.untrusted_bytes - replaced + n_bytes;

        self.insert(peer, metric, is_received);
        Ok(())
    }

    /// Fails unless a sample of `n_bytes` fits into the quota of its untrusted `peer`, if necessary
    /// after the peer's invalid and expired metrics are removed.
    fn free_peer_quota(
        &mut self,
        peer: &PeerId,
        metric: &Metric,
        n_bytes: usize,
    ) -> Result<(), Rejection> {
        // Membership depends on the ping metric, so a quarter of the peer's quota is reserved for
        // it.
        let n_quarters = if metric.name == PING { 4 } else { 3 };
        let max_bytes = MAX_UNTRUSTED_PEER_BYTES / 4 * n_quarters;
        let is_over_quota = |peers: &Self| {
            let (used, replaced) = peers.usage_of(peer, &metric.name);
            n_bytes > replaced && used - replaced + n_bytes > max_bytes
        };
        if !is_over_quota(self) {
            return Ok(());
        }

        self.remove_untrusted(peer, |window| {
            is_discarded(window.latest(), metric.received_at)
        });
        if is_over_quota(self) {
            return Err(Rejection::PeerQuota);
        }
        Ok(())
    }

    /// Whether the quota of all untrusted peers allows `peer` to store `n_bytes` in place of
    /// `replaced` bytes.
    fn fits_untrusted_quota(&self, peer: &PeerId, n_bytes: usize, replaced: usize) -> bool {
        let has_bytes = self.untrusted_bytes - replaced + n_bytes <= MAX_UNTRUSTED_BYTES;
        has_bytes && (self.untrusted.len() < MAX_UNTRUSTED_PEERS || self.is_untrusted(peer))
    }

    /// Returns the untrusted peer other than `spared` that has been silent for the longest time, if
    /// that is long enough to evict it.
    fn longest_silent(&self, spared: &PeerId, now: i64) -> Option<PeerId> {
        let others = self.untrusted.iter().filter(|(peer, _)| *peer != spared);
        let (heard_at, peer) = others.map(|(peer, usage)| (usage.heard_at, *peer)).min()?;
        (now.saturating_sub(heard_at) >= EVICTABLE_AFTER).then_some(peer)
    }

    /// Returns the bytes used by all metrics of an untrusted peer, and by its metric called `name`.
    fn usage_of(&self, peer: &PeerId, name: &str) -> (usize, usize) {
        let Some(usage) = self.untrusted.get(peer) else {
            return (0, 0);
        };
        (
            usage.n_bytes,
            usage.bytes_by_name.get(name).copied().unwrap_or(0),
        )
    }

    fn insert(&mut self, peer: PeerId, metric: Metric, is_received: bool) {
        let windows = self.by_name.entry(metric.name.clone()).or_default();
        match windows.get_mut(&peer) {
            Some(window) => window.add(metric, is_received),
            None => _ = windows.insert(peer, Window::new(metric, is_received)),
        }
    }

    /// Removes an untrusted peer's metrics for which `is_removed` returns true. Metric names that
    /// become unused are removed too.
    fn remove_untrusted(&mut self, peer: &PeerId, is_removed: impl Fn(&Window) -> bool) {
        let Some(usage) = self.untrusted.get_mut(peer) else {
            return;
        };

        usage.bytes_by_name.retain(|name, n_bytes| {
            if let Some(windows) = self.by_name.get_mut(name) {
                if windows.get(peer).is_some_and(|window| !is_removed(window)) {
                    return true;
                }
                windows.remove(peer);
                if windows.is_empty() {
                    self.by_name.remove(name);
                }
            }

            usage.n_bytes -= *n_bytes;
            self.untrusted_bytes -= *n_bytes;
            false
        });
    }

    fn forget_untrusted(&mut self, peer: &PeerId) {
        self.remove_untrusted(peer, |_| true);
        self.untrusted.remove(peer);
    }

    /// Whether a peer's metrics are charged to the quotas of untrusted peers.
    pub(super) fn is_untrusted(&self, peer: &PeerId) -> bool {
        self.untrusted.contains_key(peer)
    }

    /// Returns each peer's latest sample of a metric, sorted by peer id. Invalid and expired
    /// samples are left out.
    pub(super) fn latest_valid(&self, name: &str, now: i64) -> Vec<Metric> {
        let windows = self
            .by_name
            .get(name)
            .into_iter()
            .flat_map(BTreeMap::values);
        windows
            .map(Window::latest)
            .filter(|metric| !is_discarded(metric, now))
            .cloned()
            .collect()
    }

    /// Returns the stored state (latest sample and sample count) of a peer's metric, even if the
    /// metric has expired.
    pub(super) fn latest_of(&self, name: &str, peer: &PeerId) -> Option<&Window> {
        self.by_name.get(name)?.get(peer)
    }

    /// Returns the arrival time of each peer's latest sample of a metric, except slow pings.
    pub(super) fn last_received(&self, name: &str) -> Vec<(PeerId, i64)> {
        let windows = self.by_name.get(name).into_iter().flatten();
        windows
            .filter(|(_, window)| !is_slow_ping(window.latest()))
            .map(|(peer, window)| (*peer, window.latest().received_at))
            .collect()
    }

    /// Returns the peers whose last ping has not expired by their clock, or is younger than
    /// `lifetime` nanoseconds by the local one.
    pub(super) fn pinging(&self, now: i64, lifetime: i64) -> Vec<PeerId> {
        let is_recent = |ping: &Metric| {
            !is_expired(ping, now) || now.saturating_sub(ping.received_at) < lifetime
        };

        let windows = self.by_name.get(PING).into_iter().flatten();
        windows
            .filter(|(_, window)| is_recent(window.latest()))
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// Returns the samples that `peers` have sent and that have not expired, including withdrawals.
    pub(super) fn unexpired_of(&self, peers: &BTreeSet<PeerId>, now: i64) -> Vec<Metric> {
        self.windows()
            .filter(|(_, peer, window)| peers.contains(peer) && window.is_received())
            .map(|(_, _, window)| window.latest())
            .filter(|metric| !is_expired(metric, now))
            .cloned()
            .collect()
    }

    /// Returns whether a sample is the stored one, apart from the time of its arrival.
    pub(super) fn has_sample(&self, metric: &Metric) -> bool {
        let stored = metric
            .peer
            .and_then(|peer| self.latest_of(&metric.name, &peer));
        stored
            .map(Window::latest)
            .is_some_and(|stored| stored.expire == metric.expire && stored.value == metric.value)
    }

    /// Iterates over the stored state of every metric of every peer, ordered by metric name and
    /// then by peer.
    pub(super) fn windows(&self) -> impl Iterator<Item = (&str, &PeerId, &Window)> {
        self.by_name.iter().flat_map(|(name, peers)| {
            peers
                .iter()
                .map(move |(peer, window)| (name.as_str(), peer, window))
        })
    }

    /// Returns the names of all known metrics, sorted.
    pub(super) fn names(&self) -> Vec<String> {
        self.by_name.keys().cloned().collect()
    }

    /// Removes all samples of a peer. Metric names that a trusted peer has used stay listed.
    pub(super) fn forget(&mut self, peer: &PeerId) {
        self.forget_untrusted(peer);
        for windows in self.by_name.values_mut() {
            if windows.remove(peer).is_some() {
                self.n_trusted_entries -= 1;
            }
        }
    }
}

/// Checks the size limits of a metric's name and value, and returns the metric's peer.
fn checked_sender(metric: &Metric) -> Result<PeerId, Rejection> {
    if metric.name.len() > MAX_NAME_BYTES {
        return Err(Rejection::Name(metric.name.len()));
    }
    if metric.value.len() > MAX_VALUE_BYTES {
        return Err(Rejection::Value(metric.value.len()));
    }
    metric.peer.ok_or(Rejection::NoPeer)
}

//! The newest metrics of every peer, by name.

use std::collections::{BTreeMap, HashMap};

use cluster_compat::types::{Metric, PeerId};

use super::MAX_UNTRUSTED_PEERS;
use super::window::{Window, is_discarded};

/// Most pairs of name and trusted peer that are kept. A cluster of 1000 peers with a dozen metrics each stays far below.
const N_WINDOWS_MAX: usize = 65_536;

/// Bytes of metrics that are kept for one untrusted peer, and for all of them.
const MAX_UNTRUSTED_PEER_BYTES: usize = 64 << 10;
const MAX_UNTRUSTED_BYTES: usize = 16 << 20;

/// What a metric costs besides its name and value. It limits an untrusted peer to about 45 metrics.
const OVERHEAD_BYTES: usize = 1024;

/// Nanoseconds of silence after which an untrusted peer may be evicted to make space for another.
const EVICTABLE_AFTER: i64 = 120_000_000_000;

/// Longest name that is kept, in bytes.
const MAX_NAME_BYTES: usize = 1024;

/// Longest value that is kept, in bytes. The longest real one, `ping`, lists the daemon's addresses.
const MAX_VALUE_BYTES: usize = 65_536;

/// Why a metric was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("metric without a peer")]
    NoPeer,
    #[error("metric name of {0} bytes is longer than {MAX_NAME_BYTES}")]
    Name(usize),
    #[error("metric value of {0} bytes is longer than {MAX_VALUE_BYTES}")]
    Value(usize),
    #[error("more than {N_WINDOWS_MAX} metrics are known; a new one is dropped")]
    Full,
    #[error("an untrusted peer may keep {MAX_UNTRUSTED_PEER_BYTES} bytes of metrics; more are dropped")]
    PeerQuota,
    #[error(
        "metrics of {MAX_UNTRUSTED_PEERS} untrusted peers, or {MAX_UNTRUSTED_BYTES} bytes of them, are known; more are dropped"
    )]
    UntrustedQuota,
}

/// All windows. Untrusted peers have quotas of their own, so they take nothing from trusted ones.
#[derive(Debug, Default)]
pub(super) struct Peers {
    by_name: BTreeMap<String, BTreeMap<PeerId, Window>>,
    /// The windows of trusted peers, and the names that they have introduced.
    n_trusted_entries: usize,
    untrusted: HashMap<PeerId, Usage>,
    untrusted_bytes: usize,
}

/// What an untrusted peer has stored.
#[derive(Debug, Default)]
struct Usage {
    bytes_by_name: HashMap<String, usize>,
    n_bytes: usize,
    heard_at: i64,
}

impl Peers {
    /// Stores a sample of a trusted peer; `is_received` is false for one we made up for the peer.
    pub(super) fn add(&mut self, metric: Metric, is_received: bool) -> Result<(), Refusal> {
        let peer = checked_sender(&metric)?;
        // A peer that has become trusted starts again, outside the quotas.
        self.forget_untrusted(&peer);
        if self.latest_of(&metric.name, &peer).is_none() {
            if self.n_trusted_entries >= N_WINDOWS_MAX {
                return Err(Refusal::Full);
            }
            // A name outlives its peers, so it counts as much as a window.
            self.n_trusted_entries += 1 + usize::from(!self.by_name.contains_key(&metric.name));
        }
        self.insert(peer, metric, is_received);
        Ok(())
    }

    /// Stores a sample of an untrusted peer if it fits into the quotas.
    pub(super) fn add_untrusted(&mut self, metric: Metric, is_received: bool) -> Result<(), Refusal> {
        let (peer, now) = (checked_sender(&metric)?, metric.received_at);
        let n_bytes = OVERHEAD_BYTES + metric.name.len() + metric.value.len();
        // The ping makes a peer a member, so its other metrics leave a quarter of the quota for it.
        let max_bytes = MAX_UNTRUSTED_PEER_BYTES / 4 * if metric.name == super::PING { 4 } else { 3 };
        let is_over_quota = |peers: &Self| {
            let (used, replaced) = peers.usage_of(&peer, &metric.name);
            n_bytes > replaced && used - replaced + n_bytes > max_bytes
        };
        if is_over_quota(self) {
            self.remove_untrusted(&peer, |window| is_discarded(window.latest(), now));
            if is_over_quota(self) {
                return Err(Refusal::PeerQuota);
            }
        }
        let (_, replaced) = self.usage_of(&peer, &metric.name);
        while self.untrusted_bytes - replaced + n_bytes > MAX_UNTRUSTED_BYTES
            || self.untrusted.len() >= MAX_UNTRUSTED_PEERS && !self.untrusted.contains_key(&peer)
        {
            let others = self.untrusted.iter().filter(|(other, _)| **other != peer);
            match others.map(|(other, usage)| (usage.heard_at, *other)).min() {
                Some((at, silent)) if now.saturating_sub(at) >= EVICTABLE_AFTER => {
                    self.forget_untrusted(&silent)
                }
                _ => return Err(Refusal::UntrustedQuota),
            }
        }
        let usage = self.untrusted.entry(peer).or_default();
        usage.bytes_by_name.insert(metric.name.clone(), n_bytes);
        (usage.n_bytes, usage.heard_at) = (usage.n_bytes - replaced + n_bytes, now);
        self.untrusted_bytes = self.untrusted_bytes - replaced + n_bytes;
        self.insert(peer, metric, is_received);
        Ok(())
    }

    /// The bytes of all metrics of an untrusted peer, and of one of them.
    fn usage_of(&self, peer: &PeerId, name: &str) -> (usize, usize) {
        let Some(usage) = self.untrusted.get(peer) else { return (0, 0) };
        (usage.n_bytes, usage.bytes_by_name.get(name).copied().unwrap_or(0))
    }

    fn insert(&mut self, peer: PeerId, metric: Metric, is_received: bool) {
        let windows = self.by_name.entry(metric.name.clone()).or_default();
        match windows.get_mut(&peer) {
            Some(window) => window.add(metric, is_received),
            None => _ = windows.insert(peer, Window::new(metric, is_received)),
        }
    }

    /// Removes some windows of an untrusted peer, and the names that no other peer uses.
    fn remove_untrusted(&mut self, peer: &PeerId, is_removed: impl Fn(&Window) -> bool) {
        let Some(usage) = self.untrusted.get_mut(peer) else { return };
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

    /// Whether the metrics of a peer are stored as those of an untrusted one.
    pub(super) fn is_untrusted(&self, peer: &PeerId) -> bool {
        self.untrusted.contains_key(peer)
    }

    /// For each peer its newest sample, unless that one is invalid or expired; sorted by peer id.
    pub(super) fn latest_valid(&self, name: &str, now: i64) -> Vec<Metric> {
        let windows = self.by_name.get(name).into_iter().flat_map(BTreeMap::values);
        windows.map(Window::latest).filter(|metric| !is_discarded(metric, now)).cloned().collect()
    }

    /// The newest sample of a peer, expired or not.
    pub(super) fn latest_of(&self, name: &str, peer: &PeerId) -> Option<&Window> {
        self.by_name.get(name)?.get(peer)
    }

    /// When the newest sample of each peer came.
    pub(super) fn last_received(&self, name: &str) -> Vec<(PeerId, i64)> {
        let windows = self.by_name.get(name).into_iter().flatten();
        windows.map(|(peer, window)| (*peer, window.latest().received_at)).collect()
    }

    /// Every window, by name and then by peer.
    pub(super) fn windows(&self) -> impl Iterator<Item = (&str, &PeerId, &Window)> {
        self.by_name
            .iter()
            .flat_map(|(name, peers)| peers.iter().map(move |(peer, window)| (name.as_str(), peer, window)))
    }

    /// Every name ever seen.
    pub(super) fn names(&self) -> Vec<String> {
        self.by_name.keys().cloned().collect()
    }

    /// Forgets the samples of a peer. The names of a trusted one stay.
    pub(super) fn forget(&mut self, peer: &PeerId) {
        self.forget_untrusted(peer);
        for windows in self.by_name.values_mut() {
            if windows.remove(peer).is_some() {
                self.n_trusted_entries -= 1;
            }
        }
    }
}

/// The peer of a metric whose name and value are within the limits.
fn checked_sender(metric: &Metric) -> Result<PeerId, Refusal> {
    if metric.name.len() > MAX_NAME_BYTES {
        return Err(Refusal::Name(metric.name.len()));
    }
    if metric.value.len() > MAX_VALUE_BYTES {
        return Err(Refusal::Value(metric.value.len()));
    }
    metric.peer.ok_or(Refusal::NoPeer)
}

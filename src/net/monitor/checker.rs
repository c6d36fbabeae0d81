//! Detects expired metrics and decides when to raise an alert for them.

use std::collections::HashMap;

use cluster_types::go::time::Time;
use cluster_types::{Alert, PeerId};

use super::peers::Peers;
use super::window::{Window, is_expired};

/// Number of failed checks after which an expired metric raises another alert: 75 minutes with a
/// check every 15 s.
const N_FAILURES_UNTIL_AGAIN: u32 = 300;

/// Maximum number of alerts about untrusted peers in one check. The remaining alerts are deferred
/// to later checks.
const MAX_UNTRUSTED_ALERTS: usize = 32;

/// Counts, per peer and metric name, the failed checks since the last valid sample.
#[derive(Debug, Default)]
pub(super) struct Checker {
    failures: HashMap<(PeerId, String), u32>,
}

impl Checker {
    /// Resets the failure count after a valid sample, so that the next expiry raises an alert.
    pub(super) fn reset(&mut self, peer: &PeerId, name: &str) {
        if !self.failures.is_empty() {
            self.failures.remove(&(*peer, name.to_owned()));
        }
    }

    /// Forgets how many checks have found a peer's metrics expired.
    pub(super) fn forget(&mut self, peer: &PeerId) {
        self.failures.retain(|(failed, _), _| failed != peer);
    }

    /// Checks all metrics, those of trusted peers first. If `members` is given, other peers are
    /// skipped.
    ///
    /// `emit` returns false if it cannot accept an alert. The check then stops, and the next check
    /// retries the alert.
    pub(super) fn check(
        &mut self,
        peers: &Peers,
        members: Option<&[PeerId]>,
        now: Time,
        mut emit: impl FnMut(Alert) -> bool,
    ) {
        self.failures
            .retain(|(peer, name), _| peers.latest_of(name, peer).is_some());

        let mut n_untrusted = 0;
        let mut emit = |alert: Alert| {
            if alert
                .metric
                .peer
                .is_some_and(|peer| peers.is_untrusted(&peer))
            {
                n_untrusted += 1;
            }
            n_untrusted <= MAX_UNTRUSTED_ALERTS && emit(alert)
        };

        let windows_of = |untrusted| {
            peers
                .windows()
                .filter(move |(_, peer, _)| peers.is_untrusted(peer) == untrusted)
        };
        for (name, peer, window) in windows_of(false).chain(windows_of(true)) {
            if !is_expired(window.latest(), now.unix_nanos()) || !window.is_received() {
                continue;
            }

            // The failure count determines how soon an alert repeats. With a member list (Raft), an
            // expired metric adds one failure per stored sample. Otherwise it adds one per check,
            // or none if it is marked invalid. Go: `monitor/metrics/checker.go`, `CheckPeers` and
            // `CheckAll`.
            let n_failures = match members {
                Some(members) if members.contains(peer) => window.n_samples(),
                Some(_) => 0,
                None => u32::from(window.latest().valid),
            };
            for _ in 0..n_failures {
                if !self.fail(name, peer, window, now, &mut emit) {
                    return;
                }
            }
        }
    }

    /// Records that a check found a metric expired, and emits an alert the first time. Returns
    /// false if the alert could not be sent.
    fn fail(
        &mut self,
        name: &str,
        peer: &PeerId,
        window: &Window,
        now: Time,
        emit: &mut impl FnMut(Alert) -> bool,
    ) -> bool {
        let key = (*peer, name.to_owned());
        let failures = self.failures.get(&key).copied().unwrap_or(0) + 1;
        if failures == 1 {
            let alert = Alert {
                metric: window.latest().clone(),
                triggered_at: now,
            };
            if !emit(alert) {
                return false;
            }
        }

        if failures >= N_FAILURES_UNTIL_AGAIN {
            self.failures.remove(&key);
        } else {
            self.failures.insert(key, failures);
        }
        true
    }
}

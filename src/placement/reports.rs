//! Placement reports: each member publishes its drain and move progress as a metric, but only while
//! it has something to report.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::go::time::Time;
use cluster_types::{Cid, Drain, Metric, PeerId};
use net::monitor::Monitor;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use state::consensus::Consensus;
use tokio::time::Instant;

/// Name of the metric that carries placement reports.
const METRIC: &str = "drained";

/// Number of ping intervals for which a report is valid.
const PINGS_PER_TTL: u32 = 3;

/// Maximum number of drains in one report, which keeps the metric far below the monitor's size
/// limit.
const MAX_DRAINS: usize = 64;

/// A member's placement report, which is sent as the JSON value of the metric.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    /// The progress of the drains that the sender coordinates.
    pub(super) drains: Vec<Drain>,
    /// Number of moves that the sender has not finished.
    pub(super) moves: u64,
    /// A hash of the sender's drain and maintenance records. `None` for an untrusted sender.
    pub(super) digest: Option<String>,
    /// A hash of the sender's statements. `None` for an untrusted sender.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) statements: Option<String>,
    /// Whether the sender can take over moving the pins off a drained peer.
    pub(super) can_write: bool,
    /// Number of replicas that the sender retains although they are allocated to other peers.
    pub(super) retained: u64,
    /// The CID of one of those replicas, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) retained_cid: Option<String>,
    /// The drains of which the sender moves its share of the pins.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) shares: Vec<Share>,
    /// Whether the sender is working on its share of the repairs, so that no other peer should take
    /// it over.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) repairing: bool,
    /// The number of the sender's latest failure that needs a repair.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_failure: Option<u64>,
}

/// The state of one member's share of a drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Share {
    /// The id of the drained peer, as text.
    pub(super) id: String,
    /// Number of pins that could not be moved in the last attempt.
    pub(super) stuck: u64,
    /// Why one pin waits. If any is stuck, it is one of those.
    pub(super) reason: String,
}

impl Report {
    /// Strips an untrusted peer's report down to two claims: that the peer is being drained, and
    /// which unallocated replicas it keeps. The drain's destination is removed too, or an untrusted
    /// peer could direct its pins to any member and keep that member from being drained.
    fn about_itself(self, sender: PeerId) -> Self {
        let own = self.drains.into_iter().find(|drain| drain.id == sender);
        let drains = own
            .map(|drain| Drain { to: None, ..drain })
            .into_iter()
            .collect();

        Self {
            drains,
            retained: self.retained,
            retained_cid: self.retained_cid,
            ..Self::default()
        }
    }
}

/// This peer's report and those of the others. No lock is held across an await.
pub(super) struct Reports {
    peer: PeerId,
    ping_every: Duration,
    monitor: Monitor,
    published: Mutex<Option<(Report, Instant)>>,
    received: Mutex<BTreeMap<PeerId, Report>>,
}

impl Reports {
    pub(super) fn new(peer: PeerId, ping_every: Duration, monitor: Monitor) -> Self {
        Self {
            peer,
            ping_every,
            monitor,
            published: Mutex::default(),
            received: Mutex::default(),
        }
    }

    /// Publishes a report if it has changed or is due again. `None` withdraws the last one.
    pub(super) fn publish(&self, report: Option<Report>) {
        let mut published = self.published.lock();
        let Some(mut report) = report else {
            if published.take().is_some() {
                self.monitor.withdraw(METRIC, self.peer);
            }
            return;
        };

        report.drains.truncate(MAX_DRAINS);
        report.shares.truncate(MAX_DRAINS);
        let is_current = published
            .as_ref()
            .is_some_and(|(last, at)| *last == report && at.elapsed() < self.ping_every);
        if is_current {
            return;
        }

        let ttl = i64::try_from((self.ping_every * PINGS_PER_TTL).as_nanos()).unwrap_or(i64::MAX);
        self.monitor.publish(Metric {
            name: METRIC.into(),
            peer: Some(self.peer),
            value: cluster_types::go::json::to_string(&report),
            expire: Time::now().unix_nanos().saturating_add(ttl),
            valid: true,
            ..Metric::default()
        });
        *published = Some((report, Instant::now()));
    }

    /// Reads the latest reports from the monitor. An untrusted peer's report is accepted only for
    /// claims about itself.
    pub(super) fn read(&self, consensus: &dyn Consensus) {
        let mut received = BTreeMap::new();
        for metric in self.monitor.latest_valid(METRIC) {
            let Some(sender) = metric.peer.filter(|peer| *peer != self.peer) else {
                continue;
            };
            let Ok(mut report) = serde_json::from_str::<Report>(&metric.value) else {
                continue;
            };

            report.drains.truncate(MAX_DRAINS);
            for drain in &mut report.drains {
                drain.moved_by = sender;
            }
            if !consensus.is_trusted(&sender) {
                report = report.about_itself(sender);
            }
            received.insert(sender, report);
        }

        *self.received.lock() = received;
    }

    /// Returns the members whose reports satisfy a condition, sorted by id.
    pub(super) fn senders(&self, is_wanted: impl Fn(&Report) -> bool) -> Vec<PeerId> {
        self.received
            .lock()
            .iter()
            .filter(|(_, report)| is_wanted(report))
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// Returns whether a member's report shows that it has a ledger and applies the release rule.
    pub(super) fn has_ledger(&self, peer: &PeerId) -> bool {
        let received = self.received.lock();
        received
            .get(peer)
            .is_some_and(|report| report.statements.is_some())
    }

    /// Returns the other members' shares of the drain of `peer`.
    pub(super) fn shares(&self, peer: &PeerId) -> Vec<(PeerId, Share)> {
        let received = self.received.lock();
        let id = peer.to_string();
        let share = |report: &Report| report.shares.iter().find(|share| share.id == id).cloned();
        received
            .iter()
            .filter_map(|(sender, report)| Some((*sender, share(report)?)))
            .collect()
    }

    /// Returns the other members that announce failures, each with the number of its latest.
    pub(super) fn last_failures(&self) -> Vec<(PeerId, u64)> {
        let received = self.received.lock();
        received
            .iter()
            .filter_map(|(peer, report)| Some((*peer, report.last_failure?)))
            .collect()
    }

    /// Returns the number of moves that other members have not finished.
    pub(super) fn n_moves(&self) -> u64 {
        self.received
            .lock()
            .values()
            .fold(0, |sum, report| sum.saturating_add(report.moves))
    }

    /// Returns the number of replicas that another member still keeps although they are allocated
    /// to other peers.
    pub(super) fn n_retained(&self, peer: &PeerId) -> u64 {
        self.received
            .lock()
            .get(peer)
            .map_or(0, |report| report.retained)
    }

    /// Returns one of the replicas that [`Reports::n_retained`] counts, if the member has named
    /// one.
    pub(super) fn any_retained(&self, peer: &PeerId) -> Option<Cid> {
        self.received
            .lock()
            .get(peer)?
            .retained_cid
            .as_deref()?
            .parse()
            .ok()
    }

    /// Returns the progress of a drain, as reported by the member that moves its pins.
    pub(super) fn drain(&self, mover: &PeerId, peer: &PeerId) -> Option<Drain> {
        self.received
            .lock()
            .get(mover)?
            .drains
            .iter()
            .find(|drain| drain.id == *peer)
            .cloned()
    }

    /// Returns the drains that are known only from the reports of older builds or untrusted peers,
    /// and have no replicated drain record.
    pub(super) fn foreign_drains(&self) -> Vec<Drain> {
        let received = self.received.lock();
        let foreign = received.values().filter(|report| report.digest.is_none());
        foreign
            .flat_map(|report| report.drains.iter().cloned())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_peer_can_neither_drain_another_nor_name_a_successor() {
        let sender = PeerId::random();
        let trusted = PeerId::random();
        let drain = |id, to| format!(r#"{{"id":"{id}","to":"{to}","moved_by":"{sender}"}}"#);
        let text = format!(
            r#"{{"drains":[{},{}],"moves":1}}"#,
            drain(trusted, sender),
            drain(sender, trusted)
        );
        let report = serde_json::from_str::<Report>(&text)
            .unwrap()
            .about_itself(sender);
        let drains: Vec<_> = report
            .drains
            .iter()
            .map(|drain| (drain.id, drain.to))
            .collect();
        assert_eq!((drains, report.moves), (vec![(sender, None)], 0));
    }
}

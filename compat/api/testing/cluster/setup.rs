//! Methods with which tests seed a fake cluster, inject failures and inspect the result.

use std::sync::Arc;

use cluster_types::{
    Alert, Bandwidths, Cid, GlobalPinInfo, HealthSummary, Id, IpfsRepoStat, Metric, Orphan, Pin,
    PinAtRisk, PinMove, Summary, Why,
};

use super::FakeCluster;
use crate::{Error, TreeApi};

impl FakeCluster {
    /// Inserts a pin into the pinset without validating or normalising it.
    pub fn insert_pin(&self, pin: Pin) {
        self.lock().pins.insert(pin.cid, pin);
    }

    /// Adds an orphan, which is a CID that is pinned on an IPFS daemon but absent from the pinset.
    pub fn insert_orphan(&self, orphan: Orphan) {
        self.lock().orphans.push(orphan);
    }

    /// Makes all later status calls for the CID of `info` return `info`.
    pub fn insert_info(&self, info: GlobalPinInfo) {
        if let Some(cid) = info.cid {
            self.lock().status_overrides.insert(cid, info);
        }
    }

    /// Adds a cluster member, which is listed after the local peer.
    pub fn insert_member(&self, member: Id) {
        self.lock().members.push(member);
    }

    /// Sets the result of [`Files::tree`](crate::Files::tree). Until it is set, the routes of the
    /// tree fail as they do on a Go peer.
    pub fn set_tree(&self, tree: Arc<dyn TreeApi>) {
        self.lock().tree = Some(tree);
    }

    /// Sets the result of [`Operations::why`](crate::Operations::why) for the CID of `why`.
    pub fn insert_why(&self, why: Why) {
        self.lock().why_overrides.insert(why.cid, why);
    }

    /// Sets the result of [`Operations::summary`](crate::Operations::summary). Until a summary
    /// is set, that call fails as it does on a peer that does not support it.
    pub fn set_summary(&self, summary: Summary) {
        self.lock().summary = Some(summary);
    }

    /// Sets the result of [`Operations::diagnose`](crate::Operations::diagnose).
    /// Until it is set, that call fails as it does on a Go peer.
    pub fn set_health_summary(&self, health: HealthSummary) {
        self.lock().health = Some(health);
    }

    /// Sets the pin moves that [`Operations::rebalance`](crate::Operations::rebalance)
    /// returns.
    pub fn set_moves(&self, moves: Vec<PinMove>) {
        self.lock().moves = moves;
    }

    /// Sets the rows that [`Operations::safe_to_stop`](crate::Operations::safe_to_stop)
    /// returns.
    pub fn set_pins_at_risk(&self, pins: Vec<PinAtRisk>) {
        self.lock().pins_at_risk = pins;
    }

    /// Makes an IPFS path resolve to a CID.
    pub fn insert_path(&self, path: &str, cid: Cid) {
        self.lock().paths.insert(path.to_string(), cid);
    }

    /// Adds a metric to those that the cluster reports.
    pub fn insert_metric(&self, metric: Metric) {
        self.lock().metrics.push(metric);
    }

    /// Adds an alert to those that the cluster reports.
    pub fn insert_alert(&self, alert: Alert) {
        self.lock().alerts.push(alert);
    }

    /// Sets the result of [`ClusterApi::repo_stat`](crate::ClusterApi::repo_stat).
    pub fn set_repo_stat(&self, stat: IpfsRepoStat) {
        self.lock().repo_stat = stat;
    }

    /// Sets the result of [`ClusterApi::bandwidth`](crate::ClusterApi::bandwidth).
    pub fn set_bandwidth(&self, bandwidth: Bandwidths) {
        self.lock().bandwidth = bandwidth;
    }

    /// Makes every call of `method` fail. A streaming method fails before its first item.
    pub fn fail(&self, method: &str, error: Error) {
        self.lock().failures.insert(method.to_string(), error);
    }

    /// Makes the streams that `method` returns fail after their last item.
    pub fn fail_late(&self, method: &str, error: Error) {
        self.lock().late_failures.insert(method.to_string(), error);
    }

    /// Makes all write operations fail, as on a peer in follower mode.
    pub fn set_follower(&self) {
        for method in ["add", "peer_add", "pin", "pin_path", "unpin", "unpin_path"] {
            self.fail(method, Error::follower());
        }
    }

    /// Returns the names of the API methods called so far, in order.
    pub fn calls(&self) -> Vec<String> {
        self.lock().calls.clone()
    }

    /// Returns all pins in the pinset.
    pub fn pins(&self) -> Vec<Pin> {
        self.lock().pins.values().cloned().collect()
    }
}

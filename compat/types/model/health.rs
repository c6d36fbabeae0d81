//! The health of a cluster: its overall state and its problems (`GET /health/summary`).

use std::fmt;

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{Cid, PeerId, as_text};
use crate::go::time::Time;

/// Maximum number of example CIDs in a [`HealthProblem`].
pub const MAX_HEALTH_EXAMPLES: usize = 10;

/// The health of a cluster, as one peer sees it. The default has the state
/// [`HealthState::Unknown`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthSummary {
    /// The overall state.
    pub state: HealthState,
    /// The problems, most severe first.
    #[serde(deserialize_with = "or_default")]
    pub problems: Vec<HealthProblem>,
    /// The members, including those that are offline, sorted by name.
    #[serde(deserialize_with = "or_default")]
    pub peers: Vec<HealthPeer>,
    /// Number of pins in the pinset.
    pub pins: Option<u64>,
    /// Total size of the IPFS repositories whose size is known.
    pub used_bytes: Option<u64>,
    /// Total storage limit of the IPFS repositories whose size is known.
    pub total_bytes: Option<u64>,
    /// Whether every pin and every member was checked recently. If not, `notes` says what is
    /// missing.
    pub complete: bool,
    /// Sentences that say which counts are incomplete or old.
    #[serde(deserialize_with = "or_default")]
    pub notes: Vec<String>,
    /// Time at which the peer computed this summary.
    #[serde(deserialize_with = "or_default")]
    pub checked_at: Time,
}

impl HealthSummary {
    /// Returns the number of pins that the problems of one kind affect.
    pub fn n_pins_with(&self, kind: ProblemKind) -> u64 {
        let problems = self.problems.iter().filter(|problem| problem.kind == kind);
        problems
            .filter_map(|problem| problem.pins)
            .fold(0, u64::saturating_add)
    }
}

/// The overall state of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// Everything was checked, and no problem needs attention.
    Healthy,
    /// A problem needs attention, but no pin is known to be unavailable.
    Degraded,
    /// At least one pin has no replica on a working peer.
    DataUnavailable,
    /// No problem was found, but the check is incomplete.
    #[default]
    #[serde(other)]
    Unknown,
}

impl HealthState {
    /// All states.
    pub const ALL: [Self; 4] = [
        Self::Healthy,
        Self::Degraded,
        Self::DataUnavailable,
        Self::Unknown,
    ];

    /// Returns the state's name in JSON and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::DataUnavailable => "data_unavailable",
            Self::Unknown => "unknown",
        }
    }
}

/// Formats the state in words, such as `data unavailable`.
impl fmt::Display for HealthState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.as_str().replace('_', " "))
    }
}

/// One problem of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthProblem {
    /// The kind of problem.
    pub kind: ProblemKind,
    /// How urgent the problem is.
    pub severity: Severity,
    /// Complete sentences that state the problem and its cause.
    pub message: String,
    /// The peer that has the problem, if it concerns one peer.
    #[serde(skip_serializing_if = "Option::is_none", with = "as_text")]
    pub peer: Option<PeerId>,
    /// The name of `peer`, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_name: Option<String>,
    /// Number of affected pins. `None` if it is unknown or does not apply.
    pub pins: Option<u64>,
    /// Up to [`MAX_HEALTH_EXAMPLES`] of the affected pins.
    #[serde(with = "as_text")]
    pub examples: Vec<Cid>,
    /// The command to run next.
    pub command: String,
}

/// The kind of a [`HealthProblem`].
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// Pins have no replica on a working peer.
    PinsUnavailable,
    /// Pins are available, but lack replicas.
    PinsUnderReplicated,
    /// A peer has failed to pin or unpin content, and has not succeeded since.
    PinsFailing,
    /// The replicas of pins share a failure domain, although they could be spread.
    PinsInOneZone,
    /// A member has stopped sending pings.
    PeerOffline,
    /// A member's IPFS daemon does not respond.
    DaemonDown,
    /// A member's IPFS repository is full or nearly full, its database is full, or its block store
    /// has a fault.
    DiskFull,
    /// The Raft cluster has no leader.
    QuorumLost,
    /// Lost replicas are not being replaced.
    RepairPaused,
    /// A member's clock differs from that of the reporting peer.
    ClockSkew,
    /// Pins are moving off a drained peer.
    DrainRunning,
    /// Replicas are moving because of `rebalance` or `pin move`.
    RebalanceRunning,
    /// Pins have no replica yet, because their peers are still fetching the content. It is a
    /// warning if that has failed.
    PinsFetching,
    /// A problem that has no kind of its own, or a kind that only a newer peer knows.
    #[default]
    #[serde(other)]
    Other,
}

impl ProblemKind {
    /// All kinds that a peer reports.
    pub const ALL: [Self; 13] = [
        Self::PinsUnavailable,
        Self::PinsUnderReplicated,
        Self::PinsFailing,
        Self::PinsInOneZone,
        Self::PeerOffline,
        Self::DaemonDown,
        Self::DiskFull,
        Self::QuorumLost,
        Self::RepairPaused,
        Self::ClockSkew,
        Self::DrainRunning,
        Self::RebalanceRunning,
        Self::PinsFetching,
    ];

    /// Returns the kind's name in JSON and in metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::PinsUnavailable => "pins_unavailable",
            Self::PinsUnderReplicated => "pins_under_replicated",
            Self::PinsFailing => "pins_failing",
            Self::PinsInOneZone => "pins_in_one_zone",
            Self::PeerOffline => "peer_offline",
            Self::DaemonDown => "daemon_down",
            Self::DiskFull => "disk_full",
            Self::QuorumLost => "quorum_lost",
            Self::RepairPaused => "repair_paused",
            Self::ClockSkew => "clock_skew",
            Self::DrainRunning => "drain_running",
            Self::RebalanceRunning => "rebalance_running",
            Self::PinsFetching => "pins_fetching",

            Self::Other => "other",
        }
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The urgency of a [`HealthProblem`]. The most urgent sorts first.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Data cannot be read, or the pinset cannot be changed.
    Critical,
    /// The problem needs attention.
    #[default]
    Warning,
    /// The condition is expected, and the cluster still counts as healthy.
    Info,
}

impl Severity {
    /// Returns the severity's name in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Info => "info",
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The state of one member, as part of a [`HealthSummary`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthPeer {
    /// ID of the peer.
    #[serde(with = "as_text")]
    pub id: PeerId,
    /// Name of the peer. Empty if unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub name: String,
    /// Whether the peer sends pings.
    #[serde(default)]
    pub online: bool,
    /// Whether the peer's IPFS daemon responds. `None` if unknown.
    #[serde(default)]
    pub daemon_up: Option<bool>,
    /// Whether the peer is drained.
    #[serde(default)]
    pub drained: bool,
    /// The peer's program, version and commit. `None` for a Go peer, or one that has not responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// Number of pins that are allocated to the peer.
    #[serde(default)]
    pub pins: Option<u64>,
    /// Size of the peer's IPFS repository.
    #[serde(default)]
    pub used_bytes: Option<u64>,
    /// Storage limit of the peer's IPFS repository.
    #[serde(default)]
    pub total_bytes: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    #[test]
    fn summary_survives_a_round_trip() {
        let text = r#"{"state":"data_unavailable","problems":[{"kind":"pins_unavailable","severity":"critical","message":"m","pins":1,"examples":["QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq"],"command":"c"}],"peers":[{"id":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","name":"a","online":false,"daemon_up":null,"drained":false,"pins":1,"used_bytes":null,"total_bytes":null}],"pins":1,"used_bytes":null,"total_bytes":null,"complete":true,"notes":[],"checked_at":"2026-05-01T10:00:00Z"}"#;
        let summary: HealthSummary = serde_json::from_str(text).unwrap();
        assert_eq!(json::to_string(&summary), text);
        assert_eq!(summary.n_pins_with(ProblemKind::PinsUnavailable), 1);
    }

    #[test]
    fn missing_and_unknown_states_are_not_healthy() {
        for text in ["{}", r#"{"state":"excellent","problems":[{"kind":"new"}]}"#] {
            assert_eq!(
                serde_json::from_str::<HealthSummary>(text).unwrap().state,
                HealthState::Unknown
            );
        }
    }

    #[test]
    fn names_match_the_json_encoding() {
        for kind in ProblemKind::ALL {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.as_str());
        }
        for state in HealthState::ALL {
            assert_eq!(serde_json::to_value(state).unwrap(), state.as_str());
        }
    }
}

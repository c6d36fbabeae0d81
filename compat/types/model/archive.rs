//! What a cluster knows about its off-site archives (`GET /archive`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Cid, HealthSummary, as_text};
use crate::go::time::Time;

/// The facts about a cluster that `archive create` and `archive restore` need beside its pins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ArchiveState {
    /// The IDs of the latest runs that the cluster has made, or has restored completely.
    pub runs: BTreeSet<String>,
    /// When the last run that left nothing out was saved.
    pub archived_at: Option<Time>,
    /// When the state of the responding peer was created or last cleaned.
    pub state_created_at: Option<Time>,
    /// The earliest `state_created_at` among the responding peer and the members that it has
    /// reached.
    pub cluster_created_at: Option<Time>,
    /// The IDs of the trusted members, including those that are offline.
    pub members: Vec<String>,
    /// The pins whose content has never arrived on any peer.
    #[serde(with = "as_text")]
    pub never_stored: Vec<Cid>,
    /// What the cluster has beside its pins.
    pub settings: ClusterSettings,
}

/// The names of the things that an archive cannot restore. It has no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// Whether the cluster is private. `None` if neither its settings nor the listeners of the
    /// responding peer's daemon show that.
    pub private: Option<bool>,
    /// The names of the active API tokens.
    pub tokens: BTreeSet<String>,
    /// The host names that the gateways serve.
    pub host_names: BTreeSet<String>,
    /// The configuration keys that restrict access, each with the user, host or file that it names.
    pub access_rules: BTreeSet<String>,
    /// The IPNS keys of the daemons, and the published names that use them.
    pub ipns_keys: BTreeSet<String>,
    /// Whether the lists may lack entries, because a member has not responded or the caller lacks
    /// the scope `admin`.
    pub partial: bool,
}

impl ClusterSettings {
    /// Returns each list with its name in words.
    pub fn lists(&mut self) -> [(&'static str, &mut BTreeSet<String>); 4] {
        [
            ("IPNS keys", &mut self.ipns_keys),
            ("access rules", &mut self.access_rules),
            ("host names", &mut self.host_names),
            ("tokens", &mut self.tokens),
        ]
    }
}

/// A [`HealthSummary`] with the causes of its problems, and the time of the last good archive run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HealthReport {
    /// The state of the cluster and its problems.
    #[serde(flatten)]
    pub health: HealthSummary,
    /// The code of each problem, such as `link_broken`. It is empty if the peer is too old to tell.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub codes: Vec<String>,
    /// The problems, merged by their cause. It is empty unless the request asks for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headlines: Vec<super::Headline>,
    /// See [`ArchiveState::archived_at`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_at: Option<Time>,
}

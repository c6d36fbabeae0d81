//! Names this peer's lower cluster in its pings. Members that give the same name count as one
//! replica.
//!
//! A Rust proxy names its cluster. A Go proxy does not, so each peer above one pins a marker, and
//! the lowest member with a marker there names that cluster. If a cluster has both kinds of
//! proxies, the peers above the Rust ones find that marker too, and the others adopt their name.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_types::PeerId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use net::monitor::{Monitor, PING};
use parking_lot::Mutex;
use placement::Placement;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::debug;

use crate::handles::Handles;

/// Maximum number of markers that are looked up at a time.
const MAX_CONCURRENT_LOOKUPS: usize = 8;

/// The fields of a ping that describe its sender's lower cluster. Go peers ignore them.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Announcement {
    #[serde(rename = "lower_cluster", skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The owner of the lowest marker that the sender has found through a Go proxy.
    #[serde(rename = "lower_marker", skip_serializing_if = "Option::is_none")]
    marker: Option<String>,
    /// Another member's `marker` that the sender has found through a Rust proxy.
    #[serde(rename = "lower_alias", skip_serializing_if = "Option::is_none")]
    alias: Option<String>,
}

/// Identifies the cluster whose proxy is this peer's daemon.
pub(super) struct LowerCluster {
    peer: PeerId,
    ipfs: kubo::Client,
    monitor: Monitor,
    placement: Placement,
    /// Timeout for pinning a marker, and for finding one. Both delay a ping, which must not expire.
    step_timeout: Duration,
    /// The result of the last lookup. The lock is never held across an await.
    lowest_marker: Mutex<Option<PeerId>>,
}

impl LowerCluster {
    pub(super) fn new(handles: &Handles) -> Self {
        Self {
            peer: handles.peer,
            ipfs: handles.ipfs.clone(),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            step_timeout: handles.config.monitor_ping_interval.to_std() / 3,
            lowest_marker: Mutex::default(),
        }
    }

    /// Returns the fields for the next ping.
    pub(super) async fn to_announce(&self) -> Announcement {
        let name = self.ipfs.lower_cluster_id().as_ref().map(PeerId::to_string);
        let members = BTreeSet::from_iter(self.placement.membership().listed());
        if members.len() < 2 || !self.ipfs.is_cluster() {
            return Announcement {
                name,
                ..Announcement::default()
            };
        }

        let announced: Vec<Announcement> = members
            .iter()
            .filter_map(|peer| self.monitor.latest_of(PING, peer))
            .filter_map(|ping| serde_json::from_str(&ping.value).ok())
            .collect();
        if self.ipfs.is_go_cluster() {
            return self.above_go(members, announced).await;
        }

        let owners: BTreeSet<PeerId> = announced
            .into_iter()
            .filter_map(|other| other.marker?.parse().ok())
            .collect();
        Announcement {
            name,
            marker: None,
            alias: self.find_marker(owners).await,
        }
    }

    async fn above_go(
        &self,
        members: BTreeSet<PeerId>,
        announced: Vec<Announcement>,
    ) -> Announcement {
        let pinned = timeout(self.step_timeout, self.ipfs.ensure_marker(&self.peer)).await;
        if let Ok(Err(cause)) = pinned {
            debug!(target: "cluster", "the lower Go cluster refuses this peer's marker: {cause}");
        }

        let Some(marker) = self.find_marker(members).await else {
            return Announcement::default();
        };
        let adopted = announced
            .into_iter()
            .filter(|other| other.alias.as_ref() == Some(&marker))
            .find_map(|other| other.name);

        Announcement {
            name: adopted.or_else(|| Some(marker.clone())),
            marker: Some(marker),
            alias: None,
        }
    }

    /// Returns the lowest of `owners` that has a marker. The last result stands while the proxy
    /// does not respond.
    async fn find_marker(&self, owners: BTreeSet<PeerId>) -> Option<String> {
        if let Ok(Ok(lowest)) = timeout(self.step_timeout, self.look_up(owners)).await {
            *self.lowest_marker.lock() = lowest;
        }
        self.lowest_marker.lock().as_ref().map(PeerId::to_string)
    }

    async fn look_up(&self, owners: BTreeSet<PeerId>) -> Result<Option<PeerId>, kubo::Error> {
        let ask = |owner: PeerId| async move {
            let has_marker = self.ipfs.has_marker_of(&owner).await?;
            Ok::<_, kubo::Error>((owner, has_marker))
        };

        let mut lookups = stream::iter(owners)
            .map(ask)
            .buffered(MAX_CONCURRENT_LOOKUPS);
        while let Some((owner, has_marker)) = lookups.try_next().await? {
            if has_marker {
                return Ok(Some(owner));
            }
        }
        Ok(None)
    }
}

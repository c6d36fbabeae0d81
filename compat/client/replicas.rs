//! The [`RestClient`] methods that count the replicas of pins.

use cluster_types::{Cid, GlobalPinInfo, Pin, Purpose, ReplicaCount};
use futures::TryStreamExt as _;
use http::Method;

use super::{RestClient, Result};

impl RestClient {
    /// Counts the replicas of up to [`MAX_COUNTED_PINS`](cluster_types::MAX_COUNTED_PINS) pins
    /// (`GET /replicas`). CIDs that are not in the peer's pinset are left out. Returns `None` for a
    /// Go peer.
    pub async fn replica_counts(
        &self,
        cids: &[Cid],
        purpose: Purpose,
    ) -> Result<Option<Vec<ReplicaCount>>> {
        let cids: Vec<String> = cids.iter().map(ToString::to_string).collect();
        let verify = if purpose == Purpose::Release {
            "&verify=true"
        } else {
            ""
        };
        let target = format!("/replicas?cids={}{verify}", cids.join(","));

        match self.document(Method::GET, &target).await {
            Err(error) if matches!(error.code, 404 | 405) => Ok(None),
            counts => counts.map(Some),
        }
    }

    /// Like [`RestClient::replica_counts`], but the counts of a Go peer come from its statuses.
    pub async fn count_replicas(
        &self,
        pins: &[&Pin],
        purpose: Purpose,
    ) -> Result<Vec<ReplicaCount>> {
        let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();
        if let Some(counts) = self.replica_counts(&cids, purpose).await? {
            return Ok(counts);
        }

        let infos: Vec<GlobalPinInfo> = self.status_cids(&cids, false).try_collect().await?;
        let count = |info: &GlobalPinInfo| {
            let pin = pins.iter().find(|pin| Some(pin.cid) == info.cid)?;
            Some(ReplicaCount::of_statuses(pin, info))
        };
        Ok(infos.iter().filter_map(count).collect())
    }
}

//! What this peer and another one disagree on, found without reading all pins.

use std::collections::BTreeSet;

use cluster_compat::api::{Error, Items, Result};
use cluster_compat::types::{Cid, GlobalPinInfo, PeerId, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::rpc::Call;

use super::merge::Ended;
use super::{Cluster, failed};

/// Statuses of pins that are not where they should be, as far as a peer knows without its daemon.
const UNSETTLED: TrackerStatus = TrackerStatus(
    TrackerStatus::ERROR.0 | TrackerStatus::PINNING.0 | TrackerStatus::UNPINNING.0 | TrackerStatus::QUEUED.0,
);

/// CIDs whose status on the other peer is requested at a time.
const MAX_CONCURRENT: usize = 32;

impl Cluster {
    /// The pins with another status there than here, with both rows. Where the pinsets cannot be compared all pins are
    /// listed.
    pub(super) fn differing(&self, other: PeerId) -> Items<GlobalPinInfo> {
        let cluster = self.clone();
        let infos = async move {
            if !cluster.shown_members().await?.contains(&other) {
                return Err(Error::bad_request(format!("{other} is no member of the cluster")));
            }
            let Some(cids) = cluster.in_question(other).await? else {
                let (me, other) = (cluster.inner.peer.to_string(), other.to_string());
                let all = Self::status_all(&cluster, TrackerStatus::UNDEFINED, false);
                return Ok(all.try_filter(move |info| future::ready(!info.agree(&me, &other))).boxed());
            };
            let infos = stream::iter(cids).map(move |cid| {
                let cluster = cluster.clone();
                async move { cluster.if_differing(cid, other).await }
            });
            Ok::<_, Error>(infos.buffered(MAX_CONCURRENT).try_filter_map(future::ok).boxed())
        };
        stream::once(infos).try_flatten().boxed()
    }

    /// The CIDs on which the peers may disagree: what one of them has to do still, and where the pinsets differ.
    async fn in_question(&self, other: PeerId) -> Result<Option<BTreeSet<Cid>>> {
        let unreachable = |cause: &dyn std::fmt::Display| Error::internal(format!("{other}: {cause}"));
        let differing = self.inner.consensus.differing(other).await.map_err(|cause| unreachable(&cause))?;
        let Some(differing) = differing else { return Ok(None) };
        let mut cids: BTreeSet<Cid> = differing.into_iter().collect();
        let mut own = self.inner.tracker.status_all(UNSETTLED);
        while let Some(info) = own.next().await {
            cids.insert(info.map_err(failed)?.cid);
        }
        let mut theirs =
            self.rows_there(other, Call::StatusAll, vec![wire::status::encode_filter(UNSETTLED)]);
        while let Some(info) = theirs.next().await {
            match info {
                Ok(info) => _ = cids.insert(info.cid),
                Err(Ended::Refused) => return Err(unreachable(&"it does not answer this peer")),
                Err(Ended::Failed(cause)) => return Err(unreachable(&cause)),
            }
        }
        Ok(Some(cids))
    }

    async fn if_differing(&self, cid: Cid, other: PeerId) -> Result<Option<GlobalPinInfo>> {
        let (own, theirs) =
            tokio::join!(self.inner.tracker.status(&cid), self.row_there(other, Call::Status, &cid));
        let theirs = theirs.map_err(|ended| match ended {
            Ended::Refused => Error::internal(format!("{other} does not answer this peer")),
            Ended::Failed(cause) => Error::internal(format!("{other}: {cause}")),
        })?;
        let mut info = GlobalPinInfo::default();
        // the last one gives the pin's fields, and one of them may not know it
        let rows = if own.name.is_empty() { [own, theirs] } else { [theirs, own] };
        rows.into_iter().for_each(|row| info.add(row));
        Ok((!info.agree(&self.inner.peer.to_string(), &other.to_string())).then_some(info))
    }
}

//! Implements `ClusterApi` for a guest. The compiler asks for each new method here.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::acknowledgement::Notice;
use cluster_api::listing::{self, Confirmations, PinsetOutline};
use cluster_api::{
    Access, ClusterApi, DaemonResponse, Error, FetchLimits, FetchProgress, Files, Import, Items,
    MfsWrite, Operations, PinRequest, Requester, Result, Upload,
};
use cluster_http::admission::Admission;
use cluster_types::{
    About, Alert, Bandwidths, Cid, ConnectGraph, GlobalPinInfo, GlobalRepoGc, Id, ImportEvent,
    IpfsRepoStat, Metric, Page, Party, PeerId, Pin, PinOptions, PinQuery, PinTypes, Privacy,
    Purpose, ReplicaCount, Shortlist, TrackerStatus, Version, parse_cid,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use macros::outline_futures;
use peer::membership::PING;

use super::{Guest, refused, refused_items};

/// The multihash code of a CID that contains its block.
const IDENTITY_HASH: u64 = 0;

fn cids_in(text: &str) -> Vec<Cid> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_".contains(c));
    words.filter_map(|word| parse_cid(word).ok()).collect()
}

#[async_trait]
#[outline_futures]
impl ClusterApi for Guest {
    fn files(&self) -> Result<Arc<dyn Files>> {
        Ok(Arc::new(self.clone()))
    }

    fn operations(&self) -> Result<Arc<dyn Operations>> {
        refused()
    }

    fn access(&self) -> Result<Arc<dyn Access>> {
        refused()
    }

    fn acting_for(&self, _: Party) -> Option<Arc<dyn ClusterApi>> {
        None
    }

    fn reporting_to(self: Arc<Self>, notice: Notice) -> Arc<dyn ClusterApi> {
        let mut guest = Arc::unwrap_or_clone(self);
        guest.0.report_to(notice);
        Arc::new(guest)
    }

    /// The servers ask the handle of the whole cluster for this, and for the peer's trust.
    fn admission(&self) -> Option<Arc<Admission>> {
        None
    }

    fn is_untrusted(&self) -> bool {
        false
    }

    async fn admit_pins(&self, cids: &[Cid]) -> usize {
        self.0.admit_pins(cids).await
    }

    async fn version(&self) -> Result<Version> {
        self.0.version().await
    }

    async fn about(&self) -> Result<About> {
        self.0.about().await
    }

    fn privacy(&self) -> Privacy {
        self.0.privacy()
    }

    /// The pinning service reads the addresses of its delegates from the pings.
    async fn metrics(&self, name: &str) -> Result<Vec<Metric>> {
        if name == PING {
            self.0.metrics(name).await
        } else {
            refused()
        }
    }

    async fn resolve(&self, path: &str) -> Result<Cid> {
        // She can resolve paths in any DAG, and an error names the block at which the path ends.
        let resolved = self.0.resolve(path).await;
        let told = match &resolved {
            Ok(cid) => vec![*cid],
            Err(cause) => cids_in(&cause.message),
        };

        let given = cids_in(path);
        let is_content = |cid: &Cid| cid.hash().code() == IDENTITY_HASH && !given.contains(cid);
        if !told.iter().any(is_content) {
            return resolved;
        }

        Err(Error::forbidden(format!(
            "a token with the scope own cannot resolve {path:?}, because its CID contains its content"
        )))
    }

    async fn pin(&self, pin: Pin) -> Result<Pin> {
        self.check_update(&pin.options)?;
        self.own(self.pin_within_quota(pin).await)
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        self.pin(Pin::with_options(self.resolve(path).await?, options))
            .await
    }

    fn add(&self, import: Import, upload: Box<dyn Upload>) -> Items<ImportEvent> {
        self.0.add(import, upload)
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin> {
        // This fails for the pins of others as for absent ones. She only releases her own claim.
        let pin = self.allocation_for_write(cid).await?;
        if !self.dismiss_refusal(cid).await? {
            self.0.release_pin(cid, Requester::User).await?;
        }
        Ok(pin)
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin> {
        self.unpin(self.resolve(path).await?).await
    }

    async fn release_pin(&self, cid: Cid, _: Requester) -> Result<()> {
        self.unpin(cid).await.map(drop)
    }

    async fn release_pin_for(&self, cid: Cid, successor: Cid, _: Requester) -> Result<()> {
        self.allocation_for_write(cid).await?;
        if self.dismiss_refusal(cid).await? {
            return Ok(());
        }

        self.0
            .release_pin_for(cid, successor, Requester::User)
            .await
    }

    fn allocations(&self, types: PinTypes) -> Items<Pin> {
        self.pins_after(types, None)
    }

    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        let mut shortlist = Shortlist::new(&query).map_err(Error::bad_request)?;
        let (mut pins, mut n_wanted) = self.candidates(&query)?;
        while n_wanted > 0
            && let Some(pin) = pins.try_next().await?
        {
            if query.matches(&pin) {
                shortlist.push_matching(pin);
                n_wanted -= 1;
            }
        }
        Ok(shortlist.finish())
    }

    async fn pinset_outline(&self) -> Result<Option<PinsetOutline>> {
        let outline = self.0.pinset_outline().await?;
        Ok(outline.map(|all| PinsetOutline {
            n_pins: None,
            ..all
        }))
    }

    /// The exceptions are only looked up through this view, so no client sees those of others.
    async fn confirmations(&self) -> Result<Option<Confirmations>> {
        // The members confirm the root of a pending pin, and know nothing of a refused one.
        if self.0.peer.quotas.limit_of(&self.0.caller.party).is_some() {
            return Ok(None);
        }
        self.0.confirmations().await
    }

    async fn allocation(&self, cid: Cid) -> Result<Pin> {
        self.own_or_refused(&cid, self.0.allocation(cid).await)
    }

    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin> {
        self.own_or_refused(&cid, self.0.allocation_for_write(cid).await)
    }

    async fn submitted_allocation(&self, cid: Cid) -> Result<Pin> {
        self.own_or_refused(&cid, self.0.submitted_allocation(cid).await)
    }

    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.submitted_allocation(cid).await?;
        let info = self.0.status(cid, local).await?;
        self.view_status(info)?.ok_or_else(Error::not_found)
    }

    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        let infos = self.0.statuses(cids, local).await.into_iter();
        infos
            .map(|info| self.view_status(info?)?.ok_or_else(Error::not_found))
            .collect()
    }

    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo> {
        let this = self.clone();
        let infos = listing::in_batches(self.allocations(PinTypes::ALL))
            .and_then(move |pins| this.clone().listed(pins, local))
            .map_ok(|infos| stream::iter(infos).map(Ok))
            .try_flatten();
        listing::filter_statuses(Arc::new(self.clone()), infos.boxed(), filter)
    }

    async fn replica_counts(&self, cids: &[Cid], purpose: Purpose) -> Result<Vec<ReplicaCount>> {
        let mut own = HashMap::new();
        let mut own_cids = Vec::new();
        for cid in cids {
            if let Some(pin) = self.whole(cid)? {
                own.insert(*cid, pin);
                own_cids.push(*cid);
            }
        }

        let mut counts = self.0.replica_counts(&own_cids, purpose).await?;
        for pin in own.values() {
            self.correct_count(&mut counts, pin);
        }
        Ok(counts)
    }

    async fn listed_replica_count(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        // The replicas are those of the whole pin, but the minimum is the token's own.
        let whole = self.whole(&pin.cid).ok().flatten();
        let whole = whole.as_ref().unwrap_or(pin);
        let mut count = match self.refused_count(whole) {
            Some(count) => count,
            None => self.0.listed_replica_count(whole, info).await,
        };
        if let Ok(min @ 1..) = u64::try_from(pin.options.replication_factor_min) {
            count.minimum = min;
        }
        count
    }

    async fn id(&self) -> Result<Id> {
        refused()
    }

    fn peers(&self) -> Items<Id> {
        refused_items()
    }

    async fn peer_add(&self, _: PeerId) -> Result<Id> {
        refused()
    }

    async fn peer_rm(&self, _: PeerId) -> Result<()> {
        refused()
    }

    async fn recover(&self, _: Cid, _: bool) -> Result<GlobalPinInfo> {
        refused()
    }

    fn recover_all(&self, _: bool) -> Items<GlobalPinInfo> {
        refused_items()
    }

    async fn repo_gc(&self, _: bool) -> Result<GlobalRepoGc> {
        refused()
    }

    async fn repo_stat(&self) -> Result<IpfsRepoStat> {
        refused()
    }

    async fn connect_graph(&self) -> Result<ConnectGraph> {
        refused()
    }

    async fn alerts(&self) -> Result<Vec<Alert>> {
        refused()
    }

    async fn bandwidth(&self) -> Result<Bandwidths> {
        refused()
    }

    async fn metric_names(&self) -> Result<Vec<String>> {
        refused()
    }

    // Only the IPFS proxy needs the methods below, and it refuses guests.

    async fn merge_pin(&self, _: PinRequest) -> Result<Pin> {
        refused()
    }

    fn fetch_and_pin(&self, _: PinRequest, _: FetchLimits) -> Items<FetchProgress> {
        refused_items()
    }

    async fn release_pin_after(&self, _: Cid, _: Cid, _: Requester) -> Result<()> {
        refused()
    }

    fn cluster_id(&self) -> Option<PeerId> {
        None
    }

    async fn check_privacy(&self) -> Result<Option<PeerId>> {
        refused()
    }

    fn daemon_peers(&self) -> Vec<PeerId> {
        Vec::new()
    }

    async fn query_daemon(&self, _: PeerId, _: &str) -> Result<DaemonResponse> {
        refused()
    }

    fn on_read(&self) {}

    async fn on_mfs_write(&self, _: MfsWrite) {}

    async fn on_mfs_flush(&self) {}

    async fn on_mfs_link(&self, _: Cid) {}
}

//! Implements `ClusterApi` by delegating each request to a component.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::acknowledgement::Notice;
use cluster_api::listing::{Confirmations, PinsetOutline};
use cluster_api::{
    Access, ClusterApi, DaemonResponse, Error, Existing, FetchLimits, FetchProgress, Files, Import,
    Items, MfsWrite, Operations, PinRequest, Requester, Result, Upload,
};
use cluster_http::admission::Admission;
use cluster_types::{
    About, Alert, Bandwidths, Cid, ConnectGraph, GlobalPinInfo, GlobalRepoGc, Id, ImportEvent,
    IpfsRepoStat, Metric, Multiaddr, Page, Party, PeerId, Pin, PinOptions, PinQuery, PinTypes,
    Privacy, Purpose, ReplicaCount, TrackerStatus, Version,
};
use macros::outline_futures;
use peer::VERSION;
use peer::acknowledgement::Brought;
use peer::membership::removal::LastBlocks;
use peer::memory::charging_large_pins;
use peer::writes::fetch::Origin;
use peer::writes::{Change, Guests, Request, Source};
use state::consensus::operation;
use tracing::error;
use wire::daemon::FetchRequest;

use crate::Cluster;

/// Additional memory reserved per pin while the lost pins are listed.
const LISTED_PIN_BYTES: u64 = 4;

impl Cluster {
    /// Returns the party of a request. An upper cluster that has not identified itself is named
    /// after this peer.
    fn party_of(&self, requester: Requester) -> Party {
        match requester {
            Requester::UpperCluster if self.caller.party == Party::users() => {
                Party::upper_cluster(self.peer.id)
            }
            _ => self.caller.party.clone(),
        }
    }

    /// Applies a request, and returns when it may be acknowledged.
    pub(crate) async fn write(&self, request: Request) -> Result<Pin> {
        self.write_with(request, Brought::NewBlocks).await
    }

    async fn write_with(&self, request: Request, brought: Brought) -> Result<Pin> {
        let has_content = request.source == Source::LocalBlock;
        let writer = &self.peer.writer;
        let pin = operation(writer.apply(self.caller.sign(request))).await?;

        let notice = &self.caller.notice;
        let acknowledger = &writer.acknowledger;
        if has_content {
            acknowledger
                .wait_for_content(&pin, true, brought, notice)
                .await?;
        } else {
            acknowledger.wait_for_record(pin.cid, notice).await?;
        }
        Ok(pin)
    }

    pub(crate) async fn end_claims(
        &self,
        cid: Cid,
        requester: Requester,
        change: Change,
    ) -> Result<Pin> {
        let request = Request::new(cid, self.party_of(requester), change);
        self.view().end_claims(request).await
    }

    /// Builds a list response once the peer has the memory and the streams for it.
    pub(crate) fn list<T: Send + 'static>(
        &self,
        make: impl FnOnce(&Self) -> Items<T> + Send + 'static,
    ) -> Items<T> {
        let cluster = self.clone();
        self.peer.list(0, move || make(&cluster))
    }
}

#[async_trait]
#[outline_futures]
impl ClusterApi for Cluster {
    fn files(&self) -> Result<Arc<dyn Files>> {
        Ok(Arc::new(self.view()))
    }

    fn operations(&self) -> Result<Arc<dyn Operations>> {
        Ok(Arc::new(self.clone()))
    }

    fn access(&self) -> Result<Arc<dyn Access>> {
        Ok(Arc::new(self.clone()))
    }

    fn acting_for(&self, party: Party) -> Option<Arc<dyn ClusterApi>> {
        // Otherwise a token that may only add could take on the rights of another party.
        if self.caller.party.is_restricted() {
            return None;
        }

        let mut cluster = self.clone();
        cluster.caller.party = party;
        Some(Arc::new(cluster))
    }

    fn reporting_to(self: Arc<Self>, notice: Notice) -> Arc<dyn ClusterApi> {
        let mut cluster = Arc::unwrap_or_clone(self);
        cluster.report_to(notice);
        Arc::new(cluster)
    }

    async fn id(&self) -> Result<Id> {
        Ok(self.peer.directory.id().await)
    }

    async fn version(&self) -> Result<Version> {
        Ok(Version {
            version: VERSION.into(),
        })
    }

    async fn about(&self) -> Result<About> {
        let peer = &self.peer;
        Ok(About {
            peername: peer.config.peername.clone(),
            read_only: peer.config.follower_mode,
            gateways: peer
                .gateways
                .get()
                .into_iter()
                .flatten()
                .map(Multiaddr::to_string)
                .collect(),
        })
    }

    fn peers(&self) -> Items<Id> {
        self.peer.directory.peers()
    }

    async fn peer_add(&self, peer: PeerId) -> Result<Id> {
        self.peer.reader.read_barrier().await?;
        self.peer.directory.peer_add(peer).await
    }

    async fn peer_rm(&self, peer: PeerId) -> Result<()> {
        self.peer.reader.read_barrier().await?;
        operation(self.peer.removal.peer_rm(peer, LastBlocks::Keep)).await
    }

    fn cluster_id(&self) -> Option<PeerId> {
        self.peer.placement.cluster_id()
    }

    fn is_untrusted(&self) -> bool {
        self.peer
            .trust
            .get()
            .is_some_and(|trust| trust.is_untrusted())
    }

    fn privacy(&self) -> Privacy {
        self.peer.placement.privacy().of(&self.peer.id)
    }

    async fn pin(&self, pin: Pin) -> Result<Pin> {
        self.write(Request::claim(
            self.caller.party.clone(),
            pin,
            Existing::Replace,
        ))
        .await
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        self.pin(Pin::with_options(self.resolve(path).await?, options))
            .await
    }

    async fn merge_pin(&self, request: PinRequest) -> Result<Pin> {
        let source = if request.is_stored {
            Source::LocalBlock
        } else {
            Source::Network
        };
        let brought = if request.is_imported {
            Brought::AnyBlock
        } else {
            Brought::NewBlocks
        };

        let party = self.party_of(request.requester);
        let claim = Request::claim(party, request.pin, Existing::Merge);
        self.write_with(Request { source, ..claim }, brought).await
    }

    fn fetch_and_pin(&self, request: PinRequest, limits: FetchLimits) -> Items<FetchProgress> {
        let request = FetchRequest {
            pin: request.pin,
            party: self.party_of(request.requester),
            limits,
        };
        Arc::clone(&self.peer.fetcher).fetch_and_pin(request, Origin::Client(self.caller.clone()))
    }

    fn add(&self, import: Import, upload: Box<dyn Upload>) -> Items<ImportEvent> {
        let mut client = self.caller.client(import.existing, import.local);
        // An upload reads its notice, and must not warn because of an earlier write.
        if !self.has_own_notice {
            client.notice = Notice::default();
        }

        let uploads = &self.peer.uploads;
        uploads.add(import.params, import.options, client, upload)
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin> {
        self.end_claims(cid, Requester::User, Change::Remove(Guests::Spared))
            .await
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin> {
        self.unpin(self.resolve(path).await?).await
    }

    async fn release_pin(&self, cid: Cid, requester: Requester) -> Result<()> {
        self.end_claims(cid, requester, Change::Release)
            .await
            .map(drop)
    }

    async fn release_pin_for(&self, cid: Cid, successor: Cid, requester: Requester) -> Result<()> {
        self.end_claims(
            cid,
            requester,
            Change::Supersede {
                successor,
                keeps_claims: false,
            },
        )
        .await
        .map(drop)
    }

    async fn release_pin_after(
        &self,
        cid: Cid,
        successor: Cid,
        requester: Requester,
    ) -> Result<()> {
        self.end_claims(
            cid,
            requester,
            Change::Supersede {
                successor,
                keeps_claims: true,
            },
        )
        .await
        .map(drop)
    }

    async fn resolve(&self, path: &str) -> Result<Cid> {
        self.peer.ipfs.resolve(path).await.map_err(|cause| {
            error!(target: "cluster", routine = true, "could not resolve {path}: {cause}");
            Error::internal(cause)
        })
    }

    fn allocations(&self, types: PinTypes) -> Items<Pin> {
        self.peer.reader.allocations(types)
    }

    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        self.peer.file_info.find_pins(query.into()).await
    }

    async fn allocation(&self, cid: Cid) -> Result<Pin> {
        self.peer
            .reader
            .get_local(&cid)?
            .ok_or_else(Error::not_found)
    }

    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin> {
        self.peer
            .reader
            .get_fresh(&cid)
            .await?
            .ok_or_else(Error::not_found)
    }

    async fn submitted_allocation(&self, cid: Cid) -> Result<Pin> {
        self.peer
            .reader
            .get_submitted(&cid)
            .await?
            .ok_or_else(Error::not_found)
    }

    async fn pinset_outline(&self) -> Result<Option<PinsetOutline>> {
        let pinset = self.peer.consensus.pinset();
        let version = [
            self.peer.health.n_changes(),
            pinset.len().map_err(Error::internal)?,
        ];
        let n_pins = pinset.count_user_pins().await.map_err(Error::internal)?;
        Ok(Some(PinsetOutline { version, n_pins }))
    }

    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.peer.statuses.status(cid, local).await
    }

    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        self.peer.statuses.statuses(cids, local).await
    }

    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo> {
        // A search for lost pins buffers what the IPFS daemon lists until the scan of the pinset
        // reaches it.
        let mut n_bytes = 0;
        if !filter.matches(TrackerStatus::PINNED)
            && filter.matches(TrackerStatus::UNEXPECTEDLY_UNPINNED)
        {
            n_bytes = self.peer.consensus.pinset().len().unwrap_or(0) * LISTED_PIN_BYTES;
        }
        let statuses = Arc::clone(&self.peer.statuses);
        let infos = self
            .peer
            .list(n_bytes, move || statuses.status_all(filter, local));
        charging_large_pins(infos, GlobalPinInfo::excess_bytes)
    }

    async fn replica_counts(&self, cids: &[Cid], purpose: Purpose) -> Result<Vec<ReplicaCount>> {
        self.peer.writer.replicas.count_all(cids, purpose).await
    }

    async fn listed_replica_count(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        self.peer.writer.replicas.count_listed(pin, info).await
    }

    async fn confirmations(&self) -> Result<Option<Confirmations>> {
        self.peer.health.confirmations().await
    }

    async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.peer.statuses.recover(cid, local).await
    }

    fn recover_all(&self, local: bool) -> Items<GlobalPinInfo> {
        let infos = self.list(move |cluster| cluster.peer.statuses.recover_all(local));
        charging_large_pins(infos, GlobalPinInfo::excess_bytes)
    }

    async fn repo_gc(&self, local: bool) -> Result<GlobalRepoGc> {
        Ok(self.collect_garbage(local).await?.into())
    }

    async fn repo_stat(&self) -> Result<IpfsRepoStat> {
        self.peer.repos.repo_stat().await
    }

    async fn connect_graph(&self) -> Result<ConnectGraph> {
        self.peer.directory.connect_graph().await
    }

    async fn alerts(&self) -> Result<Vec<Alert>> {
        Ok(self.peer.alerts.alerts())
    }

    async fn bandwidth(&self) -> Result<Bandwidths> {
        Ok(self.peer.network.bandwidth())
    }

    async fn metrics(&self, name: &str) -> Result<Vec<Metric>> {
        Ok(self.peer.monitor.latest_valid(name))
    }

    async fn metric_names(&self) -> Result<Vec<String>> {
        Ok(self.peer.monitor.names())
    }

    fn admission(&self) -> Option<Arc<Admission>> {
        self.peer.admission.get().cloned()
    }

    async fn admit_pins(&self, cids: &[Cid]) -> usize {
        self.peer.reader.admit(cids).await
    }

    async fn check_privacy(&self) -> Result<Option<PeerId>> {
        self.peer.placement.check_upload().await?;
        if !self.peer.placement.privacy().is_cluster_private() {
            return Ok(None);
        }

        match self.peer.ipfs.id().await.ok().and_then(|daemon| daemon.id) {
            Some(id) => Ok(Some(id)),
            None => Err(Error::internal(
                "the cluster is private, and the IPFS daemon has not told its ID; try again later",
            )),
        }
    }

    fn daemon_peers(&self) -> Vec<PeerId> {
        self.peer.daemons.peers()
    }

    async fn query_daemon(&self, peer: PeerId, command: &str) -> Result<DaemonResponse> {
        if !self.peer.daemons.peers().contains(&peer) {
            return Err(Error::internal(format!("{peer} is offline or not trusted")));
        }
        self.peer.content.query_for_client(peer, command).await
    }

    fn on_read(&self) {
        self.peer.daemons.prepare_read();
    }

    async fn on_mfs_write(&self, write: MfsWrite) {
        self.layer.mfs.on_write(write).await;
    }

    async fn on_mfs_flush(&self) {
        self.layer.mfs.acknowledge_flush(&self.caller.notice).await;
    }

    async fn on_mfs_link(&self, cid: Cid) {
        self.layer.mfs.on_link(cid).await;
    }
}

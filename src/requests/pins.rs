//! Implements `ClusterApi` for [`Cluster`] by delegating each request to a component.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::listing::{Confirmations, PinsetOutline};
use cluster_api::{Existing, 
    ClusterApi, DaemonResponse, Error, EventFeed, FetchLimits, FetchProgress, Items, LocalBlocks,
    MfsWrite, PinRequest, Requester, Result, Session, Upload,
};
use cluster_http::admission::Admission;
use cluster_types::go::time::Duration;
use cluster_types::{
    About, Activity, AddParams, AddedOutput, Alert, AuditRow, Bandwidths, Cid, ConnectGraph,
    ContentEntry, ContentFormat, ContentPath, CreatedToken, Drain, Event, Fetching, GcReport,
    GlobalPinInfo, GlobalRepoGc, HealthSummary, Id, ImportEvent, ImportOptions, IpfsRepoStat,
    ListedToken, Maintenance, Metric, MissingPeer, MoveProgress, Multiaddr, Orphan, Page, Party,
    PeerId, Pin, PinAtRisk, PinEdit, PinMove, PinOptions, PinQuery, PinTypes, Purpose, RaftHealth,
    RemovedPin, ReplicaCount, RestoredPin, Revocation, Scope, Summary, Token, TokenRequest,
    TrackerStatus, Version, Why,
};
use futures::future::{self, BoxFuture};
use futures::{StreamExt as _, TryStreamExt as _};
use macros::outline_futures;
use state::consensus::operation;
use tracing::error;
use wire::daemon::FetchRequest;
use wire::moves::MovesRequest;
use wire::orphan::Wanted;

use super::acknowledgement::Brought;
use super::membership::removal::LastBlocks;
use super::memory::charging_large_pins;
use super::uploads::add::Client;
use super::writes::fetch::Origin;
use super::writes::{Change, Guests, Request, Source};
use super::{Cluster, LIST_BYTES, VERSION, internal_error, refuse_follower, with_memory};

/// Additional memory reserved per pin while the lost pins are listed.
const LISTED_PIN_BYTES: u64 = 4;

impl Cluster {
    /// Returns the party of a request. An upper cluster that has not identified itself is named
    /// after this peer.
    fn party_of(&self, requester: Requester) -> Party {
        match requester {
            Requester::UpperCluster if self.party == Party::users() => {
                Party::upper_cluster(self.peer())
            }
            _ => self.party.clone(),
        }
    }

    pub(super) fn author(&self) -> String {
        self.caller
            .as_ref()
            .map(|token| token.name.clone())
            .unwrap_or_default()
    }

    /// Applies a request, and returns when it may be acknowledged.
    pub(super) async fn write(&self, request: Request) -> Result<Pin> {
        self.write_with(request, Brought::NewBlocks).await
    }

    async fn write_with(&self, request: Request, brought: Brought) -> Result<Pin> {
        let has_content = request.source == Source::LocalBlock;
        let pin = self.apply(request).await?;

        let acknowledger = &self.inner.writer.acknowledger;
        if has_content {
            acknowledger.wait_for_content(&pin, true, brought).await?;
        } else {
            acknowledger.wait_for_record(pin.cid).await?;
        }
        Ok(pin)
    }

    async fn apply(&self, request: Request) -> Result<Pin> {
        operation(self.inner.writer.apply(Request {
            author: self.author(),
            may_remove: self.is_own_only,
            ..request
        }))
        .await
    }

    /// Applies a change that ends claims. MFS may link to their content, so its recent writes are
    /// replicated first.
    async fn end_claims(&self, cid: Cid, requester: Requester, change: Change) -> Result<Pin> {
        self.apply_removal(Request::new(cid, self.party_of(requester), change))
            .await
    }

    async fn apply_removal(&self, request: Request) -> Result<Pin> {
        let cid = request.cid;
        let has_successor = matches!(request.change, Change::Supersede { .. });
        Box::pin(self.inner.mfs.before_unpin()).await;

        let pin = self.apply(request).await?;

        self.inner.mfs.on_unpinned(&pin);
        if has_successor {
            self.inner.successors.on_replaced(cid);
        }

        self.inner.writer.acknowledger.wait_for_record(cid).await?;
        Ok(pin)
    }

    pub(super) fn client(&self, options: Existing, local: LocalBlocks) -> Client {
        Client {
            party: self.party.clone(),
            author: self.author(),
            is_own_only: self.is_own_only,
            options,
            local,
            draft: None,
        }
    }

    /// Builds a list response once [`LIST_BYTES`] of memory are available for it.
    pub(super) fn list<T: Send + 'static>(
        &self,
        make: impl FnOnce(&Self) -> Items<T> + Send + 'static,
    ) -> Items<T> {
        self.list_of_size(LIST_BYTES, make)
    }

    /// Builds a list response once `n_bytes` of memory and streams to the other members are
    /// available for it.
    fn list_of_size<T: Send + 'static>(
        &self,
        n_bytes: u64,
        make: impl FnOnce(&Self) -> Items<T> + Send + 'static,
    ) -> Items<T> {
        let cluster = self.clone();
        let transfers = Arc::clone(&self.inner.transfers);
        with_memory(&self.inner.list_memory, n_bytes, move || {
            transfers.list(move || make(&cluster))
        })
    }
}

#[async_trait]
#[outline_futures]
impl ClusterApi for Cluster {
    async fn id(&self) -> Result<Id> {
        Ok(self.inner.directory.id().await)
    }

    async fn version(&self) -> Result<Version> {
        Ok(Version {
            version: VERSION.into(),
        })
    }

    fn peers(&self) -> Items<Id> {
        self.inner.directory.peers()
    }

    async fn peer_add(&self, peer: PeerId) -> Result<Id> {
        self.inner.reader.read_barrier().await?;
        self.inner.directory.peer_add(peer).await
    }

    async fn peer_rm(&self, peer: PeerId) -> Result<()> {
        self.inner.reader.read_barrier().await?;
        operation(self.inner.removal.peer_rm(peer, LastBlocks::Keep)).await
    }

    async fn force_peer_rm(&self, peer: PeerId) -> Result<()> {
        self.inner.reader.read_barrier().await?;
        operation(self.inner.removal.peer_rm(peer, LastBlocks::GiveUp)).await
    }

    async fn pin(&self, pin: Pin) -> Result<Pin> {
        self.write(Request::claim(self.party.clone(), pin, Existing::Replace))
            .await
    }

    async fn pin_stored_block(&self, pin: Pin) -> Result<Pin> {
        self.write(Request {
            source: Source::LocalBlock,
            ..Request::claim(self.party.clone(), pin, Existing::Replace)
        })
        .await
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin> {
        self.end_claims(cid, Requester::User, Change::Remove(Guests::Spared))
            .await
    }

    async fn take_down(&self, cid: Cid) -> Result<Pin> {
        self.end_claims(cid, Requester::User, Change::Remove(Guests::Ended))
            .await
    }

    async fn remove_pin_name(&self, cid: Cid, name: &str) -> Result<Pin> {
        let files = &self.inner.files;
        let change = Change::RemoveName(name.to_owned());
        let mut request = Request::new(cid, self.party.clone(), change);
        // A guest's file names are in her claim.
        if self.is_own_only {
            return self.apply_removal(request).await;
        }

        request.known_file_names = files.records.names_of(cid).await?;
        let pin = self.apply_removal(request).await?;
        files.remove_file_name(&pin, name).await?;
        Ok(pin)
    }

    async fn end_claim(&self, cid: Cid, party: Party) -> Result<Pin> {
        self.end_claims(cid, Requester::User, Change::RemoveClaim(party))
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
        Arc::clone(&self.inner.fetcher).fetch_and_pin(request, Origin::Client(self.author()))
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

    fn acting_for(&self, party: Party) -> Option<Arc<dyn ClusterApi>> {
        if self.party.is_restricted() {
            return None;
        }
        Some(Arc::new(Self {
            party,
            ..self.clone()
        }))
    }

    fn removed_pins(&self, since: Option<Duration>) -> Items<RemovedPin> {
        let removed = self.list(move |cluster| cluster.inner.undo.list(cluster.log(), since));
        charging_large_pins(removed, |removed| removed.pin.excess_bytes())
    }

    async fn restore_pin(&self, cid: Cid) -> Result<RestoredPin> {
        self.inner.undo.restore(&self.restorer(), cid).await
    }

    fn restore_pins(&self, since: Duration) -> Items<RestoredPin> {
        self.inner.undo.restore_recent(self.restorer(), since)
    }

    fn usage(&self) -> Option<Arc<dyn cluster_api::UsageApi>> {
        Some(Arc::new(self.clone()))
    }

    async fn restore_archived(&self, mut pin: Pin, car: Option<Box<dyn Upload>>) -> Result<Pin> {
        refuse_follower(&self.inner.config)?;
        // Otherwise the pin could replace claims that this peer has not heard of.
        self.inner.sync.check(members::PinsetUse::Read)?;

        self.inner
            .names
            .directory
            .keep_surplus_version(&mut pin)
            .await?;
        let client = self.client(Existing::Keep, LocalBlocks::IfAllocated);
        self.inner.uploads.restore(pin, client, car).await
    }

    async fn report_lost_content(&self, cid: Cid) {
        self.inner.undo.report_losses(cid, vec![cid]).await;
    }

    fn archive(&self) -> Option<Arc<dyn cluster_api::ArchiveApi>> {
        Some(Arc::new(self.clone()))
    }

    async fn forget_pin(&self, cid: Cid) -> Result<()> {
        self.inner.undo.forget(cid).await
    }

    fn privacy(&self) -> cluster_types::Privacy {
        self.inner.placement.privacy().of(&self.inner.peer)
    }

    fn is_untrusted(&self) -> bool {
        self.inner
            .trust
            .get()
            .is_some_and(|trust| trust.is_untrusted())
    }

    async fn check_privacy(&self) -> Result<Option<PeerId>> {
        self.inner.placement.check_upload().await?;
        if !self.inner.placement.privacy().is_cluster_private() {
            return Ok(None);
        }

        match self.inner.ipfs.id().await.ok().and_then(|daemon| daemon.id) {
            Some(id) => Ok(Some(id)),
            None => Err(Error::internal(
                "the cluster is private, and the IPFS daemon has not told its ID; try again later",
            )),
        }
    }

    fn daemon_peers(&self) -> Vec<PeerId> {
        self.inner.daemons.peers()
    }

    async fn query_daemon(&self, peer: PeerId, command: &str) -> Result<DaemonResponse> {
        if !self.inner.daemons.peers().contains(&peer) {
            return Err(Error::internal(format!("{peer} is offline or not trusted")));
        }
        self.inner.content.query_for_client(peer, command).await
    }

    async fn content_stat(&self, path: &ContentPath) -> Result<ContentEntry> {
        self.inner.content.stat(self.reading(), path).await
    }

    async fn content_list(&self, path: &ContentPath) -> Result<Items<ContentEntry>> {
        self.content_list_from(path, 0).await
    }

    async fn content_list_from(
        &self,
        path: &ContentPath,
        offset: u64,
    ) -> Result<Items<ContentEntry>> {
        self.inner.content.list(self.reading(), path, offset).await
    }

    async fn content_zip(&self, entries: &[(Vec<u8>, ContentPath)]) -> Result<Items<bytes::Bytes>> {
        self.inner.content.zip(self.reading(), entries).await
    }

    async fn content_read(
        &self,
        path: &ContentPath,
        format: ContentFormat,
    ) -> Result<Items<bytes::Bytes>> {
        self.inner.content.read(self.reading(), path, format).await
    }

    async fn content_tree(&self, path: &ContentPath, from: &[u32]) -> Result<Items<bytes::Bytes>> {
        self.inner.content.tree(self.reading(), path, from).await
    }

    fn on_read(&self) {
        self.inner.daemons.prepare_read();
    }

    async fn on_mfs_write(&self, write: MfsWrite) {
        self.inner.mfs.on_write(write).await;
    }

    async fn on_mfs_flush(&self) {
        self.inner.mfs.acknowledge_flush().await;
    }

    async fn on_mfs_link(&self, cid: Cid) {
        self.inner.mfs.on_link(cid).await;
    }

    async fn restore_mfs(&self, peer: &str) -> Result<Pin> {
        refuse_follower(&self.inner.config)?;
        let root = self.inner.mfs.restore(peer).await?;
        self.inner.mfs.acknowledge_flush().await;
        Ok(root)
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        self.pin(Pin::with_options(self.resolve(path).await?, options))
            .await
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin> {
        self.unpin(self.resolve(path).await?).await
    }

    async fn resolve(&self, path: &str) -> Result<Cid> {
        self.inner.ipfs.resolve(path).await.map_err(|cause| {
            error!(target: "cluster", routine = true, "could not resolve {path}: {cause}");
            internal_error(cause)
        })
    }

    async fn resolve_afresh(&self, path: &str) -> Result<Cid> {
        let resolved = self.inner.ipfs.resolve_afresh(path).await;
        resolved.map_err(internal_error)
    }

    fn allocations(&self, types: PinTypes) -> Items<Pin> {
        self.inner.reader.allocations(types)
    }

    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        self.inner.files.find_pins(query.into()).await
    }

    fn file_info(&self) -> Option<Arc<dyn cluster_api::FileInfoApi>> {
        Some(self.inner.files.clone())
    }

    async fn allocation(&self, cid: Cid) -> Result<Pin> {
        self.inner
            .reader
            .get_local(&cid)?
            .ok_or_else(Error::not_found)
    }

    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin> {
        self.inner
            .reader
            .get_fresh(&cid)
            .await?
            .ok_or_else(Error::not_found)
    }

    async fn submitted_allocation(&self, cid: Cid) -> Result<Pin> {
        self.inner
            .reader
            .get_submitted(&cid)
            .await?
            .ok_or_else(Error::not_found)
    }

    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.inner.statuses.status(cid, local).await
    }

    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        self.inner.statuses.statuses(cids, local).await
    }

    async fn replica_counts(&self, cids: &[Cid], purpose: Purpose) -> Result<Vec<ReplicaCount>> {
        self.inner.writer.replicas.count_all(cids, purpose).await
    }

    async fn listed_replica_count(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        self.inner.writer.replicas.count_listed(pin, info).await
    }

    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo> {
        // A search for lost pins buffers what the IPFS daemon lists until the scan of the pinset
        // reaches it.
        let mut n_bytes = LIST_BYTES;
        if !filter.matches(TrackerStatus::PINNED)
            && filter.matches(TrackerStatus::UNEXPECTEDLY_UNPINNED)
        {
            n_bytes += self.inner.consensus.pinset().len().unwrap_or(0) * LISTED_PIN_BYTES;
        }
        let infos = self.list_of_size(n_bytes, move |cluster| {
            cluster.inner.statuses.status_all(filter, local)
        });
        charging_large_pins(infos, GlobalPinInfo::excess_bytes)
    }

    async fn pinset_outline(&self) -> Result<Option<PinsetOutline>> {
        let pinset = self.inner.consensus.pinset();
        let version = [
            self.inner.health.n_changes(),
            pinset.len().map_err(internal_error)?,
        ];
        let n_pins = pinset.count_user_pins().await.map_err(internal_error)?;
        Ok(Some(PinsetOutline { version, n_pins }))
    }

    async fn confirmations(&self) -> Result<Option<Confirmations>> {
        self.inner.health.confirmations().await
    }

    fn differing(&self, peer: PeerId) -> Items<GlobalPinInfo> {
        let infos = self.list(move |cluster| cluster.inner.statuses.differing(peer));
        charging_large_pins(infos, GlobalPinInfo::excess_bytes)
    }

    async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.inner.statuses.recover(cid, local).await
    }

    fn recover_all(&self, local: bool) -> Items<GlobalPinInfo> {
        let infos = self.list(move |cluster| cluster.inner.statuses.recover_all(local));
        charging_large_pins(infos, GlobalPinInfo::excess_bytes)
    }

    async fn repo_gc(&self, local: bool) -> Result<GlobalRepoGc> {
        Ok(self.collect_garbage(local).await?.into())
    }

    async fn collect_garbage(&self, local: bool) -> Result<GcReport> {
        self.inner.mfs.flush().await;
        self.inner.repos.repo_gc(local).await
    }

    async fn repo_stat(&self) -> Result<IpfsRepoStat> {
        self.inner.repos.repo_stat().await
    }

    async fn connect_graph(&self) -> Result<ConnectGraph> {
        self.inner.directory.connect_graph().await
    }

    async fn alerts(&self) -> Result<Vec<Alert>> {
        Ok(self.inner.alerts.alerts())
    }

    async fn bandwidth(&self) -> Result<Bandwidths> {
        Ok(self.inner.network.bandwidth())
    }

    async fn metrics(&self, name: &str) -> Result<Vec<Metric>> {
        Ok(self.inner.monitor.latest_valid(name))
    }

    async fn metric_names(&self) -> Result<Vec<String>> {
        Ok(self.inner.monitor.names())
    }

    async fn check_ready(&self) -> Result<()> {
        self.inner.readiness.probe().await.map_err(Error::internal)
    }

    async fn assume_synced(&self) -> Result<()> {
        self.inner.sync.assume_synced().await
    }

    async fn raft_health(&self) -> Result<RaftHealth> {
        let mut health = self
            .inner
            .consensus
            .health(true)
            .await
            .ok_or_else(Error::not_raft)?;

        for member in &mut health.members {
            member.peername = if member.peer == self.peer() {
                self.inner.config.peername.clone()
            } else {
                self.inner.members.last_ping(&member.peer).peer_name
            };
        }
        Ok(health)
    }

    async fn why(&self, cid: Cid) -> Result<Why> {
        self.inner.diagnostics.why(cid).await
    }

    async fn fetching(&self, cid: Cid) -> Result<Vec<Fetching>> {
        self.inner.diagnostics.fetching(cid).await
    }

    async fn missing_peers(&self) -> Result<Vec<MissingPeer>> {
        Ok(self.inner.placement.membership().missing_peers())
    }

    async fn omitted_members(&self) -> Vec<String> {
        self.inner.members.absent_names().await
    }

    async fn pinset_state(&self) -> cluster_types::PinsetState {
        self.inner.sync.state().await
    }

    async fn summary(&self) -> Result<Summary> {
        self.inner.diagnostics.summary().await
    }

    async fn health_summary(&self) -> Result<HealthSummary> {
        Ok(self.inner.health.diagnose().await?.health)
    }

    async fn diagnose(&self) -> Result<cluster_types::HealthReport> {
        self.inner.health.diagnose().await
    }

    async fn edit(&self, cid: Cid, edit: PinEdit) -> Result<Pin> {
        self.write(Request::new(cid, self.party.clone(), Change::Edit(edit)))
            .await
    }

    fn activity(&self, peer: String) -> Items<Activity> {
        self.inner.diagnostics.activity(peer)
    }

    fn orphans(&self, local: bool) -> Items<Orphan> {
        if self.inner.config.follower_mode && self.caller.is_some() {
            let refusal = Error::forbidden(
                "the daemon of a follower has pins of its owner, which a token may not list",
            );
            return futures::stream::iter([Err(refusal)]).boxed();
        }

        self.list(move |cluster| {
            cluster
                .inner
                .orphans
                .orphans_of_members(Wanted::default(), local)
        })
    }

    fn remove_orphans(&self, cid: Option<Cid>, local: bool) -> Items<Orphan> {
        self.inner
            .orphans
            .orphans_of_members(Wanted { removes: true, cid }, local)
    }

    fn audit(&self, includes_healthy: bool) -> Items<AuditRow> {
        self.list(move |cluster| cluster.inner.auditor.audit(includes_healthy))
    }

    async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        refuse_follower(&self.inner.config)?;
        self.refuse_ignored_directive(peer).await?;
        self.inner.placement.peers().drain(peer, to).await
    }

    async fn admit_peer(&self, peer: &str) -> Result<()> {
        refuse_follower(&self.inner.config)?;
        self.membership().admit(peer).await
    }

    async fn undrain(&self, peer: &str) -> Result<()> {
        refuse_follower(&self.inner.config)?;
        self.inner.placement.peers().undrain(peer).await
    }

    async fn drains(&self) -> Result<Vec<Drain>> {
        Ok(self.inner.placement.peers().drains())
    }

    async fn move_pin(&self, cid: Cid, to: &str, from: Option<&str>) -> Result<PinMove> {
        refuse_follower(&self.inner.config)?;
        let pin = self.inner.reader.get_existing(&cid).await?;
        self.inner.placement.moves().move_pin(pin, to, from).await
    }

    fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove> {
        let cluster = self.clone();
        let moves = async move {
            refuse_follower(&cluster.inner.config)?;
            if !is_dry_run {
                cluster.inner.reader.read_barrier().await?;
            }

            let moves = cluster.inner.placement.moves();
            Ok::<_, Error>(moves.rebalance(is_dry_run, max_bytes))
        };
        futures::stream::once(moves).try_flatten().boxed()
    }

    async fn moves(&self) -> Result<Vec<MoveProgress>> {
        self.inner
            .placement
            .moves()
            .all_moves(MovesRequest::default())
            .await
    }

    async fn cancel_moves(&self, cid: Option<Cid>) -> Result<Vec<MoveProgress>> {
        refuse_follower(&self.inner.config)?;

        let mut members = self
            .inner
            .placement
            .moves()
            .all_moves(MovesRequest { cancels: true, cid })
            .await?;
        members.retain(|member| member.cancelled > 0);

        match cid {
            Some(cid) if members.is_empty() => Err(Error::absent(format!("{cid} is not being moved"))),
            _ => Ok(members),
        }
    }

    async fn set_maintenance(&self, peer: &str, is_on: bool) -> Result<Maintenance> {
        refuse_follower(&self.inner.config)?;
        if is_on {
            self.refuse_ignored_directive(peer).await?;
        }
        self.inner
            .placement
            .peers()
            .set_maintenance(peer, is_on)
            .await
    }

    async fn maintenance(&self) -> Result<Vec<Maintenance>> {
        Ok(self.inner.placement.peers().maintenance())
    }

    fn safe_to_stop(&self, peer: String) -> Items<PinAtRisk> {
        self.list(move |cluster| {
            let in_pinset = cluster.inner.auditor.safe_to_stop(peer.clone());
            in_pinset.chain(cluster.adopted_pins_at_risk(peer)).boxed()
        })
    }

    fn last_replicas(&self, peer: String) -> Items<PinAtRisk> {
        self.list(move |cluster| cluster.inner.removal.last_replicas(peer))
    }

    fn cluster_id(&self) -> Option<PeerId> {
        self.inner.placement.cluster_id()
    }

    fn backup(&self) -> Items<cluster_types::backup::Line> {
        self.inner.backups.backup()
    }

    async fn events(&self, after: Option<u64>) -> Result<EventFeed> {
        Ok(self.inner.feed.follow(after).await)
    }

    async fn create_token(&self, request: TokenRequest) -> Result<CreatedToken> {
        self.create_token_as(request, "").await
    }

    async fn create_token_as(&self, request: TokenRequest, creator: &str) -> Result<CreatedToken> {
        refuse_follower(&self.inner.config)?;
        self.token_registry()?.create(request, creator).await
    }

    async fn create_own_token(&self, request: TokenRequest, creator: &str) -> Result<CreatedToken> {
        refuse_follower(&self.inner.config)?;
        self.token_registry()?.create_own(request, creator).await
    }

    async fn tokens(&self) -> Result<Vec<Token>> {
        Ok(self
            .token_registry()?
            .list()
            .into_iter()
            .map(|token| token.details)
            .collect())
    }

    async fn listed_tokens(&self) -> Result<Vec<ListedToken>> {
        let mut tokens = self.token_registry()?.list();
        self.inner.links.mark_ended(&mut tokens).await?;
        Ok(tokens)
    }

    async fn revoke_token(&self, name_or_id: &str) -> Result<Revocation> {
        refuse_follower(&self.inner.config)?;
        self.token_registry()?.revoke(name_or_id).await
    }

    async fn authenticate(&self, secret: &str) -> Result<Session> {
        let mut token = self.token_registry()?.verify(secret).await?;
        if self.inner.config.follower_mode {
            // A follower peer is run by a volunteer, so tokens issued by the cluster's operators
            // grant only read access to its API.
            token.scope = Scope::Read;
        }

        let cluster = Self {
            inner: Arc::clone(&self.inner),
            caller: Some(Arc::new(token.clone())),
            party: Party::of_token(&token),
            publishable: crate::tokens::publishable_names(secret),
            is_own_only: false,
            link: None,
        };

        let api: Arc<dyn ClusterApi> = if crate::tokens::is_own_only(secret) {
            cluster.limited_to_own_pins(Party::of_token(&token))
        } else {
            Arc::new(cluster)
        };
        Ok(Session { token, api })
    }

    fn names(&self) -> Result<Arc<dyn cluster_api::NameApi>> {
        Ok(Arc::new(self.clone()))
    }

    fn links(&self) -> Option<Arc<dyn cluster_api::LinkApi>> {
        Some(Arc::new(self.clone()))
    }

    fn publishable_names(&self) -> &[String] {
        &self.publishable
    }

    fn session_ended(&self) -> BoxFuture<'static, String> {
        match (&self.caller, self.token_registry()) {
            (None, _) => Box::pin(future::pending()),
            (Some(token), Ok(tokens)) => Box::pin(tokens.clone().ended(token.id.clone())),
            (Some(_), Err(cause)) => Box::pin(future::ready(cause.message)),
        }
    }

    fn record_write(&self, request: &str) {
        if let Some(token) = &self.caller {
            self.inner.feed.record(Event::write(&token.name, request));
        }
    }

    async fn admit_pins(&self, cids: &[Cid]) -> usize {
        self.inner.reader.admit(cids).await
    }

    fn admission(&self) -> Option<Arc<Admission>> {
        self.inner.admission.get().cloned()
    }

    async fn about(&self) -> Result<About> {
        let inner = &self.inner;
        Ok(About {
            peername: inner.config.peername.clone(),
            read_only: inner.config.follower_mode,
            gateways: inner
                .gateways
                .get()
                .into_iter()
                .flatten()
                .map(Multiaddr::to_string)
                .collect(),
        })
    }

    fn add(&self, params: AddParams, upload: Box<dyn Upload>) -> Items<AddedOutput> {
        self.import(params, ImportOptions::default(), upload)
            .map_ok(|event| event.output)
            .boxed()
    }

    fn import(
        &self,
        params: AddParams,
        options: ImportOptions,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        self.inner.uploads.add(
            params,
            options,
            self.client(Existing::Replace, LocalBlocks::IfAllocated),
            upload,
        )
    }

    fn merge_import(
        &self,
        params: AddParams,
        options: ImportOptions,
        local: LocalBlocks,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        self.inner
            .uploads
            .add(params, options, self.client(Existing::Merge, local), upload)
    }

    fn import_keeping_options(
        &self,
        params: AddParams,
        options: ImportOptions,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        self.inner.uploads.add(
            params,
            options,
            self.client(Existing::Keep, LocalBlocks::IfAllocated),
            upload,
        )
    }
}

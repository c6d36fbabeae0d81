//! Implements `Operations` by delegating each request to a component.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::{
    ClusterApi as _, Error, EventFeed, Existing, Items, LocalBlocks, Operations, Requester, Result,
    Upload,
};
use cluster_types::go::time::Time;
use cluster_types::{
    Activity, ArchiveState, AuditRow, Capacity, Cid, Drain, FetchPercentage, Fetching, FilePin,
    GcReport, GlobalPinInfo, HealthReport, Maintenance, MissingPeer, MoveProgress, Orphan, Party,
    PeerId, Pin, PinAtRisk, PinEdit, PinMove, PinsetState, RaftHealth, Scope, Summary, Why,
};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use macros::outline_futures;
use peer::membership::removal::LastBlocks;
use peer::memory::charging_large_pins;
use peer::refuse_follower;
use peer::writes::{Change, Guests, Request};
use state::consensus::operation;
use wire::moves::MovesRequest;
use wire::orphan::Wanted;

use crate::Cluster;

impl Cluster {
    /// Fails if a drain or a maintenance of `peer` would have no effect, because nobody trusts this
    /// peer. The members still believe what it says about itself.
    async fn refuse_ignored_directive(&self, peer: &str) -> Result<()> {
        let own = self.peer.id;
        let membership = self.peer.placement.membership();
        if !self.is_untrusted() || membership.member_named(peer).await? == own {
            return Ok(());
        }

        Err(Error::forbidden(format!(
            "no connected member trusts this peer, so they ignore its changes; use a trusted \
             peer, or add {own} to their consensus.crdt.trusted_peers"
        )))
    }

    /// Lists the pins outside the pinset that a member has adopted. An unknown member has none.
    fn adopted_pins_at_risk(&self, peer: String) -> Items<PinAtRisk> {
        let this = Arc::clone(&self.peer);
        let listed = async move {
            let rows = match this.placement.peers().known_member(&peer).await {
                Ok(peer) => this.health.adopted_by(peer).await,
                Err(_) => Vec::new(),
            };
            stream::iter(rows.into_iter().map(Ok))
        };
        listed.flatten_stream().boxed()
    }
}

#[async_trait]
#[outline_futures]
impl Operations for Cluster {
    async fn force_peer_rm(&self, peer: PeerId) -> Result<()> {
        self.peer.reader.read_barrier().await?;
        operation(self.peer.removal.peer_rm(peer, LastBlocks::GiveUp)).await
    }

    async fn admit_peer(&self, peer: &str) -> Result<()> {
        refuse_follower(&self.peer.config)?;
        self.membership().admit(peer).await
    }

    async fn missing_peers(&self) -> Result<Vec<MissingPeer>> {
        Ok(self.peer.placement.membership().missing_peers())
    }

    async fn omitted_members(&self) -> Vec<String> {
        self.peer.members.absent_names().await
    }

    async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        refuse_follower(&self.peer.config)?;
        self.refuse_ignored_directive(peer).await?;
        self.peer.placement.peers().drain(peer, to).await
    }

    async fn undrain(&self, peer: &str) -> Result<()> {
        refuse_follower(&self.peer.config)?;
        self.peer.placement.peers().undrain(peer).await
    }

    async fn drains(&self) -> Result<Vec<Drain>> {
        Ok(self.peer.placement.peers().drains())
    }

    async fn set_maintenance(&self, peer: &str, is_on: bool) -> Result<Maintenance> {
        refuse_follower(&self.peer.config)?;
        if is_on {
            self.refuse_ignored_directive(peer).await?;
        }
        self.peer
            .placement
            .peers()
            .set_maintenance(peer, is_on)
            .await
    }

    async fn maintenance(&self) -> Result<Vec<Maintenance>> {
        Ok(self.peer.placement.peers().maintenance())
    }

    fn safe_to_stop(&self, peer: String) -> Items<PinAtRisk> {
        self.list(move |cluster| {
            let in_pinset = cluster.peer.auditor.safe_to_stop(peer.clone());
            in_pinset.chain(cluster.adopted_pins_at_risk(peer)).boxed()
        })
    }

    fn last_replicas(&self, peer: String) -> Items<PinAtRisk> {
        self.list(move |cluster| cluster.peer.removal.last_replicas(peer))
    }

    async fn move_pin(&self, cid: Cid, to: &str, from: Option<&str>) -> Result<PinMove> {
        refuse_follower(&self.peer.config)?;
        let pin = self.peer.reader.get_existing(&cid).await?;
        self.peer.placement.moves().move_pin(pin, to, from).await
    }

    fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove> {
        let cluster = self.clone();
        let moves = async move {
            refuse_follower(&cluster.peer.config)?;
            if !is_dry_run {
                cluster.peer.reader.read_barrier().await?;
            }

            let moves = cluster.peer.placement.moves();
            Ok::<_, Error>(moves.rebalance(is_dry_run, max_bytes))
        };
        stream::once(moves).try_flatten().boxed()
    }

    async fn moves(&self) -> Result<Vec<MoveProgress>> {
        self.peer
            .placement
            .moves()
            .all_moves(MovesRequest::default())
            .await
    }

    async fn cancel_moves(&self, cid: Option<Cid>) -> Result<Vec<MoveProgress>> {
        refuse_follower(&self.peer.config)?;

        let mut members = self
            .peer
            .placement
            .moves()
            .all_moves(MovesRequest { cancels: true, cid })
            .await?;
        members.retain(|member| member.cancelled > 0);

        match cid {
            Some(cid) if members.is_empty() => {
                Err(Error::absent(format!("{cid} is not being moved")))
            }
            _ => Ok(members),
        }
    }

    async fn edit(&self, cid: Cid, edit: PinEdit) -> Result<Pin> {
        self.write(Request::new(
            cid,
            self.caller.party.clone(),
            Change::Edit(edit),
        ))
        .await
    }

    async fn take_down(&self, cid: Cid) -> Result<Pin> {
        self.end_claims(cid, Requester::User, Change::Remove(Guests::Ended))
            .await
    }

    async fn end_claim(&self, cid: Cid, party: Party) -> Result<Pin> {
        self.end_claims(cid, Requester::User, Change::RemoveClaim(party))
            .await
    }

    async fn forget_pin(&self, cid: Cid) -> Result<()> {
        self.layer.undo.forget(cid).await
    }

    async fn set_file_names(&self, cid: Cid, names: &[&str]) -> Result<FilePin> {
        let infos = &self.peer.file_info;
        infos.set_file_names(cid, names, &self.caller.notice).await
    }

    async fn resolve_afresh(&self, path: &str) -> Result<Cid> {
        let resolved = self.peer.ipfs.resolve_afresh(path).await;
        resolved.map_err(Error::internal)
    }

    async fn check_ready(&self) -> Result<()> {
        self.peer.readiness.probe().await.map_err(Error::internal)
    }

    async fn assume_synced(&self) -> Result<()> {
        self.peer.sync.assume_synced().await
    }

    async fn pinset_state(&self) -> PinsetState {
        self.peer.sync.state().await
    }

    async fn raft_health(&self) -> Result<RaftHealth> {
        let mut health = self
            .peer
            .consensus
            .health(true)
            .await
            .ok_or_else(Error::not_raft)?;

        for member in &mut health.members {
            member.peername = if member.peer == self.peer.id {
                self.peer.config.peername.clone()
            } else {
                self.peer.members.last_ping(&member.peer).peer_name
            };
        }
        Ok(health)
    }

    async fn summary(&self) -> Result<Summary> {
        self.peer.diagnostics.summary().await
    }

    async fn diagnose(&self) -> Result<HealthReport> {
        self.peer.health.diagnose().await
    }

    async fn why(&self, cid: Cid) -> Result<Why> {
        self.peer.diagnostics.why(cid).await
    }

    async fn fetching(&self, cid: Cid) -> Result<Vec<Fetching>> {
        self.peer.diagnostics.fetching(cid).await
    }

    async fn fetch_percentages(&self, cid: Cid) -> Result<Vec<FetchPercentage>> {
        self.peer.file_info.fetch_percentages(cid).await
    }

    fn differing(&self, peer: PeerId) -> Items<GlobalPinInfo> {
        let infos = self.list(move |cluster| cluster.peer.statuses.differing(peer));
        charging_large_pins(infos, GlobalPinInfo::excess_bytes)
    }

    fn audit(&self, includes_healthy: bool) -> Items<AuditRow> {
        self.list(move |cluster| cluster.peer.auditor.audit(includes_healthy))
    }

    fn activity(&self, peer: String) -> Items<Activity> {
        self.peer.diagnostics.activity(peer)
    }

    async fn events(&self, after: Option<u64>) -> Result<EventFeed> {
        Ok(self.peer.feed.follow(after).await)
    }

    async fn capacity(&self, replicas: Option<u64>) -> Result<Capacity> {
        self.peer.file_info.capacity(replicas).await
    }

    fn orphans(&self, local: bool) -> Items<Orphan> {
        if self.peer.config.follower_mode && self.caller.token.is_some() {
            let refusal = Error::forbidden(
                "the daemon of a follower has pins of its owner, which a token may not list",
            );
            return stream::iter([Err(refusal)]).boxed();
        }

        self.list(move |cluster| {
            cluster
                .peer
                .orphans
                .orphans_of_members(Wanted::default(), local)
        })
    }

    fn remove_orphans(&self, cid: Option<Cid>, local: bool) -> Items<Orphan> {
        self.peer
            .orphans
            .orphans_of_members(Wanted { removes: true, cid }, local)
    }

    async fn collect_garbage(&self, local: bool) -> Result<GcReport> {
        self.layer.mfs.flush().await;
        self.peer.repos.repo_gc(local).await
    }

    async fn empty_trash(&self, local: bool) -> Result<GcReport> {
        self.layer.mfs.flush().await;
        let ended = self.view().end_removed_folders(local).await;

        // The collection is the remedy for a full disk, on which no claim can end.
        let mut report = self.peer.repos.repo_gc_with_sizes(local).await?;
        let own = report.peer_map.get_mut(&self.peer.id.to_string());
        if let (Err(cause), Some(own)) = (ended, own.filter(|own| own.error.is_empty())) {
            own.error = format!("the removed folders are still in the trash: {cause}");
        }
        Ok(report)
    }

    fn backup(&self) -> Items<cluster_types::backup::Line> {
        self.peer.backups.backup()
    }

    async fn restore_archived(&self, mut pin: Pin, car: Option<Box<dyn Upload>>) -> Result<Pin> {
        refuse_follower(&self.peer.config)?;
        // Otherwise the pin could replace claims that this peer has not heard of.
        self.peer.sync.check(members::PinsetUse::Read)?;

        self.layer
            .names
            .directory
            .keep_surplus_version(&mut pin)
            .await?;
        let client = self.caller.client(Existing::Keep, LocalBlocks::IfAllocated);
        self.peer.uploads.restore(pin, client, car).await
    }

    async fn report_lost_content(&self, cid: Cid) {
        self.layer.undo.report_losses(cid, vec![cid]).await;
    }

    async fn restore_mfs(&self, peer: &str) -> Result<Pin> {
        refuse_follower(&self.peer.config)?;
        let root = self.layer.mfs.restore(peer).await?;
        self.layer.mfs.acknowledge_flush(&self.caller.notice).await;
        Ok(root)
    }

    async fn archive_state(&self) -> Result<ArchiveState> {
        let token = self.caller.token.as_ref();
        let is_admin = token.is_none_or(|token| token.scope == Scope::Admin);
        self.peer.archive_state(is_admin).await
    }

    async fn record_run(&self, id: &str, is_good: bool) -> Result<()> {
        self.peer.archives.record_run(id, is_good).await
    }

    async fn archived_at(&self) -> Option<Time> {
        self.peer.archives.archived_at().await
    }
}

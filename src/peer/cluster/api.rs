//! `ClusterApi` of the peer in this process. Most calls are methods of [`Cluster`] with the same name.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_compat::api::{ClusterApi, Error, EventFeed, Items, Result, Session, Upload};
use cluster_compat::types::{
    About, Activity, AddParams, AddedOutput, Alert, AuditRow, Bandwidths, Cid, ConnectGraph, CreatedToken,
    Drain, Event, Fetching, GlobalPinInfo, GlobalRepoGc, Id, IpfsRepoStat, Maintenance, Metric, MissingPeer,
    MoveProgress, Multiaddr, Orphan, Page, PeerId, Pin, PinAtRisk, PinEdit, PinMove, PinOptions, PinQuery,
    PinTypes, RaftHealth, Revocation, Scope, Summary, Token, TokenRequest, TrackerStatus, Version, Why,
};
use futures::{StreamExt as _, TryStreamExt as _};
use state::consensus::operation;
use wire::moves::MovesRequest;
use wire::orphan::Wanted;

use super::pin::Source;
use super::{Cluster, VERSION, failed, within};

/// Memory of a list that is being sent, whatever its length.
pub(super) const LIST_BYTES: u64 = 8 << 20;

/// Lists that are sent at a time if there is no `memory_limit`. Each can hold a stream to every other member.
pub(super) const MAX_LISTS: u64 = 64;

/// Memory of each pin while their statuses are listed.
const LISTED_PIN_BYTES: u64 = 4;

impl Cluster {
    /// A list that waits for its share of the memory.
    fn list<T: Send + 'static>(&self, make: impl FnOnce(&Self) -> Items<T> + Send + 'static) -> Items<T> {
        let cluster = self.clone();
        within(&self.inner.list_memory, LIST_BYTES, move || make(&cluster))
    }
}

#[async_trait]
impl ClusterApi for Cluster {
    async fn id(&self) -> Result<Id> {
        Ok(Cluster::id(self).await)
    }

    async fn version(&self) -> Result<Version> {
        Ok(Version { version: VERSION.into() })
    }

    fn peers(&self) -> Items<Id> {
        Cluster::peers(self)
    }

    async fn peer_add(&self, peer: PeerId) -> Result<Id> {
        self.read_barrier().await?;
        Cluster::peer_add(self, peer).await
    }

    async fn peer_rm(&self, peer: PeerId) -> Result<()> {
        self.read_barrier().await?;
        operation(Cluster::peer_rm(self, peer)).await
    }

    async fn pin(&self, pin: Pin) -> Result<Pin> {
        operation(Cluster::pin(self, pin)).await
    }

    async fn pin_stored_block(&self, pin: Pin) -> Result<Pin> {
        operation(self.submit(pin, Source::LocalBlock)).await
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin> {
        operation(Cluster::unpin(self, cid)).await
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        operation(Cluster::pin_path(self, path, options)).await
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin> {
        operation(Cluster::unpin_path(self, path)).await
    }

    async fn resolve(&self, path: &str) -> Result<Cid> {
        Cluster::resolve(self, path).await
    }

    fn allocations(&self, types: PinTypes) -> Items<Pin> {
        let pinset = self.inner.consensus.pinset();
        within(&self.inner.list_memory, LIST_BYTES, move || {
            pinset.of_types(types).map(|item| item.map_err(failed)).boxed()
        })
    }

    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        Cluster::find_pins(self, query).await
    }

    async fn allocation(&self, cid: Cid) -> Result<Pin> {
        self.stored(&cid)?.ok_or_else(Error::not_found)
    }

    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin> {
        self.found(&cid).await
    }

    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        Cluster::status(self, cid, local).await
    }

    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        Cluster::statuses(self, cids, local).await
    }

    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo> {
        // a list remembers a little of each pin that the daemon lists before its turn
        let n_pins = self.inner.consensus.pinset().len().unwrap_or(0);
        let cluster = self.clone();
        let make = move || Cluster::status_all(&cluster, filter, local);
        within(&self.inner.list_memory, LIST_BYTES + n_pins * LISTED_PIN_BYTES, make)
    }

    fn differing(&self, peer: PeerId) -> Items<GlobalPinInfo> {
        self.list(move |cluster| Cluster::differing(cluster, peer))
    }

    async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        Cluster::recover(self, cid, local).await
    }

    fn recover_all(&self, local: bool) -> Items<GlobalPinInfo> {
        Cluster::recover_all(self, local)
    }

    async fn repo_gc(&self, local: bool) -> Result<GlobalRepoGc> {
        Cluster::repo_gc(self, local).await
    }

    async fn repo_stat(&self) -> Result<IpfsRepoStat> {
        Cluster::repo_stat(self).await
    }

    async fn connect_graph(&self) -> Result<ConnectGraph> {
        Cluster::connect_graph(self).await
    }

    async fn alerts(&self) -> Result<Vec<Alert>> {
        Ok(Cluster::alerts(self))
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

    async fn raft_health(&self) -> Result<RaftHealth> {
        let mut health = self.inner.consensus.health(true).await.ok_or_else(Error::not_raft)?;
        for member in &mut health.members {
            member.peername = match member.peer == self.inner.peer {
                true => self.inner.config.peername.clone(),
                false => self.last_ping(&member.peer).peer_name,
            };
        }
        Ok(health)
    }

    async fn why(&self, cid: Cid) -> Result<Why> {
        Cluster::why(self, cid).await
    }

    async fn fetching(&self, cid: Cid) -> Result<Vec<Fetching>> {
        Cluster::fetching(self, cid).await
    }

    async fn missing_peers(&self) -> Result<Vec<MissingPeer>> {
        Ok(self.inner.placement.membership().missing_peers())
    }

    async fn summary(&self) -> Result<Summary> {
        Cluster::summary(self).await
    }

    async fn edit(&self, cid: Cid, edit: PinEdit) -> Result<Pin> {
        operation(Cluster::edit(self, cid, &edit)).await
    }

    fn activity(&self, peer: String) -> Items<Activity> {
        Cluster::activity(self, peer)
    }

    fn orphans(&self, local: bool) -> Items<Orphan> {
        if self.inner.config.follower_mode && self.caller.is_some() {
            let refusal = Error::forbidden(
                "the daemon of a follower has pins of its owner, which a token may not list",
            );
            return futures::stream::iter([Err(refusal)]).boxed();
        }
        self.list(move |cluster| cluster.orphans_of_members(Wanted::default(), local))
    }

    fn remove_orphans(&self, cid: Option<Cid>, local: bool) -> Items<Orphan> {
        self.orphans_of_members(Wanted { removes: true, cid }, local)
    }

    fn audit(&self, is_whole: bool) -> Items<AuditRow> {
        self.list(move |cluster| Cluster::audit(cluster, is_whole))
    }

    async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        self.refuse_follower()?;
        self.inner.placement.peers().drain(peer, to).await
    }

    async fn undrain(&self, peer: &str) -> Result<()> {
        self.refuse_follower()?;
        self.inner.placement.peers().undrain(peer).await
    }

    async fn drains(&self) -> Result<Vec<Drain>> {
        Ok(self.inner.placement.peers().drains())
    }

    async fn move_pin(&self, cid: Cid, to: &str, from: Option<&str>) -> Result<PinMove> {
        self.refuse_follower()?;
        self.inner.placement.moves().move_pin(self.found(&cid).await?, to, from).await
    }

    fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove> {
        let cluster = self.clone();
        let moves = async move {
            cluster.refuse_follower()?;
            if !is_dry_run {
                cluster.read_barrier().await?;
            }
            Ok::<_, Error>(cluster.inner.placement.moves().rebalance(is_dry_run, max_bytes))
        };
        futures::stream::once(moves).try_flatten().boxed()
    }

    async fn moves(&self) -> Result<Vec<MoveProgress>> {
        self.inner.placement.moves().all_moves(MovesRequest::default()).await
    }

    async fn cancel_moves(&self, cid: Option<Cid>) -> Result<Vec<MoveProgress>> {
        self.refuse_follower()?;
        let mut members = self.inner.placement.moves().all_moves(MovesRequest { cancels: true, cid }).await?;
        members.retain(|member| member.cancelled > 0);
        match cid {
            Some(cid) if members.is_empty() => {
                Err(Error { message: format!("{cid} is not being moved"), ..Error::not_found() })
            }
            _ => Ok(members),
        }
    }

    async fn set_maintenance(&self, peer: &str, is_on: bool) -> Result<Maintenance> {
        self.refuse_follower()?;
        self.inner.placement.peers().set_maintenance(peer, is_on).await
    }

    async fn maintenance(&self) -> Result<Vec<Maintenance>> {
        Ok(self.inner.placement.peers().maintenance())
    }

    fn safe_to_stop(&self, peer: String) -> Items<PinAtRisk> {
        self.list(move |cluster| Cluster::safe_to_stop(cluster, peer))
    }

    fn backup(&self) -> Items<cluster_compat::backup::Line> {
        Cluster::backup(self)
    }

    async fn events(&self, after: Option<u64>) -> Result<EventFeed> {
        let mut feed = self.inner.feed.follow(after).await;
        if let Some(token) = &self.caller {
            feed.batches =
                feed.batches.take_until(self.token_registry()?.clone().ended(token.id.clone())).boxed();
        }
        Ok(feed)
    }

    async fn create_token(&self, request: TokenRequest) -> Result<CreatedToken> {
        self.refuse_follower()?;
        self.token_registry()?.create(request).await
    }

    async fn tokens(&self) -> Result<Vec<Token>> {
        Ok(self.token_registry()?.list())
    }

    async fn revoke_token(&self, name_or_id: &str) -> Result<Revocation> {
        self.refuse_follower()?;
        self.token_registry()?.revoke(name_or_id).await
    }

    async fn authenticate(&self, secret: &str) -> Result<Session> {
        let mut token = self.token_registry()?.verify(secret).await?;
        if self.inner.config.follower_mode {
            // A follower belongs to a volunteer, not to those who issue the cluster's tokens.
            token.scope = Scope::Read;
        }
        let api = Arc::new(Self { inner: Arc::clone(&self.inner), caller: Some(Arc::new(token.clone())) });
        Ok(Session { token, api })
    }

    fn record_write(&self, request: &str) {
        if let Some(token) = &self.caller {
            self.inner.feed.record(Event::write(&token.name, request));
        }
    }

    async fn about(&self) -> Result<About> {
        let inner = &self.inner;
        Ok(About {
            peername: inner.config.peername.clone(),
            read_only: inner.config.follower_mode,
            gateways: inner.gateways.get().into_iter().flatten().map(Multiaddr::to_string).collect(),
        })
    }

    fn add(&self, params: AddParams, upload: Box<dyn Upload>) -> Items<AddedOutput> {
        Cluster::add(self, params, upload)
    }
}

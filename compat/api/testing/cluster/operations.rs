//! Implements `Operations` for the fake cluster, as far as tests need them.

use async_trait::async_trait;
use cluster_types::go::time::Time;
use cluster_types::{
    Activity, ArchiveState, AuditRow, Capacity, Cid, Drain, FetchPercentage, Fetching, FilePin,
    GcReport, GlobalPinInfo, HealthReport, Maintenance, MissingPeer, MoveProgress, Orphan, Party,
    PeerId, Pin, PinAtRisk, PinEdit, PinMove, PinsetState, RaftHealth, Summary, TrackerStatus, Why,
    backup,
};
use futures::{StreamExt as _, TryStreamExt as _, future};

use super::{FakeCluster, PEER, items_not_offered, no_route, not_offered};
use crate::{ClusterApi as _, Error, EventFeed, Items, Operations, Result, Upload, composed_why};

#[async_trait]
impl Operations for FakeCluster {
    async fn why(&self, cid: Cid) -> Result<Why> {
        let known = self.begin_call("why")?.why_overrides.get(&cid).cloned();
        match known {
            Some(why) => Ok(why),
            None => composed_why(self, cid).await,
        }
    }

    async fn summary(&self) -> Result<Summary> {
        self.begin_call("summary")?
            .summary
            .clone()
            .ok_or_else(|| not_offered("a summary"))
    }

    async fn diagnose(&self) -> Result<HealthReport> {
        let health = self.begin_call("diagnose")?.health.clone();

        let mut report = HealthReport::default();
        report.health = health.ok_or_else(Error::no_health_summary)?;
        report.headlines = report.health.problems.iter().map(Into::into).collect();
        Ok(report)
    }

    fn activity(&self, peer: String) -> Items<Activity> {
        self.items("activity", |state| {
            let mut own = Activity::silent(self.peer, "peer0".into(), String::new());
            own.waiting.new = state.pins.len() as u64;
            if peer.is_empty() || peer == own.peername {
                vec![own]
            } else {
                Vec::new()
            }
        })
    }

    fn orphans(&self, _: bool) -> Items<Orphan> {
        self.items("orphans", |state| state.orphans.clone())
    }

    fn remove_orphans(&self, cid: Option<Cid>, _: bool) -> Items<Orphan> {
        let mut removed = Vec::new();
        self.lock().orphans.retain(|orphan| {
            let is_removed = orphan.from_cluster && (cid.is_none() || cid == orphan.cid);
            removed.extend(is_removed.then(|| orphan.clone()));
            !is_removed
        });
        self.items("remove_orphans", |_| removed)
    }

    fn differing(&self, peer: PeerId) -> Items<GlobalPinInfo> {
        let other = peer.to_string();
        let all = self.status_all(TrackerStatus::UNDEFINED, false);
        all.try_filter(move |info| future::ready(!info.agree(PEER, &other)))
            .boxed()
    }

    fn audit(&self, include_healthy: bool) -> Items<AuditRow> {
        self.items("audit", |state| {
            let now = Time::now();
            let row =
                |pin: &Pin| AuditRow::compose(pin, &self.info(state, pin.cid, false), &[], now);
            state
                .pins
                .values()
                .map(row)
                .filter(|row| include_healthy || !row.is_sound())
                .collect()
        })
    }

    async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        let id = self.resolve_peer(peer)?;
        let to = to.map(|to| self.resolve_peer(to)).transpose()?;
        let mut state = self.begin_call("drain")?;
        let left = state
            .pins
            .values()
            .filter(|pin| pin.allocations.iter().flatten().any(|at| *at == id))
            .count();
        let since = Time::from_unix(1_780_000_000, 0);
        let peername = String::new();
        let stuck = 0;
        let everywhere = 0;
        let reason = String::new();
        let left = Some(left as u64);
        let drain = Drain {
            id,
            peername,
            to,
            moved_by: self.peer,
            since,
            left,
            stuck,
            everywhere,
            reason,
        };
        state.drains.push(drain.clone());
        Ok(drain)
    }

    async fn undrain(&self, peer: &str) -> Result<()> {
        let id = self.resolve_peer(peer)?;
        self.begin_call("undrain")?
            .drains
            .retain(|drain| drain.id != id);
        Ok(())
    }

    async fn drains(&self) -> Result<Vec<Drain>> {
        Ok(self.begin_call("drains")?.drains.clone())
    }

    fn safe_to_stop(&self, _: String) -> Items<PinAtRisk> {
        self.items("safe_to_stop", |state| state.pins_at_risk.clone())
    }

    async fn assume_synced(&self) -> Result<()> {
        self.begin_call("assume_synced").map(drop)
    }

    async fn move_pin(&self, cid: Cid, to: &str, from: Option<&str>) -> Result<PinMove> {
        let to = self.resolve_peer(to)?;
        let from = from.map(|from| self.resolve_peer(from)).transpose()?;
        let mut state = self.begin_call("move_pin")?;
        let pin = state.pins.get_mut(&cid).ok_or_else(Error::not_found)?;
        let from = from.unwrap_or(self.peer);
        pin.allocations = Some(vec![to]);
        Ok(PinMove {
            cid,
            name: pin.options.name.clone(),
            from,
            to,
            bytes: None,
        })
    }

    fn rebalance(&self, _: bool, _: Option<u64>) -> Items<PinMove> {
        self.items("rebalance", |state| state.moves.clone())
    }

    async fn events(&self, after: Option<u64>) -> Result<EventFeed> {
        self.begin_call("events").map(|_| self.events.feed(after))
    }

    async fn force_peer_rm(&self, peer: PeerId) -> Result<()> {
        self.peer_rm(peer).await
    }

    async fn take_down(&self, cid: Cid) -> Result<Pin> {
        self.unpin(cid).await
    }

    async fn edit(&self, cid: Cid, edit: PinEdit) -> Result<Pin> {
        let mut pin = self.allocation(cid).await?;
        edit.apply(&mut pin.options);
        self.pin(Pin::with_options(cid, pin.options)).await
    }

    async fn resolve_afresh(&self, path: &str) -> Result<Cid> {
        self.resolve(path).await
    }

    fn last_replicas(&self, peer: String) -> Items<PinAtRisk> {
        let pins = self.safe_to_stop(peer);
        pins.try_filter(|pin| future::ready(pin.remaining == 0))
            .boxed()
    }

    async fn collect_garbage(&self, local: bool) -> Result<GcReport> {
        Ok(self.repo_gc(local).await?.into())
    }

    async fn empty_trash(&self, local: bool) -> Result<GcReport> {
        self.collect_garbage(local).await
    }

    async fn missing_peers(&self) -> Result<Vec<MissingPeer>> {
        Ok(Vec::new())
    }

    async fn omitted_members(&self) -> Vec<String> {
        Vec::new()
    }

    async fn maintenance(&self) -> Result<Vec<Maintenance>> {
        Ok(Vec::new())
    }

    async fn fetching(&self, _: Cid) -> Result<Vec<Fetching>> {
        Ok(Vec::new())
    }

    async fn fetch_percentages(&self, _: Cid) -> Result<Vec<FetchPercentage>> {
        Ok(Vec::new())
    }

    async fn pinset_state(&self) -> PinsetState {
        PinsetState::Known
    }

    async fn archived_at(&self) -> Option<Time> {
        None
    }

    async fn report_lost_content(&self, _: Cid) {}

    async fn raft_health(&self) -> Result<RaftHealth> {
        Err(Error::not_raft())
    }

    async fn check_ready(&self) -> Result<()> {
        Err(not_offered("readiness"))
    }

    async fn admit_peer(&self, _: &str) -> Result<()> {
        Err(not_offered("admitting peers"))
    }

    async fn set_maintenance(&self, _: &str, _: bool) -> Result<Maintenance> {
        Err(not_offered("maintenance"))
    }

    async fn moves(&self) -> Result<Vec<MoveProgress>> {
        Err(not_offered("moving pins"))
    }

    async fn cancel_moves(&self, _: Option<Cid>) -> Result<Vec<MoveProgress>> {
        Err(not_offered("moving pins"))
    }

    async fn end_claim(&self, _: Cid, _: Party) -> Result<Pin> {
        Err(not_offered("ending a claim"))
    }

    async fn forget_pin(&self, _: Cid) -> Result<()> {
        Err(not_offered("restoring pins"))
    }

    fn backup(&self) -> Items<backup::Line> {
        items_not_offered("a backup")
    }

    async fn restore_archived(&self, _: Pin, _: Option<Box<dyn Upload>>) -> Result<Pin> {
        Err(not_offered("restoring from an archive"))
    }

    async fn restore_mfs(&self, _: &str) -> Result<Pin> {
        Err(not_offered("restoring MFS"))
    }

    async fn set_file_names(&self, _: Cid, _: &[&str]) -> Result<FilePin> {
        Err(no_route())
    }

    async fn capacity(&self, _: Option<u64>) -> Result<Capacity> {
        Err(no_route())
    }

    async fn archive_state(&self) -> Result<ArchiveState> {
        Err(no_route())
    }

    async fn record_run(&self, _: &str, _: bool) -> Result<()> {
        Err(no_route())
    }
}

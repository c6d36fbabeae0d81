//! The implementation of [`ClusterApi`] for [`RestClient`].

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::{self as api, ClusterApi, Error, EventFeed, Items, Result, Upload};
use cluster_types::go::time::Duration;
use cluster_types::{
    About, Activity, AddParams, AddedOutput, Alert, AuditRow, Bandwidths, Cid, ConnectGraph,
    ContentEntry, ContentFormat, ContentPath, CreatedToken, Drain, EventBatch, EventFilter,
    Fetching, GcReport, GlobalPinInfo, GlobalRepoGc, HealthSummary, Id, IpfsRepoStat, ListedToken,
    Maintenance, Metric, MissingPeer, MoveProgress, Orphan, Page, PeerId, Pin, PinAtRisk, PinEdit,
    PinMove, PinOptions, PinQuery, PinTypes, RaftHealth, RemovedPin, RestoredPin, Revocation,
    Summary, Token, TokenRequest, TrackerStatus, Version, Why,
};
use futures::{StreamExt, future};

use super::{RestClient, parse_path};

/// Converts the errors in a stream from client errors to [`api::Error`].
fn items<T: Send + 'static>(items: super::Items<T>) -> Items<T> {
    items.map(|item| item.map_err(api::Error::from)).boxed()
}

/// Returns the error for an operation that has no REST route.
fn no_route<T>(what: &str) -> Result<T> {
    Err(Error::internal(format!(
        "{what} is not offered by the REST API"
    )))
}

#[async_trait]
impl ClusterApi for RestClient {
    async fn id(&self) -> Result<Id> {
        Ok(RestClient::id(self).await?)
    }

    async fn version(&self) -> Result<Version> {
        Ok(RestClient::version(self).await?)
    }

    fn peers(&self) -> Items<Id> {
        items(RestClient::peers(self))
    }

    async fn peer_add(&self, peer: PeerId) -> Result<Id> {
        Ok(RestClient::peer_add(self, peer).await?)
    }

    async fn peer_rm(&self, peer: PeerId) -> Result<()> {
        Ok(RestClient::peer_rm(self, peer).await?)
    }

    async fn force_peer_rm(&self, peer: PeerId) -> Result<()> {
        Ok(RestClient::force_peer_rm(self, peer).await?)
    }

    async fn pin(&self, pin: Pin) -> Result<Pin> {
        Ok(RestClient::pin(self, pin.cid, &pin.options).await?)
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin> {
        Ok(RestClient::unpin(self, cid).await?)
    }

    async fn take_down(&self, cid: Cid) -> Result<Pin> {
        Ok(self.take_down_path(&format!("/ipfs/{cid}")).await?)
    }

    async fn remove_pin_name(&self, cid: Cid, name: &str) -> Result<Pin> {
        let removed = RestClient::remove_pin_name(self, cid, name).await?;
        removed.ok_or_else(|| Error::internal("this peer cannot remove single names of a pin"))
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        let path = parse_path(path).map_err(Error::bad_request)?;
        Ok(RestClient::pin_path(self, &path, &options).await?)
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin> {
        let path = parse_path(path).map_err(Error::bad_request)?;
        Ok(RestClient::unpin_path(self, &path).await?)
    }

    async fn resolve(&self, _: &str) -> Result<Cid> {
        no_route("resolving a path")
    }

    fn allocations(&self, types: PinTypes) -> Items<Pin> {
        items(RestClient::allocations(self, &types.to_string()))
    }

    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        Ok(RestClient::find_pins(self, &query).await?)
    }

    async fn allocation(&self, cid: Cid) -> Result<Pin> {
        Ok(RestClient::allocation(self, cid).await?)
    }

    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        Ok(RestClient::status(self, cid, local).await?)
    }

    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo> {
        items(RestClient::status_all(self, &status_filter(filter), local))
    }

    async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        Ok(RestClient::recover(self, cid, local).await?)
    }

    fn recover_all(&self, local: bool) -> Items<GlobalPinInfo> {
        items(RestClient::recover_all(self, local))
    }

    async fn repo_gc(&self, local: bool) -> Result<GlobalRepoGc> {
        Ok(RestClient::collect_garbage(self, local).await?.into())
    }

    async fn collect_garbage(&self, local: bool) -> Result<GcReport> {
        Ok(RestClient::collect_garbage(self, local).await?)
    }

    async fn repo_stat(&self) -> Result<IpfsRepoStat> {
        no_route("the size of repositories")
    }

    async fn connect_graph(&self) -> Result<ConnectGraph> {
        Ok(RestClient::connect_graph(self).await?)
    }

    async fn alerts(&self) -> Result<Vec<Alert>> {
        Ok(RestClient::alerts(self).await?.unwrap_or_default())
    }

    async fn bandwidth(&self) -> Result<Bandwidths> {
        Ok(RestClient::bandwidth(self).await?.unwrap_or_default())
    }

    async fn metrics(&self, name: &str) -> Result<Vec<Metric>> {
        Ok(RestClient::metrics(self, name).await?.unwrap_or_default())
    }

    async fn metric_names(&self) -> Result<Vec<String>> {
        Ok(RestClient::metric_names(self).await?.unwrap_or_default())
    }

    async fn check_ready(&self) -> Result<()> {
        Ok(RestClient::check_ready(self).await?)
    }

    async fn assume_synced(&self) -> Result<()> {
        Ok(RestClient::assume_synced(self).await?)
    }

    async fn raft_health(&self) -> Result<RaftHealth> {
        Ok(RestClient::raft_health(self).await?)
    }

    async fn why(&self, cid: Cid) -> Result<Why> {
        match RestClient::why(self, cid).await {
            // Go peers lack the `why` route, so the explanation is then assembled from other API
            // calls.
            Err(error) if matches!(error.code, 404 | 405) => api::composed_why(self, cid).await,
            result => Ok(result?),
        }
    }

    async fn fetching(&self, cid: Cid) -> Result<Vec<Fetching>> {
        match RestClient::fetching(self, cid).await {
            // Go peers lack the route for download progress, so 404 and 405 give an empty list.
            Err(error) if matches!(error.code, 404 | 405) => Ok(Vec::new()),
            result => Ok(result?),
        }
    }

    async fn missing_peers(&self) -> Result<Vec<MissingPeer>> {
        match RestClient::missing_peers(self).await {
            // Go peers lack the route that lists offline members, so 404 and 405 give an empty
            // list.
            Err(error) if matches!(error.code, 404 | 405) => Ok(Vec::new()),
            result => Ok(result?),
        }
    }

    async fn summary(&self) -> Result<Summary> {
        Ok(RestClient::summary(self).await?)
    }

    async fn health_summary(&self) -> Result<HealthSummary> {
        Ok(RestClient::health_summary(self).await?)
    }

    async fn diagnose(&self) -> Result<cluster_types::HealthReport> {
        Ok(self.health_headlines().await?)
    }

    fn activity(&self, peer: String) -> Items<Activity> {
        items(RestClient::activity(self, &peer))
    }

    fn orphans(&self, local: bool) -> Items<Orphan> {
        items(RestClient::orphans(self, local))
    }

    fn remove_orphans(&self, cid: Option<Cid>, local: bool) -> Items<Orphan> {
        items(RestClient::remove_orphans(self, cid, local))
    }

    async fn edit(&self, cid: Cid, edit: PinEdit) -> Result<Pin> {
        Ok(RestClient::edit(self, cid, &edit).await?)
    }

    fn removed_pins(&self, since: Option<Duration>) -> Items<RemovedPin> {
        items(RestClient::removed_pins(self, since))
    }

    async fn restore_pin(&self, cid: Cid) -> Result<RestoredPin> {
        Ok(RestClient::restore_pin(self, cid, false).await?)
    }

    fn restore_pins(&self, since: Duration) -> Items<RestoredPin> {
        items(RestClient::restore_pins(self, since, false))
    }

    async fn forget_pin(&self, cid: Cid) -> Result<()> {
        Ok(RestClient::forget_pin(self, cid).await?)
    }

    fn differing(&self, peer: PeerId) -> Items<GlobalPinInfo> {
        items(RestClient::differing(self, peer))
    }

    fn audit(&self, include_healthy: bool) -> Items<AuditRow> {
        items(RestClient::audit(self, include_healthy))
    }

    async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        Ok(RestClient::drain(self, peer, to).await?)
    }

    async fn admit_peer(&self, peer: &str) -> Result<()> {
        Ok(RestClient::admit_peer(self, peer).await?)
    }

    async fn undrain(&self, peer: &str) -> Result<()> {
        Ok(RestClient::undrain(self, peer).await?)
    }

    async fn drains(&self) -> Result<Vec<Drain>> {
        Ok(RestClient::drains(self).await?)
    }

    async fn move_pin(&self, cid: Cid, to: &str, from: Option<&str>) -> Result<PinMove> {
        Ok(RestClient::move_pin(self, cid, to, from).await?)
    }

    async fn moves(&self) -> Result<Vec<MoveProgress>> {
        Ok(RestClient::moves(self).await?)
    }

    async fn cancel_moves(&self, cid: Option<Cid>) -> Result<Vec<MoveProgress>> {
        Ok(RestClient::cancel_moves(self, cid).await?)
    }

    async fn set_maintenance(&self, peer: &str, is_on: bool) -> Result<Maintenance> {
        Ok(RestClient::set_maintenance(self, peer, is_on).await?)
    }

    async fn restore_mfs(&self, peer: &str) -> Result<Pin> {
        Ok(RestClient::restore_mfs(self, peer).await?)
    }

    fn names(&self) -> Result<std::sync::Arc<dyn cluster_api::NameApi>> {
        Ok(std::sync::Arc::new(self.clone()))
    }

    async fn create_token(&self, request: TokenRequest) -> Result<CreatedToken> {
        Ok(RestClient::create_token(self, &request).await?)
    }

    async fn tokens(&self) -> Result<Vec<Token>> {
        Ok(RestClient::tokens(self).await?)
    }

    async fn listed_tokens(&self) -> Result<Vec<ListedToken>> {
        Ok(RestClient::listed_tokens(self).await?)
    }

    async fn revoke_token(&self, name_or_id: &str) -> Result<Revocation> {
        Ok(RestClient::revoke_token(self, name_or_id).await?)
    }

    async fn maintenance(&self) -> Result<Vec<Maintenance>> {
        Ok(RestClient::maintenance(self).await?)
    }

    async fn content_stat(&self, path: &ContentPath) -> Result<ContentEntry> {
        Ok(RestClient::content_stat(self, path).await?)
    }

    async fn content_list(&self, path: &ContentPath) -> Result<Items<ContentEntry>> {
        Ok(items(RestClient::content_list(self, path).await?))
    }

    async fn content_read(
        &self,
        path: &ContentPath,
        format: ContentFormat,
    ) -> Result<Items<bytes::Bytes>> {
        Ok(items(RestClient::content_read(self, path, format).await?))
    }

    async fn content_tree(&self, path: &ContentPath, from: &[u32]) -> Result<Items<bytes::Bytes>> {
        Ok(items(RestClient::content_tree(self, path, from).await?))
    }

    fn backup(&self) -> Items<cluster_types::backup::Line> {
        items(RestClient::backup(self))
    }

    fn safe_to_stop(&self, peer: String) -> Items<PinAtRisk> {
        items(RestClient::safe_to_stop(self, &peer))
    }

    fn last_replicas(&self, peer: String) -> Items<PinAtRisk> {
        items(RestClient::last_replicas(self, &peer))
    }

    fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove> {
        items(RestClient::rebalance(self, is_dry_run, max_bytes))
    }

    async fn events(&self, after: Option<u64>) -> Result<EventFeed> {
        let mut events = RestClient::events(self, after, &EventFilter::default());
        let mut first = events.next().await;
        let is_gone = matches!(&first, Some(Err(error)) if error.code == 410);
        if is_gone {
            events = RestClient::events(self, None, &EventFilter::default());
            first = events.next().await;
        }

        // The first event only carries the ID after which the stream starts.
        let first = first.ok_or_else(|| Error::internal("the peer has sent no events"))??;

        let batches = events.filter_map(|event| {
            let batch = event.map(|event| Arc::new(EventBatch::new(vec![event])));
            future::ready(batch.ok())
        });
        Ok(EventFeed {
            after: first.id,
            is_gone,
            batches: batches.boxed(),
        })
    }

    async fn about(&self) -> Result<About> {
        match RestClient::about(self).await {
            // Go peers lack the `/about` route, so 404 and 405 give the default values.
            Err(error) if matches!(error.code, 404 | 405) => Ok(About::default()),
            result => Ok(result?),
        }
    }

    fn add(&self, params: AddParams, upload: Box<dyn Upload>) -> Items<AddedOutput> {
        let mut query = params.to_query();
        query.set("stream-channels", "true");
        items(RestClient::add(self, &query, upload))
    }
}

/// Formats a status filter as a comma-separated list. Group names such as `error` are avoided,
/// because they could match more statuses than `filter` does.
pub fn status_filter(filter: TrackerStatus) -> String {
    let names: Vec<&str> = TrackerStatus::all()
        .filter(|one| one.0.is_power_of_two() && filter.0 & one.0 != 0)
        .filter_map(TrackerStatus::name)
        .collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_filter_avoids_group_names() {
        for (text, expected) in [
            ("", ""),
            ("pinned", "pinned"),
            ("pin_error,pinned", "pin_error,pinned"),
            ("queued", "pin_queued,unpin_queued"),
        ] {
            assert_eq!(status_filter(TrackerStatus::parse_filter(text)), expected);
        }
    }
}

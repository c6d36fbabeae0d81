//! The implementation of [`ClusterApi`] for [`RestClient`].
//!
//! A method without a route fails. Other routes could imitate some of them, but would drop a
//! guarantee: `unpin` ends more claims than `release_pin`, and `allocation` may be stale.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::acknowledgement::Notice;
use cluster_api::listing::{Confirmations, PinsetOutline};
use cluster_api::{
    self as api, Access, ClusterApi, DaemonResponse, Error, Existing, FetchLimits, FetchProgress,
    Files, Import, Items, LocalBlocks, MfsWrite, Operations, PinRequest, Requester, Result, Upload,
};
use cluster_http::admission::Admission;
use cluster_types::{
    About, AddParams, Alert, Bandwidths, Cid, ConnectGraph, GlobalPinInfo, GlobalRepoGc, Id,
    ImportEvent, IpfsRepoStat, Metric, Page, Party, PeerId, Pin, PinOptions, PinQuery, PinTypes,
    Privacy, Purpose, ReplicaCount, TrackerStatus, Version,
};
use futures::{StreamExt, future, stream};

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

/// Returns the error for a trait whose operations are methods of the client.
fn own_methods<T>(what: &str) -> Result<T> {
    Err(Error::absent(format!(
        "for {what} of a remote peer, call the methods of RestClient"
    )))
}

/// Returns the parameters with which `POST /add` carries out an import.
fn add_params(import: Import) -> Result<AddParams> {
    api::check_default_options(&import.options)?;
    if import.existing != Existing::Replace {
        return no_route("keeping the options of a pin");
    }

    let mut params = import.params;
    match import.local {
        LocalBlocks::IfAllocated => {}
        LocalBlocks::Only => params.local = true,
        _ => return no_route("choosing whether the peer's own daemon gets the blocks"),
    }
    Ok(params)
}

#[async_trait]
impl ClusterApi for RestClient {
    fn files(&self) -> Result<Arc<dyn Files>> {
        own_methods("the files")
    }

    fn operations(&self) -> Result<Arc<dyn Operations>> {
        own_methods("the operations")
    }

    fn access(&self) -> Result<Arc<dyn Access>> {
        own_methods("the tokens and shares")
    }

    /// The peer derives the party from the client's credentials.
    fn acting_for(&self, _: Party) -> Option<Arc<dyn ClusterApi>> {
        None
    }

    /// The peer does the waiting, and [`RestClient::has_unconfirmed_writes`] has its outcome.
    fn reporting_to(self: Arc<Self>, _: Notice) -> Arc<dyn ClusterApi> {
        self
    }

    async fn id(&self) -> Result<Id> {
        Ok(RestClient::id(self).await?)
    }

    async fn version(&self) -> Result<Version> {
        Ok(RestClient::version(self).await?)
    }

    async fn about(&self) -> Result<About> {
        match RestClient::about(self).await {
            // Go peers lack the `/about` route, so 404 and 405 give the default values.
            Err(error) if matches!(error.code, 404 | 405) => Ok(About::default()),
            result => Ok(result?),
        }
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

    fn cluster_id(&self) -> Option<PeerId> {
        None
    }

    /// A peer says so only in its responses to writes.
    fn is_untrusted(&self) -> bool {
        self.has_untrusted_writes()
    }

    fn privacy(&self) -> Privacy {
        Privacy::Unknown
    }

    async fn pin(&self, pin: Pin) -> Result<Pin> {
        Ok(RestClient::pin(self, pin.cid, &pin.options).await?)
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        let path = parse_path(path).map_err(Error::bad_request)?;
        Ok(RestClient::pin_path(self, &path, &options).await?)
    }

    async fn merge_pin(&self, _: PinRequest) -> Result<Pin> {
        no_route("merging the options of a pin")
    }

    fn fetch_and_pin(&self, _: PinRequest, _: FetchLimits) -> Items<FetchProgress> {
        stream::iter([no_route("waiting for the content of a pin")]).boxed()
    }

    fn add(&self, import: Import, upload: Box<dyn Upload>) -> Items<ImportEvent> {
        let params = match add_params(import) {
            Ok(params) => params,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };

        let mut query = params.to_query();
        query.set("stream-channels", "true");
        let wraps = params.wrap_with_directory;
        RestClient::add(self, &query, upload)
            .map(move |output| Ok(ImportEvent::of_add(output?, wraps)))
            .boxed()
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin> {
        Ok(RestClient::unpin(self, cid).await?)
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin> {
        let path = parse_path(path).map_err(Error::bad_request)?;
        Ok(RestClient::unpin_path(self, &path).await?)
    }

    async fn release_pin(&self, _: Cid, _: Requester) -> Result<()> {
        no_route("releasing a pin for a requester")
    }

    async fn release_pin_for(&self, _: Cid, _: Cid, _: Requester) -> Result<()> {
        no_route("waiting for the successor of a pin")
    }

    async fn release_pin_after(&self, _: Cid, _: Cid, _: Requester) -> Result<()> {
        no_route("waiting for the successor of a pin")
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

    async fn allocation_for_write(&self, _: Cid) -> Result<Pin> {
        no_route("reading a pin with a quorum")
    }

    async fn submitted_allocation(&self, _: Cid) -> Result<Pin> {
        no_route("reading a pin that waits in a batch")
    }

    async fn pinset_outline(&self) -> Result<Option<PinsetOutline>> {
        Ok(None)
    }

    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        Ok(RestClient::status(self, cid, local).await?)
    }

    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        future::join_all(cids.iter().map(|cid| ClusterApi::status(self, *cid, local))).await
    }

    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo> {
        items(RestClient::status_all(self, &status_filter(filter), local))
    }

    async fn replica_counts(&self, cids: &[Cid], purpose: Purpose) -> Result<Vec<ReplicaCount>> {
        match RestClient::replica_counts(self, cids, purpose).await? {
            Some(counts) => Ok(counts),
            None => api::composed_replica_counts(self, cids).await,
        }
    }

    async fn listed_replica_count(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        ReplicaCount::of_statuses(pin, info)
    }

    async fn confirmations(&self) -> Result<Option<Confirmations>> {
        Ok(None)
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

    /// The peer admits each request of this client itself.
    fn admission(&self) -> Option<Arc<Admission>> {
        None
    }

    async fn admit_pins(&self, cids: &[Cid]) -> usize {
        cids.len().max(1)
    }

    async fn check_privacy(&self) -> Result<Option<PeerId>> {
        no_route("checking the privacy of the peer's daemon")
    }

    fn daemon_peers(&self) -> Vec<PeerId> {
        Vec::new()
    }

    async fn query_daemon(&self, _: PeerId, _: &str) -> Result<DaemonResponse> {
        no_route("querying the daemons of peers")
    }

    // Only the proxy beside a daemon makes these reports, and no route takes them.
    fn on_read(&self) {}

    async fn on_mfs_write(&self, _: MfsWrite) {}

    async fn on_mfs_flush(&self) {}

    async fn on_mfs_link(&self, _: Cid) {}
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

//! The commands that change MFS. The daemon runs them, and the cluster replicates the new root.

use std::sync::Arc;

use cluster_api::acknowledgement::Notice;
use cluster_api::{ClusterApi, MfsWrite};
use cluster_http::conn::{PeerAddr, Request};
use cluster_http::respond::Response;
use cluster_http::{long_query, mux};
use cluster_types::go::path::ContentPath;
use cluster_types::go::query::Query;
use cluster_types::parse_cid;
use cluster_types::rpc::Failure;
use http::StatusCode;

use super::{Shared, error, kubo_mode, options};

/// Forwards a command, and returns when it may be acknowledged.
pub(super) async fn write(shared: Arc<Shared>, request: Request, peer: PeerAddr) -> Response {
    let path = mux::decoded_path(request.uri());
    let query = Query::parse(&long_query::of(&request));
    let mut linked = None;
    if path.starts_with(b"/api/v0/files/cp") {
        let source = ContentPath::parse(query.get("arg"), parse_cid).ok();
        linked = source.and_then(|source| source.root);
    }
    let flushes = path.starts_with(b"/api/v0/files/flush")
        || options::switch(&query, &["flush", "f"]) != Ok(Some(false));

    let notice: Notice = request.extensions().get().cloned().unwrap_or_default();
    let api = Arc::clone(&shared.api).reporting_to(notice.clone());

    api.on_mfs_write(MfsWrite::Starting).await;
    let response = shared.forward.send(request, &peer).await;

    let has_succeeded = response.status() == StatusCode::OK;
    if has_succeeded && let Some(cid) = linked {
        api.on_mfs_link(cid).await;
    }
    // A command that fails with status 500 may have changed MFS in part. With another error it has
    // not run.
    if has_succeeded || response.status() == StatusCode::INTERNAL_SERVER_ERROR {
        api.on_mfs_write(MfsWrite::Finished).await;
    }

    if has_succeeded
        && flushes
        && let Err(timeout) = wait_for_flush(&*api, &notice).await
    {
        return error::internal(&timeout.to_string());
    }
    response
}

/// Waits until a second machine has the current root, or fails at the timeout of the request.
pub(super) async fn wait_for_flush(api: &dyn ClusterApi, notice: &Notice) -> Result<(), Failure> {
    let flushed = async {
        api.on_mfs_flush().await;
        Ok(())
    };
    kubo_mode::within(notice.wait_until(), flushed).await
}

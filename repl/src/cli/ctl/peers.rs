//! Commands about the contacted peer and the cluster's members: `id`, `version`, `peers ls` and `peers rm`.

use cluster_compat::types::parse_peer_id;

use super::output::{Failure, Output};
use super::request::Request;

/// Runs the `id` command.
pub(super) async fn id(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.show(&request.client.id().await?)
}

/// Runs the `version` command.
pub(super) async fn version(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.show(&request.client.version().await?)
}

/// Runs the `peers ls` command.
pub(super) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.stream(request.client.peers()).await?;
    // Ignore errors when fetching the lists of missing and drained peers, because a Go peer does not have those
    // endpoints.
    for missing in request.client.missing_peers().await.unwrap_or_default() {
        let since = missing.missing_since.to_string();
        output.note(&format!("{} | {} | missing since {since}", missing.id, missing.peername));
    }
    for drain in request.client.drains().await.unwrap_or_default() {
        output.note(&super::moves::line(&drain));
    }
    for maintenance in request.client.maintenance().await.unwrap_or_default() {
        output.note(&super::maintenance::line(&maintenance));
    }
    Ok(())
}

/// Runs the `peers rm` command.
pub(super) async fn rm(request: &Request<'_>) -> Result<(), Failure> {
    let peer = parse_peer_id(&request.arg(0)).map_err(|error| Failure::new("parsing peer ID", error))?;
    Ok(request.client.peer_rm(peer).await?)
}

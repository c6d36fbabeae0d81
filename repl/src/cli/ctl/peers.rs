//! Commands about the contacted peer and the cluster's members: `id`, `version`, `peers ls` and `peers rm`.

use cluster_compat::types::{PeerId, parse_peer_id};

use super::output::{Failure, Output};
use super::request::Request;
use crate::shell::cache::member_names;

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
    let text = request.arg(0);
    let peer = match parse_peer_id(&text) {
        Ok(peer) => peer,
        // Text that names no member gets the same error as in the Go implementation.
        Err(error) => match member_named(request, &text).await[..] {
            [peer] => peer,
            [] => return Err(Failure::new("parsing peer ID", error)),
            _ => {
                let cause = format!("several peers are called {text:?}; use an ID from \"peers ls\"");
                return Err(Failure::new("finding the peer", cause));
            }
        },
    };
    Ok(request.client.peer_rm(peer).await?)
}

/// Returns the IDs of the members that have the given name.
async fn member_named(request: &Request<'_>, text: &str) -> Vec<PeerId> {
    if text.is_empty() {
        return Vec::new();
    }
    let names = member_names(&request.client).await;
    names.into_iter().filter(|(_, name)| name == text).map(|(id, _)| id).collect()
}

//! Peer names in the parameter `user-allocations`.

use cluster_types::PinOptions;
use cluster_types::go::query::Query;
use cluster_types::values::{PeerError, find_peer, names_in_pings};

use crate::{ClusterApi, Error, Result};

/// Resolves the names of online peers in the parameter `user-allocations`, of which `options` has
/// only the IDs. An ambiguous name is refused. An unknown word is logged and ignored, because Go
/// accepts such a request.
pub async fn resolve_allocations(
    cluster: &dyn ClusterApi,
    query: &Query,
    options: &mut PinOptions,
) -> Result<()> {
    let entries = query
        .get("user-allocations")
        .split(',')
        .filter(|text| !text.is_empty());
    let are_all_ids = options
        .user_allocations
        .as_ref()
        .is_none_or(|ids| ids.len() == entries.clone().count());
    if are_all_ids {
        return Ok(());
    }

    let names = names_in_pings(&cluster.metrics("ping").await?).collect();
    let mut peers = Vec::new();
    let mut unknown = None;
    for text in entries {
        match find_peer(text.trim(), &names) {
            Ok(peer) => peers.push(peer),
            Err(error @ PeerError::Unknown { .. }) => unknown = Some(error),
            Err(error) => {
                return Err(Error::bad_request(format!("user-allocations: {error}")));
            }
        }
    }

    if let Some(error) = unknown {
        tracing::warn!(target: "cluster", "ignoring an entry of user-allocations: {error}");
    }
    options.user_allocations = Some(peers);
    Ok(())
}

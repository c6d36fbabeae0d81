//! The gateway's `cluster_only_gateway` mode, in which it serves only the cluster's content and
//! asks only members.

use http::StatusCode;
use ipld::read::path::Path;

use super::response::GatewayError;
use crate::Core;
use crate::cluster::{Ownership, Scope};
use crate::content::source::Source;
use crate::names::Names;

/// Returns the name resolver for requests of the public.
pub(super) fn names(core: &Core) -> Names {
    if core.network.cluster_only_gateway {
        core.names.within_cluster()
    } else {
        core.names.clone()
    }
}

/// Returns the block source for a gateway request.
pub(super) fn source(core: &Core, is_offline: bool) -> Source {
    if !core.network.cluster_only_gateway {
        return core.gateway_source(is_offline);
    }

    let session = (!is_offline).then(|| {
        let members = core
            .cluster
            .members()
            .into_iter()
            .map(|member| member.node.peer)
            .collect();
        core.fetcher.session().for_gateway().limited_to(members)
    });
    Source::new(core.repo.clone(), session, Some((names(core), is_offline)))
        .within(Scope::new(core.content.clone(), is_offline))
}

/// Fails if the source is confined to the cluster's content, and the root of a path is not part of
/// it.
pub(super) async fn check_root(source: &Source, path: &Path) -> Result<(), GatewayError> {
    let (Some(scope), Path::Immutable { root, .. }) = (source.scope(), path) else {
        return Ok(());
    };
    if Scope::is_probe(root) {
        return Ok(());
    }

    match scope.enter(*root).await? {
        Ownership::Dag(pin) | Ownership::Block(pin) => {
            source.set_root(pin.cid);
            Ok(())
        }
        Ownership::Foreign => Err(not_found(format!(
            "this gateway serves only its own pinned content, and {root} is not part of it"
        ))),
        Ownership::Unknown => Err(indexing()),
    }
}

/// Returns the error for a block about which the cluster cannot tell yet whether it is pinned.
pub(super) fn indexing() -> GatewayError {
    GatewayError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "the pinned content is still being indexed; try again later",
    )
}

fn not_found(message: String) -> GatewayError {
    GatewayError {
        is_missing: true,
        ..GatewayError::new(StatusCode::NOT_FOUND, message)
    }
}

//! The `pin/remote/*` endpoints. The node is not a client of pinning services, so it responds like
//! a Kubo that has none.

use std::sync::Arc;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::rpc::Failure;
use serde_json::json;

use crate::Core;

/// Handles the `pin/remote/service/ls` endpoint.
pub(super) async fn list_services(_core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    Ok(Reply::one(&json!({"RemoteServices": []})))
}

/// Refuses `pin/remote/service/add`. The message leaves out the other arguments, because one is a
/// secret.
pub(super) async fn add_service(_core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let name = &call.args[0];
    Err(Failure::new(format!(
        "cannot add {name:?}: this node does not use remote pinning services; use Kubo for them"
    )))
}

/// Handles `pin/remote/service/rm`. As in Kubo, removing an unknown service succeeds.
pub(super) async fn remove_service(_core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    Ok(Reply::Many(Box::pin(futures::stream::empty())))
}

/// Handles `pin/remote/add`, `pin/remote/ls` and `pin/remote/rm`, which need a service.
pub(super) async fn use_service(_core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    Err(Failure::new(if call.has("service") {
        "service not known"
    } else {
        "a service name must be passed"
    }))
}

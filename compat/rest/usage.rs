//! Handlers for the use of space (`/space`) and for quotas.

use std::sync::Arc;

use cluster_api::{Error, UsageApi};
use cluster_http::respond;
use cluster_types::parse_quota;
use http::StatusCode;

use super::error::Failure;
use super::tokens::refuse_unknown;
use super::{Answer, Call};

/// Returns the API. An implementation without it responds like a peer that lacks the routes.
pub(super) fn api(call: &Call) -> Result<Arc<dyn UsageApi>, Error> {
    call.api.usage().ok_or_else(|| Error::absent("not found"))
}

/// Reads the parameter `quota`.
pub(super) fn quota(call: &Call) -> Result<Option<u64>, Failure> {
    parse_quota(call.query.get("quota")).map_err(Failure::bad_request)
}

/// Handles `GET /space`: says what takes the space.
pub(super) async fn space(call: Call) -> Answer {
    Ok(respond::json(StatusCode::OK, &api(&call)?.space().await?))
}

/// Handles `PUT /tokens/{token}/quota`: sets or lifts a guest's quota.
pub(super) async fn set_quota(call: Call) -> Answer {
    refuse_unknown(&call.query, &["quota"])?;
    let quota_bytes = quota(&call)?;

    let name = call.params.get("token");
    let change = api(&call)?.set_quota(name, quota_bytes).await?;
    Ok(respond::json(StatusCode::OK, &change))
}

//! Handlers for the use of space (`/space`) and for quotas.

use cluster_http::respond;
use cluster_types::parse_quota;
use http::StatusCode;

use super::error::Failure;
use super::tokens::refuse_unknown;
use super::{Answer, Call};

/// Reads the parameter `quota`.
pub(super) fn quota(call: &Call) -> Result<Option<u64>, Failure> {
    parse_quota(call.query.get("quota")).map_err(Failure::bad_request)
}

/// Handles `GET /space`: says what takes the space.
pub(super) async fn space(call: Call) -> Answer {
    let space = call.api.files()?.space().await?;
    Ok(respond::json(StatusCode::OK, &space))
}

/// Handles `PUT /tokens/{token}/quota`: sets or lifts a guest's quota.
pub(super) async fn set_quota(call: Call) -> Answer {
    refuse_unknown(&call.query, &["quota"])?;
    let quota_bytes = quota(&call)?;

    let name = call.params.get("token");
    let change = call.api.access()?.set_quota(name, quota_bytes).await?;
    Ok(respond::json(StatusCode::OK, &change))
}

//! Handlers for the cluster's record of its archives: `/archive`.

use cluster_http::respond;
use cluster_types::excerpt;
use cluster_types::go::quote::quote;
use http::StatusCode;

use super::error::Failure;
use super::{Answer, Call};

/// Maximum length of the ID of a run.
const MAX_RUN_ID_BYTES: usize = 64;

/// Handles `GET /archive`.
pub(super) async fn state(call: Call) -> Answer {
    let state = call.api.operations()?.archive_state().await?;
    Ok(respond::json(StatusCode::OK, &state))
}

/// Handles `PUT /archive/runs/{run}`.
pub(super) async fn record_run(call: Call) -> Answer {
    let id = call.params.get("run").to_owned();
    let is_good = call.flag("good")?;

    let is_plain = id
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    let is_run_id =
        id.len() <= MAX_RUN_ID_BYTES && is_plain && id.starts_with(|c: char| c.is_ascii_digit());
    if !is_run_id {
        let shown = quote(&excerpt(&id));
        return Err(Failure::bad_request(format!(
            "{shown} is not the ID of a run; see \"archive ls\""
        )));
    }

    call.api.operations()?.record_run(&id, is_good).await?;
    Ok(respond::empty_json(StatusCode::NO_CONTENT))
}

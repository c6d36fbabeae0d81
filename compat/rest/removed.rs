//! Handlers that list, restore and forget removed pins.

use cluster_http::respond;
use cluster_types::go::quote::quote;
use cluster_types::go::time::Duration;
use futures::{StreamExt as _, TryStreamExt as _};
use http::StatusCode;

use super::error::{Failure, document};
use super::pins::cid;
use super::{Answer, Call};

/// Handles `GET /removed`: lists the removed pins that this peer remembers.
pub(super) async fn list(call: Call) -> Answer {
    let has_files = call.flag("files")?;
    let since = since(&call)?;

    let records = call.api.files()?.removed_pins(since, call.flag("content")?);
    let shown = records.map_ok(move |mut record| {
        if !has_files {
            record.file = None;
        }
        record
    });
    Ok(respond::stream(shown.boxed(), document).await)
}

/// Handles `POST /removed/{hash}/restore`: restores one pin.
pub(super) async fn restore(call: Call) -> Answer {
    let cid = cid(&call)?;
    let needs_content = call.flag("if-present")?;
    let restored = call.api.files()?.restore_pin(cid, needs_content).await?;
    Ok(respond::json(StatusCode::OK, &restored))
}

/// Handles `POST /removed/restore`: restores the pins that were removed recently.
pub(super) async fn restore_recent(call: Call) -> Answer {
    let missing = || Failure::bad_request("parameter since is missing; give a duration such as 1h");
    let since = since(&call)?.ok_or_else(missing)?;

    let needs_content = call.flag("if-present")?;
    let restored = call.api.files()?.restore_pins(since, needs_content);
    Ok(respond::stream(restored, document).await)
}

/// Handles `DELETE /removed/{hash}`: makes all members forget a removed pin.
pub(super) async fn forget(call: Call) -> Answer {
    call.api.operations()?.forget_pin(cid(&call)?).await?;
    Ok(respond::empty_json(StatusCode::NO_CONTENT))
}

fn since(call: &Call) -> Result<Option<Duration>, Failure> {
    if !call.query.contains("since") {
        return Ok(None);
    }

    let text = call.query.get("since");
    match cluster_types::parse_span(text) {
        Some(span) if span.0 > 0 => Ok(Some(span)),
        _ => Err(Failure::bad_request(format!(
            "parameter since must be a positive duration such as 1h, not {}",
            quote(text)
        ))),
    }
}

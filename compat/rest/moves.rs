//! Handlers that move replicas between peers (drain, move, rebalance), and for maintenance mode.

use cluster_http::respond;
use cluster_types::go::quote::quote;
use futures::{StreamExt as _, TryStreamExt as _, future};
use http::StatusCode;

use super::error::{Failure, document};
use super::pins::target;
use super::{Answer, Call};

/// Handles `POST /peers/{peer}/drain`: starts moving all pins off the peer.
pub(super) async fn drain(call: Call) -> Answer {
    let to = non_empty(call.query.get("to"));
    Ok(respond::json(
        StatusCode::OK,
        &call.api.drain(call.params.get("peer"), to).await?,
    ))
}

/// Handles `DELETE /peers/{peer}/drain`: stops moving pins off the peer and lets it receive new
/// ones.
pub(super) async fn undrain(call: Call) -> Answer {
    call.api.undrain(call.params.get("peer")).await?;
    Ok(respond::empty_json(StatusCode::NO_CONTENT))
}

/// Handles `GET /peers/drained`: lists the peers that get no new pins and whose pins move to other
/// peers.
pub(super) async fn drained(call: Call) -> Answer {
    Ok(respond::json(StatusCode::OK, &call.api.drains().await?))
}

/// Handles `POST /pins/{hash}/move`: moves one replica of the pin to another peer.
pub(super) async fn move_pin(call: Call) -> Answer {
    let (cid, _) = target(&call)?;
    let Some(to) = non_empty(call.query.get("to")) else {
        return Err(Failure::bad_request(
            "parameter to is missing: the peer that receives the replica",
        ));
    };
    let from = non_empty(call.query.get("from"));
    Ok(respond::json(
        StatusCode::OK,
        &call.api.move_pin(cid, to, from).await?,
    ))
}

/// Handles `POST /peers/rebalance`: moves replicas from fuller peers to emptier ones.
pub(super) async fn rebalance(call: Call) -> Answer {
    let is_dry_run = call.flag("dry-run")?;
    let max_bytes = non_empty(call.query.get("max-bytes")).map(|text| {
        let refused = || {
            format!(
                "parameter max-bytes is not a number of bytes: {}",
                quote(text)
            )
        };
        text.parse().map_err(|_| Failure::bad_request(refused()))
    });
    Ok(respond::stream(
        call.api.rebalance(is_dry_run, max_bytes.transpose()?),
        document,
    )
    .await)
}

/// Handles `GET /moves`: reports the progress of replica moves between peers.
pub(super) async fn progress(call: Call) -> Answer {
    Ok(respond::json(StatusCode::OK, &call.api.moves().await?))
}

/// Handles `DELETE /moves` and `DELETE /moves/{hash}`: cancels all replica moves, or the move of
/// one pin.
pub(super) async fn cancel(call: Call) -> Answer {
    let cid = non_empty(call.params.get("hash"))
        .map(|_| target(&call))
        .transpose()?
        .map(|(cid, _)| cid);
    Ok(respond::json(
        StatusCode::OK,
        &call.api.cancel_moves(cid).await?,
    ))
}

/// Handles `POST` and `DELETE /peers/{peer}/maintenance`: turns the peer's maintenance mode on or
/// off.
pub(super) async fn set_maintenance(call: Call, is_on: bool) -> Answer {
    Ok(respond::json(
        StatusCode::OK,
        &call
            .api
            .set_maintenance(call.params.get("peer"), is_on)
            .await?,
    ))
}

/// Handles `GET /peers/maintenance`: lists the peers that are in maintenance mode.
pub(super) async fn maintenance(call: Call) -> Answer {
    Ok(respond::json(
        StatusCode::OK,
        &call.api.maintenance().await?,
    ))
}

/// Handles `GET /peers/{peer}/safe-to-stop`: lists the pins that would have too few replicas if the
/// peer stopped.
pub(super) async fn safe_to_stop(call: Call) -> Answer {
    let allows_shortfall = call.flag("allow-shortfall")?;
    let pins = call.api.safe_to_stop(call.params.get("peer").to_owned());
    let pins = pins
        .try_filter(move |pin| future::ready(!(allows_shortfall && pin.is_tolerable_shortfall())));
    Ok(respond::stream(pins.boxed(), document).await)
}

/// Returns a parameter's value, or `None` if it is empty.
fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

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
    let drain = call
        .api
        .operations()?
        .drain(call.params.get("peer"), to)
        .await?;
    Ok(respond::json(StatusCode::OK, &drain))
}

/// Handles `DELETE /peers/{peer}/drain`: stops moving pins off the peer and lets it receive new
/// ones.
pub(super) async fn undrain(call: Call) -> Answer {
    call.api
        .operations()?
        .undrain(call.params.get("peer"))
        .await?;
    Ok(respond::empty_json(StatusCode::NO_CONTENT))
}

/// Handles `GET /peers/drained`: lists the peers that get no new pins and whose pins move to other
/// peers.
pub(super) async fn drained(call: Call) -> Answer {
    let drains = call.api.operations()?.drains().await?;
    Ok(respond::json(StatusCode::OK, &drains))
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

    let moved = call.api.operations()?.move_pin(cid, to, from).await?;
    Ok(respond::json(StatusCode::OK, &moved))
}

/// Handles `POST /peers/rebalance`: moves replicas from fuller peers to emptier ones.
pub(super) async fn rebalance(call: Call) -> Answer {
    let is_dry_run = call.flag("dry-run")?;
    let max_bytes = match call.query.get("max-bytes") {
        "" => None,
        text => Some(parse_max_bytes(text)?),
    };

    let moves = call.api.operations()?.rebalance(is_dry_run, max_bytes);
    Ok(respond::stream(moves, document).await)
}

fn parse_max_bytes(text: &str) -> Result<u64, Failure> {
    text.parse().map_err(|_| {
        Failure::bad_request(format!(
            "parameter max-bytes is not a number of bytes: {}",
            quote(text)
        ))
    })
}

/// Handles `GET /moves`: reports the progress of replica moves between peers.
pub(super) async fn progress(call: Call) -> Answer {
    let moves = call.api.operations()?.moves().await?;
    Ok(respond::json(StatusCode::OK, &moves))
}

/// Handles `DELETE /moves` and `DELETE /moves/{hash}`: cancels all replica moves, or the move of
/// one pin.
pub(super) async fn cancel(call: Call) -> Answer {
    let cid = if call.params.get("hash").is_empty() {
        None
    } else {
        let (cid, _) = target(&call)?;
        Some(cid)
    };

    let cancelled = call.api.operations()?.cancel_moves(cid).await?;
    Ok(respond::json(StatusCode::OK, &cancelled))
}

/// Handles `POST /peers/{peer}/maintenance`: turns the peer's maintenance mode on.
pub(super) async fn begin_maintenance(call: Call) -> Answer {
    set_maintenance(call, true).await
}

/// Handles `DELETE /peers/{peer}/maintenance`: turns it off.
pub(super) async fn end_maintenance(call: Call) -> Answer {
    set_maintenance(call, false).await
}

async fn set_maintenance(call: Call, is_on: bool) -> Answer {
    let peer = call.params.get("peer");
    let maintenance = call.api.operations()?.set_maintenance(peer, is_on).await?;
    Ok(respond::json(StatusCode::OK, &maintenance))
}

/// Handles `GET /peers/maintenance`: lists the peers that are in maintenance mode.
pub(super) async fn maintenance(call: Call) -> Answer {
    let peers = call.api.operations()?.maintenance().await?;
    Ok(respond::json(StatusCode::OK, &peers))
}

/// Handles `GET /peers/{peer}/safe-to-stop`: lists the pins that would have too few replicas if the
/// peer stopped. With `last-replicas`, lists those that may be lost if it is removed.
pub(super) async fn safe_to_stop(call: Call) -> Answer {
    let allows_shortfall = call.flag("allow-shortfall")?;
    let peer = call.params.get("peer").to_owned();

    let pins = if call.flag("last-replicas")? {
        call.api.operations()?.last_replicas(peer)
    } else {
        call.api.operations()?.safe_to_stop(peer)
    };
    let pins = pins
        .try_filter(move |pin| future::ready(!(allows_shortfall && pin.is_tolerable_shortfall())));
    Ok(respond::stream(pins.boxed(), document).await)
}

/// Returns a parameter's value, or `None` if it is empty.
fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

//! Handlers that read the pinset: `/allocations` and `/backup`.

use cluster_http::respond;
use cluster_types::PinTypes;
use http::StatusCode;

use super::error::{Failure, document};
use super::pins::target;
use super::{Answer, Call, query};

/// Handles `GET /allocations`: lists the pinset.
pub(super) async fn allocations(call: Call) -> Answer {
    let types = PinTypes::parse(call.query.get("filter"))
        .ok_or_else(|| Failure::bad_request("invalid filter value"))?;

    // A request with `local` (a parameter of `GET /pins`) gets every pin, as from the Go
    // implementation. Its search, sort and page parameters are ignored.
    let query = if call.query.get("local").is_empty() {
        query::of(&call)?
    } else {
        None
    };

    match query {
        Some(query) => query::pins(call, query, types).await,
        None => Ok(respond::stream(call.api.allocations(types), document).await),
    }
}

/// Handles `GET /allocations/{hash}`: returns the pinset entry of one CID.
pub(super) async fn allocation(call: Call) -> Answer {
    let (cid, _) = target(&call)?;
    let pin = call.api.allocation(cid).await?;
    Ok(respond::json(StatusCode::OK, &pin))
}

/// Handles `GET /backup`: streams a backup of the pinset.
pub(super) async fn backup(call: Call) -> Answer {
    let items = call.api.operations()?.backup();
    Ok(respond::stream(items, document).await)
}

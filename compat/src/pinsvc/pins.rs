//! Handlers for a single pin: add, get, replace and remove.

use std::collections::BTreeMap;

use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::Deserialize;
use tracing::{debug, error};

use super::error::Failure;
use super::types::Pin;
use super::{Answer, Call, convert};
use crate::api::{ClusterApi, ErrorKind};
use crate::go::query::lossy;
use crate::http::conn::{Request, body_error};
use crate::http::respond::{self, Response};
use crate::types::{self, Cid, Multiaddr, PeerId, parse_cid, parse_multiaddr};

/// Maximum size of a pin request body, which holds only metadata and a few addresses.
const MAX_BODY_BYTES: usize = 1 << 20;

/// Handles `POST /pins`: pins the CID given in the request body.
pub(super) async fn add(call: Call) -> Answer {
    let (cid, wanted) = match body(call.request).await? {
        Body::Pin(cid, wanted) => (cid, wanted),
        Body::Refused(response) => return Ok(response),
    };
    debug!(target: "pinsvcapi", "addPin: {cid}");
    let pin = call.api.pin(convert::to_cluster(wanted, cid)).await?;
    accepted(&*call.api, pin).await
}

/// Handles `POST /pins/{requestID}`. The new pin inherits the old pin's options, except for the name. If the CID is
/// unchanged, the pin is overwritten in place.
pub(super) async fn replace(call: Call) -> Answer {
    let id = call.params.get("requestID").to_owned();
    let (cid, wanted) = match body(call.request).await? {
        Body::Pin(cid, wanted) => (cid, wanted),
        Body::Refused(response) => return Ok(response),
    };
    let old = request_id(&id)?;
    debug!(target: "pinsvcapi", "addPin: {cid} instead of {old}");
    let api = &*call.api;
    let mut wanted = convert::to_cluster(wanted, cid);
    if old == cid {
        api.allocation_for_write(cid).await?;
        return accepted(api, api.pin(wanted).await?).await;
    }
    wanted.options.pin_update = Some(old);
    let pin = api.pin(wanted).await?;
    match api.unpin(old).await {
        Ok(_) => {}
        // Another client has removed the old pin in the meantime.
        Err(failure) if failure.kind == ErrorKind::NotFound => {}
        Err(failure) => return Err(failure.after_other_writes().into()),
    }
    accepted(api, pin).await
}

/// Handles `GET /pins/{requestID}`: returns the status of one pin.
pub(super) async fn get(call: Call) -> Answer {
    let cid = request_id(call.params.get("requestID"))?;
    debug!(target: "pinsvcapi", "getPin: {cid}");
    let info = call.api.status(cid, false).await?;
    let status = convert::to_pin_status(cid, info).ok_or_else(Failure::no_pin)?;
    Ok(respond::json(StatusCode::OK, &status))
}

/// Handles `DELETE /pins/{requestID}`: removes one pin from the pinset.
pub(super) async fn remove(call: Call) -> Answer {
    let cid = request_id(call.params.get("requestID"))?;
    debug!(target: "pinsvcapi", "removePin: {cid}");
    call.api.unpin(cid).await?;
    Ok(respond::empty_json(StatusCode::ACCEPTED))
}

fn request_id(text: &str) -> Result<Cid, Failure> {
    parse_cid(text).map_err(|error| Failure::bad_request(format!("error decoding requestID: {error}")))
}

enum Body {
    Pin(Cid, Pin),
    /// The body could not be read. The response closes the connection, so the rest is not parsed as a new request.
    Refused(Response),
}

async fn body(request: Request) -> Result<Body, Failure> {
    let failed = |error: String| Failure::bad_request(format!("error decoding request body: {error}"));
    let bytes = match Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => {
            let cause = match error.is::<LengthLimitError>() {
                true => format!("length limit exceeded: the limit is {MAX_BODY_BYTES} bytes (1 MiB)"),
                false => body_error(&*error),
            };
            let mut response = failed(cause).into_response();
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            return Ok(Body::Refused(response));
        }
    };
    let pin = Pin::from_body(&lossy(&bytes)).map_err(failed)?;
    let cid = pin.cid.ok_or_else(|| failed("cid is missing".into()))?;
    Ok(Body::Pin(cid, pin))
}

async fn accepted(api: &dyn ClusterApi, pin: types::Pin) -> Answer {
    let delegates = delegates(api, &pin).await;
    let status = super::types::PinStatus { delegates, ..convert::submitted(pin) };
    Ok(respond::json(StatusCode::ACCEPTED, &status))
}

/// Returns the addresses of the IPFS daemons that a pin is allocated to, as announced in their peers' ping metrics.
async fn delegates(api: &dyn ClusterApi, pin: &types::Pin) -> Vec<Multiaddr> {
    let pings = match api.metrics("ping").await {
        Ok(pings) => pings,
        Err(failure) => {
            error!(target: "pinsvcapi", "no delegates: {failure}");
            return Vec::new();
        }
    };
    let announced = pings.into_iter().filter_map(|ping| Some((ping.peer?, daemon_addresses(&ping.value))));
    if pin.is_pin_everywhere() {
        return announced.flat_map(|(_, addresses)| addresses).collect();
    }
    let mut announced: BTreeMap<PeerId, Vec<Multiaddr>> = announced.collect();
    pin.allocations.iter().flatten().flat_map(|peer| announced.remove(peer).unwrap_or_default()).collect()
}

/// Extracts the IPFS daemon's addresses from a ping metric, skipping invalid ones.
fn daemon_addresses(ping: &str) -> Vec<Multiaddr> {
    #[derive(Deserialize, Default)]
    #[serde(default)]
    struct Ping {
        ipfs_addresses: Option<Vec<String>>,
    }
    let ping: Ping = serde_json::from_str(ping).unwrap_or_default();
    ping.ipfs_addresses.iter().flatten().filter_map(|addr| parse_multiaddr(addr).ok()).collect()
}

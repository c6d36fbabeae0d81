//! Handlers for a single pin: add, get, replace and remove.

use std::fmt::Display;

use cluster_api::{self as api, Requester};
use cluster_http::admission;
use cluster_http::conn::{Request, body_error};
use cluster_http::respond::{self, Response};
use cluster_types::go::query::lossy;
use cluster_types::{self as types, Cid, PinType, larger_factors, later_expiry, parse_cid};
use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use http_body_util::LengthLimitError;
use tracing::debug;

use super::error::Failure;
use super::lookup::{Lookup, visible};
use super::types::{Pin, PinStatus};
use super::{Answer, Call, Shared, convert, delegates};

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
    accepted(&call.shared, &call.lookup, pin).await
}

/// Handles `POST /pins/{requestID}`. The new pin has the metadata and origins of the request, and
/// inherits the old pin's replication factors and expiry time, unless the client already has a
/// stronger claim on the new CID. It outlasts every claim that the request ends. If the CID is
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
    let old_pin = api.allocation_for_write(old).await?;
    if old_pin.pin_type == PinType::Data && old_pin.is_internal() {
        return Err(api::Error::not_found().into());
    }

    let replaced = call.lookup.shown(old_pin.clone());
    wanted.options.replication_factor_min = replaced.options.replication_factor_min;
    wanted.options.replication_factor_max = replaced.options.replication_factor_max;
    wanted.options.expire_at = replaced.options.expire_at;

    if old == cid {
        let pin = api.pin(wanted).await?;
        return accepted(&call.shared, &call.lookup, pin).await;
    }
    if !matches!(replaced.pin_type, PinType::Data | PinType::Meta) {
        return Err(api::Error::internal("this pin type cannot be updated").into());
    }

    wanted.outlast_claims(&old_pin, &call.lookup.party);
    if let Some(existing) = visible(api.allocation_for_write(cid).await)? {
        keep_stronger_claim(&call.lookup, &mut wanted, existing);
    }

    if wanted.options.name.is_empty() {
        wanted.options.name = replaced.options.name;
    }
    // The peers of the old pin are preferred, because they have the blocks that both DAGs share.
    // `pin_update` would choose them too, but it also copies the metadata and origins.
    wanted.options.user_allocations = replaced.allocations.filter(|peers| !peers.is_empty());

    let pin = api.pin(wanted).await?;
    match api.release_pin_for(old, cid, Requester::User).await {
        Ok(()) => {}
        // Another client has removed the old pin in the meantime.
        Err(failure) if failure.is_not_found() => {}
        Err(failure) => return Err(failure.after_other_writes().into()),
    }

    accepted(&call.shared, &call.lookup, pin).await
}

/// Raises the replication factors and the expiry time of `wanted` to those of the client's claim on
/// the `existing` pin of the same CID, if it has one.
fn keep_stronger_claim(lookup: &Lookup, wanted: &mut types::Pin, existing: types::Pin) {
    // A token with the scope `own` reads its claim as a pin without marks.
    let is_own = !existing.options.has_marks()
        || existing
            .claims()
            .iter()
            .any(|claim| claim.party == lookup.party);
    if !is_own {
        return;
    }

    let own = lookup.shown(existing).options;
    let factors = larger_factors(wanted.options.factors(), own.factors());
    wanted.options.set_factors(factors);
    wanted.options.expire_at = later_expiry(wanted.options.expire_at, own.expire_at);
}

/// Handles `GET /pins/{requestID}`: returns the status of one pin.
pub(super) async fn get(call: Call) -> Answer {
    let cid = request_id(call.params.get("requestID"))?;
    debug!(target: "pinsvcapi", "getPin: {cid}");

    let Some(found) = call.lookup.status(cid).await? else {
        return Err(Failure::no_pin());
    };

    let status = convert::to_pin_status(cid, found);
    Ok(status_response(&call.shared, StatusCode::OK, status).await)
}

/// Handles `DELETE /pins/{requestID}`: ends the claims of the users, secrets and `add` tokens.
pub(super) async fn remove(call: Call) -> Answer {
    let cid = request_id(call.params.get("requestID"))?;
    debug!(target: "pinsvcapi", "removePin: {cid}");
    call.api.release_pin(cid, Requester::User).await?;
    Ok(respond::empty_json(StatusCode::ACCEPTED))
}

fn request_id(text: &str) -> Result<Cid, Failure> {
    parse_cid(text)
        .map_err(|error| Failure::bad_request(format!("error decoding requestID: {error}")))
}

enum Body {
    Pin(Cid, Pin),
    /// The body could not be read. The response closes the connection, so the rest is not parsed as
    /// a new request.
    Refused(Response),
}

async fn body(request: Request) -> Result<Body, Failure> {
    let failed =
        |error: &dyn Display| Failure::bad_request(format!("error decoding request body: {error}"));
    let bytes = match admission::read_whole(request.into_body(), MAX_BODY_BYTES).await {
        Ok(bytes) => bytes,
        Err(error) => {
            let cause = if error.is::<LengthLimitError>() {
                format!("length limit exceeded: the limit is {MAX_BODY_BYTES} bytes (1 MiB)")
            } else {
                body_error(&*error)
            };
            let mut response = failed(&cause).into_response();
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
            return Ok(Body::Refused(response));
        }
    };

    let pin = Pin::from_body(&lossy(&bytes)).map_err(|cause| failed(&cause))?;
    let cid = pin.cid.ok_or_else(|| failed(&"cid is missing"))?;
    Ok(Body::Pin(cid, pin))
}

async fn accepted(shared: &Shared, lookup: &Lookup, pin: types::Pin) -> Answer {
    let delegates = delegates::of_new_pin(&*shared.api, &pin).await;
    let status = PinStatus {
        delegates,
        ..convert::submitted(lookup.shown(pin))
    };
    Ok(status_response(shared, StatusCode::ACCEPTED, status).await)
}

async fn status_response(shared: &Shared, code: StatusCode, mut status: PinStatus) -> Response {
    delegates::fill(shared, std::slice::from_mut(&mut status)).await;
    respond::json(code, &status)
}

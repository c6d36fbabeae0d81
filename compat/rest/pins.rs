//! Handlers that add, edit and remove pins, by CID or by path. Also handlers that list and remove
//! orphans (IPFS daemon pins that are not allocated to the daemon's peer).

use cluster_api::access::Caller;
use cluster_api::{self as api, ClusterApi, resolve_allocations};
use cluster_http::respond;
use cluster_types::go::path::{ContentPath, InvalidPath};
use cluster_types::{
    Cid, Claim, NOT_UTF8, Party, Pin, PinEdit, PinMode, PinOptions, excerpt, parse_cid,
};
use http::StatusCode;

use super::error::{Failure, document};
use super::{Answer, Call};

/// The parameter with which an unpin also ends the claims of tokens with the scope `own`.
const EVERYONE: &str = "everyone";

/// The parameter with which clients of release 0.4.0 ask for what is now the default.
const SPARE_GUESTS: &str = "spare-guests";

/// A pin as it was before an unpin, with the claims for which it stays.
#[derive(serde::Serialize)]
struct Kept {
    #[serde(flatten)]
    pin: Pin,
    kept_for: Vec<Claim>,
}

/// A written pin, with the options of the request that have no effect.
#[derive(serde::Serialize)]
struct Written {
    #[serde(flatten)]
    pin: Pin,
    overruled: Vec<cluster_types::Overruled>,
}

fn written(pin: Pin, overruled: Vec<cluster_types::Overruled>) -> respond::Response {
    if overruled.is_empty() {
        respond::json(StatusCode::OK, &pin)
    } else {
        respond::json(StatusCode::OK, &Written { pin, overruled })
    }
}

/// Handles `POST /pins/{hash}`: adds the CID to the pinset.
pub(super) async fn pin(call: Call) -> Answer {
    let (cid, mut options) = target(&call)?;
    check_utf8(&call)?;
    resolve_allocations(&*call.api, &call.query, &mut options).await?;

    let expire_at = options.expire_at;
    let factors = options.factors();
    // An update takes its mode from the old pin.
    let mode = options
        .pin_update
        .map_or(options.mode, |_| PinMode::Recursive);
    if Caller::may_write(&call.request) {
        api::keep_recursive(&*call.api, cid, &mut options).await?;
    }
    let pin = call.api.pin(Pin::with_options(cid, options)).await?;

    let mut overruled = pin.overruled(expire_at, factors);
    overruled.extend(pin.overruled_mode(mode));
    Ok(written(pin, overruled))
}

/// Handles `PATCH /pins/{hash}`: changes selected options of an existing pin.
pub(super) async fn edit(call: Call) -> Answer {
    let cid = cid(&call)?;
    let edit = PinEdit::from_query(&call.query).map_err(Failure::bad_request)?;
    check_utf8(&call)?;

    let (expire_at, factors) = edit.requested();
    let pin = call.api.operations()?.edit(cid, edit).await?;
    let overruled = pin.overruled(expire_at, factors);
    Ok(written(pin, overruled))
}

/// Handles `DELETE /pins/{hash}`: removes the CID from the pinset.
pub(super) async fn unpin(call: Call) -> Answer {
    let (cid, _) = target(&call)?;
    let pin = if is_takedown(&call)? {
        call.api.operations()?.take_down(cid).await?
    } else {
        call.api.unpin(cid).await?
    };
    unpinned(&*call.api, pin).await
}

fn is_takedown(call: &Call) -> Result<bool, Failure> {
    let is_takedown = call.flag(EVERYONE)?;
    if call.flag(SPARE_GUESTS)? && is_takedown {
        return Err(Failure::bad_request(format!(
            "the parameters {EVERYONE} and {SPARE_GUESTS} exclude each other; leave one out"
        )));
    }
    Ok(is_takedown)
}

/// Responds to an unpin. Only a pin with marks can have stayed.
async fn unpinned(api: &dyn ClusterApi, pin: Pin) -> Answer {
    if pin.options.has_marks() {
        with_remaining_claims(api, pin).await
    } else {
        Ok(respond::json(StatusCode::OK, &pin))
    }
}

/// Responds with a pin as it was before a removal, and names who still has it.
async fn with_remaining_claims(api: &dyn ClusterApi, pin: Pin) -> Answer {
    let mut kept_for = match api.submitted_allocation(pin.cid).await {
        Ok(left) => left.claims(),
        Err(cause) if cause.is_not_found() => {
            return Ok(respond::json(StatusCode::OK, &pin));
        }
        Err(cause) => return Err(cause.into()),
    };

    kept_for.retain(|claim| !claim.party.is_handover());
    Ok(respond::json(StatusCode::OK, &Kept { pin, kept_for }))
}

/// Handles `POST /pins/{keyType}/{path}`: pins the CID that an IPFS path resolves to.
pub(super) async fn pin_path(call: Call) -> Answer {
    let (path, mut options) = path_target(&call)?;
    check_utf8(&call)?;
    resolve_allocations(&*call.api, &call.query, &mut options).await?;

    let expire_at = options.expire_at;
    let factors = options.factors();
    let pin = call.api.pin_path(&path, options).await?;
    let overruled = pin.overruled(expire_at, factors);
    Ok(written(pin, overruled))
}

/// Handles `DELETE /pins/{keyType}/{path}`: unpins the CID that an IPFS path resolves to.
pub(super) async fn unpin_path(call: Call) -> Answer {
    let (path, _) = path_target(&call)?;
    let pin = if is_takedown(&call)? {
        let cid = call.api.resolve(&path).await?;
        call.api.operations()?.take_down(cid).await?
    } else {
        call.api.unpin_path(&path).await?
    };
    unpinned(&*call.api, pin).await
}

/// Handles `DELETE /pins/{hash}/names`: removes one name of a pin, and the pin with its last name.
pub(super) async fn remove_name(call: Call) -> Answer {
    let cid = cid(&call)?;
    let name = call.query.get("name");
    if name.is_empty() {
        return Err(Failure::bad_request("the parameter name is missing"));
    }

    let pin = call.api.files()?.remove_pin_name(cid, name).await?;
    with_remaining_claims(&*call.api, pin).await
}

/// Handles `GET /pins/{hash}/claims`: lists the parties that need a pin.
pub(super) async fn claims(call: Call) -> Answer {
    let pin = call.api.allocation(cid(&call)?).await?;
    Ok(respond::json(StatusCode::OK, &pin.claims()))
}

/// Handles `DELETE /pins/{hash}/claims`: ends the claim of one party.
pub(super) async fn end_claim(call: Call) -> Answer {
    let cid = cid(&call)?;
    let party = Party::from(call.query.get("party").to_owned());
    if !party.can_leave() && party != Party::users() {
        return Err(Failure::bad_request(format!(
            "invalid party {:?}: it must be user, token/NAME, secret/NAME or cluster/ID",
            excerpt(&party.to_string())
        )));
    }

    let pin = call.api.operations()?.end_claim(cid, party).await?;
    Ok(respond::json(StatusCode::OK, &pin))
}

/// Handles `GET /ipfs/orphans`: lists pins on IPFS daemons that the pinset does not allocate to the
/// daemon's peer.
pub(super) async fn orphans(call: Call) -> Answer {
    let items = call.api.operations()?.orphans(call.is_local());
    Ok(respond::stream(items, document).await)
}

/// Handles `DELETE /ipfs/orphans[/{hash}]`: removes pins that the cluster created on an IPFS daemon
/// but no longer allocates to the daemon's peer.
pub(super) async fn remove_orphans(call: Call) -> Answer {
    let cid = if call.params.get("hash").is_empty() {
        None
    } else {
        Some(cid(&call)?)
    };

    let items = call.api.operations()?.remove_orphans(cid, call.is_local());
    Ok(respond::stream(items, document).await)
}

/// Rejects pin options that are not valid UTF-8, because they could not be stored unchanged.
fn check_utf8(call: &Call) -> Result<(), api::Error> {
    if PinOptions::can_be_stored(&call.query) {
        Ok(())
    } else {
        Err(api::Error::internal(NOT_UTF8))
    }
}

/// Parses the CID in the URL path and the pin options in the query. As in Go, invalid options are
/// rejected even on routes that do not use them.
pub(super) fn target(call: &Call) -> Result<(Cid, PinOptions), Failure> {
    let cid = cid(call)?;
    let options = PinOptions::from_query(&call.query).map_err(Failure::bad_request)?;
    Ok((cid, options))
}

pub(super) fn cid(call: &Call) -> Result<Cid, Failure> {
    let cid = parse_cid(call.params.get("hash"));
    cid.map_err(|error| Failure::bad_request(format!("error decoding Cid: {error}")))
}

/// Parses the IPFS path in the URL path and the pin options in the query.
fn path_target(call: &Call) -> Result<(String, PinOptions), Failure> {
    let rest = call.params.get("path");
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let path = parse_path(call.params.get("keyType"), rest)
        .map_err(|error| Failure::bad_request(format!("error parsing path: {error}")))?;
    let options = PinOptions::from_query(&call.query).map_err(Failure::bad_request)?;
    Ok((path, options))
}

/// Validates and normalises an IPFS path as boxo does.
fn parse_path(namespace: &str, rest: &str) -> Result<String, InvalidPath> {
    let full_path = format!("/{namespace}/{rest}");
    let path = ContentPath::parse(&full_path, parse_cid).map_err(InvalidPath)?;
    Ok(path.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "bafybeigxhyyshaovknmxuqstphof2nyek54wqgvu5om5fkwzklsb4se63u";

    #[test]
    fn paths_are_checked_as_boxo_checks_them() {
        let cases = [
            ("ipfs", format!("{CID}/a/b"), Ok(format!("/ipfs/{CID}/a/b"))),
            ("ipns", "example.org".into(), Ok("/ipns/example.org".into())),
            ("ipns", " ".into(), Ok("/ipns/ ".into())),
            (
                "ipfs",
                "abc".into(),
                Err(
                    r#"invalid path "/ipfs/abc": invalid cid: selected encoding not supported"#
                        .into(),
                ),
            ),
            (
                "ipns",
                String::new(),
                Err(r#"invalid path "/ipns/": path does not have enough components"#.into()),
            ),
            (
                "ipld",
                format!("{CID} /x"),
                Err(format!(
                    r#"invalid path "/ipld/{CID} /x": invalid cid: illegal base32 data at input byte 58"#
                )),
            ),
        ];
        for (namespace, rest, expected) in cases {
            let parsed = parse_path(namespace, &rest).map_err(|error| error.to_string());
            assert_eq!(parsed, expected);
        }
    }
}

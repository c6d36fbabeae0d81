//! Handlers for this peer's identity and for cluster membership.

use std::fmt;

use cluster_http::{admission, respond};
use cluster_types::parse_peer_id;
use http::header::CONNECTION;
use http::{HeaderValue, StatusCode};
use serde::Deserialize;
use serde::de::{IgnoredAny, MapAccess, Visitor};

use super::error::{Failure, document};
use super::{Answer, Call};

/// Maximum size of the body of `POST /peers`. A peer ID has about 50 characters.
const MAX_BODY_BYTES: usize = 64 << 10;

/// Handles `GET /id`: returns this peer's identity, addresses and IPFS daemon.
pub(super) async fn id(call: Call) -> Answer {
    Ok(respond::json(StatusCode::OK, &call.api.id().await?))
}

/// Handles `GET /version`: returns this peer's version.
pub(super) async fn version(call: Call) -> Answer {
    Ok(respond::json(StatusCode::OK, &call.api.version().await?))
}

/// Handles `GET /peers`: lists the cluster members.
pub(super) async fn list(call: Call) -> Answer {
    Ok(respond::stream(call.api.peers(), document).await)
}

/// Handles `GET /peers/missing`: lists the members that have stopped sending pings.
pub(super) async fn missing(call: Call) -> Answer {
    let missing = call.api.operations()?.missing_peers().await?;
    Ok(respond::json(StatusCode::OK, &missing))
}

/// Handles `POST /peers`: adds a peer to the cluster.
pub(super) async fn add(call: Call) -> Answer {
    let bad_body = || Failure::bad_request("error decoding request body");
    let Ok(body) = admission::read_whole(call.request.into_body(), MAX_BODY_BYTES).await else {
        // Close the connection, so that the rest of the body is not parsed as a new request.
        let mut response = bad_body().into_response();
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
        return Ok(response);
    };

    // As in Go, anything after the first JSON value is ignored.
    let first = serde_json::Deserializer::from_slice(&body)
        .into_iter::<AddPeer>()
        .next();
    let request = first.and_then(Result::ok).ok_or_else(bad_body)?;
    let peer = parse_peer_id(&request.peer_id)
        .map_err(|_| Failure::bad_request("error decoding peer_id"))?;

    let added = call.api.peer_add(peer).await?;
    Ok(respond::json(StatusCode::OK, &added))
}

/// Handles `DELETE /peers/{peer}`: removes a peer from the cluster.
pub(super) async fn remove(call: Call) -> Answer {
    let peer = parse_peer_id(call.params.get("peer"))
        .map_err(|error| Failure::bad_request(format!("error decoding Peer ID: {error}")))?;

    // Go ignores the query, so no value is an error.
    if call.query.get("force") == "true" {
        call.api.operations()?.force_peer_rm(peer).await?;
    } else {
        call.api.peer_rm(peer).await?;
    }
    Ok(respond::empty_json(StatusCode::NO_CONTENT))
}

/// Handles `POST /peers/{peer}/admit`: lets the members accept a removed peer again.
pub(super) async fn admit(call: Call) -> Answer {
    call.api
        .operations()?
        .admit_peer(call.params.get("peer"))
        .await?;
    Ok(respond::empty_json(StatusCode::NO_CONTENT))
}

/// The body of `POST /peers`. As with Go's decoder, field names are case-insensitive, the last
/// duplicate wins, and `null` leaves the previous value unchanged.
#[derive(Default)]
struct AddPeer {
    peer_id: String,
}

impl<'de> Deserialize<'de> for AddPeer {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AddPeerVisitor)
    }
}

struct AddPeerVisitor;

impl<'de> Visitor<'de> for AddPeerVisitor {
    type Value = AddPeer;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with peer_id")
    }

    fn visit_unit<E>(self) -> Result<AddPeer, E> {
        Ok(AddPeer::default())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<AddPeer, A::Error> {
        let mut request = AddPeer::default();
        while let Some(key) = map.next_key::<String>()? {
            if !key.eq_ignore_ascii_case("peer_id") {
                map.next_value::<IgnoredAny>()?;
            } else if let Some(peer_id) = map.next_value()? {
                request.peer_id = peer_id;
            }
        }
        Ok(request)
    }
}

/// Handles `POST /ipfs/mfs/restore`: copies the replicated MFS of a peer into this peer's daemon.
pub(super) async fn restore_mfs(call: Call) -> Answer {
    let peer = call.query.get("peer");
    if peer.is_empty() {
        return Err(Failure::bad_request(
            "parameter peer is missing: the name of the peer whose MFS is restored",
        ));
    }

    let restored = call.api.operations()?.restore_mfs(peer).await?;
    Ok(respond::json(StatusCode::OK, &restored))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_parsing_matches_go() {
        let cases = [
            (r#"{"peer_id":"a"}"#, Some("a")),
            (
                r#"{"PEER_ID":"a","x":[1],"peer_id":"b"} trailing"#,
                Some("b"),
            ),
            (r#"{"peer_id":null}"#, Some("")),
            ("null", Some("")),
            ("{}", Some("")),
            ("", None),
            ("x", None),
            ("[]", None),
            (r#"{"peer_id":1}"#, None),
            (r#"{"peer_id":"a""#, None),
        ];
        for (body, expected) in cases {
            let first = serde_json::Deserializer::from_str(body)
                .into_iter::<AddPeer>()
                .next();
            let peer = first.and_then(Result::ok).map(|request| request.peer_id);
            assert_eq!(peer.as_deref(), expected, "{body}");
        }
    }
}

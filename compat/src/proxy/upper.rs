//! Recognises the requests of an upper cluster, whose peer uses this proxy as its IPFS daemon.

use http::HeaderMap;
use http::header::{CONTENT_TYPE, HeaderName};

use crate::api::Requester;

/// The request header with which the proxy of an upper cluster marks the commands that it forwards and that pin.
pub(super) const FROM_CLUSTER: HeaderName = HeaderName::from_static("x-from-cluster");

/// The response header of `pin/ls?cluster-status=true`. It tells an upper cluster that `pin/add` records it as an owner
/// of the pin and does not reset the options of an existing pin.
pub const MERGES_PINS: HeaderName = HeaderName::from_static("x-cluster-merges-pins");

/// The end of the multipart boundary with which a peer of ipfs-cluster-rs imports and pins the roots of an upload.
pub const ROOTS_BOUNDARY: &str = "ipfs-cluster-roots";

/// Returns who has sent a request. The Go implementation does not identify itself, but unlike ordinary clients it sends
/// an empty `Content-Type` header with requests that have no body. ipfs-cluster-rs does the same.
pub(super) fn requester(headers: &HeaderMap) -> Requester {
    let is_go_client =
        headers.get(http::header::USER_AGENT).is_some_and(|agent| agent == "Go-http-client/1.1");
    let content_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    let is_peer =
        content_type.is_some_and(|value| value.is_empty() || value.ends_with(ROOTS_BOUNDARY.as_bytes()));
    match is_go_client && is_peer || headers.contains_key(FROM_CLUSTER) {
        true => Requester::UpperCluster,
        false => Requester::User,
    }
}

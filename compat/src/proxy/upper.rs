//! Recognises the requests of an upper cluster, whose peer uses this proxy as its IPFS daemon.

use std::time::Duration;

use http::HeaderMap;
use http::header::{CONTENT_TYPE, HeaderName};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::Requester;
use crate::types::{PeerId, parse_peer_id};

/// The request header with which the peer of an upper cluster identifies itself. Its value is the peer's ID. Earlier
/// releases send `true`.
pub const FROM_CLUSTER: HeaderName = HeaderName::from_static("x-from-cluster");

/// An upper peer that does not identify itself counts as running for this long after a request. With the default
/// configuration, it asks for the repository's size every 15 seconds.
const ACTIVE_FOR: Duration = Duration::from_secs(120);

/// How long such a peer may take to notice that the proxy has started.
const FIRST_REQUEST_WITHIN: Duration = Duration::from_secs(20);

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

/// Returns the ID of the upper peer that has sent a request, if it identifies itself.
pub(super) fn identity(headers: &HeaderMap) -> Option<PeerId> {
    parse_peer_id(headers.get(FROM_CLUSTER)?.to_str().ok()?).ok()
}

/// Tracks whether an upper peer that does not identify itself uses this proxy. If none does, its claims belong to an
/// upper peer that has since been upgraded.
pub(super) struct AnonymousUpper {
    started_at: Instant,
    seen_at: Mutex<Option<Instant>>,
}

impl Default for AnonymousUpper {
    fn default() -> Self {
        Self { started_at: Instant::now(), seen_at: Mutex::default() }
    }
}

impl AnonymousUpper {
    /// Records a request, and returns whether it comes from such a peer.
    pub(super) fn observe(&self, headers: &HeaderMap) -> bool {
        let is_anonymous = requester(headers) == Requester::UpperCluster && identity(headers).is_none();
        if is_anonymous {
            *self.seen_at.lock() = Some(Instant::now());
        }
        is_anonymous
    }

    /// Returns whether such a peer is running. Just after the proxy's start, this waits for that peer's first request.
    pub(super) async fn is_active(&self) -> bool {
        let is_seen = || self.seen_at.lock().is_some_and(|at| at.elapsed() < ACTIVE_FOR);
        while !is_seen() && self.started_at.elapsed() < FIRST_REQUEST_WITHIN {
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        is_seen()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn upper_peer_is_not_taken_for_stopped_before_it_can_have_sent_a_request() {
        let (upper, mut headers) = (AnonymousUpper::default(), HeaderMap::new());
        headers.insert(FROM_CLUSTER, http::HeaderValue::from_static("true"));
        let request = async {
            tokio::time::sleep(Duration::from_secs(15)).await;
            upper.observe(&headers)
        };
        assert_eq!(tokio::join!(upper.is_active(), request), (true, true));
        tokio::time::sleep(ACTIVE_FOR).await;
        assert!(!upper.is_active().await);
    }
}

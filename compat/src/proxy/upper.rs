//! Recognises the requests of an upper cluster, whose peer uses this proxy as its IPFS daemon.

use std::collections::HashMap;
use std::time::Duration;

use cluster_api::Requester;
use cluster_types::headers::{FROM_CLUSTER, ROOTS_BOUNDARY};
use cluster_types::{PeerId, parse_peer_id};
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use tokio::time::Instant;

/// An upper peer that does not identify itself counts as running for this long after a request.
/// With the default configuration, it asks for the repository's size every 15 seconds.
const ACTIVE_FOR: Duration = Duration::from_secs(120);

/// How long such a peer may take to notice that the proxy has started.
const FIRST_REQUEST_WITHIN: Duration = Duration::from_secs(20);

/// Maximum number of upper peers whose requests are tracked.
const MAX_UPPER_PEERS: usize = 1024;

/// Returns who has sent a request. The Go implementation does not identify itself, but unlike
/// ordinary clients it sends an empty `Content-Type` header with requests that have no body.
/// ipfs-cluster-rs does the same.
pub(super) fn requester(headers: &HeaderMap) -> Requester {
    let is_go_client = headers
        .get(http::header::USER_AGENT)
        .is_some_and(|agent| agent == "Go-http-client/1.1");
    let content_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    let is_peer = content_type
        .is_some_and(|value| value.is_empty() || value.ends_with(ROOTS_BOUNDARY.as_bytes()));

    if (is_go_client && is_peer) || headers.contains_key(FROM_CLUSTER) {
        Requester::UpperCluster
    } else {
        Requester::User
    }
}

/// Returns the ID of the upper peer that has sent a request, if it identifies itself.
pub(super) fn identity(headers: &HeaderMap) -> Option<PeerId> {
    parse_peer_id(headers.get(FROM_CLUSTER)?.to_str().ok()?).ok()
}

/// Tracks whether an upper peer that does not identify itself uses this proxy. If none does, its
/// claims belong to an upper peer that has since been upgraded.
pub(super) struct AnonymousUpper {
    started_at: Instant,
    seen_at: Mutex<Option<Instant>>,
    /// The times of the first and the last request in the current run of each upper peer that
    /// identifies itself.
    runs: Mutex<HashMap<PeerId, (Instant, Instant)>>,
}

impl Default for AnonymousUpper {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            seen_at: Mutex::default(),
            runs: Mutex::default(),
        }
    }
}

impl AnonymousUpper {
    /// Records a request, and returns whether it comes from such a peer.
    pub(super) fn observe(&self, headers: &HeaderMap) -> bool {
        if requester(headers) != Requester::UpperCluster {
            return false;
        }

        let now = Instant::now();
        let Some(peer) = identity(headers) else {
            *self.seen_at.lock() = Some(now);
            return true;
        };

        let mut runs = self.runs.lock();
        runs.retain(|_, (_, last_at)| now < *last_at + FIRST_REQUEST_WITHIN);
        if runs.len() < MAX_UPPER_PEERS || runs.contains_key(&peer) {
            let (_, last_at) = runs.entry(peer).or_insert((now, now));
            *last_at = now;
        }
        false
    }

    /// Returns whether such a peer runs beside the upper peer `asking`. Earlier requests may have
    /// come from the same machine before its upgrade, so this waits for a later request, or until
    /// such a peer has been silent for too long.
    pub(super) async fn runs_beside(&self, asking: Option<PeerId>) -> bool {
        let run = asking.and_then(|peer| self.runs.lock().get(&peer).copied());
        let since = run.map_or_else(Instant::now, |(first_at, _)| first_at);

        loop {
            let seen_at = self.seen_at.lock().filter(|at| at.elapsed() < ACTIVE_FOR);
            match seen_at {
                Some(at) if at >= since || asking.is_none() => return true,
                None if self.started_at.elapsed() >= FIRST_REQUEST_WITHIN => return false,
                _ => tokio::time::sleep(Duration::from_millis(250)).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(sender: &str) -> HeaderMap {
        HeaderMap::from_iter([(FROM_CLUSTER, sender.parse().unwrap())])
    }

    #[tokio::test(start_paused = true)]
    async fn upper_peer_is_not_taken_for_stopped_before_it_can_have_sent_a_request() {
        let upper = AnonymousUpper::default();
        let peer = Some(PeerId::random());
        let request = async {
            tokio::time::sleep(Duration::from_secs(15)).await;
            upper.observe(&from("true"))
        };
        assert_eq!(tokio::join!(upper.runs_beside(peer), request), (true, true));
        tokio::time::sleep(ACTIVE_FOR).await;
        assert!(!upper.runs_beside(peer).await);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_before_an_upgrade_are_not_taken_for_those_of_another_peer() {
        let upper = AnonymousUpper::default();
        let peer = PeerId::random();
        upper.observe(&from("true"));
        tokio::time::sleep(Duration::from_secs(5)).await;
        upper.observe(&from(&peer.to_string()));
        assert!(!upper.runs_beside(Some(peer)).await);
    }
}

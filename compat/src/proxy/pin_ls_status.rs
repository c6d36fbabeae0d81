//! `pin/ls` with pin statuses, for an outer cluster that uses this proxy as its IPFS daemon.
//!
//! A plain `pin/ls` reports every pin in the pinset as pinned. With `cluster-status=true`, which Kubo's clients never
//! send, each line also carries the pin's status, so that the outer cluster can show it.

use futures::{StreamExt, stream};
use http::header::HeaderMap;
use http_body::Frame;
use serde::Serialize;

use super::lines::streamed;
use super::options;
use crate::api::ClusterApi;
use crate::go::json;
use crate::go::query::Query;
use crate::http::respond::{self, Lines, Response, X_STREAM_ERROR};
use crate::types::{Cid, GlobalPinInfo, PinInfoShort, TrackerStatus};

/// The query option with which a client asks `pin/ls` to include each pin's cluster status.
const OPTION: &str = "cluster-status";

/// Precedence of the peers' statuses, highest first. The highest status present is reported for the pin.
const PRECEDENCE: [TrackerStatus; 7] = [
    TrackerStatus::PIN_ERROR,
    TrackerStatus::UNEXPECTEDLY_UNPINNED,
    TrackerStatus::PIN_QUEUED,
    TrackerStatus::PINNING,
    TrackerStatus::PINNED,
    TrackerStatus::SHARDED,
    TrackerStatus::CLUSTER_ERROR,
];

/// One `pin/ls` line with the pin's status.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Line {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Type")]
    kind: &'static str,
    #[serde(rename = "Status")]
    status: TrackerStatus,
    #[serde(rename = "Error", skip_serializing_if = "String::is_empty")]
    error: String,
}

impl Line {
    fn new(cid: &Cid, kind: &'static str, info: &GlobalPinInfo) -> Self {
        let rank = |row: &&PinInfoShort| PRECEDENCE.iter().position(|status| *status == row.status);
        let reported = info.peer_map.values().filter(|row| PRECEDENCE.contains(&row.status)).min_by_key(rank);
        let (status, error) = match reported {
            // A sharded pin counts as pinned, because its shards are separate pins with their own statuses.
            Some(row) if row.status == TrackerStatus::SHARDED => (TrackerStatus::PINNED, String::new()),
            Some(row) if row.error.is_empty() => (row.status, String::new()),
            Some(row) => (row.status, format!("{}: {}", row.peername, row.error)),
            None => (TrackerStatus::PIN_QUEUED, String::new()),
        };
        Self { cid: cid.to_string(), kind, status, error }
    }
}

/// Returns whether a `pin/ls` request asks for each pin's cluster status.
pub(super) fn is_requested(query: &Query) -> bool {
    options::is_on(query, &[OPTION])
}

/// Returns the JSON line with the status of one existing pin.
pub(super) async fn one(api: &dyn ClusterApi, cid: Cid, kind: &'static str) -> Result<Vec<u8>, String> {
    let info = api.status(cid, false).await.map_err(|cause| cause.message)?;
    Ok(json::to_vec(&Line::new(&cid, kind, &info)))
}

/// Streams all pins with their statuses. All are reported as recursive, so a list of direct pins is empty.
pub(super) fn all(api: &dyn ClusterApi, is_direct: bool) -> Response {
    let pins =
        if is_direct { stream::empty().boxed() } else { api.status_all(TrackerStatus::UNDEFINED, false) };
    let mut lines = Lines::default();
    let mut trailers = HeaderMap::new();
    let frames = pins.map(Some).chain(stream::once(async { None })).filter_map(move |item| {
        let frame = match item {
            Some(Ok(info)) => {
                info.cid.map(|cid| Frame::data(lines.line(&Line::new(&cid, "recursive", &info))))
            }
            Some(Err(e)) => {
                trailers.append(X_STREAM_ERROR, respond::header_safe(&e.message));
                None
            }
            None if trailers.is_empty() => None,
            None => Some(Frame::trailers(std::mem::take(&mut trailers))),
        };
        futures::future::ready(frame.map(Ok))
    });
    streamed(frames)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::time::Time;
    use crate::types::parse_cid;

    #[test]
    fn highest_precedence_peer_status_is_reported() {
        let cid = parse_cid("QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq").unwrap();
        let reported = |statuses: &[TrackerStatus]| {
            let mut info = GlobalPinInfo::default();
            for (n, status) in statuses.iter().enumerate() {
                let error = if *status == TrackerStatus::PIN_ERROR { "no" } else { "" };
                let short = PinInfoShort {
                    peername: format!("peer{n}"),
                    ipfs_peer_id: None,
                    ipfs_peer_addresses: Vec::new(),
                    status: *status,
                    timestamp: Time::ZERO,
                    error: error.into(),
                    attempt_count: 0,
                    priority_pin: false,
                    retained: None,
                };
                info.peer_map.insert(n.to_string(), short);
            }
            let line = Line::new(&cid, "recursive", &info);
            (line.status, line.error)
        };
        let (pinned, pinning, failed) =
            (TrackerStatus::PINNED, TrackerStatus::PINNING, TrackerStatus::PIN_ERROR);
        assert_eq!(reported(&[pinned, TrackerStatus::REMOTE]), (pinned, String::new()));
        assert_eq!(reported(&[pinned, pinning]), (pinning, String::new()));
        assert_eq!(reported(&[pinning, failed]), (failed, "peer1: no".into()));
        assert_eq!(reported(&[TrackerStatus::CLUSTER_ERROR, pinned]), (pinned, String::new()));
        assert_eq!(reported(&[TrackerStatus::SHARDED]), (pinned, String::new()));
        assert_eq!(reported(&[TrackerStatus::REMOTE]), (TrackerStatus::PIN_QUEUED, String::new()));
    }
}

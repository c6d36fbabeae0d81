//! A model of the IPFS proxy of a lower cluster, as the daemon of an upper peer.
//!
//! The lower cluster is a simulated one of its own. In the model of a Go proxy, it lists each pin
//! as soon as it has accepted it, and any unpin removes the whole pin.

use std::fmt;
use std::sync::Arc;

use cluster_compat::api::{ClusterApi, PIN_NOT_FOUND, PinRequest, Requester, Result};
use cluster_compat::proxy::{CLUSTER_ID, MERGES_PINS};
use cluster_compat::types::{Cid, Party, PeerId, Pin, PinTypes, Purpose, parse_cid};
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryStreamExt as _};
use kubo::InProcessDaemon;
use parking_lot::Mutex;
use requests::Cluster;
use serde_json::json;

use super::daemon::{Response, body, error};

/// The implementation that a lower cluster runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lower {
    Rust,
    Go,
}

/// The peer that currently runs on a machine, if any.
pub(super) type Running = Arc<Mutex<Option<Cluster>>>;

#[derive(Clone)]
pub(super) struct Proxy {
    pub(super) kind: Lower,
    pub(super) upper: PeerId,
    pub(super) peer: Running,
    /// The daemon of the lower peer, which gets all other commands.
    pub(super) daemon: Arc<dyn InProcessDaemon>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proxy of {:?}", self.daemon)
    }
}

impl Proxy {
    async fn handle(self, command: String) -> Response {
        let Some(peer) = self.peer.lock().clone() else {
            return Err(std::io::Error::other("connect: connection refused"));
        };
        let (name, query) = command.split_once('?').unwrap_or((&command, ""));
        let cids: Vec<Cid> = query
            .split('&')
            .filter_map(|part| parse_cid(part.strip_prefix("arg=")?).ok())
            .collect();
        let api = peer.acting_for(Party::upper_cluster(self.upper)).unwrap();
        let done = match (name, self.kind) {
            ("pin/ls", _) => {
                return self
                    .list(&peer, cids, query)
                    .await
                    .unwrap_or_else(|cause| error(&cause.message));
            }
            ("pin/add", Lower::Go) => peer.pin(Pin::new(cids[0])).await.map(drop),
            ("pin/update", Lower::Go) => {
                let mut pin = Pin::new(cids[1]);
                if let Ok(old) = peer.allocation(cids[0]).await {
                    pin.options = old.options;
                }
                peer.pin(pin).await.map(drop)
            }
            ("pin/rm", Lower::Go) => peer.unpin(cids[0]).await.map(drop),
            ("pin/add", _) => api
                .merge_pin(PinRequest::new(Pin::new(cids[0]), Requester::UpperCluster))
                .await
                .map(drop),
            ("pin/rm", _) => api.release_pin(cids[0], Requester::UpperCluster).await,
            _ => return self.daemon.run(&command).await,
        };
        match done {
            Ok(()) => body(200, json!({ "Pins": [cids[0].to_string()] }).to_string()),
            Err(cause) if cause.status() == 404 => error(PIN_NOT_FOUND),
            Err(cause) => error(&cause.message),
        }
    }

    async fn list(&self, peer: &Cluster, mut cids: Vec<Cid>, query: &str) -> Result<Response> {
        let is_direct = self.kind == Lower::Rust && query.contains("type=direct");
        for cid in &cids {
            if is_direct || peer.allocation(*cid).await.is_err() {
                return Ok(error(&format!("path '{cid}' is not pinned")));
            }
        }
        if cids.is_empty() && !is_direct {
            cids = peer
                .allocations(PinTypes::ALL)
                .map_ok(|pin| pin.cid)
                .try_collect()
                .await?;
        }
        let purpose = if query.contains("cluster-verify=true") {
            Purpose::Release
        } else {
            Purpose::Report
        };
        let mut lines = String::new();
        for cids in cids.chunks(32) {
            if self.kind == Lower::Go {
                lines.extend(cids.iter().map(|cid| {
                    format!(
                        "{}\n",
                        json!({ "Cid": cid.to_string(), "Type": "recursive" })
                    )
                }));
                continue;
            }
            for count in peer.replica_counts(cids, purpose).await? {
                let cid = count.cid.to_string();
                let status = count.verdict().to_string();
                lines += &format!(
                    "{}\n",
                    json!({ "Cid": cid, "Type": "recursive", "Status": status })
                );
            }
        }
        Ok(body(200, lines))
    }
}

impl InProcessDaemon for Proxy {
    fn run(&self, command: &str) -> BoxFuture<'static, Response> {
        self.clone().handle(command.to_owned()).boxed()
    }

    fn headers(&self) -> http::HeaderMap {
        let mut headers = http::HeaderMap::new();
        headers.insert(
            http::header::SERVER,
            "ipfs-cluster/ipfsproxy/1.1.6".parse().unwrap(),
        );
        if self.kind == Lower::Rust {
            headers.insert(MERGES_PINS, "true".parse().unwrap());
            if let Some(id) = self.peer.lock().as_ref().and_then(ClusterApi::cluster_id) {
                headers.insert(CLUSTER_ID, id.to_string().parse().unwrap());
            }
        }
        headers
    }
}

//! Sends the changes of a folder to its *coordinator*: the reachable member with folders that is
//! closest to its name. Peers that disagree about it make concurrent versions, which are merged.

use std::sync::Arc;

use cluster_api::{Error, ErrorKind, Result};
use cluster_types::go::json;
use cluster_types::{NameVersion, PeerId, VersionState};
use folders::{Applied, Request};
use net::rpc::Call;
use placement::n_closer;
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::host::ClusterHost;
use super::queue::Queue;

/// The argument of `Cluster.Edit` for a folder. It is JSON in a byte string, and an edit is a map.
#[derive(Serialize, Deserialize)]
struct Forwarded {
    name: String,
    request: Request,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    Applied(Box<Outcome>),
    Refused(String),
    Absent(String),
    /// The coordinator has failed, and another peer may do better.
    Failed(String),
}

/// The result of a request.
#[derive(Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) version: NameVersion,
    /// The version on which it builds, if it is new.
    pub(super) parent: Option<NameVersion>,
    /// The IDs of the peers that protect its new directories.
    pub(super) holders: Vec<String>,
}

impl Outcome {
    fn of(applied: &Applied) -> Result<Self> {
        let version = describe(&applied.version);
        Ok(Self {
            version: version
                .ok_or_else(|| Error::internal("the folder is being merged; try again"))?,
            parent: applied.parent.as_ref().and_then(describe),
            holders: applied.holders.iter().map(ToString::to_string).collect(),
        })
    }
}

pub(super) fn describe(version: &folders::Version) -> Option<NameVersion> {
    let claim = version.claim.clone()?;
    let is_active = claim.is_active;
    let mut described = NameVersion::new(claim, version.cid, version.placement.factors);
    if is_active {
        described.state = VersionState::Current;
    }
    Some(described)
}

pub(crate) struct Coordinators {
    host: Arc<ClusterHost>,
    pub(super) queue: Arc<Queue>,
}

impl Coordinators {
    pub(super) fn new(host: &Arc<ClusterHost>, queue: Arc<Queue>) -> Arc<Self> {
        Arc::new(Self {
            host: Arc::clone(host),
            queue,
        })
    }

    /// Returns this peer, and the members that it could send changes to.
    pub(super) fn candidates(&self) -> Vec<PeerId> {
        let membership = self.host.placement.membership();
        let has_folders = |peer: &PeerId| {
            let ping = membership.last_ping(peer);
            self.host.members.is_connected(peer) && ping.is_some_and(|it| it.has_folders())
        };

        let mut members = membership.live_members();
        members.retain(|peer| *peer != self.host.peer && has_folders(peer));
        members.push(self.host.peer);
        members
    }

    /// Returns those of `candidates` that come before this peer, the closest first.
    pub(super) fn closer_to(&self, name: &str, candidates: &[PeerId]) -> Vec<PeerId> {
        let key = wire::crdt_pb::node_cid(name.as_bytes());
        let n_before = n_closer(&key, &self.host.peer, candidates) as usize;
        if n_before == 0 {
            return Vec::new();
        }

        let mut closer = candidates.to_vec();
        closer.sort_by_cached_key(|peer| n_closer(&key, peer, candidates));
        closer.truncate(n_before);
        closer
    }

    /// Has a request applied by the closest peer that can.
    pub(super) async fn apply(&self, name: &str, request: Request) -> Result<Outcome> {
        let forwarded = Forwarded {
            name: name.to_owned(),
            request,
        };

        // A request that a failed coordinator has applied is recognised by its ID.
        for peer in self.closer_to(name, &self.candidates()) {
            match self.forward(peer, &forwarded).await {
                Reply::Applied(outcome) => return Ok(*outcome),
                Reply::Refused(message) => return Err(Error::bad_request(message)),
                Reply::Absent(message) => {
                    let kind = ErrorKind::NotFound;
                    return Err(Error { kind, message });
                }
                Reply::Failed(cause) => {
                    debug!(target: "cluster", "{peer} does not coordinate a change of {name}: {cause}");
                }
            }
        }
        Outcome::of(&self.queue.apply(name, forwarded.request).await?)
    }

    async fn forward(&self, peer: PeerId, forwarded: &Forwarded) -> Reply {
        let argument = wire::daemon::encode_bytes(&json::to_vec(forwarded));
        let reply = match self
            .host
            .members
            .request(peer, Call::Edit, &argument, None)
            .await
        {
            Ok(reply) => wire::daemon::decode_bytes(&reply).unwrap_or_default(),
            Err(cause) => return Reply::Failed(cause.to_string()),
        };
        serde_json::from_slice(&reply).unwrap_or_else(|cause| Reply::Failed(cause.to_string()))
    }

    /// Applies a request of another peer. Returns `None` if the argument is the edit of a pin.
    pub(crate) async fn serve(&self, argument: &[u8]) -> Option<Vec<u8>> {
        let text = wire::daemon::decode_bytes(argument).ok()?;
        let Forwarded { name, request } = serde_json::from_slice(&text).ok()?;

        let applied = self.queue.apply(&name, request).await;
        let reply = match applied.and_then(|applied| Outcome::of(&applied)) {
            Ok(outcome) => Reply::Applied(Box::new(outcome)),
            Err(cause) if cause.is_bad_request() => Reply::Refused(cause.message),
            Err(cause) if cause.is_not_found() => Reply::Absent(cause.message),
            Err(cause) => Reply::Failed(cause.message),
        };
        Some(wire::daemon::encode_bytes(&json::to_vec(&reply)))
    }
}

//! Sends the changes of a folder to its *coordinator*: the reachable member with journals that is
//! closest to its ID. Peers that disagree about it make concurrent versions, which are merged.
//!
//! A member of release 0.4.0 is never asked, but may ask. Its requests are a subset of ours, and get
//! only the replies that it knows.

use std::sync::Arc;

use cluster_api::{Code, Error, Result};
use cluster_types::go::json;
use cluster_types::{NameVersion, PeerId, VersionState};
use folders::{Applied, Event, Request};
use http::StatusCode;
use net::rpc::{self, Encoding, Method};
use placement::n_closer;
use serde::{Deserialize, Serialize};
use tracing::debug;
use wire::daemon::encode_bytes;
use wire::encoding::decode_json;

use super::host::ClusterHost;
use super::queue::Queue;

/// The argument of `Cluster.Edit` for a folder. It is JSON in a byte string, and an edit is a map.
///
/// It and its reply may have 128 MiB, like every message with pins. That leaves more than 1,000 bytes
/// for each of the steps of the largest request.
#[derive(Serialize, Deserialize)]
struct Forwarded {
    #[serde(rename = "name")]
    id: String,
    request: Request,
}

impl rpc::Request for Forwarded {
    type Reply = Reply;
    const METHOD: Method = peer::writes::EDIT.variant();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| encode_bytes(&json::to_vec(request)),
        read: |data| Ok(decode_json(data).ok()),
        write_reply: |reply| encode_bytes(&json::to_vec(&reply)),
        read_reply: |_, data, _| decode_json(data),
    };
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    Applied(Box<Outcome>),
    Refused(String),
    Absent(String),
    /// A path does not have the content that the request requires.
    Changed(String),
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
    /// What the request has moved, removed and restored, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) events: Vec<Event>,
}

impl Outcome {
    fn of(applied: Applied) -> Result<Self> {
        let version = describe(&applied.version);
        Ok(Self {
            version: version
                .ok_or_else(|| Error::internal("the folder is being merged; try again"))?,
            parent: applied.parent.as_ref().and_then(describe),
            holders: applied.holders.iter().map(ToString::to_string).collect(),
            events: applied.events,
        })
    }
}

/// Returns a version as the API has it, with the ID of its folder as its name.
pub(crate) fn describe(version: &folders::Version) -> Option<NameVersion> {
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
        let can_coordinate = |peer: &PeerId| {
            let ping = membership.last_ping(peer);
            self.host.members.is_connected(peer)
                && ping.is_some_and(|it| it.has_folders() && it.has_journals())
        };

        let mut members = membership.live_members();
        members.retain(|peer| *peer != self.host.peer && can_coordinate(peer));
        members.push(self.host.peer);
        members
    }

    /// Returns those of `candidates` that come before this peer, the closest first.
    pub(super) fn closer_to(&self, id: &str, candidates: &[PeerId]) -> Vec<PeerId> {
        let key = wire::crdt_pb::node_cid(id.as_bytes());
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
    pub(super) async fn apply(&self, id: &str, request: Request) -> Result<Outcome> {
        let forwarded = Forwarded {
            id: id.to_owned(),
            request,
        };

        // A request that a failed coordinator has applied is recognised by its ID.
        for peer in self.closer_to(id, &self.candidates()) {
            let reply = self.host.members.send(peer, &forwarded, None).await;
            match reply.unwrap_or_else(|cause| Reply::Failed(cause.to_string())) {
                Reply::Applied(outcome) => return Ok(*outcome),
                Reply::Refused(message) => return Err(refusal(StatusCode::BAD_REQUEST, message)),
                Reply::Absent(message) => return Err(refusal(StatusCode::NOT_FOUND, message)),
                Reply::Changed(message) => return Err(Error::new(Code::Changed, message)),
                Reply::Failed(cause) => {
                    debug!(target: "cluster", "{peer} does not coordinate a change of {id}: {cause}");
                }
            }
        }
        Outcome::of(self.queue.apply(id, forwarded.request).await?)
    }

    /// Applies the requests of other peers from now on.
    pub(super) fn serve(&self, calls: &rpc::Registry) {
        calls.serve(&self.queue, |queue, Forwarded { id, request }| async move {
            let applied = queue.apply(&id, request).await;
            Ok(match applied.and_then(Outcome::of) {
                Ok(outcome) => Reply::Applied(Box::new(outcome)),
                Err(cause) if cause.code == Code::Changed => Reply::Changed(cause.message),
                Err(cause) if cause.is_bad_request() => Reply::Refused(cause.message),
                Err(cause) if cause.is_not_found() => Reply::Absent(cause.message),
                Err(cause) => Reply::Failed(cause.message),
            })
        });
    }
}

/// Restores the code of a coordinator's refusal, such as that of a full quota. The reply has only
/// its text.
fn refusal(status: StatusCode, message: String) -> Error {
    Error::new(Code::of_text(status, &message), message)
}

#[cfg(test)]
mod tests {
    use cluster_types::FolderChange;
    use folders::Step;

    use super::*;

    #[test]
    fn request_of_release_0_4_0_is_understood() {
        let text = r#"{"name":"papers","request":{"id":7,"changes":[{"op":"move","from":"a","to":"b"}],
            "upload":null,"expect":null,"keep":null,"placement":{"factors":[-1,-1],"peers":[]},
            "is_moved":false}}"#;
        let forwarded: Forwarded = serde_json::from_str(text).unwrap();

        let replacing_move = Step::Change(FolderChange::Move {
            from: "a".to_owned(),
            to: "b".to_owned(),
        });
        assert_eq!(forwarded.id, "papers");
        assert_eq!(forwarded.request.changes, [replacing_move]);
    }
}

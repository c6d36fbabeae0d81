//! Serves the methods that Go peers have too. Each of ours is served by its own component.

use std::sync::Arc;

use async_trait::async_trait;
use base::task::Tasks;
use bytes::Bytes;
use cluster_types::{PeerId, Pin, PinInfo, TrackerStatus, Version};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, stream};
use macros::outline_futures;
use net::rpc::{Arguments, Call, Closed, Failure, Handler, Method, Outcome, Outcomes, Routes};
use placement::Placement;
use state::consensus::Consensus;
use tracker::Tracker;
use wire::encoding::{cid_argument, no_argument};
use wire::msgpack::{Reader, Writer};

use super::VERSION;
use super::ipfs::repos::Repos;
use super::membership::peers::PeerDirectory;
use super::membership::removal::{LastBlocks, PeerRemoval};
use super::reports::status::StatusQueries;
use super::uploads::received::{RECEIPT, store_blocks};

/// The reply of a method without a result: an empty MessagePack map.
const DONE: &[u8] = b"\x80";

/// Dispatches the calls of other peers to the components of this peer.
#[derive(Clone)]
pub(super) struct RpcHandler {
    /// Calls that no other peer may make.
    pub(super) closed: Closed,
    pub(super) routes: Arc<Routes>,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) ipfs: kubo::Client,
    pub(super) tracker: Tracker,
    pub(super) placement: Placement,
    pub(super) tasks: Tasks,
    pub(super) statuses: Arc<StatusQueries>,
    pub(super) repos: Arc<Repos>,
    pub(super) directory: Arc<PeerDirectory>,
    pub(super) removal: Arc<PeerRemoval>,
    pub(super) foreign: net::ForeignPeers,
}

#[async_trait]
#[outline_futures]
impl Handler for RpcHandler {
    fn is_trusted(&self, peer: &PeerId) -> bool {
        self.consensus.is_trusted(peer)
    }

    fn foreign_peers(&self) -> Option<&net::ForeignPeers> {
        Some(&self.foreign)
    }

    fn is_closed(&self, method: &Method) -> bool {
        self.closed.includes(method)
    }

    fn is_exposed(&self, peer: &PeerId) -> bool {
        self.placement.privacy().is_exposed(peer)
    }

    fn routes(&self) -> Option<&Routes> {
        Some(&self.routes)
    }

    async fn call(&self, call: Call, argument: Bytes) -> Outcome {
        match call {
            Call::Id => {
                no_argument(&argument)?;
                Ok(wire::id::encode(&self.directory.id().await))
            }
            Call::Version => {
                no_argument(&argument)?;
                Ok(wire::id::encode_version(&Version {
                    version: VERSION.into(),
                }))
            }
            Call::PeerAdd => {
                let peer = peer(&argument)?;
                let added = self.directory.peer_add(peer).await?;
                Ok(wire::id::encode(&added))
            }
            Call::PeerRemove => {
                let peer = peer(&argument)?;
                self.removal.peer_rm(peer, LastBlocks::Keep).await?;
                Ok(DONE.to_vec())
            }
            Call::RecoverLocal => {
                let cid = cid_argument(&argument)?;
                let row = self.statuses.recover_local(&cid).await?;
                Ok(wire::status::encode(&row))
            }
            Call::RepoGcLocal => {
                no_argument(&argument)?;
                let (collected, kept) = self.repos.gc_local().await?;
                Ok(wire::gc::encode(&collected, kept))
            }
            Call::Status => {
                let row = self.tracker.status(&cid_argument(&argument)?).await;
                Ok(wire::status::encode(&row))
            }
            Call::Recover => {
                let cid = cid_argument(&argument)?;
                let row = self.tracker.recover(&cid).await.map_err(Failure::method)?;
                Ok(wire::status::encode(&row))
            }
            Call::RepoStat => {
                no_argument(&argument)?;
                // The caller takes this error for an offline daemon, and repairs.
                if let Some(fault) = self.tracker.storage_fault() {
                    return Err(Failure::method(fault.text));
                }
                let usage = self.ipfs.repo_usage().await.map_err(Failure::method)?;
                Ok(wire::gc::encode_stat(&usage))
            }
            Call::SwarmPeers => {
                no_argument(&argument)?;
                let peers = self.ipfs.swarm_peers().await.map_err(Failure::method)?;
                Ok(Writer::one(|out| out.peers(&peers)))
            }
            Call::LogPin => {
                let pin = pin(&argument)?;
                self.consensus.log_pin(pin).await.map_err(Failure::method)?;
                Ok(DONE.to_vec())
            }
            Call::LogUnpin => {
                let pin = pin(&argument)?;
                self.consensus
                    .log_unpin(pin)
                    .await
                    .map_err(Failure::method)?;
                Ok(DONE.to_vec())
            }
            Call::AddPeer => {
                let peer = peer(&argument)?;
                self.consensus
                    .add_peer(peer)
                    .await
                    .map_err(Failure::method)?;
                Ok(DONE.to_vec())
            }
            Call::RmPeer => {
                let peer = peer(&argument)?;
                self.removal.remove_local(peer, LastBlocks::Keep).await?;
                Ok(DONE.to_vec())
            }
            Call::IdStream
            | Call::Peers
            | Call::RecoverAllLocal
            | Call::StatusAll
            | Call::BlockStream => Err(Failure::Method(format!(
                "{} is a stream",
                call.method().name
            ))),
        }
    }

    fn stream_for(&self, caller: PeerId, call: Call, arguments: Arguments) -> Outcomes {
        match call {
            Call::BlockStream => {
                let stored = self.clone().on_blocks(caller, arguments);
                stored.into_stream().boxed()
            }
            _ => self.stream(call, arguments),
        }
    }

    fn stream(&self, call: Call, arguments: Arguments) -> Outcomes {
        let this = self.clone();
        match call {
            Call::IdStream => {
                let id = async move { Ok(wire::id::encode(&this.directory.id().await)) };
                id.into_stream().boxed()
            }
            Call::Peers => self
                .directory
                .peers()
                .map(|item| {
                    item.map(|id| wire::id::encode(&id))
                        .map_err(Failure::method)
                })
                .boxed(),
            Call::RecoverAllLocal => rows(self.tracker.recover_all()),
            Call::StatusAll => {
                let filter = status_filter(arguments);
                let listed = filter.map_ok(move |filter| rows(this.tracker.status_all(filter)));
                listed.try_flatten_stream().boxed()
            }
            other => {
                let text = format!("{} is no stream", other.method().name);
                stream::iter([Err(Failure::Method(text))]).boxed()
            }
        }
    }
}

impl RpcHandler {
    async fn on_blocks(self, sender: PeerId, arguments: Arguments) -> Outcome {
        let privacy = self.placement.privacy();
        privacy.check_own_daemon().await?;

        store_blocks(&self.ipfs, &self.tasks, sender, arguments).await?;
        Ok(RECEIPT.to_vec())
    }
}

fn rows(items: BoxStream<'static, Result<PinInfo, tracker::Error>>) -> Outcomes {
    items
        .map(|item| {
            item.map(|row| wire::status::encode(&row))
                .map_err(Failure::method)
        })
        .boxed()
}

/// Decodes the argument of `PinTracker.StatusAll`, which a caller may leave out.
async fn status_filter(mut arguments: Arguments) -> Result<TrackerStatus, Failure> {
    match arguments.next().await {
        Some(argument) => Ok(wire::status::decode_filter(&argument?)?),
        None => Ok(TrackerStatus::default()),
    }
}

fn peer(argument: &[u8]) -> Result<PeerId, Failure> {
    let missing = || Failure::Argument("a peer id is missing".into());
    Reader::new(argument).peer()?.ok_or_else(missing)
}

fn pin(argument: &[u8]) -> Result<Pin, Failure> {
    wire::pin::decode(argument).map_err(|cause| match cause {
        wire::Error::PinWithoutCid => Failure::method(cause),
        cause => cause.into(),
    })
}

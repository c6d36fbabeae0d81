//! Serves the RPC calls of other peers by dispatching each method of `rpc::methods` to a local
//! component.

use std::sync::Arc;

use async_trait::async_trait;
use base::task::Tasks;
use bytes::Bytes;
use cluster_api::Existing;
use cluster_config as config;
use cluster_types::{Cid, Party, PeerId, Pin, PinInfo, TrackerStatus, Version};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, stream};
use macros::outline_futures;
use members::PinsetSync;
use net::rpc::{Arguments, Call, Failure, Handler, Outcome, Outcomes};
use placement::Placement;
use state::consensus::Consensus;
use tracker::Tracker;
use wire::edit::{EditRequest, UpperRequest};
use wire::msgpack::{Reader, Writer};
use wire::status_page;

use super::acknowledgement::serve_merge;
use super::file_info::Exchange;
use super::health::Health;
use super::ipfs::daemons::Daemons;
use super::ipfs::orphans::Orphans;
use super::ipfs::repos::Repos;
use super::jobs::undo::Undo;
use super::membership::peers::PeerDirectory;
use super::membership::removal::{LastBlocks, PeerRemoval};
use super::reports::diagnostics::Diagnostics;
use super::reports::status::StatusQueries;
use super::uploads::received::{RECEIPT, store_blocks};
use super::writes::fetch::{Origin, PinFetcher};
use super::writes::{Change, PinWriter, Request};
use super::{VERSION, refuse_follower};

/// The reply of a method without a result: an empty MessagePack map.
const DONE: &[u8] = b"\x80";

/// Dispatches the calls of other peers to the components of this peer.
#[derive(Clone)]
pub(super) struct RpcHandler {
    /// Calls that no other peer may make.
    pub(super) closed: &'static [Call],
    pub(super) config: Arc<config::Cluster>,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) ipfs: kubo::Client,
    pub(super) tracker: Tracker,
    pub(super) placement: Placement,
    pub(super) sync: Arc<PinsetSync>,
    pub(super) tasks: Tasks,
    pub(super) writer: Arc<PinWriter>,
    pub(super) daemons: Arc<Daemons>,
    pub(super) undo: Arc<Undo>,
    pub(super) folders: Arc<super::folders::Coordinators>,
    pub(super) file_exchange: Arc<Exchange>,
    pub(super) archives: Arc<super::archive::Archives>,
    pub(super) fetcher: Arc<PinFetcher>,
    pub(super) statuses: Arc<StatusQueries>,
    pub(super) orphans: Arc<Orphans>,
    pub(super) repos: Arc<Repos>,
    pub(super) directory: Arc<PeerDirectory>,
    pub(super) removal: Arc<PeerRemoval>,
    pub(super) diagnostics: Arc<Diagnostics>,
    pub(super) health: Arc<Health>,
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

    fn is_closed(&self, call: Call) -> bool {
        self.closed.contains(&call)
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
                let added = self.directory.peer_add(peer).await.map_err(method)?;
                Ok(wire::id::encode(&added))
            }
            Call::PeerRemove => {
                let peer = peer(&argument)?;
                self.removal
                    .peer_rm(peer, LastBlocks::Keep)
                    .await
                    .map_err(method)?;
                Ok(DONE.to_vec())
            }
            Call::RecoverLocal => {
                let cid = cid(&argument)?;
                let row = self.statuses.recover_local(&cid).await.map_err(method)?;
                Ok(wire::status::encode(&row))
            }
            Call::RepoGcLocal => {
                no_argument(&argument)?;
                let (collected, kept) = self.repos.gc_local().await.map_err(method)?;
                Ok(wire::gc::encode(&collected, kept))
            }
            Call::Status => self.on_status(&argument).await,
            Call::Why => self.on_why(&argument).await,
            Call::Activity => {
                no_argument(&argument)?;
                Ok(wire::activity::encode(&self.tracker.activity().await))
            }
            Call::Health => self.on_health(&argument).await,
            Call::Replicas => {
                let cids = wire::replicas::decode_request(&argument)?;
                Ok(wire::replicas::encode(&self.tracker.replicas(&cids).await))
            }
            Call::Heads => {
                no_argument(&argument)?;
                Ok(wire::replicas::encode_position(&self.sync.position()))
            }
            Call::Recover => {
                let cid = cid(&argument)?;
                let row = self.tracker.recover(&cid).await.map_err(method)?;
                Ok(wire::status::encode(&row))
            }
            Call::RepoStat => {
                no_argument(&argument)?;
                // The caller takes this error for an offline daemon, and repairs.
                if let Some(fault) = self.tracker.storage_fault() {
                    return Err(method(fault.text));
                }
                let usage = self.ipfs.repo_usage().await.map_err(method)?;
                Ok(wire::gc::encode_stat(&usage))
            }
            Call::SwarmPeers => {
                no_argument(&argument)?;
                let peers = self.ipfs.swarm_peers().await.map_err(method)?;
                Ok(Writer::one(|out| out.peers(&peers)))
            }
            Call::LogPin => {
                let pin = pin(&argument)?;
                self.consensus.log_pin(pin).await.map_err(method)?;
                Ok(DONE.to_vec())
            }
            Call::LogUnpin => {
                let pin = pin(&argument)?;
                self.consensus.log_unpin(pin).await.map_err(method)?;
                Ok(DONE.to_vec())
            }
            Call::Drain => {
                refuse_follower(&self.config).map_err(method)?;
                let order = wire::moves::decode_order(&argument)?;
                let accepted = self.placement.peers().on_drain_order(order).await;
                accepted.map_err(method)?;
                Ok(DONE.to_vec())
            }
            Call::Directives => {
                let theirs = wire::directives::decode_exchange(&argument)?;
                let own = self.placement.peers().on_directives(theirs).await;
                Ok(wire::directives::encode_exchange(&own.map_err(method)?))
            }
            Call::Moves => {
                let request = wire::moves::decode_request(&argument)?;
                let progress = self.placement.moves().own_moves(request).await;
                Ok(wire::moves::encode_progress(&progress.map_err(method)?))
            }
            Call::Edit => self.on_edit(&argument).await,
            Call::PinForUpper => self.on_pin_for_upper(&argument).await,
            Call::Forget => self.on_forget(&argument).await,
            Call::Files => {
                let received = wire::file_info::decode(&argument)?;
                let known = self.file_exchange.merge(received).await.map_err(method)?;
                Ok(wire::file_info::encode(&known))
            }
            Call::Archive => self.archives.serve(&argument).await.map_err(method),
            Call::Holds => {
                let holds = self.tracker.vouches_for(&cid(&argument)?).await;
                Ok(Writer::one(|out| out.bool(holds)))
            }
            Call::AddPeer => {
                let peer = peer(&argument)?;
                self.consensus.add_peer(peer).await.map_err(method)?;
                Ok(DONE.to_vec())
            }
            Call::RmPeer => {
                let peer = peer(&argument)?;
                self.removal
                    .remove_local(peer, LastBlocks::Keep)
                    .await
                    .map_err(method)?;
                Ok(DONE.to_vec())
            }
            Call::IdStream
            | Call::Peers
            | Call::RecoverAllLocal
            | Call::StatusAll
            | Call::BlockStream
            | Call::Query
            | Call::FetchAndPin
            | Call::Orphans => Err(Failure::Method(format!(
                "{} is a stream",
                call.method().name
            ))),
        }
    }

    fn stream_for(&self, caller: PeerId, call: Call, arguments: Arguments) -> Outcomes {
        match call {
            Call::Query => self.on_query(caller, arguments),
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
                .map(|item| item.map(|id| wire::id::encode(&id)).map_err(method))
                .boxed(),
            Call::RecoverAllLocal => rows(self.tracker.recover_all()),
            Call::StatusAll => {
                let filter = first_argument(arguments, wire::status::decode_filter);
                let listed = filter.map_ok(move |filter| rows(this.tracker.status_all(filter)));
                listed.try_flatten_stream().boxed()
            }
            Call::Orphans => {
                let wanted = first_argument(arguments, wire::orphan::decode_wanted);
                let listed = wanted.map_ok(move |wanted| {
                    let orphans = this.orphans.own_orphans(wanted);
                    orphans.map(|row| row.map(|row| wire::orphan::encode(&row)).map_err(method))
                });
                listed.try_flatten_stream().boxed()
            }
            Call::FetchAndPin => this
                .on_fetch_and_pin(arguments)
                .try_flatten_stream()
                .boxed(),
            other => {
                let text = format!("{} is no stream", other.method().name);
                stream::iter([Err(Failure::Method(text))]).boxed()
            }
        }
    }
}

impl RpcHandler {
    fn on_query(&self, caller: PeerId, arguments: Arguments) -> Outcomes {
        let daemons = Arc::clone(&self.daemons);
        let command = first_argument(arguments, wire::daemon::decode_bytes);
        let output = command.map_ok(move |command| {
            daemons.serve(caller, String::from_utf8_lossy(&command).into_owned())
        });
        output.try_flatten_stream().boxed()
    }

    async fn on_blocks(self, sender: PeerId, arguments: Arguments) -> Outcome {
        let privacy = self.placement.privacy();
        privacy.check_own_daemon().await.map_err(method)?;

        store_blocks(&self.ipfs, &self.tasks, sender, arguments).await?;
        Ok(RECEIPT.to_vec())
    }

    async fn on_status(&self, argument: &[u8]) -> Outcome {
        let tracker = &self.tracker;
        let page = match status_page::decode_request(argument) {
            None => return Ok(wire::status::encode(&tracker.status(&cid(argument)?).await)),
            Some(status_page::Request::Cids(cids)) => status_page::Page {
                rows: tracker.statuses(&cids).await,
                last: None,
            },
            Some(status_page::Request::Range(range)) => {
                if range.after.is_none() && !tracker.offers_pages() {
                    return Err(Failure::Argument("this peer offers no pages".into()));
                }
                tracker.status_page(range, None).await.map_err(method)?
            }
        };
        Ok(status_page::encode(page))
    }

    async fn on_health(&self, argument: &[u8]) -> Outcome {
        if let Some(request) = wire::merge::decode_request(argument)? {
            return serve_merge(&*self.consensus, &self.tracker, request).await;
        }

        let heads = wire::replicas::decode_position(argument)?.heads;
        let report = self.health.report_after(&heads).await;
        Ok(wire::health::encode(&report))
    }

    async fn on_why(&self, argument: &[u8]) -> Outcome {
        let mut report = self.diagnostics.local_report(&cid(argument)?).await;

        // A follower does not reveal whether its IPFS daemon has content that the cluster did not
        // allocate to it.
        let is_unallocated = matches!(
            report.row.short.status,
            TrackerStatus::REMOTE | TrackerStatus::UNPINNED
        );
        if self.config.follower_mode && is_unallocated {
            report.held = None;
        }

        let n_bytes = self.ipfs.fetched_bytes(&report.row.cid);
        Ok(wire::why::encode(&report, n_bytes))
    }

    async fn on_edit(&self, argument: &[u8]) -> Outcome {
        if let Some(reply) = self.folders.serve(argument).await {
            return Ok(reply);
        }

        let EditRequest { cid, edit, version } = wire::edit::decode_request(argument)?;
        let request = Request::new(cid, Party::users(), Change::Edit(edit));

        let edited = self
            .writer
            .coordinate(request, version)
            .await
            .map_err(method)?;
        Ok(wire::edit::encode_response(edited.as_ref()))
    }

    async fn on_pin_for_upper(&self, argument: &[u8]) -> Outcome {
        let UpperRequest {
            pin,
            through,
            is_release,
            version,
        } = wire::edit::decode_upper(argument)?;
        let party = Party::upper_cluster(through);
        let request = if is_release {
            Request::new(pin.cid, party, Change::Release)
        } else {
            Request::claim(party, pin, Existing::Merge)
        };

        let written = self
            .writer
            .coordinate(request, version)
            .await
            .map_err(method)?;
        Ok(wire::edit::encode_response(written.as_ref()))
    }

    async fn on_forget(&self, argument: &[u8]) -> Outcome {
        let cids = wire::replicas::decode_request(argument)?;
        let Some((cid, heads)) = cids.split_first() else {
            return Err(Failure::Argument("a CID is missing".into()));
        };

        self.undo.forget_local(*cid, heads).await.map_err(method)?;
        Ok(DONE.to_vec())
    }

    async fn on_fetch_and_pin(self, arguments: Arguments) -> Result<Outcomes, Failure> {
        let request = first_argument(arguments, |data| wire::daemon::decode_fetch(data).map(Some));
        let Some(request) = request.await? else {
            return Err(Failure::Argument("the pin is missing".into()));
        };

        let progress = self.fetcher.fetch_and_pin(request, Origin::Peer);
        let replies = progress.map(|item| item.map(wire::daemon::encode_progress).map_err(method));
        Ok(replies.boxed())
    }
}

fn method(cause: impl std::fmt::Display) -> Failure {
    Failure::Method(cause.to_string())
}

fn rows(items: BoxStream<'static, Result<PinInfo, tracker::Error>>) -> Outcomes {
    items
        .map(|item| item.map(|row| wire::status::encode(&row)).map_err(method))
        .boxed()
}

/// Decodes the first argument of a streaming call, or returns the default value if there is no
/// argument.
async fn first_argument<T: Default>(
    mut arguments: Arguments,
    decode: fn(&[u8]) -> Result<T, wire::Error>,
) -> Result<T, Failure> {
    match arguments.next().await {
        Some(argument) => Ok(decode(&argument?)?),
        None => Ok(T::default()),
    }
}

fn no_argument(argument: &[u8]) -> Result<(), Failure> {
    Ok(Reader::new(argument).record(&[], |_, _| Ok(()))?)
}

fn peer(argument: &[u8]) -> Result<PeerId, Failure> {
    let missing = || Failure::Argument("a peer id is missing".into());
    Reader::new(argument).peer()?.ok_or_else(missing)
}

fn cid(argument: &[u8]) -> Result<Cid, Failure> {
    let missing = || Failure::Argument("a CID is missing".into());
    Reader::new(argument).cid()?.ok_or_else(missing)
}

fn pin(argument: &[u8]) -> Result<Pin, Failure> {
    wire::pin::decode(argument).map_err(|cause| match cause {
        wire::Error::PinWithoutCid => method(cause),
        cause => cause.into(),
    })
}

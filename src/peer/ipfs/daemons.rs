//! Read-only commands on the IPFS daemon of this peer or of another trusted peer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::Tasks;
use bytes::Bytes;
use cluster_api::{DaemonResponse, Error, Result};
use cluster_config as config;
use cluster_http::admission::TRANSFER_BYTES;
use cluster_types::{Cid, ContentState, PeerId};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use ipld::read::BlockSource;
use net::monitor::Monitor;
use net::rpc::{self, Call, Failure, Outcomes};
use placement::{IPNS_KEYS_QUERY, MFS_ROOT_QUERY, PRIVACY_QUERY, Placement};
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracing::debug;
use tracker::Tracker;
use wire::custody::{Possessions, Query};

use super::holders::{BlockReader, Location};
use crate::handles::Handles;
use crate::membership::PING;
use crate::membership::members::MemberClient;
use crate::memory::{Memory, Share};
use crate::quotas::Quotas;
use crate::transfers::{Transfer, Transfers, holding};

/// The commands that a trusted peer may run on this peer's daemon with any options. None of them
/// changes anything.
const COMMANDS: [&str; 13] = [
    "block/get",
    "block/stat",
    "cat",
    "dag/export",
    "dag/get",
    "dag/resolve",
    "dag/stat",
    "get",
    "ls",
    "pin/ls",
    "refs",
    "resolve",
    "version",
];

/// The commands whose output can be long. So can that of `pin/ls` without an argument.
const DOWNLOADS: [&str; 7] = [
    "block/get",
    "cat",
    "dag/export",
    "dag/get",
    "get",
    "ls",
    "refs",
];

/// The only request for the daemon's configuration that is allowed, because other sections contain
/// secrets.
const IMPORT_SETTINGS: &str = "config?arg=Import";

/// Asks whether uploads wait for the daemon's garbage collection. The response is a JSON boolean.
const COLLECTING_QUERY: &str = "repo/collecting";

/// Says that guests have left blocks in the daemon, which the peer then collects.
pub(crate) const GUEST_GARBAGE_QUERY: &str = "repo/guest-garbage";

/// The response headers that describe a command's output.
const HEADERS: [&str; 4] = [
    "content-type",
    "x-stream-output",
    "x-chunked-output",
    "x-content-length",
];

/// The size of the largest block that is read for a client. It is twice what IPFS nodes can
/// exchange.
const MAX_BLOCK_BYTES: usize = 8 << 20;

/// Delay before the empty block is stored for a read. All reads that start meanwhile share one
/// request.
const EMPTY_BLOCK_DELAY: Duration = Duration::from_secs(1);

/// Access to the IPFS daemons of the cluster.
pub(crate) struct Daemons {
    peer: PeerId,
    config: Arc<config::Cluster>,
    ipfs: kubo::Client,
    consensus: Arc<dyn Consensus>,
    monitor: Monitor,
    placement: Placement,
    tracker: Tracker,
    tasks: Tasks,
    connect_daemons: Arc<Notify>,
    members: Arc<MemberClient>,
    memory: Memory,
    transfers: Arc<Transfers>,
    quotas: Arc<Quotas>,
    /// Whether a task is about to store the empty block.
    is_preparing: AtomicBool,
    /// The blocks of this peer's daemon, if that is the embedded node.
    pub(super) embedded_blocks: OnceLock<Box<dyn BlockSource>>,
}

impl Daemons {
    pub(crate) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            ipfs: handles.ipfs.clone(),
            consensus: Arc::clone(&handles.consensus),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            tracker: handles.tracker.clone(),
            tasks: handles.tasks.clone(),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            members: Arc::clone(members),
            memory: handles.memory.clone(),
            transfers: Arc::clone(&handles.transfers),
            quotas: Arc::clone(&handles.quotas),
            is_preparing: AtomicBool::new(false),
            embedded_blocks: OnceLock::new(),
        })
    }

    /// Returns this peer, followed by the trusted peers that are online. A follower returns only
    /// itself.
    pub(crate) fn peers(&self) -> Vec<PeerId> {
        let online = self
            .monitor
            .latest_valid(PING)
            .into_iter()
            .filter_map(|ping| ping.peer);
        let others = online.filter(|peer| {
            *peer != self.peer
                && self.consensus.is_trusted(peer)
                && !self.config.follower_mode
                && !self.placement.privacy().is_closed_to_us(peer)
        });
        std::iter::once(self.peer).chain(others).collect()
    }

    /// Returns whether a peer passes no commands on to its daemon, so that its refusal says nothing
    /// about an outage.
    pub(crate) fn is_go_peer(&self, peer: &PeerId) -> bool {
        self.members.is_go_peer(peer)
    }

    /// Makes sure in the background that the local daemon can fetch content from the other daemons:
    /// it connects to them, and gets the empty block, which they never send.
    pub(crate) fn prepare_read(self: &Arc<Self>) {
        if self.is_preparing.swap(true, Ordering::Relaxed) {
            return;
        }

        self.connect_daemons.notify_one();
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("empty block", async move {
            tokio::time::sleep(EMPTY_BLOCK_DELAY).await;
            this.is_preparing.store(false, Ordering::Relaxed);
            if this.peers().len() > 1 {
                this.ipfs.put_empty_block().await;
            }
        });
    }

    /// Runs a read-only command on the daemon of `peer`.
    pub(crate) async fn query(&self, peer: PeerId, command: &str) -> Result<DaemonResponse> {
        if peer == self.peer {
            return self.query_own(command).await;
        }

        let (name, options) = command.split_once('?').unwrap_or((command, ""));
        let is_download =
            DOWNLOADS.contains(&name) || (name == "pin/ls" && !options.contains("arg="));
        let (memory, transfer) = if is_download {
            (self.memory.take(TRANSFER_BYTES).await, Transfer::Download)
        } else {
            (Share::default(), Transfer::Lookup)
        };
        self.query_other(peer, command, memory, transfer).await
    }

    /// Runs a command whose output is about one block, and returns that or the daemon's message.
    /// The caller accounts for the memory.
    pub(crate) async fn short_output(
        &self,
        peer: PeerId,
        command: &str,
    ) -> Result<Result<Bytes, String>> {
        let response = if peer == self.peer {
            self.query_own(command).await?
        } else {
            let transfer = if returns_content(command) {
                Transfer::Download
            } else {
                Transfer::Lookup
            };
            self.query_other(peer, command, Share::default(), transfer)
                .await?
        };
        let mut body = match response {
            DaemonResponse::Output { body, .. } => body,
            DaemonResponse::Failure(message) => return Ok(Err(message)),
        };

        let mut output = Vec::new();
        while let Some(piece) = body.try_next().await? {
            if output.len() + piece.len() > MAX_BLOCK_BYTES {
                return Err(Error::internal(format!(
                    "the block has more than {MAX_BLOCK_BYTES} bytes"
                )));
            }
            output.extend_from_slice(&piece);
        }
        Ok(Ok(output.into()))
    }

    /// Returns whether uploads to a peer wait for the garbage collection of its daemon. Fails if
    /// the peer runs Go.
    pub(crate) async fn is_collecting(&self, peer: PeerId) -> Result<bool> {
        let output = self.short_output(peer, COLLECTING_QUERY).await?;
        serde_json::from_slice(&output.map_err(Error::internal)?).map_err(Error::internal)
    }

    async fn query_other(
        &self,
        peer: PeerId,
        command: &str,
        memory: Share,
        transfer: Transfer,
    ) -> Result<DaemonResponse> {
        let slot = self.transfers.take(peer, transfer).await;
        let argument = wire::daemon::encode_bytes(command.as_bytes());
        let mut replies = self
            .members
            .request_list(peer, Call::Query, vec![argument])
            .map_err(peer_error);

        let head = replies
            .try_next()
            .await?
            .ok_or_else(|| Error::internal(format!("{peer} sent no response")))?;
        let headers = match wire::daemon::decode_head(&head).map_err(Error::internal)? {
            Ok(headers) => headers,
            Err(message) => return Ok(DaemonResponse::Failure(message)),
        };

        let header = |name| {
            Some((
                HeaderName::from_static(name),
                HeaderValue::from_bytes(headers.get(name)?.as_bytes()).ok()?,
            ))
        };
        let body = replies.map(|reply| {
            wire::daemon::decode_bytes(&reply?)
                .map(Bytes::from)
                .map_err(Error::internal)
        });

        Ok(DaemonResponse::Output {
            headers: HEADERS.into_iter().filter_map(header).collect(),
            body: holding(memory, holding(slot, body.boxed())),
        })
    }

    async fn query_own(&self, command: &str) -> Result<DaemonResponse> {
        if command == MFS_ROOT_QUERY {
            return Ok(match self.placement.own_mfs_root().await {
                Ok(root) => {
                    let json = serde_json::json!({ "Hash": root.as_ref().map(Cid::to_string) });
                    json_output(json.to_string())
                }
                Err(cause) => DaemonResponse::Failure(cause.message),
            });
        }

        if command == IPNS_KEYS_QUERY {
            return Ok(match self.placement.own_ipns_keys().await {
                Ok(keys) => json_output(serde_json::json!(keys).to_string()),
                Err(cause) => DaemonResponse::Failure(daemon_error(cause).message),
            });
        }

        if command == COLLECTING_QUERY {
            return Ok(json_output(self.ipfs.is_collecting().to_string()));
        }

        if command == GUEST_GARBAGE_QUERY {
            self.quotas.request_collection();
            return Ok(json_output("null".to_owned()));
        }

        if command == PRIVACY_QUERY {
            let privacy = self.placement.privacy().examine_own().await;
            return Ok(json_output(serde_json::json!(privacy).to_string()));
        }

        if let Some(query) = Query::parse(command) {
            return self.serve_custody(query).await.map(json_output);
        }

        // This is the only form of `files/stat` that is allowed, because others could read the
        // daemon's MFS.
        if let Some(cid) = wire::daemon::parse_size_query(command) {
            return Ok(match self.ipfs.stored_size_of(&cid).await {
                Ok(size) => json_output(format!("{{\"CumulativeSize\":{size}}}\n")),
                Err(cause) => DaemonResponse::Failure(daemon_error(cause).message),
            });
        }

        let name = command.split_once('?').map_or(command, |(name, _)| name);
        if !COMMANDS.contains(&name) && command != IMPORT_SETTINGS {
            return Err(Error::bad_request(format!(
                "the command {name:?} may not be run on a peer's daemon"
            )));
        }

        run_on(&self.ipfs, command).await
    }

    /// Responds to a question about this peer's copies.
    async fn serve_custody(&self, query: Query) -> Result<String> {
        let json = match query {
            Query::Possession(cids) => {
                let possessions = Box::pin(self.tracker.possessions(&cids)).await;
                serde_json::to_string(&Possessions::new(&possessions))
            }
            Query::Verify(cid) => {
                serde_json::to_string(&Box::pin(self.tracker.verify_replica(&cid)).await)
            }
            Query::VerifyAll(cids) => {
                serde_json::to_string(&Box::pin(self.tracker.verify_replicas(&cids)).await)
            }
            Query::Sizes(cids) => serde_json::to_string(&self.ipfs.stored_sizes_of(cids).await),
            Query::Finished(after) => {
                serde_json::to_string(&self.tracker.finished_after(after).await)
            }
            Query::Failures(after) => serde_json::to_string(&self.placement.own_failures(after)),
            Query::Expedite(cid) => serde_json::to_string(&self.tracker.expedite(&cid)),
            Query::Lost(cid) => serde_json::to_string(&self.tracker.on_lost_elsewhere(&cid)),
        };
        json.map_err(Error::internal)
    }

    /// Runs a command for another peer, and returns the replies of its `IPFSConnector.Query` call.
    pub(crate) fn serve(self: Arc<Self>, caller: PeerId, command: String) -> Outcomes {
        let replies = async move {
            if command != PRIVACY_QUERY && self.placement.privacy().is_exposed(&caller) {
                return Err(Error::forbidden(
                    "the cluster is private, but the IPFS daemon of the asking peer is public",
                ));
            }

            let (head, body) = match self.query_own(&command).await? {
                DaemonResponse::Failure(message) => (Err(message), stream::empty().boxed()),
                DaemonResponse::Output { headers, body } => {
                    let text = |(name, value): (&HeaderName, &HeaderValue)| {
                        Some((name.to_string(), value.to_str().ok()?.to_owned()))
                    };
                    (Ok(headers.iter().filter_map(text).collect()), body)
                }
            };

            let body = body.map_ok(|chunk| wire::daemon::encode_bytes(&chunk));
            Ok::<_, Error>(stream::iter([Ok(wire::daemon::encode_head(&head))]).chain(body))
        };

        replies
            .into_stream()
            .try_flatten()
            .map_err(|cause| Failure::Method(cause.message))
            .boxed()
    }

    /// Tells a peer that its download of a pin is not the first. Returns false if the peer does not
    /// have the pin yet.
    pub(crate) async fn report_loss(&self, peer: PeerId, cid: Cid) -> Result<bool> {
        match self.query(peer, &Query::Lost(cid).to_command()).await? {
            DaemonResponse::Output { mut body, .. } => {
                let json = body.try_next().await?.unwrap_or_default();
                serde_json::from_slice(&json).map_err(Error::internal)
            }
            DaemonResponse::Failure(message) => Err(Error::internal(message)),
        }
    }

    /// Asks a peer to start a pin ahead of its queue. Fails if the peer runs Go.
    pub(crate) async fn expedite(&self, peer: PeerId, cid: Cid) -> Result<()> {
        let command = Query::Expedite(cid).to_command();
        self.short_output(peer, &command).await.map(drop)
    }

    /// Returns whether some daemon has all blocks of a DAG, or with `is_direct` its root block.
    /// Nothing is fetched.
    pub(crate) async fn find_content(&self, cid: Cid, is_direct: bool) -> ContentState {
        // Kubo's `dag/stat` fails for a DAG of zero bytes.
        let command = if is_direct || ipld::hash::verify(&cid, &[]).is_ok() {
            format!("block/stat?arg={cid}&offline=true")
        } else {
            format!("dag/stat?arg={cid}&progress=false&offline=true")
        };

        let has_all = async |peer: PeerId| match self.query(peer, &command).await {
            Ok(DaemonResponse::Output { body, .. }) => {
                Some(body.try_for_each(|_| future::ok(())).await.is_ok())
            }
            Ok(DaemonResponse::Failure(_)) => Some(false),
            Err(_) => None,
        };

        let online = self.peers();
        let is_absent = |peer: &PeerId| !online.contains(peer) && self.consensus.is_trusted(peer);
        let membership = self.placement.membership();
        let mut is_unknown = membership.members().iter().any(is_absent)
            || !membership.long_gone_members().is_empty()
            || membership.is_isolated();

        let mut responses: FuturesUnordered<_> = online.iter().copied().map(has_all).collect();
        while let Some(response) = responses.next().await {
            match response {
                Some(true) => return ContentState::Present,
                Some(false) => {}
                None => is_unknown = true,
            }
        }

        if is_unknown {
            ContentState::Unknown
        } else {
            ContentState::Missing
        }
    }
}

#[async_trait::async_trait]
impl BlockReader for Arc<Daemons> {
    fn in_process(&self, location: Location) -> Option<&dyn BlockSource> {
        self.embedded_blocks
            .get()
            .filter(|_| location == Location::Stored(self.peer))
            .map(|blocks| &**blocks)
    }

    async fn request_check(&self, location: Location, root: Cid) {
        let Location::Stored(peer) = location else {
            if let Ok(Some(pin)) = self.consensus.pinset().get(&root) {
                self.placement.check_go_replicas(&pin).await;
            }
            return;
        };

        if let Err(cause) = self.query(peer, &Query::Verify(root).to_command()).await {
            debug!(target: "cluster", %peer, "cannot have the replica of {root} checked: {cause}");
        }
    }

    async fn read_block(&self, location: Location, cid: Cid) -> Result<Bytes> {
        let command = format!(
            "block/get?arg={cid}&offline={}",
            location != Location::Network
        );
        let peer = match location {
            Location::Stored(peer) => peer,
            Location::Network => {
                self.prepare_read();
                self.peer
            }
        };
        let output = self.short_output(peer, &command).await?;
        output.map_err(Error::internal)
    }
}

/// Returns whether a command's output has content, and not only CIDs and sizes.
pub(super) fn returns_content(command: &str) -> bool {
    let name = command.split_once('?').map_or(command, |(name, _)| name);
    name != "refs" && DOWNLOADS.contains(&name)
}

/// Runs a command on a daemon, and streams its output.
pub(super) async fn run_on(daemon: &kubo::Client, command: &str) -> Result<DaemonResponse> {
    match daemon.run(command).await {
        Ok(kubo::Output { headers, body }) => {
            let header = |name| Some((HeaderName::from_static(name), headers.get(name)?.clone()));
            let headers: HeaderMap = HEADERS.into_iter().filter_map(header).collect();
            Ok(DaemonResponse::Output {
                headers,
                body: body.map_err(daemon_error).boxed(),
            })
        }
        Err(kubo::Error::Daemon {
            message,
            status: 400 | 500,
            ..
        }) => Ok(DaemonResponse::Failure(message)),
        Err(kubo::Error::Refused {
            body, status: 400, ..
        }) => Ok(DaemonResponse::Failure(body.trim_end().to_owned())),
        Err(cause) => Err(Error::internal(cause)),
    }
}

/// Returns a response without headers whose body is `json`.
fn json_output(json: String) -> DaemonResponse {
    DaemonResponse::Output {
        headers: HeaderMap::new(),
        body: stream::iter([Ok(Bytes::from(json))]).boxed(),
    }
}

/// Converts a daemon's failure to an error that has the daemon's own message, which Kubo's clients
/// compare.
pub(crate) fn daemon_error(cause: kubo::Error) -> Error {
    match cause {
        kubo::Error::Daemon { message, .. } => Error::internal(message),
        cause => Error::internal(cause),
    }
}

/// Converts the failure of a call to an error that has the other peer's own message.
pub(crate) fn peer_error(cause: rpc::Error) -> Error {
    match cause {
        rpc::Error::Method(message) => Error::internal(message),
        cause => Error::internal(cause),
    }
}

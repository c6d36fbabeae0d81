//! Read-only commands on the IPFS daemon of this peer or of another trusted peer.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::Tasks;
use bytes::Bytes;
use cluster_api::{DaemonResponse, Error, Items, Result};
use cluster_config as config;
use cluster_http::admission::TRANSFER_BYTES;
use cluster_types::{Cid, ContentState, PeerId};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use ipld::read::BlockSource;
use net::monitor::Monitor;
use net::rpc::{Encoding, Method, Request};
use placement::Placement;
use placement::queries::{Expedite, Lost, Verify};
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracing::debug;
use tracker::Tracker;
use wire::daemon::{decode_bytes, decode_head, encode_bytes, encode_head};

use super::holders::{BlockReader, Location};
use crate::handles::Handles;
use crate::membership::PING;
use crate::membership::members::MemberClient;
use crate::memory::{Memory, Share};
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

/// Runs a command on a peer's daemon: the path and query after `/api/v0/`. The replies stay
/// encoded, because the first has another form than the rest.
struct RunCommand(String);

impl Request for RunCommand {
    type Reply = Bytes;
    const METHOD: Method = Method::QUERY;
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| encode_bytes(request.0.as_bytes()),
        read: |data| match data {
            [] => Ok(Some(Self(String::new()))),
            _ => Ok(Some(Self(
                String::from_utf8_lossy(&decode_bytes(data)?).into_owned(),
            ))),
        },
        write_reply: Vec::from,
        read_reply: |_, data, _| Ok(data.clone()),
    };
}

/// Asks whether uploads wait for the garbage collection of a peer's daemon.
#[derive(Default)]
struct IsCollecting;

impl Request for IsCollecting {
    type Reply = bool;
    const METHOD: Method = Method::command("repo/collecting");
    const ENCODING: Encoding<Self> = Encoding::<Self>::BARE_COMMAND;
}

/// Access to the IPFS daemons of the cluster.
pub struct Daemons {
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
    /// Whether a task is about to store the empty block.
    is_preparing: AtomicBool,
    /// The blocks of this peer's daemon, if that is the embedded node.
    pub(super) embedded_blocks: OnceLock<Box<dyn BlockSource>>,
}

impl Daemons {
    pub(crate) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Arc<Self> {
        let this = Arc::new(Self {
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
            is_preparing: AtomicBool::new(false),
            embedded_blocks: OnceLock::new(),
        });

        handles.calls.serve_stream(&this, Self::serve);
        handles
            .calls
            .serve(&this.ipfs, |ipfs, IsCollecting| async move {
                Ok(ipfs.is_collecting())
            });
        this
    }

    /// Returns this peer, followed by the trusted peers that are online. A follower returns only
    /// itself.
    pub fn peers(&self) -> Vec<PeerId> {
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
    pub fn is_go_peer(&self, peer: &PeerId) -> bool {
        self.members.is_go_peer(peer)
    }

    /// Makes sure in the background that the local daemon can fetch content from the other daemons:
    /// it connects to them, and gets the empty block, which they never send.
    pub fn prepare_read(self: &Arc<Self>) {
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
    pub async fn query(&self, peer: PeerId, command: &str) -> Result<DaemonResponse> {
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
        if peer == self.peer {
            return Ok(self.ipfs.is_collecting());
        }
        self.ask(peer, IsCollecting).await
    }

    /// Sends a command that another peer serves itself. It counts as a lookup, because the peer
    /// admits it within the quota of `IPFSConnector.Query`.
    pub(crate) async fn ask<R: Request>(&self, peer: PeerId, request: R) -> Result<R::Reply> {
        let _slot = self.transfers.take(peer, Transfer::Lookup).await;
        let reply = self.members.send(peer, &request, None).await;
        reply.map_err(Error::internal)
    }

    async fn query_other(
        &self,
        peer: PeerId,
        command: &str,
        memory: Share,
        transfer: Transfer,
    ) -> Result<DaemonResponse> {
        let slot = self.transfers.take(peer, transfer).await;
        let replies = self
            .members
            .send_stream(peer, RunCommand(command.to_owned()));
        let mut replies = replies.map_err(Error::internal);

        let head = replies
            .try_next()
            .await?
            .ok_or_else(|| Error::internal(format!("{peer} sent no response")))?;
        let headers = match decode_head(&head).map_err(Error::internal)? {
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
            decode_bytes(&reply?)
                .map(Bytes::from)
                .map_err(Error::internal)
        });

        Ok(DaemonResponse::Output {
            headers: HEADERS.into_iter().filter_map(header).collect(),
            body: holding(memory, holding(slot, body.boxed())),
        })
    }

    async fn query_own(&self, command: &str) -> Result<DaemonResponse> {
        let name = command.split_once('?').map_or(command, |(name, _)| name);
        if !COMMANDS.contains(&name) && command != IMPORT_SETTINGS {
            return Err(Error::bad_request(format!(
                "the command {name:?} may not be run on a peer's daemon"
            )));
        }

        run_on(&self.ipfs, command).await
    }

    /// Runs a command for another peer, and returns the replies of its `IPFSConnector.Query` call.
    fn serve(self: Arc<Self>, RunCommand(command): RunCommand) -> Items<Bytes> {
        let replies = async move {
            let (head, body) = match self.query_own(&command).await? {
                DaemonResponse::Failure(message) => (Err(message), stream::empty().boxed()),
                DaemonResponse::Output { headers, body } => {
                    let text = |(name, value): (&HeaderName, &HeaderValue)| {
                        Some((name.to_string(), value.to_str().ok()?.to_owned()))
                    };
                    (Ok(headers.iter().filter_map(text).collect()), body)
                }
            };

            let head = Bytes::from(encode_head(&head));
            let body = body.map_ok(|chunk| Bytes::from(encode_bytes(&chunk)));
            Ok::<_, Error>(stream::iter([Ok(head)]).chain(body))
        };

        replies.into_stream().try_flatten().boxed()
    }

    /// Tells a peer that its download of a pin is not the first. Returns false if the peer does not
    /// have the pin yet.
    pub async fn report_loss(&self, peer: PeerId, cid: Cid) -> Result<bool> {
        if peer == self.peer {
            return Ok(self.tracker.on_lost_elsewhere(&cid));
        }
        self.ask(peer, Lost(cid)).await
    }

    /// Asks a peer to start a pin ahead of its queue. Fails if the peer runs Go.
    pub(crate) async fn expedite(&self, peer: PeerId, cid: Cid) -> Result<()> {
        if peer == self.peer {
            self.tracker.expedite(&cid);
            return Ok(());
        }
        self.ask(peer, Expedite(cid)).await.map(drop)
    }

    /// Returns whether some daemon has all blocks of a DAG, or with `is_direct` its root block.
    /// Nothing is fetched.
    pub async fn find_content(&self, cid: Cid, is_direct: bool) -> ContentState {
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

        if peer == self.peer {
            Box::pin(self.tracker.verify_replica(&root)).await;
        } else if let Err(cause) = self.ask(peer, Verify(root)).await {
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

/// Converts a daemon's failure to an error that has the daemon's own message, which Kubo's clients
/// compare.
pub fn daemon_error(cause: kubo::Error) -> Error {
    match cause {
        kubo::Error::Daemon { message, .. } => Error::internal(message),
        cause => Error::internal(cause),
    }
}

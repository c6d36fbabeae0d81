//! The client side of the Raft transport: one multiplexed request stream per member, and one stream
//! per snapshot.
//!
//! ```text
//!   send ─▶ queue ─▶ link task ─▶ stream ─▶ the other member
//!   replies, by request number ◀────┘
//! ```
//!
//! A link opens its stream on the first request and reconnects after a failure. Both ends exchange
//! a handshake, which [`IncarnationGate`] checks, before any request is sent or served.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use cluster_types::PeerId;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _, BufWriter};
use net::{Network, Stream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::error::LinkError;
use super::framing;
use super::incarnation::IncarnationGate;
use super::network::{RpcResult, Transport};
use super::snapshot::TempFile;
use crate::protocol::{
    GO_PROTOCOL, MAX_FRAME_BYTES, PROTOCOL, Request, SNAPSHOT_PROTOCOL, SnapshotHeader,
    TermHistory, Vote, decode_reply, encode_request, encode_snapshot_header,
};

/// Maximum number of requests queued for one member, for example while it is being dialled. Further
/// requests fail.
const MAX_QUEUED_REQUESTS: usize = 1024;

/// Backoff after a link failure. During this time, requests fail with the same error and no
/// connection is attempted.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(200);

/// Maximum size of one frame of snapshot data.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// A queued request and the channel for its reply.
struct QueuedRequest {
    request: Request,
    respond_to: oneshot::Sender<RpcResult>,
}

/// The [`Transport`] over libp2p streams, with one link per member.
pub(super) struct Links {
    network: Network,
    gate: Arc<IncarnationGate>,
    /// Longest wait for one step of a handshake or snapshot transfer (`network_timeout`).
    stall_timeout: Duration,
    tasks: Tasks,
    /// The request queue of each link. The lock is never held across an await.
    links: Mutex<HashMap<PeerId, mpsc::Sender<QueuedRequest>>>,
}

impl Links {
    pub(super) fn new(
        network: Network,
        gate: Arc<IncarnationGate>,
        stall_timeout: Duration,
        tasks: Tasks,
    ) -> Self {
        Self {
            network,
            gate,
            stall_timeout,
            tasks,
            links: Mutex::default(),
        }
    }

    fn link(&self, peer: PeerId) -> mpsc::Sender<QueuedRequest> {
        let mut links = self.links.lock();
        let link = links.entry(peer).or_insert_with(|| {
            let (queue, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
            let link = Link {
                peer,
                network: self.network.clone(),
                gate: Arc::clone(&self.gate),
                stall_timeout: self.stall_timeout,
                requests,
            };
            self.tasks.spawn_until_stopped("raft link", link.run());
            queue
        });
        link.clone()
    }

    async fn stream_snapshot(
        &self,
        to: PeerId,
        header: SnapshotHeader,
        file: TempFile,
    ) -> RpcResult {
        let opened = self.network.open(to, &[SNAPSHOT_PROTOCOL]).await;
        let (mut stream, _) = opened.map_err(|cause| LinkError::Open(Arc::new(cause)))?;
        exchange_handshakes(&mut stream, &to, &self.gate, self.stall_timeout).await?;

        let mut pins = tokio::fs::File::open(file.path())
            .await
            .map_err(LinkError::snapshot_file)?;
        self.send_snapshot_data(&mut stream, &header, &mut pins)
            .await?;
        self.read_snapshot_reply(&mut stream).await
    }

    /// Sends a snapshot's header, the content of its file, and the empty frame that ends it.
    async fn send_snapshot_data(
        &self,
        stream: &mut Stream,
        header: &SnapshotHeader,
        pins: &mut tokio::fs::File,
    ) -> Result<(), LinkError> {
        let mut chunk = self.gate.term_history().encode();
        chunk.extend(encode_snapshot_header(header));
        loop {
            let write = async {
                framing::write(stream, &chunk).await?;
                stream.flush().await
            };
            timeout(self.stall_timeout, write)
                .await
                .map_err(|_| LinkError::NoResponse)?
                .map_err(LinkError::stream)?;
            if chunk.is_empty() {
                return Ok(());
            }

            chunk.clear();
            let mut part = tokio::io::AsyncReadExt::take(&mut *pins, CHUNK_BYTES as u64);
            tokio::io::AsyncReadExt::read_to_end(&mut part, &mut chunk)
                .await
                .map_err(LinkError::snapshot_file)?;
        }
    }

    /// Waits for the reply to a snapshot. Installing a large snapshot takes long, so the follower
    /// sends empty keepalive frames until it replies.
    async fn read_snapshot_reply(&self, stream: &mut Stream) -> RpcResult {
        loop {
            let read = framing::read(stream, MAX_FRAME_BYTES);
            let frame = timeout(self.stall_timeout, read)
                .await
                .map_err(|_| LinkError::NoResponse)?
                .map_err(LinkError::stream)?
                .ok_or(LinkError::Lost)?;
            if frame.is_empty() {
                continue;
            }

            return match decode_reply(&frame) {
                Ok((_, reply)) => Ok(reply),
                Err(cause) => Err(LinkError::BadReply(Arc::new(cause))),
            };
        }
    }
}

/// Exchanges handshakes on a stream that this node opened.
async fn exchange_handshakes(
    stream: &mut Stream,
    peer: &PeerId,
    gate: &IncarnationGate,
    limit: Duration,
) -> Result<(), LinkError> {
    let own = gate.handshake()?;
    let exchange = async {
        framing::write(stream, &own).await?;
        stream.flush().await?;
        framing::read(stream, MAX_FRAME_BYTES).await
    };
    let theirs = timeout(limit, exchange)
        .await
        .map_err(|_| LinkError::NoResponse)?
        .map_err(LinkError::stream)?
        .ok_or(LinkError::NoResponse)?;

    Ok(gate.admit(peer, &theirs)?)
}

#[async_trait]
impl Transport for Links {
    fn send(&self, to: PeerId, request: Request) -> oneshot::Receiver<RpcResult> {
        let (respond_to, response) = oneshot::channel();
        let queued = QueuedRequest {
            request,
            respond_to,
        };

        if let Err(refused) = self.link(to).try_send(queued) {
            let _ = refused
                .into_inner()
                .respond_to
                .send(Err(LinkError::QueueFull {
                    peer: to,
                    n_queued: MAX_QUEUED_REQUESTS,
                }));
        }
        response
    }

    async fn send_snapshot(&self, to: PeerId, header: SnapshotHeader, file: TempFile) -> RpcResult {
        self.stream_snapshot(to, header, file).await
    }
}

/// Encodes the requests of one stream. An AppendEntries request also carries the term history, if
/// that or the vote has changed.
struct RequestEncoder<'a> {
    gate: &'a IncarnationGate,
    sent: Option<(Vote, Arc<TermHistory>)>,
}

impl RequestEncoder<'_> {
    fn encode(&mut self, number: u64, request: &Request) -> Vec<u8> {
        let frame = encode_request(number, request);
        let Request::Append { vote, .. } = request else {
            return frame;
        };

        let history = self.gate.term_history();
        if let Some((sent_vote, sent)) = &self.sent
            && sent_vote == vote
            && Arc::ptr_eq(sent, &history)
        {
            return frame;
        }

        // The history comes first, because a decoder takes the last field for the request.
        let frame = [history.encode(), frame].concat();
        self.sent = Some((*vote, history));
        frame
    }
}

struct Link {
    peer: PeerId,
    network: Network,
    gate: Arc<IncarnationGate>,
    stall_timeout: Duration,
    requests: mpsc::Receiver<QueuedRequest>,
}

impl Link {
    /// Sends queued requests, reconnecting as needed, until all senders are dropped.
    async fn run(mut self) {
        while let Some(first) = self.requests.recv().await {
            let reason = match self.open().await {
                Ok(stream) => match self.multiplex(stream, first).await {
                    Ok(()) => return,
                    Err(cause) => LinkError::Broken {
                        peer: self.peer,
                        source: Arc::new(cause),
                    },
                },
                Err(reason) => {
                    let _ = first.respond_to.send(Err(reason.clone()));
                    reason
                }
            };

            debug!(target: "raft", peer = %self.peer, "link: {reason}");
            self.back_off(&reason).await;
        }
    }

    async fn back_off(&mut self, reason: &LinkError) {
        let until = Instant::now() + RECONNECT_BACKOFF;
        while let Ok(Some(queued)) = tokio::time::timeout_at(until, self.requests.recv()).await {
            let _ = queued.respond_to.send(Err(reason.clone()));
        }
    }

    async fn open(&self) -> Result<Stream, LinkError> {
        let opened = self.network.open(self.peer, &[PROTOCOL]).await;
        let (mut stream, _) = opened.map_err(|cause| {
            let source = Arc::new(cause);
            if self.network.speaks(&self.peer, GO_PROTOCOL) {
                LinkError::GoPeer {
                    peer: self.peer,
                    source,
                }
            } else {
                LinkError::Open(source)
            }
        })?;

        exchange_handshakes(&mut stream, &self.peer, &self.gate, self.stall_timeout).await?;
        Ok(stream)
    }

    /// Writes queued requests to the stream and dispatches their replies, until the stream fails.
    async fn multiplex(&mut self, stream: Stream, first: QueuedRequest) -> io::Result<()> {
        let (mut reader, writer) = stream.split();
        let mut writer = BufWriter::new(writer);
        let waiting: Mutex<HashMap<u64, oneshot::Sender<RpcResult>>> = Mutex::default();
        let requests = &mut self.requests;
        let mut encoder = RequestEncoder {
            gate: &self.gate,
            sent: None,
        };

        let sends = async {
            let mut number = 0;
            let mut next = Some(first);
            while let Some(queued) = next {
                number += 1;
                let frame = encoder.encode(number, &queued.request);
                if frame.len() > MAX_FRAME_BYTES {
                    let n_bytes = frame.len();
                    let _ = queued
                        .respond_to
                        .send(Err(LinkError::RequestTooLarge { n_bytes }));
                } else {
                    waiting.lock().insert(number, queued.respond_to);
                    framing::write(&mut writer, &frame).await?;
                }

                next = match requests.try_recv() {
                    Ok(queued) => Some(queued),
                    Err(_) => {
                        writer.flush().await?;
                        requests.recv().await
                    }
                };
            }
            Ok(())
        };

        let responses = async {
            loop {
                let frame = framing::read(&mut reader, MAX_FRAME_BYTES).await?;
                let frame = frame.ok_or(io::ErrorKind::UnexpectedEof)?;
                let (number, reply) = decode_reply(&frame).map_err(io::Error::other)?;
                if let Some(respond_to) = waiting.lock().remove(&number) {
                    let _ = respond_to.send(Ok(reply));
                }
            }
        };

        tokio::select! {
            sent = sends => sent,
            responded = responses => responded,
        }
        // Dropping the reply senders tells callers that are still waiting that the connection was
        // lost.
    }
}

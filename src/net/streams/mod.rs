//! Raw libp2p streams for protocols that do their own framing, such as RPC and bitswap.
//!
//! ```text
//!   open ──(not connected? Cmd::Dial, wait)──▶ request queue of a connection ──▶ Handler ──▶ Stream
//!   accept ◀── one bounded queue per acceptor ◀── waiting streams, limited per peer ◀── Handler
//! ```
//!
//! [`Streams`] is the registry that callers and connection handlers share. Only dials go through
//! the swarm's event loop. Stream requests and payload go directly to the task of the connection.
//!
//! Invariants:
//! - A busy acceptor causes backpressure: inbound streams wait and are not dropped.
//! - Streams beyond a peer's quota are reset, without affecting other peers. Untrusted peers have a
//!   smaller quota, and also share a common limit.
//! - A full acceptor queue does not block other protocols.
//! - [`Network::open`] returns within its timeout, regardless of what happens to dials and
//!   connections.
//! - Dropping a [`Stream`] that was not closed resets it.

mod behaviour;
mod links;
#[cfg(test)]
mod tests;
mod transfer;

use std::collections::{HashMap, HashSet};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use cluster_types::PeerId;
use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, FutureExt as _};
use libp2p::swarm::{ConnectionId, StreamProtocol};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, mpsc, oneshot, watch};

pub(super) use self::behaviour::Behaviour;
use self::links::{Link, Route};
pub(super) use self::transfer::Activity;
use self::transfer::{Transfer, is_long_lived};
use super::admission::Pool;
use super::{Error, Network, Permit, Quota, Trust};

/// Maximum number of open or waiting inbound streams of one peer. A Go peer opens at most this many
/// to one peer.
const MAX_INBOUND_PER_PEER: usize = 512;

/// Number of inbound streams that an untrusted peer can always open. At 256 KiB of buffer each,
/// they fit into the 1 MiB of memory that is budgeted per connection.
const GUARANTEED_INBOUND: usize = 4;

/// Quota for the streams of untrusted peers beyond [`GUARANTEED_INBOUND`], across all protocols.
const UNTRUSTED_INBOUND: Quota = Quota {
    per_peer: 60,
    total: 256,
};

/// Maximum number of outbound streams to one peer; further requests wait. A Go peer resets streams
/// above 256 across all protocols, so this limit leaves a margin for the other protocols.
const MAX_OUTBOUND_PER_PEER: usize = 192;

/// Timeout for the protocol negotiation of a stream, in addition to the dial timeout.
const NEGOTIATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The protocol with which a connection is probed, and the most that is read of the response. Every
/// peer serves it.
pub(super) const IDENTIFY: &str = "/ipfs/id/1.0.0";
const MAX_PROBE_BYTES: u64 = 8 << 10;

/// Capacity of the peer event channel. A restart of a large cluster produces a few events per peer.
const MAX_EVENTS: usize = 1024;

/// A change in the connection state or the protocols of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerEvent {
    /// The first connection to the peer was established.
    Connected(PeerId),
    /// The last connection to the peer was closed.
    Disconnected(PeerId),
    /// The peer announced its supported protocols, or changed them.
    Identified(PeerId),
}

/// A bidirectional stream to a peer. Closing it closes only the write side. Dropping it resets it,
/// unless it was closed: then the connection discards the remaining inbound data, so that the peer
/// can finish writing.
///
/// A read returns EOF if the peer closed its side, if it reset the stream, and if the connection
/// was lost. A protocol must detect truncation from its own data, or call [`Stream::is_cut`].
#[derive(Debug)]
pub struct Stream {
    /// The underlying stream. It is `None` only during drop.
    inner: Option<Open>,
    requests: mpsc::Sender<Request>,
    is_closed: bool,
    is_read: bool,
    /// What the peer gets if the stream is dropped before it is written to or closed.
    refusal: Option<&'static [u8]>,
    /// Keeps the connection manager from closing the stream's connection.
    _transfer: Option<Transfer>,
}

/// A libp2p stream and its quota permits. The field order releases the permits after the stream is
/// dropped.
#[derive(Debug)]
pub(super) struct Open {
    stream: libp2p::Stream,
    _share: OwnedSemaphorePermit,
    _untrusted: Option<Permit>,
}

/// The registry of acceptors and connections, shared by the network handles, the behaviour and its
/// handlers.
pub(super) struct Streams {
    local_peer: PeerId,
    open_timeout: Duration,
    max_inbound_per_peer: usize,
    max_outbound_per_peer: usize,
    pub(super) trust: OnceLock<Trust>,
    untrusted: Pool,
    /// This lock is held briefly and never across an await.
    state: RwLock<State>,
    events: broadcast::Sender<PeerEvent>,
}

#[derive(Default)]
struct State {
    acceptors: HashMap<&'static str, mpsc::Sender<(PeerId, Stream)>>,
    /// The sorted keys of `acceptors`, cached for protocol negotiation.
    accepted: Arc<[&'static str]>,
    peers: HashMap<PeerId, Peer>,
}

/// The connections, protocols and stream quotas of a connected peer.
struct Peer {
    /// The connections, in the order in which they were established.
    links: Vec<Link>,
    links_changed: watch::Sender<()>,
    protocols: HashSet<StreamProtocol>,
    inbound: Arc<Semaphore>,
    outbound: Arc<Semaphore>,
    activity: Arc<Activity>,
}

/// Requests to the handler of a connection.
#[derive(Debug)]
pub(super) enum Request {
    /// Opens an outbound stream.
    Open {
        protocols: Vec<&'static str>,
        answer: PendingOpen,
    },
    /// Reads and discards the remaining data of a dropped stream.
    Drain(Open),
    /// A liveness probe, to which the handler responds while its connection is open.
    Probe { respond_to: oneshot::Sender<()> },
}

/// The response channel and the quota permit of an outbound stream that is being negotiated.
#[derive(Debug)]
pub(super) struct PendingOpen {
    respond_to: oneshot::Sender<Result<(Stream, &'static str), NegotiationError>>,
    share: OwnedSemaphorePermit,
}

/// The reason why a stream negotiation with a connected peer failed.
#[derive(Debug)]
pub(super) enum NegotiationError {
    Unsupported,
    /// Negotiating the stream's protocol timed out after this duration.
    Timeout(Duration),
    Failed(String),
}

impl Streams {
    pub(super) fn new(local_peer: PeerId, dial_timeout: Duration) -> Self {
        let (events, _) = broadcast::channel(MAX_EVENTS);
        Self {
            local_peer,
            open_timeout: dial_timeout + NEGOTIATION_TIMEOUT,
            max_inbound_per_peer: MAX_INBOUND_PER_PEER,
            max_outbound_per_peer: MAX_OUTBOUND_PER_PEER,
            trust: OnceLock::new(),
            untrusted: Pool::new(UNTRUSTED_INBOUND),
            state: RwLock::default(),
            events,
        }
    }

    /// Overrides the limit of inbound streams per peer.
    pub(super) const fn with_inbound(mut self, max_inbound_per_peer: usize) -> Self {
        self.max_inbound_per_peer = max_inbound_per_peer;
        self
    }

    pub(super) fn has_trusted_quota(&self, peer: &PeerId) -> bool {
        self.trust.get().is_none_or(|is_trusted| is_trusted(peer))
    }

    /// Broadcasts a peer event to all subscribers.
    pub(super) fn emit(&self, event: PeerEvent) {
        // Sending fails only if there is no subscriber.
        let _ = self.events.send(event);
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }

    /// Resolves when the peer has sent anything in response to a new stream on `connection`, or the
    /// connection is closed.
    pub(super) async fn probe(&self, peer: &PeerId, connection: ConnectionId) {
        let Some(mut stream) = self.open_on(peer, connection, IDENTIFY).await else {
            return;
        };

        // A reset is a response too.
        let response = (&mut stream).take(MAX_PROBE_BYTES);
        let _ = futures::io::copy(response, &mut futures::io::sink()).await;
    }

    /// Opens a stream on one particular connection. The stream has a quota of its own, so that busy
    /// streams do not hold up the management of connections.
    pub(super) async fn open_on(
        &self,
        peer: &PeerId,
        connection: ConnectionId,
        protocol: &'static str,
    ) -> Option<Stream> {
        let link = self.link_on(peer, connection)?;
        let quota = Arc::new(Semaphore::new(1));
        let (stream, _) = self.request((link, quota), &[protocol]).await?.ok()?;
        Some(stream)
    }

    /// Returns the record of a peer's active transfers. For a disconnected peer, returns an empty
    /// throwaway record.
    pub(super) fn activity(&self, peer: &PeerId) -> Arc<Activity> {
        self.read()
            .peers
            .get(peer)
            .map(|peer| Arc::clone(&peer.activity))
            .unwrap_or_default()
    }

    /// Whether a transfer with a peer is in progress, or has ended recently.
    pub(super) fn is_busy(&self, peer: &PeerId, now: Instant) -> bool {
        self.read()
            .peers
            .get(peer)
            .is_some_and(|peer| peer.activity.is_busy(now))
    }

    /// Whether there is an open connection to `peer`.
    pub(super) fn is_connected(&self, peer: &PeerId) -> bool {
        self.read().peers.contains_key(peer)
    }

    pub(super) fn accept(
        &self,
        protocols: &[&'static str],
        capacity: usize,
    ) -> Result<mpsc::Receiver<(PeerId, Stream)>, Error> {
        let mut state = self.write();
        let is_taken = |protocol: &&&'static str| {
            state
                .acceptors
                .get(**protocol)
                .is_some_and(|tx| !tx.is_closed())
        };
        if let Some(protocol) = protocols.iter().find(is_taken) {
            return Err(Error::AlreadyAccepted { protocol });
        }

        let (streams, acceptor) = mpsc::channel(capacity.max(1));
        for protocol in protocols {
            state.acceptors.insert(protocol, streams.clone());
        }

        let mut accepted: Vec<&'static str> = state.acceptors.keys().copied().collect();
        accepted.sort_unstable();
        state.accepted = accepted.into();
        Ok(acceptor)
    }

    /// Creates a registry with practically no outbound limit, for tests that simulate a misbehaving
    /// peer.
    #[cfg(test)]
    pub(super) fn unbounded(local_peer: PeerId) -> Self {
        Self {
            max_outbound_per_peer: 1 << 20,
            ..Self::new(local_peer, NEGOTIATION_TIMEOUT)
        }
    }

    /// Opens a stream on an existing connection, for tests.
    #[cfg(test)]
    pub(super) async fn open_raw(&self, peer: &PeerId, protocol: &'static str) -> Option<Stream> {
        let (stream, _) = self.request(self.link(peer)?, &[protocol]).await?.ok()?;
        Some(stream)
    }

    /// Asks a connection's handler to open a stream. Returns `None` if the connection closes first.
    pub(super) async fn request(
        &self,
        (link, shares): (Link, Arc<Semaphore>),
        protocols: &[&'static str],
    ) -> Option<Result<(Stream, &'static str), NegotiationError>> {
        let share = shares.acquire_owned().await.ok()?;
        let (respond_to, opened) = oneshot::channel();
        let request = Request::Open {
            protocols: protocols.to_vec(),
            answer: PendingOpen { respond_to, share },
        };

        link.requests.send(request).await.ok()?;
        opened.await.ok()
    }
}

impl Network {
    /// Opens a stream with the first of `protocols` that the peer supports, and returns the stream
    /// and that protocol. Dials the peer if necessary. The timeout is the sum of the dial and
    /// negotiation timeouts.
    pub async fn open(
        &self,
        peer: PeerId,
        protocols: &[&'static str],
    ) -> Result<(Stream, &'static str), Error> {
        self.open_by(peer, protocols, true).await
    }

    /// Like [`Network::open`], but fails instead of dialling if the peer is not connected.
    pub(super) async fn open_connected(
        &self,
        peer: PeerId,
        protocols: &[&'static str],
    ) -> Result<(Stream, &'static str), Error> {
        self.open_by(peer, protocols, false).await
    }

    async fn open_by(
        &self,
        peer: PeerId,
        protocols: &[&'static str],
        may_dial: bool,
    ) -> Result<(Stream, &'static str), Error> {
        let streams = &self.shared.streams;
        if peer == streams.local_peer {
            return Err(Error::OpenToSelf);
        }

        let failed = |reason: String| Error::Open {
            peer,
            reason: format!("{}: {reason}", protocols.join(", ")),
        };
        let silent = |limit| Error::OpenTimeout {
            peer,
            protocols: protocols.join(", "),
            limit,
        };

        let open = async {
            // Retry once, because the chosen connection may close while another one is available.
            for _ in 0..2 {
                let link = match streams.link(&peer) {
                    Some(link) => link,
                    None if !may_dial => return Err(failed("not connected".into())),
                    None => {
                        self.dial(peer).await?;
                        let Some(link) = streams.link(&peer) else {
                            continue;
                        };
                        link
                    }
                };

                let requests = link.0.requests.clone();
                match streams.request(link, protocols).await {
                    Some(Ok(opened)) => return Ok(opened),
                    Some(Err(NegotiationError::Unsupported)) => {
                        return Err(Error::Unsupported {
                            peer,
                            protocols: protocols.join(", "),
                        });
                    }
                    Some(Err(NegotiationError::Timeout(limit))) => return Err(silent(limit)),
                    Some(Err(NegotiationError::Failed(reason))) if !is_closed(&requests).await => {
                        return Err(failed(reason));
                    }
                    Some(Err(NegotiationError::Failed(_))) | None => {}
                }
            }
            Err(failed("the connection was closed".into()))
        };

        match tokio::time::timeout(streams.open_timeout, open).await {
            Ok(opened) => opened,
            Err(_) => Err(silent(streams.open_timeout)),
        }
    }

    /// Registers an acceptor for `protocols` and returns the queue of their inbound streams.
    ///
    /// Each protocol can have one acceptor. Register it early, because connected peers learn of new
    /// protocols with a delay. The queue holds `capacity` streams. Further streams wait in their
    /// connections, up to each peer's quota.
    pub fn accept(
        &self,
        protocols: &[&'static str],
        capacity: usize,
    ) -> Result<mpsc::Receiver<(PeerId, Stream)>, Error> {
        self.shared.streams.accept(protocols, capacity)
    }

    /// Whether a connected peer has announced a protocol.
    pub fn speaks(&self, peer: &PeerId, protocol: &str) -> bool {
        let state = self.shared.streams.read();
        state.peers.get(peer).is_some_and(|peer| {
            peer.protocols
                .iter()
                .any(|known| known.as_ref() == protocol)
        })
    }

    /// Returns the numbers of inbound and outbound raw streams that are open or being opened.
    pub fn n_streams(&self) -> (usize, usize) {
        let streams = &self.shared.streams;
        let mut n_inbound = 0;
        let mut n_outbound = 0;
        for peer in streams.read().peers.values() {
            n_inbound += streams.max_inbound_per_peer - peer.inbound.available_permits();
            n_outbound += streams.max_outbound_per_peer - peer.outbound.available_permits();
        }
        (n_inbound, n_outbound)
    }

    /// Subscribes to peer events. A receiver that lags by more than `MAX_EVENTS` events misses the
    /// oldest ones.
    pub fn peer_events(&self) -> broadcast::Receiver<PeerEvent> {
        self.shared.streams.events.subscribe()
    }
}

impl Stream {
    fn new(
        (stream, protocol): (libp2p::Stream, &'static str),
        (share, untrusted): (OwnedSemaphorePermit, Option<Permit>),
        requests: mpsc::Sender<Request>,
        activity: &Arc<Activity>,
    ) -> Self {
        let inner = Some(Open {
            stream,
            _share: share,
            _untrusted: untrusted,
        });
        let transfer = (!is_long_lived(protocol)).then(|| activity.begin());
        Self {
            inner,
            requests,
            is_closed: false,
            is_read: false,
            refusal: None,
            _transfer: transfer,
        }
    }

    /// Whether the stream's connection is closed, in which case an EOF may mean truncated data. The
    /// result is reliable once a read has returned EOF.
    pub async fn is_cut(&mut self) -> bool {
        is_closed(&self.requests).await
    }

    fn inner(&mut self) -> io::Result<Pin<&mut libp2p::Stream>> {
        match &mut self.inner {
            Some(open) => Ok(Pin::new(&mut open.stream)),
            None => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

/// Asks the handler of a connection whether the connection has closed.
async fn is_closed(requests: &mpsc::Sender<Request>) -> bool {
    let (respond_to, answer) = oneshot::channel();
    let sent = requests.send(Request::Probe { respond_to }).await;
    sent.is_err() || answer.await.is_err()
}

impl Drop for Stream {
    fn drop(&mut self) {
        // An unused stream has room for the refusal, so the write fails only if the peer is gone.
        if let Some(refusal) = self.refusal {
            let _ = self.write(refusal).now_or_never();
        }

        // A half-closed stream cannot be reset. Discard its remaining data, or the peer's writes
        // block once the flow control window is full.
        if let Some(open) = self.inner.take()
            && self.is_closed
            && !self.is_read
        {
            // Sending to the connection's handler fails only if the connection is closed, and then
            // no data is left.
            let _ = self.requests.try_send(Request::Drain(open));
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let read = ready!(self.inner()?.poll_read(cx, buf));
        let has_ended = match read {
            Ok(n_bytes) => n_bytes == 0 && !buf.is_empty(),
            Err(_) => true,
        };
        self.is_read |= has_ended;
        Poll::Ready(read)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.refusal = None;
        self.inner()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.refusal = None;
        self.inner()?.poll_write_vectored(cx, bufs)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner()?.poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.refusal = None;
        let closed = ready!(self.inner()?.poll_close(cx));
        self.is_closed |= closed.is_ok();
        Poll::Ready(closed)
    }
}

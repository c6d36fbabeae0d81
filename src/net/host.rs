//! A minimal libp2p host, separate from the cluster's swarm, that serves or calls an HTTP API over
//! libp2p, or reads from an IPFS daemon.
//!
//! ```text
//!   serve ──▶ listen ──▶ inbound streams            open ──▶ dial ──▶ outbound stream
//! ```
//!
//! The host reuses the swarm's transport and streams, but has no gossip, DHT or peerstore. It
//! limits total connections, pending handshakes, and the connections and streams of each peer.

#![allow(
    unreachable_code,
    reason = "libp2p's derive forwards the events of behaviours that have none"
)]

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::task::Tasks;
use cluster_types::{Multiaddr, PeerId};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use libp2p::connection_limits::ConnectionLimits;
use libp2p::core::transport::ListenerId;
use libp2p::identity::Keypair;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::DialOpts;
use libp2p::swarm::{ConnectionId, DialError, NetworkBehaviour, SwarmEvent};
use libp2p::{Swarm, connection_limits, identify, ping, relay, swarm};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::bandwidth::Traffic;
use super::identify_filter::Identify;
use super::plan::CLUSTER_AGENT;
use super::ports::check_free;
use super::streams::{self, NegotiationError, Stream, Streams};
use super::worker::reason;
use super::{DialReason, Error, SwarmOptions, addrs, transport};

/// Protocol id of HTTP over libp2p. Go: go-libp2p-http, `DefaultP2PProtocol`.
pub const HTTP: &str = "/libp2p-http";

/// Maximum number of inbound and outbound connections. Each API client needs one.
const MAX_CONNECTIONS: u32 = 1024;
/// Maximum number of inbound connections that are still in their handshake.
const MAX_PENDING: u32 = 128;
/// Maximum number of connections with a single remote peer.
const MAX_PER_PEER: u32 = 8;
/// Maximum number of inbound streams of one peer. Each stream carries one HTTP connection.
const MAX_STREAMS_PER_PEER: usize = 128;
/// Capacity of the queue of dial requests. A client normally makes one dial at a time.
const MAX_DIALS: usize = 16;
/// Timeout for a dial and for its handshake. Go allows 5 s (`tcp.DefaultConnectTimeout`) plus 5 s
/// for the upgrade.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for all listeners to report their first address.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a connection without streams is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Arguments of [`Host::start`] and [`Host::serve`].
pub struct HostArgs {
    /// The identity of the host.
    pub keypair: Keypair,
    /// The pre-shared key of the private network, if any.
    pub secret: Option<[u8; 32]>,
    /// The addresses to listen on. If empty, the host only dials.
    pub listen: Vec<Multiaddr>,
    /// The task group that runs the host's event loop.
    pub tasks: Tasks,
}

/// A cloneable handle to a running host.
#[derive(Clone)]
pub struct Host {
    local_peer: PeerId,
    streams: Arc<Streams>,
    dials: mpsc::Sender<Dial>,
    listening: Arc<[Multiaddr]>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Api,
    IpfsClient,
}

struct Dial {
    peer: PeerId,
    addrs: Vec<Multiaddr>,
    respond_to: oneshot::Sender<Result<(), DialReason>>,
}

impl Dial {
    fn respond(self, result: Result<(), DialReason>) {
        // The caller may no longer be waiting.
        let _ = self.respond_to.send(result);
    }
}

#[derive(NetworkBehaviour)]
struct Behaviour {
    limits: connection_limits::Behaviour,
    identify: Identify,
    ping: ping::Behaviour,
    relay_client: relay::client::Behaviour,
    streams: streams::Behaviour,
}

impl Host {
    /// Starts a host that accepts no streams. Returns once its listeners are bound.
    pub async fn start(args: HostArgs) -> Result<Self, Error> {
        let streams = Streams::new(args.keypair.public().to_peer_id(), DIAL_TIMEOUT);
        Self::run(args, Role::Api, Arc::new(streams)).await
    }

    /// Starts a host and returns the queue of its inbound streams for `protocol`. The queue holds
    /// `capacity` streams. Further streams wait in their connections, up to the per-peer limit.
    pub async fn serve(
        args: HostArgs,
        protocol: &'static str,
        capacity: usize,
    ) -> Result<(Self, mpsc::Receiver<(PeerId, Stream)>), Error> {
        Self::serve_as(Role::Api, args, protocol, capacity).await
    }

    /// Like [`Host::serve`], for a host with a new identity that only dials IPFS daemons.
    pub(crate) async fn for_ipfs(
        tasks: Tasks,
        protocol: &'static str,
        capacity: usize,
    ) -> Result<(Self, mpsc::Receiver<(PeerId, Stream)>), Error> {
        let args = HostArgs {
            keypair: Keypair::generate_ed25519(),
            secret: None,
            listen: Vec::new(),
            tasks,
        };
        Self::serve_as(Role::IpfsClient, args, protocol, capacity).await
    }

    async fn serve_as(
        role: Role,
        args: HostArgs,
        protocol: &'static str,
        capacity: usize,
    ) -> Result<(Self, mpsc::Receiver<(PeerId, Stream)>), Error> {
        let streams = Streams::new(args.keypair.public().to_peer_id(), DIAL_TIMEOUT);
        let streams = streams.with_inbound(MAX_STREAMS_PER_PEER);
        // The protocol must be registered before the first connection, on which identify announces
        // it.
        let accepted = streams.accept(&[protocol], capacity)?;
        Ok((Self::run(args, role, Arc::new(streams)).await?, accepted))
    }

    /// The future is boxed, or every crate that starts a host would compile its swarm again.
    fn run(
        args: HostArgs,
        role: Role,
        streams: Arc<Streams>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::assemble(args, role, streams))
    }

    async fn assemble(args: HostArgs, role: Role, streams: Arc<Streams>) -> Result<Self, Error> {
        let HostArgs {
            keypair,
            secret,
            listen,
            tasks,
        } = args;
        let mut swarm = swarm(role, &keypair, secret, Arc::clone(&streams))?;
        let listening = listen_on(&mut swarm, &listen, secret.is_none()).await?;

        let (dials, inbox) = mpsc::channel(MAX_DIALS);
        let worker = Worker {
            swarm,
            dials: inbox,
            waiting: HashMap::new(),
        };
        tasks.spawn("libp2p host of an api", worker.run(tasks.token()));

        Ok(Self {
            local_peer: keypair.public().to_peer_id(),
            streams,
            dials,
            listening: listening.into(),
        })
    }

    /// Returns the peer id of the host.
    pub const fn local_peer(&self) -> PeerId {
        self.local_peer
    }

    /// Returns the listen addresses of the host, each with the `/p2p/<id>` suffix.
    pub fn listen_addrs(&self) -> Vec<Multiaddr> {
        let peer = Protocol::P2p(self.local_peer);
        self.listening
            .iter()
            .map(|addr| addr.clone().with(peer.clone()))
            .collect()
    }

    /// Opens a stream to a peer. Dials the peer at `addrs` first if it is not connected.
    pub async fn open(
        &self,
        peer: PeerId,
        addrs: &[Multiaddr],
        protocol: &'static str,
    ) -> Result<Stream, Error> {
        if self.streams.link(&peer).is_none() {
            let (respond_to, answer) = oneshot::channel();
            let dial = Dial {
                peer,
                addrs: addrs.to_vec(),
                respond_to,
            };
            self.dials.send(dial).await.map_err(|_| Error::Stopped)?;
            let dialled = answer.await.map_err(|_| Error::Stopped)?;
            dialled.map_err(|reason| Error::Dial { peer, reason })?;
        }

        let failed = |reason: String| Error::Open {
            peer,
            reason: format!("{protocol}: {reason}"),
        };
        let link = self
            .streams
            .link(&peer)
            .ok_or_else(|| failed("the connection was closed".into()))?;

        match self.streams.request(link, &[protocol]).await {
            Some(Ok((stream, _))) => Ok(stream),
            Some(Err(NegotiationError::Unsupported)) => Err(Error::Unsupported {
                peer,
                protocols: protocol.to_owned(),
            }),
            Some(Err(NegotiationError::Timeout(limit))) => Err(Error::OpenTimeout {
                peer,
                protocols: protocol.to_owned(),
                limit,
            }),
            Some(Err(NegotiationError::Failed(reason))) => Err(failed(reason)),
            None => Err(failed("the connection was closed".into())),
        }
    }
}

fn swarm(
    role: Role,
    keypair: &Keypair,
    secret: Option<[u8; 32]>,
    streams: Arc<Streams>,
) -> Result<Swarm<Behaviour>, Error> {
    let local_peer = keypair.public().to_peer_id();
    let (relayed, relay_client) = relay::client::new(local_peer);
    let traffic = Arc::new(Traffic::new(Instant::now()));
    let transport = transport::build(transport::Args {
        keypair,
        secret,
        is_ipfs_node: role == Role::IpfsClient,
        dial_timeout: DIAL_TIMEOUT,
        has_quic: secret.is_none(),
        traffic,
        relayed: libp2p::Transport::boxed(relayed),
        reached: crate::dialled_ip::ReachedIps::default(),
        options: &SwarmOptions::default(),
    })?;

    let limits = ConnectionLimits::default()
        .with_max_pending_incoming(Some(MAX_PENDING))
        .with_max_established_per_peer(Some(MAX_PER_PEER))
        .with_max_established(Some(MAX_CONNECTIONS));
    let identify = identify::Config::new(String::new(), keypair.public())
        .with_agent_version(CLUSTER_AGENT.to_owned());
    let behaviour = Behaviour {
        limits: connection_limits::Behaviour::new(limits),
        identify: Identify::new(identify),
        ping: ping::Behaviour::default(),
        relay_client,
        streams: streams::Behaviour::new(streams),
    };

    // With libp2p's own executor, a panic in a connection task closes only that connection.
    let config = swarm::Config::with_tokio_executor().with_idle_connection_timeout(IDLE_TIMEOUT);
    Ok(Swarm::new(transport, behaviour, local_peer, config))
}

/// Binds the listen addresses and waits until each listener has reported an address.
async fn listen_on(
    swarm: &mut Swarm<Behaviour>,
    configured: &[Multiaddr],
    has_quic: bool,
) -> Result<Vec<Multiaddr>, Error> {
    let mut waiting: HashMap<ListenerId, Multiaddr> = HashMap::new();
    for addr in configured {
        match addrs::listen_kind(addr)? {
            addrs::Listen::SecureWebSocket => {
                return Err(Error::UnsupportedListenAddress { addr: addr.clone() });
            }
            addrs::Listen::Tcp => check_free(addr)?,
            addrs::Listen::Quic if has_quic => {}
            addrs::Listen::Quic | addrs::Listen::Ignored => {
                warn!(target: "cluster", "not listening on {addr}: its transport is not supported");
                continue;
            }
        }

        let id = swarm.listen_on(addr.clone()).map_err(|e| Error::Listen {
            addr: addr.clone(),
            reason: e.to_string(),
        })?;
        waiting.insert(id, addr.clone());
    }

    if waiting.is_empty() && !configured.is_empty() {
        let addrs = configured
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        return Err(Error::NoListenAddress { addrs });
    }

    first_addrs(swarm, waiting).await
}

/// Collects the addresses that the listeners report, until each of the `waiting` ones has reported
/// one or the timeout has passed.
async fn first_addrs(
    swarm: &mut Swarm<Behaviour>,
    mut waiting: HashMap<ListenerId, Multiaddr>,
) -> Result<Vec<Multiaddr>, Error> {
    let mut listening = Vec::new();
    let deadline = tokio::time::Instant::now() + LISTEN_TIMEOUT;

    while !waiting.is_empty() {
        let Ok(event) = tokio::time::timeout_at(deadline, swarm.select_next_some()).await else {
            break;
        };

        match event {
            SwarmEvent::NewListenAddr {
                listener_id,
                address,
            } => {
                waiting.remove(&listener_id);
                listening.push(address);
            }
            SwarmEvent::ListenerClosed {
                listener_id,
                reason: Err(e),
                ..
            } => {
                if let Some(addr) = waiting.remove(&listener_id) {
                    return Err(Error::Listen {
                        addr,
                        reason: e.to_string(),
                    });
                }
            }
            _ => {}
        }
    }
    Ok(listening)
}

/// The event loop of a host.
struct Worker {
    swarm: Swarm<Behaviour>,
    dials: mpsc::Receiver<Dial>,
    waiting: HashMap<ConnectionId, Dial>,
}

impl Worker {
    async fn run(mut self, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(dial) = self.dials.recv() => self.on_dial(dial),
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
            }
        }
    }

    fn on_dial(&mut self, dial: Dial) {
        let opts = DialOpts::peer_id(dial.peer)
            .addresses(dial.addrs.clone())
            .build();
        let connection = opts.connection_id();

        match self.swarm.dial(opts) {
            Ok(()) => {
                self.waiting.insert(connection, dial);
            }
            Err(error) => dial.respond(Err(reason(&error))),
        }
    }

    fn on_swarm_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::ConnectionEstablished { connection_id, .. } => {
                if let Some(dial) = self.waiting.remove(&connection_id) {
                    dial.respond(Ok(()));
                }
            }
            SwarmEvent::OutgoingConnectionError {
                connection_id,
                error,
                ..
            } => {
                if let Some(dial) = self.waiting.remove(&connection_id) {
                    self.on_dial_failure(dial, &error);
                }
            }
            SwarmEvent::ListenerClosed {
                reason, addresses, ..
            } => {
                warn!(target: "cluster", ?addresses, ?reason, "a listener of an api has ended");
            }
            SwarmEvent::IncomingConnectionError { error, .. } => {
                debug!(target: "cluster", "a connection to an api has failed: {error}");
            }
            _ => {}
        }
    }

    /// libp2p gives up all other addresses after a handshake with the wrong peer, so those are
    /// dialled again. A remote daemon's loopback address often leads to the local one.
    fn on_dial_failure(&mut self, mut dial: Dial, error: &DialError) {
        let n_dialled = dial.addrs.len();
        if let DialError::WrongPeerId { address, .. } | DialError::LocalPeerId { address } = error {
            let taken = addrs::without_peer_id(address);
            dial.addrs
                .retain(|addr| addrs::without_peer_id(addr) != taken);
        }

        // Only a list that has become shorter is dialled again, so the retries end.
        if (1..n_dialled).contains(&dial.addrs.len()) {
            self.on_dial(dial);
        } else {
            dial.respond(Err(reason(error)));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::super::testing::within;
    use super::*;

    fn args(secret: Option<[u8; 32]>, listen: &[&str], tasks: &Tasks) -> HostArgs {
        let listen = listen.iter().map(|addr| addr.parse().unwrap()).collect();
        HostArgs {
            keypair: Keypair::generate_ed25519(),
            secret,
            listen,
            tasks: tasks.clone(),
        }
    }

    const ANY: &[&str] = &["/ip4/127.0.0.1/tcp/0"];

    #[tokio::test]
    async fn stream_between_hosts_supports_half_close() {
        let tasks = Tasks::new();
        let (server, mut streams) = Host::serve(args(None, ANY, &tasks), HTTP, 1).await.unwrap();
        let client = Host::start(args(None, &[], &tasks)).await.unwrap();
        for _ in 0..2 {
            let opened = client.open(server.local_peer(), &server.listening, HTTP);
            let mut ours = within("a stream", opened).await.unwrap();
            ours.write_all(b"hello").await.unwrap();
            ours.close().await.unwrap();
            let (peer, mut theirs) = within("their stream", streams.recv()).await.unwrap();
            assert_eq!(peer, client.local_peer());
            let mut text = String::new();
            within("the text", theirs.read_to_string(&mut text))
                .await
                .unwrap();
            theirs.write_all(b"world").await.unwrap();
            theirs.close().await.unwrap();
            let mut answer = String::new();
            within("the answer", ours.read_to_string(&mut answer))
                .await
                .unwrap();
            assert_eq!((text.as_str(), answer.as_str()), ("hello", "world"));
        }
        tasks.stop();
    }

    #[tokio::test]
    async fn streams_beyond_peer_limit_are_reset() {
        let tasks = Tasks::new();
        let (server, mut streams) = Host::serve(args(None, ANY, &tasks), HTTP, 1).await.unwrap();
        let client = Host::start(args(None, &[], &tasks)).await.unwrap();
        let mut open = Vec::new();
        for n in 0..=MAX_STREAMS_PER_PEER {
            let opened = client.open(server.local_peer(), &server.listening, HTTP);
            let mut ours = within("a stream", opened).await.unwrap();
            // Protocol negotiation is lazy and completes with the first write.
            let written = ours.write_all(b"x").await.and(ours.flush().await);
            if n < MAX_STREAMS_PER_PEER {
                written.unwrap();
                let (_, mut theirs) = within("their stream", streams.recv()).await.unwrap();
                let mut byte = [0];
                within("a byte", theirs.read_exact(&mut byte))
                    .await
                    .unwrap();
                open.push((ours, theirs));
            } else {
                let mut byte = [0];
                let read = within("the reset", ours.read(&mut byte)).await;
                assert!(matches!(read, Err(_) | Ok(0)), "{read:?}");
            }
        }
        tasks.stop();
    }

    #[tokio::test]
    async fn addresses_of_other_peers_do_not_fail_a_dial() {
        let tasks = Tasks::new();
        let (server, _streams) = Host::serve(args(None, ANY, &tasks), HTTP, 1).await.unwrap();

        // libp2p dials eight addresses at a time, so one of these always responds first.
        let mut addrs = Vec::new();
        for _ in 0..8 {
            let stranger = Host::start(args(None, ANY, &tasks)).await.unwrap();
            addrs.push(stranger.listening[0].clone());
        }
        addrs.extend(server.listen_addrs());

        let client = Host::start(args(None, &[], &tasks)).await.unwrap();
        let opened = within("a stream", client.open(server.local_peer(), &addrs, HTTP)).await;
        assert!(opened.is_ok(), "{:?}", opened.err());
        tasks.stop();
    }

    #[tokio::test]
    async fn connection_failures_report_their_cause() {
        let tasks = Tasks::new();
        let server = Host::start(args(None, ANY, &tasks)).await.unwrap();
        let client = Host::start(args(None, &[], &tasks)).await.unwrap();
        let addrs = server.listening.to_vec();
        let opened = within("a refusal", client.open(server.local_peer(), &addrs, HTTP)).await;
        assert!(
            matches!(opened, Err(Error::Unsupported { .. })),
            "{:?}",
            opened.err()
        );
        let other = Keypair::generate_ed25519().public().to_peer_id();
        let wrong = within("a refusal", client.open(other, &addrs, HTTP))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            wrong.starts_with(&format!("failed to dial {other}: ")),
            "{wrong}"
        );
        let private = Host::start(args(Some([7; 32]), &[], &tasks)).await.unwrap();
        let secret = within("a refusal", private.open(server.local_peer(), &addrs, HTTP)).await;
        assert!(
            matches!(secret, Err(Error::Dial { .. })),
            "{:?}",
            secret.err()
        );
        let taken = addrs[0].to_string();
        let again = Host::start(args(None, &[&taken], &tasks))
            .await
            .err()
            .unwrap();
        assert!(matches!(again, Error::AddressInUse { .. }), "{again}");
        tasks.stop();
    }
}
